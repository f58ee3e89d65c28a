//! Finding and parsing the configuration file. Errors never quote its values, which may hold
//! passwords.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use redquorum::shared_settings::{KEYS, exists, read_text};
use toml::{Spanned, Value};

use super::input::unusable;
use crate::exit::Failure;
#[cfg(unix)]
use crate::output::format::shell_quote;

/// The line number and value of each key.
type Entries = BTreeMap<&'static str, (usize, Value)>;

pub struct ConfigFile {
    pub path: PathBuf,
    pub entries: Entries,
}

impl ConfigFile {
    /// Reads the named file, or else the first of the [`candidates`] that exists.
    pub fn find(named: Option<PathBuf>) -> Result<Option<Self>, Failure> {
        if named.is_none() {
            check_home()?;
        }
        let path = named.or_else(|| candidates().into_iter().find(|path| exists(path)));
        path.map(|path| Ok(Self { entries: read(&path)?, path })).transpose()
    }
}

/// The default locations: the user's, then the system's. The current directory is excluded, because
/// a stray file there could redirect locks to other nodes.
pub fn candidates() -> Vec<PathBuf> {
    let mut paths: Vec<_> = user_file().map(|(_, path)| path).into_iter().collect();
    paths.push("/etc/redquorum.toml".into());
    paths
}

/// The environment variable that locates the user's file, and that file's path.
fn user_file() -> Option<(&'static str, PathBuf)> {
    let places =
        [("XDG_CONFIG_HOME", "redquorum/config.toml"), ("HOME", ".config/redquorum/config.toml")];
    places.into_iter().find_map(|(variable, file)| {
        let directory = std::env::var_os(variable).filter(|value| !value.is_empty())?;
        Some((variable, Path::new(&directory).join(file)))
    })
}

/// Fails if this user may not see whether the user's file exists, as when a service has kept root's
/// `HOME`.
fn check_home() -> Result<(), Failure> {
    let Some((variable, path)) = user_file() else { return Ok(()) };
    if std::fs::symlink_metadata(&path)
        .is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
    {
        let what = format!(
            "cannot tell whether {} exists: {variable} leads to a directory that this user may \
             not enter",
            path.display()
        );
        let next =
            format!("set {variable} to this user's own directory, or name the file with --config");
        return Err(Failure::config(what).next(next));
    }
    Ok(())
}

fn read(path: &Path) -> Result<Entries, Failure> {
    #[cfg(unix)]
    if is_world_writable(path) {
        let why = "every user may write to it, and could redirect locks to other nodes";
        return Err(
            unusable(path, why).next(format!("chmod o-w {}", shell_quote(&path.to_string_lossy())))
        );
    }
    let text = read_text(path).map_err(|error| {
        unusable(path, error).next("fix the file, or name another with --config")
    })?;
    parse(&text)
        .map_err(|why| unusable(path, why).next("`redquorum help nodes` shows an example file"))
}

fn parse(text: &str) -> Result<Entries, String> {
    let line_at =
        |offset: usize| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let table: BTreeMap<Spanned<String>, Value> = toml::from_str(text).map_err(|error| {
        // The error's `Display` would quote the line.
        let number = line_at(error.span().unwrap_or_default().start);
        let line = text.lines().nth(number - 1).unwrap_or_default();
        let is_typeset = line.contains(['\u{a0}', '\u{200b}', '“', '”', '‘', '’', '`']);
        let hint = if is_typeset {
            "; it has a no-break space, curly quotes or backticks, as in text pasted from a page"
        } else if has_unquoted_address(line) {
            "; write an address or other text in quotes, as in nodes = [\"host1:6379\", \
             \"host2:6379\"]"
        } else {
            ""
        };
        format!("line {number}: {}{hint}", error.message())
    })?;

    let mut entries = Entries::new();
    for (key, value) in table {
        let line = line_at(key.span().start);
        let written = key.get_ref();
        let name =
            written.to_lowercase().replace('_', "-").replace("restart-guard", "restart-delay");
        let Some(key) = KEYS.iter().find(|key| **key == name) else {
            let is_word = written.len() < 30
                && written.chars().all(|c| c.is_ascii_lowercase() || "-_".contains(c));
            let shown = if is_word { format!(" `{written}`") } else { String::new() };
            return Err(format!(
                "line {line}: unknown key{shown}; the keys are {}",
                KEYS.join(", ")
            ));
        };

        if let Some((other, _)) = entries.insert(key, (line, value)) {
            return Err(format!("line {line}: `{key}` is also set on line {other}"));
        }
    }
    Ok(entries)
}

