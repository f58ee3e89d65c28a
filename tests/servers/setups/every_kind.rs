//! One lock of each kind, and a rival for each.

use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use redquorum::{Guard, LockRequest};

use super::*;

/// A guard of any kind.
pub trait Held: Send {
    fn locks(&self) -> &[LockGuard];

    fn release(self: Box<Self>) -> BoxFuture<'static, Result<(), redquorum::ReleaseError>>;
}

impl<G: Guard> Held for G {
    fn locks(&self) -> &[LockGuard] {
        Guard::locks(self)
    }

    fn release(self: Box<Self>) -> BoxFuture<'static, Result<(), redquorum::ReleaseError>> {
        Guard::release(*self).boxed()
    }
}

pub type Request = BoxFuture<'static, Result<Box<dyn Held>, AcquireError>>;

fn request<G: Guard>(request: LockRequest<G>) -> Request {
    async move { Ok(Box::new(request.wait(NEVER).await?) as Box<dyn Held>) }.boxed()
}

/// Two readers share the lock `read`, so that one cannot stand in for the other.
pub async fn hold_every_kind(redlock: &Redlock) -> Vec<Box<dyn Held>> {
    let readers = [(); 2].map(|()| request(redlock.rw_lock("read").read()));
    let requests = exclusive_requests(redlock)
        .into_iter()
        .chain(readers)
        .chain([request(redlock.rw_lock("written").write())]);
    soon(try_join_all(requests)).await.expect("free")
}

/// Each of these must wait for the guards of [`hold_every_kind`].
pub fn rivals_of_every_kind(redlock: &Redlock) -> Vec<Request> {
    let mut requests = exclusive_requests(redlock);
    requests.push(request(redlock.rw_lock("read").write()));
    requests.push(request(redlock.rw_lock("written").read()));
    requests
}

fn exclusive_requests(redlock: &Redlock) -> Vec<Request> {
    vec![
        request(redlock.lock("plain")),
        request(redlock.lock("fenced").fenced()),
        request(redlock.lock_all(["a", "b"])),
        request(redlock.semaphore("pool", 1).acquire()),
        request(redlock.election("leader").campaign("me")),
    ]
}
