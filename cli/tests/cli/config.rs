//! Flags, environment variables and the configuration file.

use crate::support::*;
use harness::ServerSet;

/// Flags override the environment, which overrides a file. An error in a file names the file and
/// line, but shows no contents.
#[test]
fn nodes_come_from_flags_environment_or_a_file() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let url = cluster[0].url();
    let file = scratch.path("config.toml");
    let with_file = |text: &str| {
        std::fs::write(&file, text).expect("write a file");
        let mut command = cli_without_nodes(&["--json", "nodes"]);
        command.env("REDQUORUM_CONFIG", &file);
        command
    };

    let good = format!("nodes = [\"{url}\"]\nno-restart-delay = true\n");
    assert_eq!(code(&run_to_end(with_file(&good))), 0);
    let mut environment = with_file(&good);
    environment.env("REDQUORUM_NODES", "redis://127.0.0.1:1");
    assert_eq!(code(&run_to_end(environment)), exit::NO_QUORUM);
    let mut flag = with_file(&good);
    flag.env("REDQUORUM_NODES", "redis://127.0.0.1:1").args(["--nodes", &url]);
    assert_eq!(code(&run_to_end(flag)), 0);

    let wrong = run_to_end(with_file("nodes = [\"redis://:hunter2@a\"]\nttl = true\n"));
    assert_eq!(code(&wrong), exit::CONFIG);
    let message = err(&wrong);
    assert!(
        message.contains("config.toml")
            && message.contains("line 2")
            && !message.contains("hunter2"),
        "{message}"
    );
    let mut missing = cli_without_nodes(&["nodes"]);
    missing.env("REDQUORUM_CONFIG", scratch.path("none"));
    assert_eq!(code(&run_to_end(missing)), exit::CONFIG);

    let home = scratch.path("home");
    std::fs::create_dir_all(home.join("redquorum")).expect("make a directory");
    std::fs::write(home.join("redquorum/config.toml"), &good).expect("write a file");
    let mut users = cli_without_nodes(&["nodes"]);
    users.env("XDG_CONFIG_HOME", &home);
    assert_eq!(code(&run_to_end(users)), 0);
}

/// Invariant: if the user's file exists but is unreadable or lists no node, the CLI does not
/// silently fall back to other nodes.
#[cfg(unix)]
#[test]
fn an_unreadable_config_file_is_not_skipped() {
    let scratch = Scratch::new();
    let [link, folder, empty] =
        ["link", "folder", "empty"].map(|name| scratch.path(name).join("redquorum"));
    for home in [&link, &folder, &empty] {
        std::fs::create_dir_all(home).expect("make a directory");
    }
    std::os::unix::fs::symlink("/nonexistent", link.join("config.toml")).expect("a link");
    std::fs::create_dir(folder.join("config.toml")).expect("make a directory");
    std::fs::write(empty.join("config.toml"), "ttl = \"20s\"").expect("write a file");
    for (home, args) in [(&link, "config"), (&folder, "config"), (&empty, "nodes")] {
        let mut command = cli_without_nodes(&[args]);
        command.env("XDG_CONFIG_HOME", home.parent().expect("a directory"));
        let output = run_to_end(command);
        assert_eq!(code(&output), exit::CONFIG, "{output:?}");
        assert!(err(&output).contains("config.toml"), "{output:?}");
    }
    // Users without a home may have a file or nothing in its place.
    for home in ["/nonexistent", "/dev/null"] {
        let mut command = cli_without_nodes(&["config"]);
        command.env("XDG_CONFIG_HOME", home);
        assert_eq!(code(&run_to_end(command)), 0);
    }
}

/// Each setting is shown with the place that it comes from, and nodes without their passwords.
#[test]
fn settings_are_shown_with_their_source() {
    let scratch = Scratch::new();
    let file = scratch.path("config.toml");
    std::fs::write(&file, "nodes = [\"redis://:hunter2@a\"]\nttl = \"5s\"\nprefix = \"file:\"\n")
        .expect("a file");
    let mut command = cli_without_nodes(&["--json", "--connect-timeout", "2s", "config"]);
    command.env("REDQUORUM_CONFIG", &file).env("REDQUORUM_PREFIX", "app:");
    let output = run_to_end(command);
    let shown: serde_json::Value = serde_json::from_str(&out(&output)).expect("JSON");
    crate::schema::assert_as("config", &shown);
    let path = file.to_str().expect("a path");
    for (setting, value, from) in [
        ("nodes", "a:6379", path),
        ("prefix", "app:", "REDQUORUM_PREFIX"),
        ("ttl", "5s", path),
        ("wait", "30s", "default"),
        ("restart-delay", "5s", "default"),
        ("connect-timeout", "2s", "--connect-timeout"),
    ] {
        let expected = serde_json::json!({ "setting": setting, "value": value, "from": from });
        assert!(shown.as_array().expect("settings").contains(&expected), "{expected}: {shown:#}");
    }
}

