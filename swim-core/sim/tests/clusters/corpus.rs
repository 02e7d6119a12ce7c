//! Replays the corpus of the fuzzer with the fuzz drivers, so that every test run covers what the
//! fuzzer has found.

use std::collections::BTreeSet;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use swim_protocol::internals::Rng;
use swim_sim::drive::{TARGETS, Target};

/// Maximum number of files and total bytes for each target, to keep the repository small.
const FILES_MAX: usize = 300;
const BYTES_MAX: usize = 200_000;

#[test]
fn the_fuzz_corpus_passes_for_every_target() {
    replay_corpus(4);
}

#[test]
#[ignore = "slow"]
fn the_whole_fuzz_corpus_passes_for_every_target() {
    replay_corpus(1);
}

/// Each file of the target `cluster` runs a whole cluster: one file in `cluster_step` is replayed.
fn replay_corpus(cluster_step: usize) {
    for target in TARGETS {
        let files = files_of(target.name);
        let bytes: usize = files.iter().map(|(_, bytes)| bytes.len()).sum();
        println!("{}: {} files, {bytes} bytes", target.name, files.len());
        assert!((1..=FILES_MAX).contains(&files.len()), "{}: {} files", target.name, files.len());
        assert!(bytes <= BYTES_MAX, "{}: {bytes} bytes", target.name);
        let step = if target.name == "cluster" { cluster_step } else { 1 };
        files.iter().step_by(step).for_each(|(path, bytes)| replay(target, path, bytes));
    }
}

#[test]
fn random_programs_break_no_rule() {
    for Target { name, run } in TARGETS {
        let mut rng = Rng::new(name.len() as u64);
        for _ in 0..if *name == "cluster" { 5 } else { 50 } {
            let len = rng.below(400);
            let program: Vec<u8> = (0..len).map(|_| rng.next_u32() as u8).collect();
            run(&program);
        }
    }
}

#[test]
fn every_fuzz_target_has_a_driver() {
    let manifest = fs::read_to_string(fuzz().join("Cargo.toml")).expect("fuzz/Cargo.toml");
    let listed = manifest.lines().filter_map(|line| line.strip_prefix("path = \"fuzz_targets/"));
    let listed: BTreeSet<_> = listed.filter_map(|rest| rest.strip_suffix(".rs\"")).collect();
    assert_eq!(listed, TARGETS.iter().map(|target| target.name).collect());
}

fn replay(target: &Target, path: &Path, bytes: &[u8]) {
    let run = target.run;
    assert!(catch_unwind(|| run(bytes)).is_ok(), "{} breaks a rule", path.display());
}

fn files_of(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let directory = fuzz().join("corpus").join(target);
    let entries = fs::read_dir(&directory).unwrap_or_else(|error| panic!("{directory:?}: {error}"));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort_unstable();
    let read = |path: PathBuf| (fs::read(&path).expect("a file"), path);
    paths.into_iter().map(read).map(|(bytes, path)| (path, bytes)).collect()
}

fn fuzz() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../../fuzz")
}
