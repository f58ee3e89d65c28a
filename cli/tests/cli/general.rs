//! What all commands have in common: help, configuration, output to pipes and to 80 columns,
//! secrets.

use std::process::Stdio;

use crate::support::*;
use crate::terminal::Terminal;
use harness::{Server, ServerSet};

const COMMANDS: &[&str] = &[
    "schema",
    "run",
    "acquire",
    "extend",
    "release",
    "status",
    "nodes",
    "doctor",
    "bench",
    "watch",
    "demo",
    "config",
    "completions",
    "man",
];

#[test]
fn every_command_has_help() {
    let overview = run_to_end(cli_without_nodes(&["--help"]));
    assert_eq!(code(&overview), 0);
    for &command in COMMANDS {
        assert!(out(&overview).contains(command), "{command}");
        let help = run_to_end(cli_without_nodes(&[command, "--help"]));
        assert_eq!(code(&help), 0);
        assert!(out(&help).contains("Usage: redquorum"), "{}", out(&help));
    }
    assert!(out(&overview).contains("Examples:") && out(&overview).contains("Exit codes:"));
    assert!(!out(&overview).contains("guardian"), "that one is not for people");
    let alone = run_to_end(cli_without_nodes(&[]));
    assert!(
        code(&alone) == exit::USAGE && err(&alone).contains("Shows who holds a lock"),
        "{alone:?}"
    );
    // The full description appears in both the help and the manual page.
    for shown in [
        run_to_end(cli_without_nodes(&["run", "--help"])),
        run_to_end(cli_without_nodes(&["man", "run"])),
    ] {
        assert!(out(&shown).contains("is renewed for as long"), "{}", out(&shown));
    }
}

#[test]
fn run_without_a_double_dash_gets_a_hint() {
    let wrong = run_to_end(cli_without_nodes(&["run", "job", "sleep", "3"]));
    assert!(
        code(&wrong) == exit::USAGE && err(&wrong).contains("redquorum run KEY -- COMMAND"),
        "{wrong:?}"
    );
    let other = run_to_end(cli_without_nodes(&["run", "--waits", "3", "job", "--", "sleep", "3"]));
    assert!(code(&other) == exit::USAGE && !err(&other).contains("two dashes"), "{other:?}");
}

/// Completions include signal names, but not the internal watchdog command. In bash they also
/// complete the command after `--`.
#[test]
fn completions_cover_the_common_shells() {
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let output = run_to_end(cli_without_nodes(&["completions", shell]));
        assert!(code(&output) == 0 && out(&output).contains("doctor"), "{shell}");
        assert!(!out(&output).contains("guardian"), "{shell}");
    }
    let scratch = Scratch::new();
    std::fs::write(
        scratch.path("completions"),
        run_to_end(cli_without_nodes(&["completions", "bash"])).stdout,
    )
    .expect("a file");
    let completed = |words: &str| {
        let script = format!(
            "source \"$0\"; COMP_WORDS=({words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); \
             _redquorum_or_command redquorum \"${{COMP_WORDS[COMP_CWORD]}}\" \"${{COMP_WORDS[COMP_CWORD-1]}}\"; echo \"${{COMPREPLY[*]}}\""
        );
        let mut shell = std::process::Command::new("bash");
        shell.args(["--norc", "-c", &script]).arg(scratch.path("completions"));
        out(&run_to_end(shell))
    };
    assert!(completed("redquorum run job -- mkdi").contains("mkdir"));
    assert!(completed("redquorum doc").contains("doctor"));
    assert!(completed("redquorum run --signal U").contains("USR1"));

    std::fs::write(
        scratch.path("fish"),
        run_to_end(cli_without_nodes(&["completions", "fish"])).stdout,
    )
    .expect("a file");
    let script = "source $argv[1]; complete -C 'redquorum run --ttl 5s job -- mkdi'";
    let mut fish = std::process::Command::new("fish");
    match fish.args(["-c", script]).arg(scratch.path("fish")).output() {
        Ok(shown) => assert!(out(&shown).contains("mkdir"), "{shown:?}"),
        Err(_) => harness::skip("no fish"),
    }
}

