//! Columns as text or as JSON.

use serde_json::Value;

use crate::reading::{Figure, Unit};
use crate::run::Column;
use crate::statistics::Estimate;

/// The width of a terminal. Columns that do not fit follow below, with the labels again.
const WIDTH_MAX: usize = 100;
const GAP: usize = 2;

const LEGEND: &str = "\
[a, b], ±: 95 % confidence interval; 0 (< b): did not happen, less than b with 95 % confidence";

/// A line for each figure, and a column for each combination of values.
pub(crate) fn text(columns: &[Column]) -> String {
    let labels = labels(columns);
    let label_width = labels.iter().map(|label| label.chars().count()).max().unwrap_or(0);
    let columns: Vec<_> = columns.iter().map(|column| cells(column, &labels)).collect();
    let width = |column: &Vec<String>| {
        GAP + column.iter().map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let mut text = String::new();
    let mut left = &columns[..];
    while !left.is_empty() {
        let mut total = label_width;
        let fitting = left.iter().take_while(|column| {
            total += width(column);
            total <= WIDTH_MAX
        });
        let (block, rest) = left.split_at(fitting.count().max(1));
        for (line, label) in labels.iter().enumerate() {
            text += &format!("{label:label_width$}");
            for column in block {
                text += &format!("{:>width$}", column[line], width = width(column));
            }
            text.truncate(text.trim_end().len());
            text.push('\n');
        }
        text.push('\n');
        left = rest;
    }
    text + LEGEND + "\n"
}

/// The options, the number of runs, and all figures, each once. Some columns lack some figures.
/// Figures that are certainly zero in all columns are left out.
fn labels(columns: &[Column]) -> Vec<String> {
    let settings = columns.iter().flat_map(|column| &column.settings).map(|(option, _)| option);
    let figures = columns.iter().flat_map(|column| &column.figures);
    let figures: Vec<_> =
        figures.filter(|figure| figure.estimate.high > 0.0).map(Figure::label).collect();
    let mut labels: Vec<String> = Vec::new();
    for label in settings.chain([&"runs".to_owned()]).chain(&figures) {
        if !labels.contains(label) {
            labels.push(label.clone());
        }
    }
    labels
}

fn cells(column: &Column, labels: &[String]) -> Vec<String> {
    let cell = |label: &String| {
        let setting = column.settings.iter().find(|(option, _)| option == label);
        let figure = column.figures.iter().find(|figure| figure.label() == *label);
        match (setting, figure) {
            (Some((_, value)), _) => value.clone(),
            (None, Some(figure)) => figure.to_string(),
            (None, None) if label == "runs" => column.runs.to_string(),
            (None, None) => "-".to_owned(),
        }
    };
    labels.iter().map(cell).collect()
}

impl core::fmt::Display for Figure {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let Estimate { value, low, high } = self.estimate;
        let percent = |share: f64| (share * 100.0).round();
        match self.unit {
            _ if value.is_infinite() => f.write_str("never"),
            Unit::Seconds if low == high => f.write_str(&seconds(value)),
            Unit::Seconds if high.is_infinite() && low == 0.0 => f.write_str(&seconds(value)),
            Unit::Seconds if high.is_infinite() => {
                write!(f, "{} [≥ {}]", seconds(value), seconds(low))
            }
            Unit::Seconds => write!(f, "{} [{}, {}]", seconds(value), seconds(low), seconds(high)),
            Unit::Share if low == high => write!(f, "{} %", percent(value)),
            Unit::Share => write!(f, "{} % [{}, {}]", percent(value), percent(low), percent(high)),
            Unit::Number if value == 0.0 => write!(f, "0 (< {})", significant(high)),
            Unit::Number if high.is_infinite() => f.write_str(&significant(value)),
            Unit::Number => write!(f, "{} ± {}", significant(value), significant(high - value)),
        }
    }
}

/// Times below 100 ms have one more decimal.
fn seconds(time: f64) -> String {
    if time < 0.1 { format!("{time:.3}") } else { format!("{time:.2}") }
}

