//! The stored history of a job's runs, for reports. Whether a period runs never depends on it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::protocol::lock::message::{Data, Reply};

/// How many periods a history keeps.
pub const MAX_HISTORY: usize = 10;

/// How many of those are kept for having the latest dates, however long ago they ran. Monitoring
/// needs the latest period even after many reruns of earlier ones. There are several, since a
/// mistyped ID can name a date in the future.
const KEPT_BY_DATE: usize = 5;

/// The longest description of a runner or of a failure, in bytes.
const MAX_TEXT: usize = 128;

/// One attempt. Stored as a line of tab-separated fields: the version 1, serial, attempt, start,
/// end, `running`, `ok` or `failed`, the period in hex, runner, reason, and optionally the UTC
/// offset. Further fields are ignored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Run {
    /// Orders the runs of a job without comparing the clocks of its hosts.
    pub serial: u64,
    pub period: Vec<u8>,
    /// The number of this attempt within the period, from 1.
    pub attempt: u32,
    /// A description of the caller that ran this attempt.
    pub runner: String,
    /// The UTC offset in seconds of the time zone that the period is named in, if the caller gave
    /// it.
    pub utc_offset: Option<i32>,
    /// When the attempt started, in milliseconds since 1970 on the runner's clock.
    pub started: u64,
    /// When the attempt ended, in milliseconds since 1970, and its result with the reason for a
    /// failure. `None` while the attempt runs.
    pub ended: Option<(u64, Result<(), String>)>,
}

impl Run {
    pub fn encode(&self) -> String {
        let Self { serial, attempt, started, .. } = self;
        let (ended, result, reason) = match &self.ended {
            None => (0, "running", ""),
            Some((at, Ok(()))) => (*at, "ok", ""),
            Some((at, Err(reason))) => (*at, "failed", reason.as_str()),
        };
        let period = hex(&self.period);
        let runner = field(&self.runner);
        let reason = field(reason);
        let offset = self.utc_offset.map_or_else(String::new, |offset| format!("\t{offset}"));
        format!(
            "1\t{serial}\t{attempt}\t{started}\t{ended}\t{result}\t{period}\t{runner}\t{reason}{offset}"
        )
    }

    pub fn decode(line: &[u8]) -> Option<Self> {
        let fields: Vec<_> = str::from_utf8(line).ok()?.split('\t').collect();
        let ["1", serial, attempt, started, ended, result, period, runner, reason, ..] = fields[..]
        else {
            return None;
        };
        let result = match result {
            "ok" => Some(Ok(())),
            "failed" => Some(Err(field(reason))),
            _ => None,
        };
        let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
        Some(Self {
            serial: serial.parse().ok()?,
            period: period.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?,
            attempt: attempt.parse().ok()?,
            runner: field(runner),
            utc_offset: fields.get(9).and_then(|offset| offset.parse().ok()),
            started: started.parse().ok()?,
            ended: Some(ended.parse().ok()?).zip(result),
        })
    }
}

/// Truncates `text` to [`MAX_TEXT`] bytes, and replaces the field and line separators with spaces.
fn field(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT)].replace(['\t', '\n'], " ")
}

/// The last run of each of a job's latest periods, newest first. Each run is stored as one line.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History(Vec<Run>);

impl History {
    /// Merges the nodes' copies of the history, since any node may have missed a write.
    pub fn merge(replies: &[Reply]) -> Self {
        let lines =
            replies.iter().filter_map(stored).flat_map(|copy| copy.split(|byte| *byte == b'\n'));
        // The copies nearly always agree.
        let mut seen = BTreeSet::new();
        Self::of(lines.filter(|line| seen.insert(*line)).filter_map(Run::decode).collect())
    }

    fn of(mut runs: Vec<Run>) -> Self {
        runs.sort_by_key(|run| Reverse((run.serial, run.started, run.ended.is_some())));
        let mut seen = BTreeSet::new();
        runs.retain(|run| seen.insert(run.period.clone()));

        // Dates sort as text if they have the same form. A job that has stopped using dates keeps
        // none.
        let form = runs.iter().take(KEPT_BY_DATE).find_map(|run| date_form(&run.period));
        let has_same_form = |period: &&Vec<u8>| form.is_some() && date_form(period) == form;
        let mut kept: Vec<_> =
            seen.iter().rev().filter(has_same_form).take(KEPT_BY_DATE).cloned().collect();
        for run in &runs {
            if kept.len() < MAX_HISTORY && !kept.contains(&run.period) {
                kept.push(run.period.clone());
            }
        }
        runs.retain(|run| kept.contains(&run.period));
        Self(runs)
    }

    pub fn runs(&self) -> &[Run] {
        &self.0
    }

    pub(super) fn next_serial(&self) -> u64 {
        self.0.first().map_or(1, |run| run.serial.saturating_add(1))
    }

    /// Encodes the history for storage, with `run` added.
    pub(super) fn encode_with(&self, run: &Run) -> String {
        let runs = Self::of([run].into_iter().chain(&self.0).cloned().collect()).0;
        runs.iter().map(Run::encode).collect::<Vec<_>>().join("\n")
    }
}

