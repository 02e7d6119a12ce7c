//! Per-run measurements, and their aggregation into metrics over many runs.

use core::time::Duration;

use crate::confidence_intervals::{Estimate, mean, proportion, quantile};

/// A named measurement from a single run.
#[derive(Clone, Debug, PartialEq)]
pub struct Measurement {
    /// The name of the measurement, which is the same in all runs of an experiment.
    pub name: &'static str,
    /// The measured value.
    pub value: MeasuredValue,
}

/// A measured value. Its kind determines how the values of several runs are aggregated.
#[derive(Clone, Debug, PartialEq)]
pub enum MeasuredValue {
    /// A count or a rate, reported as the mean over all runs.
    Mean(f64),
    /// A proportion: `hits` out of `total` cases.
    Proportion {
        /// The number of cases in which the event occurred.
        hits: u64,
        /// The total number of cases.
        total: u64,
    },
    /// How long each awaited event took to occur, or `None` for an event that timed out.
    Times(Vec<Option<Duration>>),
}

impl Measurement {
    /// Creates a measurement of a count or a rate.
    pub const fn mean(name: &'static str, number: f64) -> Self {
        Self { name, value: MeasuredValue::Mean(number) }
    }

    /// Creates a measurement of a proportion: `hits` out of `total` cases.
    pub const fn proportion(name: &'static str, hits: u64, total: u64) -> Self {
        Self { name, value: MeasuredValue::Proportion { hits, total } }
    }

    /// Creates a measurement of how long one event took to occur.
    pub fn from_duration(name: &'static str, time: Option<Duration>) -> Self {
        Self { name, value: MeasuredValue::Times(vec![time]) }
    }

    /// Creates a measurement of how long each of several events took to occur.
    pub const fn from_durations(name: &'static str, times: Vec<Option<Duration>>) -> Self {
        Self { name, value: MeasuredValue::Times(times) }
    }

    /// Creates the "first detection" and "full dissemination" measurements, given both times for
    /// each failed member.
    pub fn from_detection_times(times: &[[Option<Duration>; 2]]) -> [Self; 2] {
        let [first, all] = [0, 1].map(|which| times.iter().map(|times| times[which]).collect());
        [
            Self { name: "first detection", value: MeasuredValue::Times(first) },
            Self { name: "full dissemination", value: MeasuredValue::Times(all) },
        ]
    }
}

/// The unit of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A mean per run, or a rate.
    Number,
    /// A proportion from 0 to 1.
    Proportion,
    /// A time in seconds, which is infinite if the event never happened.
    Seconds,
}

/// A statistic aggregated over many runs, with its 95% confidence interval.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// The human-readable name, from which the JSON key is derived.
    pub name: String,
    /// The unit of the estimate.
    pub unit: Unit,
    /// The value and its confidence interval.
    pub estimate: Estimate,
}

/// Aggregates the measurements of many runs into metrics.
pub(crate) fn aggregate_metrics(runs: &[Vec<Measurement>]) -> Vec<Metric> {
    // Take the measurement names from the run that has the most measurements, because
    // `Testbed::finish_with_common_measurements` adds an extra measurement to some runs.
    let longest = runs.iter().max_by_key(|measurements| measurements.len());
    let names = longest.into_iter().flatten().map(|measurement| measurement.name);
    names.flat_map(|name| aggregate_measurement(name, runs)).collect()
}

fn aggregate_measurement(name: &str, runs: &[Vec<Measurement>]) -> Vec<Metric> {
    let (mut numbers, mut proportions, mut times) = (Vec::new(), Vec::new(), Vec::new());
    for measurement in runs.iter().flatten().filter(|measurement| measurement.name == name) {
        match &measurement.value {
            MeasuredValue::Mean(number) => numbers.push(*number),
            MeasuredValue::Proportion { hits, total } => proportions.push((*hits, *total)),
            MeasuredValue::Times(events) => {
                times.push(events.iter().copied().map(secs_or_infinity).collect())
            }
        }
    }
    let metric = |unit, estimate| Metric { name: name.to_owned(), unit, estimate };
    if !numbers.is_empty() {
        return vec![metric(Unit::Number, mean(&numbers))];
    }
    if !proportions.is_empty() {
        return vec![metric(Unit::Proportion, proportion(&proportions))];
    }
    time_percentile_metrics(name, &times)
}

/// Returns the p50, p99 and maximum of the times, and the proportion of events that never happened.
/// Returns no metrics if there were no events to wait for.
fn time_percentile_metrics(name: &str, runs: &[Vec<f64>]) -> Vec<Metric> {
    let times = || runs.iter().flatten().copied();
    let Some(max) = times().reduce(f64::max) else { return Vec::new() };
    let metric =
        |suffix, unit, estimate| Metric { name: format!("{name}, {suffix}"), unit, estimate };
    let exactly = |value| Estimate { value, low: value, high: value };
    let missed = times().filter(|time| time.is_infinite()).count() as f64 / times().count() as f64;
    vec![
        metric("p50", Unit::Seconds, quantile(runs, 0.5)),
        metric("p99", Unit::Seconds, quantile(runs, 0.99)),
        metric("max", Unit::Seconds, exactly(max)),
        metric("missed", Unit::Proportion, exactly(missed)),
    ]
}

fn secs_or_infinity(time: Option<Duration>) -> f64 {
    time.map_or(f64::INFINITY, |time| time.as_secs_f64())
}
