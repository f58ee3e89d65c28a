//! A reply that is omitted or sent twice on a connection that carries on, as by a faulty server or
//! proxy.

use std::sync::Mutex;

use crate::replies::ReplyFramer;

/// What happens to the chosen reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Miscount {
    /// The client does not get it.
    Omit,
    /// The client gets it twice.
    Repeat,
}

/// A miscount, and the number of replies that pass before it. All connections of a proxy share it.
#[derive(Default)]
pub(crate) struct PlannedMiscount(Mutex<Option<(Miscount, u64)>>);

impl PlannedMiscount {
    pub(crate) fn plan(&self, miscount: Miscount, after: u64) {
        *self.0.lock().expect("no panic") = Some((miscount, after));
    }

    pub(crate) fn cancel(&self) {
        *self.0.lock().expect("no panic") = None;
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.0.lock().expect("no panic").is_some()
    }

    /// Counts a reply, and returns the miscount if this is the chosen one.
    fn count_reply(&self) -> Option<Miscount> {
        let mut planned = self.0.lock().expect("no panic");
        let (miscount, after) = planned.take()?;
        if after == 0 {
            return Some(miscount);
        }
        *planned = Some((miscount, after - 1));
        None
    }
}

/// Applies a planned miscount to the replies of one connection.
#[derive(Default)]
pub(crate) struct Miscounter {
    framer: ReplyFramer,
    /// What happens to the current reply.
    miscount: Option<Miscount>,
    /// The bytes so far of a reply that is repeated.
    copy: Vec<u8>,
}

impl Miscounter {
    /// Returns the bytes to forward in place of these. RESP3 pushes do not count as replies.
    pub(crate) fn apply(&mut self, planned: &PlannedMiscount, mut bytes: &[u8]) -> Vec<u8> {
        let mut forwarded = Vec::with_capacity(bytes.len());
        while let Some(&first) = bytes.first() {
            if self.framer.between_replies() {
                self.miscount = if first == b'>' { None } else { planned.count_reply() };
            }
            let (part, rest) = bytes.split_at(self.framer.advance(bytes));
            if self.miscount != Some(Miscount::Omit) {
                forwarded.extend_from_slice(part);
            }
            if self.miscount == Some(Miscount::Repeat) {
                self.copy.extend_from_slice(part);
            }
            if self.framer.between_replies() {
                forwarded.append(&mut self.copy);
            }
            bytes = rest;
        }
        forwarded
    }
}
