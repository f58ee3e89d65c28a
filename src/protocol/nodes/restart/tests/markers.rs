//! Tests of when a marker is written, and which timestamp it gets.

use super::*;

/// Whether to write a marker, and whether to load the canary.
fn actions(policy: MarkerPolicy, memory: &Memory, shares_server: bool) -> (bool, bool) {
    (policy.needs_marker(memory, shares_server), policy.may_leave_canary(memory, shares_server))
}

#[test]
fn a_missing_or_untrustworthy_marker_is_written_and_only_a_trusted_primary_gets_the_canary() {
    let with = |marker| Reading { marker, ..probe(0) };
    let ahead = |millis| with(marker(b"marker", DAY + Duration::from_millis(millis)));
    let rolled_back = Reading { probe_count: Some(0), ..probe(0) };

    for (what, reading, shares_server, expected) in [
        ("intact", probe(0), false, (false, true)),
        ("missing", with(MarkerSeen::Absent), false, (true, false)),
        ("unreadable", with(MarkerSeen::Unread), false, (false, false)),
        ("a minute ahead", ahead(60_000), false, (false, true)),
        ("further ahead", ahead(60_001), false, (true, true)),
        ("outdated", rolled_back, false, (true, false)),
        ("outdated on a duplicate", rolled_back, true, (false, true)),
        (
            "on a replica",
            Reading { role: Some(Role::Replica), ..rolled_back },
            false,
            (false, false),
        ),
    ] {
        let mut memory = known(false);
        let mut policy = MarkerPolicy::default();

        memory.handle_reading(&reading);
        policy.handle_reading(&reading, false, false);

        assert_eq!(actions(policy, &memory, shares_server), expected, "{what}");
    }
}

#[test]
fn a_refused_marker_replacement_is_retried_only_on_a_new_connection() {
    let undated = Reading { marker: marker(b"marker", 2 * DAY), ..probe(0) };
    let mut policy = MarkerPolicy::default();
    for (is_new_connection, was_refused, writes) in
        [(true, true, false), (false, false, false), (true, false, true)]
    {
        policy.handle_reading(&undated, is_new_connection, was_refused);
        assert_eq!(policy.needs_marker(&known(false), false), writes);
    }
}

#[test]
fn a_marker_is_backdated_by_the_memory_age_and_a_replacement_is_dated_ahead() {
    assert_eq!(marker_date(5_000_000, Duration::from_secs(2), false), 3_000_000);
    assert!(marker_date(5_000_000, Duration::ZERO, true) > 5_000_000);
    let ages =
        [Adoption::Adopt, Adoption::Renew, Adoption::Undecided].map(|adoption| adoption.age(DAY));
    assert_eq!(ages, [Some(DAY), Some(Duration::ZERO), None]);
}

/// One letter per node: `-` has no marker, `m` has one, `c` has only the canary, and `?` has not
/// been read.
fn probed(nodes: &str) -> FirstUse {
    let mut first_use = FirstUse::new(Quorum::of(nodes.len()).unwrap());
    for (index, node) in nodes.chars().enumerate() {
        let marker = match node {
            'm' => marker(b"marker", DAY),
            '?' => MarkerSeen::Unread,
            _ => MarkerSeen::Absent,
        };
        first_use.handle_probe(NodeId::new(index), marker, node == 'c');
    }
    first_use
}

#[test]
fn a_node_is_new_only_if_all_nodes_were_probed_and_none_shows_use() {
    for (nodes, if_waiting, otherwise) in [
        ("---", Adoption::Adopt, Adoption::Adopt),
        ("-m-", Adoption::Renew, Adoption::Renew),
        ("-c?", Adoption::Renew, Adoption::Renew),
        ("--?", Adoption::Undecided, Adoption::Renew),
        ("-??", Adoption::Undecided, Adoption::Undecided),
    ] {
        let decided =
            [true, false].map(|can_wait| probed(nodes).decide(NodeId::new(0), can_wait, at(0)));
        assert_eq!(decided, [if_waiting, otherwise], "{nodes}");
    }
}

#[test]
fn an_old_probe_does_not_show_that_the_nodes_are_new() {
    for (now, adoption) in [(9_999, Adoption::Adopt), (10_000, Adoption::Renew)] {
        let mut first_use = probed("-??");
        for now in [0, now] {
            assert_eq!(first_use.decide(NodeId::new(0), false, at(now)), Adoption::Undecided);
        }
        for node in [1, 2] {
            first_use.handle_probe(NodeId::new(node), MarkerSeen::Absent, false);
        }
        assert_eq!(first_use.decide(NodeId::new(2), true, at(now)), adoption, "at {now} ms");
    }
}

#[test]
fn each_node_is_new_only_once_and_only_soon_after_the_first() {
    let mut first_use = probed("---");
    assert_eq!(first_use.decide(NodeId::new(0), true, at(0)), Adoption::Adopt);
    // The marker that this client has just written is no sign of earlier use.
    first_use.handle_probe(NodeId::new(0), marker(b"marker", DAY), true);
    for (node, now, adoption) in
        [(0, 1, Adoption::Renew), (1, 999, Adoption::Adopt), (2, 1_000, Adoption::Renew)]
    {
        assert_eq!(first_use.decide(NodeId::new(node), true, at(now)), adoption, "node {node}");
    }
}
