//! Client certificates and password files.

use crate::doctor_fixes::pasted;
use crate::support::*;
use harness::Server;

#[test]
fn run_and_doctor_present_a_client_certificate() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("needs TLS");
    }
    let server = good().tls().start();
    server.command(&["CONFIG", "SET", "tls-auth-clients", "yes"]);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    // The server's own certificate is signed by the authority that it trusts.
    let [roots, cert, key] = ["ca.pem", "server.pem", "server.key"]
        .map(|name| server.ca().with_file_name(name).display().to_string());
    let flags = ["--tls-roots", &roots, "--tls-cert", &cert, "--tls-key", &key];
    let run = |urls: &[String], flags: &[&str]| {
        run_to_end(cli_with(urls, &[flags, &["run", "--nonblock", "job", "--", "true"]].concat()))
    };
    let urls = [server.url()];
    assert_eq!(code(&run(&urls, &flags[..2])), exit::NO_QUORUM);
    assert_eq!(code(&run(&urls, &flags[..4])), exit::CONFIG);
    assert_eq!(code(&run(&urls, &flags)), 0);
    let (_, _, report) = diagnose(&urls, &[&flags[..], &["--only", "eviction-armed"]].concat());
    pasted("sh", &report["findings"][0]);

    let unverified = [format!("{}#insecure", server.url())];
    let output = run(&unverified, &flags[2..]);
    assert!(code(&output) == 0 && err(&output).contains("warning"), "{output:?}");
    let (code, _, report) =
        diagnose(&unverified, &[&flags[2..], &["--only", "eviction-armed"]].concat());
    assert_eq!(code, 0, "{report:#}");
}

#[test]
fn a_standby_takes_over_with_renewed_certificates() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("needs TLS");
    }
    let server = good().tls().args(["--tls-auth-clients", "yes"]).start();
    server.command(&["SET", "locks:job", "another", "EX", "600"]);
    let flags = ["--tls-roots", "ca.pem", "--tls-cert", "server.pem", "--tls-key", "server.key"];
    let mut command = cli_with(&[server.url()], &flags);
    command
        .args(["--no-restart-delay", "run", "job", "--", "true"])
        .current_dir(server.ca().with_file_name(""));
    let mut standby = spawn(command);
    standby.wait_for_stderr("waiting for lock");

    server.renew_certificates();
    server.restart();
    server.command(&["DEL", "locks:job"]);

    let output = standby.end();
    assert_eq!(code(&output), 0, "{output:?}");
}

#[test]
fn certificates_may_come_from_pipes() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("needs TLS");
    }
    let server = good().tls().args(["--tls-auth-clients", "yes"]).start();
    let script = r#""$@" --tls-roots <(cat ca.pem) --tls-cert server.pem --tls-key <(cat server.key) run job -- true"#;
    let mut shell = std::process::Command::new("bash");
    shell.args(["-c", script, "bash"]).current_dir(server.ca().with_file_name(""));
    wrap(&mut shell, &cli_with(&[server.url()], &[]));

    let output = run_to_end(shell);

    assert_eq!(code(&output), 0, "{output:?}");
}

#[test]
fn a_running_job_survives_the_rotation_of_its_password() {
    let (server, scratch) = (good().start(), Scratch::new());
    let file = scratch.path("password");
    let rotate = |password: &str| {
        server.command(&[
            "ACL",
            "SETUSER",
            "app",
            "reset",
            "on",
            &format!(">{password}"),
            "~*",
            "&*",
            "+@all",
        ]);
        std::fs::write(&file, format!("{password}\r\n")).expect("a file");
    };
    rotate("Zebra/1");
    let urls = [server.url().replace("://", "://app@")];
    let flags = ["--password-file", file.to_str().expect("a path")];
    let script = "echo up > $0; while [ -e $0 ]; do sleep 0.05; done";
    let mut command = cli_with(&urls, &flags);
    command.args(["-v", "run", "job", "--", "sh", "-c", script]).arg(scratch.path("running"));
    let running = spawn(command);
    eventually("the job runs", || !scratch.read("running").is_empty());

    rotate("Zebra/2");
    assert_ne!(server.command(&["CLIENT", "KILL", "USER", "app"]), redis::Value::Int(0));
    let mut before = server.pttl("locks:job");
    eventually("the lock is renewed", || {
        std::mem::replace(&mut before, server.pttl("locks:job")) < before
    });
    std::fs::remove_file(scratch.path("running")).expect("it is there");

    let output = running.end();
    assert!(code(&output) == 0 && !err(&output).contains("Zebra"), "{output:?}");
    server.command(&["ACL", "SETUSER", "default", "off"]);
    let (code, _, report) = diagnose(&urls, &flags);
    assert_eq!(code, 0, "{report:#}");
}

