//! How much a server may send: in one string, in one answer, and before the client reads it.
//!
//! Knows how answers are framed and what they cost in memory, not what they mean. It is below the parser of the `redis`
//! crate, which has no bound: it keeps an answer until its end, and an answer may have no end.
//!
//! A string that is too long is cut: the server is not to blame for another client's value or message. Everything else
//! beyond a bound ends the connection.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use smallvec::SmallVec;

use crate::protocol::message::ServerMessage;

/// The most bytes of a string: a wake-up about the longest key. A longer one is cut to [`KEPT`], and in a push to nothing.
const LONGEST_STRING: usize = (64 << 10) + 64;

/// The length of a cut string: as much as is shown of a value.
pub(crate) const KEPT: usize = 64;

/// The most that one answer may weigh. The heaviest honest ones are `INFO` of a section, some 10 KB, and the extension of a
/// hundred lost leases, some 35 KB.
const HEAVIEST_ANSWER: usize = 256 << 10;

/// The most that unread answers may weigh together. A handshake needs a tenth of it.
const MOST_UNREAD: usize = 1 << 20;

/// The size limits of one connection, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    string: usize,
    reply: usize,
    unread: usize,
}

impl Limits {
    /// For a short connection that examines a server. `CLIENT LIST` takes some 400 bytes for each client.
    pub(crate) const DIAGNOSTIC: Self = Self { string: 2 << 20, reply: 4 << 20, unread: 4 << 20 };
}

impl Default for Limits {
    fn default() -> Self {
        Self { string: LONGEST_STRING, reply: HEAVIEST_ANSWER, unread: MOST_UNREAD }
    }
}

/// What a value takes in memory beside its bytes.
const VALUE: usize = 96;

/// The first bytes of a line that are kept, for its number.
const NUMBER: usize = 32;

/// How long the end of a line is.
const LINE_END: usize = 2;

/// An answer weighs more than it may.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TooHeavy;

/// Finds the beginning and the end of each answer, and its weight. Cuts strings that are too long.
#[derive(Debug, Default)]
struct Scale {
    limits: Limits,
    /// How many values are to come, on each level that is open.
    open: SmallVec<[u64; 8]>,
    place: Place,
    /// Of this answer so far.
    weight: usize,
    /// Whether this answer is a push, which is read at once.
    is_push: bool,
    /// Whether a string of an answer that is no push was cut.
    has_cut: bool,
}

#[derive(Debug, Default)]
enum Place {
    /// Before the first byte of a value.
    #[default]
    Start,
    /// Within the first line of a value of this kind, with its beginning. That of a string is passed on when it is complete.
    Line { kind: u8, text: SmallVec<[u8; NUMBER]>, ends: bool },
    /// Within a string or similar value: this many bytes are still to come, with its line end.
    Text(usize),
    /// Within a string that is cut: this many bytes are passed on, and this many after them are not.
    Cut { kept: usize, cut: usize },
    /// In data that is not an answer of the protocol. The parser ends the connection.
    Confused,
}

