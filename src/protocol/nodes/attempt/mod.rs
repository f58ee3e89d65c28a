//! One attempt to connect to a node: what to look up, which address to open with which login, and
//! when to give up.
//!
//! The driver performs [`Attempt::step`]. Beside it, it waits for the resolver if
//! [`Attempt::awaits_resolver`], and for [`Attempt::poll_timeout`]. The first result cancels the
//! others, and goes to [`Attempt::handle`]. All times count from the attempt's start.
//!
//! Two rules keep strangers out:
//!
//! - Nothing counts from a server that neither the resolver nor its run ID vouches for, not even
//!   its errors.
//! - No login goes to an address that the resolver has disowned, or that the client has left on
//!   purpose.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::last_address::{LastAddresses, Sighting, lookup_wait};
use super::reconnect::Failed;
use super::restart::Id;
use crate::protocol::lock::message::{NodeFault, ServerMessage};

/// How many servers one attempt tries, following `MOVED` errors or a newly announced primary.
const MAX_SERVERS: usize = 5;

/// What the earlier attempts for one node have shown.
#[derive(Clone, Debug, Default)]
pub struct Past {
    pub last: LastAddresses<SocketAddr>,
    /// The host and port of the last connection. `None` before the first one, and for a seed, which
    /// has only one name.
    pub name: Option<Arc<str>>,
    /// Whether a server has closed a connection during the handshake.
    was_dropped: bool,
    /// Whether a server has refused the login of the last connection too.
    is_old_login_refused: bool,
    /// An error of `HELLO` that RESP2 got as well. If it recurs, RESP2 is not tried again.
    not_about_hello: Option<ServerMessage>,
}

/// Where the server is that the node's address or its seeds have named.
#[derive(Clone, Debug)]
pub enum Location {
    /// It is at these IP addresses, or at a Unix socket if there are none.
    Known(Vec<SocketAddr>),
    /// Its name does not resolve, but this process has replied as a seed at its last addresses.
    Remembered(Vec<SocketAddr>, Id),
    /// Its name must be looked up. An earlier attempt may have left that lookup running.
    Unknown { is_lookup_running: bool },
}

/// What the driver must do now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Name the destination. For a group, ask its seeds.
    Find,
    /// Only wait for the resolver.
    LookUp,
    /// Connect to the [`Target`] and log in. If it requires a run ID, read that, and send nothing
    /// else.
    Dial,
    /// Run the handshake on the open connection. It writes to the server, and records its replies.
    Greet,
}

/// Where and how to connect.
#[derive(Clone, Debug, Default)]
pub struct Target {
    pub addresses: Vec<SocketAddr>,
    /// The server must be one of these processes. Empty if the resolver, the seeds or the user have
    /// given the addresses.
    pub required_runs: Vec<Id>,
    /// Why RESP2 is used in place of RESP3, if it is.
    pub hello_error: Option<ServerMessage>,
    /// Why the connection does without wake-ups, if it does.
    pub wakeup_error: Option<ServerMessage>,
}

#[derive(Clone, Debug)]
pub enum Event {
    /// The destination's host and port, and where that is.
    Found(Arc<str>, Location),
    /// The destination or the seeds point to another primary, which [`Step::Find`] will name.
    Replaced,
    Resolved(Vec<SocketAddr>),
    /// The resolver has answered that the name has no address.
    NoSuchName(Failed),
    LookupFailed(Failed),
    /// The server has accepted the login. If the target requires a run ID, that is not enough, and
    /// the server is refused.
    Opened,
    /// What was found at the addresses of a target that requires a run ID.
    Sighted(Vec<(SocketAddr, Sighting)>),
    /// The connection is ready. This ends the attempt, with the address that a host name has led to
    /// and the run ID there.
    Connected(Option<SocketAddr>, Option<Id>),
    Failed(Setback, Failed),
    /// The destination and its lookup have made no progress for this long.
    Stalled(Duration),
    Timeout,
}

