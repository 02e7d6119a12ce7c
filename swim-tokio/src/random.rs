//! Random numbers: secrets, and where any number will do.

use std::hash::{BuildHasher, RandomState};
use std::io;
#[cfg(feature = "crypto")]
use std::time::SystemTime;

#[cfg(feature = "crypto")]
use swim_protocol::Nonces;

/// The secret seed of all random decisions in this run.
pub(crate) fn secret() -> io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(u128::from_le_bytes(bytes))
}

/// A random salt: two runs of one member must never encrypt with the same nonces.
#[cfg(feature = "crypto")]
pub(crate) fn nonces() -> io::Result<Nonces> {
    let salt = getrandom::u64().map_err(io::Error::other)?;
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Ok(Nonces { salt, seconds: u32::try_from(since_1970.as_secs()).unwrap_or(u32::MAX) })
}

/// 64 random bits, from the keys that the standard library makes for hash maps.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_run_has_a_secret_of_its_own() {
        assert_ne!(secret().unwrap(), secret().unwrap());
    }
}
