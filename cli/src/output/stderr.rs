//! Non-blocking output to stderr.
//!
//! Lock handling must never wait for a reader, so lines are queued and written by a dedicated
//! thread. If stderr is closed, full or slow, or is a terminal that suspends background writers,
//! the worst outcome is that lines are dropped.

use crate::output::json::Event;
use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The queue's capacity. Lines that do not fit are dropped and counted.
const MAX_QUEUED_BYTES: usize = 1024 * 1024;

static QUEUE: Mutex<Queue> = Mutex::new(Queue::new());
static CHANGED: Condvar = Condvar::new();

/// The lines waiting to be written.
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Lines dropped since the last one that was queued.
    lost: usize,
    /// Whether to report dropped lines as a JSON event.
    json: bool,
    thread: Thread,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    NotStarted,
    Waiting,
    Writing,
    /// The thread could not be spawned.
    Unavailable,
}

impl Queue {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), bytes: 0, lost: 0, json: false, thread: Thread::NotStarted }
    }

    fn push(&mut self, line: &[u8]) {
        if self.bytes + line.len() > MAX_QUEUED_BYTES {
            self.lost += 1;
            return;
        }
        if let lost @ 1.. = std::mem::take(&mut self.lost) {
            let notice = match self.json {
                true => Event::LinesLost { lines: lost }.line(None, "standard error was not read"),
                false => format!(
                    "redquorum: {lost} lines are missing here: standard error was not read\n"
                ),
            };
            self.bytes += notice.len();
            self.lines.push_back(notice.into_bytes());
        }
        self.bytes += line.len();
        self.lines.push_back(line.to_vec());
    }

    fn is_written(&self) -> bool {
        self.lines.is_empty() && self.thread != Thread::Writing
    }
}

/// Locks the queue. Poisoning is ignored, because a panic cannot leave the queue inconsistent.
fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes the notice about dropped lines a JSON event.
pub fn in_json() {
    queue().json = true;
}

/// Queues an event as a line of JSON.
pub fn event(event: &Event, key: Option<&str>, message: &str) {
    enqueue(event.line(key, message).as_bytes());
}

/// Queues one or more complete lines. Never blocks or fails.
pub fn enqueue(lines: &[u8]) {
    let mut queue = queue();
    queue.push(lines);
    if queue.thread == Thread::NotStarted {
        let started = std::thread::Builder::new()
            .name("stderr".to_owned())
            .stack_size(64 * 1024)
            .spawn(write);
        queue.thread = if started.is_ok() { Thread::Waiting } else { Thread::Unavailable };
    }
    if queue.thread == Thread::Unavailable {
        while let Some(line) = queue.lines.pop_front() {
            queue.bytes -= line.len();
            write_if_ready(&line);
        }
    }
    CHANGED.notify_all();
}

/// Waits up to `limit` for the queue to drain.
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

/// The writer thread's main loop.
fn write() {
    // Block signals, so that a write neither suspends the process (SIGTTOU, in the background) nor
    // kills it (SIGXFSZ).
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

/// Writes the whole line, or drops the rest of it on an error.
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
            // Another process sharing the descriptor has made it non-blocking.
            Err(Errno::AGAIN) => drop(poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], None)),
            Err(_) => return,
        }
    }
}

#[cfg(not(unix))]
fn write_whole(line: &[u8]) {
    let _ = io::Write::write_all(&mut io::stderr(), line);
}

/// The fallback without a writer thread. A pipe that polls as writable accepts 512 bytes without
/// blocking.
#[cfg(unix)]
fn write_if_ready(line: &[u8]) {
    use rustix::event::{PollFd, PollFlags, poll};

    let stderr = io::stderr();
    let ready =
        poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], Some(&rustix::time::Timespec::default()));
    if matches!(ready, Ok(1..)) {
        let _ = crate::signals::sigttou::blocked(|| {
            rustix::io::write(&stderr, line.get(..512).unwrap_or(line))
        });
    }
}

#[cfg(not(unix))]
fn write_if_ready(line: &[u8]) {
    write_whole(line);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines that do not fit are dropped, and their number is reported once there is room again.
    #[test]
    fn dropped_stderr_lines_are_counted() {
        let mut queue = Queue::new();
        let line = vec![b'x'; MAX_QUEUED_BYTES / 2];
        (0..4).for_each(|_| queue.push(&line));
        assert_eq!((queue.lines.len(), queue.lost), (2, 2));
        queue.lines.clear();
        queue.bytes = 0;
        queue.push(b"again\n");
        let notice: Vec<_> = queue.lines.iter().map(|line| String::from_utf8_lossy(line)).collect();
        assert!(notice[0].contains("2 lines are missing") && notice[1] == "again\n", "{notice:?}");
    }
}
