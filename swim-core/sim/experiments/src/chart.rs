//! Draws the results of a sweep as a line chart in SVG.

use std::fs;
use std::ops::Range;
use std::path::Path;

use plotters::prelude::*;

use crate::common_options::parse_duration;
use crate::format_results::round_to_six_decimals;
use crate::metric_aggregation::{Metric, Unit};
use crate::parallel_runner::{ExperimentResult, PlannedExperiment, invalid_value_error};
use crate::{Error, Task};

const SIZE: (u32, u32) = (680, 340);
const FONT: (&str, u32) = ("sans-serif", 17);
/// The Okabe-Ito colors, which readers with color vision deficiency can tell apart.
const COLORS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
];
/// An axis is logarithmic if its largest value is this many times its smallest.
const LOG_SCALE_RATIO: f64 = 100.0;

/// What to draw from the results of a sweep.
pub(crate) struct Chart {
    x_label: String,
    /// For each result, its x value and the other options that vary.
    columns: Vec<(f64, Vec<String>)>,
    metric_keys: Vec<String>,
}

struct Line {
    label: String,
    points: Vec<(f64, f64)>,
}

/// The scale of one axis.
struct Axis {
    min: f64,
    max: f64,
    is_logarithmic: bool,
}

impl Chart {
    /// Checks that the planned experiments have an x axis, before they take minutes to run.
    pub fn new(planned: &[PlannedExperiment]) -> Result<Self, Error> {
        let metric_keys = match &planned[0].task {
            Task::Experiment(_, options) => options.metric.clone(),
            Task::Check(_) => Vec::new(),
        };
        let mut chart = Self { x_label: String::new(), columns: Vec::new(), metric_keys };
        for column in planned {
            let first = column.settings.first();
            let Some((x, label)) = first.and_then(|(option, value)| parse_x(option, value)) else {
                let reason = "--plot needs a sweep whose first option has numbers or times, as in \
                              --nodes 8,32,128";
                return Err(invalid_value_error(reason.to_owned()));
            };
            chart.x_label = label;
            chart.columns.push((x, column.settings[1..].iter().map(describe_setting).collect()));
        }
        Ok(chart)
    }

    /// Returns the SVG document. Events that never happened have no point.
    pub fn render(&self, results: &[ExperimentResult]) -> Result<String, Error> {
        let metrics = self.select_metrics(&results[0])?;
        let mut lines: Vec<Line> = Vec::new();
        for ((x, settings), result) in self.columns.iter().zip(results) {
            for metric in &metrics {
                let Some(y) = result.metric_value(&metric.json_key()) else { continue };
                let point = (*x, if metric.unit == Unit::Proportion { y * 100.0 } else { y });
                let name = (metrics.len() > 1).then(|| metric.name.clone());
                let label = name.into_iter().chain(settings.clone()).collect::<Vec<_>>().join(", ");
                match lines.iter_mut().find(|line| line.label == label) {
                    Some(line) => line.points.push(point),
                    None => lines.push(Line { label, points: vec![point] }),
                }
            }
        }
        let mut svg = String::new();
        draw(&mut svg, &lines, &self.x_label, &y_label(&metrics))
            .map_err(|error| Error::Failed(format!("cannot draw the chart: {error}")))?;
        Ok(svg)
    }

    pub fn save(&self, results: &[ExperimentResult], path: &Path) -> Result<(), Error> {
        fs::write(path, self.render(results)?)
            .map_err(|error| Error::Failed(format!("{}: {error}", path.display())))
    }

    fn select_metrics<'r>(&self, result: &'r ExperimentResult) -> Result<Vec<&'r Metric>, Error> {
        let mut selected = Vec::new();
        for key in &self.metric_keys {
            let Some(metric) = result.metrics.iter().find(|it| it.json_key() == *key) else {
                let keys: Vec<_> = result.metrics.iter().map(Metric::json_key).collect();
                return Err(invalid_value_error(format!(
                    "no metric {key}; choose from {}",
                    keys.join(", ")
                )));
            };
            selected.push(metric);
        }
        if selected.is_empty() {
            selected.push(&result.metrics[0]);
        }
        if selected.iter().any(|metric| metric.unit != selected[0].unit) {
            return Err(invalid_value_error("the metrics of a chart need the same unit".into()));
        }
        Ok(selected)
    }
}

/// Returns the value of an option as a number, and the label of its axis.
fn parse_x(option: &str, value: &str) -> Option<(f64, String)> {
    let name = option.replace('-', " ");
    Some(match value.parse::<f64>() {
        Ok(permille) if is_permille(option) => (permille / 10.0, format!("{name} (%)")),
        Ok(number) => (number, name),
        Err(_) => (parse_duration(value).ok()?.as_secs_f64(), format!("{name} (s)")),
    })
}

