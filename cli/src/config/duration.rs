//! Durations and wait limits in flags and in the configuration file.

use std::time::{Duration, Instant};

use redquorum::LockRequest;

/// How long to wait for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    No,
    AtMost(Duration),
    Forever,
}

impl Wait {
    /// A request that waits so long, counted from when it all began.
    pub fn of(self, request: LockRequest, began: Instant) -> LockRequest {
        match self {
            Self::No => request.without_waiting(),
            Self::Forever => request.wait_forever(),
            Self::AtMost(limit) => request.wait(limit.saturating_sub(began.elapsed())),
        }
    }
}

pub fn parse_wait(text: &str) -> Result<Wait, String> {
    match text {
        "forever" => Ok(Wait::Forever),
        text => parse_duration(text).map(|time| if time.is_zero() { Wait::No } else { Wait::AtMost(time) }),
    }
}

/// Reads a time: a number with ms, s, m, h or d. A number alone is seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let split = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    if number.is_empty() {
        return Err(format!("\"{text}\" is no time: use 500ms, 10s or 1.5m"));
    }
    let seconds = match unit.trim() {
        "us" | "µs" => 0.000_001,
        "ms" => 0.001,
        "" | "s" => 1.0,
        "m" | "min" => 60.0,
        "h" => 3_600.0,
        "d" => 86_400.0,
        other => return Err(format!("\"{other}\" is no unit of time: use ms, s, m, h or d")),
    };
    let number: f64 = number.parse().map_err(|_| format!("\"{text}\" is no time: use 500ms, 10s or 1.5m"))?;
    let micros = (number * seconds * 1e6).round();
    // A hundred years are more than any server takes, and far from where the arithmetic would end.
    if micros > 3_155_760_000.0 * 1e6 {
        return Err(format!("\"{text}\" is longer than a hundred years"));
    }
    Ok(Duration::from_micros(micros as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time is read with its unit, and as seconds without.
    #[test]
    fn times_are_read() {
        for (text, millis) in
            [("500ms", 500), ("10", 10_000), ("1.5s", 1_500), ("2m", 120_000), ("1h", 3_600_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "s", "5 parsecs", "-1s", "1e300", "9999999999d", "1.2.3"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        assert_eq!(parse_wait("0"), Ok(Wait::No));
        assert_eq!(parse_wait("forever"), Ok(Wait::Forever));
    }
}