/// How a step has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Setback {
    /// Nothing accepted the connection.
    Unreachable,
    /// The server closed the connection without an error.
    Dropped,
    /// The server does not know `HELLO`, or RESP3.
    NoHello,
    /// A generic error, with which a proxy may reject `HELLO`.
    MaybeNoHello,
    /// A wake-up has put the connection's replies out of step, or may have.
    NoWakeups,
    /// The server works, but cannot be this node, such as a replica or a Sentinel.
    Unusable,
    Other,
}

/// What to change before a failed step is repeated.
#[derive(Clone, Copy, Debug)]
enum Remedy {
    WithoutWakeups,
    Resp2,
    /// Nothing, since the next connection shows why the server has closed this one.
    SecondDial,
    OldLogin,
}

#[derive(Debug)]
enum Lookup {
    /// The destination's addresses are settled.
    Done,
    /// The resolver has not replied. The last address is next tried at this time, if it may be.
    Silent {
        fall_back_at: Option<Duration>,
    },
    Failed(Failed),
}

/// The state machine of one attempt. The module documentation has the driver's contract.
#[derive(Debug)]
pub struct Attempt<'a> {
    past: &'a mut Past,
    timeout: Duration,
    lookup_wait: Duration,
    has_old_login: bool,
    /// Why the newest login is not used, if it is not.
    refusal: Option<Failed>,
    /// The names of the destinations so far, ending with the present one.
    destinations: Vec<Arc<str>>,
    lookup: Lookup,
    target: Target,
    step: Step,
}

impl Target {
    /// Whether the server must show one of the required run IDs before anything from it counts.
    pub fn requires_run_id(&self) -> bool {
        !self.required_runs.is_empty()
    }

    /// Whether one of the required processes has been seen.
    pub fn is_among(&self, seen: &[(SocketAddr, Sighting)]) -> bool {
        self.required_runs
            .iter()
            .any(|run| seen.iter().any(|(_, it)| *it == Sighting::Identified(*run)))
    }
}

impl<'a> Attempt<'a> {
    /// `has_old_login` says whether the last connection's login differs from the newest one, which
    /// servers may not know yet.
    pub fn new(
        past: &'a mut Past,
        timeout: Duration,
        stall_timeout: Duration,
        has_old_login: bool,
    ) -> Self {
        Self {
            has_old_login: has_old_login && !past.is_old_login_refused,
            past,
            timeout,
            lookup_wait: lookup_wait(stall_timeout),
            refusal: None,
            destinations: Vec::new(),
            lookup: Lookup::Done,
            target: Target::default(),
            step: Step::Find,
        }
    }

    pub fn step(&self) -> Step {
        self.step
    }

    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Why the step must use the last connection's login. `None` if it must use the newest.
    pub fn refusal(&self) -> Option<&Failed> {
        self.refusal.as_ref()
    }

    /// The lookups go on while a last address is tried, or a silent one would delay a failover by
    /// DNS.
    pub fn awaits_resolver(&self) -> bool {
        matches!(self.step, Step::LookUp | Step::Dial) && !matches!(self.lookup, Lookup::Done)
    }

    pub fn poll_timeout(&self) -> Duration {
        match self.lookup {
            Lookup::Silent { fall_back_at: Some(at) } if self.step == Step::LookUp => {
                at.min(self.timeout)
            }
            _ => self.timeout,
        }
    }

