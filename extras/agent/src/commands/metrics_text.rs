//! Writes metrics in the Prometheus text format.

use std::fmt;

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// Unlike OpenMetrics, this format has no end marker, and names a counter like its samples.
const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A page of metrics.
#[derive(Debug, Default)]
pub struct MetricsText(Vec<Family>);

#[derive(Debug)]
struct Family {
    kind: MetricType,
    name: String,
    help: String,
    samples: Vec<Sample>,
}

/// The names and values of a sample's labels, and its value.
#[derive(Debug)]
pub struct Sample(Vec<(&'static str, String)>, f64);

impl MetricsText {
    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.gauges(name, help, [Sample::new([], value)]);
    }

    pub fn gauges(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = Sample>) {
        self.add(MetricType::Gauge, name, help, samples.into_iter().collect());
    }

    pub fn counters(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = Sample>) {
        self.add(MetricType::Counter, name, help, samples.into_iter().collect());
    }

    fn add(&mut self, kind: MetricType, name: &str, help: &str, samples: Vec<Sample>) {
        self.0.push(Family { kind, name: name.to_owned(), help: help.to_owned(), samples });
    }

    pub fn into_string(self) -> String {
        let (mut registry, mut page) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        // Writing to a `String` cannot fail.
        let _ = text::encode_registry(&mut page, &registry);
        page
    }
}

impl Collector for MetricsText {
    fn encode(&self, mut page: DescriptorEncoder<'_>) -> fmt::Result {
        for Family { kind, name, help, samples } in &self.0 {
            let mut family = page.encode_descriptor(name, help, None, *kind)?;
            samples.iter().try_for_each(|Sample(labels, value)| match labels.is_empty() {
                true => encode_value(&mut family, *value),
                false => encode_value(&mut family.encode_family(labels)?, *value),
            })?;
        }
        Ok(())
    }
}

/// Writes a sample under the name of its family. Scripts expect a count without a decimal point.
fn encode_value(sample: &mut MetricEncoder<'_>, value: f64) -> fmt::Result {
    if value.fract() == 0.0 {
        sample.encode_gauge(&(value as i64))
    } else {
        sample.encode_gauge(&value)
    }
}

impl IntoResponse for MetricsText {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, MEDIA_TYPE)], self.into_string()).into_response()
    }
}

impl Sample {
    pub fn new<const N: usize>(labels: [(&'static str, &str); N], value: f64) -> Self {
        Self(labels.map(|(name, value)| (name, value.to_owned())).into(), value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_family_has_help_type_and_samples() {
        let mut metrics = MetricsText::default();
        metrics.counters("swim_probes_total", "Probes.", [Sample::new([], 7.0)]);
        metrics.gauges("swim_phi", "Phi.", [Sample::new([("member", "\"é\\n\n# x")], 0.5)]);
        metrics.gauges("swim_view_leader", "Leaders.", []);
        assert_eq!(
            metrics.into_string(),
            r#"# HELP swim_probes_total Probes.
# TYPE swim_probes_total counter
swim_probes_total 7
# HELP swim_phi Phi.
# TYPE swim_phi gauge
swim_phi{member="\"é\\n\n# x"} 0.5
# HELP swim_view_leader Leaders.
# TYPE swim_view_leader gauge
"#
        );
    }
}