/// Invariant: an empty variable counts as unset. Only a flag can clear the prefix that a file sets.
#[test]
fn an_empty_variable_counts_as_unset() {
    let (home, nodes) = (Scratch::new(), "nodes = [\"redis://a\"]\nprefix = \"app:\"\n");
    std::fs::create_dir(home.path("redquorum")).expect("make a directory");
    std::fs::write(home.path("redquorum").join("config.toml"), nodes).expect("a file");
    for (flags, prefix) in [(&[][..], "app:"), (&["--prefix", ""], "")] {
        let mut command = cli_without_nodes(&[flags, &["--json", "config"]].concat());
        command.env("XDG_CONFIG_HOME", home.dir());
        for name in ["NODES", "NEXT_NODES", "CONFIG", "PREFIX", "TLS_ROOTS"] {
            command.env(format!("REDQUORUM_{name}"), "");
        }
        let output = run_to_end(command);
        assert_eq!(code(&output), 0, "{output:?}");
        let shown: serde_json::Value = serde_json::from_str(&out(&output)).expect("JSON");
        let value = |name: &str| {
            let settings = shown.as_array().expect("settings");
            settings.iter().find(|shown| shown["setting"] == name).expect("a setting")["value"]
                .clone()
        };
        assert_eq!(
            (value("nodes"), value("prefix")),
            ("a:6379".into(), prefix.into()),
            "{shown:#}"
        );
    }
}

/// `redquorum --json config` with this file, these variables and these flags.
fn config(
    file: impl AsRef<[u8]>,
    variables: &[(&str, &str)],
    flags: &[&str],
) -> std::process::Output {
    let scratch = Scratch::new();
    std::fs::write(scratch.path("config.toml"), file).expect("a file");
    let mut command = cli_without_nodes(&["--json", "config"]);
    command
        .args(flags)
        .env("REDQUORUM_CONFIG", scratch.path("config.toml"))
        .envs(variables.iter().copied());
    run_to_end(command)
}

#[track_caller]
fn setting(output: &std::process::Output, name: &str) -> String {
    assert_eq!(code(output), 0, "{output:?}");
    let settings: Vec<serde_json::Value> = serde_json::from_str(&out(output)).expect("JSON");
    let setting = settings.iter().find(|setting| setting["setting"] == name).expect("a setting");
    setting["value"].as_str().expect("text").to_owned()
}

#[test]
fn stored_files_may_name_the_restart_delay_restart_guard() {
    for (file, expected) in [("restart-guard = \"20s\"", "20s"), ("no-restart-guard = true", "off")]
    {
        assert_eq!(setting(&config(file, &[], &[]), "restart-delay"), expected);
    }
}

#[test]
fn config_files_may_use_common_spellings_and_encodings() {
    let text = "nodes = \"a:1, redis://b/3,\"\r\nttl = 30\r\nRESTART_DELAY = '1m30s'\r\nwait = \"forever\"\r\n";
    let marked = format!("\u{feff}{text}");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [text.into(), marked.into_bytes(), utf16] {
        let output = config(file, &[], &[]);
        let values = ["nodes", "ttl", "restart-delay", "wait"].map(|name| setting(&output, name));
        assert_eq!(values, ["a:1, b:6379/3", "30s", "90s", "forever"]);
    }
}

#[test]
fn variables_override_the_file() {
    let variables = [
        ("REDQUORUM_TTL", "30\r"),
        ("REDQUORUM_NODES", "\"a:1,b:2\"\r"),
        ("REDQUORUM_RESTART_DELAY", "1m"),
    ];
    let output = config(
        "ttl = 5\nno-restart-delay = true\nnodes = 'c:3'\nnext-nodes = 'd:4'",
        &variables,
        &[],
    );
    let values = ["ttl", "nodes", "next-nodes", "restart-delay"].map(|name| setting(&output, name));
    assert_eq!(values, ["30s", "a:1, b:2", "", "60s"]);
}

#[test]
fn bad_settings_are_refused_with_their_source_and_cause() {
    for (file, variable, expected) in [
        ("ttl = 1\n\n\nndoes = 'Zebra'", None, "line 4: unknown key `ndoes`"),
        ("\nttl = 'Zebra'", None, "line 2: ttl: expected a duration"),
        (
            "nodes = ['a:1', 'redis://b?db=3']",
            None,
            "node 2: the query does not select a database: write /3",
        ),
        ("ttl\u{a0}= 1", None, "no-break space"),
        ("tls-cert = ''", None, "line 1: tls-cert: expected the path of a file"),
        ("tls-key = 'client.key'", None, "without tls-cert"),
        ("password-file = 'Zebra'", None, "password file"),
        ("password-file = '$HOME/Zebra'", None, "password-file: there is no such file"),
        ("tls-roots = '~Zebra/ca.pem'", None, "only ~/ is expanded"),
        ("nodes = redis://:Zebra@a", None, "line 1"),
        ("", Some(("REDQUORUM_TTL", "soon")), "REDQUORUM_TTL: expected a duration"),
        ("", Some(("REDQUORUM_NODES", "redis://:Zebra,Zebra@a")), "%2C"),
    ] {
        let output = config(file, variable.as_slice(), &[]);
        let message = event(&output, "error")["message"].as_str().expect("text").to_owned();
        assert!(
            code(&output) == exit::CONFIG
                && message.contains(expected)
                && !message.contains("Zebra"),
            "{message}"
        );
    }
}