impl Scale {
    /// Takes in received bytes, and puts into `out` those for the parser. Returns the weight of the answers that ended in
    /// them, without pushes.
    fn take(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) -> Result<usize, TooHeavy> {
        let mut ended = 0;
        while let Some((first, rest)) = bytes.split_first() {
            if let (Place::Start, true, Some(length)) =
                (&self.place, self.open.is_empty(), short_answer(bytes))
            {
                let (answer, after) = bytes.split_at(length);
                out.extend_from_slice(answer);
                ended += VALUE + length;
                bytes = after;
                continue;
            }
            match &mut self.place {
                Place::Start => {
                    if self.open.is_empty() {
                        self.is_push = *first == b'>';
                    }
                    if *first != b'$' {
                        out.push(*first);
                    }
                    self.place = Place::Line { kind: *first, text: SmallVec::new(), ends: false };
                    self.add(1 + VALUE)?;
                    bytes = rest;
                }
                Place::Line { kind, text, ends } => {
                    let length = rest_of_line(bytes, ends);
                    let (line, after) = bytes.split_at(length);
                    let room = NUMBER.saturating_sub(text.len());
                    text.extend_from_slice(&line[..length.min(room)]);
                    let line_ended = *ends && line.ends_with(b"\n");
                    match (*kind, line_ended) {
                        (b'$', true) if text.ends_with(b"\n") => {
                            let (number, text) = (number(text), std::mem::take(text));
                            self.begin_string(number, &text, out)?;
                            ended += self.settle();
                        }
                        // No number is this long.
                        (b'$', _) if length > room => {
                            out.push(b'$');
                            out.extend_from_slice(text);
                            out.extend_from_slice(&line[room..]);
                            self.place = Place::Confused;
                        }
                        (b'$', _) => {}
                        (kind, line_ended) => {
                            let number = number(text);
                            out.extend_from_slice(line);
                            self.add(length)?;
                            if line_ended {
                                self.begin(kind, number)?;
                                ended += self.settle();
                            }
                        }
                    }
                    bytes = after;
                }
                Place::Text(left) => {
                    let (now, after) = bytes.split_at(bytes.len().min(*left));
                    out.extend_from_slice(now);
                    *left -= now.len();
                    if *left == 0 {
                        self.place = Place::Start;
                        self.value_ended();
                        ended += self.settle();
                    }
                    bytes = after;
                }
                Place::Cut { kept, cut } => {
                    let (now, after) = bytes.split_at(bytes.len().min(*kept));
                    out.extend_from_slice(now);
                    *kept -= now.len();
                    let left_out = after.len().min(*cut);
                    *cut -= left_out;
                    if (*kept, *cut) == (0, 0) {
                        self.place = Place::Text(LINE_END);
                    }
                    bytes = &after[left_out..];
                }
                Place::Confused => {
                    out.extend_from_slice(bytes);
                    self.add(bytes.len())?;
                    break;
                }
            }
        }
        Ok(ended)
    }

    /// The first line of a string is there.
    fn begin_string(&mut self, number: Option<i64>, line: &[u8], out: &mut Vec<u8>) -> Result<(), TooHeavy> {
        let too_long =
            number.and_then(|length| usize::try_from(length).ok()).filter(|n| *n > self.limits.string);
        let Some(length) = too_long else {
            out.push(b'$');
            out.extend_from_slice(line);
            self.add(line.len())?;
            return self.begin(b'$', number);
        };
        let kept = if self.is_push { 0 } else { KEPT };
        self.has_cut |= !self.is_push;
        out.extend_from_slice(format!("${kept}\r\n").as_bytes());
        self.add(kept)?;
        self.place = Place::Cut { kept, cut: length - kept };
        Ok(())
    }

    fn add(&mut self, weight: usize) -> Result<(), TooHeavy> {
        self.weight = self.weight.saturating_add(weight);
        if self.weight > self.limits.reply { Err(TooHeavy) } else { Ok(()) }
    }

