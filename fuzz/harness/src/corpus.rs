//! Replays the corpus of a fuzz target.

use std::fs;
use std::panic::catch_unwind;
use std::path::Path;

/// Runs every file in the checked-in corpus of `target`.
pub fn replay_corpus<T>(fuzz_directory: &Path, target: &str, run: fn(&[u8]) -> T) -> Vec<T> {
    let directory = fuzz_directory.join("corpus").join(target).join("saved");
    let entries = fs::read_dir(&directory).unwrap_or_else(|error| panic!("{directory:?}: {error}"));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    assert!(!paths.is_empty(), "{target} has no corpus");
    paths.sort_unstable();
    let mut results = Vec::new();
    for path in paths {
        let bytes = fs::read(&path).expect("a file");
        let result = catch_unwind(|| run(&bytes));
        results.push(result.unwrap_or_else(|_| panic!("{} breaks a rule", path.display())));
    }
    results
}
