//! Limits on what a server may send: per string, per reply, and in total before the client reads
//! it.
//!
//! The `redis` crate's parser buffers a reply until it is complete, however large it grows. This
//! module sits in front of that parser. It follows the RESP framing and estimates each reply's
//! memory use, but does not interpret replies.
//!
//! An overlong string is truncated, because it may be another client's value or message and is not
//! the server's fault. An oversized reply closes the connection.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use smallvec::SmallVec;

use crate::protocol::lock::message::ServerMessage;

/// The longest string that is passed on whole. It fits a wake-up message for the longest lock key.
/// A longer string is truncated to [`TRUNCATED_LEN`], or emptied if it is in a push message.
const MAX_STRING_LEN: usize = (64 << 10) + 64;

/// The length to which an overlong string is truncated. Error reports never show more of a value
/// than this.
pub(crate) const TRUNCATED_LEN: usize = 64;

/// The maximum estimated memory use of one reply. The largest legitimate replies are an `INFO`
/// section (about 10 KB) and a full batch of failed extensions (about 20 KB).
const MAX_REPLY_SIZE: usize = 256 << 10;

/// The deepest nesting of a reply. Real ones have a few levels. The parser recurses, and without
/// optimisation it can overflow a thread's stack before it reaches its own limit.
const MAX_DEPTH: usize = 16;

/// The limit on the estimated memory use of all unread replies. The replies of a handshake take
/// about a tenth of this.
const MAX_UNREAD_SIZE: usize = 1 << 20;

/// The size limits of one connection, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    string: usize,
    reply: usize,
    unread: usize,
}

impl Limits {
    /// Larger limits for a short-lived diagnostic connection: `CLIENT LIST` returns about 500 bytes
    /// per client, so this is enough for over 60,000. `doctor` names the limit of a string.
    pub(crate) const DIAGNOSTIC: Self =
        Self { string: 32 << 20, reply: 36 << 20, unread: 36 << 20 };
}

impl Default for Limits {
    fn default() -> Self {
        Self { string: MAX_STRING_LEN, reply: MAX_REPLY_SIZE, unread: MAX_UNREAD_SIZE }
    }
}

/// The estimated memory overhead of one parsed value, in bytes.
const VALUE_OVERHEAD: usize = 96;

/// How many bytes of a header line are buffered in order to parse its length field.
const MAX_HEADER_LEN: usize = 32;

/// The length of `\r\n`.
const CRLF_LEN: usize = 2;

/// A reply exceeds the size limit, or is nested too deeply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TooLarge;

/// An incremental RESP scanner. It finds reply boundaries, estimates each reply's memory use, and
/// truncates overlong strings.
#[derive(Debug, Default)]
struct Scanner {
    limits: Limits,
    /// The number of elements still expected in each enclosing aggregate, outermost first.
    aggregates: SmallVec<u64, 8>,
    state: State,
    /// The estimated memory use of the current reply so far.
    size: usize,
    /// Whether the current reply is a push message. Those are handled on arrival, so they never
    /// count as unread.
    is_push: bool,
    /// Whether a string was truncated, other than in a push message.
    has_truncated: bool,
}

#[derive(Debug, Default)]
enum State {
    /// Before the first byte of a value.
    #[default]
    Start,
    /// Inside the header line of a value of type `kind`; `text` is the part read so far. A bulk
    /// string's header is not forwarded until it is complete, because its length may have to be
    /// rewritten.
    Header { kind: u8, text: SmallVec<u8, MAX_HEADER_LEN>, after_cr: bool },
    /// In the body of a string, with this many bytes left, including the final `\r\n`.
    Body(usize),
    /// In the body of an overlong string: forward `forward` more bytes, then discard `discard`
    /// bytes.
    Truncating { forward: usize, discard: usize },
    /// The input is not valid RESP. It is forwarded unchanged, so that the parser rejects it and
    /// closes the connection.
    Invalid,
}