    /// The first line of a value is there. What it announces is weighed before it comes.
    fn begin(&mut self, kind: u8, number: Option<i64>) -> Result<(), TooHeavy> {
        let values = match (kind, number) {
            (b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(', _) => Some(0),
            (b'$', Some(..0)) | (b'*' | b'~' | b'>', Some(..=0)) => Some(0),
            (b'$' | b'!' | b'=', Some(length)) => {
                // The parser takes a negative length for the largest.
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                self.add(length)?;
                self.place = Place::Text(length.saturating_add(LINE_END));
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
            self.place = Place::Confused;
            return Ok(());
        };
        self.place = Place::Start;
        if values == 0 {
            self.value_ended();
            return Ok(());
        }
        let announced = usize::try_from(values).unwrap_or(usize::MAX).saturating_mul(VALUE);
        if self.weight.saturating_add(announced) > self.limits.reply {
            return Err(TooHeavy);
        }
        self.open.push(values);
        Ok(())
    }

    /// A value is complete, and with it perhaps those that it is the last part of.
    fn value_ended(&mut self) {
        while let Some(left) = self.open.last_mut() {
            *left -= 1;
            if *left > 0 {
                return;
            }
            self.open.pop();
        }
    }

    /// What the answer weighs if it has ended.
    fn settle(&mut self) -> usize {
        if !(self.open.is_empty() && matches!(self.place, Place::Start)) {
            return 0;
        }
        let weight = std::mem::take(&mut self.weight);
        if self.is_push { 0 } else { weight }
    }
}

/// The length of the first answer, if it is whole and only a short line. Most answers are such.
fn short_answer(bytes: &[u8]) -> Option<usize> {
    let is_line = matches!(bytes.first(), Some(b'+' | b':' | b'_'));
    let line_end = |bytes: &[u8]| bytes.windows(LINE_END).take(NUMBER).position(|end| end == b"\r\n");
    is_line.then(|| line_end(bytes)).flatten().map(|length| length + LINE_END)
}

/// How many of these bytes belong to a line. `ends`: whether its last byte is the first of a line end; afterwards, whether the
/// two last ones of those are a line end or might become one.
fn rest_of_line(bytes: &[u8], ends: &mut bool) -> usize {
    for (index, byte) in bytes.iter().enumerate() {
        if *ends && *byte == b'\n' {
            return index + 1;
        }
        *ends = *byte == b'\r';
    }
    bytes.len()
}

/// The number in a line, as the parser reads it.
fn number(line: &[u8]) -> Option<i64> {
    std::str::from_utf8(line).ok()?.trim().parse().ok()
}

/// What a connection has received, but the session has not read. Ends the connection if the server sends too much.
#[derive(Debug, Default)]
pub(crate) struct Unread {
    limits: Limits,
    weight: AtomicUsize,
    /// Whether there is a session, which reads what there is when it is woken.
    is_served: AtomicBool,
    /// Waits until something was read.
    receiver: AtomicWaker,
    /// To be woken when much is unread.
    pub(crate) reader: AtomicWaker,
    /// Whether a value was too long to be sent.
    has_cut: AtomicBool,
    /// Rises with each step of connecting, and with each read.
    progress: AtomicUsize,
    /// Why the connection was given up.
    why: OnceLock<ServerMessage>,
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

    /// From now on a session reads.
    pub(crate) fn serve(&self) {
        self.is_served.store(true, Ordering::SeqCst);
        self.was_read();
    }

    /// All that had come was read.
    pub(crate) fn was_read(&self) {
        if self.weight.swap(0, Ordering::SeqCst) >= self.limits.unread {
            self.receiver.wake();
        }
    }

    /// Whether a value under a key was too long to be sent.
    pub(crate) fn has_cut(&self) -> bool {
        self.has_cut.load(Ordering::SeqCst)
    }

    /// Why the connection was given up, if the server sent too much.
    pub(crate) fn why(&self) -> Option<&ServerMessage> {
        self.why.get()
    }

    /// Waits until there is room for more.
    fn poll_room(&self, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        let is_full = || self.weight.load(Ordering::SeqCst) >= self.limits.unread;
        if !is_full() {
            return Poll::Ready(Ok(()));
        }
        if !self.is_served.load(Ordering::SeqCst) {
            let limit = self.limits.unread >> 10;
            return Poll::Ready(Err(
                self.give_up(format!("more than {limit} KiB before the connection is ready"))
            ));
        }
        self.receiver.register(cx.waker());
        if !is_full() {
            return Poll::Ready(Ok(()));
        }
        self.reader.wake();
        Poll::Pending
    }

    fn give_up(&self, what: String) -> std::io::Error {
        let why: ServerMessage = format!("the server sent {what}, connection given up").into();
        let _ = self.why.set(why.clone());
        std::io::Error::other(&*why)
    }
}

/// The bound on what one connection receives.
#[derive(Debug)]
pub(crate) struct Bound {
    scale: Scale,
    unread: Arc<Unread>,
}

impl Bound {
    pub(crate) fn new(unread: Arc<Unread>) -> Self {
        Self { scale: Scale { limits: unread.limits, ..Scale::default() }, unread }
    }

    /// Waits until more may be received. The error of a server that sends too much.
    pub(crate) fn poll_room(&self, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.unread.poll_room(cx)
    }

    /// Takes in what was received, and puts into `out` what is to be read. The error of a server that sends too much.
    pub(crate) fn received(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> std::io::Result<()> {
        self.unread.note_progress();
        match self.scale.take(bytes, out) {
            Ok(weight) => _ = self.unread.weight.fetch_add(weight, Ordering::SeqCst),
            Err(TooHeavy) => {
                let limit = self.unread.limits.reply >> 10;
                return Err(self.unread.give_up(format!("an answer of more than {limit} KiB")));
            }
        }
        if std::mem::take(&mut self.scale.has_cut) {
            self.unread.has_cut.store(true, Ordering::SeqCst);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An answer may be as heavy as the bound says, and no byte heavier.
    #[test]
    fn a_reply_at_the_size_limit_is_accepted() {
        let mut scale = Scale::default();
        assert!(scale.add(HEAVIEST_ANSWER).is_ok() && scale.add(1).is_err());
    }

    /// The result for these bytes, taken in pieces of each size up to 7. It has the weight of the answers that ended,
    /// whether the next answer begins then, and the bytes that are passed on.
    fn take(bytes: &[u8]) -> Result<(usize, bool, Vec<u8>), TooHeavy> {
        let sizes = (1..=7).filter(|size| *size > 4 || bytes.len() < 10_000);
        let weighed: Vec<_> = sizes
            .map(|size| {
                let (mut scale, mut out) = (Scale::default(), Vec::new());
                let ended =
                    bytes.chunks(size).try_fold(0, |sum, piece| Ok(sum + scale.take(piece, &mut out)?))?;
                let at_start =
                    matches!(scale.place, Place::Start) && scale.open.is_empty() && scale.weight == 0;
                Ok((ended, at_start, out))
            })
            .collect();
        assert!(weighed.windows(2).all(|two| two[0] == two[1]), "pieces matter");
        weighed.into_iter().next().expect("a size")
    }

    /// The same for bytes that are passed on as they are.
    fn weigh(bytes: &[u8]) -> Result<(usize, bool), TooHeavy> {
        take(bytes).map(|(ended, at_start, out)| {
            assert!(bytes.starts_with(&out) && (!at_start || out == bytes), "{}", bytes.escape_ascii());
            (ended, at_start)
        })
    }

    /// The scale sees the same ends of answers as the parser, for pieces of any size.
    #[test]
    fn reply_boundaries_agree_with_the_parser() {
        let answers: [&[u8]; 26] = [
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
        for answer in answers {
            let text = String::from_utf8_lossy(answer);
            redis::parse_redis_value(answer).expect(&text);
            let (weight, at_start) = weigh(answer).expect(&text);
            assert!(at_start && weight >= answer.len().min(VALUE), "{text}: {weight}, {at_start}");
            for cut in 1..answer.len() {
                assert!(!weigh(&answer[..cut]).expect(&text).1, "{text} ends at {cut}");
            }
            assert_eq!(weigh(&[answer, answer].concat()), Ok((2 * weight, true)), "{text}");
        }
        assert_eq!(short_answer(b"+OK\r\n:1\r\n"), Some(5), "most answers are seen at once");
        let push: &[u8] = b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\np\r\n";
        assert_eq!(weigh(push), Ok((0, true)));
        assert_eq!(weigh(b">0\r\n"), Ok((0, true)));
    }

    /// An answer that announces too much is refused before it comes, and one that goes on without saying so when it has gone
    /// on for too long.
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
            assert_eq!(weigh(announced.as_bytes()), Err(TooHeavy), "{announced}");
        }
        let long = [b"$65000\r\n".to_vec(), vec![b'x'; 65_000], b"\r\n".to_vec()].concat();
        assert_eq!(weigh(&[b"*5\r\n".to_vec(), long.repeat(5)].concat()), Err(TooHeavy));
        assert!(weigh(&[b"*3\r\n".to_vec(), long.repeat(3)].concat()).is_ok_and(|(_, ended)| ended));
        for endless in ["+", ":", "?", "*x\r\n", "%-5\r\n", "$", "$x\r\n"].map(str::as_bytes) {
            let bytes = [endless, &vec![b'x'; HEAVIEST_ANSWER]].concat();
            assert_eq!(weigh(&bytes), Err(TooHeavy), "{}", endless.escape_ascii());
        }
        assert_eq!(weigh(&b"*1\r\n".repeat(100_000)), Err(TooHeavy));
    }

    /// A length with more digits than any number has is passed on whole, for the parser to refuse.
    #[test]
    fn overlong_length_fields_are_left_to_the_parser() {
        let answer = [b"$".to_vec(), vec![b'0'; NUMBER + 8], b"5\r\nhello\r\n".to_vec()].concat();
        let (weight, at_start, out) = take(&answer).expect("short");
        assert!((weight, at_start) == (0, false) && out == answer, "{}", out.escape_ascii());
        let mut at_once = Vec::new();
        Scale::default().take(&answer, &mut at_once).expect("short");
        assert!(at_once == answer, "{}", at_once.escape_ascii());
    }

    /// A string that is too long is cut, the others around it are as they were, and no more is kept of it than is passed on.
    #[test]
    fn long_strings_are_truncated() {
        let longest =
            [format!("${LONGEST_STRING}\r\n").into_bytes(), vec![b'x'; LONGEST_STRING + 2]].concat();
        assert!(
            weigh(&longest).is_ok_and(|(_, at_start)| at_start),
            "one that is just short enough is whole"
        );
        let text = vec![b'x'; LONGEST_STRING + 1];
        let long = [format!("${}\r\n", text.len()).as_bytes(), &text, b"\r\n"].concat();
        let short = [b"$64\r\n", &text[..KEPT], b"\r\n"].concat();
        let array = |part: &[u8]| [b"*2\r\n", part, b":-1\r\n+OK\r\n"].concat();
        let (_, at_start, out) = take(&array(&long)).expect("cut");
        assert!(at_start && out == array(&short), "{}", out.escape_ascii());
        let (_, at_start, out) = take(&long).expect("cut");
        assert!(at_start && out == short);

        let push = |payload: &[u8]| [b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n", payload, b":1\r\n"].concat();
        let (weight, at_start, out) = take(&push(&long)).expect("cut");
        assert!(at_start && out == push(b"$0\r\n\r\n") && weight < 2 * VALUE);

        let (mut scale, mut out) = (Scale::default(), Vec::new());
        scale.take(b"$9223372036854775807\r\n", &mut out).expect("cut");
        for _ in 0..1_000 {
            scale.take(&text, &mut out).expect("left out");
        }
        assert!(out.len() < 100 && scale.has_cut);
    }

    /// The session is told of a value that was cut, and of no other.
    #[test]
    fn truncation_is_reported_to_the_session() {
        let unread = Arc::<Unread>::default();
        let mut bound = Bound::new(unread.clone());
        bound.received(b"$2\r\nok\r\n", &mut Vec::new()).expect("short");
        assert!(!unread.has_cut());
        bound.received(format!("${}\r\n", LONGEST_STRING + 1).as_bytes(), &mut Vec::new()).expect("cut");
        assert!(unread.has_cut());
    }

    /// Before there is a session, too much unread is an error; later it waits until the session has read.
    #[test]
    fn unread_replies_are_bounded() {
        let answer = [b"$60000\r\n".to_vec(), vec![b'x'; 60_000], b"\r\n".to_vec()].concat();
        let mut cx = Context::from_waker(std::task::Waker::noop());
        for is_served in [false, true] {
            let unread = Arc::<Unread>::default();
            let mut bound = Bound::new(unread.clone());
            if is_served {
                unread.serve();
            }
            for _ in 0..18 {
                assert!(matches!(bound.poll_room(&mut cx), Poll::Ready(Ok(()))));
                bound.received(&answer, &mut Vec::new()).expect("not too much yet");
            }

            match bound.poll_room(&mut cx) {
                Poll::Pending => assert!(is_served && unread.why().is_none()),
                Poll::Ready(Err(_)) => assert!(!is_served && unread.why().is_some()),
                Poll::Ready(Ok(())) => panic!("no bound"),
            }
            unread.was_read();
            assert!(matches!(bound.poll_room(&mut cx), Poll::Ready(Ok(()))));
        }
    }
}
