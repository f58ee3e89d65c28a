//! Replies with control characters for a terminal or a log, or with the node's password. None of
//! these may appear in any output of the client.

use std::time::{Duration, Instant};

use clients::{SOON, ms};
use harness::{LogCapture, Proxy, Server};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::{IntoNode, Redlock};

use super::{builder, generation_time};

const SECRET: &str = "S3ntinel";

/// Text that must not stand at the beginning of a line, nor after any character that ends one.
const FORGED: &str = "FORGED";

fn word(random: &mut StdRng) -> String {
    let pieces = [
        "ERR ",
        "NOPERM ",
        "\x1b[31m",
        "\x1b]52;c;aGk=\x07",
        "\nFORGED",
        "\r\nFORGED",
        "\0",
        "\u{202e}",
        "\u{2028}FORGED",
        "\x7f",
        "\u{9b}2J",
        "plain",
        SECRET,
        "ünïcode",
        "'",
        "\"",
    ];
    let mut word = String::new();
    for _ in 0..random.random_range(1..6) {
        word.push_str(pieces[random.random_range(0..pieces.len())]);
    }
    if random.random_bool(0.02) { word.repeat(2_000) } else { word }
}

/// A reply with such text, in each form in which a client reads text.
fn harmful_reply(random: &mut StdRng, depth: u32) -> Vec<u8> {
    let text = word(random);
    let line = text.replace("\r\n", "\n");
    let bulk = |mark: char, text: &str| format!("{mark}{}\r\n{text}\r\n", text.len()).into_bytes();
    let kinds = if depth == 0 { 7 } else { 10 };
    match random.random_range(0..kinds) {
        0 => format!("+{line}\r\n").into_bytes(),
        1 => format!("-{line}\r\n").into_bytes(),
        2 => bulk('!', &text),
        3 => bulk('$', &text),
        4 => bulk('=', &format!("txt:{text}")),
        5 => {
            let fields = [
                "run_id",
                "role",
                "maxmemory_policy",
                "master_replid",
                "master_replid2",
                "redis_version",
                "aof_enabled",
            ];
            let info: String = fields
                .iter()
                .map(|field| format!("{field}:{}\r\n", line.replace('\n', "\x0b")))
                .collect();
            bulk('$', &info)
        }
        6 => format!("({line}\r\n").into_bytes(),
        // A holder and its remaining TTL, as scripts return them.
        7 => [b"*2\r\n".to_vec(), bulk('$', &text), b":1000\r\n".to_vec()].concat(),
        8 => [b"*3\r\n:1\r\n".to_vec(), bulk('$', &text), b":1000\r\n".to_vec()].concat(),
        _ => [b"%1\r\n$11\r\nappendfsync\r\n".to_vec(), harmful_reply(random, depth - 1)].concat(),
    }
}

/// All texts that a client gives about itself and about a lock.
async fn note_all_output(logs: &LogCapture, redlock: &Redlock, key: &str) {
    redlock.nodes().iter().for_each(|node| logs.note(node));
    match redlock.inspect(key).await {
        Ok(found) => logs.note(found),
        Err(error) => logs.note(error),
    }
    match redlock.lock(key).without_waiting().await {
        Ok(guard) => {
            logs.note(guard.report());
            if let Err(error) = guard.release().await {
                logs.note(error);
            }
        }
        Err(error) => logs.note(error),
    }
    if let Err(error) = redlock.lock(key).fenced().wait(ms(30)).await {
        logs.note(error);
    }
}

/// The client shows and logs no control character from a server, and no password that a server
/// repeats. No server can make a line begin in the client's output.
#[tokio::test]
async fn server_text_cannot_leak_passwords_or_control_characters() {
    let (logs, listening) = LogCapture::start();
    let server = Server::builder().args(["--requirepass", SECRET]).start();
    let proxy = Proxy::start(&server);
    let url = format!("redis://:{SECRET}@127.0.0.1:{}", proxy.port());
    // Unsolicited or rejected replies are not shown, so random ones may take a while to get harmful
    // text into the log.
    let was_harmful = || ["\\u{1b}", "***"].iter().all(|harmful| logs.text().contains(harmful));
    let (until, mut round) = (Instant::now() + generation_time(), 0);
    while Instant::now() < until || round < 20 || round < 200 && !was_harmful() {
        let (share, from) = ([0.05, 0.3, 1.0][round % 3], [0, 0, 12, 40][round % 4]);
        let redlock =
            builder([url.clone().into_node().expect("an address")]).build_lazy().expect("a client");
        tokio::time::sleep(ms(20)).await;
        let mut random = StdRng::seed_from_u64(33 + round as u64);
        proxy.replace_replies(move |number| {
            (number >= from && random.random_bool(share)).then(|| harmful_reply(&mut random, 2))
        });
        for key in ["k", "\x1b[31m\nFORGED\u{202e}"] {
            note_all_output(&logs, &redlock, key).await;
        }
        redlock.nodes().iter().for_each(|node| logs.note(node));
        redlock.close(Duration::ZERO).await;
        proxy.pass();
        round += 1;
    }
    drop(listening);

    let logged = logs.text();
    let mut lines = 0;
    for line in logged.split('\n') {
        let shown = line.escape_debug();
        assert!(!line.chars().any(|character| character.is_control()), "{shown}");
        assert!(!line.contains(['\u{202e}', '\u{2028}']), "{shown}");
        assert!(!line.starts_with(FORGED) && !line.contains(SECRET), "{shown}");
        lines += 1;
    }
    println!("{round} clients wrote {lines} lines");
    assert!(was_harmful(), "no harmful text reached the log");
    let redlock = builder([url]).build_lazy().expect("a client");
    redlock.lock("after").wait(SOON).await.expect("acquired").release().await.expect("released");
}
