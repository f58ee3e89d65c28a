//! The report of a round: what each node replied, and when.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::outcome::{GRANTED, Outcome};
use crate::config::BuilderOption::WithoutRestartDelay;
use crate::node::Node;
use crate::protocol::lock::message::{Explanation, Holder, HolderValue, NodeFault, NotSent, Reply};
use crate::protocol::lock::round::{Round, Vote};
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};
use crate::runtime::lease::cause::{Cause, CauseKind};

/// What a successful reply has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Granted,
    Extended,
    Deleted,
}

impl Verb {
    fn as_str(self) -> &'static str {
        match self {
            Self::Granted => GRANTED,
            Self::Extended => "extended",
            Self::Deleted => "deleted",
        }
    }
}

/// Each node's reply in one round of an acquire, extension or release. `Display` prints one line:
///
/// ```text
/// 1 granted, 1 unknown, 1 pending of 3 nodes, 2 needed (n1 127.0.0.1:7101 granted after 0.4ms; n2
/// 127.0.0.1:7102 no answer within 50.0ms; n3 127.0.0.1:7103 not waited for)
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    quorum: Quorum,
    nodes: Arc<[NodeReport]>,
    done: Verb,
    cause: Option<Arc<Cause>>,
}

/// One node's result in a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeReport {
    /// The node's address, without credentials.
    pub address: Arc<str>,
    /// The node's reply, or why there was none.
    pub outcome: Outcome,
    /// The time from the start of the round until the client read the reply or gave up on it.
    /// Zero if the outcome comes from a later poll of the lock's queue, which is not timed.
    pub elapsed: Duration,
    /// Set if the outcome comes from such a poll: how long before the report the round began.
    round_age: Option<Duration>,
    /// Whether the request was not sent for lack of a connection.
    is_down: bool,
    fault: Option<NodeFault>,
    /// The value that the node has named, if the key is held.
    holder: Option<HolderValue>,
}

impl Report {
    /// The kind of the failure's cause, for the CLI too.
    #[doc(hidden)]
    pub fn cause_kind(&self) -> CauseKind {
        self.cause.as_ref().map_or(CauseKind::Other, |cause| cause.kind)
    }

    pub(crate) fn explanation(&self) -> Option<&Explanation> {
        self.cause.as_ref()?.explanation.as_ref()
    }

    pub(crate) fn with_cause(self, cause: Option<Cause>) -> Self {
        Self { cause: cause.map(Arc::new), ..self }
    }

    /// Like [`Self::with_cause`], but stores nothing for an ordinary refusal, which is frequent.
    pub(crate) fn because(self, kind: CauseKind, explanation: Option<Explanation>) -> Self {
        let is_known = kind != CauseKind::Other || explanation.is_some();
        self.with_cause(is_known.then_some(Cause { kind, explanation }))
    }

    /// Changes the kind of the cause, and keeps its explanation.
    pub(crate) fn set_cause_kind(&mut self, kind: CauseKind) {
        self.cause = Some(Arc::new(Cause { kind, explanation: self.explanation().cloned() }));
    }

    /// The likely cause of a failed request and the setting that fixes it, if the client can tell.
    /// The error's message includes the cause, and this report's text the fix.
    pub fn hint(&self) -> Option<&str> {
        self.cause.as_ref()?.text()
    }

    pub(crate) fn new(round: &Round, nodes: &[Node]) -> Self {
        let nodes = round
            .votes()
            .zip(nodes)
            .map(|(vote, node)| NodeReport::new(vote, node, round.started()));
        Self::of_nodes(round.quorum(), nodes.collect())
    }

    fn of_nodes(quorum: Quorum, nodes: Arc<[NodeReport]>) -> Self {
        Self { quorum, nodes, done: Verb::Granted, cause: None }
    }

    /// Words the report for an extension.
    pub(crate) fn of_an_extension(self) -> Self {
        Self { done: Verb::Extended, ..self }
    }

