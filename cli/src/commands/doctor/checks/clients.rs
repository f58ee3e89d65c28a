//! Checks that compare the node lists and the prefixes of the connected clients with this
//! command's.

use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::Survey;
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
            Self::Same => "the nodes that you gave",
            Self::PresentOnly => "only the old list of nodes",
            Self::NextOnly => "only the new list of nodes",
            Self::AnotherToo => "a second list of nodes that you did not give",
            Self::Unrelated => "other node addresses than you gave",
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
        let uses = if names.len() == 1 { "uses" } else { "use" };
        (!names.is_empty()).then(|| enumerate(&names, &format!("{uses} {}", lists.label())))
    }

    /// Describes the clients that are not at this command's step. `None` if there are none.
    fn at_other_steps(&self, survey: &Survey) -> Option<String> {
        // A client that seems unrelated may still have the old list: in another spelling, or at the
        // last step.
        let unrelated = survey.is_changing_nodes.then_some(Lists::Unrelated);
        let steps =
            [Lists::PresentOnly, Lists::NextOnly, Lists::AnotherToo].into_iter().chain(unrelated);
        let description: Vec<_> = steps.filter_map(|lists| self.describe(lists)).collect();
        (!description.is_empty()).then(|| description.join("; "))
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
    let what = "some clients use only the old list of nodes, and others only the new one";
    let advice = "stop one of these two sets of clients now. Start it again with both lists: the \
                  old one as --nodes, and the new one as --next-nodes";
    vec![Finding::new(what, Fix::advise(advice))]
}

pub fn step_open(survey: &Survey) -> Vec<Finding> {
    let advice = "before the next step, give every client the lists that you gave doctor, spelled \
                  alike. Then run doctor again";
    let description = Clients::with_this_prefix(survey).at_other_steps(survey);
    description.into_iter().map(|what| Finding::new(what, Fix::advise(advice))).collect()
}

pub fn other_prefix(survey: &Survey) -> Vec<Finding> {
    let advice = "run doctor again with their --prefix. If they are to stay on their nodes, pass \
                  --ignore other-prefix";
    let description = Clients::with_another_prefix(survey).at_other_steps(survey);
    let finding = |what| Finding::new(format!("with another prefix, {what}"), Fix::advise(advice));
    description.into_iter().map(finding).collect()
}

pub fn other_lists(survey: &Survey) -> Vec<Finding> {
    let advice = "check that you gave doctor your service's whole list of nodes. All clients of a \
                  lock need the same addresses, spelled alike";
    let description = Clients::with_this_prefix(survey).describe(Lists::Unrelated);
    description.into_iter().map(|what| Finding::new(what, Fix::advise(advice))).collect()
}

pub fn unused_prefix(survey: &Survey) -> Vec<Finding> {
    // The fingerprints are unknown if the library has rejected the list.
    let is_known = !survey.lists.0.is_empty();
    let others = Clients::with_another_prefix(survey).names();
    if !is_known || others.is_empty() || !Clients::with_this_prefix(survey).0.is_empty() {
        return Vec::new();
    }

    let own = match survey.prefix.as_str() {
        "" => "you gave no --prefix, but every connected client has one".to_owned(),
        prefix => format!("you gave the prefix {prefix:?}, which no connected client has"),
    };
    let what = format!("{own}: {}", enumerate(&others, "with another prefix"));
    let advice = "if those are the clients that you mean, give their --prefix to every redquorum \
                  command. If they only share the servers, there is nothing to do";
    vec![Finding::new(what, Fix::advise(advice))]
}
