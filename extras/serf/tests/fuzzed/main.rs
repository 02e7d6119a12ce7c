//! The drivers of the fuzz targets, with the corpus and with random bytes. So every test run covers
//! what the fuzzer has found.

mod serf;
mod serf_tcp;

use std::fs;
use std::panic::catch_unwind;
use std::path::Path;

/// Maximum number of files and total bytes for each target, to keep the repository small.
const FILES_MAX: usize = 300;
const BYTES_MAX: usize = 200_000;

type Driver = fn(&[u8]);

const TARGETS: [(&str, Driver); 2] = [("serf", serf::serf), ("serf_tcp", serf_tcp::serf_tcp)];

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
        assert!((1..=FILES_MAX).contains(&files), "{name}: {files} files");
        assert!(bytes <= BYTES_MAX, "{name}: {bytes} bytes");
    }
}

#[test]
fn random_programs_break_no_rule() {
    let mut rng = fastrand::Rng::with_seed(1);
    for (_, run) in TARGETS {
        for _ in 0..50 {
            let mut program = vec![0; rng.usize(..400)];
            rng.fill(&mut program);
            run(&program);
        }
    }
}
