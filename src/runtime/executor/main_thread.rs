//! Waits for releases when the main thread ends, in the destructor of a thread-local. glibc also runs that in `exit`.

use std::cell::RefCell;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use super::exit::Exit;
use super::thread::{POLL_INTERVAL, SHUTDOWN_TIMEOUT, THREAD_NAME};

thread_local! {
    /// `None` on other threads, whose end must not be delayed. Also on Windows, which stops the client's thread first.
    static CLIENTS: Option<Clients> =
        (cfg!(unix) && thread::current().name() == Some("main")).then(Clients::default);
}

/// The clients that the main thread has used.
#[derive(Default)]
struct Clients(RefCell<Vec<Arc<Exit>>>);

/// Adds a client to those that are waited for. Returns false if the caller is not the main thread.
pub(super) fn wait_at_end(exit: &Arc<Exit>) -> bool {
    let add = |clients: &Option<Clients>| {
        let Some(Clients(clients)) = clients else { return false };
        let mut clients = clients.borrow_mut();
        clients.retain(|earlier| earlier.is_running());
        clients.push(exit.clone());
        true
    };
    CLIENTS.try_with(add).unwrap_or(false)
}

impl Drop for Clients {
    fn drop(&mut self) {
        let mut clients = self.0.take();
        clients.retain(|exit| exit.is_running());
        if clients.is_empty() {
            return;
        }
        // The wait may log, and a logger panics on a thread whose thread-locals are gone.
        let wait = move || clients.iter().for_each(|exit| exit.wait_for_releases("the program"));
        let Ok(waiting) = thread::Builder::new().name(THREAD_NAME.into()).spawn(wait) else { return };
        // Not `join`: a caller of `exit` may hold a lock that the logger needs, such as that of stderr.
        let started = Instant::now();
        while !waiting.is_finished() && started.elapsed() < SHUTDOWN_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
    }
}
