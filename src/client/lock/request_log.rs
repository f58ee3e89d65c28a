//! The last `debug` line of a request that gets no lock.

use crate::client::error::AcquireError;
use crate::protocol::lock::message::Key;

/// Logs a request's failure. If it is dropped before its end, it logs a cancellation.
pub(super) struct RequestLog<K: Fn() -> Key> {
    /// Called only for a line that is logged.
    key: K,
    has_ended: bool,
}

impl<K: Fn() -> Key> RequestLog<K> {
    pub(super) fn new(key: K) -> Self {
        Self { key, has_ended: false }
    }

    /// Passes the request's result on.
    pub(super) fn end<T>(mut self, result: Result<T, AcquireError>) -> Result<T, AcquireError> {
        self.has_ended = true;
        // The error's short form shows no value of a key, which may be an application's data.
        result.inspect_err(|error| tracing::debug!(key = %(self.key)(), %error, "request failed"))
    }
}

impl<K: Fn() -> Key> Drop for RequestLog<K> {
    fn drop(&mut self) {
        // A subscriber that panics during unwinding would abort the process.
        if !self.has_ended && !std::thread::panicking() {
            tracing::debug!(key = %(self.key)(), "request cancelled");
        }
    }
}
