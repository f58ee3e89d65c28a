//! Finding and parsing the configuration file. Errors never quote its values, which may hold passwords.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use super::args::GlobalArgs;
use super::duration::parse_duration;
use crate::exit::{CONFIG, Failure};

/// What a configuration file may say. Anything else in it is a mistake that is told.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ConfigFile {
    #[serde(default)]
    pub nodes: Vec<String>,
    #[serde(default)]
    pub next_nodes: Vec<String>,
    pub prefix: Option<String>,
    #[serde(default, deserialize_with = "time")]
    pub ttl: Option<Duration>,
    #[serde(default, deserialize_with = "time")]
    pub wait: Option<Duration>,
    #[serde(default, deserialize_with = "time", alias = "restart-guard")]
    pub restart_delay: Option<Duration>,
    #[serde(default, alias = "no-restart-guard")]
    pub no_restart_delay: bool,
    #[serde(default, deserialize_with = "time")]
    pub connect_timeout: Option<Duration>,
    #[serde(default, deserialize_with = "time")]
    pub reply_timeout: Option<Duration>,
    #[serde(default, deserialize_with = "times")]
    pub retry_delay: Option<[Duration; 2]>,
    pub tls_roots: Option<PathBuf>,
}

impl ConfigFile {
    /// The one that applies, with its place; an empty one if there is none.
    pub fn find(global: &GlobalArgs) -> Result<(Option<PathBuf>, Self), Failure> {
        let path = global.config.clone().or_else(|| candidates().into_iter().find(|path| exists(path)));
        let file = path.as_deref().map(read).transpose()?;
        Ok((path, file.unwrap_or_default()))
    }
}

fn time<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_duration(&text).map(Some).map_err(serde::de::Error::custom)
}

fn times<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<[Duration; 2]>, D::Error> {
    let [least, most] = <[String; 2]>::deserialize(deserializer)?.map(|text| parse_duration(&text));
    least.and_then(|least| Ok([least, most?])).map(Some).map_err(serde::de::Error::custom)
}

/// The places of the file: the user's, then the system's. Not the current directory, in which a file could lead to other nodes.
pub fn candidates() -> Vec<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let user = set("XDG_CONFIG_HOME").or_else(|| set("HOME").map(|home| home.join(".config")));
    let mut paths: Vec<_> = user.map(|dir| dir.join("redquorum/config.toml")).into_iter().collect();
    paths.push("/etc/redquorum.toml".into());
    paths
}

/// Whether there is anything at a path. A file that cannot be read counts: without it, the next one could lead to other nodes.
fn exists(path: &Path) -> bool {
    use std::io::ErrorKind::{NotADirectory, NotFound};

    !std::fs::symlink_metadata(path).is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
}

fn read(path: &Path) -> Result<ConfigFile, Failure> {
    let failed = |what: String| {
        let what = format!("{} cannot be used: {what}", path.display());
        Failure::new(CONFIG, "config", what).next("`redquorum help nodes` shows what such a file may say")
    };
    if is_world_writable(path) {
        let what =
            format!("{} may be written by every user, who could lead locks to other nodes", path.display());
        return Err(Failure::new(CONFIG, "config", what).next(format!("chmod o-w {}", path.display())));
    }
    let text = std::fs::read_to_string(path).map_err(|error| {
        failed(error.to_string()).next("make it readable, or name another file with --config")
    })?;
    parse(&text).map_err(failed)
}

/// Whether every user of the machine may write a file.
fn is_world_writable(path: &Path) -> bool {
    #[cfg(unix)]
    return std::fs::metadata(path).is_ok_and(|file| {
        let mode = std::os::unix::fs::PermissionsExt::mode(&file.permissions());
        file.is_file() && mode & 0o002 != 0
    });
    #[cfg(not(unix))]
    return false;
}

/// What a file says, or the line and the reason of a mistake. Shows no value of the file.
fn parse(text: &str) -> Result<ConfigFile, String> {
    // The parser's longer words quote the line, which may hold a password.
    toml::from_str(text).map_err(|error| {
        let line = error.span().and_then(|span| Some(text.get(..span.start)?.lines().count().max(1)));
        let line = line.map_or(String::new(), |line| format!("line {line}: "));
        format!("{line}{}", unquoted(error.message()))
    })
}

/// A parser's message without any value that it quotes.
fn unquoted(message: &str) -> &str {
    if message.contains("://") { "a value that does not belong there" } else { message }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A misspelt setting is a mistake, not ignored.
    #[test]
    fn a_misspelt_setting_is_refused() {
        assert!(toml::from_str::<ConfigFile>("ndoes = []").is_err());
        let file: ConfigFile =
            toml::from_str("nodes = [\"redis://a\"]\nttl = \"5s\"\nprefix = \"app:\"").unwrap();
        assert_eq!((file.nodes.len(), file.ttl), (1, Some(Duration::from_secs(5))));
    }

    /// Invariant: a file that every user may write names no nodes.
    #[cfg(unix)]
    #[test]
    fn a_file_that_everybody_may_write_is_refused() {
        use std::os::unix::fs::PermissionsExt;

        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "nodes = [\"redis://a\"]").expect("written");
        for (mode, is_read) in [(0o600, true), (0o664, true), (0o666, false), (0o602, false)] {
            std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(mode)).expect("set");
            assert_eq!(read(file.path()).is_ok(), is_read, "{mode:o}");
        }
    }

    /// Invariant: whatever stands in a file, it is read or refused in words that show no password. Twenty thousand files, or
    /// `REDQUORUM_FUZZ`, each bent from one that is right.
    #[test]
    fn any_file_is_read_or_refused_without_showing_a_password() {
        use rand::rngs::StdRng;
        use rand::{RngExt, SeedableRng};

        const WHOLE: &str = "nodes = [\"redis://user:S3ntinel@a:1/3\", \"rediss://:S3ntinel@b\"]\nprefix = \"app:\"\n\
                             ttl = \"5s\"\nwait = \"1.5m\"\nrestart-delay = \"1h\"\nno-restart-delay = false\n\
                             connect-timeout = \"300ms\"\nreply-timeout = \"50 us\"\n\
                             retry-delay = [\"5ms\", \"1s\"]\ntls-roots = \"/etc/roots.pem\"\n";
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
        let count = std::env::var("REDQUORUM_FUZZ").map_or(20_000, |count| count.parse().expect("a number"));
        let mut random = StdRng::seed_from_u64(1);
        let (mut good, mut bad) = (0, 0);
        for number in 0..count {
            let mut text: Vec<char> = WHOLE.chars().collect();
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
                    // Half a password is no longer one.
                    assert!(!why.contains("S3ntinel") && why.len() < 500, "{number}: {text:?}: {why:?}");
                    bad += 1;
                }
            }
            let _ = parse_duration(&text);
        }
        assert!(good > 0 && bad > 0, "{good} were read, {bad} refused");
    }
}