/// In zsh, too, the command after `--` is completed as if it stood alone.
#[test]
fn zsh_completes_the_command() {
    let scratch = Scratch::new();
    std::fs::write(
        scratch.path("_redquorum"),
        run_to_end(cli_without_nodes(&["completions", "zsh"])).stdout,
    )
    .expect("a file");
    let settings = "fpath=($ZDOTDIR $fpath); autoload -Uz compinit; compinit -u -d $ZDOTDIR/dump; PS1='ready '";
    std::fs::write(scratch.path(".zshrc"), settings).expect("a file");
    let mut zsh = std::process::Command::new("zsh");
    let is_there = zsh.args(["-c", "exit"]).output().is_ok();
    let mut shell = std::process::Command::new("zsh");
    // The system's own `compinit` may stop at a question about insecure directories.
    shell.args(["--no-globalrcs", "-i"]).env("ZDOTDIR", scratch.dir());
    let Some(terminal) = Terminal::open(shell).filter(|_| is_there) else {
        return harness::skip("no zsh, or no tmux");
    };
    terminal.shows("ready");
    terminal.tmux(&["send-keys", "redquorum run --ttl 5s job -- mkdi", "Tab"]);
    terminal.shows("-- mkdir");
}

/// A manual page for each command, with the usual sections, as `man` shows it.
#[test]
fn each_command_has_a_manual_page() {
    let scratch = Scratch::new();
    let folder = scratch.path("man1");
    assert_eq!(
        code(&run_to_end(cli_without_nodes(&["man", "--all", folder.to_str().expect("a path")]))),
        0
    );
    assert_eq!(code(&run_to_end(cli_without_nodes(&["man", "none"]))), exit::USAGE);
    let has_man = std::process::Command::new("man").arg("--version").output().is_ok();
    if !has_man {
        harness::skip("needs man");
    }
    for &command in COMMANDS {
        let page = folder.join(format!("redquorum-{command}.1"));
        let source = std::fs::read(&page).unwrap_or_else(|error| panic!("{command}: {error}"));
        assert_eq!(source, run_to_end(cli_without_nodes(&["man", command])).stdout);
        if !has_man {
            continue;
        }
        let mut man = std::process::Command::new("man");
        man.args(["--warnings", "--local-file"]).arg(&page).envs([
            ("MANWIDTH", "100"),
            ("MAN_KEEP_FORMATTING", ""),
            ("LC_ALL", "C.UTF-8"),
        ]);
        let shown = run_to_end(man);
        let text = out(&shown);
        for title in ["NAME", "SYNOPSIS", "DESCRIPTION", "OPTIONS", "EXIT STATUS", "SEE ALSO"] {
            assert!(text.lines().any(|line| line == title), "{command} has no {title}: {text}");
        }
        assert!(!err(&shown).contains("warning"), "{command}: {}", err(&shown));
    }
    let run = String::from_utf8(std::fs::read(folder.join("redquorum-run.1")).expect("a page"))
        .expect("text");
    assert!(run.contains("EXAMPLES"), "{run}");
}

/// A usage error shows the same usage line as the help, so options that were given by flag or
/// variable do not appear to be required.
#[test]
fn usage_errors_show_the_same_usage_as_help() {
    let usage = |text: &str| {
        let line = text.lines().find(|line| line.starts_with("Usage: "));
        line.unwrap_or_else(|| panic!("no usage: {text}")).to_owned()
    };
    for (command, wrong) in [
        ("run", &["run"][..]),
        ("run", &["run", "job"]),
        ("run", &["run", "--restart-delay", "5s", "--no-restart-delay", "job", "--", "true"]),
        ("status", &["status"]),
        ("status", &["--prefix", "app:", "--nodes", "redis://a", "status"]),
        ("nodes", &["--color=never", "nodes", "job"]),
        ("completions", &["completions"]),
    ] {
        let called = |args: &[&str]| {
            let mut command = cli_without_nodes(args);
            let set = [("NODES", "redis://a"), ("CONFIG", "/nonexistent"), ("PREFIX", "app:")];
            run_to_end({
                command.envs(set.map(|(name, value)| (format!("REDQUORUM_{name}"), value)));
                command
            })
        };
        let (help, refused) = (called(&[command, "--help"]), called(wrong));
        assert_eq!(code(&refused), exit::USAGE, "{wrong:?}");
        assert_eq!(usage(&err(&refused)), usage(&out(&help)), "{wrong:?}: {}", err(&refused));
    }
}

