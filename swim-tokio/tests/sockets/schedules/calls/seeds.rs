//! The calls that add and remove seeds.

use swim_tokio::error::{Closed, JoinError, SeedError};
use swim_tokio::net::Seed;
use swim_tokio::unstable::SwimExt;
use swim_tokio::{Lifecycle, Status};

use super::{Caller, unless_closed};
use crate::common::Failure;
use crate::schedules::schedule::Target;

impl Caller {
    pub(super) async fn check_add_seed(&self, target: Target) -> Result<(), Closed> {
        let seed = &self.request_seeds(&[target])[0];
        let result = unless_closed(self.swim.add_seed(seed).await)?;
        let is_true = match &result {
            Ok(()) => {
                !self.is_departing()
                    && (self.lists_seed(seed) || target == Target::Address(self.host))
            }
            Err(error) if reports_leave(error) => self.is_departing(),
            Err(_) => self.swim.id_holder().is_some(),
        };
        self.require_state(is_true, "the result of add_seed is true", &result);
        Ok(())
    }

    pub(super) async fn check_add_seeds(&self, targets: &[Target]) -> Result<(), Closed> {
        let seeds = self.request_seeds(targets);
        let refused = self.swim.add_seeds(&seeds).await?;
        let count = refused.iter().filter(|(_, error)| reports_leave(error)).count();
        let expected = if self.is_departing() { seeds.len() } else { 0 };
        self.require_state(count == expected, "add_seeds fails after a leave", &refused);
        for seed in &seeds {
            let is_refused = refused.iter().any(|(refused, _)| refused == seed);
            self.require_state(
                is_refused || self.lists_seed(seed),
                "an added seed is listed",
                seed,
            );
        }
        Ok(())
    }

    pub(super) async fn check_join(&self, targets: &[Target]) -> Result<(), Closed> {
        let seeds = self.request_seeds(targets);
        let result = unless_closed(self.swim.join(&seeds).await)?;
        let is_true = match &result {
            Ok(id) => {
                self.is_alive()
                    && self.swim.seeds().iter().any(|status| {
                        seeds.contains(&status.seed) && status.admitted_by == Some(*id)
                    })
            }
            Err(JoinError { failures, .. }) => {
                let has_left = failures.iter().any(|(_, error)| reports_leave(error));
                seeds.iter().all(|seed| failures.iter().any(|(failed, _)| failed == seed))
                    && (self.is_departing() || !has_left)
            }
        };
        self.require_state(is_true, "the result of join is true", &result);
        if let Some(peer) = result.ok().and_then(|id| self.swim.member(id)) {
            self.require(peer.status != Status::Left, "a join is admitted by a member", &peer);
        }
        Ok(())
    }

    pub(super) async fn check_remove_seed(&self, target: Target) -> Result<(), Closed> {
        let seed = self.environment.seed(target);
        let was_added = self.requested.borrow().seeds.contains(&seed);
        self.requested.borrow_mut().seeds.retain(|other| *other != seed);
        self.requested.borrow_mut().running_seeds.retain(|(other, _)| *other != seed);
        let result = unless_closed(self.swim.remove_seed(&seed).await)?;
        self.require(was_added || result.is_err(), "an unknown seed cannot be removed", &seed);
        self.require_state(!self.lists_seed(&seed), "a removed seed is gone", &seed);
        Ok(())
    }

    fn request_seeds(&self, targets: &[Target]) -> Vec<Seed> {
        let seeds = self.environment.seeds(targets);
        let mut requested = self.requested.borrow_mut();
        requested.seeds.extend_from_slice(&seeds);
        requested.expects_peers |= !seeds.is_empty();
        seeds
    }

    /// A leave that still waits for new tags to spread has not begun.
    fn is_departing(&self) -> bool {
        matches!(self.swim.lifecycle(), Lifecycle::Leaving | Lifecycle::Left)
    }

    fn lists_seed(&self, seed: &Seed) -> bool {
        self.swim.seeds().iter().any(|status| status.seed == *seed)
    }
}

fn reports_leave(error: &SeedError) -> bool {
    Failure::from(error.clone()) == Failure::has_left()
}
