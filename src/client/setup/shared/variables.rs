//! The environment variables of the settings.

use std::ffi::OsString;

use super::values::Setting;

/// The keys of the CLI's configuration file. Each also has a variable.
pub const KEYS: &[&str] = &[
    "nodes",
    "next-nodes",
    "prefix",
    "ttl",
    "wait",
    "restart-delay",
    "no-restart-delay",
    "connect-timeout",
    "reply-timeout",
    "retry-delay",
    "probe-interval",
    "no-address-check",
    "allow-unusual-prefix",
    "allow-volatile-records",
    "tls-roots",
    "tls-cert",
    "tls-key",
    "password-file",
];

/// The variable that `redquorum run` sets when it hides the nodes from its command.
pub const HIDDEN_NODES: &str = "REDQUORUM_HIDDEN_NODES";

pub fn variable_name(key: &str) -> String {
    format!("REDQUORUM_{}", key.to_uppercase().replace('-', "_"))
}

/// An environment, as a look-up by a variable's name.
#[derive(Clone, Copy)]
pub struct Variables<'a>(pub(crate) &'a dyn Fn(&str) -> Option<OsString>);

impl Variables<'_> {
    pub const OF_PROCESS: Self = Self(&|name| std::env::var_os(name));

    /// The value of the variable for `key`.
    ///
    /// An empty or blank one counts as unset, because scripts and service units often pass on
    /// variables without a value. But a blank prefix is a value, which is refused later.
    pub fn get<T: Setting>(self, key: &str) -> Result<Option<T>, String> {
        let Some(value) = (self.0)(&variable_name(key)) else { return Ok(None) };
        let text = value.to_str().ok_or("expected UTF-8")?;
        let is_unset = if key == "prefix" { text.is_empty() } else { text.trim().is_empty() };
        if is_unset { Ok(None) } else { T::parse(text).map(Some) }
    }
}
