//! Reads a [`NodeFault`] from a server's error reply, before that is redacted or put into a message.

use redis::{ErrorKind, RedisError};

use crate::protocol::lock::message::{Denial, NodeFault};

/// How proxies that have no error code for it reject a login.
const LOGIN_PHRASES: [&str; 4] = ["AUTH ", "Authentication", "authentication", "invalid username"];

impl NodeFault {
    /// The fault that an error of the `redis` crate shows by itself.
    pub fn of_error(error: &RedisError) -> Self {
        match error.code() {
            _ if error.kind() == ErrorKind::AuthenticationFailed => Self::LoginRefused,
            Some(code) => Self::of_reply(code, error.detail().unwrap_or_default()),
            None if error.is_connection_refusal() => Self::NobodyListens,
            None => Self::Other,
        }
    }

    /// The fault of an error reply. `code` is its first word.
    pub fn of_reply(code: &str, detail: &str) -> Self {
        if let Some(fault) = Self::of_code(code) {
            return fault;
        }
        // The replies that quote arguments, users or hosts come first, so that no name is searched for a cause.
        let reply = format!("{code} {detail}");
        let lowercase = reply.to_ascii_lowercase();
        if lowercase.contains("unknown command") {
            return Self::UnknownCommand;
        }
        if let Some(denial) = denial(&lowercase) {
            return Self::Denied(denial);
        }
        if matches!(code, "MOVED" | "REDIRECT" | "DENIED") {
            return Self::Other;
        }
        // Scripts, transactions and proxies wrap the server's error in their own.
        if let Some(fault) = detail.split(' ').find_map(|word| Self::of_code(word.trim_start_matches('-'))) {
            return fault;
        }
        if LOGIN_PHRASES.iter().any(|phrase| reply.contains(phrase)) {
            Self::LoginRefused
        } else {
            Self::Other
        }
    }

    fn of_code(code: &str) -> Option<Self> {
        match code {
            "WRONGPASS" | "NOAUTH" => Some(Self::LoginRefused),
            // Upstash and Dragonfly report a full server with other errors, so they are not recognised as full.
            "OOM" => Some(Self::Full),
            "MISCONF" => Some(Self::DiskFailure),
            "ASK" | "TRYAGAIN" => Some(Self::SlotMigrating),
            "CLUSTERDOWN" => Some(Self::ClusterDown),
            "NOREPLICAS" => Some(Self::WritesNeedReplicas),
            "READONLY" => Some(Self::ReadOnly),
            "LOADING" => Some(Self::Loading),
            _ => None,
        }
    }
}

/// What an ACL has forbidden, by a reply in lower case.
fn denial(reply: &str) -> Option<Denial> {
    if let Some((_, object)) = reply.split_once("no permissions to access") {
        let after_name = object.rsplit('\'').next().unwrap_or_default();
        Some(if after_name.contains("channel") { Denial::Channel } else { Denial::Key })
    } else if reply.contains("no permissions to run") {
        Some(Denial::Command)
    } else if reply.contains("can't run this command") {
        Some(Denial::InScript)
    } else if reply.split(' ').any(|word| word == "noperm") {
        Some(Denial::Other)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use redis::Value;

    use super::*;

    fn fault(reply: &str) -> NodeFault {
        let reply = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes());
        NodeFault::of_error(&reply.and_then(Value::extract_error).unwrap_err())
    }

    #[test]
    fn each_error_reply_has_its_fault() {
        for (reply, expected) in [
            ("WRONGPASS invalid username-password pair", NodeFault::LoginRefused),
            ("NOAUTH", NodeFault::LoginRefused),
            ("ERR authentication required", NodeFault::LoginRefused),
            ("ERR invalid username or password", NodeFault::LoginRefused),
            ("OOM command not allowed", NodeFault::Full),
            ("ERR Error running script: @user_script: 4: -OOM command not allowed", NodeFault::Full),
            ("MISCONF Errors writing to the AOF file", NodeFault::DiskFailure),
            ("ASK 7 b:1", NodeFault::SlotMigrating),
            ("TRYAGAIN Multiple keys", NodeFault::SlotMigrating),
            ("CLUSTERDOWN Hash slot not served", NodeFault::ClusterDown),
            ("NOREPLICAS Not enough good replicas", NodeFault::WritesNeedReplicas),
            ("READONLY", NodeFault::ReadOnly),
            ("LOADING the dataset", NodeFault::Loading),
            ("NOPERM No permissions to access a channel", NodeFault::Denied(Denial::Channel)),
            ("NOPERM not on this plan", NodeFault::Denied(Denial::Other)),
            ("ERR The user executing the script can't run this command", NodeFault::Denied(Denial::InScript)),
            ("ERR max number of clients reached", NodeFault::Other),
        ] {
            assert_eq!(fault(reply), expected, "{reply}");
        }
    }

    #[test]
    fn a_name_in_a_reply_does_not_change_its_fault() {
        for name in ["authentication", "OOM", "access", "channel", "noperm"] {
            for (reply, expected) in [
                ("MOVED 7 NAME:6379", NodeFault::Other),
                ("ERR unknown command 'GET', with args beginning with: 'NAME'", NodeFault::UnknownCommand),
                (
                    "NOPERM User NAME has no permissions to run the 'set' command",
                    NodeFault::Denied(Denial::Command),
                ),
                (
                    "NOPERM User NAME has no permissions to access the 'NAME' key",
                    NodeFault::Denied(Denial::Key),
                ),
            ] {
                assert_eq!(fault(&reply.replace("NAME", name)), expected, "{reply}: {name}");
            }
        }
    }
}