fn describe_setting((option, value): &(String, String)) -> String {
    match value.parse::<f64>() {
        Ok(permille) if is_permille(option) => format!("{option} {}%", permille / 10.0),
        _ => format!("{} {value}", option.replace('-', " ")),
    }
}

fn is_permille(option: &str) -> bool {
    matches!(option, "loss" | "burst")
}

fn y_label(metrics: &[&Metric]) -> String {
    let first = metrics[0];
    let subject = first.name.split(',').next().unwrap_or_default();
    let (quantity, unit) = match first.unit {
        Unit::Seconds => ("time", " (s)"),
        Unit::Proportion => ("share", " (%)"),
        Unit::Number => ("mean per run", ""),
    };
    let name = match metrics {
        [only] => &only.name,
        _ if metrics.iter().all(|metric| metric.name.starts_with(subject)) => subject,
        _ => quantity,
    };
    format!("{name}{unit}")
}

fn draw(
    svg: &mut String,
    lines: &[Line],
    x_label: &str,
    y_label: &str,
) -> Result<(), Box<dyn std::error::Error>> {
    let points = lines.iter().flat_map(|line| &line.points);
    let x = Axis::new(points.clone().map(|point| point.0));
    let y = Axis::new(points.map(|point| point.1));
    let root = SVGBackend::with_string(svg, SIZE).into_drawing_area();
    // An opaque background keeps the chart readable on a dark page.
    root.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&root)
        .margin(16)
        .margin_right(32)
        .x_label_area_size(48)
        .y_label_area_size(88)
        .build_cartesian_2d(x.range(), y.range())?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .x_labels(x.max_labels())
        .y_labels(y.max_labels())
        .x_label_formatter(&|position| x.label(*position))
        .y_label_formatter(&|position| y.label(*position))
        .x_desc(x_label)
        .y_desc(y_label)
        .label_style(FONT)
        .draw()?;
    for (index, (line, color)) in lines.iter().zip(COLORS.iter().cycle()).enumerate() {
        // Earlier lines have larger markers, so that they stay visible where lines coincide.
        let marker = 2 + (lines.len() - index).min(4) as u32;
        let mut points: Vec<_> =
            line.points.iter().map(|it| (x.position(it.0), y.position(it.1))).collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        let style = color.stroke_width(2).filled();
        chart
            .draw_series(LineSeries::new(points, style).point_size(marker))?
            .label(&line.label)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    if lines.len() > 1 {
        chart
            .configure_series_labels()
            .position(emptiest_corner(lines, &x, &y))
            .background_style(WHITE.mix(0.8))
            .label_font(FONT)
            .draw()?;
    }
    Ok(root.present()?)
}

/// Returns the corner in which the legend hides the fewest points.
fn emptiest_corner(lines: &[Line], x: &Axis, y: &Axis) -> SeriesLabelPosition {
    let corners = [
        (SeriesLabelPosition::UpperLeft, 0.0..=0.6, 0.7..=1.0),
        (SeriesLabelPosition::LowerRight, 0.4..=1.0, 0.0..=0.3),
        (SeriesLabelPosition::UpperRight, 0.4..=1.0, 0.7..=1.0),
    ];
    let emptiest = corners.into_iter().min_by_key(|(_, xs, ys)| {
        let points = lines.iter().flat_map(|line| &line.points);
        points.filter(|it| xs.contains(&x.fraction(it.0)) && ys.contains(&y.fraction(it.1))).count()
    });
    emptiest.map_or(SeriesLabelPosition::UpperLeft, |corner| corner.0)
}

impl Axis {
    fn new(values: impl Iterator<Item = f64> + Clone) -> Self {
        let min = values.clone().fold(f64::INFINITY, f64::min);
        let max = values.fold(0.0, f64::max);
        if min > 0.0 && max >= min * LOG_SCALE_RATIO {
            return Self {
                min: min.log10().floor(),
                max: max.log10().ceil(),
                is_logarithmic: true,
            };
        }
        Self { min: 0.0, max: if max > 0.0 { max * 1.05 } else { 1.0 }, is_logarithmic: false }
    }

    fn range(&self) -> Range<f64> {
        self.min..self.max
    }

    /// A logarithmic axis has one label per power of ten.
    fn max_labels(&self) -> usize {
        if self.is_logarithmic { (self.max - self.min) as usize + 1 } else { 8 }
    }

    fn position(&self, value: f64) -> f64 {
        if self.is_logarithmic { value.log10() } else { value }
    }

    fn fraction(&self, value: f64) -> f64 {
        (self.position(value) - self.min) / (self.max - self.min)
    }

    fn label(&self, position: f64) -> String {
        let value = if self.is_logarithmic { 10_f64.powf(position) } else { position };
        round_to_six_decimals(value).to_string()
    }
}
