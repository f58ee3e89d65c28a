//! The scripts behave the same in Lua 5.4, which some Redis-compatible servers embed in place of
//! 5.1.
//!
//! A real server runs each script and records its commands, their replies and its result. Lua 5.4
//! then runs the script against the recorded replies, and must issue the same commands and return
//! the same result.

use std::process::Command;

use harness::Server;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use redis::FromRedisValue;
use redquorum::testing::hooks::script_command;

use crate::history::{self, Sent};

const RECORDER: &[u8] = include_bytes!("lua54.lua");

/// Trailing arguments that a history adds for the fault injection of `runner.rs`.
const INJECTED: usize = 9;

#[test]
fn scripts_behave_the_same_in_lua_5_4() {
    let is_5_4 = |name: &&str| {
        Command::new(name).arg("-v").output().is_ok_and(|it| it.stdout.starts_with(b"Lua 5.4"))
    };
    let Some(lua) = ["lua5.4", "lua"].into_iter().find(is_5_4) else {
        return harness::skip("needs Lua 5.4");
    };
    let server = Server::start();
    let (mut program, mut runs) = (RECORDER.to_vec(), 0);
    let mut record = |mut words: Vec<Vec<u8>>| {
        let script = [b"function(redis, KEYS, ARGV)\n", &words[1][..], b"\nend"].concat();
        words[1] = [RECORDER, b"return record(", &script, b")"].concat();
        let recording = Vec::<u8>::from_redis_value(server.command(&words)).expect("a recording");
        program.extend([b"replay(", &script[..], b", ", &recording, b")\n"].concat());
        runs += 1;
    };
    for seed in 0..48 {
        server.command(&["FLUSHALL"]);
        let mut random = StdRng::seed_from_u64(seed);
        (0..12).for_each(|_| record(script_command(&[crate::primitives::draw(&mut random)])));
        server.command(&["FLUSHALL"]);
        for step in history::draw(seed, false).steps {
            match step.sent {
                Sent::Foreign(commands) => {
                    commands.iter().for_each(|words| drop(server.command(words)))
                }
                Sent::Pass(_) => {}
                Sent::Script { mut words, .. } => {
                    words.truncate(words.len() - INJECTED);
                    record(words);
                }
            }
        }
    }
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, program).expect("written");

    let output = Command::new(lua).arg(file.path()).output().expect("Lua runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(runs > 1_000, "only {runs} script runs");
}
