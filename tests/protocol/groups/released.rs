//! Rule G3 as release 0.1.1 has it. Its clients share the term record with today's.

use redquorum::protocol::nodes::group::{Reading, Request, Term};
use redquorum::protocol::nodes::restart::Id;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Released {
    #[default]
    Read,
    Verify {
        history: Id,
        links: u64,
        acks: u64,
    },
    Record(Term),
}

pub enum Outcome {
    /// With the term that the record has.
    Confirmed(Term),
    Again,
    Failed,
}

impl Released {
    pub fn request(self, confirm: u64) -> Request {
        let read = Request { record: None, lists_links: false, acks: confirm };
        match self {
            Self::Read => read,
            Self::Verify { acks, .. } => Request { acks, ..read },
            Self::Record(term) => Request { record: Some(term), ..read },
        }
    }

    pub fn handle_reading(&mut self, reading: &Reading, confirm: u64) -> Outcome {
        let step = std::mem::take(self);
        let Reading { acks, replicas, counters, time, .. } = *reading;
        if replicas > 2 * confirm || acks < confirm {
            return Outcome::Failed;
        }
        let history = counters.history;
        let links = counters.links();
        let new_term = Term { history, links, since: time, verified: None };
        let is_current = |term: &Term| {
            term.history == history && term.since <= time && term.links <= counters.syncs
        };
        *self = match reading.record.filter(is_current) {
            None => Self::Record(new_term),
            Some(term) if links <= term.links => return Outcome::Confirmed(term),
            Some(term) => {
                let needed = confirm + links - term.links;
                match matches!(step, Self::Verify { history: h, links: l, .. } if (h, l) == (history, links))
                {
                    true if acks >= needed => Self::Record(Term { since: term.since, ..new_term }),
                    false if replicas >= needed => Self::Verify { history, links, acks: needed },
                    _ => Self::Record(new_term),
                }
            }
        };
        Outcome::Again
    }
}
