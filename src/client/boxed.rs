//! Keeps the largest futures out of the application's build.
//!
//! The code of an `async fn` is compiled in the crate that polls it. If a function that is neither
//! generic nor inlined returns that future as a trait object, this crate compiles it instead, and
//! the application's rebuilds leave it out.

use std::pin::Pin;

/// A boxed future that is also `Sync`, so that the public futures which await it are too.
pub(super) type SyncBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

/// Like `Box::pin(make())`, but allocates first. The compiler can then build the future in place,
/// instead of copying it there.
#[inline(always)]
pub(super) fn pin_in_place<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let memory = Box::new_uninit();
    Box::into_pin(Box::write(memory, make()))
}
