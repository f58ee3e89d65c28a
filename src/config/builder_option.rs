//! The settings that messages and logs recommend.

use std::fmt;
use std::sync::OnceLock;

/// How the program has renamed them. It is global because log lines name them too, and those reach
/// a subscriber only as text.
static NAMES: OnceLock<fn(BuilderOption) -> &'static str> = OnceLock::new();

/// A method of the client's builder. `Display` prints its name. Not a public interface.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuilderOption {
    RestartDelay,
    WithoutRestartDelay,
    WithoutAddressCheck,
    AllowVolatileRecords,
    TlsRoots,
    TlsClientCertificate,
}

impl BuilderOption {
    /// Makes all messages of this process use these names, as the CLI does for its flags. Only the
    /// first call has an effect.
    pub fn rename_all(names: fn(Self) -> &'static str) {
        let _ = NAMES.set(names);
    }

    fn method(self) -> &'static str {
        match self {
            Self::RestartDelay => "`restart_delay`",
            Self::WithoutRestartDelay => "`without_restart_delay`",
            Self::WithoutAddressCheck => "`without_address_check`",
            Self::AllowVolatileRecords => "`allow_volatile_records`",
            Self::TlsRoots => "`tls_root_certificates_file`",
            Self::TlsClientCertificate => "`tls_client_certificate_files`",
        }
    }
}

impl fmt::Display for BuilderOption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAMES.get().map_or(self.method(), |name| name(*self)))
    }
}
