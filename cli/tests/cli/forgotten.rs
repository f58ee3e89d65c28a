//! A server loses its data while `run` holds a lock there.

use harness::Server;

use crate::support::*;

#[test]
fn a_command_that_is_slow_to_stop_keeps_rivals_out_until_it_has() {
    let cluster = durable_node();
    let scratch = Scratch::new();
    let (started, may_stop) = (scratch.path("started"), scratch.path("may-stop"));
    let script = format!(
        "trap '' TERM; touch {}; until [ -e {} ]; do sleep 0.1; done",
        started.display(),
        may_stop.display()
    );
    let args = ["run", "--ttl", "5m", "--grace", "2m", "job", "--", "sh", "-c", &script];
    let mut holder = spawn(cli(&cluster, &args));
    holder.wait_until("it starts", || started.exists());

    cluster[0].command(&["FLUSHDB"]);
    holder.wait_until("the tombstone", || cluster[0].exists("locks:job"));
    let refused = err(&call(&cluster, "run --ttl 2s --wait 4s job -- true", exit::HELD));
    assert!(refused.contains("held by a revoked or lost holder"), "{refused}");
    assert!(!refused.contains("revoked:"), "{refused}");
    assert!(out(&call(&cluster, "--no-restart-delay status job", 0)).contains("revoked or lost"));

    std::fs::write(may_stop, "").expect("a file");
    assert_eq!(code(&holder.end()), exit::LOST);
    call(&cluster, "run --ttl 2s --nonblock job -- true", 0);
}

#[test]
fn a_job_with_one_attempt_does_not_run_again_and_nothing_promises_that() {
    const JOB: &str = "--ttl 2s --wait 10s --once release-42 --attempts 1 job";
    let flush = |server: &Server| drop(server.command(&["FLUSHDB"]));

    for lose in [flush, Server::wipe] {
        let cluster = durable_node();
        let runner = holding(&cluster, &JOB.replace("2s", "9s"));
        lose(&cluster[0]);
        let stopped = err(&runner.end());
        assert!(stopped.contains("can run again") && !stopped.contains("only with"), "{stopped}");

        let words = format!("run {JOB} -- echo ran");
        let next = run_to_end(cli(&cluster, &words.split(' ').collect::<Vec<_>>()));
        let text = err(&next);
        assert!(out(&next).is_empty() && text.contains("has no attempt left"), "{next:?}");
        assert!(!text.contains("not in the history"), "{text}");
    }
}

#[test]
fn a_step_after_a_flush_blames_no_ttl() {
    let (cluster, scratch) = (durable_node(), Scratch::new());
    let parts = scratch.path("parts").display().to_string();
    call(&cluster, &format!("acquire --ttl 5m job --parts {parts}"), 0);

    cluster[0].command(&["FLUSHDB"]);

    let shown = err(&call(&cluster, &format!("extend --parts {parts}"), exit::LOST));
    assert!(shown.contains("lost data") && !shown.contains("--ttl"), "{shown}");
}
