//! `watch` in a terminal.

use crate::support::*;
use crate::terminal::Terminal;
use harness::ServerSet;

/// `watch` shows changes of nodes and locks, exits on `q`, and restores the terminal.
#[test]
fn watch_shows_changes_and_restores_the_terminal() {
    let cluster = ServerSet::start(3);
    let Some(terminal) = Terminal::open(cli(&cluster, &["watch", "--every", "50ms", "job"])) else {
        return harness::skip("needs tmux");
    };
    terminal.shows("3 of 3 vote");
    assert!(terminal.screen().contains("free"), "{}", terminal.screen());
    let holder = spawn(cli(&cluster, &["run", "job", "--", "sleep", "60"]));
    terminal.shows("is held by");
    cluster[2].kill9();
    terminal.shows("2 of 3 vote");
    cluster[2].restart();
    terminal.shows("3 of 3 vote");
    assert!(terminal.screen().lines().all(|line| line.chars().count() <= 80));

    terminal.type_in("q");
    terminal.shows("ended 0");
    drop(holder);

    let piped = run_to_end(cli(&cluster, &["watch", "job"]));
    assert_eq!(code(&piped), exit::USAGE);
    assert!(err(&piped).contains("status"), "{}", err(&piped));
}

/// A terminal of any size shows as many locks as it can, how many more there are, and the others
/// when they are scrolled to. Events also go to a file.
#[test]
fn watch_fits_any_terminal() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let keys: Vec<_> = (1..=15).map(|number| format!("lock-{number}")).collect();
    let file = scratch.path("events");
    let args =
        [&["watch", "--every", "50ms", "--events", file.to_str().expect("a path")], &*each(&keys)]
            .concat();
    let Some(terminal) = Terminal::open(cli(&cluster, &args)) else {
        return harness::skip("needs tmux");
    };
    terminal.shows("3 of 3 vote");
    terminal.shows("lock-15");
    terminal.tmux(&["resize-window", "-x", "30", "-y", "8"]);
    terminal.shows("+10 more");
    terminal.type_in("NPage");
    terminal.shows("lock-15");
    cluster[0].kill9();
    terminal.shows("2 of 3 vote");
    eventually("the event is in the file", || scratch.read("events").contains("down"));
    for line in scratch.read("events").lines() {
        crate::schema::assert_as("event_changed", &serde_json::from_str(line).expect("JSON"));
    }
    terminal.type_in("q");
}

fn each(keys: &[String]) -> Vec<&str> {
    keys.iter().map(String::as_str).collect()
}
