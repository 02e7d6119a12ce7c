//! Formats experiment results as a text table or as JSON.

use serde_json::Value;

use crate::confidence_intervals::Estimate;
use crate::metric_aggregation::{Metric, Unit};
use crate::parallel_runner::ExperimentResult;

/// The assumed terminal width. Columns that do not fit continue in another block below, with the
/// row labels repeated.
const MAX_WIDTH: usize = 100;
const COLUMN_GAP: usize = 2;

const LEGEND: &str = "\
[a, b], ±: 95% confidence interval; 0 (< b): did not happen, less than b with 95% confidence";

/// Formats a table with one row per metric and one column per combination of option values.
pub(crate) fn format_table(columns: &[ExperimentResult]) -> String {
    let labels = row_labels(columns);
    let label_width = labels.iter().map(|label| label.chars().count()).max().unwrap_or(0);
    let columns: Vec<_> = columns.iter().map(|column| column_cells(column, &labels)).collect();
    let width = |column: &Vec<String>| {
        COLUMN_GAP + column.iter().map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let mut text = String::new();
    let mut remaining = &columns[..];
    while !remaining.is_empty() {
        let mut total = label_width;
        let fitting = remaining.iter().take_while(|column| {
            total += width(column);
            total <= MAX_WIDTH
        });
        let (block, rest) = remaining.split_at(fitting.count().max(1));
        for (line, label) in labels.iter().enumerate() {
            text += &format!("{label:label_width$}");
            for column in block {
                text += &format!("{:>width$}", column[line], width = width(column));
            }
            text.truncate(text.trim_end().len());
            text.push('\n');
        }
        text.push('\n');
        remaining = rest;
    }
    text + LEGEND + "\n"
}

/// Returns the distinct row labels of all columns: the options, the number of runs, and the
/// metrics. A metric is omitted if it is always zero, including the upper bound of its confidence
/// interval.
fn row_labels(columns: &[ExperimentResult]) -> Vec<String> {
    let settings = columns.iter().flat_map(|column| &column.settings).map(|(option, _)| option);
    let metrics = columns.iter().flat_map(|column| &column.metrics);
    let metrics: Vec<_> =
        metrics.filter(|metric| metric.estimate.high > 0.0).map(Metric::label).collect();
    let mut labels: Vec<String> = Vec::new();
    for label in settings.chain([&"runs".to_owned()]).chain(&metrics) {
        if !labels.contains(label) {
            labels.push(label.clone());
        }
    }
    labels
}

fn column_cells(column: &ExperimentResult, labels: &[String]) -> Vec<String> {
    let cell = |label: &String| {
        let setting = column.settings.iter().find(|(option, _)| option == label);
        let metric = column.metrics.iter().find(|metric| metric.label() == *label);
        match (setting, metric) {
            (Some((_, value)), _) => value.clone(),
            (None, Some(metric)) => metric.to_string(),
            (None, None) if label == "runs" => column.runs.to_string(),
            (None, None) => "-".to_owned(),
        }
    };
    labels.iter().map(cell).collect()
}

impl core::fmt::Display for Metric {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let Estimate { value, low, high } = self.estimate;
        let percent = |proportion: f64| (proportion * 100.0).round();
        match self.unit {
            _ if value.is_infinite() => f.write_str("never"),
            Unit::Seconds if low == high => f.write_str(&format_seconds(value)),
            Unit::Seconds if high.is_infinite() && low == 0.0 => {
                f.write_str(&format_seconds(value))
            }
            Unit::Seconds if high.is_infinite() => {
                write!(f, "{} [≥ {}]", format_seconds(value), format_seconds(low))
            }
            Unit::Seconds => write!(
                f,
                "{} [{}, {}]",
                format_seconds(value),
                format_seconds(low),
                format_seconds(high)
            ),
            Unit::Proportion if low == high => write!(f, "{}%", percent(value)),
            Unit::Proportion => {
                write!(f, "{}% [{}, {}]", percent(value), percent(low), percent(high))
            }
            Unit::Number if value == 0.0 => write!(f, "0 (< {})", format_significant_digits(high)),
            Unit::Number if high.is_infinite() => f.write_str(&format_significant_digits(value)),
            Unit::Number => {
                write!(
                    f,
                    "{} ± {}",
                    format_significant_digits(value),
                    format_significant_digits(high - value)
                )
            }
        }
    }
}

