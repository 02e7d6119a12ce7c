//! The shared configuration of property tests.

use proptest::test_runner::{Config, FileFailurePersistence, RngSeed};

/// Returns a configuration that first reruns the past failures saved in the file `failures`, then
/// runs `cases` cases from a fixed seed. `PROPTEST_CASES` and `PROPTEST_RNG_SEED` override the
/// count and the seed.
pub fn random_cases(cases: u32, failures: &'static str) -> Config {
    let asked = Config::default();
    let is_set = |name| std::env::var_os(name).is_some();
    Config {
        cases: if is_set("PROPTEST_CASES") { asked.cases } else { cases },
        rng_seed: if is_set("PROPTEST_RNG_SEED") { asked.rng_seed } else { RngSeed::Fixed(1) },
        max_shrink_iters: 2_000,
        failure_persistence: Some(Box::new(FileFailurePersistence::Direct(failures))),
        ..asked
    }
}
