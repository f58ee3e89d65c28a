//! Waits for releases when the main thread ends, in the destructor of a thread-local. glibc also
//! runs that in `exit`.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Instant;

use super::exit::Exit;
use super::thread::{POLL_INTERVAL, SHUTDOWN_TIMEOUT, THREAD_NAME};

/// Whether the main thread is known to run the destructors of its thread-locals. With musl, for
/// example, it does not.
const RUNS_DESTRUCTORS: bool =
    cfg!(all(target_os = "linux", target_env = "gnu", not(target_feature = "crt-static")));

thread_local! {
    /// `None` on other threads, whose end must not be delayed. Also on Windows, which stops the
    /// client's thread first.
    static CLIENTS: Option<Clients> =
        (cfg!(unix) && thread::current().name() == Some("main")).then(Clients::default);
}

/// The clients that the main thread has used.
#[derive(Default)]
struct Clients(RefCell<Vec<Arc<Exit>>>);

/// If the caller is the main thread, makes its end wait for this client.
pub(super) fn watch(exit: &Arc<Exit>) {
    if exit.is_known_to_main.load(Ordering::Relaxed) {
        return;
    }
    // This fails only while the thread ends.
    let _ = CLIENTS.try_with(|clients| {
        let Some(Clients(clients)) = clients else { return };
        let mut clients = clients.borrow_mut();
        clients.retain(|earlier| earlier.is_running());
        clients.push(exit.clone());
        exit.is_known_to_main.store(true, Ordering::Relaxed);
    });
}

/// Whether the end of the main thread is certain to wait for this client.
pub(super) fn will_wait_for(exit: &Exit) -> bool {
    RUNS_DESTRUCTORS && exit.is_known_to_main.load(Ordering::Relaxed)
}

impl Drop for Clients {
    fn drop(&mut self) {
        let mut clients = self.0.take();
        clients.retain(|exit| exit.is_running());
        if clients.is_empty() {
            return;
        }
        // A runtime in another thread-local may end after this.
        clients.iter().for_each(|exit| exit.is_known_to_main.store(false, Ordering::Relaxed));
        // The wait may log, and a logger panics on a thread whose thread-locals are gone.
        let wait = move || clients.iter().for_each(|exit| exit.handle_program_end());
        let Ok(waiting) = thread::Builder::new().name(THREAD_NAME.into()).spawn(wait) else {
            return;
        };
        // Not `join`: a caller of `exit` may hold a lock that the logger needs, such as that of
        // stderr.
        let started = Instant::now();
        while !waiting.is_finished() && started.elapsed() < SHUTDOWN_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
    }
}