/// Formats a time in seconds with two decimal places, or three if it is below 100 ms.
fn format_seconds(time: f64) -> String {
    if time < 0.1 { format!("{time:.3}") } else { format!("{time:.2}") }
}

/// Formats `number` with three significant digits, but never rounds away digits before the decimal
/// point.
pub(crate) fn format_significant_digits(number: f64) -> String {
    match number {
        _ if number >= 100.0 => format!("{number:.0}"),
        _ if number >= 10.0 => format!("{number:.1}"),
        _ if number >= 1.0 || number == 0.0 => format!("{number:.2}"),
        _ => format!("{number:.3}"),
    }
}

/// Formats each result as one line of JSON, including the bounds of each confidence interval.
pub(crate) fn format_json(columns: &[ExperimentResult]) -> String {
    let mut text = String::new();
    for column in columns {
        let mut fields = vec![
            ("command".to_owned(), column.command.clone().into()),
            ("runs".to_owned(), column.runs.into()),
        ];
        for metric in &column.metrics {
            let (key, Estimate { value, low, high }) = (metric.json_key(), metric.estimate);
            fields.push((key.clone(), json_number(value)));
            fields.push((format!("{key}_low"), json_number(low)));
            fields.push((format!("{key}_high"), json_number(high)));
        }
        let fields: Vec<_> = fields
            .into_iter()
            .map(|(key, value)| format!("{}:{value}", Value::from(key)))
            .collect();
        text += &format!("{{{}}}\n", fields.join(","));
    }
    text
}

impl Metric {
    /// Returns the metric's row label in the table, which includes the unit if it is a time.
    fn label(&self) -> String {
        let unit = if self.unit == Unit::Seconds { ", s" } else { "" };
        format!("{}{unit}", self.name)
    }

    /// Returns the metric's JSON key: the words of its name joined by underscores, followed by `_s`
    /// if it is a time.
    pub fn json_key(&self) -> String {
        let words = self.name.split(|letter: char| !letter.is_ascii_alphanumeric());
        let unit = (self.unit == Unit::Seconds).then_some("s");
        words.filter(|word| !word.is_empty()).chain(unit).collect::<Vec<_>>().join("_")
    }
}

/// Converts `number` to JSON, rounded to six decimal places. Infinity becomes `null`, which means
/// that the event never happened or that the interval has no upper bound.
fn json_number(number: f64) -> Value {
    Value::from(round_to_six_decimals(number))
}

pub(crate) fn round_to_six_decimals(number: f64) -> f64 {
    (number * 1e6).round() / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_metric(unit: Unit, value: f64, low: f64, high: f64) -> String {
        Metric { name: String::new(), unit, estimate: Estimate { value, low, high } }.to_string()
    }

    #[test]
    fn numbers_have_their_confidence_intervals() {
        assert_eq!(format_metric(Unit::Seconds, 2.911, 2.85, 2.99), "2.91 [2.85, 2.99]");
        assert_eq!(format_metric(Unit::Seconds, 2.911, 2.85, f64::INFINITY), "2.91 [≥ 2.85]");
        assert_eq!(format_metric(Unit::Seconds, f64::INFINITY, 2.85, f64::INFINITY), "never");
        assert_eq!(format_metric(Unit::Proportion, 0.55, 0.398, 0.693), "55% [40, 69]");
        assert_eq!(format_metric(Unit::Number, 0.0, 0.0, 0.06), "0 (< 0.060)");
        assert_eq!(format_metric(Unit::Number, 1546.4, 1500.0, 1592.8), "1546 ± 46.4");
        assert_eq!(format_metric(Unit::Number, 5.0, 0.0, f64::INFINITY), "5.00");
    }

    #[test]
    fn a_table_has_at_most_the_width_of_a_terminal() {
        let column = |nodes: u32| ExperimentResult {
            command: String::new(),
            settings: vec![("nodes".to_owned(), nodes.to_string())],
            runs: 3,
            metrics: vec![Metric {
                name: "first detection, p50".to_owned(),
                unit: Unit::Seconds,
                estimate: Estimate { value: 3.5, low: 3.25, high: 4.0 },
            }],
        };
        let text = format_table(&(1..=6).map(column).collect::<Vec<_>>());
        assert!(text.lines().all(|line| line.chars().count() <= MAX_WIDTH), "{text}");
        assert_eq!(text.matches("first detection, p50").count(), 2, "{text}");
        assert_eq!(text.matches("3.50 [").count(), 6, "{text}");
    }
}
