//! `swim-sim check`: compares the committed results with new runs from the same seeds.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;

use crate::reading::Figure;
use crate::run::{Column, measure};
use crate::table::rounded;
use crate::{Error, markdown};

const HEADER: &str = "command,figure,value";

/// Rerun the experiments behind the published results and report every figure that differs.
///
/// Runs depend only on their seeds, so a difference means that a change altered the behaviour of
/// nodes.
///
/// Each line of a CSV file has a command, a figure as `--json` names it, and its value. To add a
/// figure, add a line without a value and use --write.
///
/// In a Markdown file, a table is checked if it follows the comment `<!-- figures: NAME NAME -->`.
/// Each row ends with one cell for each of these figures and a cell with the command in backticks.
/// A † after the command marks a slow row. To add a row, leave its figures empty and use --write.
#[derive(clap::Args)]
pub struct Check {
    /// The committed results.
    #[arg(value_name = "FILE",
        default_values = ["swim-core/sim/headline.csv", "swim-core/sim/RESULTS.md"])]
    files: Vec<PathBuf>,

    /// Also run the slow rows, which takes minutes and several GB of memory.
    #[arg(long)]
    all: bool,

    /// Write the new values into the files, after a change that is meant to alter behaviour.
    #[arg(long)]
    write: bool,
}

/// The text of a file with newly measured values.
#[derive(Default)]
pub(crate) struct Regenerated {
    pub text: String,
    /// The number of figures that were measured.
    count: usize,
    differences: Vec<String>,
}

impl Regenerated {
    /// Counts a figure, and records it if its value has changed.
    pub fn compare(&mut self, command: &str, figure: &str, old: &str, new: &str) {
        self.count += 1;
        if old != new {
            self.differences.push(format!("swim-sim {command}: {figure} {old} -> {new}"));
        }
    }
}

/// Results by command, so that a command runs only once however often the files use it.
#[derive(Default)]
pub(crate) struct Runs(HashMap<String, Column>);

impl Runs {
    /// Returns the figure that `--json` calls `key`, and runs `command` if it has not run yet.
    pub fn figure(&mut self, command: &str, key: &str) -> Result<&Figure, String> {
        if !self.0.contains_key(command) {
            let columns = measure(command).map_err(|error| format!("`{command}`: {error}"))?;
            let Ok([column]) = <[Column; 1]>::try_from(columns) else {
                return Err(format!("`{command}` must have only one value for each option"));
            };
            self.0.insert(command.to_owned(), column);
        }
        let figure = self.0[command].figures.iter().find(|figure| figure.key() == key);
        figure.ok_or_else(|| format!("`{command}` has no figure {key}; `--json` lists the figures"))
    }
}

impl Check {
    /// Returns the result as text.
    ///
    /// # Errors
    ///
    /// A file cannot be read or written, a line names something unknown, or a figure differs.
    pub(crate) fn run(&self) -> Result<String, Error> {
        let mut runs = Runs::default();
        let mut report = String::new();
        let mut has_failed = false;
        for file in &self.files {
            let path = file.display();
            let failed = |reason: String| Error::Failed(format!("{path}: {reason}"));
            let old = fs::read_to_string(file).map_err(|error| failed(error.to_string()))?;
            let regenerated = if file.extension().is_some_and(|extension| extension == "md") {
                markdown::regenerate(&old, self.all, &mut runs)
            } else {
                regenerate_csv(&old, &mut runs)
            };
            let Regenerated { text, count, differences } = regenerated.map_err(failed)?;
            if self.write {
                fs::write(file, text).map_err(|error| failed(error.to_string()))?;
            }
            let list = differences.join("\n");
            let changed = differences.len();
            if changed == 0 {
                report += &format!("{path}: all {count} figures are the same\n");
            } else if self.write {
                report += &format!("{list}\n{path}: {changed} of {count} changed\n");
            } else {
                report += &format!("{list}\n{changed} of {count} figures differ from {path}\n");
                has_failed = true;
            }
        }
        if has_failed {
            return Err(Error::Failed(format!(
                "{report}if the change is meant to alter behaviour, run \
                 `swim-sim check --all --write`"
            )));
        }
        Ok(report)
    }
}

fn regenerate_csv(old: &str, runs: &mut Runs) -> Result<Regenerated, String> {
    let mut regenerated = Regenerated { text: format!("{HEADER}\n"), ..Regenerated::default() };
    for line in old.lines().filter(|line| *line != HEADER) {
        let fields: Vec<&str> = line.split(',').collect();
        let [command, figure, old_value] = fields[..] else {
            return Err(format!("expected `{HEADER}`, found `{line}`"));
        };
        let value = rounded(runs.figure(command, figure)?.estimate.value);
        // An empty value means that the event did not happen.
        let new_value = if value.is_finite() { value.to_string() } else { String::new() };
        regenerated.compare(command, figure, old_value, &new_value);
        regenerated.text += &format!("{command},{figure},{new_value}\n");
    }
    Ok(regenerated)
}
