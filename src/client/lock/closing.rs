//! Which requests a closing client still serves: those that work under one of its locks polls.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use super::scope::enclosing_key;
use crate::client::error::AcquireError;
use crate::client::nodes::epochs::Epochs;
use crate::protocol::lock::message::Key;

/// The outermost lock of this client that the caller works under.
fn outer_lock(epochs: &Epochs) -> Option<Key> {
    enclosing_key(&epochs.present().epoch, |_| true)
}

/// Whether `close` has begun, and the caller is not work under one of the client's locks.
pub(crate) fn is_turned_away(epochs: &Epochs) -> bool {
    epochs.close_has_begun() && outer_lock(epochs).is_none()
}

/// Polls a request until it ends, or its caller [is turned away](is_turned_away). The request's own
/// wait wakes it when `close` begins.
pub(super) fn unless_turned_away<T>(
    epochs: &Epochs,
    mut request: Pin<&mut impl Future<Output = Result<T, AcquireError>>>,
) -> impl Future<Output = Result<T, AcquireError>> {
    poll_fn(move |cx| {
        if !is_turned_away(epochs) {
            let poll = request.as_mut().poll(cx);
            // Ask again, since that poll may have used up the wake-up.
            if poll.is_ready() || !is_turned_away(epochs) {
                return poll;
            }
        }
        Poll::Ready(Err(AcquireError::Closed))
    })
}

/// Tells `close` that it has refused the lock `key`, if running work had asked for that.
pub(crate) fn note_refusal(epochs: &Epochs, key: &Key) {
    if epochs.close_has_begun()
        && let Some(outer) = outer_lock(epochs)
    {
        epochs.note_refused_work(outer, key);
    }
}