/// Errors refer to a command's help for the order of configuration sources, so the help must list
/// them at the top.
#[test]
fn help_lists_the_config_sources_that_errors_refer_to() {
    let cluster = ServerSet::start(1);
    let twice = format!("{0},{0}", cluster[0].url());
    for url in [twice.as_str(), "redis://[bad"] {
        let mut command = cli_without_nodes(&["nodes"]);
        command.env("REDQUORUM_NODES", url);
        let refused = run_to_end(command);
        assert_eq!(code(&refused), exit::CONFIG);
        assert!(err(&refused).contains("`redquorum help nodes`"), "{}", err(&refused));
    }
    for args in [&["help", "nodes"][..], &["nodes", "--help"]] {
        let help = out(&run_to_end(cli_without_nodes(args)));
        let top: Vec<_> = help.lines().take_while(|line| !line.starts_with("Usage:")).collect();
        let top = top.join("\n");
        for words in [
            "in this order",
            "1. --nodes",
            "2. REDQUORUM_NODES",
            "redquorum/config.toml",
            "nodes = [",
        ] {
            assert!(top.contains(words), "{words}: {help}");
        }
    }
}

#[test]
fn a_wrong_password_fails_without_waiting() {
    let cluster = ServerSet::start_with(3, |_| Server::builder().args(["--requirepass", "s3cret"]));
    for password in [None, Some("wrong")] {
        let mut urls: Vec<_> =
            cluster.iter().map(|server| server.url_with(None, password, 0)).collect();
        urls[0] = cluster[0].url_with(None, Some("s3cret"), 0);
        let mut running =
            spawn(cli_with(&urls, &["run", "--wait", "forever", "job", "--", "true"]));
        assert!(running.ends_within(TIMEOUT));
        let output = running.end();
        assert!(
            code(&output) == exit::NO_QUORUM
                && err(&output).matches("check the user and the password").count() == 1,
            "{output:?}"
        );
    }
}

#[test]
fn the_echoed_start_of_a_long_password_is_not_printed() {
    use harness::{Quirk, StandIn};

    const LACKS_LOGIN: &[Quirk] = &[Quirk::Lacks("AUTH"), Quirk::Lacks("HELLO")];
    const OWN_WORDS: &[Quirk] =
        &[Quirk::Rejects(&["AUTH"], "ERR cannot run [S3ntinelS3ntinelS3nt...] here")];
    for (profile, quoted) in [(LACKS_LOGIN, "unknown"), (OWN_WORDS, "[***")] {
        let server = StandIn::start(profile);
        let urls = [server.url().replace("//", &format!("//:{}@", "S3ntinel".repeat(40)))];
        for args in [&["doctor"][..], &["--json", "doctor"], &["nodes"]] {
            let output = run_to_end(cli_with(&urls, args));
            let text = out(&output) + &err(&output);
            assert!(text.contains(quoted) && !text.contains("S3nt"), "{args:?}: {text}");
        }
    }
}

#[test]
fn passwords_never_appear_in_output() {
    let server = Server::builder().args(["--requirepass", "s3cret/word"]).start();
    let right = server.url_with(None, Some("s3cret/word"), 0);
    let wrong = server.url_with(None, Some("hunter2"), 0);
    for (url, args) in [
        (right.as_str(), &["nodes"][..]),
        (&right, &["--json", "status", "job"]),
        (&right, &["--json", "doctor", "--clocks", "10ms"]),
        (&wrong, &["nodes"]),
        (&wrong, &["doctor", "--clocks", "10ms"]),
        (&wrong, &["-vv", "run", "--wait", "0", "job", "--", "true"]),
        (&right, &["-vvv", "run", "job", "--", "true"]),
        (&wrong, &["-vvv", "status", "job"]),
        (&right, &["-vvv", "bench", "--count", "10"]),
        ("redis://:hunter2@[bad", &["nodes"]),
        ("redis://:hunter2@[bad", &["--help"]),
        (&wrong.replace("redis:", "rediss:"), &["doctor"]),
    ] {
        let mut command = cli_without_nodes(&["--no-restart-delay"]);
        let output = run_to_end({
            command.args(args).env("REDQUORUM_NODES", url);
            command
        });
        let message = out(&output) + &err(&output);
        for secret in ["hunter2", "s3cret"] {
            assert!(!message.contains(secret), "{args:?}: {message}");
        }
    }
}

