//! `swim-sim check`: reruns experiments with the same seeds and compares them with the committed
//! results.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::chart::Chart;
use crate::format_results::round_to_six_decimals;
use crate::metric_aggregation::Metric;
use crate::parallel_runner::{
    ExperimentResult, expand_option_combinations, run_planned_experiments,
};
use crate::{Error, Program, markdown_tables};

const CHART_MARKER: &str = "<!-- chart:";
const HEADER: &str = "command,figure,value";

/// Rerun the experiments behind the published results and report every metric that differs.
///
/// Runs are deterministic for a given seed, so a metric can only differ from its committed value if
/// a code change altered the behavior of the nodes.
///
/// Each line of a CSV file holds a command, the name of a metric as printed by `--json`, and its
/// value. To add a metric, add a line with an empty value and run with --write.
///
/// In a Markdown file, a table is checked if it directly follows the comment
/// `<!-- figures: NAME NAME -->`. Each row ends with one cell per named metric, followed by a cell
/// with the command in backticks. A † after the command marks the row as slow. To add a row, leave
/// its metric cells empty and run with --write.
///
/// With --all, a chart is checked if its image directly follows the comment
/// `<!-- chart: COMMAND -->`.
#[derive(clap::Args)]
pub struct CheckResultsCommand {
    /// Files that contain the committed results. [default: headline.csv and RESULTS.md]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,

    /// Also run the slow rows, which takes minutes and several GB of memory.
    #[arg(long)]
    all: bool,

    /// Write the new values to the files. Use this after an intentional change in behavior.
    #[arg(long)]
    write: bool,
}

/// The contents of a results file, updated with newly measured values.
#[derive(Default)]
pub(crate) struct RegeneratedFile {
    pub text: String,
    /// The number of metrics that were measured.
    count: usize,
    differences: Vec<String>,
}

impl RegeneratedFile {
    /// Counts a metric, and records a difference if its value has changed.
    pub fn compare_metric(&mut self, command: &str, metric: &str, old: &str, new: &str) {
        self.count += 1;
        if old != new {
            self.differences.push(format!("{command}: {metric} {old} -> {new}"));
        }
    }
}

/// Caches experiment results by command, so that each command runs only once.
pub(crate) struct ResultCache {
    program: Program,
    results: HashMap<String, ExperimentResult>,
}

impl ResultCache {
    pub fn new(program: Program) -> Self {
        Self { program, results: HashMap::new() }
    }

    /// Returns the metric with the JSON key `key`, running `command` first if its result is not
    /// cached.
    pub fn get_or_measure(&mut self, command: &str, key: &str) -> Result<&Metric, String> {
        if !self.results.contains_key(command) {
            let columns = self
                .program
                .run_command_line(command)
                .map_err(|error| format!("`{command}`: {error}"))?;
            let Ok([column]) = <[ExperimentResult; 1]>::try_from(columns) else {
                return Err(format!("`{command}` must have only one value for each option"));
            };
            self.results.insert(command.to_owned(), column);
        }
        let metric = self.results[command].metrics.iter().find(|metric| metric.json_key() == key);
        metric.ok_or_else(|| format!("`{command}` has no metric {key}; `--json` lists the metrics"))
    }
}

impl CheckResultsCommand {
    /// Checks all files and returns a printable report.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Failed`] if a file cannot be read or written, if a line names an unknown
    /// command or metric, or if a metric differs and `--write` was not given.
    pub(crate) fn run(&self, program: Program) -> Result<String, Error> {
        let default_files: Vec<_> = program.result_files.iter().map(PathBuf::from).collect();
        let files = if self.files.is_empty() { &default_files } else { &self.files };
        let mut cache = ResultCache::new(program);
        let mut report = String::new();
        let mut has_failed = false;
        for file in files {
            let path = file.display();
            let failed = |reason: String| Error::Failed(format!("{path}: {reason}"));
            let old = fs::read_to_string(file).map_err(|error| failed(error.to_string()))?;
            let regenerated = if file.extension().is_some_and(|extension| extension == "md") {
                markdown_tables::remeasure_markdown_tables(&old, self.all, &mut cache)
            } else {
                remeasure_csv_metrics(&old, &mut cache)
            };
            let mut regenerated = regenerated.map_err(failed)?;
            if self.all {
                self.redraw_charts(program, file, &old, &mut regenerated)?;
            }
            let RegeneratedFile { text, count, differences } = regenerated;
            if self.write {
                fs::write(file, text).map_err(|error| failed(error.to_string()))?;
            }
            let list = differences.join("\n");
            let changed = differences.len();
            if changed == 0 {
                report += &format!("{path}: all {count} metrics match\n");
            } else if self.write {
                report += &format!("{list}\n{path}: {changed} of {count} changed\n");
            } else {
                report += &format!("{list}\n{changed} of {count} metrics differ from {path}\n");
                has_failed = true;
            }
        }
        if has_failed {
            return Err(Error::Failed(format!(
                "{report}if the change is meant to alter behavior, run `{} check --all --write`",
                program.name
            )));
        }
        Ok(report)
    }

    fn redraw_charts(
        &self,
        program: Program,
        file: &Path,
        text: &str,
        regenerated: &mut RegeneratedFile,
    ) -> Result<(), Error> {
        for (line, next) in text.lines().zip(text.lines().skip(1)) {
            let Some(command) = line.strip_prefix(CHART_MARKER) else { continue };
            let image = next.rsplit_once("](").and_then(|(_, path)| path.strip_suffix(')'));
            let image =
                image.ok_or_else(|| Error::Failed(format!("expected an image below `{line}`")))?;
            let path = file.with_file_name(image);
            let args: Vec<_> =
                command.trim_end_matches("-->").split_whitespace().map(str::to_owned).collect();
            let columns = expand_option_combinations(program, &args)?;
            let svg = Chart::new(&columns)?.render(&run_planned_experiments(program, columns)?)?;
            regenerated.count += 1;
            if !fs::read_to_string(&path).is_ok_and(|old| old == svg) {
                regenerated.differences.push(format!("{}: the chart differs", path.display()));
            }
            if self.write {
                fs::write(&path, svg)
                    .map_err(|error| Error::Failed(format!("{}: {error}", path.display())))?;
            }
        }
        Ok(())
    }
}

fn remeasure_csv_metrics(old: &str, cache: &mut ResultCache) -> Result<RegeneratedFile, String> {
    let mut regenerated =
        RegeneratedFile { text: format!("{HEADER}\n"), ..RegeneratedFile::default() };
    for line in old.lines().filter(|line| *line != HEADER) {
        let fields: Vec<&str> = line.split(',').collect();
        let [command, metric, old_value] = fields[..] else {
            return Err(format!("expected `{HEADER}`, found `{line}`"));
        };
        let value = round_to_six_decimals(cache.get_or_measure(command, metric)?.estimate.value);
        // An empty value means that the measured event never happened.
        let new_value = if value.is_finite() { value.to_string() } else { String::new() };
        regenerated.compare_metric(command, metric, old_value, &new_value);
        regenerated.text += &format!("{command},{metric},{new_value}\n");
    }
    Ok(regenerated)
}
