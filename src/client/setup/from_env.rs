//! A builder from the CLI's environment variables.

use std::path::PathBuf;
use std::time::Duration;

use super::builder::RedlockBuilder;
use super::shared::{
    HIDDEN_NODES, PasswordFile, Setting, Variables, WaitLimit, WrittenTtl, locate, variable_name,
};
use crate::client::NodeAddress;
use crate::client::error::BuildError;

/// # Settings from the environment
impl RedlockBuilder {
    /// Starts a builder from the CLI's environment variables, so that a service and a crontab can
    /// share one env file.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), redquorum::BuildError> {
    /// // REDQUORUM_NODES=redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3
    /// // REDQUORUM_PREFIX=locks:billing:
    /// let redlock = redquorum::RedlockBuilder::from_env().build().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// **Before a running service changes to this, check that `REDQUORUM_PREFIX` is its present
    /// prefix.** Otherwise its old and new instances can hold the same lock.
    ///
    /// An empty variable counts as unset. A later call on the builder wins, so for an empty prefix,
    /// add `.prefix("")`. Each name begins with `REDQUORUM_`:
    ///
    /// | Variable | Sets |
    /// | --- | --- |
    /// | `NODES`, which is required, and `NEXT_NODES` | [`node_list`](Self::node_list) and [`next_node_list`](Self::next_node_list) |
    /// | `PREFIX` | [`prefix`](Self::prefix) |
    /// | `TTL`, `RESTART_DELAY`, `CONNECT_TIMEOUT`, `REPLY_TIMEOUT`, `PROBE_INTERVAL` | The method of that name, from a duration such as `500ms` or `1m30s` |
    /// | `WAIT` | [`wait`](Self::wait), or `forever` |
    /// | `RETRY_DELAY` | [`retry_delay`](Self::retry_delay), as in `20ms,250ms` |
    /// | `NO_RESTART_DELAY`, `NO_ADDRESS_CHECK` | If `true`, [`without_restart_delay`](Self::without_restart_delay) and [`without_address_check`](Self::without_address_check) |
    /// | `ALLOW_UNUSUAL_PREFIX`, `ALLOW_VOLATILE_RECORDS` | If `true`, the method of that name |
    /// | `PASSWORD_FILE` | A [`credentials_provider`](Self::credentials_provider) that reads this file |
    /// | `TLS_ROOTS`, `TLS_CERT`, `TLS_KEY` | The [files for `rediss://` nodes](crate::docs::security#tls) |
    ///
    /// The variables are read now, and [`build`](Self::build) reports a mistake as
    /// [`BuildError::Variable`]. The CLI's configuration file is not read, so `REDQUORUM_CONFIG` is
    /// such a mistake.
    pub fn from_env() -> Self {
        Self::from_variables(Variables::OF_PROCESS)
    }

    fn from_variables(variables: Variables<'_>) -> Self {
        let built = Self::new()
            .with_key_settings(variables)
            .and_then(|builder| builder.with_times(variables))
            .and_then(|builder| builder.with_switches(variables))
            .and_then(|builder| builder.with_files(variables));
        built.unwrap_or_else(|error| Self { error: Some(error), ..Self::new() })
    }

    /// Applies the variables that say where the locks are.
    fn with_key_settings(mut self, variables: Variables<'_>) -> Result<Self, BuildError> {
        // Its settings, such as the next nodes, would silently be missing here.
        if read::<PathBuf>(variables, "config")?.is_some() {
            let reason = "`from_env` reads no configuration file: give that file's settings as \
                          variables, and unset this one";
            return Err(invalid("config", reason));
        }

        let Some(nodes) = read::<Vec<NodeAddress>>(variables, "nodes")? else {
            let reason = if (variables.0)(HIDDEN_NODES).is_some() {
                "the `redquorum run` around this program passes it on only with --pass-nodes"
            } else {
                "it is not set: give the nodes' addresses there, separated by commas"
            };
            return Err(invalid("nodes", reason));
        };
        let next: Vec<NodeAddress> = read(variables, "next-nodes")?.unwrap_or_default();

        if let Some(prefix) = read::<String>(variables, "prefix")? {
            self = self.prefix(prefix);
        }
        Ok(self.nodes(nodes).next_nodes(next))
    }

    fn with_times(mut self, variables: Variables<'_>) -> Result<Self, BuildError> {
        type Setter = fn(RedlockBuilder, Duration) -> RedlockBuilder;
        let durations: [(&str, Setter); _] = [
            ("restart-delay", Self::restart_delay),
            ("connect-timeout", Self::connect_timeout),
            ("reply-timeout", Self::reply_timeout),
            ("probe-interval", Self::probe_interval),
        ];
        for (key, set) in durations {
            if let Some(duration) = read(variables, key)? {
                self = set(self, duration);
            }
        }

        if let Some(ttl) = read::<WrittenTtl>(variables, "ttl")? {
            self = self.written_ttl(ttl);
        }
        if let Some([least, most]) = read::<[Duration; 2]>(variables, "retry-delay")? {
            self = self.retry_delay(least, most);
        }
        Ok(match read(variables, "wait")? {
            Some(WaitLimit::AtMost(limit)) => self.wait(limit),
            Some(WaitLimit::Forever) => self.wait_forever(),
            None => self,
        })
    }

    /// Comes after the times, since turning the restart delay off overrides its length.
    fn with_switches(mut self, variables: Variables<'_>) -> Result<Self, BuildError> {
        type Setter = fn(RedlockBuilder) -> RedlockBuilder;
        let switches: [(&str, Setter); _] = [
            ("no-restart-delay", Self::without_restart_delay),
            ("no-address-check", Self::without_address_check),
            ("allow-unusual-prefix", Self::allow_unusual_prefix),
            ("allow-volatile-records", Self::allow_volatile_records),
        ];
        for (key, set) in switches {
            if read(variables, key)? == Some(true) {
                self = set(self);
            }
        }
        Ok(self)
    }

