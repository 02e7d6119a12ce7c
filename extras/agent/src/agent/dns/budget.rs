//! How many questions each address may ask in a second.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);
/// Several addresses can share a counter. So forged ones take no memory.
const COUNTERS: usize = 1_024;

/// The questions of each address in this second. Those of this machine are not counted.
pub struct Budgets {
    questions_max: u32,
    begun_at: Instant,
    asked: [u32; COUNTERS],
    /// Selects the counter of an address.
    hasher: RandomState,
}

impl Budgets {
    pub fn new(questions_max: u32) -> Self {
        let (asked, hasher) = ([0; COUNTERS], RandomState::new());
        Self { questions_max, begun_at: Instant::now(), asked, hasher }
    }

    /// Counts a question.
    ///
    /// # Errors
    ///
    /// The address has asked too many: the time until it can ask again.
    pub fn count(&mut self, source: IpAddr) -> Result<(), Duration> {
        if source.is_loopback() {
            return Ok(());
        }
        if self.begun_at.elapsed() >= SECOND {
            // With other hashes, so that two addresses share a counter for a second only.
            *self = Self::new(self.questions_max);
        }
        let counter = self.hasher.hash_one(source) as usize % COUNTERS;
        if self.asked[counter] >= self.questions_max {
            return Err(SECOND.saturating_sub(self.begun_at.elapsed()));
        }
        self.asked[counter] += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_neighbour_uses_up_no_budget_of_others_and_this_machine_has_no_limit() {
        let mut budgets = Budgets::new(100);
        let ip = |last| IpAddr::from([10, 0, 0, last]);
        let loopback = IpAddr::from([127, 0, 0, 1]);
        let mut asked = |source| (0..1_000).filter(|_| budgets.count(source).is_ok()).count();
        // More than a second can pass.
        assert!((100..1_000).contains(&asked(ip(1))));
        assert_eq!(asked(loopback), 1_000);
        let others = (2..=51).filter(|last| asked(ip(*last)) >= 100).count();
        assert!(others > 40, "only {others} of 50 have a counter of their own");
    }
}