/// Invariant: no name or path can inject a line or a terminal escape sequence into the CLI's
/// output.
#[test]
fn control_characters_in_names_and_paths_are_escaped() {
    let cluster = ServerSet::start(3);
    let odd = "job\x1b[31m\nFORGED\u{202e}";
    for args in [
        &["-v", "run", odd, "--", "true"][..],
        &["-vv", "run", odd, "--", odd],
        &["--config", odd, "nodes"],
        &["status", odd],
    ] {
        let output = run_to_end(cli(&cluster, args));
        let message = out(&output) + &err(&output);
        assert!(message.contains("FORGED") && message.contains("\\u{1b}"), "{args:?}: {message}");
        assert!(
            !message.contains(['\x1b', '\u{202e}']) && !message.contains("\nFORGED"),
            "{args:?}: {message}"
        );
    }
}

/// Pipes get colours only on request, and a closed pipe causes no panic.
#[test]
fn pipes_get_plain_text() {
    let cluster = ServerSet::start(3);
    assert!(!out(&run_to_end(cli(&cluster, &["nodes"]))).contains('\x1b'));
    assert!(out(&run_to_end(cli(&cluster, &["--color", "always", "nodes"]))).contains('\x1b'));
    let logged = err(&run_to_end(cli(&cluster, &["-vv", "nodes"])));
    assert!(logged.contains("DEBUG") && !logged.contains('\x1b'), "{logged}");
    for args in [
        &["nodes"][..],
        &["status", "job"],
        &["--json", "nodes"],
        &["man"],
        &["demo"],
        &["doctor", "--list"],
    ] {
        let mut command = cli(&cluster, args);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the tool runs");
        drop(child.stdout.take());
        let output = child.wait_with_output().expect("it ends");
        let message = err(&output);
        assert!(!message.contains("panicked"), "{args:?}: {message}");
        assert!([0, exit::BROKEN_PIPE].contains(&code(&output)), "{args:?}: {output:?}");
    }
}

/// Nothing is wider than 80 columns, with addresses and errors of usual length.
#[test]
fn subcommand_output_fits_into_80_columns() {
    let cluster = ServerSet::start(3);
    cluster[2].kill9();
    let holder = spawn(cli(&cluster, &["run", "job", "--", "sleep", "60"]));
    eventually("the lock is held", || {
        cluster[0].exists("locks:job") && cluster[1].exists("locks:job")
    });
    for args in
        [&["nodes"][..], &["status", "job"], &["doctor", "--clocks", "10ms"], &["doctor", "--list"]]
    {
        let shown = out(&run_to_end(cli(&cluster, args)));
        let widest = shown.lines().max_by_key(|line| line.chars().count()).unwrap_or_default();
        assert!(widest.chars().count() <= 80, "{args:?}: {widest:?}");
        assert!(!shown.is_empty(), "{args:?}");
    }
    drop(holder);
}

/// Prometheus metrics for the nodes and for a finished run. `nodes --check` prints nothing on
/// success.
#[test]
fn metrics_are_written_in_prometheus_format() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let file = scratch.path("redquorum.prom");
    let path = file.to_str().expect("a path");
    let has =
        |line: &str| scratch.read("redquorum.prom").lines().any(|found| found.starts_with(line));
    cluster[2].kill9();
    let probe = run_to_end(cli(&cluster, &["nodes", "--check", "--metrics", path]));
    assert_eq!((code(&probe), out(&probe), err(&probe)), (0, String::new(), String::new()));
    let votes = |node: usize| {
        format!(
            "redquorum_node_votes{{node=\"n{}\",address=\"{}\"}}",
            node + 1,
            &cluster[node].url()[8..]
        )
    };
    assert!(
        has(&format!("{} 1", votes(0))) && has(&format!("{} 0", votes(2))),
        "{}",
        scratch.read("redquorum.prom")
    );

    let run = cli(&cluster, &["run", "--metrics", path, "job", "--", "sh", "-c", "exit 3"]);
    assert_eq!(code(&run_to_end(run)), 3);
    assert!(
        has("redquorum_run_exit_code{key=\"job\"} 3")
            && has("redquorum_run_acquired{key=\"job\"} 1")
    );
    // The code of a lost lock may be the command's own.
    assert_eq!(
        code(&run_to_end(cli(
            &cluster,
            &["run", "--metrics", path, "job", "--", "sh", "-c", "exit 76"]
        ))),
        76
    );
    assert!(
        has("redquorum_run_exit_code{key=\"job\"} 76") && has("redquorum_run_lost{key=\"job\"} 0")
    );
    let nowhere = cli(
        &cluster,
        &["run", "--metrics", "/nonexistent/file", "job", "--", "sh", "-c", "exit 3"],
    );
    assert_eq!(code(&run_to_end(nowhere)), 3, "the file is no reason to fail");
}

