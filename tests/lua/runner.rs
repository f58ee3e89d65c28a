//! A real server that runs histories, with scripts of any text.
//!
//! Before each script the test puts some Lua code. It gives the script the history's time in place
//! of the server's. If the history says so, it answers a command with an error, or ends the life of
//! a key. It also ends a script that runs more commands than allowed. To let time pass, the test
//! shortens the lives of all keys. So a history needs no real time, and is sent as a whole.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use redis::{Connection, ConnectionLike as _, PushInfo, PushKind, Value};
use redquorum::protocol::lock::message::{Holder, Operation, Reply, Unknown};
use redquorum::testing::hooks::script_reply;

use crate::history::{Answer, Data, History, KeepAlive, Kept, LISTENING, Sent, channel, client};
use harness::Server;

/// The code before everything in a history. The server stores each TTL a thousand times as long as
/// the scripts see it, so that a history would have to take minutes before real time showed.
const STRETCH_TTLS: &str = r"
local real = redis
local function stretched(call, ...)
    local count, command = select('#', ...), { ... }
    for i = 3, count do
        if command[i - 1] == 'PX' or i == 3 and (command[1] == 'PEXPIRE' or command[1] == 'EXPIRE') then
            local ttl = type(command[i]) == 'number' and string.format('%.17g', command[i]) or tostring(command[i])
            if string.match(ttl, '^[1-9]%d*$') then command[i] = ttl .. '000' end
        end
    end
    local reply = call(unpack(command, 1, count))
    if command[1] == 'PTTL' and type(reply) == 'number' and reply > 0 then return math.ceil(reply / 1000) end
    return reply
end
local redis = {
    call = function(...) return stretched(real.call, ...) end,
    pcall = function(...) return stretched(real.pcall, ...) end,
    error_reply = real.error_reply,
}
";

/// The code before each script. It removes its own arguments from the end of the script's.
pub const BEFORE: &str = r#"
local server = redis
local most, old = table.remove(ARGV), table.remove(ARGV)
local ending, ends_before = table.remove(ARGV), table.remove(ARGV)
local error_of_denied = table.remove(ARGV)
local denied_key, denied = table.remove(ARGV), ' ' .. table.remove(ARGV) .. ' '
local micros, seconds = table.remove(ARGV), table.remove(ARGV)
local calls = 0
local function run(call, refuse, ...)
    local count, command = select('#', ...), { ... }
    calls = calls + 1
    if calls > tonumber(most) then error('too many commands', 0) end
    if command[1] == 'TIME' then return { seconds, micros } end
    if command[1] == ends_before and command[2] == ending then
        server.call('DEL', ending)
        ends_before = ''
    end
    local may_be_denied = string.find(denied, ' ' .. command[1] .. ' ', 1, true)
    for i = 2, count do
        if may_be_denied and (denied_key == '' or denied_key == command[i]) then return refuse(error_of_denied) end
    end
    if command[1] == 'PEXPIRE' and count > 3 and old == '1' then return refuse('ERR wrong number of arguments') end
    return call(unpack(command, 1, count))
end
local redis = {
    call = function(...) return run(server.call, function(why) error(why, 0) end, ...) end,
    pcall = function(...) return run(server.pcall, function(why) return { err = why } end, ...) end,
    error_reply = server.error_reply,
}
"#;

/// Lets this time pass, in milliseconds.
pub const PASS: &str = r"
for _, key in ipairs(redis.call('KEYS', '*')) do
    local left = redis.call('PTTL', key)
    if left >= 0 then redis.call('PEXPIRE', key, left - ARGV[1]) end
end";

/// Everything that the server keeps: name, type, content, and remaining life.
const LOOK: &str = r"
local kept = {}
for i, key in ipairs(redis.call('KEYS', '*')) do
    local kind, data = redis.call('TYPE', key).ok, {}
    if kind == 'string' then data = { redis.call('GET', key) } end
    if kind == 'zset' then data = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES') end
    if kind == 'hash' then data = redis.call('HGETALL', key) end
    kept[i] = { key, kind, data, redis.call('PTTL', key) }
end
return kept";

/// How far two equal lives may be apart.
const CLOSE: u64 = 700;

/// The digests of scripts on the server, by the text that a client would run.
pub type Digests = BTreeMap<Vec<u8>, String>;

pub struct Bench {
    connection: Connection,
    ears: Connection,
    heard: mpsc::Receiver<PushInfo>,
    pass: String,
    look: String,
    foreign: String,
}

impl Bench {
    pub fn new(server: &Server) -> Self {
        let open = |protocol: &str| {
            let client = redis::Client::open(format!("{}{protocol}", server.unix_url()))
                .expect("an address");
            client.get_connection().expect("a connection")
        };
        let (mut connection, mut ears) = (open(""), open("?protocol=resp3"));
        let (said, heard) = mpsc::channel();
        ears.set_push_sender(said);
        for byte in LISTENING {
            ears.subscribe_resp3(channel(client(byte))).expect("a channel");
        }
        let mut load = |text: &str| {
            let script = [STRETCH_TTLS, text].concat();
            redis::cmd("SCRIPT").arg("LOAD").arg(script).query(&mut connection).expect("valid Lua")
        };
        let (pass, look, foreign) =
            (load(PASS), load(LOOK), load("return redis.call(unpack(ARGV))"));
        Self { connection, ears, heard, pass, look, foreign }
    }

