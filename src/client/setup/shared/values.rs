//! The values of settings, as a variable or a file writes them.

use std::path::PathBuf;
use std::time::Duration;

use crate::client::NodeAddress;
use crate::client::error::BuildError;

/// A bare TTL of this many seconds or more that ends in 000 was probably meant as milliseconds.
const MIN_DOUBTFUL_TTL_SECS: u64 = 5_000;

/// A type of setting. Errors must not quote the text, which may be a misplaced password.
pub trait Setting: Sized {
    fn parse(text: &str) -> Result<Self, String>;
}

/// Strips the white space and quotes that an env file may leave around a value.
fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    super::duration::parse(text).ok_or_else(|| {
        "expected a duration such as 500ms, 10s or 1m30s, up to 100 years".to_owned()
    })
}

impl Setting for String {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }
}

impl Setting for PathBuf {
    fn parse(text: &str) -> Result<Self, String> {
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err("expected the path of a file, but it is empty".to_owned()),
            path => Ok(path.into()),
        }
    }
}

impl Setting for bool {
    fn parse(text: &str) -> Result<Self, String> {
        match unquoted(text).to_lowercase().as_str() {
            "true" | "1" | "yes" | "on" => Ok(true),
            "false" | "0" | "no" | "off" => Ok(false),
            _ => Err("expected true or false".to_owned()),
        }
    }
}

impl Setting for Duration {
    fn parse(text: &str) -> Result<Self, String> {
        parse_duration(unquoted(text))
    }
}

/// The range of a backoff.
impl Setting for [Duration; 2] {
    fn parse(text: &str) -> Result<Self, String> {
        let durations: Result<Vec<_>, _> = unquoted(text).split(',').map(parse_duration).collect();
        durations?
            .try_into()
            .map_err(|_| "expected two durations, the shortest and the longest".to_owned())
    }
}

impl Setting for Vec<NodeAddress> {
    fn parse(text: &str) -> Result<Self, String> {
        NodeAddress::parse_list(text).map_err(|error| error.to_string())
    }
}

/// How long to wait for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitLimit {
    AtMost(Duration),
    Forever,
}

impl Setting for WaitLimit {
    fn parse(text: &str) -> Result<Self, String> {
        if unquoted(text).eq_ignore_ascii_case("forever") {
            return Ok(Self::Forever);
        }
        Duration::parse(text).map(Self::AtMost)
    }
}

/// A TTL, and whether it was written without a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrittenTtl {
    pub duration: Duration,
    is_bare: bool,
}

impl WrittenTtl {
    /// Fails if its writer has probably meant milliseconds, as other lock libraries count. Only a
    /// client that takes locks asks this, so that a stored file still opens.
    pub fn check_unit(self) -> Result<(), BuildError> {
        let number = self.duration.as_secs();
        let is_round = number.is_multiple_of(1_000) && self.duration.subsec_nanos() == 0;
        if self.is_bare && is_round && number >= MIN_DOUBTFUL_TTL_SECS {
            return Err(BuildError::TtlWithoutUnit { number });
        }
        Ok(())
    }
}

impl Setting for WrittenTtl {
    fn parse(text: &str) -> Result<Self, String> {
        let is_bare = unquoted(text).trim().parse::<f64>().is_ok();
        Ok(Self { duration: Duration::parse(text)?, is_bare })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_ttl_in_round_thousands_is_taken_for_milliseconds() {
        let is_refused = |text| WrittenTtl::parse(text).expect(text).check_unit().is_err();

        for text in ["5000", "30000", "120000", " '30000'\r", "30000.0", "3e4"] {
            assert!(is_refused(text), "{text}");
        }
        for text in ["30", "3600", "4000", "5400", "86400", "30000.5", "30000s", "30000ms", "5h"] {
            assert!(!is_refused(text), "{text}");
        }
    }
}
