//! A service that builds its client with `from_env` shares its locks with the CLI.

use harness::{Server, ServerSet};
use redquorum::RedlockBuilder;

use crate::support::*;

#[tokio::main(flavor = "current_thread")]
async fn service_finds_the_job_held() {
    let redlock = RedlockBuilder::from_env().build().await.expect("connected");

    let refused = redlock.try_acquire("job").await.expect_err("the CLI holds it");

    assert!(refused.is_contention(), "{refused:#}");
    assert_eq!(redlock.nodes().len(), 2, "it has both lists");
}

#[test]
fn one_env_file_serves_a_service_and_the_cli() {
    const NAME: &str = "from_env::one_env_file_serves_a_service_and_the_cli";
    if harness::is_alone(NAME) {
        return service_finds_the_job_held();
    }
    let servers = ServerSet::start_with(2, |_| Server::builder().args(["--requirepass", "other"]));
    servers.command(&["ACL", "SETUSER", "app", "on", ">Zebra", "~*", "&*", "+@all"]);
    let scratch = Scratch::new();
    std::fs::write(scratch.path("password"), "\u{feff}Zebra\r\n").expect("written");
    let [nodes, next] =
        [0, 1].map(|node| format!("redis://app@127.0.0.1:{}", servers[node].port()));
    let password_file = format!("\"{}\"", scratch.path("password").display());
    let variables = [
        ("REDQUORUM_NODES", &*nodes),
        ("REDQUORUM_NEXT_NODES", &next),
        ("REDQUORUM_PREFIX", PREFIX),
        ("REDQUORUM_TTL", "'60'\r"),
        ("REDQUORUM_PASSWORD_FILE", &password_file),
    ];

    let mut command = cli_without_nodes(&["run", "job", "--", "sleep", "600"]);
    command.envs(variables);
    let mut holder = spawn(command);
    holder.wait_until("it holds the lock", || servers.iter().all(|it| it.exists("locks:job")));

    harness::rerun_alone(NAME, &variables);
    stop(holder);
}
