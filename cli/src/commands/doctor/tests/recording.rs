//! Stores a [`Survey`] as JSON. Fields whose types belong to other crates name this module in
//! `#[serde(with = …)]`.

use std::time::Duration;

use redquorum::{Denial, Explanation, NodeFault, NodeList, SeedReport, ServerMessage};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::commands::doctor::server::ServerInfo;
use crate::commands::doctor::survey::Survey;
use crate::config::endpoint::Endpoint;

/// The beginnings of the `INFO` fields that are recorded. The others would only bloat the files, or
/// describe the machine that made them.
const FIELDS: [&str; 23] = [
    "aof_base_size",
    "aof_enabled",
    "aof_last_write_status",
    "aof_rewrite_",
    "cluster_enabled",
    "connected_",
    "evicted_keys",
    "master_host",
    "master_link_status",
    "master_port",
    "master_replid",
    "maxclients",
    "maxmemory",
    "rdb_last_bgsave_time_sec",
    "redis_version",
    "role",
    "run_id",
    "slave",
    "sync_",
    "total_system_memory",
    "unexpected_error_replies",
    "uptime_in_seconds",
    "valkey_version",
];

/// The JSON of a survey, with one line for each field, node or server.
pub fn to_json(mut survey: Survey) -> String {
    let replicas = survey.members.iter_mut().flat_map(|members| &mut members.replicas);
    for server in survey.servers.iter_mut().chain(replicas.map(|(_, server)| server)) {
        server.info.retain(|name, _| {
            name == "used_memory" || FIELDS.iter().any(|field| name.starts_with(field))
        });
        server.settings.entry("dir".to_owned()).and_modify(|dir| *dir = "/data".to_owned());
    }

    let Ok(Value::Object(fields)) = serde_json::to_value(survey) else { panic!("no object") };
    let lines = fields.iter().map(|(name, value)| match value {
        Value::Array(items) if items.len() > 1 => {
            let items: Vec<_> = items.iter().map(Value::to_string).collect();
            format!("{name:?}: [\n  {}\n]", items.join(",\n  "))
        }
        value => format!("{name:?}: {value}"),
    });
    format!("{{\n{}\n}}\n", lines.collect::<Vec<_>>().join(",\n"))
}

pub fn serialize<T: Recorded, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.record().serialize(serializer)
}

pub fn deserialize<'a, T: Recorded, D: Deserializer<'a>>(deserializer: D) -> Result<T, D::Error> {
    T::Form::deserialize(deserializer).map(T::restore)
}

/// A type that is stored in another form.
pub trait Recorded {
    type Form: Serialize + DeserializeOwned;

    fn record(&self) -> Self::Form;
    fn restore(form: Self::Form) -> Self;
}

impl<T: Recorded> Recorded for Option<T> {
    type Form = Option<T::Form>;

    fn record(&self) -> Self::Form {
        self.as_ref().map(T::record)
    }

    fn restore(form: Self::Form) -> Self {
        form.map(T::restore)
    }
}

impl<T: Recorded> Recorded for Vec<T> {
    type Form = Vec<T::Form>;

    fn record(&self) -> Self::Form {
        self.iter().map(T::record).collect()
    }

    fn restore(form: Self::Form) -> Self {
        form.into_iter().map(T::restore).collect()
    }
}

/// A marker.
impl Recorded for Vec<u8> {
    type Form = String;

    fn record(&self) -> String {
        String::from_utf8_lossy(self).into_owned()
    }

    fn restore(form: String) -> Self {
        form.into_bytes()
    }
}

/// A refused command.
impl Recorded for (&'static str, ServerMessage) {
    type Form = (String, <ServerMessage as Recorded>::Form);

    fn record(&self) -> Self::Form {
        (self.0.to_owned(), self.1.record())
    }

    fn restore((name, error): Self::Form) -> Self {
        (name.leak(), ServerMessage::restore(error))
    }
}

/// A replica.
impl Recorded for (Endpoint, ServerInfo) {
    type Form = (RecordedEndpoint, ServerInfo);

    fn record(&self) -> Self::Form {
        (self.0.record(), self.1.clone())
    }