    /// Loads a script into the server. `None` if it is not valid Lua.
    pub fn load(&mut self, text: &str) -> Option<String> {
        let script = [STRETCH_TTLS, BEFORE, text].concat();
        redis::cmd("SCRIPT").arg("LOAD").arg(script).query(&mut self.connection).ok()
    }

    /// Runs a history. Fails at the first difference from the expected result.
    pub fn play(&mut self, history: &History, digests: &Digests) -> Result<(), String> {
        let mut packed = Vec::new();
        let mut count = 0;
        let mut send = |words: &[&[u8]]| {
            let mut command = redis::Cmd::new();
            words.iter().for_each(|word| {
                command.arg(*word);
            });
            command.write_packed_command(&mut packed);
            count += 1;
        };
        send(&[b"FLUSHALL"]);
        for step in &history.steps {
            match &step.sent {
                Sent::Foreign(commands) => commands.iter().for_each(|words| {
                    let mut command: Vec<&[u8]> = vec![b"EVALSHA", self.foreign.as_bytes(), b"0"];
                    command.extend(words.iter().map(Vec::as_slice));
                    send(&command);
                }),
                Sent::Pass(micros) => {
                    let millis = (micros / 1_000).to_string();
                    send(&[b"EVALSHA", self.pass.as_bytes(), b"0", millis.as_bytes()]);
                }
                Sent::Script { words, .. } => {
                    let mut command: Vec<&[u8]> = vec![b"EVALSHA", digests[&words[1]].as_bytes()];
                    command.extend(words[2..].iter().map(Vec::as_slice));
                    send(&command);
                }
            }
            send(&[b"EVALSHA", self.look.as_bytes(), b"0"]);
        }
        let answers = self.connection.req_packed_commands(&packed, 0, count);
        let mut answers = answers.expect("answers of the server").into_iter();
        let mut next = || answers.next().expect("an answer for each command");

        let heard = self.heard();
        next();
        for (number, step) in history.steps.iter().enumerate() {
            let wrong = |what: String| Err(format!("step {number}, {}: {what}", step.what));
            match &step.sent {
                Sent::Foreign(commands) => commands.iter().for_each(|_| drop(next())),
                Sent::Pass(_) => drop(next()),
                Sent::Script { replies, .. } => {
                    if let Err(why) = check_replies(replies, next()) {
                        return wrong(why);
                    }
                }
            }
            let kept = kept(next());
            if let Some(name) = differing(&step.kept, &kept) {
                let (real, expected) = (kept.get(name), step.kept.get(name));
                let name = name.escape_ascii();
                return wrong(format!("{name} is {real:?}, and not {expected:?}"));
            }
        }
        if heard != history.wake_ups {
            return Err(format!("{heard:?} were woken, and not {:?}", history.wake_ups));
        }
        Ok(())
    }

    /// The messages on the channels since the last call.
    fn heard(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        // This message comes after all earlier ones.
        redis::cmd("PING").exec(&mut self.ears).expect("an answer");
        let messages = self.heard.try_iter().filter(|push| push.kind == PushKind::Message);
        let message = |push: PushInfo| match <[Value; 2]>::try_from(push.data) {
            Ok([Value::BulkString(channel), Value::BulkString(said)]) => (channel, said),
            other => panic!("a message of another shape: {other:?}"),
        };
        messages.map(message).collect()
    }
}

/// Compares a script's result with the expected reply for each of its operations.
fn check_replies(expected: &[(Operation, Answer)], result: Value) -> Result<(), String> {
    let parts = match result {
        single if expected.len() == 1 => vec![single],
        Value::Array(parts) if parts.len() == expected.len() => parts,
        other => return Err(format!("not one reply per key: {other:?}")),
    };
    for ((operation, answer), real) in expected.iter().zip(parts) {
        if let Some(why) = malformed(operation, &real) {
            return Err(format!("{why}: {real:?}"));
        }
        let reply = match real {
            // A batch returns a key's error as text.
            Value::BulkString(text) if expected.len() > 1 => {
                Reply::Refused(String::from_utf8_lossy(&text).into())
            }
            Value::ServerError(error) if expected.len() > 1 => {
                return Err(format!("a nested error: {error}"));
            }
            real => script_reply(operation, real),
        };
        if !is_answer(answer, &reply) {
            return Err(format!("the answer is {reply:?}, and not {answer:?}"));
        }
    }
    Ok(())
}

