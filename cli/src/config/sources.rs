//! Resolves each setting from its flag, its environment variable or the file, in that order.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use redquorum::NodeAddress;
use toml::Value;

use super::duration::{Wait, parse_duration, parse_wait};
use super::file::ConfigFile;
use super::path::locate;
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
    pub fn get<T: Setting>(
        &mut self,
        key: &'static str,
        flag: Option<T>,
    ) -> Result<Option<T>, Failure> {
        // A blank variable counts as unset, except for the prefix.
        let variable = variable(key)
            .filter(|value| key == "prefix" || !value.to_string_lossy().trim().is_empty());

        let (source, value) = if let Some(value) = flag {
            (Source::Flag, value)
        } else if let Some(value) = variable {
            let parsed = value
                .into_string()
                .map_err(|_| "expected UTF-8".to_owned())
                .and_then(|text| T::parse(&text.into()));
            (Source::Environment, parsed.map_err(|why| invalid(variable_name(key), why))?)
        } else if let Some(file) = &self.file
            && let Some((line, value)) = file.entries.get(key)
        {
            let place = format!("{}, line {line}: {key}", file.path.display());
            (Source::File, T::parse(value).map_err(|why| invalid(place, why))?)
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

fn variable_name(key: &str) -> String {
    format!("REDQUORUM_{}", key.to_uppercase().replace('-', "_"))
}

/// Treats an empty variable as unset, because scripts and service units often pass on variables
/// without a value.
fn variable(key: &str) -> Option<OsString> {
    std::env::var_os(variable_name(key)).filter(|value| !value.is_empty())
}

/// A type of setting. Environment variables arrive as TOML strings. Errors must not quote the
/// value.
pub trait Setting: Sized {
    fn parse(value: &Value) -> Result<Self, String>;
}

/// Converts a single setting to text, and strips the white space and quotes that an env file may
/// leave around it.
fn scalar(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.trim().trim_matches(['"', '\'']).to_lowercase()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(flag) => Ok(flag.to_string()),
        other => Err(format!("expected text or a number, found {}", other.type_str())),
    }
}

impl Setting for String {
    fn parse(value: &Value) -> Result<Self, String> {
        value.as_str().map(str::to_owned).ok_or_else(|| "expected text in quotes".to_owned())
    }
}

impl Setting for PathBuf {
    fn parse(value: &Value) -> Result<Self, String> {
        match String::parse(value)?.trim_end_matches(['\r', '\n']) {
            "" => Err("expected the path of a file, but it is empty".to_owned()),
            path => Ok(path.into()),
        }
    }
}

impl Setting for bool {
    fn parse(value: &Value) -> Result<Self, String> {
        match scalar(value)?.as_str() {
            "true" | "1" | "yes" | "on" => Ok(true),
            "false" | "0" | "no" | "off" => Ok(false),
            _ => Err("expected true or false".to_owned()),
        }
    }
}

impl Setting for Duration {
    fn parse(value: &Value) -> Result<Self, String> {
        parse_duration(&scalar(value)?)
    }
}

impl Setting for Wait {
    fn parse(value: &Value) -> Result<Self, String> {
        parse_wait(&scalar(value)?)
    }
}

impl Setting for [Duration; 2] {
    fn parse(value: &Value) -> Result<Self, String> {
        let durations: Result<Vec<_>, _> = match value {
            Value::Array(values) => values.iter().map(Duration::parse).collect(),
            value => scalar(value)?.split(',').map(parse_duration).collect(),
        };
        durations?
            .try_into()
            .map_err(|_| "expected two durations, the shortest and the longest".to_owned())
    }
}

impl Setting for Vec<NodeAddress> {
    fn parse(value: &Value) -> Result<Self, String> {
        let nodes = match value {
            Value::Array(values) => NodeAddress::parse_each(
                values.iter().map(String::parse).collect::<Result<Vec<_>, _>>()?,
            ),
            value => NodeAddress::parse_list(&String::parse(value)?),
        };
        nodes.map_err(|error| error.to_string())
    }
}
