//! Latency plots as inline SVG.
//!
//! No plotting crate is used, because the colours must come from the page's CSS to follow its light
//! or dark scheme. Each plot is rendered for a wide page and for a phone, where scaled-down text
//! would be unreadable.

use std::fmt::Write as _;
use std::time::Duration;

use super::series::Series;
use super::step::Step;
use crate::output::format::time;

/// The layout of a plot for one kind of screen.
#[derive(Clone, Copy)]
pub struct Size {
    /// Whether it is for a phone, which has no room for names beside the plot.
    is_narrow: bool,
    width: f64,
    /// The left margin of a plot with named rows.
    name_margin: f64,
    /// The left margin of a plot with a vertical axis.
    axis_margin: f64,
}

const WIDE: Size = Size { is_narrow: false, width: 920.0, name_margin: 190.0, axis_margin: 64.0 };
const NARROW: Size = Size { is_narrow: true, width: 360.0, name_margin: 14.0, axis_margin: 46.0 };

const RIGHT_MARGIN: f64 = 14.0;

/// The most points per series in a timeline. More would overlap.
const MAX_POINTS: usize = 1_500;

/// Renders a plot in both sizes. A media query shows the one that fits.
pub fn both(draw: impl Fn(Size) -> String) -> String {
    format!("<div class=\"wide\">{}</div><div class=\"narrow\">{}</div>", draw(WIDE), draw(NARROW))
}

/// A logarithmic time axis that maps `min..max`, in log seconds, to the coordinates `from..to`.
struct Axis {
    min: f64,
    max: f64,
    from: f64,
    to: f64,
}

impl Axis {
    fn new<'a>(series: impl Iterator<Item = &'a Series>, from: f64, to: f64) -> Self {
        let mut min = f64::MAX;
        let mut max = f64::MIN;
        for series in series.filter(|series| series.len() > 0) {
            min = min.min(series.min().as_secs_f64());
            max = max.max(series.max().as_secs_f64());
        }
        if min > max {
            (min, max) = (1e-3, 1e-2);
        }
        let min = min.max(1e-6);
        Self { min: (min * 0.85).ln(), max: (max.max(min * 2.0) * 1.15).ln(), from, to }
    }

    fn at(&self, seconds: f64) -> f64 {
        let part = (seconds.max(1e-9).ln() - self.min) / (self.max - self.min);
        self.from + part.clamp(0.0, 1.0) * (self.to - self.from)
    }

    /// The horizontal lines and the labels of a vertical axis.
    fn grid(&self, left: f64, size: Size) -> String {
        let mut svg = String::new();
        for tick in self.ticks(26.0) {
            let y = self.at(tick);
            let _ = write!(
                svg,
                "<path class=\"grid\" d=\"M{left:.1} {y:.1}H{:.1}\"/><text class=\"tick side\" \
                 x=\"{:.1}\" y=\"{:.1}\">{}</text>",
                size.width - RIGHT_MARGIN,
                left - 8.0,
                y + 4.0,
                label(tick)
            );
        }
        svg
    }

    /// Ticks at 1, 2 and 5 in each decade, or only at 1 if they would be closer than `min_spacing`
    /// on average.
    fn ticks(&self, min_spacing: f64) -> Vec<f64> {
        let decades = (self.max - self.min) / std::f64::consts::LN_10;
        let steps: &[f64] = if decades * 3.0 * min_spacing < (self.to - self.from).abs() {
            &[1.0, 2.0, 5.0]
        } else {
            &[1.0]
        };
        let powers =
            (-7..4).flat_map(|power| steps.iter().map(move |step| step * 10f64.powi(power)));
        powers.filter(|tick| (self.min..=self.max).contains(&tick.ln())).collect()
    }
}

fn label(seconds: f64) -> String {
    match seconds {
        seconds if seconds < 0.9995e-3 => format!("{:.0} µs", seconds * 1e6),
        seconds if seconds < 0.9995 => format!("{:.0} ms", seconds * 1e3),
        seconds => format!("{seconds:.0} s"),
    }
}

pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn open(size: Size, height: f64, title: &str) -> String {
    format!(
        "<svg viewBox=\"0 0 {:.0} {height:.0}\" role=\"img\" aria-label=\"{}\">",
        size.width,
        escaped(title)
    )
}

