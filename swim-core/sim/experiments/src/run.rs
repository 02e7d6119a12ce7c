//! Runs the columns of a command, each with all its seeds in parallel.

use std::cell::Cell;
use std::io::{IsTerminal, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, thread};

use clap::Parser;
use clap::error::ErrorKind;

use crate::options::Options;
use crate::reading::{Figure, Reading, figures};
use crate::trace::recorded;
use crate::{Arguments, Error, Experiment, Trial};

/// The memory of a cluster. Measured: 78 bytes for each row of 4 000 member tables at rest, and
/// 147 KB for each of 1 000 nodes while they join.
const BYTES_PER_ROW: u64 = 80;
const BYTES_PER_NODE: u64 = 100_000;

/// The results of one combination of values.
#[derive(Clone, Debug)]
pub struct Column {
    /// The command that computes this column alone.
    pub command: String,
    /// The options with several values and their values here, the number of nodes, and the loss in
    /// permille.
    pub settings: Vec<(String, String)>,
    /// The number of runs, each with its own seed.
    pub runs: u64,
    /// The results.
    pub figures: Vec<Figure>,
}

impl Column {
    /// A figure by its name in JSON. `None`: no such figure, or it is infinite because the event
    /// did not happen.
    pub fn get(&self, key: &str) -> Option<f64> {
        let figure = self.figures.iter().find(|figure| figure.key() == key)?;
        Some(figure.estimate.value).filter(|value| value.is_finite())
    }
}

/// A column that has not been measured.
pub(crate) struct Planned {
    pub arguments: Arguments,
    words: Vec<String>,
    settings: Vec<(String, String)>,
}

/// Runs an experiment, such as `crash --nodes 8,128 --seeds 20`.
///
/// # Errors
///
/// The line is no experiment, or an invariant of the simulator was violated.
pub fn measure(line: &str) -> Result<Vec<Column>, Error> {
    run_all(columns(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())?)
}

/// A column for each combination of values, at least one.
pub(crate) fn columns(words: &[String]) -> Result<Vec<Planned>, Error> {
    let mut lines = vec![(Vec::new(), Vec::new())];
    for (place, word) in words.iter().enumerate() {
        let option = place.checked_sub(1).and_then(|before| words[before].strip_prefix("--"));
        let option = option.filter(|option| *option != "trace" && word.contains(','));
        let values: Vec<_> = option.map_or(vec![word.as_str()], |_| word.split(',').collect());
        let extended = lines.iter().flat_map(|(words, settings)| {
            values.iter().map(|&value| {
                let setting = option.map(|option| (option.to_owned(), value.to_owned()));
                let words: Vec<String> = [&words[..], &[value.to_owned()]].concat();
                (words, settings.iter().cloned().chain(setting).collect())
            })
        });
        lines = extended.collect();
    }
    let planned = lines.into_iter().map(|(words, settings)| {
        let line = [&["swim-sim".to_owned()], &words[..]].concat();
        let arguments = Arguments::try_parse_from(line).map_err(usage)?;
        if let Some((experiment, options)) = arguments.command.experiment() {
            check(experiment, options).map_err(wrong_value)?;
        }
        Ok(Planned { arguments, words, settings })
    });
    planned.collect()
}

/// Refuses options that do not fit together, before anything runs.
fn check(experiment: &dyn Experiment, options: &Options) -> Result<(), String> {
    let defaults = experiment.defaults();
    options.config(&defaults)?;
    let (nodes, affected) = (options.nodes(&defaults), experiment.affected() as u64);
    match affected < nodes {
        true => Ok(()),
        false => Err(format!("{affected} affected members leave none in a cluster of {nodes}")),
    }
}

fn usage(error: clap::Error) -> Error {
    Error::Usage(Box::new(error))
}

fn wrong_value(reason: String) -> Error {
    usage(clap::Error::raw(ErrorKind::ValueValidation, reason + "\n"))
}

