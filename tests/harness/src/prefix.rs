//! The prefix of the tests' clients.

/// The prefix of a client whose test needs no particular one. Servers start with its marker.
pub const PREFIX: &str = "locks:";

/// The key of the lock with this name.
pub fn prefixed(name: &str) -> String {
    format!("{PREFIX}{name}")
}