#[test]
fn usage_errors_show_no_password() {
    for call in [
        "-n unix:///a redis://:Zebra@b config",
        "config -n redis://:Zebra Zebra Zebra@b",
        "config -n unix:///a, password=Zebra",
        "config --password=Zebra",
        "config --color redis://:Zebra@b",
        "config --reply-timeout redis://:Zebra@b",
        "config --config redis://:Zebra@b",
        "config --nodesredis://:Zebra@b",
        "status -n unix:///a redis://:Zebra@b",
        "config -n redis://:a Zebra @b",
        "config -n redis://:a @Zebra b@c",
        "config -n unix:///a?pass=b Zebra",
        "run -n redis://:a -EZebra b@c",
        "run --schedule @Zebra@b job -- true",
    ] {
        for format in [None, Some("--json")] {
            let output = run_to_end(cli_without_nodes(
                &format.into_iter().chain(call.split(' ')).collect::<Vec<_>>(),
            ));
            assert!(
                [exit::USAGE, exit::CONFIG].contains(&code(&output))
                    && !format!("{output:?}").contains("Zebra"),
                "{call}: {output:?}"
            );
        }
    }
}

#[test]
fn usage_errors_show_values_that_cannot_be_passwords() {
    for (call, value) in [
        ("run --schedule @reboot job -- true", "@reboot"),
        ("run --schedule=@reboot job -- true", "@reboot"),
        ("run --every @daily job -- true", "@daily"),
        ("run --zone Berlin --schedule @daily job -- true", "Berlin"),
        ("run job stray --schedule @daily -- true", "stray"),
        ("run job stray --schedule=@daily -- true", "stray"),
        ("run --ttl soon -n redis://:Zebra@b job -- true", "soon"),
        ("run -n redis://:Zebra@b job stray", "stray"),
    ] {
        let message = err(&run_to_end(cli_without_nodes(&call.split(' ').collect::<Vec<_>>())));
        assert!(
            message.contains(&format!("'{value}'")) && !message.contains("Zebra"),
            "{call}: {message}"
        );
    }
}

#[test]
fn flock_flags_are_accepted_or_get_a_hint() {
    let cluster = ServerSet::start(1);
    cluster[0].command(&["SET", "locks:müller", "k3q9w1b7y2n8c4v6"]);
    for (args, expected, text) in [
        (
            &["--nonblock", "müller", "--", "true"][..],
            exit::HELD,
            "redquorum: the key of lock \"locks:müller\" has a foreign value",
        ),
        (
            &["--timeout", "0.2", "--conflict-exit-code", "1", "müller", "--", "true"],
            1,
            "gave up after",
        ),
        (&["-n", "job", "--", "true"], exit::USAGE, "--nonblock"),
        (&["-n", "-q", "job", "--", "true"], exit::USAGE, "--nonblock"),
        (&["job", "--", "echo one && echo two"], exit::NOT_FOUND, "sh -c"),
        (&["job\r", "--", "true"], exit::USAGE, "line endings"),
    ] {
        let output = run_to_end(cli(&cluster, &[&["run"], args].concat()));
        assert!(code(&output) == expected && err(&output).contains(text), "{args:?}: {output:?}");
    }
}

#[test]
fn the_metrics_file_has_no_control_characters() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let path = scratch.path("metrics");
    run_to_end(cli(
        &cluster,
        &["run", "--metrics", path.to_str().expect("a path"), "ü\x1b\t", "--", "true"],
    ));
    assert!(
        scratch.read("metrics").contains(r#"{key="ü\\u{1b}\\t"}"#),
        "{}",
        scratch.read("metrics")
    );
}

#[test]
fn a_day_long_restart_delay_is_shown_in_hours() {
    let server = Server::builder().just_started().start();
    let output = run_to_end(cli_without_nodes(&[
        "-n",
        &server.url(),
        "run",
        "--ttl",
        "1d",
        "job",
        "--",
        "true",
    ]));
    let text = err(&output);
    assert!(
        text.contains("for another 24 h")
            && text.contains("forgotten")
            && !text.contains("keep_alive"),
        "{text}"
    );
}
