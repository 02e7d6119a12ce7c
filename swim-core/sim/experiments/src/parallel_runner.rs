//! Expands a command line into one experiment per combination of option values, and runs the seeds
//! of each in parallel.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use clap::error::ErrorKind;
use rayon::ThreadPoolBuilder;
use rayon::prelude::*;
use swim_sim::RttMatrix;

use crate::common_options::CommonOptions;
use crate::metric_aggregation::{Measurement, Metric, aggregate_metrics};
use crate::{Error, Experiment, Program, Task, Trial};

/// Estimates of a cluster's memory use. Measurements showed 78 bytes per table row in an idle 4
/// 000-node cluster, and 147 KB per node while 1,000 nodes join.
const BYTES_PER_ROW: u64 = 80;
const BYTES_PER_NODE: u64 = 100_000;

/// The results of an experiment for one combination of option values, shown as one column of the
/// output table.
#[derive(Clone, Debug)]
pub struct ExperimentResult {
    /// The command line that reproduces only this result.
    pub command: String,
    /// The option values that identify this result: each option that was given several values, the
    /// number of nodes, and the loss in permille.
    pub settings: Vec<(String, String)>,
    /// The number of runs, each with its own seed.
    pub runs: u64,
    /// The metrics aggregated over all runs.
    pub metrics: Vec<Metric>,
}

impl ExperimentResult {
    /// Returns the value of the metric with the JSON key `key`. Returns `None` if there is no such
    /// metric, or if its value is infinite because the event never happened.
    pub fn metric_value(&self, key: &str) -> Option<f64> {
        let metric = self.metrics.iter().find(|metric| metric.json_key() == key)?;
        Some(metric.estimate.value).filter(|value| value.is_finite())
    }
}

/// A parsed command line for one combination of option values that has not run yet.
pub(crate) struct PlannedExperiment {
    pub task: Task,
    args: Vec<String>,
    rtt_matrix: Option<RttMatrix>,
    /// The value of each option that was given several.
    pub settings: Vec<(String, String)>,
}

/// Expands comma-separated option values into one planned experiment per combination. Always
/// returns at least one experiment.
pub(crate) fn expand_option_combinations(
    program: Program,
    args: &[String],
) -> Result<Vec<PlannedExperiment>, Error> {
    let mut lines = vec![(Vec::new(), Vec::new())];
    for (index, arg) in args.iter().enumerate() {
        let option = index.checked_sub(1).and_then(|before| args[before].strip_prefix("--"));
        let option =
            option.filter(|option| !["plot", "metric"].contains(option) && arg.contains(','));
        let values: Vec<_> = option.map_or(vec![arg.as_str()], |_| arg.split(',').collect());
        let extended = lines.iter().flat_map(|(args, settings)| {
            values.iter().map(|&value| {
                let setting = option.map(|option| (option.to_owned(), value.to_owned()));
                let args: Vec<String> = [&args[..], &[value.to_owned()]].concat();
                (args, settings.iter().cloned().chain(setting).collect())
            })
        });
        lines = extended.collect();
    }
    let planned = lines.into_iter().map(|(args, settings)| {
        let line = [&[program.name.to_owned()], &args[..]].concat();
        let task = (program.parse)(line).map_err(usage_error)?;
        let mut rtt_matrix = None;
        if let Task::Experiment(experiment, options) = &task {
            rtt_matrix = options.read_rtt_matrix().map_err(Error::Failed)?;
            validate_options(experiment.as_ref(), options, rtt_matrix.as_ref())
                .map_err(invalid_value_error)?;
        }
        Ok(PlannedExperiment { task, args, rtt_matrix, settings })
    });
    planned.collect()
}

/// Rejects inconsistent options before any experiment runs.
fn validate_options(
    experiment: &dyn Experiment,
    options: &CommonOptions,
    rtt_matrix: Option<&RttMatrix>,
) -> Result<(), String> {
    let defaults = experiment.defaults();
    options.config(&defaults)?;
    let nodes = options.nodes(&defaults, rtt_matrix);
    let affected = experiment.faulty_node_count() as u64;
    match affected < nodes {
        true => Ok(()),
        false => Err(format!(
            "cannot inject faults into {affected} of {nodes} nodes, because at least one must stay \
             healthy; increase --nodes"
        )),
    }
}

fn usage_error(error: clap::Error) -> Error {
    Error::Usage(Box::new(error))
}

