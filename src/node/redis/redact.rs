//! Keeps a node's password out of the replies that callers see.

use redis::{RedisConnectionInfo, Value};

use super::address::{Address, REDACTED, lone_user};
use crate::protocol::lock::message::{Auxiliary, Operation, Owner, ServerMessage};

/// From this many characters on, the start of a password is taken for an echo. A shorter one may be
/// a word of the server's own, and masking that would give it away.
const MIN_ECHO_CHARS: usize = 16;

impl ServerMessage {
    /// Removes the secret of a login from a server's text: its password, or else its user.
    pub fn redact_login(text: &str, login: &RedisConnectionInfo) -> String {
        let Some(user) = lone_user(login) else { return Self::redact(text, login.password()) };
        // A user's name is often a part of other words, as `app` is of `appendonly`.
        let is_user = |word: &str| word.trim_matches(['\'', '"', '`', ',']) == user;
        let words = without_arguments(text).split(' ');
        words.map(|word| if is_user(word) { REDACTED } else { word }).collect::<Vec<_>>().join(" ")
    }

    /// Removes `password` from a server's text, even if the server has cut it short.
    fn redact(text: &str, password: Option<&str>) -> String {
        let Some(password) = password.filter(|password| !password.is_empty()) else {
            return text.to_owned();
        };
        let start: String = password.chars().take(MIN_ECHO_CHARS).collect();
        let masked = text.replace(password, REDACTED);
        let own_words = without_arguments(&masked);
        // Nothing tells where a shortened or escaped echo ends, so the rest of the text goes too.
        match own_words.split_once(&start) {
            Some((before, _)) => [before, REDACTED].concat(),
            None => own_words.to_owned(),
        }
    }

    /// Whether a setting's value is a number or one of the server's own keywords. Masking a short
    /// password in such a value would change its meaning, and give the password away.
    pub fn is_setting_keyword(value: &str) -> bool {
        let policy = value.strip_prefix("allkeys-").or_else(|| value.strip_prefix("volatile-"));
        value.parse::<u64>().is_ok()
            || matches!(value, "yes" | "no" | "always" | "everysec" | "noeviction")
            || matches!(policy, Some("lru" | "lfu" | "lrm" | "random" | "ttl"))
    }
}

/// Cuts off the arguments that an "unknown command" error quotes.
pub(super) fn without_arguments(text: &str) -> &str {
    text.split_once(", with args").map_or(text, |(own_words, _)| own_words)
}

/// Masks the node's password in the displayable strings of a reply, in case the server echoes it.
/// Fields that the client parses are left unchanged.
pub(super) fn without_password(
    operation: &Operation,
    mut reply: Value,
    address: &Address,
) -> Value {
    // Skip a scan's cursor and key names, because the client sends them back to the server.
    let is_scan = matches!(operation, Operation::Auxiliary { request: Auxiliary::Scan { .. }, .. });
    if let (true, Value::Array(parts)) = (is_scan, &mut reply) {
        let shown = parts.iter_mut().skip(1).enumerate().filter(|(index, _)| index % 5 != 0);
        shown.for_each(|(_, part)| redact(part, 0, address));
    } else if address.has_password() {
        // The reply with a queue position starts with four numbers. One is sent as a string, and
        // must not be masked.
        redact(
            &mut reply,
            if matches!(operation, Operation::Queue { .. }) { 4 } else { 0 },
            address,
        );
    }
    reply
}

/// Masks the password in strings, skipping the first `numbers` elements of each array. Owners are
/// masked only if the password is too long to match by chance.
fn redact(value: &mut Value, numbers: usize, address: &Address) {
    match value {
        Value::BulkString(bytes)
            if Owner::from_hex(bytes).is_none() || address.has_long_password() =>
        {
            if let Some(redacted) = address.redact_bytes(bytes) {
                *bytes = redacted;
            }
        }
        Value::Array(values) => {
            values.iter_mut().skip(numbers).for_each(|value| redact(value, numbers, address));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::lock::Ttl;
    use crate::protocol::lock::message::{ClientId, Key};

    fn bulk(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    #[test]
    fn a_password_echoed_by_the_server_is_masked() {
        let address = Address::parse("redis://:S3ntinel@127.0.0.1:1").unwrap();
        let inspect = Operation::Inspect { key: Key::new(*b"k") };
        let reply = Value::Array(vec![
            bulk("a S3ntinel, S3ntinel"),
            Value::Array(vec![bulk("xS3ntinel")]),
            Value::Int(1),
        ]);
        let shown = without_password(&inspect, reply, &address);
        let hidden = vec![bulk("a ***, ***"), Value::Array(vec![bulk("x***")]), Value::Int(1)];
        assert_eq!(shown, Value::Array(hidden));
    }

    #[test]
    fn a_shortened_or_escaped_echo_is_masked() {
        for (text, shown) in [
            (
                "unknown command `auth`, with args beginning with: `user`, `pass",
                "unknown command `auth`",
            ),
            ("cannot run [AUTH password-ü-0123456...]", "cannot run [AUTH ***"),
            (r"bad token 'password-ü-0123456\'789'", "bad token '***"),
            ("password-ü-0123456'789 is wrong", "*** is wrong"),
            ("invalid username-password pair", "invalid username-password pair"),
        ] {
            assert_eq!(ServerMessage::redact(text, Some("password-ü-0123456'789")), shown);
        }
    }

    /// A short password may occur by chance in a number or an owner, which must stay intact. A long
    /// one is masked even in an owner.
    #[test]
    fn masking_a_short_password_preserves_numbers_and_owners() {
        let address =
            |password: &str| Address::parse(&format!("redis://:{password}@127.0.0.1:1")).unwrap();
        let key = Key::new(*b"k");
        let owner = Owner::from_bytes([0x17; 16]);
        let client = ClientId::default();
        let hand_over = Ttl::unchecked(Duration::from_secs(1));
        let polls = false;
        let rename_from = None;
        let score = None;
        let queue = Operation::Queue {
            key,
            owner,
            client,
            polls,
            rename_from,
            yields: false,
            score,
            hand_over,
        };

        let place = |holder: &str| {
            let [before, entered, time, left] = [0, 1, 17, 17].map(Value::Int);
            Value::Array(vec![before, bulk("1717"), entered, time, bulk(holder), left])
        };
        let hex = "17".repeat(16);

        for (holder, password, shown) in
            [(&*hex, "17", &*hex), ("a17", "17", "a***"), (&*hex, &*hex, "***")]
        {
            assert_eq!(
                without_password(&queue, place(holder), &address(password)),
                place(shown),
                "{holder}"
            );
        }
    }
}