    /// Words the report for a release.
    pub(crate) fn of_a_release(self) -> Self {
        Self { done: Verb::Deleted, ..self }
    }

    /// Replaces one node's outcome with the holder that it reported most recently.
    pub(crate) fn with_holder(&self, node: NodeId, holder: Holder, round_age: Duration) -> Self {
        let mut nodes = self.nodes.to_vec();
        if let Some(report) = nodes.get_mut(node.index()) {
            report.holder = named(&holder);
            report.fault = None;
            report.outcome = Outcome::new(&Reply::Held(holder), Instant::default());
            report.elapsed = Duration::ZERO;
            report.round_age = Some(round_age);
            report.is_down = false;
        }
        Self { nodes: nodes.into(), ..self.clone() }
    }

    /// The holder's abbreviated value: the one that most nodes reported.
    pub fn holder(&self) -> Option<&str> {
        let value = self.holder_value()?;
        match &self.nodes.iter().find(|node| node.holder.as_ref() == Some(value))?.outcome {
            Outcome::Held { holder, .. } => holder.as_deref(),
            _ => None,
        }
    }

    fn holder_value(&self) -> Option<&HolderValue> {
        let values = || self.nodes.iter().filter_map(|node| node.holder.as_ref());
        values().max_by_key(|value| values().filter(|other| other == value).count())
    }

    pub(crate) fn is_held_by_readers(&self) -> bool {
        self.holder_value().is_some_and(HolderValue::is_shared)
    }

    /// Whether redquorum did not write the holder's value, for the CLI.
    #[doc(hidden)]
    pub fn is_foreign(&self) -> bool {
        self.holder_value().is_some_and(HolderValue::is_foreign)
    }

    /// Whether the holder was revoked, for the CLI.
    #[doc(hidden)]
    pub fn is_revoked(&self) -> bool {
        self.holder_value().is_some_and(|value| value.revoked().is_some())
    }

    /// Whether the replies show no more than that another client has the lock. The CLI then adds
    /// who that is.
    #[doc(hidden)]
    pub fn is_plainly_held(&self) -> bool {
        self.cause.is_none() && !self.is_split() && !self.is_held_by_readers()
    }

    /// The number of nodes that granted, extended or deleted the lock as requested.
    pub fn granted(&self) -> usize {
        self.nodes.iter().filter(|node| node.outcome == Outcome::Granted).count()
    }

    /// The number of grants that make a quorum: a majority of the configured nodes.
    ///
    /// During a reconfiguration, it is the size of the smallest set that is a majority of both
    /// lists.
    pub fn needed(&self) -> usize {
        self.quorum.fewest()
    }

    /// The per-node results, in configured order.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let report = redlock.acquire("report").await?.report();
    /// report.nodes().iter().for_each(|node| {
    ///     println!("{}: {} after {:?}", node.address, node.outcome, node.elapsed)
    /// });
    /// # Ok(())
    /// # }
    /// ```
    pub fn nodes(&self) -> &[NodeReport] {
        &self.nodes
    }

    /// Whether several clients have split the votes, so that none of them can have a majority.
    pub(crate) fn is_split(&self) -> bool {
        let most = self.holder_value();
        // The nodes that did not name a holder may all have the same one.
        let may_have_it = self.who(|node| match &node.holder {
            Some(holder) => Some(holder) == most,
            None => !matches!(node.outcome, Outcome::Granted | Outcome::NotOurs),
        });
        self.count(|outcome| matches!(outcome, Outcome::Held { .. })) > 0
            && !self.quorum.may_hold(may_have_it)
    }

    /// A clause that names the nodes without a connection, if they alone rule out a quorum.
    pub(crate) fn unconnected(&self) -> Option<String> {
        let down = self.nodes.iter().enumerate().filter(|(_, node)| node.is_down);
        let down: NodeSet = down.map(|(index, _)| NodeId::new(index)).collect();
        let names: Vec<_> = down.map(|node| node.to_string()).collect();
        let (last, others) =
            names.split_last().filter(|_| !self.quorum.is_reached_without(down))?;
        Some(match others {
            [] => format!("{last} is not connected"),
            _ => format!("{} and {last} are not connected", others.join(", ")),
        })
    }

