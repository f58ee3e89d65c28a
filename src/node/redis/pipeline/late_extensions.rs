//! Tracks unanswered scriptless extensions from earlier connections, which the server may still
//! execute.
//!
//! The extension script never shortens a TTL, but `SET … IFEQ … PX` overwrites it. If such a
//! command from a dead connection runs after a newer, longer extension, it shortens the TTL again.
//! So while an owner has one outstanding, its longer extensions are reported as unknown.

use std::collections::HashMap;

use crate::protocol::lock::Ttl;
use crate::protocol::lock::message::{Operation, Owner, Reply, ServerMessage, Unknown};

/// The maximum number of owners tracked individually. Beyond that, one shortest TTL applies to all
/// owners.
const MAX_OWNERS: usize = 16_384;

/// For each owner, the shortest TTL that an unanswered extension may still set on one server.
#[derive(Debug, Default)]
pub(crate) struct LateExtensions {
    owners: HashMap<Owner, Ttl>,
    /// The shortest TTL among the extensions that did not fit in `owners`.
    overflow: Option<Ttl>,
}

impl LateExtensions {
    /// Records a scriptless extension whose connection ended before its reply.
    pub(crate) fn add_unanswered(&mut self, operation: &Operation) {
        let Some((owner, ttl)) = owner_and_ttl(operation) else { return };
        if self.owners.len() < MAX_OWNERS || self.owners.contains_key(&owner) {
            let shortest = self.owners.entry(owner).or_insert(ttl);
            *shortest = ttl.min(*shortest);
        } else {
            self.overflow = Some(self.overflow.map_or(ttl, |shortest| ttl.min(shortest)));
        }
    }

    /// Call once the server has closed all earlier connections, so that nothing can run late.
    pub(crate) fn forget(&mut self) {
        self.owners.clear();
        self.overflow = None;
    }

    /// Call for each operation that is sent. A release removes its owner's entry.
    pub(crate) fn handle_send(&mut self, operation: &Operation) {
        if !self.owners.is_empty()
            && operation.releases()
            && let Some(owner) = operation.owner()
        {
            self.owners.remove(&owner);
        }
    }

    /// Downgrades a granted extension or claim to "unknown" if a shorter one may still overwrite
    /// it.
    pub(crate) fn qualify(&self, operation: &Operation, reply: Reply) -> Reply {
        let (Some((owner, ttl)), Reply::Granted) = (owner_and_ttl(operation), &reply) else {
            return reply;
        };
        let shortest = self.owners.get(&owner).copied().into_iter().chain(self.overflow).min();
        if shortest.is_some_and(|shortest| shortest < ttl) {
            let why: ServerMessage =
                "extended, but an earlier extension by less may still be under way".into();
            return Reply::Unknown(Unknown::Error(why));
        }
        reply
    }
}

fn owner_and_ttl(operation: &Operation) -> Option<(Owner, Ttl)> {
    match operation {
        Operation::Extend { owner, ttl, .. } | Operation::Claim { owner, ttl, .. } => {
            Some((*owner, *ttl))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::lock::Drift;
    use crate::protocol::lock::message::Key;

    fn extend(byte: u8, seconds: u64) -> Operation {
        let ttl =
            Ttl::new(Duration::from_secs(seconds), Drift::default(), Duration::from_secs(100))
                .unwrap();
        Operation::Extend {
            key: Key::new(&b"k"[..]),
            owner: Owner::from_bytes([byte; 16]),
            ttl,
            carry: None,
        }
    }

    fn is_granted(late: &LateExtensions, operation: &Operation) -> bool {
        late.qualify(operation, Reply::Granted) == Reply::Granted
    }

    #[test]
    fn a_longer_extension_is_not_confirmed_while_a_shorter_one_is_in_flight() {
        let mut late = LateExtensions::default();
        late.add_unanswered(&extend(1, 10));
        late.add_unanswered(&extend(1, 20));
        assert!(is_granted(&late, &extend(1, 10)) && is_granted(&late, &extend(1, 5)));
        assert!(!is_granted(&late, &extend(1, 11)) && is_granted(&late, &extend(2, 60)));
        assert_eq!(late.qualify(&extend(1, 60), Reply::Absent), Reply::Absent);

        let key = Key::new(&b"k"[..]);
        let owner = Owner::from_bytes([1; 16]);
        late.handle_send(&Operation::Release { key, owner, asks: false });
        assert!(is_granted(&late, &extend(1, 60)));
    }

    #[test]
    fn unanswered_extensions_are_forgotten_once_the_server_closes_the_connection() {
        let mut late = LateExtensions::default();
        late.add_unanswered(&extend(1, 10));
        assert!(!is_granted(&late, &extend(1, 11)));
        late.forget();
        assert!(is_granted(&late, &extend(1, 11)));
    }

    #[test]
    fn unanswered_extensions_are_merged_when_the_table_is_full() {
        let mut late = LateExtensions::default();
        for number in 0..=MAX_OWNERS {
            let Operation::Extend { key, ttl, .. } = extend(0, 10) else { panic!() };
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&(number as u64).to_be_bytes());
            late.add_unanswered(&Operation::Extend {
                key,
                owner: Owner::from_bytes(bytes),
                ttl,
                carry: None,
            });
        }
        assert!(is_granted(&late, &extend(9, 10)) && !is_granted(&late, &extend(9, 11)));
    }
}
