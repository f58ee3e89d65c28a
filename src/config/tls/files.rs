//! Files that another program renews while the client runs. This module does not know what they
//! hold.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io, thread};

use tokio::sync::{Semaphore, oneshot};

use crate::config::input::{read_bytes, secret_in_place_of_path};
use crate::hazard::{Details, Hazard};
use crate::sync::Mutex;

/// How long a connection waits for its files. A hung disk must not keep it from using what it has.
const READ_TIMEOUT: Duration = Duration::from_millis(250);

/// An absolute path, so that the process may change its directory.
pub(super) struct PemPath(PathBuf);

impl PemPath {
    pub(super) fn new(path: &Path) -> Result<Self, String> {
        if let Some(mistake) = secret_in_place_of_path(path) {
            return Err(mistake.into());
        }
        std::path::absolute(path)
            .map(Self)
            .map_err(|error| format!("the path of a PEM file is invalid: {error}"))
    }

    pub(super) fn read(&self) -> Result<Vec<u8>, String> {
        self.read_regular_file().map_err(|error| format!("{self} cannot be used: {error}"))
    }

    fn read_regular_file(&self) -> io::Result<Vec<u8>> {
        if !fs::metadata(&self.0)?.is_file() {
            return Err(io::Error::other(
                "it must be a regular file, because it is read for each connection",
            ));
        }
        read_bytes(&self.0)
    }
}

impl fmt::Display for PemPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// A value that is loaded again for each use. All connections of a client share it, and so its last
/// good state.
pub(super) struct Reloaded<T> {
    load: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    /// Allows one load at a time, so that a hung disk blocks only one thread.
    loading: Arc<Semaphore>,
    state: Mutex<State<T>>,
}

struct State<T> {
    last_good: T,
    /// Why the latest load failed.
    error: Option<String>,
    is_error_logged: bool,
}

impl<T: Clone + Send + 'static> Reloaded<T> {
    /// Fails unless the first load, on this thread, succeeds.
    pub(super) fn new(
        load: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, String> {
        let state = Mutex::new(State { last_good: load()?, error: None, is_error_logged: false });
        Ok(Arc::new(Self { load: Box::new(load), loading: Arc::new(Semaphore::new(1)), state }))
    }

    /// The value that the files hold now, or else the last good one. Warns once of each new error.
    pub(super) async fn current(self: &Arc<Self>) -> T {
        // A slower load goes on, and serves the next connection.
        let _ = tokio::time::timeout(READ_TIMEOUT, self.clone().load_on_thread()).await;
        if let Some(trouble) = self.take_unlogged_error() {
            Hazard::StaleTlsFile.report(
                Details { why: Some(&trouble), ..Details::default() },
                "a TLS file is unusable, so its last good contents stay in use",
            );
        }
        self.state.lock().last_good.clone()
    }

    /// Tokio's blocking pool is not used, because the runtime's shutdown would wait for a hung
    /// read.
    async fn load_on_thread(self: Arc<Self>) {
        let permit = self.loading.clone().acquire_owned().await;
        let (finish, finished) = oneshot::channel();
        let this = self.clone();
        let spawned = thread::Builder::new().name("redquorum-certs".into()).spawn(move || {
            this.store((this.load)());
            drop(permit);
            let _ = finish.send(());
        });
        if let Err(error) = spawned {
            self.store(Err(format!("cannot start a thread to read it: {error}")));
        }
        let _ = finished.await;
    }

    fn store(&self, loaded: Result<T, String>) {
        let mut state = self.state.lock();
        match loaded {
            Ok(value) => {
                state.last_good = value;
                state.error = None;
            }
            Err(error) if state.error.as_ref() == Some(&error) => {}
            Err(error) => {
                state.error = Some(error);
                state.is_error_logged = false;
            }
        }
    }

    fn take_unlogged_error(&self) -> Option<String> {
        let mut state = self.state.lock();
        if state.is_error_logged {
            return None;
        }
        state.is_error_logged = true;
        state.error.clone()
    }
}

impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reloaded")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_read_blocks_one_thread_and_no_connection() {
        let (disk, contents) = mpsc::channel();
        let contents = Mutex::new(contents);
        disk.send("first").unwrap();
        let file = Reloaded::new(move || contents.lock().recv().map_err(|error| error.to_string()))
            .unwrap();

        for _ in 0..3 {
            assert_eq!(file.current().await, "first");
        }
        assert_eq!(Arc::strong_count(&file), 2, "this test and one thread");

        disk.send("renewed").unwrap();
        drop(file.loading.acquire().await);
        assert_eq!(file.current().await, "renewed");
    }
}
