//! Detects a client whose node lists conflict with those of the running clients.
//!
//! Clients that take locks record their lists on each node, with a timestamp. A starting client
//! reads that record, because clients with incompatible lists can hold the same lock. The record is
//! advisory: no vote depends on it.
//!
//! A forgotten host may start a client with the old list long after a change. That client refuses
//! to run if one of its nodes shows that the running clients have a list that conflicts with its
//! own. Two lists *conflict* if they could give one lock to two clients. One node is enough,
//! because the lists that conflict most share the fewest nodes.
//!
//! The check finds running clients only if they use a node of the starting client's list, and only
//! if that client may read the key `redquorum:lists`. `build_lazy` never returns the error, and
//! `allow_other_lists` turns the check off.
//!
//! The check ignores a node that is not connected, since that node cannot vote. So it can miss a
//! conflict if a node connects more than 50 ms later than a quorum. The client then starts, and
//! only warns.
//!
//! Nodes are identified by the name in their marker, or else by address, so the spelling of
//! addresses does not matter.

use std::fmt;
use std::time::Duration;

use crate::protocol::lock::{MAX_NODES, NodeId, NodeSet, Quorum};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::nodes::restart::PROBE_INTERVAL;

/// Only this many of a record's newest entries are read.
pub const MAX_ENTRIES_READ: usize = 16;

/// The longest entry, in bytes. Lists with longer addresses are not recorded.
const MAX_ENTRY_BYTES: usize = 4_096;

/// A client does not rewrite its entry if it is younger than this many microseconds. Clients with
/// the same node lists share one entry, so another of them has just renewed it.
const RENEWAL_SHARING_MICROS: u64 = 1_000_000;

/// A client that takes locks renews its entry after its probes. An entry older than this is assumed
/// to belong to no running client.
pub const ENTRY_LIFETIME: Duration = PROBE_INTERVAL.saturating_add(Duration::from_secs(3));

/// Entries older than this many microseconds are removed.
const ENTRY_RETENTION_MICROS: u64 = 60_000_000;

/// The record's TTL is renewed by the first write in each period of this many microseconds.
const TTL_RENEWAL_MICROS: u64 = 3_600_000_000;

/// Lists that share more than this many nodes are assumed compatible, because each shared node
/// doubles the work of comparing them.
const MAX_SHARED_NODES: usize = 12;

/// A node in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Member {
    /// The name from the node's marker; `None` if the client was not connected to it.
    name: Option<NodeName>,
    address: Box<str>,
}

impl Member {
    fn is_same(&self, other: &Self) -> bool {
        (self.name.is_some() && self.name == other.name)
            || self.address.eq_ignore_ascii_case(&other.address)
    }
}

/// A client's node lists: one, or two during a reconfiguration.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct NodeLists(Vec<Vec<Member>>);

impl NodeLists {
    /// The lists of a quorum. `node` returns each node's name and address.
    pub fn of(quorum: Quorum, node: impl Fn(NodeId) -> (Option<NodeName>, String)) -> Self {
        let member = |id| {
            let (name, address) = node(id);
            let plain = |character: char| if is_plain(character) { character } else { '?' };
            Member { name, address: address.chars().map(plain).collect() }
        };
        Self(quorum.lists().map(|list| list.map(member).collect()).collect())
    }