pub(crate) fn invalid_value_error(reason: String) -> Error {
    usage_error(clap::Error::raw(ErrorKind::ValueValidation, reason + "\n"))
}

pub(crate) fn run_planned_experiments(
    program: Program,
    columns: Vec<PlannedExperiment>,
) -> Result<Vec<ExperimentResult>, Error> {
    let count = columns.len();
    columns
        .into_iter()
        .enumerate()
        .map(|(index, column)| run_experiment(program, column, index, count))
        .collect()
}

fn run_experiment(
    program: Program,
    planned: PlannedExperiment,
    index: usize,
    count: usize,
) -> Result<ExperimentResult, Error> {
    let PlannedExperiment { task, args, rtt_matrix, mut settings } = planned;
    let Task::Experiment(experiment, options) = task else {
        return Err(invalid_value_error("not an experiment".into()));
    };
    let defaults = experiment.defaults();
    let config = options.config(&defaults).map_err(invalid_value_error)?;
    let nodes = options.nodes(&defaults, rtt_matrix.as_ref());
    let runs = options.seeds.unwrap_or(defaults.seeds);
    let loss_permille = options.loss.unwrap_or(defaults.loss_permille);
    for (option, value) in [("nodes", nodes), ("loss", loss_permille.into())] {
        if !settings.iter().any(|(known, _)| known == option) {
            settings.push((option.to_owned(), value.to_string()));
        }
    }
    let (command, title) = (args.join(" "), format!("column {} of {count}", index + 1));
    let run = |run| {
        let seed = options.first_seed + run;
        let rtt_matrix = rtt_matrix.clone();
        let trial = Trial { config, nodes: nodes as usize, loss_permille, rtt_matrix, seed };
        run_trial(experiment.as_ref(), &trial, &format!("{} {command}", program.name))
    };
    let measurements = run_in_parallel(runs, thread_count(nodes), &title, run)?;
    Ok(ExperimentResult { metrics: aggregate_metrics(&measurements), command, settings, runs })
}

fn run_trial(
    experiment: &dyn Experiment,
    trial: &Trial,
    command: &str,
) -> Result<Vec<Measurement>, Error> {
    experiment.run(trial).map_err(|failure| {
        let (violation, report, seed) = (failure.violation, failure.report, trial.seed);
        Error::Failed(format!(
            "invariant violated: {violation}\n  {report}\n  to reproduce: {command} --seeds 1 \
             --first-seed {seed}"
        ))
    })
}

/// Executes `runs` runs on up to `threads` threads. The results are in run order, regardless of
/// thread scheduling. An error is that of any failed run, and cancels the runs not yet started.
fn run_in_parallel<T: Send>(
    runs: u64,
    threads: u64,
    title: &str,
    run: impl Fn(u64) -> Result<T, Error> + Sync,
) -> Result<Vec<T>, Error> {
    let pool = ThreadPoolBuilder::new()
        .num_threads(threads.min(runs) as usize)
        .build()
        .map_err(|error| Error::Failed(format!("cannot start threads: {error}")))?;
    let done = AtomicUsize::new(0);
    let results = (0..runs).into_par_iter().map(&run).inspect(|_| {
        show_progress(title, done.fetch_add(1, Ordering::Relaxed) as u64 + 1, runs);
    });
    pool.install(|| results.collect())
}

/// Returns how many runs can execute concurrently, given the available CPUs and memory.
fn thread_count(nodes: u64) -> u64 {
    let processors = thread::available_parallelism().map_or(1, |count| count.get() as u64);
    let bytes = nodes * nodes * BYTES_PER_ROW + nodes * BYTES_PER_NODE;
    available_memory().map_or(processors, |available| (available / bytes).clamp(1, processors))
}

/// Returns the available memory in bytes, or `None` if the system does not report it.
fn available_memory() -> Option<u64> {
    let report = fs::read_to_string("/proc/meminfo").ok()?;
    let line = report.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.split_whitespace().next()?.parse().ok().map(|kilobytes: u64| kilobytes * 1_024)
}

/// Prints a progress line to standard error if standard error is a terminal.
fn show_progress(title: &str, done: u64, runs: u64) {
    let mut stderr = std::io::stderr().lock();
    if stderr.is_terminal() {
        let end = if done == runs { "\r\x1b[K" } else { "" };
        // Ignore write errors, so that a closed terminal does not abort the experiment.
        let _ = write!(stderr, "\r{title}: {done} of {runs} runs{end}");
    }
}
