//! What one run measures, and the figures over many runs.

use core::time::Duration;

use crate::statistics::{Estimate, mean, quantile, share};

/// A result of one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Reading {
    /// The name. All runs of an experiment have the same names.
    pub name: &'static str,
    /// The value.
    pub value: Value,
}

/// What was measured, which decides how many runs are combined.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A count or a rate. Its mean is reported.
    Mean(f64),
    /// `hits` of `of` possible cases.
    Share {
        /// The number of cases.
        hits: u64,
        /// The number of possible cases.
        of: u64,
    },
    /// Times until events. `None`: an event did not happen within the time limit.
    Times(Vec<Option<Duration>>),
}

impl Reading {
    /// A count or a rate.
    pub const fn mean(name: &'static str, number: f64) -> Self {
        Self { name, value: Value::Mean(number) }
    }

    /// A share of possible cases.
    pub const fn share(name: &'static str, hits: u64, of: u64) -> Self {
        Self { name, value: Value::Share { hits, of } }
    }

    /// The time until one event.
    pub fn time(name: &'static str, time: Option<Duration>) -> Self {
        Self { name, value: Value::Times(vec![time]) }
    }

    /// The times from failures to the first report, and until all members know.
    pub fn detections(times: &[[Option<Duration>; 2]]) -> [Self; 2] {
        let [first, all] = [0, 1].map(|which| times.iter().map(|times| times[which]).collect());
        [
            Self { name: "first detection", value: Value::Times(first) },
            Self { name: "full dissemination", value: Value::Times(all) },
        ]
    }
}

/// The unit of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A mean per run, or a rate.
    Number,
    /// A share from 0 to 1.
    Share,
    /// Infinite: it did not happen.
    Seconds,
}

/// A number over many runs, with its 95 % confidence interval.
#[derive(Clone, Debug, PartialEq)]
pub struct Figure {
    /// The name.
    pub name: String,
    /// The unit.
    pub unit: Unit,
    /// The number.
    pub estimate: Estimate,
}

/// The figures over the readings of many runs.
pub(crate) fn figures(runs: &[Vec<Reading>]) -> Vec<Figure> {
    // Some runs have one more reading, see `Stage::finish`.
    let longest = runs.iter().max_by_key(|readings| readings.len());
    let names = longest.into_iter().flatten().map(|reading| reading.name);
    names.flat_map(|name| figures_of(name, runs)).collect()
}

fn figures_of(name: &str, runs: &[Vec<Reading>]) -> Vec<Figure> {
    let (mut numbers, mut shares, mut times) = (Vec::new(), Vec::new(), Vec::new());
    for reading in runs.iter().flatten().filter(|reading| reading.name == name) {
        match &reading.value {
            Value::Mean(number) => numbers.push(*number),
            Value::Share { hits, of } => shares.push((*hits, *of)),
            Value::Times(events) => times.push(events.iter().copied().map(seconds).collect()),
        }
    }
    let figure = |unit, estimate| Figure { name: name.to_owned(), unit, estimate };
    if !numbers.is_empty() {
        return vec![figure(Unit::Number, mean(&numbers))];
    }
    if !shares.is_empty() {
        return vec![figure(Unit::Share, share(&shares))];
    }
    time_figures(name, &times)
}

/// Nothing if there were no events to wait for.
fn time_figures(name: &str, runs: &[Vec<f64>]) -> Vec<Figure> {
    let times = || runs.iter().flatten().copied();
    let Some(max) = times().reduce(f64::max) else { return Vec::new() };
    let figure =
        |suffix, unit, estimate| Figure { name: format!("{name}, {suffix}"), unit, estimate };
    let exactly = |value| Estimate { value, low: value, high: value };
    let missed = times().filter(|time| time.is_infinite()).count() as f64 / times().count() as f64;
    vec![
        figure("p50", Unit::Seconds, quantile(runs, 0.5)),
        figure("p99", Unit::Seconds, quantile(runs, 0.99)),
        figure("max", Unit::Seconds, exactly(max)),
        figure("missed", Unit::Share, exactly(missed)),
    ]
}

fn seconds(time: Option<Duration>) -> f64 {
    time.map_or(f64::INFINITY, |time| time.as_secs_f64())
}