pub(crate) fn run_all(columns: Vec<Planned>) -> Result<Vec<Column>, Error> {
    let count = columns.len();
    columns.into_iter().enumerate().map(|column| run_column(column, count)).collect()
}

fn run_column((place, planned): (usize, Planned), count: usize) -> Result<Column, Error> {
    let Planned { arguments, words, mut settings } = planned;
    let (experiment, options) =
        arguments.command.experiment().ok_or_else(|| wrong_value("not an experiment".into()))?;
    let defaults = experiment.defaults();
    let config = options.config(&defaults).map_err(wrong_value)?;
    let (nodes, runs) = (options.nodes(&defaults), options.seeds.unwrap_or(defaults.seeds));
    let loss_permille = options.loss.unwrap_or(defaults.loss_permille);
    for (option, value) in [("nodes", nodes), ("loss", loss_permille.into())] {
        if !settings.iter().any(|(known, _)| known == option) {
            settings.push((option.to_owned(), value.to_string()));
        }
    }
    let (command, title) = (words.join(" "), format!("column {} of {count}", place + 1));
    let run = |run| {
        let trial = Trial {
            config,
            nodes: nodes as usize,
            loss_permille,
            seed: options.first_seed + run,
            trace: Cell::new(None),
        };
        match options.trace.as_deref().filter(|_| (place, run) == (0, 0)) {
            Some(path) => recorded(path, |trace| {
                trial.trace.set(Some(trace));
                run_once(experiment, &trial, &command)
            })
            .map_err(Error::Failed)?,
            None => run_once(experiment, &trial, &command),
        }
    };
    let readings = in_parallel(runs, threads(nodes), &title, run)?;
    Ok(Column { figures: figures(&readings), command, settings, runs })
}

fn run_once(
    experiment: &dyn Experiment,
    trial: &Trial,
    command: &str,
) -> Result<Vec<Reading>, Error> {
    experiment.run(trial).map_err(|failure| {
        let (violation, report, seed) = (failure.violation, failure.report, trial.seed);
        Error::Failed(format!(
            "invariant violated: {violation}\n  {report}\n  to repeat: swim-sim {command} \
             --seeds 1 --first-seed {seed}"
        ))
    })
}

/// Runs everything. The order of the results does not depend on the threads.
fn in_parallel<T: Send>(
    runs: u64,
    threads: u64,
    title: &str,
    run: impl Fn(u64) -> Result<T, Error> + Sync,
) -> Result<Vec<T>, Error> {
    let next = AtomicU64::new(0);
    let results = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..threads.min(runs) {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= runs {
                        return;
                    }
                    let result = run(number);
                    if result.is_err() {
                        next.store(runs, Ordering::Relaxed);
                    }
                    let mut results = results.lock().expect("no thread has panicked");
                    results.push((number, result));
                    show_progress(title, results.len() as u64, runs);
                }
            });
        }
    });
    let mut results = results.into_inner().expect("no thread has panicked");
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}

/// The number of runs that processors and memory allow at the same time.
fn threads(nodes: u64) -> u64 {
    let processors = thread::available_parallelism().map_or(1, |count| count.get() as u64);
    let bytes = nodes * nodes * BYTES_PER_ROW + nodes * BYTES_PER_NODE;
    available_memory().map_or(processors, |available| (available / bytes).clamp(1, processors))
}

/// In bytes. `None`: the system does not say.
fn available_memory() -> Option<u64> {
    let report = fs::read_to_string("/proc/meminfo").ok()?;
    let line = report.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.split_whitespace().next()?.parse().ok().map(|kilobytes: u64| kilobytes * 1_024)
}

/// Silent if standard error is not a terminal.
fn show_progress(title: &str, done: u64, runs: u64) {
    let mut stderr = std::io::stderr().lock();
    if stderr.is_terminal() {
        let end = if done == runs { "\r\x1b[K" } else { "" };
        // A closed terminal does not end the experiment.
        let _ = write!(stderr, "\r{title}: {done} of {runs} runs{end}");
    }
}