impl Scanner {
    /// Scans received bytes, and appends to `out` what the parser should see. Returns the total
    /// size of the replies that these bytes complete, excluding push messages.
    fn scan(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) -> Result<usize, TooLarge> {
        let mut completed = 0;
        while let Some((first, rest)) = bytes.split_first() {
            if let (State::Start, true, Some(length)) =
                (&self.state, self.aggregates.is_empty(), short_reply_len(bytes))
            {
                let (reply, after) = bytes.split_at(length);
                out.extend_from_slice(reply);
                completed += VALUE_OVERHEAD + length;
                bytes = after;
                continue;
            }

            match &mut self.state {
                State::Start => {
                    if self.aggregates.is_empty() {
                        self.is_push = *first == b'>';
                    }
                    if *first != b'$' {
                        out.push(*first);
                    }
                    self.state =
                        State::Header { kind: *first, text: SmallVec::new(), after_cr: false };
                    self.add(1 + VALUE_OVERHEAD)?;
                    bytes = rest;
                }
                State::Header { kind, text, after_cr } => {
                    let length = rest_of_line(bytes, after_cr);
                    let (line, after) = bytes.split_at(length);
                    let room = MAX_HEADER_LEN.saturating_sub(text.len());
                    text.extend(&line[..length.min(room)]);
                    let line_ended = *after_cr && line.ends_with(b"\n");

                    match (*kind, line_ended) {
                        (b'$', true) if text.ends_with(b"\n") => {
                            let number = number(text);
                            let text = std::mem::take(text);
                            self.begin_string(number, &text, out)?;
                            completed += self.finish_reply();
                        }
                        // The length field is too long to be a valid number.
                        (b'$', _) if length > room => {
                            out.push(b'$');
                            out.extend_from_slice(text);
                            out.extend_from_slice(&line[room..]);
                            self.state = State::Invalid;
                        }
                        (b'$', _) => {}
                        (kind, line_ended) => {
                            let number = number(text);
                            out.extend_from_slice(line);
                            self.add(length)?;
                            if line_ended {
                                self.begin_value(kind, number)?;
                                completed += self.finish_reply();
                            }
                        }
                    }
                    bytes = after;
                }
                State::Body(left) => {
                    let (chunk, after) = bytes.split_at(bytes.len().min(*left));
                    out.extend_from_slice(chunk);
                    *left -= chunk.len();
                    if *left == 0 {
                        self.state = State::Start;
                        self.value_ended();
                        completed += self.finish_reply();
                    }
                    bytes = after;
                }
                State::Truncating { forward, discard } => {
                    let (chunk, after) = bytes.split_at(bytes.len().min(*forward));
                    out.extend_from_slice(chunk);
                    *forward -= chunk.len();
                    let discarded = after.len().min(*discard);
                    *discard -= discarded;
                    if (*forward, *discard) == (0, 0) {
                        self.state = State::Body(CRLF_LEN);
                    }
                    bytes = &after[discarded..];
                }
                State::Invalid => {
                    out.extend_from_slice(bytes);
                    self.add(bytes.len())?;
                    break;
                }
            }
        }
        Ok(completed)
    }

    /// Handles a bulk string's complete header, and rewrites its length if the string is too long.
    fn begin_string(
        &mut self,
        number: Option<i64>,
        line: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), TooLarge> {
        let too_long = number
            .and_then(|length| usize::try_from(length).ok())
            .filter(|n| *n > self.limits.string);
        let Some(length) = too_long else {
            out.push(b'$');
            out.extend_from_slice(line);
            self.add(line.len())?;
            return self.begin_value(b'$', number);
        };
        let kept = if self.is_push { 0 } else { TRUNCATED_LEN };
        self.has_truncated |= !self.is_push;
        out.extend_from_slice(format!("${kept}\r\n").as_bytes());
        self.add(kept)?;
        self.state = State::Truncating { forward: kept, discard: length - kept };
        Ok(())
    }

    fn add(&mut self, size: usize) -> Result<(), TooLarge> {
        self.size = self.size.saturating_add(size);
        if self.size > self.limits.reply { Err(TooLarge) } else { Ok(()) }
    }

