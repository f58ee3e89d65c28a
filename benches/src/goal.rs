//! The goals that figures are shown with.

/// A bound on a figure. Missing it does not fail the run, since timing depends on the machine.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    /// The highest figure that meets the goal.
    AtMost(f64),
    /// The lowest figure that meets the goal.
    AtLeast(f64),
}

impl Goal {
    /// The goal as a table cell, marked if any of `figures` misses it.
    pub fn judge(self, figures: &[f64]) -> String {
        let (sign, bound, is_met) = match self {
            Self::AtMost(bound) => ('≤', bound, figures.iter().all(|figure| *figure <= bound)),
            Self::AtLeast(bound) => ('≥', bound, figures.iter().all(|figure| *figure >= bound)),
        };
        format!("{sign} {bound}{}", if is_met { "" } else { " MISSED" })
    }
}
