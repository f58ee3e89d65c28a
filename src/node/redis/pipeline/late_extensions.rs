//! What was sent over earlier connections, and may be executed late: above all extensions without a script.
//!
//! A script never shortens a life, even if it is executed late. `SET … IFEQ … PX` sets the life. If a connection ends, such
//! a command may be executed after a later, longer extension, and would shorten the life again. So after an owner's first
//! unanswered extension, longer ones are not confirmed until the owner is released.

use std::collections::BTreeMap;

use crate::protocol::message::{Operation, Owner, Reply, ServerMessage, Unknown};
use crate::protocol::validity::Ttl;

/// The number of owners that are remembered. Of further ones, only the shortest life is.
const MAX_OWNERS: usize = 16_384;

/// What was left unanswered on earlier connections to one server.
#[derive(Debug, Default)]
pub(crate) struct LateExtensions {
    owners: BTreeMap<Owner, Ttl>,
    /// The shortest of those that found no room.
    of_any: Option<Ttl>,
}

impl LateExtensions {
    /// This was sent without a script and not answered before its connection ended.
    pub(crate) fn left(&mut self, operation: &Operation) {
        let Some((owner, ttl)) = life(operation) else { return };
        if self.owners.len() < MAX_OWNERS || self.owners.contains_key(&owner) {
            let shortest = self.owners.entry(owner).or_insert(ttl);
            *shortest = ttl.min(*shortest);
        } else {
            self.of_any = Some(self.of_any.map_or(ttl, |shortest| ttl.min(shortest)));
        }
    }

    /// The server has forgotten all earlier connections. It executes nothing late from now on.
    pub(crate) fn forget(&mut self) {
        self.owners.clear();
        self.of_any = None;
    }

    /// An operation is sent. A release ends the entry of its owner.
    pub(crate) fn sends(&mut self, operation: &Operation) {
        if operation.releases()
            && let Some(owner) = operation.owner()
        {
            self.owners.remove(&owner);
        }
    }

    /// What an answer is worth to an operation that lengthens lives.
    pub(crate) fn weigh(&self, operation: &Operation, reply: Reply) -> Reply {
        let (Some((owner, ttl)), Reply::Granted) = (life(operation), &reply) else { return reply };
        let shortest = self.owners.get(&owner).copied().into_iter().chain(self.of_any).min();
        if shortest.is_some_and(|shortest| shortest < ttl) {
            let why: ServerMessage =
                "extended, but an earlier extension by less may still be under way".into();
            return Reply::Unknown(Unknown::Error(why));
        }
        reply
    }
}

fn life(operation: &Operation) -> Option<(Owner, Ttl)> {
    match operation {
        Operation::Extend { owner, ttl, .. } | Operation::Claim { owner, ttl, .. } => Some((*owner, *ttl)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::message::Key;
    use crate::protocol::validity::Drift;

    fn extend(byte: u8, seconds: u64) -> Operation {
        let ttl = Ttl::new(Duration::from_secs(seconds), Drift::default(), Duration::from_secs(100)).unwrap();
        Operation::Extend { key: Key::new(&b"k"[..]), owner: Owner::from_bytes([byte; 16]), ttl, carry: None }
    }

    fn is_granted(late: &LateExtensions, operation: &Operation) -> bool {
        late.weigh(operation, Reply::Granted) == Reply::Granted
    }

    /// A longer extension does not count while a shorter one of the same owner may come late; one by as much or less does.
    #[test]
    fn a_longer_extension_does_not_count_while_a_shorter_may_arrive() {
        let mut late = LateExtensions::default();
        late.left(&extend(1, 10));
        late.left(&extend(1, 20));
        assert!(is_granted(&late, &extend(1, 10)) && is_granted(&late, &extend(1, 5)));
        assert!(!is_granted(&late, &extend(1, 11)) && is_granted(&late, &extend(2, 60)));
        assert_eq!(late.weigh(&extend(1, 60), Reply::Absent), Reply::Absent);

        let (key, owner) = (Key::new(&b"k"[..]), Owner::from_bytes([1; 16]));
        late.sends(&Operation::Release { key, owner, asks: false });
        assert!(is_granted(&late, &extend(1, 60)));
    }

    /// Nothing is held against an extension once the server has forgotten the connections of earlier ones.
    #[test]
    fn extensions_on_connections_closed_by_the_server_are_discarded() {
        let mut late = LateExtensions::default();
        late.left(&extend(1, 10));
        assert!(!is_granted(&late, &extend(1, 11)));
        late.forget();
        assert!(is_granted(&late, &extend(1, 11)));
    }

    /// What finds no room is remembered all the same.
    #[test]
    fn extensions_beyond_the_capacity_are_merged() {
        let mut late = LateExtensions::default();
        for number in 0..=MAX_OWNERS {
            let Operation::Extend { key, ttl, .. } = extend(0, 10) else { panic!() };
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&(number as u64).to_be_bytes());
            late.left(&Operation::Extend { key, owner: Owner::from_bytes(bytes), ttl, carry: None });
        }
        assert!(is_granted(&late, &extend(9, 10)) && !is_granted(&late, &extend(9, 11)));
    }
}