    /// Handles a value's complete header. The announced size is checked before the data arrives.
    fn begin_value(&mut self, kind: u8, number: Option<i64>) -> Result<(), TooLarge> {
        let values = match (kind, number) {
            (b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(', _) => Some(0),
            (b'$', Some(..0)) | (b'*' | b'~' | b'>', Some(..=0)) => Some(0),
            (b'$' | b'!' | b'=', Some(length)) => {
                // The parser treats a negative length as a huge one.
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                self.add(length)?;
                self.state = State::Body(length.saturating_add(CRLF_LEN));
                return Ok(());
            }
            (b'*' | b'~' | b'>', Some(count)) => u64::try_from(count).ok(),
            (b'%', Some(count)) => u64::try_from(count).ok().and_then(|count| count.checked_mul(2)),
            (b'|', Some(count)) => {
                u64::try_from(count).ok().and_then(|count| count.checked_mul(2)?.checked_add(1))
            }
            _ => None,
        };
        let Some(values) = values else {
            self.state = State::Invalid;
            return Ok(());
        };

        self.state = State::Start;
        if values == 0 {
            self.value_ended();
            return Ok(());
        }

        let announced =
            usize::try_from(values).unwrap_or(usize::MAX).saturating_mul(VALUE_OVERHEAD);
        if self.size.saturating_add(announced) > self.limits.reply
            || self.aggregates.len() == MAX_DEPTH
        {
            return Err(TooLarge);
        }
        self.aggregates.push(values);
        Ok(())
    }

    /// Counts a completed value, and closes each enclosing aggregate that it completes.
    fn value_ended(&mut self) {
        while let Some(left) = self.aggregates.last_mut() {
            *left -= 1;
            if *left > 0 {
                return;
            }
            self.aggregates.pop();
        }
    }

    /// If the current reply is complete, returns its size and resets the count. Returns 0 for an
    /// incomplete reply or a push message.
    fn finish_reply(&mut self) -> usize {
        if !(self.aggregates.is_empty() && matches!(self.state, State::Start)) {
            return 0;
        }
        let size = std::mem::take(&mut self.size);
        if self.is_push { 0 } else { size }
    }
}

/// The fast path for most replies: the length of the first reply, if it is a complete, short
/// status, integer or null.
fn short_reply_len(bytes: &[u8]) -> Option<usize> {
    let is_line = matches!(bytes.first(), Some(b'+' | b':' | b'_'));
    let line_end =
        |bytes: &[u8]| bytes.windows(CRLF_LEN).take(MAX_HEADER_LEN).position(|end| end == b"\r\n");
    is_line.then(|| line_end(bytes)).flatten().map(|length| length + CRLF_LEN)
}

/// Returns how many of `bytes` belong to the current line, including its `\r\n`. `after_cr`
/// remembers a trailing `\r` between calls, since the `\n` may arrive in the next chunk.
fn rest_of_line(bytes: &[u8], after_cr: &mut bool) -> usize {
    for (index, byte) in bytes.iter().enumerate() {
        if *after_cr && *byte == b'\n' {
            return index + 1;
        }
        *after_cr = *byte == b'\r';
    }
    bytes.len()
}

/// Parses a header's length field the same way as the `redis` crate.
fn number(line: &[u8]) -> Option<i64> {
    std::str::from_utf8(line).ok()?.trim().parse().ok()
}

/// Tracks the size of the replies that a connection has received but its session has not read, in
/// order to apply backpressure.
#[derive(Debug, Default)]
pub(crate) struct Unread {
    limits: Limits,
    size: AtomicUsize,
    /// Whether a session has started to read replies. Before that, reaching the limit is an error
    /// instead of causing backpressure, because nothing would make room.
    has_session: AtomicBool,
    /// Wakes the socket reader when there is room again.
    receiver: AtomicWaker,
    /// Wakes the session when the unread replies reach the limit.
    pub(crate) reader: AtomicWaker,
    /// Whether a string in a reply was ever truncated.
    has_truncated: AtomicBool,
    /// A counter that each connection step and each socket read increments. A connection attempt
    /// counts as stalled if it stops changing.
    progress: AtomicUsize,
    /// The error, if a size limit closed the connection.
    why: OnceLock<ServerMessage>,
    /// If set, dropping the socket waits this long at most for the server to close it.
    pub(crate) linger: OnceLock<std::time::Duration>,
}

impl Unread {
    pub(crate) fn within(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    pub(crate) fn note_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn progress(&self) -> usize {
        self.progress.load(Ordering::Relaxed)
    }

    /// Records that a session has started reading, so that a full buffer now causes backpressure.
    pub(crate) fn serve(&self) {
        self.has_session.store(true, Ordering::SeqCst);
        self.was_read();
    }

    /// Records that the session has read all replies received so far.
    pub(crate) fn was_read(&self) {
        if self.size.swap(0, Ordering::SeqCst) >= self.limits.unread {
            self.receiver.wake();
        }
    }

    /// Whether a string in a reply was ever truncated.
    pub(crate) fn has_truncated(&self) -> bool {
        self.has_truncated.load(Ordering::SeqCst)
    }

    /// The error, if a size limit closed the connection.
    pub(crate) fn why(&self) -> Option<&ServerMessage> {
        self.why.get()
    }

    /// Waits until the unread replies are below the limit. Fails instead if no session is reading.
    fn poll_room(&self, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        let is_full = || self.size.load(Ordering::SeqCst) >= self.limits.unread;
        if !is_full() {
            return Poll::Ready(Ok(()));
        }
        if !self.has_session.load(Ordering::SeqCst) {
            let limit = self.limits.unread >> 10;
            return Poll::Ready(Err(
                self.fail(format!("more than {limit} KiB before the connection is ready"))
            ));
        }
        self.receiver.register(cx.waker());
        if !is_full() {
            return Poll::Ready(Ok(()));
        }
        self.reader.wake();
        Poll::Pending
    }

    fn fail(&self, what: String) -> std::io::Error {
        let why: ServerMessage = format!("the server sent {what}, connection given up").into();
        let _ = self.why.set(why.clone());
        std::io::Error::other(&*why)
    }
}

/// Enforces the size limits on one connection's incoming data.
#[derive(Debug)]
pub(crate) struct ReplyLimiter {
    scanner: Scanner,
    unread: Arc<Unread>,
}

impl ReplyLimiter {
    pub(crate) fn new(unread: Arc<Unread>) -> Self {
        Self { scanner: Scanner { limits: unread.limits, ..Scanner::default() }, unread }
    }

    /// Waits until more data may be received. Fails if the server sent too much during the
    /// handshake.
    pub(crate) fn poll_room(&self, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.unread.poll_room(cx)
    }

    /// Scans received bytes, and appends to `out` what the parser should see. Fails if a reply is
    /// too large.
    pub(crate) fn received(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> std::io::Result<()> {
        self.unread.note_progress();
        match self.scanner.scan(bytes, out) {
            Ok(size) => _ = self.unread.size.fetch_add(size, Ordering::SeqCst),
            Err(TooLarge) => {
                let limit = self.unread.limits.reply >> 10;
                return Err(self.unread.fail(format!(
                    "an answer of more than {limit} KiB, or of more than {MAX_DEPTH} levels"
                )));
            }
        }
        if std::mem::take(&mut self.scanner.has_truncated) {
            self.unread.has_truncated.store(true, Ordering::SeqCst);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_at_the_size_limit_is_accepted() {
        let mut scanner = Scanner::default();
        assert!(scanner.add(MAX_REPLY_SIZE).is_ok() && scanner.add(1).is_err());
    }

    /// Scans `bytes` in chunks of several sizes, and checks that the results agree. Returns the
    /// size of the completed replies, whether the input ends at a reply boundary, and the forwarded
    /// bytes.
    fn scan(bytes: &[u8]) -> Result<(usize, bool, Vec<u8>), TooLarge> {
        let sizes = (1..=7).filter(|size| *size > 4 || bytes.len() < 10_000);
        let results: Vec<_> = sizes
            .map(|chunk_len| {
                let mut scanner = Scanner::default();
                let mut out = Vec::new();
                let completed = bytes
                    .chunks(chunk_len)
                    .try_fold(0, |sum, piece| Ok(sum + scanner.scan(piece, &mut out)?))?;
                let at_start = matches!(scanner.state, State::Start)
                    && scanner.aggregates.is_empty()
                    && scanner.size == 0;
                Ok((completed, at_start, out))
            })
            .collect();
        assert!(results.windows(2).all(|two| two[0] == two[1]), "pieces matter");
        results.into_iter().next().expect("a size")
    }

    /// Like [`scan`], for input that must be forwarded unchanged.
    fn measure(bytes: &[u8]) -> Result<(usize, bool), TooLarge> {
        scan(bytes).map(|(completed, at_start, out)| {
            assert!(
                bytes.starts_with(&out) && (!at_start || out == bytes),
                "{}",
                bytes.escape_ascii()
            );
            (completed, at_start)
        })
    }

    /// The scanner finds the same reply boundaries as the parser, however the input is split.
    #[test]
    fn reply_boundaries_agree_with_the_parser() {
        let replies: [&[u8]; 26] = [
            b"+OK\r\n",
            b"+\r\n",
            b"+a\rb\nc\r\r\n",
            b"-ERR no\r\n",
            b":12\r\n",
            b": +12 \r\n",
            b"_\r\n",
            b",1.5\r\n",
            b"#t\r\n",
            b"(123456789012345678901234567890123\r\n",
            b"$-1\r\n",
            b"$0\r\n\r\n",
            b"$5\r\na\r\nbc\r\n",
            b"$+5\r\n12345\r\n",
            b"!7\r\nERR bad\r\n",
            b"=6\r\ntxt:ab\r\n",
            b"*-1\r\n",
            b"*0\r\n",
            b"*2\r\n:1\r\n*2\r\n+a\r\n$1\r\nb\r\n",
            b"*1\r\n*1\r\n*0\r\n",
            b"~2\r\n:1\r\n:2\r\n",
            b"%1\r\n+k\r\n*1\r\n:1\r\n",
            b"%0\r\n",
            b"|1\r\n+k\r\n:1\r\n*1\r\n:5\r\n",
            b"|0\r\n+OK\r\n",
            b"~0\r\n",
        ];

        for reply in replies {
            let text = String::from_utf8_lossy(reply);
            redis::parse_redis_value(reply).expect(&text);
            let (size, at_start) = measure(reply).expect(&text);
            assert!(
                at_start && size >= reply.len().min(VALUE_OVERHEAD),
                "{text}: {size}, {at_start}"
            );
            for cut in 1..reply.len() {
                assert!(!measure(&reply[..cut]).expect(&text).1, "{text} ends at {cut}");
            }
            assert_eq!(measure(&[reply, reply].concat()), Ok((2 * size, true)), "{text}");
        }

        assert_eq!(short_reply_len(b"+OK\r\n:1\r\n"), Some(5), "most answers are seen at once");
        let push: &[u8] = b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\np\r\n";
        assert_eq!(measure(push), Ok((0, true)));
        assert_eq!(measure(b">0\r\n"), Ok((0, true)));
    }

    /// A reply is rejected as soon as its header announces too much, or its data exceeds the limit.
    #[test]
    fn oversized_replies_are_refused() {
        for announced in [
            "=300000\r\n",
            "=-1\r\n",
            "!-1\r\n",
            "*2800\r\n",
            "*1\r\n*2800\r\n",
            "%1400\r\n",
            "|1400\r\n",
            ">2800\r\n",
            "*9223372036854775807\r\n",
        ] {
            assert_eq!(measure(announced.as_bytes()), Err(TooLarge), "{announced}");
        }

        let long = [b"$65000\r\n".to_vec(), vec![b'x'; 65_000], b"\r\n".to_vec()].concat();
        assert_eq!(measure(&[b"*5\r\n".to_vec(), long.repeat(5)].concat()), Err(TooLarge));
        assert!(
            measure(&[b"*3\r\n".to_vec(), long.repeat(3)].concat())
                .is_ok_and(|(_, completed)| completed)
        );

        for endless in ["+", ":", "?", "*x\r\n", "%-5\r\n", "$", "$x\r\n"].map(str::as_bytes) {
            let bytes = [endless, &vec![b'x'; MAX_REPLY_SIZE]].concat();
            assert_eq!(measure(&bytes), Err(TooLarge), "{}", endless.escape_ascii());
        }

        assert!(measure(&b"*1\r\n".repeat(MAX_DEPTH)).is_ok());
        assert_eq!(measure(&b"*1\r\n".repeat(MAX_DEPTH + 1)), Err(TooLarge));
    }

    /// An overlong length field is forwarded unchanged, for the parser to reject.
    #[test]
    fn overlong_length_fields_are_left_to_the_parser() {
        let reply =
            [b"$".to_vec(), vec![b'0'; MAX_HEADER_LEN + 8], b"5\r\nhello\r\n".to_vec()].concat();
        let (size, at_start, out) = scan(&reply).expect("short");
        assert!((size, at_start) == (0, false) && out == reply, "{}", out.escape_ascii());
        let mut at_once = Vec::new();
        Scanner::default().scan(&reply, &mut at_once).expect("short");
        assert!(at_once == reply, "{}", at_once.escape_ascii());
    }

    /// An overlong string is truncated without being buffered, and the values around it are
    /// unchanged.
    #[test]
    fn long_strings_are_truncated() {
        let longest =
            [format!("${MAX_STRING_LEN}\r\n").into_bytes(), vec![b'x'; MAX_STRING_LEN + 2]]
                .concat();
        assert!(
            measure(&longest).is_ok_and(|(_, at_start)| at_start),
            "one that is just short enough is whole"
        );
        let text = vec![b'x'; MAX_STRING_LEN + 1];
        let long = [format!("${}\r\n", text.len()).as_bytes(), &text, b"\r\n"].concat();
        let short = [b"$64\r\n", &text[..TRUNCATED_LEN], b"\r\n"].concat();
        let array = |part: &[u8]| [b"*2\r\n", part, b":-1\r\n+OK\r\n"].concat();
        let (_, at_start, out) = scan(&array(&long)).expect("cut");
        assert!(at_start && out == array(&short), "{}", out.escape_ascii());
        let (_, at_start, out) = scan(&long).expect("cut");
        assert!(at_start && out == short);

        let push =
            |payload: &[u8]| [b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n", payload, b":1\r\n"].concat();
        let (size, at_start, out) = scan(&push(&long)).expect("cut");
        assert!(at_start && out == push(b"$0\r\n\r\n") && size < 2 * VALUE_OVERHEAD);

        let mut scanner = Scanner::default();
        let mut out = Vec::new();
        scanner.scan(b"$9223372036854775807\r\n", &mut out).expect("cut");
        for _ in 0..1_000 {
            scanner.scan(&text, &mut out).expect("left out");
        }
        assert!(out.len() < 100 && scanner.has_truncated);
    }

    #[test]
    fn truncation_is_reported_to_the_session() {
        let unread = Arc::<Unread>::default();
        let mut limiter = ReplyLimiter::new(unread.clone());
        limiter.received(b"$2\r\nok\r\n", &mut Vec::new()).expect("short");
        assert!(!unread.has_truncated());
        limiter
            .received(format!("${}\r\n", MAX_STRING_LEN + 1).as_bytes(), &mut Vec::new())
            .expect("cut");
        assert!(unread.has_truncated());
    }

    /// Too much unread data is an error during the handshake, and causes backpressure afterwards.
    #[test]
    fn buffered_unread_replies_have_a_size_limit() {
        let reply = [b"$60000\r\n".to_vec(), vec![b'x'; 60_000], b"\r\n".to_vec()].concat();
        let mut cx = Context::from_waker(std::task::Waker::noop());
        for has_session in [false, true] {
            let unread = Arc::<Unread>::default();
            let mut limiter = ReplyLimiter::new(unread.clone());
            if has_session {
                unread.serve();
            }
            for _ in 0..18 {
                assert!(matches!(limiter.poll_room(&mut cx), Poll::Ready(Ok(()))));
                limiter.received(&reply, &mut Vec::new()).expect("not too much yet");
            }

            match limiter.poll_room(&mut cx) {
                Poll::Pending => assert!(has_session && unread.why().is_none()),
                Poll::Ready(Err(_)) => assert!(!has_session && unread.why().is_some()),
                Poll::Ready(Ok(())) => panic!("no bound"),
            }
            unread.was_read();
            assert!(matches!(limiter.poll_room(&mut cx), Poll::Ready(Ok(()))));
        }
    }
}
