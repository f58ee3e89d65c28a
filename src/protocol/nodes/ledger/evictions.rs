//! Decides how a client protects locks on a server that can evict keys.
//!
//! A server counts an eviction in the step that deletes the key, and a `SET NX` can evict the very
//! lock that it then gets. So whatever protects a grant must follow it in the same write. No
//! threshold of free memory would be safe, and notifications come too late.
//!
//! 1. Until the server's first eviction, a grant counts if the count behind it is 0, and a grant or
//!    an extension only if no ledger of this run has begun.
//! 2. From then on the client keeps the ledger, until that run of the server ends.
//!    Turning eviction off does not bring an evicted lock back.
//! 3. No grant counts until the ledger is one restart delay old.
//! 4. No restart is durable if the last run could evict, had evicted, or had a ledger.
//! 5. Where the ledger's script cannot run, each eviction starts the restart delay. Clients
//!    date the count on the server, so that a new one need not wait for an eviction of long ago.

use std::time::Duration;

use super::delay::{EvictionDelay, Loss};
use super::script::Birth;
use crate::protocol::lock::Instant;

/// What follows a write, to protect it against evictions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum EvictionCheck {
    #[default]
    None,
    /// Reads whether a ledger of this run has begun.
    Birth,
    /// Reads `evicted_keys`.
    Count,
    BirthAndCount,
    /// Updates the ledger.
    Ledger,
}

impl EvictionCheck {
    pub fn reads_count(self) -> bool {
        matches!(self, Self::Count | Self::BirthAndCount)
    }

    pub fn reads_birth(self) -> bool {
        matches!(self, Self::Birth | Self::BirthAndCount)
    }

    /// Whether this check does all that `needed` does.
    pub fn includes(self, needed: Self) -> bool {
        match needed {
            Self::None => true,
            Self::Birth => self.reads_birth(),
            Self::Count => self.reads_count(),
            Self::BirthAndCount | Self::Ledger => self == needed,
        }
    }
}

/// What a client has learnt about a server's evictions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EvictionNews {
    /// `evicted_keys`, or `None` if a server that used to report it has not.
    Count(Option<u64>),
    /// A ledger of this run exists.
    Ledger,
    /// The same, with its birth.
    Born(Birth),
    /// The ledger's script has run, and returned this birth.
    ScriptRan(Birth),
    /// The server refuses the script for good: not for lack of memory, or while it is busy.
    ScriptRefused(Option<DatedCount>),
}

/// A value that `evicted_keys` had so long ago in this run, by the record of some client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DatedCount {
    pub count: u64,
    pub age: Duration,
}

/// A server's `maxmemory-policy` and `maxmemory`, as far as it shows them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EvictionSettings {
    /// Whether the policy is another than `noeviction`.
    has_evicting_policy: Option<bool>,
    is_unlimited: bool,
}

impl EvictionSettings {
    pub fn new(policy: Option<&str>, max_memory: Option<u64>) -> Self {
        Self {
            has_evicting_policy: policy.map(|policy| policy != "noeviction"),
            is_unlimited: max_memory == Some(0),
        }
    }

    /// Whether the settings that the server shows let it evict keys.
    pub fn can_evict(self) -> bool {
        self.has_evicting_policy == Some(true) && !self.is_unlimited
    }

    /// Whether the server can evict keys, or hides the settings that would rule it out.
    pub fn may_evict(self) -> bool {
        self.has_evicting_policy != Some(false) && !self.is_unlimited
    }

    /// Under an evicting policy, a limit that is set between two probes evicts at once.
    fn need_watching(self) -> bool {
        self.may_evict() || self.has_evicting_policy == Some(true)
    }
}

/// What a client knows of one node's evictions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Evictions {
    /// `None` until a probe has read them.
    settings: Option<EvictionSettings>,
    are_reported: bool,
    run: RunEvictions,
    delay: EvictionDelay,
}

/// The part that ends with the server's process.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct RunEvictions {
    /// The count at the last reading.
    count: u64,
    /// Whether it has evicted a key, or has a ledger.
    have_begun: bool,
    /// When its ledger was born, by its own clock.
    birth: Option<u64>,
    has_lost_ledger: bool,
    refuses_script: bool,
}

