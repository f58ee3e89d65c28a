//! Stand-ins for hosted and compatible servers: a real server behind a proxy that rewrites
//! commands.
//!
//! A stand-in shows what the client does with such replies. It does not show that a service gives
//! them.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::{Port, Server, command_proxy};

/// One way in which a server differs from Redis. A list of them is a profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quirk {
    /// The command is unknown.
    Lacks(&'static str),
    /// Each command that has one of these words, as its name or as an argument, gets this error
    /// reply.
    Rejects(&'static [&'static str], &'static str),
    /// Every command gets this error reply.
    RejectsAll(&'static str),
    /// `INFO` omits the fields that begin with this.
    Omits(&'static str),
    /// `INFO` reports this value for this field.
    Reports(&'static str, &'static str),
    /// `INFO` has this further field and value, beside the version.
    Adds(&'static str, &'static str),
    /// `TIME` reports these seconds since 1970.
    Time(u64),
    /// `PING` takes its argument for the address of a server, as the Codis proxy does.
    PingNamesServer,
    /// `HELLO` without a version switches to RESP2.
    BareHelloDowngrades,
    /// Published messages arrive as arrays in RESP3 too.
    MessagesAsArrays,
    /// Scripts may not call `TIME`.
    NoTimeInScripts,
    /// Scripts without a key are refused.
    ScriptsNeedKeys,
    /// A script's keys must have the same hash tag, as behind the proxy of a sharded database.
    KeysInOneSlot,
    /// `TIME` replies with integers, in scripts too.
    IntegerTime,
    /// The script that scans may not read the keys that it finds, because they were not passed to
    /// it.
    DeclaredKeysOnly,
}

/// A real server with a profile of quirks.
pub struct StandIn {
    /// The server behind the proxy.
    pub server: Server,
    port: Port,
    profile: Arc<Mutex<&'static [Quirk]>>,
    stopped: Arc<AtomicBool>,
}

impl StandIn {
    /// Starts a server and its proxy.
    pub fn start(profile: &'static [Quirk]) -> Self {
        Self::before(Server::builder().just_started().start(), profile)
    }

    /// Starts a proxy before this server.
    pub fn before(server: Server, profile: &'static [Quirk]) -> Self {
        let stopped = Arc::<AtomicBool>::default();
        let port = Port::reserve().expect("reserve a port");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.number())).expect("listen");
        let (upstream, stop) = (server.port(), stopped.clone());
        let profile = Arc::new(Mutex::new(profile));
        let shared = profile.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !stop.load(Ordering::SeqCst))
            {
                let profile = shared.clone();
                thread::spawn(move || relay(&client, upstream, &profile));
            }
        });
        Self { server, port, profile, stopped }
    }

    /// Changes how commands are rewritten, on open connections too.
    pub fn set_profile(&self, profile: &'static [Quirk]) {
        *self.profile.lock().expect("no panic") = profile;
    }

    /// The port of the proxy.
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The address for clients.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port())
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // Wakes the accepting thread.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port()));
    }
}

fn relay(client: &TcpStream, upstream: u16, profile: &Mutex<&[Quirk]>) -> io::Result<()> {
    let profile = || *profile.lock().expect("no panic");
    let edit_command = |words: Vec<Vec<u8>>| {
        let mut command =
            words.into_iter().map(|word| String::from_utf8(word).ok()).collect::<Option<_>>()?;
        rewrite(&mut command, profile());
        Some(command.into_iter().map(String::into_bytes).collect())
    };

    let as_arrays = profile().contains(&Quirk::MessagesAsArrays);
    let edit_replies = |bytes: &mut [u8]| {
        for at in (0..bytes.len()).filter(|_| as_arrays) {
            if bytes[at..].starts_with(b">3\r\n$7\r\nmessage") {
                bytes[at] = b'*';
            }
        }
    };
    command_proxy::relay(client, upstream, edit_command, edit_replies)
}

const INTEGER_TIME: &str =
    r#"(function(t) return { tonumber(t[1]), tonumber(t[2]) } end)(redis.call("TIME"))"#;

fn rewrite(command: &mut Vec<String>, profile: &[Quirk]) {
    let eval = |code: String| vec!["EVAL".into(), code, "0".into()];
    let reject = |error: &str| eval(format!("return redis.error_reply([[{error}]])"));
    let (name, mut edits) = (command[0].to_uppercase(), String::new());
    for quirk in profile {
        match (*quirk, name.as_str()) {
            (Quirk::Lacks(lacked), name) if lacked == name => command[0].push('_'),
            (Quirk::Rejects(words, error), _)
                if command.iter().any(|word| words.contains(&word.as_str())) =>
            {
                *command = reject(error);
            }
            (Quirk::RejectsAll(error), _) => *command = reject(error),
            (Quirk::Omits(field), "INFO") => edits += &format!(r":gsub('\n{field}[^\n]*', '')"),
            (Quirk::Reports(field, value), "INFO") => {
                edits += &format!(r":gsub('\n{field}:[^\r]*', '\n{field}:{value}')");
            }
            (Quirk::Adds(field, value), "INFO") => {
                edits += &format!(r":gsub('\nredis_version:', '\n{field}:{value}\r%0')");
            }
            (Quirk::Time(seconds), "TIME") => {
                *command = eval(format!("return {{'{seconds}', '0'}}"))
            }
            (Quirk::PingNamesServer, "PING") if command.len() == 2 => {
                *command = reject(&format!("ERR backend server '{}' not found", command[1]));
            }
            (Quirk::BareHelloDowngrades, "HELLO") if command.len() == 1 => command.push("2".into()),
            (Quirk::NoTimeInScripts, "EVAL" | "SCRIPT") => {
                command.iter_mut().for_each(|word| *word = word.replace("'TIME'", "'TIME_'"));
            }
            (Quirk::ScriptsNeedKeys, "EVAL" | "EVALSHA") if command[2] == "0" => {
                *command = reject("ERR scripts need a key");
            }
            (Quirk::KeysInOneSlot, "EVAL" | "EVALSHA") if spans_slots(command) => {
                *command = reject("CROSSSLOT Keys in request don't hash to the same slot");
            }
            (Quirk::IntegerTime, "TIME") => *command = eval(format!("return {INTEGER_TIME}")),
            (Quirk::IntegerTime, "EVAL" | "SCRIPT") => {
                for call in ["redis.pcall('TIME')", "redis.call('TIME')", "call('TIME')"] {
                    command.iter_mut().for_each(|word| *word = word.replace(call, INTEGER_TIME));
                }
            }
            (Quirk::DeclaredKeysOnly, "EVAL") if command[1].contains("'SCAN'") => {
                let refusal =
                    "function() return { err = 'ERR script tried accessing undeclared key' } end";
                command[1] = command[1].replace("redis.pcall", refusal);
            }
            _ => {}
        }
    }
    if !edits.is_empty() {
        let section = command.get(1).map_or("default", String::as_str);
        *command = eval(format!("return (redis.call('INFO', '{section}'){edits})"));
    }
}

fn spans_slots(script: &[String]) -> bool {
    fn hashed_part(key: &str) -> &str {
        let tag = key.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
        tag.map_or(key, |(tag, _)| tag)
    }
    let keys = &script[3..][..script[2].parse().expect("the number of keys")];
    keys.iter().any(|key| hashed_part(key) != hashed_part(&keys[0]))
}