/// The error in the form of an answer, if there is one. A life that is not known or has no end must
/// be -1, and no value may be longer than 64 bytes.
fn malformed(operation: &Operation, answer: &Value) -> Option<&'static str> {
    let Value::Array(parts) = answer else { return None };
    let queue = matches!(operation, Operation::Queue { .. });
    let is_flag = |value: &Value| matches!(value, Value::Int(0 | 1));
    match parts.as_slice() {
        [_, _, entered, _, _, unfinished, was_in_use, ..]
            if queue && ![entered, unfinished, was_in_use].into_iter().all(is_flag) =>
        {
            Some("neither 0 nor 1")
        }
        [.., Value::Int(..-1)] => Some("a life below -1"),
        [.., Value::BulkString(value), Value::Int(_)] if value.len() > 64 => Some("a long value"),
        _ => None,
    }
}

fn is_answer(answer: &Answer, reply: &Reply) -> bool {
    match (answer, reply) {
        (Answer::This(expected), real) => same(expected, real),
        (
            Answer::Error(says),
            Reply::Refused(message)
            | Reply::Forbidden(message)
            | Reply::Unknown(Unknown::Error(message)),
        ) => message.contains(says),
        (Answer::Error(_), _) => false,
    }
}

/// Whether both are the same, except for the remaining lives.
fn same(expected: &Reply, real: &Reply) -> bool {
    match (expected, real) {
        (Reply::Held(expected), Reply::Held(real)) => holds(Some(expected), Some(real)),
        (Reply::Queued(expected), Reply::Queued(real)) => {
            (expected.before, expected.ahead, expected.score)
                == (real.before, real.ahead, real.score)
                && (expected.entered, expected.time, expected.unfinished, expected.was_in_use)
                    == (real.entered, real.time, real.unfinished, real.was_in_use)
                && holds(expected.holder.as_ref(), real.holder.as_ref())
        }
        (Reply::Found(expected), Reply::Found(real)) => {
            expected.waiting == real.waiting
                && holds(expected.holder.as_ref(), real.holder.as_ref())
        }
        (expected, real) => expected == real,
    }
}

fn holds(expected: Option<&Holder>, real: Option<&Holder>) -> bool {
    match (expected, real) {
        (Some(expected), Some(real)) => {
            let millis = |left: Option<Duration>| left.map(|left| left.as_millis() as u64);
            expected.value == real.value
                && is_close(millis(expected.remaining), millis(real.remaining))
        }
        (expected, real) => expected.is_none() && real.is_none(),
    }
}

fn is_close(expected: Option<u64>, real: Option<u64>) -> bool {
    match (expected, real) {
        (Some(expected), Some(real)) => expected.abs_diff(real) <= CLOSE,
        (expected, real) => expected == real,
    }
}

/// A name with other data than expected.
fn differing<'a>(expected: &'a KeepAlive, real: &'a KeepAlive) -> Option<&'a [u8]> {
    let mut names = expected.keys().chain(real.keys());
    let differs = |name: &&Vec<u8>| match (expected.get(*name), real.get(*name)) {
        (Some(expected), Some(real)) => {
            expected.data != real.data || !is_close(expected.left, real.left)
        }
        (expected, real) => expected.is_some() || real.is_some(),
    };
    names.find(differs).map(Vec::as_slice)
}

/// Reads what [`LOOK`] answers.
fn kept(answer: Value) -> KeepAlive {
    let Value::Array(names) = answer else { panic!("no list: {answer:?}") };
    let read = |entry: Value| {
        let Value::Array(parts) = entry else { panic!("no list: {entry:?}") };
        match <[Value; 4]>::try_from(parts) {
            Ok(
                [
                    Value::BulkString(name),
                    Value::BulkString(kind),
                    Value::Array(data),
                    Value::Int(left),
                ],
            ) => (name, Kept { data: read_data(&kind, data), left: u64::try_from(left).ok() }),
            other => panic!("no entry: {other:?}"),
        }
    };
    names.into_iter().map(read).collect()
}

fn read_data(kind: &[u8], data: Vec<Value>) -> Data {
    let texts = data.into_iter().map(|value| match value {
        Value::BulkString(text) => text,
        other => panic!("no text: {other:?}"),
    });
    let mut texts: Vec<Vec<u8>> = texts.collect();
    let pairs = |texts: Vec<Vec<u8>>| -> Vec<(Vec<u8>, Vec<u8>)> {
        texts.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone())).collect()
    };
    match kind {
        b"string" => {
            let mut text = texts.remove(0);
            text.truncate(64);
            Data::Text(text)
        }
        b"zset" => {
            let score = |text: Vec<u8>| {
                let text = String::from_utf8(text).expect("digits");
                text.parse().unwrap_or_else(|_| text.parse::<f64>().expect("a number") as u64)
            };
            Data::Ordered(
                pairs(texts).into_iter().map(|(member, text)| (member, score(text))).collect(),
            )
        }
        b"hash" => Data::Fields(pairs(texts).into_iter().collect()),
        _ => Data::Other,
    }
}
