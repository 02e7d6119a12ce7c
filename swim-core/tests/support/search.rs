//! Searches seeds for failing cases, saves those in `proptest-regressions`, and replays them.

use std::fmt::Display;
use std::num::NonZero;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{env, fs, thread};

/// A search reports its progress after this many seeds, so that it can be resumed from there.
const BATCH_LEN: u64 = 1_000;
/// Shrinking takes a hundred runs, so further failures are only listed.
const MAX_SHRUNK: usize = 10;

/// Returns `default`, or the seeds in `SWIM_SEED`: `7`, `1..100` or `500+100`. This is
/// `swim_sim::test_rng_seeds` for tests that would otherwise not compile the simulator.
pub fn test_rng_seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = env::var("SWIM_SEED") else { return default };
    if let Some((first, end)) = text.split_once("..") {
        return parse_seed(first)..parse_seed(end);
    }
    let (first, count) = text.split_once('+').unwrap_or((&text, "1"));
    parse_seed(first)..parse_seed(first) + parse_seed(count)
}

fn parse_seed(text: &str) -> u64 {
    text.parse().expect("SWIM_SEED is SEED, FIRST..END or FIRST+COUNT")
}

/// Runs all `seeds`, so that a long search shows how many fail, and then panics if any did.
/// `shrink` returns the text of a simpler case, which is saved in `directory`, and its failure.
pub fn search_seeds<F: Display>(
    seeds: Range<u64>,
    directory: &str,
    run: impl Fn(u64) -> Result<(), F> + Sync,
    shrink: impl Fn(u64, F) -> (String, F) + Sync,
) {
    let failed = Mutex::new(Vec::new());
    for first in seeds.clone().step_by(BATCH_LEN as usize) {
        let end = seeds.end.min(first + BATCH_LEN);
        in_parallel(first..end, &|seed| {
            let Err(failure) = run(seed) else { return };
            println!("seed {seed} fails {}", failure.to_string().lines().next().unwrap());
            let mut failed = failed.lock().unwrap();
            failed.push(seed);
            if failed.len() <= MAX_SHRUNK {
                drop(failed);
                let (case, failure) = shrink(seed, failure);
                let name = format!("seed_{seed}.ron");
                println!("\nseed {seed}, shrunk and saved as {directory}/{name}: {failure}");
                fs::create_dir_all(saved_cases(directory)).unwrap();
                fs::write(saved_cases(directory).join(name), case + "\n").unwrap();
            }
        });
        println!("seeds {}..{end}: {} failed", seeds.start, failed.lock().unwrap().len());
    }
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

/// Runs the text of each case in `directory`, and then panics if any failed.
pub fn replay_saved_cases(directory: &str, run: &dyn Fn(&str) -> Result<(), String>) {
    let mut failed = Vec::new();
    for entry in fs::read_dir(saved_cases(directory)).unwrap() {
        let file = entry.unwrap().path();
        if let Err(failure) = run(&fs::read_to_string(&file).unwrap()) {
            println!("{file:?}: {failure}");
            failed.push(file);
        }
    }
    assert!(failed.is_empty(), "these cases fail: {failed:#?}");
}

/// Returns the path of a directory in `proptest-regressions`.
pub fn saved_cases(directory: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proptest-regressions").join(directory)
}

/// Runs each seed, on as many threads as the test harness uses.
pub fn in_parallel(seeds: Range<u64>, run: &(dyn Fn(u64) + Sync)) {
    let asked = env::var("RUST_TEST_THREADS").ok().and_then(|count| count.parse().ok());
    let threads = asked.or(thread::available_parallelism().ok()).map_or(1, NonZero::get);
    let waiting = Mutex::new(seeds);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| std::iter::from_fn(|| waiting.lock().unwrap().next()).for_each(run));
        }
    });
}
