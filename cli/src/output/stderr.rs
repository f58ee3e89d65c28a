//! Standard error, written by a thread of its own.
//!
//! A lock must not wait for a reader. So all others queue their lines here, and go on. If standard error
//! is closed, full, slow, or a terminal that stops who writes to it, lines are lost and nothing else happens.

use crate::output::json::Event;
use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// What may wait for a slow reader. Later lines are lost, and counted.
const MOST_BYTES: usize = 1024 * 1024;

static QUEUE: Mutex<Queue> = Mutex::new(Queue::new());
static CHANGED: Condvar = Condvar::new();

/// What has not been written yet.
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Lines that found no room, since the last one that did.
    lost: usize,
    /// Whether the lost ones are told as JSON.
    json: bool,
    thread: Thread,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    NotStarted,
    Waiting,
    Writing,
    /// The system gave none.
    Refused,
}

impl Queue {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), bytes: 0, lost: 0, json: false, thread: Thread::NotStarted }
    }

    fn push(&mut self, line: &[u8]) {
        if self.bytes + line.len() > MOST_BYTES {
            self.lost += 1;
            return;
        }
        if let lost @ 1.. = std::mem::take(&mut self.lost) {
            let told = match self.json {
                true => Event::LinesLost { lines: lost }.line(None, "standard error was not read"),
                false => format!("redquorum: {lost} lines are missing here: standard error was not read\n"),
            };
            self.bytes += told.len();
            self.lines.push_back(told.into_bytes());
        }
        self.bytes += line.len();
        self.lines.push_back(line.to_vec());
    }

    fn is_written(&self) -> bool {
        self.lines.is_empty() && self.thread != Thread::Writing
    }
}

/// A thread that panicked has left the queue whole.
fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Has lost lines told as JSON.
pub fn in_json() {
    queue().json = true;
}

/// Queues an event as a line of JSON.
pub fn event(event: &Event, key: Option<&str>, message: &str) {
    enqueue(event.line(key, message).as_bytes());
}

/// Queues whole lines. Never waits, and never fails.
pub fn enqueue(lines: &[u8]) {
    let mut queue = queue();
    queue.push(lines);
    if queue.thread == Thread::NotStarted {
        let started =
            std::thread::Builder::new().name("stderr".to_owned()).stack_size(64 * 1024).spawn(write);
        queue.thread = if started.is_ok() { Thread::Waiting } else { Thread::Refused };
    }
    if queue.thread == Thread::Refused {
        while let Some(line) = queue.lines.pop_front() {
            queue.bytes -= line.len();
            write_if_there_is_room(&line);
        }
    }
    CHANGED.notify_all();
}

/// Waits until all has been written, so long at most.
pub fn flush(limit: Duration) {
    let deadline = Instant::now() + limit;
    let mut queue = queue();
    while !queue.is_written() {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        queue = CHANGED.wait_timeout(queue, left).unwrap_or_else(PoisonError::into_inner).0;
    }
}

/// The thread.
fn write() {
    // A terminal stops a process of the background that writes to it, and a file that may not grow ends one, unless the signal
    // for that is blocked.
    #[cfg(unix)]
    let _ = nix::sys::signal::SigSet::all().thread_block();
    let mut queue = queue();
    loop {
        let Some(line) = queue.lines.pop_front() else {
            queue.thread = Thread::Waiting;
            CHANGED.notify_all();
            queue = CHANGED.wait(queue).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        queue.thread = Thread::Writing;
        drop(queue);
        write_whole(&line);
        queue = self::queue();
        queue.bytes -= line.len();
    }
}

/// Writes a line. One that cannot be written is lost.
#[cfg(unix)]
fn write_whole(mut line: &[u8]) {
    use rustix::event::{PollFd, PollFlags, poll};
    use rustix::io::Errno;

    let stderr = io::stderr();
    while !line.is_empty() {
        match rustix::io::write(&stderr, line) {
            Ok(0) => return,
            Ok(written) => line = line.get(written..).unwrap_or_default(),
            Err(Errno::INTR) => {}
            // Another process has made it one that does not wait.
            Err(Errno::AGAIN) => drop(poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], None)),
            Err(_) => return,
        }
    }
}

#[cfg(not(unix))]
fn write_whole(line: &[u8]) {
    let _ = io::Write::write_all(&mut io::stderr(), line);
}

/// For a system that has no thread left: a pipe with room takes a short line at once.
#[cfg(unix)]
fn write_if_there_is_room(line: &[u8]) {
    use rustix::event::{PollFd, PollFlags, poll};

    let stderr = io::stderr();
    let ready = poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], Some(&rustix::time::Timespec::default()));
    if matches!(ready, Ok(1..)) {
        let _ = rustix::io::write(&stderr, line.get(..512).unwrap_or(line));
    }
}

#[cfg(not(unix))]
fn write_if_there_is_room(line: &[u8]) {
    write_whole(line);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What finds no room is lost, and that is told once there is room again.
    #[test]
    fn lost_lines_are_counted() {
        let mut queue = Queue::new();
        let line = vec![b'x'; MOST_BYTES / 2];
        (0..4).for_each(|_| queue.push(&line));
        assert_eq!((queue.lines.len(), queue.lost), (2, 2));
        queue.lines.clear();
        queue.bytes = 0;
        queue.push(b"again\n");
        let told: Vec<_> = queue.lines.iter().map(|line| String::from_utf8_lossy(line)).collect();
        assert!(told[0].contains("2 lines are missing") && told[1] == "again\n", "{told:?}");
    }
}