    /// Whether a client with these node lists and a client with `others` can never hold the same
    /// lock at once. Each client is assumed to get grants only from the nodes to which it was
    /// connected. If there are too many nodes to compare, the result is true.
    pub fn exclude(&self, others: &Self) -> bool {
        let mut nodes: Vec<&Member> = Vec::new();
        let (Some(mine), Some(theirs)) = (self.quorum(&mut nodes), others.quorum(&mut nodes))
        else {
            return true;
        };
        let (mine, my_nodes) = mine;
        let (theirs, their_nodes) = theirs;
        let shared: Vec<NodeId> = (my_nodes & their_nodes).collect();
        if shared.len() > MAX_SHARED_NODES {
            return true;
        }
        // Look for a split of the shared nodes' votes that gives both clients a quorum.
        let all_shared = my_nodes & their_nodes;
        !(0..1_u32 << shared.len()).any(|chosen| {
            let to_me = shared.iter().enumerate().filter(|(bit, _)| chosen & (1 << bit) != 0);
            let to_me: NodeSet = to_me.map(|(_, node)| *node).collect();
            mine.is_reached_by((my_nodes - all_shared) | to_me)
                && theirs.is_reached_by(their_nodes - to_me)
        })
    }

    /// Converts these lists to a [`Quorum`], and also returns the set of their connected nodes.
    /// Node IDs are indices into `nodes`, to which unknown members are appended. Returns `None` if
    /// there are no nodes or too many.
    fn quorum<'a>(&'a self, nodes: &mut Vec<&'a Member>) -> Option<(Quorum, NodeSet)> {
        let mut connected = NodeSet::EMPTY;
        let mut lists = [NodeSet::EMPTY; 2];
        for (list, members) in lists.iter_mut().zip(&self.0) {
            for member in members {
                let place =
                    nodes.iter().position(|known| known.is_same(member)).unwrap_or(nodes.len());
                if place == nodes.len() {
                    nodes.push(member);
                }
                if place >= MAX_NODES {
                    return None;
                }
                list.insert(NodeId::new(place));
                if member.name.is_some() {
                    connected.insert(NodeId::new(place));
                }
            }
        }
        let [present, next] = lists;
        let quorum =
            if next.is_empty() { Quorum::of_list(present) } else { Quorum::joint(present, next) };
        Some((quorum?, connected))
    }

    fn has_addresses_of(&self, other: &Self) -> bool {
        self.addresses() == other.addresses()
    }

    fn addresses(&self) -> Vec<Vec<&str>> {
        self.0.iter().map(|list| list.iter().map(|member| &*member.address).collect()).collect()
    }

    fn write(&self) -> String {
        let member = |member: &Member| match member.name {
            Some(name) => format!("{:016x}@{}", name.to_bits(), member.address),
            None => format!("@{}", member.address),
        };
        let list = |list: &Vec<Member>| list.iter().map(member).collect::<Vec<_>>().join(",");
        self.0.iter().map(list).collect::<Vec<_>>().join("|")
    }

    fn read(text: &str) -> Option<Self> {
        let member = |text: &str| {
            let (name, address) = text.split_once('@')?;
            let name = match name {
                "" => None,
                name => Some(NodeName::from_bits(u64::from_str_radix(name, 16).ok()?)),
            };
            let is_address = !address.is_empty() && address.chars().all(is_plain);
            is_address.then(|| Member { name, address: address.into() })
        };
        let lists: Vec<Vec<_>> = text
            .split('|')
            .map(|list| list.split(',').map(member).collect())
            .collect::<Option<_>>()?;
        (lists.len() <= 2).then_some(Self(lists))
    }
}

/// Shows the addresses, for errors and logs.
impl fmt::Display for NodeLists {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, addresses) in self.addresses().iter().enumerate() {
            write!(f, "{}{}", if number == 0 { "" } else { " and next " }, addresses.join(" "))?;
        }
        Ok(())
    }
}

/// Whether this character of an address is safe to store in an entry and to display.
fn is_plain(character: char) -> bool {
    character.is_ascii_graphic() && !matches!(character, '@' | ',' | '|')
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// An entry that the running clients with these lists renew regularly.
    Use,
    /// An entry that a client with these lists wrote when it took its first lock.
    Start,
}