    fn who(&self, counts: impl Fn(&NodeReport) -> bool) -> NodeSet {
        let nodes = self.nodes.iter().enumerate().filter(|(_, node)| counts(node));
        nodes.map(|(index, _)| NodeId::new(index)).collect()
    }

    fn count(&self, counts: impl Fn(&Outcome) -> bool) -> usize {
        self.who(|node| counts(&node.outcome)).len()
    }
}

fn named(holder: &Holder) -> Option<HolderValue> {
    Some(holder.value.clone()).filter(|value| *value != HolderValue::Unnamed)
}

impl NodeReport {
    fn new(vote: Vote<'_>, node: &Node, started: Instant) -> Self {
        let answered = started.after(vote.elapsed);
        let outcome = vote.reply.map_or(Outcome::Pending, |reply| Outcome::new(reply, answered));
        let is_down = matches!(vote.reply, Some(Reply::NotSent(NotSent::Down(_))));
        let fault = vote.reply.and_then(Reply::fault);
        let holder = match vote.reply {
            Some(Reply::Held(holder)) => named(holder),
            _ => None,
        };
        Self {
            address: node.address().clone(),
            outcome,
            elapsed: vote.elapsed,
            round_age: None,
            is_down,
            fault,
            holder,
        }
    }

    /// The kind of the node's error, for the CLI.
    #[doc(hidden)]
    pub fn fault(&self) -> Option<NodeFault> {
        self.fault
    }

    /// Formats the result, with `done` as the verb for success.
    fn tell(&self, f: &mut fmt::Formatter<'_>, done: &str) -> fmt::Result {
        let Self { address, outcome, elapsed, .. } = self;
        match outcome {
            Outcome::Granted => write!(f, "{address} {done} after {elapsed:.1?}"),
            _ if self.round_age.is_some() => {
                write!(f, "{address} {outcome}, at the last poll of its queue")
            }
            // The client knew this outcome without asking.
            Outcome::NonVoting(_) if elapsed.is_zero() => write!(f, "{address} {outcome}"),
            Outcome::TooYoung { .. }
            | Outcome::NonVoting(_)
            | Outcome::NotOurs
            | Outcome::Held { .. } => {
                write!(f, "{address} {outcome}, answered after {elapsed:.1?}")
            }
            Outcome::Refused(_) | Outcome::NotSent(_) | Outcome::Unknown(_) | Outcome::Pending => {
                write!(f, "{address} {outcome}")
            }
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.granted(), self.done.as_str())?;
        let kinds = [
            ("held", self.count(|outcome| matches!(outcome, Outcome::Held { .. }))),
            ("too young", self.count(|outcome| matches!(outcome, Outcome::TooYoung { .. }))),
            ("not voting", self.count(|outcome| matches!(outcome, Outcome::NonVoting(_)))),
            ("not ours", self.count(|outcome| matches!(outcome, Outcome::NotOurs))),
            ("refused", self.count(|outcome| matches!(outcome, Outcome::Refused(_)))),
            ("not asked", self.count(|outcome| matches!(outcome, Outcome::NotSent(_)))),
            ("unknown", self.count(|outcome| matches!(outcome, Outcome::Unknown(_)))),
            ("pending", self.count(|outcome| matches!(outcome, Outcome::Pending))),
        ];
        for (kind, count) in kinds.into_iter().filter(|(_, count)| *count > 0) {
            write!(f, ", {count} {kind}")?;
        }

        write!(f, " of {} nodes, {} needed (", self.nodes.len(), self.quorum)?;
        for (index, node) in self.nodes.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}n{} ", index + 1)?;
            node.tell(f, self.done.as_str())?;
        }
        f.write_str(")")?;

        // The holders and TTLs that they name may be long gone.
        if let Some(age) = self.nodes.iter().find_map(|node| node.round_age)
            && self.count(|outcome| *outcome != Outcome::Pending) > 1
        {
            write!(f, ". The replies that show a duration were received {age:.1?} ago")?;
        }

        // Advice for developers. A service may show the error's own text to its callers, and error
        // libraries do not pass `#` on, but they do print this source.
        if let Some(cure) = self.explanation().and_then(Explanation::cure) {
            write!(f, ". Advice: {cure}")?;
        }
        if matches!(self.cause_kind(), CauseKind::RestartDelay { .. }) {
            if self.hint().is_none() {
                f.write_str(
                    ". Wait; the delay is the longest TTL, so prefer a short TTL, \
                     on all clients alike",
                )?;
            }
            write!(
                f,
                ". In tests only, {WithoutRestartDelay} turns the delay off: a lock can then have \
                 two holders",
            )?;
        }
        Ok(())
    }
}

