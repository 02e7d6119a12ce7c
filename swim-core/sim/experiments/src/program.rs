//! A command-line program with one subcommand for each experiment, and `check`.

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;

use crate::Experiment;
use crate::chart::Chart;
use crate::check_results::CheckResultsCommand;
use crate::common_options::CommonOptions;
use crate::format_results::{format_json, format_table};
use crate::parallel_runner::{
    ExperimentResult, expand_option_combinations, run_planned_experiments,
};

/// A command-line program that runs experiments, such as [`SWIM_SIM`](crate::SWIM_SIM).
#[derive(Clone, Copy)]
pub struct Program {
    /// The name of the executable.
    pub name: &'static str,
    /// Parses a command line that starts with the name and has one value for each option.
    pub parse: fn(Vec<String>) -> Result<Task, clap::Error>,
    /// The files that `check` compares by default, relative to the root of the repository.
    pub result_files: &'static [&'static str],
}

/// What a command line asks for.
pub enum Task {
    /// Run an experiment.
    Experiment(Box<dyn Experiment>, Box<CommonOptions>),
    /// Compare the published results with new runs.
    Check(CheckResultsCommand),
}

// This struct has no doc comment, because clap would show it instead of the experiment's help text.
#[derive(clap::Args)]
#[allow(missing_docs)]
pub struct WithCommonOptions<T: clap::Args> {
    #[command(flatten)]
    experiment: T,
    #[command(flatten)]
    options: CommonOptions,
}

/// The error returned when a command fails.
#[derive(Debug)]
pub enum Error {
    /// The command line is invalid or requests help.
    Usage(Box<clap::Error>),
    /// A file could not be read or written, an invariant was violated, or `check` found a metric
    /// that differs.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(error) => write!(f, "{error}"),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Error {}

impl Program {
    /// Runs the command line of this process, and prints the output.
    pub fn main(self) -> ExitCode {
        let name = self.name;
        match self.run_command(std::env::args_os().skip(1)) {
            Ok(text) => match io::stdout().lock().write_all(text.as_bytes()) {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                    eprintln!("{name}: cannot write to standard output: {error}");
                    ExitCode::FAILURE
                }
                _ => ExitCode::SUCCESS,
            },
            Err(Error::Usage(error)) => error.exit(),
            Err(Error::Failed(reason)) => {
                eprintln!("{name}: {reason}");
                ExitCode::FAILURE
            }
        }
    }

    /// Runs a command and returns its output. `args` must not include the program name.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if the arguments are invalid, and [`Error::Failed`] if the command
    /// fails.
    pub fn run_command(self, args: impl IntoIterator<Item = OsString>) -> Result<String, Error> {
        let args: Vec<_> = args.into_iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
        let planned = expand_option_combinations(self, &args)?;
        let (is_json, path) = match &planned[0].task {
            Task::Check(check) => return check.run(self),
            Task::Experiment(_, options) => (options.json, options.plot.clone()),
        };
        let chart = path.as_ref().map(|_| Chart::new(&planned)).transpose()?;
        let columns = run_planned_experiments(self, planned)?;
        let text = if is_json { format_json(&columns) } else { format_table(&columns) };
        if let Some((path, chart)) = path.zip(chart) {
            // The results may have taken minutes, so they are part of the error.
            chart
                .save(&columns, &path)
                .map_err(|error| Error::Failed(format!("{error}\n{text}")))?;
        }
        Ok(text)
    }

    /// Runs the experiment given by a command line, such as `crash --nodes 8,128 --seeds 20`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if `line` is not a valid experiment, and [`Error::Failed`] if a
    /// simulator invariant was violated.
    pub fn run_command_line(self, line: &str) -> Result<Vec<ExperimentResult>, Error> {
        self.run_experiment(line.split_whitespace())
    }

    /// Like [`run_command_line`](Self::run_command_line), for arguments that may contain spaces.
    pub fn run_experiment<'a>(
        self,
        args: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<ExperimentResult>, Error> {
        let args: Vec<_> = args.into_iter().map(str::to_owned).collect();
        run_planned_experiments(self, expand_option_combinations(self, &args)?)
    }
}

impl<T: clap::Args + Experiment + 'static> From<WithCommonOptions<T>> for Task {
    fn from(command: WithCommonOptions<T>) -> Self {
        Self::Experiment(Box::new(command.experiment), Box::new(command.options))
    }
}
