//! The kinds of failed connection attempt for which the CLI has advice.

/// Why an attempt to connect failed. Not a public interface.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectFault {
    /// The server is a Sentinel.
    Sentinel,
    /// The address has no TLS, and the server reacted as a TLS port would.
    MayNeedTls,
    /// The server accepted the connection, but the TLS handshake or the login timed out. The port may have no TLS.
    TlsTimeout,
    /// The attempt timed out in any other way.
    Timeout,
}