/// A report is the `source` of its error, so that libraries which print error chains show each
/// node's reply.
impl std::error::Error for Report {}

impl fmt::Display for NodeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tell(f, GRANTED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Votes are split only if no client can have a majority, whatever the remaining nodes reply.
    #[test]
    fn votes_are_split_if_no_client_can_have_a_majority() {
        let held = |holder: Option<&str>| Outcome::Held {
            holder: holder.map(str::to_owned),
            remaining: None,
        };
        let granted = Outcome::Granted;
        let a = held(Some("a"));
        let b = held(Some("b"));
        let unnamed = held(None);
        let pending = Outcome::Pending;

        for (outcomes, split) in [
            ([&granted, &granted, &a, &a, &b], true),
            ([&granted, &a, &a, &a, &granted], false),
            ([&granted, &granted, &a, &a, &pending], false),
            ([&granted, &granted, &a, &a, &unnamed], false),
            ([&granted, &granted, &a, &b, &unnamed], true),
            ([&granted, &granted, &granted, &granted, &granted], false),
            ([&pending, &pending, &pending, &pending, &pending], false),
        ] {
            let node = |outcome: &&Outcome| NodeReport {
                address: "node".into(),
                outcome: (*outcome).clone(),
                elapsed: Duration::ZERO,
                round_age: None,
                is_down: false,
                fault: None,
                holder: match outcome {
                    Outcome::Held { holder: Some(name), .. } => {
                        Some(HolderValue::read(name.as_bytes()))
                    }
                    _ => None,
                },
            };
            let report = Report::of_nodes(
                Quorum::of(outcomes.len()).unwrap(),
                outcomes.iter().map(node).collect(),
            );

            assert_eq!(report.is_split(), split, "{report}");
        }
    }

    /// A report uses the verb of its operation.
    #[test]
    fn a_report_uses_the_verb_of_its_operation() {
        let node = NodeReport {
            address: "node".into(),
            outcome: Outcome::Granted,
            elapsed: Duration::from_millis(2),
            round_age: None,
            is_down: false,
            fault: None,
            holder: None,
        };
        let of = Report::of_nodes(Quorum::of(1).unwrap(), [node].into());
        for (report, word) in [
            (of.clone(), "granted"),
            (of.clone().of_an_extension(), "extended"),
            (of.of_a_release(), "deleted"),
        ] {
            assert_eq!(
                report.to_string(),
                format!("1 {word} of 1 nodes, 1 needed (n1 node {word} after 2.0ms)")
            );
        }
    }

    /// A report distinguishes the holder's remaining TTL from the node's reply time.
    #[test]
    fn a_report_distinguishes_the_remaining_ttl_from_the_reply_time() {
        let held = Outcome::Held { holder: None, remaining: Some(Duration::from_secs(9)) };
        let node = NodeReport {
            address: "node".into(),
            outcome: held,
            elapsed: Duration::from_millis(2),
            round_age: None,
            is_down: false,
            fault: None,
            holder: None,
        };
        assert_eq!(
            node.to_string(),
            "node held by another client (9.0s left), answered after 2.0ms"
        );
    }
}