#[test]
fn pem_files_may_have_byte_order_marks_and_a_damaged_one_is_named() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("needs TLS");
    }
    let (server, scratch) =
        (good().tls().args(["--tls-auth-clients", "yes"]).start(), Scratch::new());
    for name in ["ca.pem", "server.pem", "server.key"] {
        let text = std::fs::read_to_string(server.ca().with_file_name(name)).expect("a file");
        std::fs::write(scratch.path(name), format!("\u{feff}{text}")).expect("a copy");
    }
    let call = |args: &[&str]| {
        let flags =
            ["--tls-roots", "ca.pem", "--tls-cert", "server.pem", "--tls-key", "server.key"];
        let mut command = cli_with(&[server.url()], &flags);
        command.args(args).current_dir(scratch.dir());
        run_to_end(command)
    };
    let output = call(&["run", "job", "--", "true"]);
    assert_eq!(code(&output), 0, "{output:?}");

    let key = scratch.read("server.key");
    std::fs::write(scratch.path("server.key"), &key[..100]).expect("cut the key short");
    for args in [&["config"][..], &["doctor"], &["run", "job", "--", "true"]] {
        let output = call(args);
        assert!(
            code(&output) == exit::CONFIG && err(&output).contains("the client key is not"),
            "{output:?}"
        );
        assert!(
            err(&output).contains("server.key") && !err(&output).contains(&key[40..60]),
            "{output:?}"
        );
    }
}

#[test]
fn only_run_refuses_a_password_in_a_flag() {
    let server = good().start();
    server.command(&["ACL", "SETUSER", "app", "on", ">Zebra", "~*", "&*", "+@all"]);
    let url = server.url_with(Some("app"), Some("Zebra"), 0);
    let sentinel = format!("redis+sentinel://127.0.0.1:{}/a?sentinel_pass=Zebra", server.port());
    let job = ["run", "--nonblock", "job", "--", "echo", "ran"];

    for flags in [["--nodes", &url], ["--next-nodes", &url], ["--nodes", &sentinel]] {
        let output = run_to_end(cli_with(&[server.url()], &[&flags[..], &job].concat()));
        let said = err(&output);
        assert!(code(&output) == exit::USAGE && out(&output).is_empty(), "{output:?}");
        assert!(said.contains("REDQUORUM_NODES") && !said.contains("Zebra"), "{said}");
    }

    assert_eq!(code(&run_to_end(cli_without_nodes(&["--nodes", &url, "status", "job"]))), 0);
    assert_eq!(out(&run_to_end(cli_with(&[url], &job))), "ran\n");
}

#[test]
fn a_password_is_sent_as_it_is_and_a_refusal_names_its_space_or_quotes() {
    let (server, scratch) = (good().start(), Scratch::new());
    server.command(&["ACL", "SETUSER", "app", "on", ">Zebra", ">Yak ", "~*", "&*", "+@all"]);
    let call = |password: &str, words: &[&str]| {
        std::fs::write(scratch.path("password"), password).expect("a file");
        let mut command = cli_with(&[server.url().replace("://", "://app@")], words);
        command.env("REDQUORUM_PASSWORD_FILE", scratch.path("password"));
        run_to_end(command)
    };
    let run = ["run", "job", "--", "true"];
    assert_eq!(code(&call("Yak \n", &run)), 0);
    assert_eq!(code(&call("Zebra\r\n  \r\n", &run)), 0);
    assert_eq!(code(&call("Zebra\nYak\n", &run)), exit::CONFIG);

    for (password, cause) in [("Zebra \n", "space"), ("\"Zebra\"\n", "quotes")] {
        for words in [&run[..], &["doctor", "--clocks", "0"]] {
            let output = call(password, words);
            let shown = out(&output) + &err(&output);
            assert!(code(&output) != 0 && shown.contains(cause), "{shown}");
            assert!(!shown.contains("Zebra"), "{shown}");
        }
    }
}

#[test]
fn a_user_without_a_password_is_logged_in_and_never_shown() {
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "Zebra", "on", "nopass", "~locks:*", "&*", "+@all"]);
    let call = |user: &str, words: &str| {
        let url = format!("redis://{user}@127.0.0.1:{}", server.port());
        let output = run_to_end(cli_with(&[url], &words.split(' ').collect::<Vec<_>>()));
        let text = out(&output) + &err(&output);
        assert!(!text.contains("Zebra"), "{text}");
        (code(&output), text.split_whitespace().collect::<Vec<_>>().join(" "))
    };
    let job = "-vv run --wait 0 job -- true";

    assert_eq!(call("Zebra", job).0, 0);
    assert_eq!(call("default", job).0, 0);

    // The default user could still take the lock.
    server.command(&["ACL", "SETUSER", "Zebra", "-set"]);
    let (code, text) = call("Zebra", job);
    assert!(code != 0 && text.contains("SET"), "{text}");
    let (code, text) = call("Zebra", "doctor");
    assert!(code == exit::DANGER && text.contains("refuses SET to the address's user"), "{text}");

    for (words, expected) in [(job, exit::NO_QUORUM), ("doctor", exit::DANGER)] {
        let (code, text) = call("Zebra-as-password", words);
        assert!(code == expected && text.contains("is unknown, is disabled or needs"), "{text}");
    }
}
