//! Checks that compare the nodes' clocks with each other and with this machine's.

use std::time::Duration;

use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::Clock;
use crate::commands::doctor::survey::Survey;
use crate::output::format::time;

/// The tolerated clock offset. Clocks synchronised by NTP differ by milliseconds.
const MAX_OFFSET_MICROS: f64 = 1e6;

/// The tolerated difference in clock rate: half of the library's drift allowance.
pub const MAX_DRIFT: f64 = 0.005;

/// How far a client's clock may push fencing tokens ahead of the most advanced node's clock.
const MAX_TOKEN_LEAD_MICROS: f64 = 10e6;

/// Returns the clocks that could be read, and the median of the value that `of` selects.
fn clocks(survey: &Survey, of: impl Fn(&Clock) -> f64) -> (Vec<(usize, Clock)>, f64) {
    let read: Vec<_> =
        survey.distinct().filter_map(|(index, _, server)| Some((index, server.clock?))).collect();
    let mut values: Vec<_> = read.iter().map(|(_, clock)| of(clock)).collect();
    values.sort_by(f64::total_cmp);
    let median = values.get(values.len() / 2).copied().unwrap_or_default();
    (read, median)
}

/// Advises synchronising the clock of the node's host.
fn synchronise(survey: &Survey, index: usize) -> Fix {
    let host = survey.endpoints[index].host.as_deref().unwrap_or("this machine");
    Fix::advise(format!(
        "synchronise the clock of {host} with NTP, and let it slew: a step forward makes keys \
         expire early, held locks among them"
    ))
}

fn micros(micros: f64) -> String {
    time(Duration::from_micros(micros.abs() as u64))
}

pub fn clock_offset(survey: &Survey) -> Vec<Finding> {
    let (read, median) = clocks(survey, |clock| clock.offset);
    let off = read.into_iter().filter_map(|(index, clock)| {
        let off = clock.offset - median;
        if off.abs() <= MAX_OFFSET_MICROS + clock.uncertainty {
            return None;
        }
        let way = if off > 0.0 { "ahead of" } else { "behind" };
        let what = format!("has a clock that is {} {way} the other nodes'", micros(off));
        Some(Finding::new(what, synchronise(survey, index)).on(index))
    });
    off.collect()
}

pub fn clock_rate(survey: &Survey) -> Vec<Finding> {
    let (read, median) = clocks(survey, |clock| clock.drift);
    // The median is itself a measurement, so allow for the largest error of any clock.
    let median_uncertainty =
        read.iter().map(|(_, clock)| clock.rate_uncertainty).fold(0.0, f64::max);
    let speed = |drift: f64| {
        format!("{:.1} % {}", drift.abs() * 100.0, if drift > 0.0 { "faster" } else { "slower" })
    };

    let mut findings = Vec::new();
    for (index, clock) in read {
        let off = clock.drift - median;
        if off.abs() > MAX_DRIFT + clock.rate_uncertainty + median_uncertainty {
            let what = format!("has a clock that runs {} than the other nodes'", speed(off));
            findings.push(Finding::new(what, synchronise(survey, index)).on(index));
        }
    }

    // The median hides the drift of a single node, and a drift that all nodes share.
    if median.abs() > MAX_DRIFT + median_uncertainty {
        let advice = "synchronise the nodes and this machine with NTP. If a clock is just being \
                      corrected, run doctor again later";
        let what = format!("the nodes' clocks run {} than this machine's", speed(median));
        findings.push(Finding::new(what, Fix::advise(advice)));
    }
    findings
}

/// Reports a quorum of nodes whose clocks are behind. A client that reaches only those nodes would
/// propose fencing tokens that are too low. If all nodes seem to be behind, the local clock is
/// probably ahead, which [`client_clock`] reports.
pub fn fencing_clocks(survey: &Survey) -> Vec<Finding> {
    let (read, _) = clocks(survey, |clock| clock.offset);
    let behind: Vec<_> = read
        .iter()
        .filter(|(_, clock)| clock.offset < -MAX_TOKEN_LEAD_MICROS - clock.uncertainty)
        .collect();
    if behind.len() <= survey.endpoints.len() / 2 || behind.len() == read.len() {
        return Vec::new();
    }

    let finding = |(index, clock): &(usize, Clock)| {
        let what = format!("has a clock that is {} behind this machine's", micros(clock.offset));
        Finding::new(what, synchronise(survey, *index)).on(*index)
    };
    behind.into_iter().map(finding).collect()
}

pub fn client_clock(survey: &Survey) -> Vec<Finding> {
    let (read, median) = clocks(survey, |clock| clock.offset);
    if read.is_empty() || median.abs() <= MAX_TOKEN_LEAD_MICROS {
        return Vec::new();
    }
    let way = if median < 0.0 { "ahead of" } else { "behind" };
    let what = format!("the clock of this machine is {} {way} the nodes'", micros(median));
    vec![Finding::new(what, Fix::advise("synchronise this machine and the nodes with NTP"))]
}
