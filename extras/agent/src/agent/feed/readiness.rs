//! Whether the agent is a member that can be used.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use swim_tokio::{Event, JoinFailure, SeedStatus, Status, Swim, Update};

use crate::agent::lock;
use crate::report::AgentEvent;

/// What has happened so far.
#[derive(Default)]
pub struct Readiness {
    /// The agent has been in a cluster with others. It stays ready when all of them have gone.
    has_met_others: AtomicBool,
    is_leaving: AtomicBool,
    /// Why the other members reject the keys of this agent, and what to do.
    cut_off: Mutex<Option<String>>,
}

impl Readiness {
    pub fn note(&self, update: &Update) {
        let has_met = match update {
            Update::Event { event: Event::Joined { .. } | Event::MemberJoined(_), .. } => true,
            Update::Lagged { members, .. } => members.len() > 1,
            _ => false,
        };
        self.has_met_others.fetch_or(has_met, Ordering::Relaxed);
    }

    pub fn note_own(&self, event: &AgentEvent) {
        self.is_leaving.fetch_or(*event == AgentEvent::Leaving, Ordering::Relaxed);
    }

    /// The agent is cut off by its keys for this reason, or not any more. Returns whether it was.
    pub fn set_cut_off(&self, reason: Option<String>) -> bool {
        std::mem::replace(&mut *lock(&self.cut_off), reason).is_some()
    }

    /// Why the agent is cut off by its keys, and what to do.
    pub fn cut_off(&self) -> Option<String> {
        lock(&self.cut_off).clone()
    }

    /// Whether no other member answers: they have all failed, or none has admitted this agent.
    pub fn is_isolated(&self, swim: &Swim) -> bool {
        if self.cut_off().is_some() {
            return true;
        }
        let has_lost = || swim.members().iter().any(|member| member.status == Status::Dead);
        swim.is_isolated() || (swim.live_count() <= 1 && (has_lost() || self.check(swim).is_err()))
    }

    /// # Errors
    ///
    /// Why the agent cannot be used, in words.
    pub fn check(&self, swim: &Swim) -> Result<(), String> {
        if self.is_leaving.load(Ordering::Relaxed) {
            return Err("the agent is leaving the cluster".to_owned());
        }
        if let Some(reason) = self.cut_off() {
            return Err(reason);
        }
        if self.has_met_others.load(Ordering::Relaxed) {
            return Ok(());
        }
        // The first pod of a service finds only itself. The others start when it is ready.
        let is_other = |error: &Option<JoinFailure>| *error != Some(JoinFailure::OwnAddress);
        let seeds = swim.seeds().into_iter().filter(|seed| is_other(&seed.last_error));
        let describe = |seed: SeedStatus| match seed.last_error {
            Some(error) => format!("{} ({error})", seed.seed),
            None => seed.seed.to_string(),
        };
        let seeds: Vec<_> = seeds.map(describe).collect();
        match seeds.is_empty() {
            true => Ok(()),
            false => Err(format!("no seed has admitted the agent yet: {}", seeds.join(", "))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_member_is_ready_until_it_leaves() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let readiness = Readiness::default();
        assert_eq!(readiness.check(&swim), Ok(()));
        // The seed of the first pod is its own service.
        drop(swim.join([swim.local_addr().to_string()]).await);
        assert_eq!(readiness.check(&swim), Ok(()));
        readiness.note_own(&AgentEvent::Leaving);
        assert_eq!(readiness.check(&swim), Err("the agent is leaving the cluster".to_owned()));
    }
}
