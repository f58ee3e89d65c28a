//! Shifts the wall clock of child processes by preloading libfaketime.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The path of libfaketime, if it is installed.
pub fn faketime() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("REDQUORUM_FAKETIME") {
        return Some(path.into());
    }
    let libraries = ["/usr/lib", "/usr/lib64", "/usr/local/lib"].map(Path::new);
    let inside = libraries.iter().filter_map(|library| library.read_dir().ok()).flatten().flatten();
    let folders = inside.map(|entry| entry.path()).chain(libraries.map(Path::to_owned));
    let candidates = folders.flat_map(|folder| {
        ["faketime/libfaketimeMT.so.1", "libfaketimeMT.so.1"].map(|name| folder.join(name))
    });
    candidates.into_iter().find(|candidate| candidate.is_file())
}

/// Preloads `library` to offset the program's wall clock by the signed seconds in the file `clock`.
///
/// The file is read on every clock call, so changing it steps the clock. The monotonic clock is
/// unaffected, as when an administrator sets the time.
///
/// libc is preloaded too, so that its allocator is used: jemalloc reads the time before libfaketime
/// is initialised.
pub fn with_clock_in<'c>(
    command: &'c mut Command,
    library: &Path,
    clock: &Path,
) -> &'c mut Command {
    forget_the_dead();
    command.env(
        "LD_PRELOAD",
        format!("{}:{}:libc.so.6", library.display(), env!("NO_JEMALLOC_LIBRARY")),
    );
    command.env("FAKETIME_TIMESTAMP_FILE", clock).env("FAKETIME_NO_CACHE", "1");
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("DONT_FAKE_MONOTONIC", "1")
}

/// Sets the offset in a clock file, in seconds.
pub fn set_clock(clock: &Path, seconds: f64) {
    // Replace the file atomically, because it is read concurrently.
    let next = clock.with_extension("next");
    std::fs::write(&next, format!("{seconds:+.3}\n")).expect("a file for the clock");
    std::fs::rename(next, clock).expect("a file for the clock");
}

/// Freezes the clock in a clock file at the current time.
pub fn stop_clock(clock: &Path) {
    let now = Command::new("date").arg("+%Y-%m-%d %H:%M:%S").output().expect("the time").stdout;
    let next = clock.with_extension("next");
    std::fs::write(&next, now).expect("a file for the clock");
    std::fs::rename(next, clock).expect("a file for the clock");
}

/// Removes the shared memory that libfaketime left behind for killed processes. A process that
/// reused one of their IDs would fail to start.
fn forget_the_dead() {
    for entry in Path::new("/dev/shm").read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| {
            name.strip_prefix("faketime_shm_").or_else(|| name.strip_prefix("sem.faketime_sem_"))
        });
        if number.is_some_and(|number| !Path::new("/proc").join(number).exists()) {
            // Another test may have removed it already.
            let _ = std::fs::remove_file(entry.path());
        }
    }
}
