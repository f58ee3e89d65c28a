//! Whether a server may be reached at its last address while its host name does not resolve.
//!
//! An address alone proves nothing, since it may have been given to another server. The server's
//! run ID does: a new connection to the same process is no riskier than one that never broke.

use std::time::Duration;

use super::restart::Id;

/// How long the resolver has before the last address is tried as well. A healthy one takes a few
/// milliseconds, whereas the C library repeats a lost query only after 5 s.
const MAX_LOOKUP_WAIT: Duration = Duration::from_millis(250);

/// How long to wait for the resolver alone, if the connection attempt fails after `timeout`.
pub fn lookup_wait(timeout: Duration) -> Duration {
    (timeout / 4).min(MAX_LOOKUP_WAIT)
}

/// What the client found at a last address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sighting {
    /// Nothing accepted the connection. Trying again puts no load on any server.
    Unreachable,
    /// Something accepted the connection, but did not tell its run ID.
    Unidentified,
    Identified(Id),
}

/// The servers behind one host name that may be reached without the resolver. `A` is a network
/// address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LastAddresses<A> {
    runs: Vec<(A, Id)>,
    /// The processes that the client has left on purpose.
    left: Vec<Id>,
}

impl<A> Default for LastAddresses<A> {
    fn default() -> Self {
        Self { runs: Vec::new(), left: Vec::new() }
    }
}

impl<A: Copy + PartialEq> LastAddresses<A> {
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub fn addresses(&self) -> impl Iterator<Item = A> {
        self.runs.iter().map(|(address, _)| *address)
    }

    /// The run ID that a connection to `address` must find.
    pub fn run_at(&self, address: A) -> Option<Id> {
        self.runs.iter().find(|(known, _)| *known == address).map(|(_, run)| *run)
    }

    /// Records the server that the name has led to. One that hides its run ID could not be
    /// recognised, so it is not kept.
    pub fn handle_connected(&mut self, address: A, run: Option<Id>) {
        self.forget(address);
        self.runs.extend(run.map(|run| (address, run)));
    }

    /// Records the resolver's answer, which outranks all that the client remembers.
    pub fn handle_answer(&mut self, addresses: &[A]) {
        self.runs.retain(|(address, _)| addresses.contains(address));
    }

    /// Records that the client has left the server on purpose. Only the name can lead to its
    /// successor.
    pub fn handle_left(&mut self) {
        self.left.extend(self.runs.drain(..).map(|(_, run)| run));
    }

    /// Whether the client has left this process on purpose. It may still serve as a seed at its
    /// last address, but not as the node.
    pub fn has_left(&self, run: Id) -> bool {
        self.left.contains(&run)
    }

    /// Forgets `address` if another process is there, so that a stranger is not sent the login
    /// again and again.
    pub fn handle_sighting(&mut self, address: A, sighting: Sighting) {
        if matches!(sighting, Sighting::Identified(run) if self.run_at(address) != Some(run)) {
            self.forget(address);
        }
    }

    fn forget(&mut self, address: A) {
        self.runs.retain(|(known, _)| *known != address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::ms;

    fn process(name: &str) -> Sighting {
        Sighting::Identified(Id::of(name.as_bytes()))
    }

    impl LastAddresses<char> {
        /// Records the sighting, and returns whether it shows the run ID that is required there
        /// afterwards.
        fn recognises(&mut self, address: char, sighting: Sighting) -> bool {
            self.handle_sighting(address, sighting);
            self.run_at(address).map(Sighting::Identified) == Some(sighting)
        }
    }

    /// The process "ours" is at the address `a`.
    fn connected() -> LastAddresses<char> {
        let mut last = LastAddresses::default();
        last.handle_connected('a', Some(Id::of(b"ours")));
        last
    }

    #[test]
    fn only_the_same_process_at_the_same_address_may_be_used() {
        assert!(connected().recognises('a', process("ours")));
        assert!(!connected().recognises('b', process("ours")));
        for sighting in [process("another"), Sighting::Unidentified, Sighting::Unreachable] {
            assert!(!connected().recognises('a', sighting), "{sighting:?}");
        }
    }

    #[test]
    fn an_address_is_tried_again_until_another_process_has_it() {
        let mut last = connected();
        last.handle_sighting('a', Sighting::Unreachable);
        last.handle_sighting('a', Sighting::Unidentified);
        assert!(last.recognises('a', process("ours")));

        last.handle_sighting('a', process("another"));
        assert!(last.is_empty());
        assert!(!last.recognises('a', process("another")));
    }

    #[test]
    fn a_connection_by_name_replaces_what_is_known_of_its_address() {
        let mut last = connected();
        last.handle_connected('a', Some(Id::of(b"restarted")));
        assert!(last.recognises('a', process("restarted")));

        last.handle_connected('a', None);
        assert!(last.is_empty(), "it hides its run ID");
    }

    #[test]
    fn an_answer_removes_the_addresses_that_it_lacks() {
        let mut last = connected();
        last.handle_connected('b', Some(Id::of(b"second")));

        last.handle_answer(&['b', 'c']);

        assert_eq!(Vec::from_iter(last.addresses()), ['b']);
    }

    #[test]
    fn a_server_that_was_left_on_purpose_is_not_used_again() {
        let mut last = connected();
        assert!(!last.has_left(Id::of(b"ours")));

        last.handle_left();

        assert!(last.has_left(Id::of(b"ours")) && !last.has_left(Id::of(b"another")));
        assert!(!last.recognises('a', process("ours")));
    }

    #[test]
    fn the_wait_for_the_resolver_leaves_time_to_connect() {
        assert_eq!([ms(200), ms(2_000), ms(60_000)].map(lookup_wait), [ms(50), ms(250), ms(250)]);
    }
}
