//! Recognises a command that becomes `setsid`, also behind programs such as `nice`.
//!
//! `sudo` and `timeout` are not among those. They fork, so their `setsid` leads no group.

use std::ffi::OsString;
use std::path::Path;

/// A program that replaces itself with the command behind its own arguments.
struct Wrapper {
    name: &'static str,
    /// The letters of the options that take a value.
    short_options: &'static str,
    /// The long options that do.
    long_options: &'static [&'static str],
    /// Whether one more word precedes the command, such as a priority.
    has_operand: bool,
}

const WRAPPERS: [Wrapper; 8] = [
    Wrapper::new("busybox", "", &[]),
    Wrapper::new("chrt", "DPT", &["sched-deadline", "sched-period", "sched-runtime"])
        .with_operand(),
    Wrapper::new("env", "aCu", &["argv0", "chdir", "unset"]),
    Wrapper::new("ionice", "cn", &["class", "classdata"]),
    Wrapper::new("nice", "n", &["adjustment"]),
    Wrapper::new("nohup", "", &[]),
    Wrapper::new("stdbuf", "eio", &["error", "input", "output"]),
    Wrapper::new("taskset", "", &[]).with_operand(),
];

/// Whether the command's own process will execute `setsid`.
pub fn starts_session(mut command: &[OsString]) -> bool {
    while let [program, arguments @ ..] = command {
        let is_called = |name| Path::new(program).ends_with(name);
        match WRAPPERS.iter().find(|wrapper| is_called(wrapper.name)) {
            Some(wrapper) => command = wrapper.command_in(arguments),
            None => return is_called("setsid"),
        }
    }
    false
}

impl Wrapper {
    const fn new(
        name: &'static str,
        short_options: &'static str,
        long_options: &'static [&'static str],
    ) -> Self {
        Self { name, short_options, long_options, has_operand: false }
    }

    const fn with_operand(self) -> Self {
        Self { has_operand: true, ..self }
    }

    /// What follows its own arguments.
    fn command_in<'a>(&self, arguments: &'a [OsString]) -> &'a [OsString] {
        let mut words = arguments.iter();
        while let Some(word) = words.as_slice().first().map(|word| word.to_string_lossy()) {
            let is_variable = self.name == "env" && word.contains('=');
            if !word.starts_with('-') && !is_variable {
                break;
            }
            words.next();
            if self.takes_next_word(&word) {
                words.next();
            }
        }

        if self.has_operand {
            words.next();
        }
        words.as_slice()
    }

    /// Whether `word` ends with an option that still lacks its value: `-tc` does, but not `-c3`.
    fn takes_next_word(&self, word: &str) -> bool {
        if let Some(name) = word.strip_prefix("--") {
            return self.long_options.contains(&name);
        }
        let first_with_value = word.find(|letter| self.short_options.contains(letter));
        word.starts_with('-') && first_with_value == Some(word.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn starts(line: &str) -> bool {
        starts_session(&line.split_whitespace().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn setsid_is_found_behind_wrappers_and_their_options() {
        for line in [
            "/usr/bin/setsid job",
            "busybox setsid job",
            "busybox nice -n5 busybox setsid job",
            "nice -10 setsid job",
            "nice -n -5 -- setsid job",
            "nice --adjustment 5 nohup setsid job",
            "env - A=u setsid job",
            "env -iu A --chdir=/ setsid job",
            "ionice -tc 2 -n7 setsid job",
            "chrt --idle 0 taskset -c 0,1 setsid job",
        ] {
            assert!(starts(line), "{line}");
        }
    }

    /// Such a command would get no process group of its own.
    #[test]
    fn setsid_as_an_argument_or_behind_a_fork_starts_no_session() {
        for line in [
            "",
            "nice",
            "nice -n",
            "nice man setsid",
            "env -u setsid job",
            "env A=/bin/setsid job",
            "env -C /opt/setsid job",
            "busybox which setsid",
            "sudo setsid job",
            "nice timeout 1h setsid job",
        ] {
            assert!(!starts(line), "{line}");
        }
    }
}
