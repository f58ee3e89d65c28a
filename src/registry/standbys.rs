//! The periods of jobs for which a client has a standby.

use std::collections::BTreeSet;

use crate::sync::Mutex;

/// What two requests must share so that one can stand by for both.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Duty {
    pub(crate) job: Box<[u8]>,
    pub(crate) period: Vec<u8>,
    pub(crate) max_attempts: Option<u32>,
    pub(crate) again: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Standbys(Mutex<BTreeSet<Duty>>);

impl Standbys {
    pub(crate) fn candidate(&self, duty: Duty) -> Candidate<'_> {
        Candidate { standbys: self, duty, is_standby: false }
    }
}

/// A request that may become the standby. Dropping it frees its place.
pub(crate) struct Candidate<'a> {
    standbys: &'a Standbys,
    duty: Duty,
    is_standby: bool,
}

impl Candidate<'_> {
    /// Takes the place if it is free. Returns whether this request has it.
    pub(crate) fn claim(&mut self) -> bool {
        if !self.is_standby {
            self.is_standby = self.standbys.0.lock().insert(self.duty.clone());
        }
        self.is_standby
    }
}

impl Drop for Candidate<'_> {
    fn drop(&mut self) {
        if self.is_standby {
            self.standbys.0.lock().remove(&self.duty);
        }
    }
}
