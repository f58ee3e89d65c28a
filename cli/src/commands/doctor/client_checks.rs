//! Checks that compare the node lists and the prefixes of the connected clients with this
//! command's.

use super::model::{Finding, Survey};
use super::quorum_checks::quorum_finding;
use crate::output::format::count;

/// The most clients that are named at once. Further ones are only counted.
const MAX_CLIENTS_SHOWN: usize = 5;

/// Which of this command's node lists a client has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lists {
    Same,
    PresentOnly,
    NextOnly,
    AnotherToo,
    Unrelated,
}

impl Lists {
    fn label(self) -> &'static str {
        match self {
            Self::Same => "these lists",
            Self::PresentOnly => "the present list only",
            Self::NextOnly => "the next list only",
            Self::AnotherToo => "another list, too",
            Self::Unrelated => "none of these lists of nodes",
        }
    }
}

/// Connected clients, each as `name at host`, with its lists.
pub struct Clients(Vec<(String, Lists)>);

/// Splits a client name of the form `name@lists/prefix`. The lists and the optional prefix are
/// fingerprints.
pub fn parse_client_name(name: &str) -> Option<(&str, &str, &str)> {
    let (name, lists) = name.rsplit_once('@')?;
    let (lists, prefix) = lists.split_once('/').unwrap_or((lists, ""));
    Some((name, lists, prefix))
}

impl Clients {
    pub fn with_this_prefix(survey: &Survey) -> Self {
        Self::connected(survey, |prefix| prefix == survey.prefix_fingerprint)
    }

    pub fn with_another_prefix(survey: &Survey) -> Self {
        Self::connected(survey, |prefix| prefix != survey.prefix_fingerprint)
    }

    fn connected(survey: &Survey, has_prefix: impl Fn(&str) -> bool) -> Self {
        let (present, next) = &survey.lists;
        let mut clients: Vec<_> =
            survey.distinct().flat_map(|(.., server)| server.clients.iter().flatten()).collect();
        clients.sort();
        clients.dedup();
        let clients = clients.into_iter().filter_map(|(name, host)| {
            let (name, lists, _) =
                parse_client_name(name).filter(|(.., prefix)| has_prefix(prefix))?;
            let has = |wanted: &String| lists.split('+').any(|list| list == wanted);
            let lists = match (has(present), next.as_ref().map(has), lists.contains('+')) {
                (true, Some(true), _) | (true, None, false) => Lists::Same,
                (false, Some(false) | None, _) => Lists::Unrelated,
                (.., true) => Lists::AnotherToo,
                (true, ..) => Lists::PresentOnly,
                (false, ..) => Lists::NextOnly,
            };
            Some((format!("{name} at {host}"), lists))
        });
        Self(clients.collect())
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Counts and names the clients with these lists. `None` if there are none.
    fn describe(&self, lists: Lists) -> Option<String> {
        let names: Vec<_> = self
            .0
            .iter()
            .filter(|client| client.1 == lists)
            .map(|(name, _)| name.clone())
            .collect();
        let has = if names.len() == 1 { "has" } else { "have" };
        (!names.is_empty()).then(|| enumerate(&names, &format!("{has} {}", lists.label())))
    }

    /// Describes the clients that are not at this command's step. `None` if there are none.
    fn at_other_steps(&self, survey: &Survey) -> Option<String> {
        // A client that seems unrelated may still have the old list: in another spelling, or at the
        // last step.
        let unrelated = survey.is_changing_nodes.then_some(Lists::Unrelated);
        let steps =
            [Lists::PresentOnly, Lists::NextOnly, Lists::AnotherToo].into_iter().chain(unrelated);
        let description: Vec<_> = steps.filter_map(|lists| self.describe(lists)).collect();
        (!description.is_empty()).then(|| description.join(", "))
    }
}

/// A count of clients, what they have in common, and the first few names.
pub fn enumerate(names: &[String], what: &str) -> String {
    let more = if names.len() > MAX_CLIENTS_SHOWN { ", …" } else { "" };
    let counted = format!("{} {what}", count(names.len(), "client"));
    match &names[..names.len().min(MAX_CLIENTS_SHOWN)] {
        [] => counted,
        some => format!("{counted} ({}{more})", some.join(", ")),
    }
}

pub fn step_skipped(survey: &Survey) -> Vec<Finding> {
    let clients = Clients::with_this_prefix(survey);
    if clients.describe(Lists::PresentOnly).and(clients.describe(Lists::NextOnly)).is_none() {
        return Vec::new();
    }
    quorum_finding(
        "some clients have the present list only, and others the next list only".to_owned(),
        "give both lists to all of them at once, or stop those with one of the lists",
    )
}

pub fn step_open(survey: &Survey) -> Vec<Finding> {
    let fix = "wait until all clients have the lists that this command has, written in the same \
               way, then check again";
    let description = Clients::with_this_prefix(survey).at_other_steps(survey);
    description.map_or_else(Vec::new, |description| quorum_finding(description, fix))
}

pub fn other_prefix(survey: &Survey) -> Vec<Finding> {
    let fix = "check again with their --prefix; if this change does not concern them, add \
               --ignore other-prefix";
    let description = Clients::with_another_prefix(survey).at_other_steps(survey);
    description.map_or_else(Vec::new, |description| {
        quorum_finding(format!("with another prefix, {description}"), fix)
    })
}

pub fn other_lists(survey: &Survey) -> Vec<Finding> {
    let fix = "if they use the same locks, give them the same nodes, written in the same way";
    let description = Clients::with_this_prefix(survey).describe(Lists::Unrelated);
    description.map_or_else(Vec::new, |description| quorum_finding(description, fix))
}

pub fn unused_prefix(survey: &Survey) -> Vec<Finding> {
    // The fingerprints are unknown if the library has rejected the list.
    let is_known = !survey.lists.0.is_empty();
    let others = Clients::with_another_prefix(survey).names();
    if !is_known || others.is_empty() || !Clients::with_this_prefix(survey).0.is_empty() {
        return Vec::new();
    }

    let own = match survey.prefix.as_str() {
        "" => "this command has no prefix".to_owned(),
        prefix => format!("this command has the prefix {prefix:?}"),
    };
    quorum_finding(
        format!(
            "{own}, unlike every connected client: {}",
            enumerate(&others, "with another prefix")
        ),
        "to share their locks, give every command their --prefix; if they only share the servers, \
         do nothing",
    )
}
