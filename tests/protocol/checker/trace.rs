//! Formats events for a readable trace.

use redquorum::protocol::lock::lease::Event;
use redquorum::protocol::lock::message::{HolderValue, Operation, Reply};

use super::scope::{client_of, name};

pub fn of_reply(reply: &Reply) -> String {
    match reply {
        Reply::Granted => "yes".into(),
        Reply::Fenced(number) => format!("yes, with number {number}"),
        Reply::Absent => "there is no key".into(),
        Reply::Held(holder) => match holder.value {
            HolderValue::Owner(owner) => format!("no, {} has it", name(client_of(owner))),
            _ => "no, another has it".into(),
        },
        Reply::Uncounted(why) => format!("yes, which does not count: {why:?}"),
        Reply::Unknown(_) => "no answer will come".into(),
        Reply::Reserved => "you have my vote".into(),
        Reply::Queued(place) => format!("{} before you", place.before),
        Reply::Awaited => "yes, and a client waits".into(),
        Reply::HandedOver => "yes, and the first in the queue has my vote".into(),
        reply => format!("{reply:?}"),
    }
}

pub fn of_event(event: &Event) -> String {
    match event {
        Event::Held(_) => "holds the lock".into(),
        Event::Failed(failure) => format!("has not got the lock: {failure:?}"),
        Event::Extended(_) => "has extended its lock".into(),
        Event::NotExtended(why) => format!("has not extended its lock: {why:?}"),
        Event::Released(how) => format!("has released its lock: {how:?}"),
    }
}

/// An operation's name, with that of its client.
pub fn of_operation(operation: &Operation) -> String {
    let whose = operation.owner().map_or('?', |owner| name(client_of(owner)));
    format!("{whose}'s {}", operation.name())
}

/// Merges the lines for the same call to several nodes into one.
pub fn joined(lines: Vec<String>) -> Vec<String> {
    let mut joined: Vec<String> = Vec::with_capacity(lines.len());
    for line in lines {
        let same = |last: &&mut String| {
            let call = |line: &str| line.split_once(" to n").map(|(call, _)| call.to_owned());
            line.contains(" sends ") && call(&line).is_some() && call(&line) == call(last)
        };
        match joined.last_mut().filter(same) {
            Some(last) => last.extend([", ", line.rsplit(' ').next().unwrap_or_default()]),
            None => joined.push(line),
        }
    }
    joined
}
