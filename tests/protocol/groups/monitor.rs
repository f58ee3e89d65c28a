//! The confirmations of one connection: the shipped `Confirmer`, and the bugs that are injected
//! around it. The model checker and the main simulation both use it.

use std::time::Duration;

use redquorum::protocol::lock::{Drift, Instant, Quorum};
use redquorum::protocol::nodes::group::{
    Confirmation, Confirmer, Outcome, Reading, Request, Step, Term, predecessor_wait,
};
use redquorum::protocol::nodes::restart::RestartDelay;

/// A mistake in the use of the protocol, which must lead to two holders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    NoConfirmation,
    ConfirmationCountedFromReply,
    ConfirmationCheckedAtRoundStart,
    DelayWithoutConfirmationValidity,
    EarlyExtension,
    TermWithoutLinks,
    ConfirmTakenFromServer,
    /// Keeps the term's date after a replica reconnects, if the client's previous confirmation is
    /// still running.
    TermKeptWhileConfirmed,
    /// Applies the single node's wait for extensions in a quorum.
    EarlyExtensionInQuorum,
    OneAckSuffices,
    /// Keeps the term's date if enough replicas are listed.
    NoVerification,
    VerificationAlwaysPasses,
    /// Takes the oldest links for those that acknowledged.
    OldestLinkAcknowledged,
    /// Takes a link that was made after the record for a verified one.
    EveryLinkVerified,
    /// Keeps the term's date after a partial synchronisation, even if the replica has restarted.
    RestartIgnored,
    /// Keeps the term's date after a full synchronisation, if the replica has not restarted.
    FullSyncIgnored,
    /// Asks for `confirm` acknowledgements, however many replicas are listed.
    SurplusIgnored,
}

/// The deployment.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// In each group.
    pub servers: usize,
    pub confirm: u8,
    pub keeps_dead_links: bool,
    /// Whether clients may list links and ask replicas.
    pub has_permissions: bool,
}

impl Setup {
    pub const THREE: Self =
        Self { servers: 3, confirm: 1, keeps_dead_links: false, has_permissions: true };
    pub const FIVE: Self = Self { servers: 5, confirm: 2, ..Self::THREE };
}

#[derive(Clone, Debug)]
pub struct Monitor {
    pub confirmer: Confirmer,
    pub confirmation: Confirmation,
    setup: Setup,
    drift: Drift,
    bug: Option<Bug>,
}

impl Monitor {
    pub fn new(setup: Setup, quorum: Quorum, delay: RestartDelay, bug: Option<Bug>) -> Self {
        let alone = Quorum::of(1).filter(|_| bug == Some(Bug::EarlyExtensionInQuorum));
        let confirm = if bug == Some(Bug::OneAckSuffices) { 1 } else { setup.confirm };
        Self {
            confirmer: Confirmer::new(confirm, alone.unwrap_or(quorum), Some(delay)),
            confirmation: Confirmation::default(),
            setup,
            drift: delay.drift(),
            bug,
        }
    }

    pub fn request(&self) -> Request {
        self.confirmer.request()
    }

    /// Abandons the confirmation in progress, if there is one.
    pub fn reset(&mut self) {
        self.confirmer.reset();
    }

    /// Returns whether the primary is confirmed, or `None` if another round trip is needed.
    /// `uptimes` asks the replicas.
    pub fn handle_reading(
        &mut self,
        mut reading: Reading,
        uptimes: impl FnOnce() -> Vec<Duration>,
    ) -> Option<bool> {
        reading.links = reading.links.filter(|_| self.setup.has_permissions);
        self.inject(&mut reading);
        let confirmation = match self.confirmer.handle_reading(&reading) {
            Outcome::Confirmed(confirmation) => confirmation,
            Outcome::Failed(_) => return Some(false),
            Outcome::Again => return None,
            Outcome::AskReplicas => {
                self.confirmer.handle_uptimes(match self.bug {
                    _ if !self.setup.has_permissions => Vec::new(),
                    Some(Bug::RestartIgnored) => vec![Duration::MAX; 2],
                    _ => uptimes(),
                });
                return None;
            }
        };
        self.confirmation = match self.bug {
            Some(Bug::EarlyExtension) => {
                Confirmation { extends_from: Instant::default(), ..confirmation }
            }
            Some(Bug::DelayWithoutConfirmationValidity) => Confirmation {
                grants_from: confirmation.grants_from.before(predecessor_wait(self.drift)),
                ..confirmation
            },
            _ => confirmation,
        };
        Some(true)
    }

    /// Falsifies a reading, so that the shipped `Confirmer` decides as one with the bug would.
    fn inject(&self, reading: &mut Reading) {
        let confirm = u64::from(self.setup.confirm);
        let is_verifying = matches!(self.confirmer.progress().0, Step::Verify { .. });
        let Reading { counters, replicas, .. } = *reading;
        let without_new_links = reading.record.map(|term| Term { links: counters.syncs, ..term });
        let has_enough_listed =
            reading.record.is_some_and(|term| replicas + term.links >= confirm + counters.syncs);
        let verified = reading.record.as_mut().and_then(|term| term.verified.as_mut());
        match (self.bug, verified) {
            (Some(Bug::NoConfirmation), _) => reading.acks = self.confirmer.request().acks,
            (Some(Bug::ConfirmTakenFromServer), _) if replicas == 0 => reading.acks = confirm,
            (Some(Bug::ConfirmationCountedFromReply), _) => reading.sent = reading.received,
            (Some(Bug::TermWithoutLinks), _) => reading.record = without_new_links,
            (Some(Bug::TermKeptWhileConfirmed), _)
                if reading.received < self.confirmation.until =>
            {
                reading.record = without_new_links;
            }
            (Some(Bug::NoVerification), _) if has_enough_listed => {
                reading.record = without_new_links
            }
            (Some(Bug::VerificationAlwaysPasses), _) if is_verifying && reading.acks >= confirm => {
                reading.acks = self.confirmer.request().acks;
            }
            (Some(Bug::OldestLinkAcknowledged), _) => {
                reading.links.iter_mut().for_each(|links| links.truncate(reading.acks as usize));
            }
            (Some(Bug::EveryLinkVerified), Some(verified)) => verified.newest_link = u64::MAX,
            (Some(Bug::FullSyncIgnored), Some(verified)) => {
                verified.full_syncs = counters.full_syncs
            }
            (Some(Bug::SurplusIgnored), _) => reading.replicas = replicas.min(2 * confirm),
            _ => {}
        }
        if self.bug == Some(Bug::OneAckSuffices) {
            reading.replicas = replicas.min(2);
        }
    }
}