    /// Chooses the next step. An error ends the attempt.
    pub fn handle(&mut self, event: Event, now: Duration) -> Result<(), Failed> {
        self.step = match event {
            Event::Found(name, location) => self.turn_to(name, location, now)?,
            Event::Replaced => Step::Find,
            Event::Resolved(addresses) => {
                self.handle_answer(&addresses);
                // A refusal at the last address may have been a stranger's.
                self.refusal.take_if(|_| self.target.requires_run_id());
                self.dial(addresses, Vec::new())
            }
            Event::NoSuchName(failed) => {
                self.handle_answer(&[]);
                return Err(failed);
            }
            Event::LookupFailed(failed) => {
                let Lookup::Silent { fall_back_at: Some(_) } = self.lookup else {
                    return Err(failed);
                };
                self.lookup = Lookup::Failed(failed);
                self.fall_back()
            }
            Event::Opened if self.target.requires_run_id() => {
                self.leave_last_address(false, now)?
            }
            Event::Opened => Step::Greet,
            Event::Sighted(sightings) => self.handle_sightings(&sightings, now)?,
            Event::Connected(address, run) => {
                *self.past = Past { name: self.destinations.pop(), ..Past::default() };
                address
                    .into_iter()
                    .for_each(|address| self.past.last.handle_connected(address, run));
                self.step
            }
            Event::Failed(setback, failed) => self.retry(setback, failed, now)?,
            Event::Stalled(limit) => return Err(self.timed_out(limit)),
            Event::Timeout if now >= self.timeout => return Err(self.timed_out(self.timeout)),
            Event::Timeout => self.fall_back(),
        };
        Ok(())
    }

    fn turn_to(
        &mut self,
        name: Arc<str>,
        location: Location,
        now: Duration,
    ) -> Result<Step, Failed> {
        if self.destinations.len() == MAX_SERVERS {
            let tried = self.destinations.join(" → ");
            let reason = format!("redirect loop: the servers disagree on the primary ({tried})");
            return Err(Failed::away(reason));
        }

        // Only the seeds' own refusal still counts. The session must be able to ask them with its
        // login.
        let is_first = self.destinations.is_empty();
        self.refusal
            .take_if(|refusal| !is_first || refusal.reason.fault() != NodeFault::LoginRefused);
        self.destinations.push(name);
        self.lookup = Lookup::Done;

        match location {
            Location::Known(addresses) => Ok(self.dial(addresses, Vec::new())),
            Location::Remembered(_, run) if self.past.last.has_left(run) => {
                Err(Failed::unresolved("the client has left the server at its last address"))
            }
            Location::Remembered(addresses, run) => Ok(self.dial(addresses, vec![run])),
            Location::Unknown { is_lookup_running } => {
                // An earlier attempt's lookup has had its time.
                let wait = if is_lookup_running { Duration::ZERO } else { self.lookup_wait };
                let may_fall_back = self.has_last_name() && !self.past.last.is_empty();
                self.lookup = Lookup::Silent { fall_back_at: may_fall_back.then_some(now + wait) };
                Ok(Step::LookUp)
            }
        }
    }

    /// Whether the last addresses are those of the destination.
    fn has_last_name(&self) -> bool {
        self.past.name.is_none() || self.past.name.as_ref() == self.destinations.last()
    }

    fn handle_answer(&mut self, addresses: &[SocketAddr]) {
        self.lookup = Lookup::Done;
        if self.has_last_name() {
            self.past.last.handle_answer(addresses);
        }
    }

    fn dial(&mut self, addresses: Vec<SocketAddr>, required_runs: Vec<Id>) -> Step {
        self.target = Target { addresses, required_runs, ..Target::default() };
        Step::Dial
    }

    fn fall_back(&mut self) -> Step {
        let last = &self.past.last;
        self.dial(
            last.addresses().collect(),
            last.addresses().filter_map(|it| last.run_at(it)).collect(),
        )
    }

    fn handle_sightings(
        &mut self,
        seen: &[(SocketAddr, Sighting)],
        now: Duration,
    ) -> Result<Step, Failed> {
        for &(address, sighting) in seen {
            self.past.last.handle_sighting(address, sighting);
        }
        if self.target.is_among(seen) {
            return Ok(Step::Greet);
        }
        self.leave_last_address(
            seen.iter().all(|(_, sighting)| *sighting == Sighting::Unreachable),
            now,
        )
    }