impl Kind {
    fn word(self) -> &'static str {
        match self {
            Self::Use => "use",
            Self::Start => "start",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    kind: Kind,
    lists: NodeLists,
    /// When the entry was written, in microseconds on the node's clock.
    at: u64,
}

impl Entry {
    fn is(&self, other: &Self) -> bool {
        self.kind == other.kind && self.lists == other.lists
    }
}

/// The node lists that clients have recorded on one node, as read at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Record {
    /// The node's time, in microseconds.
    time: u64,
    entries: Vec<Entry>,
}

/// The writes and deletions that bring a node's record of node lists up to date.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Change {
    /// Entries to write, with `time` as their timestamp.
    pub write: Vec<String>,
    /// The node's time, in microseconds.
    pub time: u64,
    /// Obsolete entries to remove.
    pub remove: Vec<String>,
    /// Whether to renew the record's TTL. A change that does not must not create the record.
    pub renews_ttl: bool,
}

/// Whether an entry belongs to a running client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Liveness {
    /// The entry was renewed between two readings, so its client is running.
    Alive,
    /// The entry is recent but has not been renewed between two readings, so its client may have
    /// exited.
    Open,
    Over,
}

/// What one node's record says about whether a client may start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compatibility {
    /// No conflict: the client may start.
    Clear,
    /// Clients with conflicting node lists may still be running. The caller must read the record
    /// again later.
    Undecided,
    /// All running clients conflict with the starting client. The value is the node lists of one
    /// running client.
    Conflict(NodeLists),
}

impl Compatibility {
    /// The verdict of all nodes together.
    pub fn of_all(nodes: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::Clear;
        for node in nodes {
            match node {
                Self::Conflict(_) => return node,
                Self::Undecided => all = node,
                Self::Clear => {}
            }
        }
        all
    }
}