impl Evictions {
    /// What must follow a write that may grant.
    pub fn check(&self) -> EvictionCheck {
        let is_watched =
            self.are_reported && self.settings.is_some_and(EvictionSettings::need_watching);
        if self.run.refuses_script {
            if is_watched { EvictionCheck::Count } else { EvictionCheck::None }
        } else if self.run.have_begun {
            EvictionCheck::Ledger
        } else if is_watched {
            EvictionCheck::BirthAndCount
        } else {
            EvictionCheck::None
        }
    }

    /// Whether this run of the server has evicted a key or has a ledger. Each probe must then try
    /// the script, which also keeps the ledger recently used.
    pub fn have_begun(&self) -> bool {
        self.run.have_begun
    }

    /// Whether the server has ever shown its count of evictions.
    pub fn are_reported(&self) -> bool {
        self.are_reported
    }

    /// Whether a ledger is needed, and the client knows of none.
    pub fn is_ledger_missing(&self) -> bool {
        self.run.have_begun && (self.run.birth.is_none() || self.run.refuses_script)
    }

    /// Whether the server's ledger has begun anew in this run, and still delays grants.
    pub fn has_just_lost_ledger(&self, now: Instant) -> bool {
        self.run.has_lost_ledger && self.are_delaying_grants(now)
    }

    /// Whether each eviction starts the restart delay, because the ledger's script cannot run.
    pub fn is_script_refused(&self) -> bool {
        self.run.refuses_script
    }

    /// Whether evictions keep the node's grants from counting in a round that began at `started`.
    pub fn are_delaying_grants(&self, started: Instant) -> bool {
        self.delay.covers(started)
    }

    /// Until when the node counts as one that keeps evicting, so that its restart delay may never
    /// end.
    pub fn persist_until(&self) -> Instant {
        self.delay.persists_until()
    }

    pub(in crate::protocol::nodes) fn handle_settings(&mut self, settings: EvictionSettings) {
        self.settings = Some(settings);
    }

    /// Begins a new server process. Returns whether the last one may have evicted a lock, which its
    /// successor's count would hide.
    pub(in crate::protocol::nodes) fn handle_restart(&mut self) -> bool {
        std::mem::take(&mut self.run).have_begun
            || self.settings.is_some_and(EvictionSettings::may_evict)
    }

    /// Returns the loss for which a restart delay of this length is due, if there is one.
    pub(in crate::protocol::nodes) fn handle(
        &mut self,
        news: EvictionNews,
        delay: Duration,
        now: Instant,
    ) -> Option<Loss> {
        let age = match news {
            EvictionNews::Count(count) => return self.handle_count(count, delay, now),
            EvictionNews::Ledger => {
                self.run.have_begun = true;
                return None;
            }
            EvictionNews::Born(birth) => self.handle_birth(birth)?,
            // The locks that this client has taken meanwhile have no entries.
            EvictionNews::ScriptRan(birth) if self.run.refuses_script => {
                self.run.refuses_script = false;
                self.run.birth = Some(birth.at);
                Duration::ZERO
            }
            EvictionNews::ScriptRan(birth) => self.handle_birth(birth)?,
            EvictionNews::ScriptRefused(_) if self.run.refuses_script => return None,
            // Nothing else dates the evictions so far.
            EvictionNews::ScriptRefused(dated) => {
                self.run.refuses_script = true;
                let unchanged = dated.filter(|dated| dated.count == self.run.count);
                unchanged.map_or(Duration::ZERO, |dated| dated.age)
            }
        };
        Some(self.delay.handle_loss(age, delay, now))
    }

    /// The ledger's age, if it is another than before.
    fn handle_birth(&mut self, birth: Birth) -> Option<Duration> {
        self.run.have_begun = true;
        let earlier = self.run.birth.replace(birth.at);
        self.run.has_lost_ledger |= earlier.is_some_and(|at| at != birth.at);
        (earlier != Some(birth.at)).then_some(birth.age)
    }

    /// Without the script, a count that has fallen was reset, and like a hidden one may conceal an
    /// eviction.
    fn handle_count(&mut self, count: Option<u64>, delay: Duration, now: Instant) -> Option<Loss> {
        self.are_reported |= count.is_some();
        let has_changed = count != Some(self.run.count);
        self.run.count = count.unwrap_or(self.run.count);
        self.run.have_begun |= self.run.count > 0;
        if !has_changed || !self.run.refuses_script {
            return None;
        }
        self.delay.handle_eviction(delay, now)
    }
}