    /// Goes back to the resolver. An unreachable address is tried again, since that puts no load on
    /// any server.
    fn leave_last_address(&mut self, is_unreachable: bool, now: Duration) -> Result<Step, Failed> {
        let retry_at = is_unreachable.then_some(now + self.lookup_wait);
        match &mut self.lookup {
            Lookup::Silent { fall_back_at } => *fall_back_at = retry_at,
            Lookup::Failed(failed) => return Err(failed.clone()),
            Lookup::Done => {
                return Err(Failed::unresolved("the server was not found at its last address"));
            }
        }
        Ok(Step::LookUp)
    }

    /// Tries again with fewer features or the old login, if that can help.
    fn retry(&mut self, setback: Setback, failed: Failed, now: Duration) -> Result<Step, Failed> {
        let Some(remedy) = self.remedy(setback, &failed.reason) else {
            if self.step == Step::Dial && self.target.requires_run_id() {
                return self.leave_last_address(setback == Setback::Unreachable, now);
            }
            return Err(self.give_up(setback, failed));
        };
        match remedy {
            Remedy::WithoutWakeups => self.target.wakeup_error = Some(failed.reason),
            Remedy::Resp2 => self.target.hello_error = Some(failed.reason),
            Remedy::SecondDial => self.past.was_dropped = true,
            Remedy::OldLogin => {
                self.refusal = Some(failed);
                self.target.hello_error = None;
            }
        }
        Ok(if self.step == Step::Find { Step::Find } else { Step::Dial })
    }

    fn remedy(&self, setback: Setback, reason: &ServerMessage) -> Option<Remedy> {
        let may_downgrade = self.step == Step::Dial && self.target.hello_error.is_none();
        let may_be_about_hello = self.past.not_about_hello.as_ref() != Some(reason);
        // A server that shuts down closes a connection just as a TLS port does, but it refuses the
        // next one.
        let may_be_shutting_down = self.past.name.is_none() && !self.past.was_dropped;
        let for_setback = match setback {
            Setback::NoWakeups => Some(Remedy::WithoutWakeups),
            Setback::NoHello => may_downgrade.then_some(Remedy::Resp2),
            Setback::MaybeNoHello => (may_downgrade && may_be_about_hello).then_some(Remedy::Resp2),
            Setback::Dropped => may_be_shutting_down.then_some(Remedy::SecondDial),
            Setback::Unreachable | Setback::Unusable | Setback::Other => None,
        };

        // The login is doubted last, because a server that lacks `HELLO` may reply to it with
        // `NOAUTH`.
        if for_setback.is_some() {
            return for_setback;
        }
        // A seed's refusal at its last address is reported as the failure of its lookup.
        let may_be_refused = matches!(
            reason.fault(),
            NodeFault::LoginRefused | NodeFault::Unresolved | NodeFault::LookupTimeout
        );
        (may_be_refused && self.has_old_login && self.refusal.is_none()).then_some(Remedy::OldLogin)
    }

    /// Records what later attempts need not repeat, and returns the attempt's error.
    fn give_up(&mut self, setback: Setback, failed: Failed) -> Failed {
        if setback == Setback::Unusable {
            self.past.last.handle_left();
        }
        if let Some(hello_error) = self.target.hello_error.take() {
            self.past.not_about_hello = (hello_error == failed.reason).then_some(hello_error);
        }
        // If the old login is refused, the cause is what the newest one has met.
        if failed.reason.fault() == NodeFault::LoginRefused
            && let Some(first) = self.refusal.take()
        {
            self.past.is_old_login_refused = true;
            return first;
        }
        failed
    }

    fn timed_out(&self, limit: Duration) -> Failed {
        let (fault, hint) = match self.lookup {
            _ if !self.awaits_resolver() => (NodeFault::Timeout, ""),
            Lookup::Failed(_) => (
                NodeFault::Unresolved,
                " (the name lookup has failed, and the last address does not reply)",
            ),
            _ => (NodeFault::LookupTimeout, " (the name lookup has not returned)"),
        };
        Failed::away(format!("no connection within {limit:?}{hint}")).with_fault(fault)
    }
}
