//! Random numbers, taken from the operating system or, in tests, from a seeded generator.

use std::hash::{BuildHasher, RandomState};
use std::io;

use fastrand::Rng;

use crate::lock::NonPoisoningMutex;

/// The source of all of a member's randomness.
#[derive(Debug)]
pub(crate) struct RandomSource {
    /// The seeded generator, or `None` to use the operating system's randomness.
    seeded: Option<NonPoisoningMutex<Rng>>,
}

impl RandomSource {
    pub(crate) fn new(seed: Option<u64>) -> Self {
        Self { seeded: seed.map(|seed| NonPoisoningMutex::new(Rng::with_seed(seed))) }
    }

    /// Generates a secret.
    pub(crate) fn generate_secret(&self) -> io::Result<u128> {
        if let Some(rng) = &self.seeded {
            return Ok(rng.lock().u128(..));
        }
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(io::Error::other)?;
        Ok(u128::from_le_bytes(bytes))
    }

    /// Returns 64 random bits.
    pub(crate) fn next_u64(&self) -> u64 {
        self.seeded.as_ref().map_or_else(random_u64, |rng| rng.lock().u64(..))
    }
}

/// Returns 64 random bits derived from the standard library's hash map keys. Unlike `getrandom`,
/// this function cannot fail.
pub(crate) fn random_u64() -> u64 {
    RandomState::new().hash_one(std::process::id())
}