    fn with_files(mut self, variables: Variables<'_>) -> Result<Self, BuildError> {
        if let Some(path) = read_path(variables, "password-file")? {
            let file = PasswordFile::open(path).map_err(|why| invalid("password-file", why))?;
            self = file.configure(self);
        }

        // Without a TLS feature, the only nodes that certificates could affect are refused.
        #[cfg(feature = "tls-no-provider")]
        {
            let tls = &mut self.config.connection.tls;
            if let Some(roots) = read_path(variables, "tls-roots")? {
                tls.add_roots_file(&roots).map_err(|why| invalid("tls-roots", why))?;
            }
            match (read_path(variables, "tls-cert")?, read_path(variables, "tls-key")?) {
                (Some(chain), key) => tls
                    .set_identity_files(&chain, key.as_ref().unwrap_or(&chain))
                    .map_err(|why| invalid("tls-cert", why))?,
                (None, Some(_)) => {
                    return Err(invalid("tls-key", "it is set without REDQUORUM_TLS_CERT"));
                }
                (None, None) => {}
            }
        }
        Ok(self)
    }
}

fn read<T: Setting>(variables: Variables<'_>, key: &str) -> Result<Option<T>, BuildError> {
    variables.get(key).map_err(|why| invalid(key, why))
}

fn read_path(variables: Variables<'_>, key: &str) -> Result<Option<PathBuf>, BuildError> {
    let Some(written) = read::<PathBuf>(variables, key)? else { return Ok(None) };
    locate(&written, None).map(Some).map_err(|why| invalid(key, why))
}

fn invalid(key: &str, reason: impl Into<String>) -> BuildError {
    BuildError::Variable { name: variable_name(key), reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::super::shared::KEYS;
    use super::*;
    use crate::protocol::fixtures::ms;

    /// A builder from these variables, and one node unless they name others.
    fn from(pairs: &[(&str, &str)]) -> RedlockBuilder {
        let look_up = |name: &str| {
            let mut pairs = pairs.iter().chain(&[("nodes", "a:1")]);
            pairs.find(|(key, _)| variable_name(key) == name).map(|(_, value)| value.into())
        };
        RedlockBuilder::from_variables(Variables(&look_up))
    }

    fn error(builder: RedlockBuilder) -> BuildError {
        builder.validate().err().expect("an error")
    }

    #[test]
    fn each_variable_sets_what_its_method_sets() {
        let base = || RedlockBuilder::new().node("a:1");
        for (key, value, expected) in [
            ("nodes", "\"b:2, c:3\"\r", RedlockBuilder::new().nodes(["b:2", "c:3"])),
            ("next-nodes", "b:2", base().next_nodes(["b:2"])),
            ("prefix", "app:", base().prefix("app:")),
            ("ttl", "30\r", base().ttl(ms(30_000))),
            ("wait", "2s", base().wait(ms(2_000))),
            ("wait", "'Forever'", base().wait_forever()),
            ("restart-delay", "1m", base().restart_delay(ms(60_000))),
            ("connect-timeout", "3s", base().connect_timeout(ms(3_000))),
            ("reply-timeout", "300ms", base().reply_timeout(ms(300))),
            ("probe-interval", "9s", base().probe_interval(ms(9_000))),
            ("retry-delay", "5ms,9ms", base().retry_delay(ms(5), ms(9))),
            ("no-restart-delay", "yes", base().without_restart_delay()),
            ("no-restart-delay", "false", base()),
            ("no-address-check", "1", base().without_address_check()),
            ("allow-unusual-prefix", "true", base().allow_unusual_prefix()),
            ("allow-volatile-records", "ON", base().allow_volatile_records()),
        ] {
            assert_eq!(format!("{:?}", from(&[(key, value)])), format!("{expected:?}"), "{key}");
        }
    }

    #[test]
    fn no_variable_of_the_cli_is_ignored_and_no_error_quotes_its_value() {
        let has_effect = |key: &&&str| cfg!(feature = "tls-no-provider") || !key.starts_with("tls");
        for key in KEYS.iter().filter(has_effect).chain(&["config"]).filter(|key| **key != "prefix")
        {
            let error = error(from(&[(key, "redis://:Zebra,Zebra@"), ("prefix", "app:")]));

            let text = error.to_string();
            assert!(text.starts_with(&variable_name(key)) && !text.contains("Zebra"), "{text}");
        }
    }

    #[test]
    fn an_empty_variable_counts_as_unset_and_a_later_call_wins() {
        assert!(matches!(error(from(&[("prefix", "")])), BuildError::NoPrefix));
        assert!(matches!(error(from(&[("prefix", " ")])), BuildError::UnusualPrefix { .. }));
        assert!(
            error(from(&[("nodes", " ")])).to_string().starts_with("REDQUORUM_NODES: it is not")
        );

        let bare = from(&[("prefix", "app:"), ("ttl", ""), ("config", "")]).prefix("");
        assert!(bare.config.prefix.is_empty() && bare.validate().is_ok());
    }

    #[test]
    fn a_ttl_that_looks_like_milliseconds_is_refused_unless_a_later_call_replaces_it() {
        let builder = from(&[("prefix", "app:"), ("ttl", "30000")]);

        assert!(matches!(error(builder.clone()), BuildError::TtlWithoutUnit { number: 30_000 }));
        assert!(builder.ttl(ms(30_000)).validate().is_ok());
    }
}
