//! A client that is built against both versions: `compat-client NODES COMMAND plain|fenced FILE`.

use std::io::Write;
use std::time::Duration;

/// The size of the log at which contenders stop, after some 400 turns.
const FULL: u64 = 16_000;
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [nodes, command, kind, file] = &arguments[..] else { panic!("expected four arguments") };
    // The recorded `LockParts` have an empty prefix.
    let builder = redquorum::Redlock::builder().nodes(nodes.split(',')).prefix("");
    let builder = builder.without_restart_delay();
    let builder =
        builder.ttl(TIMEOUT).connect_timeout(TIMEOUT).reply_timeout(Duration::from_secs(2));
    let redlock = builder.build().await.expect("a quorum");
    let lock = async || {
        let request = redlock.lock("job").wait(TIMEOUT);
        if kind == "fenced" { request.fenced() } else { request }.await.expect("acquired")
    };
    let token =
        |guard: &redquorum::LockGuard| guard.fencing_token().map_or(0, |token| token.as_u64());
    match command.as_str() {
        "export" => {
            let guard = lock().await;
            println!("{}", token(&guard));
            let parts = guard.into_parts().await.expect("held");
            std::fs::write(file, serde_json::to_vec(&parts).expect("JSON")).expect("written");
        }
        "resume" => {
            let parts = serde_json::from_slice(&std::fs::read(file).expect("read")).expect("parts");
            let mut guard = redlock.resume(parts).await.expect("resumed");
            println!("{}", token(&guard));
            guard.extend(TIMEOUT).await.expect("extended");
            guard.release().await.expect("released");
        }
        // Each turn writes one line in two halves, so overlapping holders garble the log.
        "contend" => {
            let contend = async || {
                let mut log = std::fs::File::options().append(true).open(file).expect("the log");
                while log.metadata().expect("its size").len() < FULL {
                    let guard = lock().await;
                    let half = format!("{:10} {:24}", std::process::id(), token(&guard));
                    log.write_all(half.as_bytes()).expect("written");
                    tokio::time::sleep(Duration::from_millis(2)).await;
                    log.write_all(b" end\n").expect("written");
                    guard.release().await.expect("released");
                }
            };
            tokio::join!(contend(), contend());
        }
        other => panic!("unknown command {other}"),
    }
    redlock.close(TIMEOUT).await;
}