/// A period's ID with each digit replaced by zero, if the ID contains a year as dates, weeks and
/// times do.
fn date_form(period: &[u8]) -> Option<Vec<u8>> {
    let form: Vec<_> =
        period.iter().map(|byte| if byte.is_ascii_digit() { b'0' } else { *byte }).collect();
    form.windows(5).any(|part| part == b"0000-" || part == b"0000/").then_some(form)
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

pub(super) fn stored(reply: &Reply) -> Option<&Arc<[u8]>> {
    if let Reply::Data(Data::Record(value)) = reply { Some(value) } else { None }
}

#[cfg(test)]
mod tests {
    use super::super::MAX_PERIOD;
    use super::*;
    use crate::protocol::lock::message::{Data, MAX_LONG_RECORD, MAX_RECORD};

    fn copy(text: &str) -> Reply {
        Reply::Data(Data::Record(text.as_bytes().into()))
    }

    #[test]
    fn the_history_encoding_is_stable() {
        let ended = Some((9, Err("exit code 3".to_owned())));
        let run = Run {
            serial: 4,
            period: b"a\n".into(),
            attempt: 2,
            runner: "web-3".into(),
            utc_offset: None,
            started: 7,
            ended,
        };
        let line = "1\t4\t2\t7\t9\tfailed\t610a\tweb-3\texit code 3";
        assert_eq!(run.encode(), line);
        assert_eq!(Run::decode(format!("{line}\tlater field").as_bytes()), Some(run.clone()));
        let zoned = Run { utc_offset: Some(-3_600), ..run };
        assert_eq!(zoned.encode(), format!("{line}\t-3600"));
        assert_eq!(Run::decode(zoned.encode().as_bytes()), Some(zoned));
        assert_eq!(Run::decode(b"1"), None);
    }

    #[test]
    fn the_longest_history_fits_the_record_size_limit() {
        let text = "é\t\n".repeat(200);
        let mut history = History::default();
        for number in 0..=MAX_HISTORY as u8 {
            let run = Run {
                serial: u64::MAX - 100 + u64::from(number),
                period: vec![number; MAX_PERIOD],
                attempt: u32::MAX,
                runner: text.clone(),
                utc_offset: Some(i32::MIN),
                started: u64::MAX,
                ended: Some((u64::MAX, Err(text.clone()))),
            };
            let stored = history.encode_with(&run);
            assert!(run.encode().len() <= MAX_RECORD && stored.len() <= MAX_LONG_RECORD);
            history = History::merge(&[copy(&stored)]);
        }
        let periods: Vec<_> = history.runs().iter().map(|run| run.period[0]).collect();
        assert_eq!(periods, (1..=MAX_HISTORY as u8).rev().collect::<Vec<_>>());
    }

    #[test]
    fn history_keeps_the_latest_dates_despite_reruns_of_earlier_ones() {
        let kept = |periods: &[String]| {
            let mut history = History::default();
            for period in periods {
                let run = Run {
                    serial: history.next_serial(),
                    period: period.clone().into(),
                    ..Run::default()
                };
                history = History::merge(&[copy(&history.encode_with(&run))]);
            }
            history
                .runs()
                .iter()
                .rev()
                .map(|run| String::from_utf8(run.period.clone()).unwrap())
                .collect::<Vec<_>>()
        };
        let days: Vec<_> = (10..30).map(|day| format!("2027-01-{day}")).collect();
        assert_eq!(kept(&days), days[10..]);

        let backfill: Vec<_> = days.iter().rev().cloned().collect();
        assert_eq!(kept(&backfill), [&backfill[..5], &backfill[15..]].concat());

        let prefixed: Vec<_> = backfill.iter().map(|day| format!("report-{day}")).collect();
        assert_eq!(kept(&prefixed), [&prefixed[..5], &prefixed[15..]].concat());

        let names: Vec<_> = (10..30).rev().map(|number| format!("batch-{number}")).collect();
        assert_eq!(kept(&names), names[10..]);

        assert_eq!(kept(&[&days[..], &names].concat()), names[10..]);

        let weeks_then_days = [&["2027-W02".to_owned()][..], &days].concat();
        assert_eq!(kept(&weeks_then_days), days[10..]);
    }

    #[test]
    fn merging_histories_keeps_the_last_run_of_each_period() {
        let run = |serial, period: &str, ended| Run {
            serial,
            period: period.into(),
            ended,
            ..Run::default()
        };
        let first = run(1, "a", None);
        let retry = run(3, "a", Some((5, Ok(()))));
        let other = run(2, "b", None);
        let lines = [&first, &run(3, "a", None), &retry, &other].map(|run| copy(&run.encode()));
        assert_eq!(
            History::merge(&[&lines[..], &[copy("junk"), Reply::Absent]].concat()).runs(),
            [retry, other]
        );
    }

    #[test]
    fn a_long_description_is_cut_at_a_character_boundary() {
        for (character, kept) in [("a", MAX_TEXT), ("€", MAX_TEXT / 3)] {
            assert_eq!(field(&character.repeat(200)), character.repeat(kept));
        }
    }
}
