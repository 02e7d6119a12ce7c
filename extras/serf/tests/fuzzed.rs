//! Runs the fuzz target drivers on the corpus and on random bytes, so that every test run covers
//! the fuzzer's findings.

use std::fs;
use std::panic::catch_unwind;
use std::path::Path;

use swim_serf::fuzzing;

/// Maximum number of files and total bytes for each target, to keep the repository small.
const MAX_FILES: usize = 300;
const MAX_BYTES: usize = 200_000;

type Driver = fn(&[u8]);

const TARGETS: [(&str, Driver); 2] = [("serf", fuzzing::serf), ("serf_tcp", fuzzing::serf_tcp)];

#[test]
fn the_fuzz_corpus_passes_for_every_target() {
    for (name, run) in TARGETS {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus").join(name);
        let mut files = 0;
        let mut bytes = 0;
        for entry in fs::read_dir(corpus).unwrap() {
            let path = entry.unwrap().path();
            let input = fs::read(&path).unwrap();
            assert!(catch_unwind(|| run(&input)).is_ok(), "{} breaks a rule", path.display());
            files += 1;
            bytes += input.len();
        }
        assert!((1..=MAX_FILES).contains(&files), "{name}: {files} files");
        assert!(bytes <= MAX_BYTES, "{name}: {bytes} bytes");
    }
}

#[test]
fn random_programs_violate_no_invariant() {
    let mut rng = fastrand::Rng::with_seed(1);
    for (_, run) in TARGETS {
        for _ in 0..50 {
            let mut program = vec![0; rng.usize(..400)];
            rng.fill(&mut program);
            run(&program);
        }
    }
}