/// Three significant digits, or all digits before the point.
pub(crate) fn significant(number: f64) -> String {
    match number {
        _ if number >= 100.0 => format!("{number:.0}"),
        _ if number >= 10.0 => format!("{number:.1}"),
        _ if number >= 1.0 || number == 0.0 => format!("{number:.2}"),
        _ => format!("{number:.3}"),
    }
}

/// One object a line, with the ends of each confidence interval.
pub(crate) fn json(columns: &[Column]) -> String {
    let mut text = String::new();
    for column in columns {
        let mut fields = vec![
            ("command".to_owned(), column.command.clone().into()),
            ("runs".to_owned(), column.runs.into()),
        ];
        for figure in &column.figures {
            let (key, Estimate { value, low, high }) = (figure.key(), figure.estimate);
            fields.push((key.clone(), number(value)));
            fields.push((format!("{key}_low"), number(low)));
            fields.push((format!("{key}_high"), number(high)));
        }
        let fields: Vec<_> = fields
            .into_iter()
            .map(|(key, value)| format!("{}:{value}", Value::from(key)))
            .collect();
        text += &format!("{{{}}}\n", fields.join(","));
    }
    text
}

impl Figure {
    /// The name in a table, with the unit of times.
    fn label(&self) -> String {
        let unit = if self.unit == Unit::Seconds { ", s" } else { "" };
        format!("{}{unit}", self.name)
    }

    /// The name in JSON: words joined by underscores, with the unit of times.
    pub fn key(&self) -> String {
        let words = self.name.split(|letter: char| !letter.is_ascii_alphanumeric());
        let unit = (self.unit == Unit::Seconds).then_some("s");
        words.filter(|word| !word.is_empty()).chain(unit).collect::<Vec<_>>().join("_")
    }
}

/// Rounds to six decimals. Infinity is null: the event did not happen, or the sample has no upper
/// bound.
fn number(number: f64) -> Value {
    Value::from(rounded(number))
}

pub(crate) fn rounded(number: f64) -> f64 {
    (number * 1e6).round() / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figure(unit: Unit, value: f64, low: f64, high: f64) -> String {
        Figure { name: String::new(), unit, estimate: Estimate { value, low, high } }.to_string()
    }

    #[test]
    fn numbers_have_their_confidence_intervals() {
        assert_eq!(figure(Unit::Seconds, 2.911, 2.85, 2.99), "2.91 [2.85, 2.99]");
        assert_eq!(figure(Unit::Seconds, 2.911, 2.85, f64::INFINITY), "2.91 [≥ 2.85]");
        assert_eq!(figure(Unit::Seconds, f64::INFINITY, 2.85, f64::INFINITY), "never");
        assert_eq!(figure(Unit::Share, 0.55, 0.398, 0.693), "55 % [40, 69]");
        assert_eq!(figure(Unit::Number, 0.0, 0.0, 0.06), "0 (< 0.060)");
        assert_eq!(figure(Unit::Number, 1546.4, 1500.0, 1592.8), "1546 ± 46.4");
        assert_eq!(figure(Unit::Number, 5.0, 0.0, f64::INFINITY), "5.00");
    }

    #[test]
    fn a_table_has_at_most_the_width_of_a_terminal() {
        let column = |nodes: u32| Column {
            command: String::new(),
            settings: vec![("nodes".to_owned(), nodes.to_string())],
            runs: 3,
            figures: vec![Figure {
                name: "first detection, p50".to_owned(),
                unit: Unit::Seconds,
                estimate: Estimate { value: 3.5, low: 3.25, high: 4.0 },
            }],
        };
        let text = text(&(1..=6).map(column).collect::<Vec<_>>());
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH_MAX), "{text}");
        assert_eq!(text.matches("first detection, p50").count(), 2, "{text}");
        assert_eq!(text.matches("3.50 [").count(), 6, "{text}");
    }
}
