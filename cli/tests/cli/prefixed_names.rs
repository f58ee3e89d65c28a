//! Errors and logs show a lock's name with its prefix, and people paste that into the CLI.

use harness::ServerSet;

use crate::support::*;
use crate::terminal::Terminal;

const NOTE: &str = "already begins with the prefix";

#[test]
fn each_command_notes_a_name_that_begins_with_the_prefix() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let run = |words: &str, name: &str| {
        let words = format!("--prefix billing: {}", words.replace("NAME", name));
        let mut command = cli(&cluster, &words.split(' ').collect::<Vec<_>>());
        command.current_dir(scratch.dir());
        run_to_end(command)
    };

    for words in [
        "status NAME",
        "--json status NAME",
        "list NAME",
        "revoke NAME",
        "run NAME -- true",
        "run --also NAME other -- true",
        "acquire --ttl 10s --parts NAME.json NAME",
    ] {
        let (pasted, typed) = (run(words, "billing:invoice:4711"), run(words, "invoice:4711"));

        assert_eq!(err(&pasted).matches(NOTE).count(), 1, "{words}: {pasted:?}");
        assert!(err(&pasted).contains("billing:billing:invoice:4711"), "{words}: {pasted:?}");
        assert!(!err(&typed).contains(NOTE), "{words}: {typed:?}");
        assert_eq!(code(&pasted), code(&typed), "{words}");
    }

    // Such a name can be legitimate, and cron would mail the note each time.
    assert_eq!(err(&run("run -q NAME -- true", "billing:report")), "");
}

#[test]
fn watch_shows_the_note_on_its_screen() {
    let cluster = ServerSet::start(1);
    let command = cli(&cluster, &["--prefix", "billing:", "watch", "billing:invoice:4711"]);
    let Some(terminal) = Terminal::open(command) else { return harness::skip("needs tmux") };

    terminal.shows("1 of 1 vote");

    terminal.shows(NOTE);
}