/// Whether a line has a URL, `host:port` or an IPv4 address outside its strings and its comment.
fn has_unquoted_address(line: &str) -> bool {
    let unquoted: String = line.split(['"', '\'']).step_by(2).collect();
    let mut words = unquoted.split('#').next().unwrap_or_default().split([' ', '=', ',', '[', ']']);
    words.any(|word| {
        word.trim_matches(':').contains(':') || word.parse::<std::net::Ipv4Addr>().is_ok()
    })
}

#[cfg(unix)]
fn is_world_writable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|file| {
        file.is_file() && std::os::unix::fs::PermissionsExt::mode(&file.permissions()) & 0o002 != 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invariant: a world-writable file cannot redirect locks.
    #[cfg(unix)]
    #[test]
    fn world_writable_file_is_rejected() {
        use std::os::unix::fs::PermissionsExt;

        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "nodes = [\"redis://a\"]").expect("written");
        for (mode, is_read) in [(0o600, true), (0o664, true), (0o666, false), (0o602, false)] {
            std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(mode))
                .expect("set");
            assert_eq!(read(file.path()).is_ok(), is_read, "{mode:o}");
        }
    }

    /// Invariant: parsing never panics, and no error shows a password. Tries 20,000 mutations of a
    /// valid file, or as many as `REDQUORUM_FUZZ` says.
    #[test]
    fn any_file_is_read_or_refused_without_showing_a_password() {
        use rand::rngs::StdRng;
        use rand::{RngExt, SeedableRng};

        const VALID: &str = "nodes = [\"redis://user:S3ntinel@a:1/3\", \"rediss://:S3ntinel@b\"]\nprefix = \
             \"app:\"\nttl = \"5s\"\nwait = \"1.5m\"\nrestart-delay = \"1h\"\nno-restart-delay = \
             false\nconnect-timeout = \"300ms\"\nreply-timeout = \"50 us\"\nretry-delay = \
             [\"5ms\", \"1s\"]\ntls-roots = \"/etc/roots.pem\"\n";
        const PIECES: [&str; 24] = [
            "\"",
            "'",
            "\n",
            "=",
            "[",
            "]",
            "{",
            "}",
            ",",
            ".",
            "#",
            "nodes",
            "ttl",
            "9e999",
            "99999999999999999999",
            "-1",
            "true",
            "1979-05-27",
            "\\u0000",
            "\\",
            "µs",
            "\u{1f512}",
            "[[nodes]]",
            "\"\"\"",
        ];

        let count = std::env::var("REDQUORUM_FUZZ")
            .map_or(20_000, |count| count.parse().expect("a number"));
        let mut random = StdRng::seed_from_u64(1);
        let mut good = 0;
        let mut bad = 0;

        for number in 0..count {
            let mut text: Vec<char> = VALID.chars().collect();
            for _ in 0..random.random_range(0..5) {
                let at = random.random_range(0..=text.len());
                let end = (at + random.random_range(0..4)).min(text.len());
                let piece = PIECES[random.random_range(0..PIECES.len())];
                text.splice(at..end, piece.chars().take(random.random_range(0..30)));
            }
            let text: String = text.into_iter().collect();

            match parse(&text) {
                Ok(_) => good += 1,
                Err(why) => {
                    // Only the complete password counts as a leak.
                    assert!(
                        !why.contains("S3ntinel") && why.len() < 500,
                        "{number}: {text:?}: {why:?}"
                    );
                    bad += 1;
                }
            }
        }

        assert!(good > 0 && bad > 0, "{good} were read, {bad} refused");
    }
}
