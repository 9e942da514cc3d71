//! The values of one scrape. Daemons keep plain counters and copy them here, so the data path knows no registry.

use crate::{Latencies, seconds};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt;

pub type Labels<'a> = [(&'static str, &'a str)];

/// Metric families by name. Names are given without the prefix `ashlar_` and a counter's suffix `_total`. Naming a
/// family again adds to it.
#[derive(Debug, Default)]
pub struct Page {
    gauges: Vec<Family<f64>>,
    counters: Vec<Family<f64>>,
    histograms: Vec<Family<Latencies>>,
}

#[derive(Debug)]
pub struct Family<T> {
    name: String,
    help: &'static str,
    series: Vec<(Vec<(&'static str, String)>, T)>,
}

impl Page {
    pub fn gauge(&mut self, name: &str, help: &'static str) -> &mut Family<f64> {
        Family::find_or_add(&mut self.gauges, name, help)
    }

    pub fn counter(&mut self, name: &str, help: &'static str) -> &mut Family<f64> {
        Family::find_or_add(&mut self.counters, name, help)
    }

    pub fn histogram(&mut self, name: &str, help: &'static str) -> &mut Family<Latencies> {
        Family::find_or_add(&mut self.histograms, name, help)
    }

    /// Encodes the page in Prometheus's text format.
    pub fn into_text(self) -> String {
        let (mut registry, mut encoded) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        text::encode(&mut encoded, &registry).expect("writing to a string cannot fail");
        encoded
    }
}

impl Family<f64> {
    pub fn add(&mut self, labels: &Labels<'_>, value: f64) {
        self.push(labels, value);
    }
}

impl Family<Latencies> {
    pub fn add(&mut self, labels: &Labels<'_>, latencies: &Latencies) {
        self.push(labels, latencies.clone());
    }
}

impl<T> Family<T> {
    fn find_or_add<'a>(families: &'a mut Vec<Self>, name: &str, help: &'static str) -> &'a mut Self {
        let index = families.iter().position(|family| family.name == name).unwrap_or_else(|| {
            families.push(Family { name: name.to_owned(), help, series: Vec::new() });
            families.len() - 1
        });
        &mut families[index]
    }

    fn push(&mut self, labels: &Labels<'_>, value: T) {
        self.series.push((labels.iter().map(|(key, text)| (*key, printable(text))).collect(), value));
    }

    fn encode(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        kind: MetricType,
        encode_value: impl Fn(MetricEncoder<'_>, &T) -> fmt::Result,
    ) -> fmt::Result {
        // By convention, process metrics have the same names in every exporter.
        let prefix = if self.name.starts_with("process_") { "" } else { "ashlar_" };
        let suffix = if matches!(kind, MetricType::Counter) { "_total" } else { "" };
        let name = format!("{prefix}{}{suffix}", self.name);
        let mut encoder = encoder.encode_descriptor(&name, self.help, None, kind)?;
        self.series.iter().try_for_each(|(labels, value)| encode_value(encoder.encode_family(labels)?, value))
    }
}

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.gauges {
            family.encode(&mut encoder, MetricType::Gauge, |mut to, value| to.encode_gauge(value))?;
        }
        // `encode_counter` follows OpenMetrics, where the TYPE line lacks `_total`; promtool does not understand that.
        for family in &self.counters {
            family.encode(&mut encoder, MetricType::Counter, |mut to, value| to.encode_gauge(value))?;
        }
        for family in &self.histograms {
            family.encode(&mut encoder, MetricType::Histogram, |mut to, value| {
                to.encode_histogram::<NoLabelSet>(seconds(value.micros()), value.count(), &value.buckets(), None)
            })?;
        }
        Ok(())
    }
}

/// The format has escapes for quotes, backslashes and newlines only. Other control characters would reach terminals
/// and parsers as they are.
fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && character != '\n' {
            printable.extend(character.escape_default());
        } else {
            printable.push(character);
        }
    }
    printable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_label_values_stay_within_their_quotes() {
        let mut page = Page::default();
        page.gauge("a", "Help.").add(&[("name", "\"} 1\n# EOF\r\0\x1b<b>卷\\")], 2.0);
        let text = page.into_text();
        let lines: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(lines, [r#"ashlar_a{name="\"} 1\n# EOF\\r\\u{0}\\u{1b}<b>卷\\"} 2.0"#, "# EOF"]);
    }

    #[test]
    fn the_series_of_a_family_stay_together() {
        let mut page = Page::default();
        for (name, pool) in [("a", "x"), ("b", "x"), ("a", "y")] {
            page.counter(name, "Help.").add(&[("pool", pool)], 1.0);
        }
        let expected = "counter\nashlar_a_total{pool=\"x\"} 1.0\nashlar_a_total{pool=\"y\"} 1.0\n# HELP ashlar_b";
        assert!(page.into_text().contains(expected));
    }
}
