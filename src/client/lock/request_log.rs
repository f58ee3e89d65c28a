//! The last `debug` line of a request that gets no lock.

use crate::client::error::AcquireError;
use crate::client::nodes::epochs::Epochs;
use crate::protocol::lock::message::Key;

/// Logs a request's failure. If it is dropped before its end, it logs a cancellation.
pub(super) struct RequestLog<'a> {
    name: &'a [u8],
    epochs: &'a Epochs,
    has_ended: bool,
}

impl<'a> RequestLog<'a> {
    pub(super) fn new(name: &'a [u8], epochs: &'a Epochs) -> Self {
        Self { name, epochs, has_ended: false }
    }

    /// Passes the request's result on.
    pub(super) fn end<T>(mut self, result: Result<T, AcquireError>) -> Result<T, AcquireError> {
        self.has_ended = true;
        // The error's short form shows no value of a key, which may be an application's data.
        result.inspect_err(|error| tracing::debug!(key = %self.key(), %error, "request failed"))
    }

    /// Not validated, since an invalid request is logged too.
    fn key(&self) -> Key {
        Key::new([&self.epochs.present().epoch.config.prefix, self.name].concat())
    }
}

impl Drop for RequestLog<'_> {
    fn drop(&mut self) {
        // A subscriber that panics during unwinding would abort the process.
        if !self.has_ended && !std::thread::panicking() {
            tracing::debug!(key = %self.key(), "request cancelled");
        }
    }
}