#[test]
fn an_ignored_address_option_causes_a_warning() {
    let output = config("nodes = 'redis://a?socket_timeout=5'", &[], &[]);
    assert_eq!(setting(&output, "nodes"), "a:6379");
    assert!(event(&output, "warning")["message"].to_string().contains("socket_timeout"));
    crate::schema::assert_events(&output);
}

#[test]
fn oversized_input_files_are_refused() {
    for [command, flag] in
        [["config", "--config"], ["config", "--tls-roots"], ["release", "--parts"]]
    {
        let output = run_to_end(cli_without_nodes(&[command, flag, "/dev/zero"]));
        assert!(
            code(&output) == exit::CONFIG && err(&output).contains("4 MiB"),
            "{flag}: {output:?}"
        );
    }
}

#[test]
fn a_relative_path_counts_from_the_files_folder_and_then_from_the_working_directory() {
    let (folder, working) = (Scratch::new(), Scratch::new());
    std::fs::write(folder.path("config.toml"), "password-file = 'secret'").expect("a file");
    let found = || {
        let mut command = cli_without_nodes(&["--json", "config"]);
        command.env("REDQUORUM_CONFIG", folder.path("config.toml")).current_dir(working.dir());
        setting(&run_to_end(command), "password-file")
    };

    std::fs::write(working.path("secret"), "Zebra").expect("a file");
    assert_eq!(found(), "secret");

    std::fs::write(folder.path("secret"), "Yak").expect("a file");
    assert_eq!(found(), folder.path("secret").display().to_string());
}

#[test]
fn a_path_may_have_a_tilde_quotes_or_stray_spaces() {
    let home = Scratch::new();
    let [dir, path] = [home.dir(), &home.path("secret")].map(|path| path.display().to_string());
    std::fs::write(&path, "Zebra").expect("a file");
    std::fs::write(home.path("file"), "ttl = 7").expect("a file");
    let home_variable = ("HOME", dir.as_str());

    for written in ["~/secret", "\"~/secret\"", &format!("{path} "), &format!(" \"{path}\"")] {
        let flag = format!("--password-file={written}");
        for output in [
            config(format!("password-file = '{written}'"), &[home_variable], &[]),
            config("", &[home_variable, ("REDQUORUM_PASSWORD_FILE", written)], &[]),
            config("", &[home_variable], &[&flag]),
        ] {
            assert_eq!(setting(&output, "password-file"), path, "{written}");
        }
    }
    let named = config("", &[home_variable, ("REDQUORUM_CONFIG", "'~/file'\r")], &[]);
    assert_eq!(setting(&named, "ttl"), "7s");

    // A file that really has such a name comes first.
    let padded = format!("{path} ");
    std::fs::write(&padded, "Yak").expect("a file");
    assert_eq!(setting(&config("", &[], &["--password-file", &padded]), "password-file"), padded);
}

#[test]
fn only_commands_that_lock_refuse_a_ttl_that_looks_like_milliseconds() {
    let (servers, scratch) = (harness::ServerSet::start(1), Scratch::new());
    std::fs::write(scratch.path("file"), "ttl = 30000").expect("a file");
    let run = |words: &str, variable: &str| {
        let mut command = cli(&servers, &words.split(' ').collect::<Vec<_>>());
        command.env("REDQUORUM_TTL", variable).current_dir(scratch.dir());
        run_to_end(command)
    };

    for (words, variable, source) in [
        ("run --ttl 30000 job -- true", "", "--ttl"),
        ("acquire --ttl 30000 --parts parts job", "", "--ttl"),
        ("run job -- true", "30000", "REDQUORUM_TTL"),
        ("--config file acquire --parts parts job", "", "file"),
    ] {
        let output = run(words, variable);
        let message = err(&output);
        assert_eq!(code(&output), exit::CONFIG, "{words}: {message}");
        for part in [&format!("{source}: "), "8 h", "30000ms", "30000s"] {
            assert!(message.contains(part), "{words}: {message}");
        }
    }

    for words in [
        "config",
        "status job",
        "run --ttl 30000s job -- true",
        "run --ttl 3600 job -- true",
        "run --no-restart-delay --ttl 86400 job -- true",
    ] {
        let output = run(&format!("--config file {words}"), "");
        assert_eq!(code(&output), 0, "{words}: {output:?}");
    }
}