/// A ridgeline plot of latency distributions, with the series named `marked` highlighted.
pub fn ridges(series: &[&Series], marked: &str, size: Size) -> String {
    let (row, rise) = if size.is_narrow { (64.0, 30.0) } else { (50.0, 38.0) };
    let height = row * series.len() as f64 + 40.0;
    let axis = Axis::new(series.iter().copied(), size.name_margin, size.width - RIGHT_MARGIN);

    let mut svg = open(size, height, "how the times are spread");
    let bottom = height - 26.0;
    for tick in axis.ticks(52.0) {
        let x = axis.at(tick);
        let _ = write!(
            svg,
            "<path class=\"grid\" d=\"M{x:.1} 8V{bottom:.1}\"/><text class=\"tick\" x=\"{x:.1}\" \
             y=\"{:.1}\">{}</text>",
            height - 8.0,
            label(tick)
        );
    }

    for (index, series) in series.iter().enumerate() {
        let base = row * (index as f64 + 1.0);
        let class = if series.name == marked { "marked" } else { "series" };
        let (x, y) =
            if size.is_narrow { (size.name_margin, base - row + 22.0) } else { (0.0, base - 18.0) };
        let _ = write!(
            svg,
            "<text class=\"name {class}\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>",
            escaped(&series.name)
        );

        if series.len() > 0 {
            let (x, y, side) = if size.is_narrow {
                (size.width - RIGHT_MARGIN, y, " end")
            } else {
                (0.0, base - 1.0, " start")
            };
            let median = time(series.percentile(50.0));
            let p99 = time(series.percentile(99.0));
            let _ = write!(
                svg,
                "<text class=\"tick{side}\" x=\"{x:.1}\" y=\"{y:.1}\">p50 {median} · p99 \
                 {p99}</text>"
            );
        }

        if series.len() == 0 {
            let _ = write!(
                svg,
                "<text class=\"tick\" x=\"{:.1}\" y=\"{:.1}\">no answer in time</text>",
                size.name_margin + 60.0,
                base - 6.0
            );
            continue;
        }

        let _ = write!(
            svg,
            "<path class=\"base\" d=\"M{:.1} {base:.1}H{:.1}\"/><path class=\"ridge {class}\" \
             d=\"{}\"/>",
            size.name_margin,
            size.width - RIGHT_MARGIN,
            ridge(series, &axis, base, rise)
        );

        for (name, percentile) in [("p50", 50.0), ("p99", 99.0)] {
            let took = series.percentile(percentile);
            let x = axis.at(took.as_secs_f64());
            let _ = write!(
                svg,
                "<path class=\"mark {class} {name}\" d=\"M{x:.1} {:.1}V{:.1}\"><title>{} {name} \
                 {}</title></path>",
                base - 12.0,
                base + 4.0,
                escaped(&series.name),
                time(took)
            );
        }
    }
    svg + "</svg>"
}

/// The outline of a smoothed histogram over a logarithmic axis.
fn ridge(series: &Series, axis: &Axis, base: f64, rise: f64) -> String {
    const BINS: usize = 160;
    let mut bins = [0.0_f64; BINS];
    for (_, took) in &series.points {
        let part = (axis.at(took.as_secs_f64()) - axis.from) / (axis.to - axis.from);
        let index = ((part * BINS as f64) as usize).min(BINS - 1);
        if let Some(bin) = bins.get_mut(index) {
            *bin += 1.0;
        }
    }

    const KERNEL: [f64; 7] = [0.03, 0.1, 0.22, 0.3, 0.22, 0.1, 0.03];
    let smooth = |index: usize| -> f64 {
        let near = KERNEL.iter().enumerate().filter_map(|(offset, weight)| {
            let neighbour = (index + offset).checked_sub(3)?;
            Some(weight * bins.get(neighbour)?)
        });
        near.sum()
    };
    let smoothed: Vec<_> = (0..BINS).map(smooth).collect();

    // A square-root scale keeps rare slow replies visible next to the peak.
    let highest = smoothed.iter().copied().fold(0.0, f64::max).sqrt().max(1e-9);
    let step = (axis.to - axis.from) / BINS as f64;
    let mut path = format!("M{:.1} {base:.1}", axis.from);
    for (index, value) in smoothed.iter().enumerate() {
        let x = axis.from + (index as f64 + 0.5) * step;
        let y = base - value.sqrt() / highest * rise;
        let _ = write!(path, "L{x:.1} {y:.1}");
    }
    let _ = write!(path, "L{:.1} {base:.1}Z", axis.to);
    path
}

/// The smallest step in the sequence 1, 2, 5, 10, … that divides `length` into at most `parts`
/// parts.
fn round_step(length: f64, parts: f64) -> f64 {
    let steps = (-2..9).flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10f64.powi(power)));
    steps.into_iter().find(|step| length / step <= parts).unwrap_or(length)
}

