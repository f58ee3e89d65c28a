//! Resolves each setting from its flag, its environment variable or the file, in that order.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use redquorum::NodeAddress;
use redquorum::shared_settings::{
    Setting, Variables, WaitLimit, WrittenTtl, locate, variable_name,
};
use toml::Value;

use super::file::ConfigFile;
use crate::exit::Failure;

/// Where a setting comes from, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Flag,
    Environment,
    File,
    Default,
}

/// The sources of all settings.
#[derive(Clone, Default)]
pub struct Origins {
    pub file: Option<PathBuf>,
    sources: BTreeMap<&'static str, Source>,
}

impl Origins {
    pub fn of(&self, key: &str) -> Source {
        self.sources.get(key).copied().unwrap_or(Source::Default)
    }

    /// Names the flag, variable or file that set `key`.
    pub fn describe(&self, key: &str) -> String {
        match (self.of(key), &self.file) {
            (Source::Flag, _) => format!("--{key}"),
            (Source::Environment, _) => variable_name(key),
            (Source::File, Some(path)) => path.display().to_string(),
            _ => "default".to_owned(),
        }
    }
}

pub struct Resolver {
    file: Option<ConfigFile>,
    pub origins: Origins,
}

impl Resolver {
    pub fn new(flag: Option<PathBuf>) -> Result<Self, Failure> {
        let mut resolver = Self { file: None, origins: Origins::default() };
        resolver.file = ConfigFile::find(resolver.path("config", flag)?)?;
        resolver.origins.file = resolver.file.as_ref().map(|file| file.path.clone());
        Ok(resolver)
    }

    pub fn ignore_in_file(&mut self, key: &str) {
        if let Some(file) = &mut self.file {
            file.entries.remove(key);
        }
    }

    /// Returns the value from the source with the highest precedence, and records that source.
    pub fn get<T: FileSetting>(
        &mut self,
        key: &'static str,
        flag: Option<T>,
    ) -> Result<Option<T>, Failure> {
        let (source, value) = if let Some(value) = flag {
            (Source::Flag, value)
        } else if let Some(value) =
            Variables::OF_PROCESS.get(key).map_err(|why| invalid(variable_name(key), why))?
        {
            (Source::Environment, value)
        } else if let Some(file) = &self.file
            && let Some((line, value)) = file.entries.get(key)
        {
            let place = format!("{}, line {line}: {key}", file.path.display());
            (Source::File, T::from_toml(value).map_err(|why| invalid(place, why))?)
        } else {
            return Ok(None);
        };

        self.origins.sources.insert(key, source);
        Ok(Some(value))
    }

    /// Like [`Self::get`], for the path of a file. A relative path in the configuration file counts
    /// from that file's folder first.
    pub fn path(
        &mut self,
        key: &'static str,
        flag: Option<PathBuf>,
    ) -> Result<Option<PathBuf>, Failure> {
        let Some(written) = self.get(key, flag)? else { return Ok(None) };
        let (place, folder) = match (self.origins.of(key), self.origins.file.as_deref()) {
            (Source::File, Some(file)) => (format!("{}: {key}", file.display()), file.parent()),
            _ => (self.origins.describe(key), None),
        };
        locate(&written, folder).map(Some).map_err(|why| invalid(place, why))
    }

    /// Resolves a node list whose flag may be repeated. It is parsed here because clap's errors
    /// would quote the addresses, including passwords.
    pub fn nodes(
        &mut self,
        key: &'static str,
        flags: &[String],
    ) -> Result<Vec<NodeAddress>, Failure> {
        let flag = NodeAddress::parse_list(&flags.join(","))
            .map_err(|why| invalid(format!("--{key}"), why))?;
        Ok(self.get(key, Some(flag).filter(|nodes| !nodes.is_empty()))?.unwrap_or_default())
    }
}

fn invalid(place: String, why: impl Display) -> Failure {
    Failure::config(format!("{place}: {why}")).next("`redquorum help nodes` describes the settings")
}

/// A type of setting, as TOML writes it. Errors must not quote the value.
pub trait FileSetting: Setting {
    fn from_toml(value: &Value) -> Result<Self, String> {
        Self::parse(&scalar(value)?)
    }
}

fn scalar(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(flag) => Ok(flag.to_string()),
        other => Err(format!("expected text or a number, found {}", other.type_str())),
    }
}

fn text(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| "expected text in quotes".to_owned())
}

impl FileSetting for bool {}
impl FileSetting for Duration {}
impl FileSetting for WaitLimit {}
impl FileSetting for WrittenTtl {}

impl FileSetting for String {
    fn from_toml(value: &Value) -> Result<Self, String> {
        Self::parse(text(value)?)
    }
}

impl FileSetting for PathBuf {
    fn from_toml(value: &Value) -> Result<Self, String> {
        Self::parse(text(value)?)
    }
}

impl FileSetting for [Duration; 2] {
    fn from_toml(value: &Value) -> Result<Self, String> {
        match value.as_array().map(Vec::as_slice) {
            Some([least, most]) => Ok([Duration::from_toml(least)?, Duration::from_toml(most)?]),
            Some(_) => Err("expected two durations, the shortest and the longest".to_owned()),
            None => Self::parse(&scalar(value)?),
        }
    }
}

impl FileSetting for Vec<NodeAddress> {
    fn from_toml(value: &Value) -> Result<Self, String> {
        let Value::Array(values) = value else { return Self::parse(text(value)?) };
        let addresses = values.iter().map(text).collect::<Result<Vec<_>, _>>()?;
        NodeAddress::parse_each(addresses).map_err(|error| error.to_string())
    }
}
