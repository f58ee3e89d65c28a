//! The Prometheus text format.

use std::fmt::Write as _;

use super::format::escape_controls;

/// Gauges in the Prometheus text format, for the node exporter's textfile collector.
#[derive(Debug, Default)]
pub struct Metrics {
    pub text: String,
}

impl Metrics {
    /// Appends a gauge with one sample for each set of labels.
    pub fn add<'a>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (&'a [(&'static str, String)], f64)>,
    ) {
        let _ = write!(self.text, "# HELP {name} {help}.\n# TYPE {name} gauge\n");
        for (labels, value) in values {
            let labels = labels.iter().map(|(name, value)| {
                // The format has an escape for line breaks, but none for other control characters.
                let lines = value
                    .split('\n')
                    .map(|line| escape_controls(line).replace('\\', "\\\\").replace('"', "\\\""));
                let value = lines.collect::<Vec<_>>().join("\\n");
                format!("{name}=\"{value}\"")
            });
            let labels = labels.collect::<Vec<_>>().join(",");
            let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
            let _ = writeln!(self.text, "{name}{labels} {value}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut metrics = Metrics::default();
        metrics.add("x", "Any", [(&[("key", "a\"b\\c\nd".to_owned())][..], 0.5), (&[], 2.0)]);
        assert_eq!(
            metrics.text,
            "# HELP x Any.\n# TYPE x gauge\nx{key=\"a\\\"b\\\\c\\nd\"} 0.5\nx 2\n"
        );
    }
}