impl Record {
    /// Parses the entries, each with its time in microseconds, and skips malformed ones.
    pub fn read<'a>(time: u64, entries: impl IntoIterator<Item = (&'a [u8], u64)>) -> Self {
        let entry = |(text, at): (&[u8], u64)| {
            let text =
                std::str::from_utf8(text).ok().filter(|text| text.len() <= MAX_ENTRY_BYTES)?;
            let (word, lists) = text.split_once(' ')?;
            let kind = [Kind::Use, Kind::Start].into_iter().find(|kind| kind.word() == word)?;
            Some(Entry { kind, lists: NodeLists::read(lists)?, at })
        };
        Self {
            time,
            entries: entries.into_iter().take(MAX_ENTRIES_READ).filter_map(entry).collect(),
        }
    }

    /// Returns the update with which a client records its node lists, `mine`, on this node.
    /// `starts` is true for the client's first write to the node. Returns `None` if the entry has
    /// just been renewed by another client, or is too long to store.
    pub fn change(&self, mine: &NodeLists, starts: bool) -> Option<Change> {
        let text = |kind: Kind, lists: &NodeLists| format!("{} {}", kind.word(), lists.write());
        let own = self.entries.iter().find(|entry| entry.kind == Kind::Use && entry.lists == *mine);
        let is_recent = own.is_some_and(|own| self.time.abs_diff(own.at) < RENEWAL_SHARING_MICROS);
        let entry = text(Kind::Use, mine);
        if entry.len() > MAX_ENTRY_BYTES || (!starts && is_recent) {
            return None;
        }

        let last = self.last_start();
        let serves = |entry: &&Entry| match entry.kind {
            Kind::Use => self.time.abs_diff(entry.at) < ENTRY_RETENTION_MICROS,
            Kind::Start => !starts && last.is_some_and(|last| last.is(entry)),
        };
        let write =
            [Some(entry), starts.then(|| text(Kind::Start, mine))].into_iter().flatten().collect();
        // The client's own entries are overwritten, not removed.
        let remove = self.entries.iter().filter(|entry| entry.lists != *mine && !serves(entry));
        let remove = remove.map(|entry| text(entry.kind, &entry.lists)).collect();

        let period = |time: u64| time / TTL_RENEWAL_MICROS;
        let renews_ttl = starts || own.is_none_or(|own| period(own.at) != period(self.time));
        Some(Change { write, time: self.time, remove, renews_ttl })
    }

    /// Whether a client with the lists `mine` may start. `first` is the client's first reading of
    /// this record.
    ///
    /// The result is [`Compatibility::Conflict`] only if all of these hold:
    ///
    /// - The last client to start on this node conflicts with `mine`. Without this condition, one
    ///   stale client that starts first after a power failure could lock out all the others.
    /// - A conflicting client is running.
    /// - No compatible client is running.
    pub fn compatibility(&self, mine: &NodeLists, first: &Self) -> Compatibility {
        if !self.last_start_conflicts_with(mine) {
            return Compatibility::Clear;
        }
        let used = self.entries.iter().filter(|entry| entry.kind == Kind::Use);
        let (compatible, others): (Vec<_>, Vec<_>) = used
            .map(|entry| (self.liveness(entry, first), &entry.lists))
            .filter(|(liveness, _)| *liveness != Liveness::Over)
            .partition(|(_, lists)| mine.exclude(lists));
        let alive = |entries: &[(Liveness, &NodeLists)]| {
            entries.iter().any(|(liveness, _)| *liveness == Liveness::Alive)
        };
        if others.is_empty() || alive(&compatible) {
            return Compatibility::Clear;
        }
        match others.iter().find(|(liveness, _)| *liveness == Liveness::Alive) {
            Some((_, lists)) if compatible.is_empty() => Compatibility::Conflict((*lists).clone()),
            _ => Compatibility::Undecided,
        }
    }

    /// The lists of a running client that conflicts with `mine`. `before` is an earlier reading.
    pub fn running_conflict(&self, mine: &NodeLists, before: &Self) -> Option<&NodeLists> {
        let mut used = self.entries.iter().filter(|entry| entry.kind == Kind::Use);
        let is_stranger = |entry: &&Entry| {
            self.liveness(entry, before) == Liveness::Alive && !mine.exclude(&entry.lists)
        };
        used.find(is_stranger).map(|entry| &entry.lists)
    }

    /// Returns the node lists of a recently active client that conflict with `mine`. Unlike
    /// [`Record::running_conflict`], this uses a single reading, so that client may have exited
    /// within the last [`ENTRY_LIFETIME`].
    ///
    /// The conflict is ignored if a compatible client with two lists was active later. That
    /// indicates a reconfiguration, during which the conflicting client has probably been replaced.
    pub fn recent_conflict(&self, mine: &NodeLists) -> Option<&NodeLists> {
        let used = || self.entries.iter().filter(|entry| entry.kind == Kind::Use);
        let joint = used().filter(|entry| entry.lists.0.len() == 2 && mine.exclude(&entry.lists));
        let changed = joint.map(|entry| entry.at).max().unwrap_or_default();
        let since = changed.max(self.time.saturating_sub(ENTRY_LIFETIME.as_micros() as u64));
        used()
            .find(|entry| entry.at >= since && !mine.exclude(&entry.lists))
            .map(|entry| &entry.lists)
    }

    /// Detects that all other clients may have migrated away from this node. That is assumed if no
    /// client uses the node any more, and the last one to start here had a next node list that
    /// conflicts with `mine`. Returns that client's lists.
    pub fn missed_migration(&self, mine: &NodeLists) -> Option<&NodeLists> {
        let is_recent = |entry: &Entry| {
            entry.kind == Kind::Use
                && self.time.abs_diff(entry.at) <= ENTRY_LIFETIME.as_micros() as u64
        };
        let last = &self.last_start()?.lists;
        let next = NodeLists(vec![last.0.get(1)?.clone()]);
        (!mine.exclude(&next) && !self.entries.iter().any(is_recent)).then_some(last)
    }

    /// Whether clients have begun to move to the next list of `mine`: the most recently active
    /// client with a single list uses exactly that list. Waiters then move to a queue node of that
    /// list, to be in one queue with those clients.
    pub fn is_next_in_use(&self, mine: &NodeLists) -> bool {
        let single =
            self.entries.iter().filter(|entry| entry.kind == Kind::Use && entry.lists.0.len() == 1);
        let theirs = single.max_by_key(|entry| entry.at).and_then(|entry| entry.lists.0.first());
        theirs.zip(mine.0.get(1)).is_some_and(|(theirs, next)| {
            theirs.len() == next.len()
                && next.iter().all(|node| theirs.iter().any(|other| node.is_same(other)))
        })
    }

    /// The later entries of that client count too, since it may have connected to further nodes.
    fn last_start_conflicts_with(&self, mine: &NodeLists) -> bool {
        let Some(last) = self.last_start() else { return false };
        let is_of_that_client =
            |entry: &&Entry| entry.at >= last.at && entry.lists.has_addresses_of(&last.lists);
        self.entries.iter().filter(is_of_that_client).any(|entry| !mine.exclude(&entry.lists))
    }

    fn last_start(&self) -> Option<&Entry> {
        self.entries.iter().filter(|entry| entry.kind == Kind::Start).max_by_key(|entry| entry.at)
    }

    fn liveness(&self, entry: &Entry, first: &Self) -> Liveness {
        let before = first.entries.iter().find(|before| before.is(entry));
        if before.is_none_or(|before| before.at < entry.at) {
            Liveness::Alive
        } else if self.time.abs_diff(entry.at) <= ENTRY_LIFETIME.as_micros() as u64 {
            Liveness::Open
        } else {
            Liveness::Over
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Lists with one letter per node. A capital letter is a node that is not connected.
    fn lists(present: &str, next: &str) -> NodeLists {
        written_as(present, next, "")
    }

    /// The same lists, with a different spelling of the addresses.
    fn written_as(present: &str, next: &str, spelling: &str) -> NodeLists {
        let member = |letter: char| Member {
            name: letter.is_lowercase().then(|| NodeName::of(letter.to_string().as_bytes())),
            address: format!("{}{spelling}:6379", letter.to_lowercase()).into(),
        };
        let lists = [present, next].into_iter().filter(|list| !list.is_empty());
        NodeLists(lists.map(|list| list.chars().map(member).collect()).collect())
    }

    /// A record at second `time`. Each entry is a kind, the lists, and the second in which it was
    /// written.
    fn record(time: u64, entries: &[(&str, NodeLists, u64)]) -> Record {
        let written: Vec<_> = entries
            .iter()
            .map(|(kind, lists, at)| (format!("{kind} {}", lists.write()), at * SECOND))
            .collect();
        Record::read(time * SECOND, written.iter().map(|(text, at)| (text.as_bytes(), *at)))
    }

    /// Two clients cannot both hold a lock if their quorums always share a node.
    #[test]
    fn node_lists_are_compatible_if_all_their_majorities_overlap() {
        for (mine, theirs, expected) in [
            (("abc", ""), ("abc", ""), true),
            (("abc", ""), ("cba", ""), true),
            (("abc", ""), ("abcd", ""), true),
            (("abc", ""), ("abcde", ""), false),
            (("abc", ""), ("abd", ""), false),
            (("abc", ""), ("abc", "abd"), true),
            (("abd", ""), ("abc", "abd"), true),
            (("abc", "def"), ("def", "ghi"), true),
            (("abc", ""), ("def", ""), false),
            (("abc", ""), ("def", "ghi"), false),
            (("abcde", ""), ("cdefg", ""), false),
            // An unreachable node cannot grant a lock.
            (("abC", ""), ("abd", ""), true),
            (("abC", ""), ("def", ""), false),
            (("aBC", ""), ("def", ""), true),
        ] {
            let [one, other] = [mine, theirs].map(|(present, next)| lists(present, next));
            assert_eq!(one.exclude(&other), expected, "{one}; {other}");
            assert_eq!(other.exclude(&one), expected, "{other}; {one}");
        }
    }

    /// Nodes match by name or by address, so neither a different spelling nor a node that reports
    /// inconsistent names creates a conflict.
    #[test]
    fn nodes_match_by_name_or_by_address() {
        let mine = lists("abc", "");
        assert!(mine.exclude(&written_as("abc", "", ".example")));
        assert!(!mine.exclude(&written_as("abd", "", ".example")));
        let mut renamed = mine.clone();
        renamed.0[0][0].name = Some(NodeName::of(b"a lie"));
        assert!(mine.exclude(&renamed));
    }

    #[test]
    fn a_client_that_started_without_one_of_its_nodes_conflicts_once_it_has_that_node() {
        let verdict = |connected: &str| {
            let at = |time| {
                record(time, &[("start", lists("Abc", ""), 1), ("use", lists(connected, ""), time)])
            };
            at(25).compatibility(&lists("cdE", ""), &at(20))
        };

        assert_eq!(verdict("Abc"), Compatibility::Clear);
        assert_eq!(verdict("abc"), Compatibility::Conflict(lists("abc", "")));
    }

    #[test]
    fn entries_round_trip_and_malformed_ones_are_skipped() {
        let all = [lists("abc", ""), lists("abC", "cde"), written_as("a", "", "[::1]")];
        for lists in &all {
            assert_eq!(NodeLists::read(&lists.write()).as_ref(), Some(lists));
        }

        let long = format!("use 1@{}", "a".repeat(MAX_ENTRY_BYTES));
        for nonsense in [
            "",
            "use",
            "use ",
            "use @",
            "use 1@",
            "use x@a",
            "use 1@a|2@b|3@c",
            "use 1@a,",
            "end 1@a",
            "use 1@a\u{1b}[2J",
            "use 1@a b",
            "start\n1@a",
            &long,
        ] {
            let read = Record::read(5, [(nonsense.as_bytes(), 1), (&[0xff, 0xfe][..], 2)]);
            assert_eq!(read, Record { time: 5, entries: Vec::new() }, "{nonsense:?}");
        }

        let quorum = Quorum::of(1).unwrap();
        let odd = NodeLists::of(quorum, |_| (None, "/tmp/a b,c|d@e\n".to_owned()));
        assert_eq!(odd.to_string(), "/tmp/a?b?c?d?e?");
        assert_eq!(NodeLists::read(&odd.write()), Some(odd));
    }

    /// Oversized lists are compared in bounded time, and never cause a conflict.
    #[test]
    fn oversized_node_lists_are_assumed_compatible() {
        let many = |from: usize, count: usize| {
            let members = (from..from + count).map(|node| Member {
                name: Some(NodeName::of(&node.to_le_bytes())),
                address: format!("n{node}").into(),
            });
            NodeLists(vec![members.collect()])
        };
        assert!(!many(0, 20).exclude(&many(20, 20)));
        assert!(!many(0, 20).exclude(&many(20 - MAX_SHARED_NODES, 20)));
        assert!(many(0, 40).exclude(&many(40, 40)), "more nodes than a lock can have");
        assert!(many(0, 30).exclude(&many(0, 31)), "too many in common");
        assert!(NodeLists::default().exclude(&many(0, 3)));
    }

    /// A client is rejected only if three conditions hold: it conflicts with the last client to
    /// start, a conflicting client is running, and no compatible client is running.
    #[test]
    fn a_new_client_is_rejected_only_if_it_conflicts_with_every_running_client() {
        let old = lists("abc", "");
        let both = lists("abc", "abd");
        let new = lists("abd", "");
        let started = |lists: &NodeLists| ("start", lists.clone(), 50);
        let used = |lists: &NodeLists, at| ("use", lists.clone(), at);
        let compatibility = |mine: &NodeLists, then: &[_], now: &[_]| {
            record(104, now).compatibility(mine, &record(100, then))
        };

        // All other clients have moved to the new list.
        let then = [started(&new), used(&new, 99), used(&both, 60)];
        let renewed = [started(&new), used(&new, 104), used(&both, 60)];
        assert_eq!(
            compatibility(&old, &then, &then),
            Compatibility::Undecided,
            "they may have ended"
        );
        assert_eq!(compatibility(&old, &then, &renewed), Compatibility::Conflict(new.clone()));
        for mine in [&both, &new] {
            assert_eq!(compatibility(mine, &then, &renewed), Compatibility::Clear);
        }

        // A client with both lists runs, or may run.
        let compatible = [started(&new), used(&new, 99), used(&both, 98)];
        assert_eq!(
            compatibility(&old, &compatible, &[started(&new), used(&new, 104), used(&both, 103)]),
            Compatibility::Clear
        );
        assert_eq!(
            compatibility(&old, &compatible, &[started(&new), used(&new, 104), used(&both, 98)]),
            Compatibility::Undecided
        );

        // After a power failure, a single client with the old list starts first. It must not keep
        // out the clients with the new list.
        let forgotten = [started(&new), used(&old, 99), used(&new, 60)];
        assert_eq!(
            compatibility(&new, &forgotten, &[started(&new), used(&old, 104)]),
            Compatibility::Clear
        );

        // A record that was lost, is old or was restored from a backup rejects no client.
        assert_eq!(compatibility(&old, &[], &[]), Compatibility::Clear);
        assert_eq!(compatibility(&old, &[], &[used(&new, 104)]), Compatibility::Clear);
        let restored = [started(&new), used(&new, 60)];
        assert_eq!(compatibility(&old, &restored, &restored), Compatibility::Clear);
    }

    /// A running client is warned of conflicting clients, but not of those that have exited.
    #[test]
    fn only_running_clients_are_reported_as_conflicts() {
        let mine = lists("abc", "");
        let other = lists("abd", "");
        let at = |time| record(time, &[("use", other.clone(), time), ("use", mine.clone(), time)]);
        assert_eq!(at(10).running_conflict(&mine, &at(5)), Some(&other));
        assert_eq!(at(10).running_conflict(&mine, &at(10)), None);
    }

    /// After all clients have migrated to other nodes, the record on an old node still shows the
    /// migration: its last client had two node lists.
    #[test]
    fn a_client_that_missed_a_migration_detects_it_on_the_old_nodes() {
        let old = lists("abc", "");
        let both = lists("abc", "def");
        let new = lists("def", "");
        let left = |at| record(100, &[("start", both.clone(), 20), ("use", both.clone(), at)]);
        assert_eq!(left(50).missed_migration(&old), Some(&both));
        assert_eq!(left(98).missed_migration(&old), None, "they still run");
        assert_eq!(
            [&both, &new].map(|mine| left(50).missed_migration(mine).cloned()),
            [None, None]
        );
        assert_eq!(record(100, &[("start", old.clone(), 20)]).missed_migration(&old), None);
    }

    #[test]
    fn the_ttl_is_renewed_with_a_new_entry_and_once_an_hour() {
        let mine = lists("abc", "");
        let renews = |now, written: Option<u64>, starts| {
            let entry = written.map(|at| ("use", mine.clone(), at));
            record(now, entry.as_slice()).change(&mine, starts).unwrap().renews_ttl
        };

        assert!(!renews(3_599, Some(3_594), false));
        assert!(renews(3_600, Some(3_595), false));
        assert!(renews(3_599, Some(3_594), true));
        assert!(renews(3_599, None, false));
    }

    /// Clients with the same lists share an entry, and remove obsolete ones.
    #[test]
    fn equal_lists_share_an_entry_and_obsolete_entries_are_removed() {
        let mine = lists("abc", "");
        let other = lists("abc", "abd");
        let old = lists("xyz", "");
        let text = |kind: &str, lists: &NodeLists| format!("{kind} {}", lists.write());
        let used = |at| ("use", mine.clone(), at);

        let change = record(100, &[]).change(&mine, true).unwrap();
        assert_eq!(change.write, [text("use", &mine), text("start", &mine)]);
        assert_eq!((change.time, change.remove.len()), (100 * SECOND, 0));
        assert_eq!(record(100, &[used(100)]).change(&mine, false), None);
        assert!(record(100, &[used(100)]).change(&mine, true).is_some());

        let entries = [
            used(95),
            ("use", other.clone(), 95),
            ("use", old.clone(), 20),
            ("start", other.clone(), 90),
            ("start", old.clone(), 10),
        ];
        let change = record(100, &entries).change(&mine, false).unwrap();
        assert_eq!(change.write, [text("use", &mine)]);
        assert_eq!(change.remove, [text("use", &old), text("start", &old)]);
        let change = record(100, &entries).change(&mine, true).unwrap();
        assert_eq!(change.remove, [text("use", &old), text("start", &other), text("start", &old)]);
        assert_eq!(
            record(1, &[]).change(&written_as("abc", "", &"x".repeat(MAX_ENTRY_BYTES)), true),
            None
        );
    }

    #[test]
    fn a_recent_conflict_is_reported_unless_a_compatible_reconfiguration_followed_it() {
        let mine = lists("abc", "");
        let other = lists("abd", "");
        let used = |present, next, at| ("use", lists(present, next), at);
        for (entries, is_reported) in [
            (vec![used("abd", "", 92)], true),
            (vec![used("abd", "", 91)], false),
            (vec![("start", other.clone(), 99), used("abc", "", 99)], false),
            (vec![used("abd", "", 95), used("abc", "", 99)], true),
            (vec![used("abd", "", 95), used("abc", "abd", 99)], false),
            (vec![used("abd", "", 95), used("abc", "abd", 94)], true),
            (vec![used("abd", "", 95), used("abd", "xyz", 99)], true),
        ] {
            assert_eq!(
                record(100, &entries).recent_conflict(&mine),
                is_reported.then_some(&other),
                "{entries:?}"
            );
        }
    }

    #[test]
    fn the_next_list_is_in_use_if_the_latest_client_with_one_list_has_exactly_its_nodes() {
        let mine = lists("abc", "abd");
        let used = |present, at| ("use", lists(present, ""), at);
        for (entries, expected) in [
            (vec![used("abc", 1), used("dba", 2), ("use", mine.clone(), 3)], true),
            (vec![used("abd", 1), used("abc", 2)], false),
            (vec![used("abde", 1)], false),
            (vec![("start", lists("abd", ""), 1)], false),
        ] {
            assert_eq!(record(3, &entries).is_next_in_use(&mine), expected, "{entries:?}");
        }
    }

    #[test]
    fn two_node_lists_are_shown_in_order() {
        assert_eq!(lists("ab", "c").to_string(), "a:6379 b:6379 and next c:6379");
    }

    #[test]
    fn an_entry_is_renewed_after_a_second_and_removed_after_a_minute() {
        let mine = lists("abc", "");
        let entries =
            [("use", mine.clone(), 99), ("use", lists("x", ""), 41), ("use", lists("y", ""), 40)];
        let change = record(100, &entries).change(&mine, false).unwrap();
        assert_eq!(change.remove, [format!("use {}", lists("y", "").write())]);
    }

    #[test]
    fn the_longest_entry_that_is_read_is_also_written() {
        let spare = MAX_ENTRY_BYTES - format!("use {}", lists("a", "").write()).len();
        let longest = written_as("a", "", &"x".repeat(spare));
        assert_eq!(record(1, &[("use", longest.clone(), 1)]).entries.len(), 1);
        assert!(record(1, &[]).change(&longest, false).is_some());
    }
}
