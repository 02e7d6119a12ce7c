//! Headline figures in one committed file, compared with new runs from the same seeds.

use std::fs;
use std::path::PathBuf;

use crate::Error;
use crate::run::{Column, measure};
use crate::table::rounded;

const HEADER: &str = "command,figure,value";

/// Run the experiments behind the headline figures again and report every figure that differs.
///
/// Runs depend on their seeds only, so a difference means that a change altered the behaviour of
/// nodes. Each line of FILE has a command, a figure as `--json` names it, and its value. To add a
/// figure, add a line without a value and use --write.
#[derive(clap::Args)]
pub struct Check {
    /// The committed figures.
    #[arg(value_name = "FILE", default_value = "swim-core/sim/headline.csv")]
    file: PathBuf,

    /// Write the new values into FILE: for a change that is meant to alter behaviour.
    #[arg(long)]
    write: bool,
}

/// One line of the file.
struct Headline<'a> {
    command: &'a str,
    figure: &'a str,
    /// Empty: not measured yet, or the event did not happen.
    value: &'a str,
}

impl Check {
    /// Returns the result as text.
    ///
    /// # Errors
    ///
    /// The file cannot be read or written, a line names something unknown, or a figure differs.
    pub(crate) fn run(&self) -> Result<String, Error> {
        let path = self.file.display();
        let failed = |reason: String| Error::Failed(format!("{path}: {reason}"));
        let text = fs::read_to_string(&self.file).map_err(|error| failed(error.to_string()))?;
        let headlines = parse(&text).map_err(failed)?;
        let measured = measured(&headlines).map_err(failed)?;
        let mut differences = Vec::new();
        let mut written = format!("{HEADER}\n");
        for (Headline { command, figure, value }, new) in headlines.iter().zip(&measured) {
            written += &format!("{command},{figure},{new}\n");
            if new != value {
                differences.push(format!("swim-sim {command}: {figure} {value} -> {new}"));
            }
        }
        if self.write {
            fs::write(&self.file, written).map_err(|error| failed(error.to_string()))?;
        }
        let (list, count) = (differences.join("\n"), measured.len());
        match differences.len() {
            0 => Ok(format!("{path}: all {count} figures are the same\n")),
            changed if self.write => Ok(format!("{list}\n{path}: {changed} of {count} changed\n")),
            changed => Err(Error::Failed(format!(
                "{list}\n{changed} of {count} figures differ from {path}; if the change is meant \
                 to alter behaviour, run `swim-sim check --write`"
            ))),
        }
    }
}

fn parse(text: &str) -> Result<Vec<Headline<'_>>, String> {
    let lines = text.lines().filter(|line| *line != HEADER);
    let headline = |line| {
        let fields: Vec<&str> = str::split(line, ',').collect();
        match fields[..] {
            [command, figure, value] => Ok(Headline { command, figure, value }),
            _ => Err(format!("expected `{HEADER}`, found `{line}`")),
        }
    };
    lines.map(headline).collect()
}

/// The new values. Lines with equal commands share their runs.
fn measured(headlines: &[Headline<'_>]) -> Result<Vec<String>, String> {
    let mut columns: Vec<Column> = Vec::new();
    let mut values = Vec::new();
    for Headline { command, figure, .. } in headlines {
        if !columns.iter().any(|column| column.command == *command) {
            columns.extend(measure(command).map_err(|error| format!("`{command}`: {error}"))?);
        }
        let column = columns.iter().find(|column| column.command == *command);
        let known = column.and_then(|column| column.figures.iter().find(|it| it.key() == *figure));
        let value = known.ok_or_else(|| {
            format!("`{command}` has no figure {figure}; `--json` lists the figures")
        })?;
        let value = rounded(value.estimate.value);
        values.push(if value.is_finite() { value.to_string() } else { String::new() });
    }
    Ok(values)
}
