//! Writes a node's metrics in Prometheus' text format.
//!
//! The masters use prometheus-client, which cannot write the kubelet's series: it has no timestamps, which metrics-server needs, no
//! summaries and no counters without `_total`, and it spells the bucket `le="1"` as `le="1.0"`.

use std::fmt::Display;

/// The names and values of a sample's labels.
pub type Labels<'a> = [(&'a str, &'a str)];

/// The type of a metric.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// It only grows.
    Counter,
    /// It rises and falls.
    Gauge,
    /// Its samples end in `_bucket`, `_sum` and `_count`.
    Histogram,
    /// Its samples end in `_sum` and `_count`.
    Summary,
}

/// Metrics in the order of their first use. The samples of each are adjacent, as the format demands.
#[derive(Default)]
pub struct Exposition {
    families: Vec<Family>,
    time: Option<i64>,
}

/// The lines of one metric.
pub struct Family {
    name: String,
    lines: String,
    time: Option<i64>,
}

impl Exposition {
    /// One whose samples carry this time, in milliseconds since the Unix epoch.
    pub fn with_time(time: i64) -> Self {
        Self { families: Vec::new(), time: Some(time) }
    }

    /// Declares a metric, unless that is done. It appears even without samples.
    pub fn family(&mut self, name: &str, kind: Kind, help: &str) -> &mut Family {
        if let Some(index) = self.families.iter().position(|family| family.name == name) {
            return &mut self.families[index];
        }
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
            Kind::Summary => "summary",
        };
        let lines = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        let index = self.families.len();
        self.families.push(Family { name: name.to_owned(), lines, time: self.time });
        &mut self.families[index]
    }

    /// Adds a sample of a counter if the name ends in `_total`, and otherwise of a gauge.
    pub fn add(&mut self, name: &str, help: &str, labels: &Labels<'_>, value: impl Display) {
        let kind = if name.ends_with("_total") { Kind::Counter } else { Kind::Gauge };
        self.family(name, kind, help).add(labels, value);
    }

    /// The text.
    pub fn finish(self) -> String {
        self.families.into_iter().map(|family| family.lines).collect()
    }
}

impl Family {
    /// Adds a sample.
    pub fn add(&mut self, labels: &Labels<'_>, value: impl Display) {
        self.add_part("", labels, &value);
    }

    /// Adds a sample of a histogram or a summary.
    pub fn add_part(&mut self, suffix: &str, labels: &Labels<'_>, value: &dyn Display) {
        let labels = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}=\"{}\"", escape(value))));
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let time = self.time.map_or_default(|time| format!(" {time}"));
        self.lines.push_str(&format!("{}{suffix}{labels} {value}{time}\n", self.name));
    }
}

fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_grouped_escaped_and_timed() {
        let mut out = Exposition::with_time(5);
        out.add("b_total", "B.", &[("x", "\"\n\\")], 1);
        out.family("a", Kind::Summary, "A.");
        out.add("b_total", "B.", &[], 2.5);
        let expected = [
            "# HELP b_total B.",
            "# TYPE b_total counter",
            r#"b_total{x="\"\n\\"} 1 5"#,
            "b_total 2.5 5",
            "# HELP a A.",
            "# TYPE a summary",
        ];
        assert_eq!(out.finish(), expected.join("\n") + "\n");
    }
}