/// A scatter plot of latency against time.
pub fn timeline(series: &[(&Series, &str)], size: Size) -> String {
    let left = size.axis_margin;
    let height = if size.is_narrow { 220.0 } else { 260.0 };
    let top = 10.0;
    let bottom = height - 28.0;
    let axis = Axis::new(series.iter().map(|(series, _)| *series), bottom, top);
    let end = series
        .iter()
        .flat_map(|(series, _)| series.points.last())
        .map(|(at, _)| at.as_secs_f64())
        .fold(0.1, f64::max);
    let x = |at: Duration| left + at.as_secs_f64() / end * (size.width - RIGHT_MARGIN - left);

    let mut svg = open(size, height, "the times, one after the other");
    svg += &axis.grid(left, size);
    let step = round_step(end, if size.is_narrow { 3.0 } else { 6.0 });
    for tick in 0..=(end / step) as u32 {
        let seconds = step * f64::from(tick);
        let at = left + (size.width - RIGHT_MARGIN - left) * seconds / end;
        let digits = if step < 0.1 { 2 } else { usize::from(step < 1.0) };
        let _ = write!(
            svg,
            "<text class=\"tick\" x=\"{at:.1}\" y=\"{:.1}\">{seconds:.digits$} s</text>",
            height - 8.0
        );
    }

    for (series, class) in series {
        let step = series.len().div_ceil(MAX_POINTS).max(1);
        let mut path = String::new();
        // Downsample by keeping the maximum of each chunk, so that outliers stay visible.
        for group in series.points.chunks(step) {
            if let Some((at, took)) = group.iter().max_by_key(|(_, took)| *took) {
                let _ = write!(path, "M{:.1} {:.1}h0", x(*at), axis.at(took.as_secs_f64()));
            }
        }
        let few = if series.len() < MAX_POINTS / 3 { " few" } else { "" };
        let _ = write!(svg, "<path class=\"dots {class}{few}\" d=\"{path}\"/>");
    }
    svg + "</svg>"
}

/// A percentile that [`against_load`] plots.
pub struct Curve {
    pub name: &'static str,
    percentile: f64,
    /// The CSS class that gives it its colour.
    pub class: &'static str,
}

pub const CURVES: [Curve; 3] = [
    Curve { name: "p50", percentile: 50.0, class: "good" },
    Curve { name: "p99", percentile: 99.0, class: "accent" },
    Curve { name: "max", percentile: 100.0, class: "" },
];

/// Plots latency against rate on log scales. The steps must be in ascending order of rate.
pub fn against_load(steps: &[Step], size: Size) -> String {
    let left = size.axis_margin;
    let height = if size.is_narrow { 240.0 } else { 280.0 };
    let axis = Axis::new(steps.iter().map(|step| &step.latency), height - 28.0, 10.0);
    let [lowest, highest] = [steps.first(), steps.last()]
        .map(|step| step.map_or(0.0, |step| f64::from(step.rate()).ln()));
    let from = left + 24.0;
    let to = size.width - RIGHT_MARGIN - 24.0;
    let x = |rate: u32| {
        from + (f64::from(rate).ln() - lowest) / (highest - lowest).max(1e-9) * (to - from)
    };

    let mut svg = open(size, height, "latency against load") + &axis.grid(left, size);
    let mut labelled = f64::MIN;
    for rate in steps.iter().map(Step::rate) {
        if x(rate) - labelled >= 54.0 {
            labelled = x(rate);
            let _ = write!(
                svg,
                "<text class=\"tick\" x=\"{labelled:.1}\" y=\"{:.1}\">{rate}/s</text>",
                height - 8.0
            );
        }
    }

    for Curve { name, percentile, class } in CURVES.into_iter().rev() {
        let mut line = String::new();
        let mut points = String::new();
        for step in steps.iter().filter(|step| step.latency.has(percentile)) {
            let rate = step.rate();
            let took = step.latency.percentile(percentile);
            let x = x(rate);
            let y = axis.at(took.as_secs_f64());
            let hollow = if step.is_sustained() { "" } else { " hollow" };
            let _ = write!(line, "{x:.1},{y:.1} ");
            let _ = write!(
                points,
                "<circle class=\"point{hollow}\" cx=\"{x:.1}\" cy=\"{y:.1}\" \
                 r=\"4\"><title>{rate}/s: {name} {}</title></circle>",
                time(took)
            );
        }
        let _ = write!(svg, "<g class=\"curve {class}\"><polyline points=\"{line}\"/>{points}</g>");
    }
    svg + "</svg>"
}

/// A bar chart of the acquisitions by each contender.
pub fn shares(shares: &[u64], size: Size) -> String {
    let row = 26.0;
    let left = if size.is_narrow { 40.0 } else { 110.0 };
    let height = row * shares.len() as f64 + 6.0;
    let max = shares.iter().copied().max().unwrap_or(1).max(1) as f64;

    let mut svg = open(size, height, "how often each contender had the lock");
    for (index, share) in shares.iter().enumerate() {
        let y = row * index as f64 + 4.0;
        let name = if size.is_narrow {
            format!("{}", index + 1)
        } else {
            format!("contender {}", index + 1)
        };
        let width = *share as f64 / max * (size.width - left - 70.0);
        let _ = write!(
            svg,
            "<text class=\"name\" x=\"0\" y=\"{:.1}\">{name}</text><rect class=\"bar\" \
             x=\"{left:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"16\" rx=\"3\"/><text \
             class=\"value\" x=\"{:.1}\" y=\"{:.1}\">{share}</text>",
            y + 13.0,
            left + width + 8.0,
            y + 13.0
        );
    }
    svg + "</svg>"
}