    fn restore((endpoint, server): Self::Form) -> Self {
        (Endpoint::restore(endpoint), server)
    }
}

/// The one of `values` that has this `Debug` form.
fn named<T: std::fmt::Debug, const N: usize>(values: [T; N], name: &str) -> T {
    let found = values.into_iter().find(|value| format!("{value:?}") == name);
    found.unwrap_or_else(|| panic!("add {name} to the values that can be restored"))
}

impl Recorded for NodeList {
    type Form = String;

    fn record(&self) -> String {
        format!("{self:?}")
    }

    fn restore(name: String) -> Self {
        named([Self::Present, Self::Next, Self::Both], &name)
    }
}

impl Recorded for NodeFault {
    type Form = String;

    fn record(&self) -> String {
        format!("{self:?}")
    }

    fn restore(name: String) -> Self {
        let faults = [
            Self::Denied(Denial::Channel),
            Self::Denied(Denial::Command),
            Self::Denied(Denial::Key),
            Self::Denied(Denial::Other),
            Self::Full,
            Self::LoginRefused,
            Self::NobodyListens,
            Self::Other,
            Self::ReadOnly,
            Self::Unsafe,
        ];
        named(faults, &name)
    }
}

impl Recorded for ServerMessage {
    type Form = (String, String);

    fn record(&self) -> Self::Form {
        (self.fault().record(), self.to_string())
    }

    fn restore((fault, text): Self::Form) -> Self {
        Self::new(NodeFault::restore(fault), text)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum RecordedExplanation {
    Observed(String),
    WithCure(String, String),
}

impl Recorded for Explanation {
    type Form = RecordedExplanation;

    fn record(&self) -> RecordedExplanation {
        let observed = self.observed();
        match self.cure() {
            Some(cure) => RecordedExplanation::WithCure(observed, cure),
            None => RecordedExplanation::Observed(observed),
        }
    }

    fn restore(form: RecordedExplanation) -> Self {
        match form {
            RecordedExplanation::Observed(observed) => observed.into(),
            RecordedExplanation::WithCure(observed, cure) => Self::sentences(observed, cure),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct RecordedEndpoint {
    /// The node's address, without its login.
    url: String,
    /// The user, if the address has a password.
    user: Option<String>,
    server: String,
}

impl Recorded for Endpoint {
    type Form = RecordedEndpoint;

    fn record(&self) -> RecordedEndpoint {
        let settings = self.info.redis_settings();
        RecordedEndpoint {
            url: self.node.redacted_url(),
            user: settings.password().map(|_| settings.username().unwrap_or_default().to_owned()),
            server: self.name.clone(),
        }
    }

    fn restore(RecordedEndpoint { url, user, server }: RecordedEndpoint) -> Self {
        let login = user.map(|user| format!("{user}:secret@")).unwrap_or_default();
        let node = Self::of(url.replacen("://", &format!("://{login}"), 1)).expect("an address");
        let (host, port) = server.rsplit_once(':').expect("a port");
        node.at(host, port.parse().expect("a port"))
    }
}

#[derive(Serialize, Deserialize)]
pub struct RecordedSeed {
    seed: String,
    primary: Result<String, String>,
    fault: Option<String>,
    is_verifiable: bool,
    down_after: Option<Duration>,
    quorum: Option<(u64, u64)>,
    #[serde(default)]
    sees_primary_down: bool,
}

impl Recorded for SeedReport {
    type Form = RecordedSeed;

    fn record(&self) -> RecordedSeed {
        let Self { seed, primary, fault, is_verifiable, down_after, quorum, sees_primary_down } =
            self.clone();
        RecordedSeed {
            seed,
            primary,
            fault: fault.record(),
            is_verifiable,
            down_after,
            quorum,
            sees_primary_down,
        }
    }

    fn restore(form: RecordedSeed) -> Self {
        let RecordedSeed {
            seed,
            primary,
            fault,
            is_verifiable,
            down_after,
            quorum,
            sees_primary_down,
        } = form;
        Self {
            seed,
            primary,
            fault: Recorded::restore(fault),
            is_verifiable,
            down_after,
            quorum,
            sees_primary_down,
        }
    }
}
