//! Joins through seeds.

use std::sync::atomic::Ordering;

#[cfg(feature = "state")]
use swim_messages::{Layer, Members};

use crate::seeds::{Change, Found, JoinCall, JoinFailure, Seed, SeedStatus};
#[cfg(feature = "state")]
use crate::shared::Loading;
use crate::shared::Update;

use super::Runner;

impl Runner {
    /// Contacts `seeds` from the next [`update_seeds`](Self::update_seeds) on.
    pub(crate) fn add_seeds(&mut self, seeds: Vec<Seed>, are_kept: bool) -> JoinCall {
        let (now, is_alive) = (self.clock.now(), self.is_alive());
        let add = |seed: Seed| {
            let kept =
                if is_alive { self.seeds.add(&seed, now) } else { Err(JoinFailure::NotAlive) };
            if let Ok(kept) = &kept {
                kept.fetch_or(are_kept, Ordering::Relaxed);
            }
            (seed, kept)
        };
        JoinCall(seeds.into_iter().map(add).collect())
    }

    /// Returns how far this member has the entries that the others had when it joined. If there are
    /// no others to wait for, it begins the cluster: members that join it then lack nothing either.
    #[cfg(feature = "state")]
    pub(crate) fn advance_loading(&mut self) -> Loading {
        let awaits_others = self.awaits_others();
        let Some(mut replica) = self.shared.view.replica() else { return Loading::Complete };
        if replica.values.is_deciding() {
            return Loading::Running;
        }
        if replica.state.is_complete() {
            return Loading::Complete;
        }
        if self.node.is_alone() {
            if awaits_others {
                return Loading::Running;
            }
            replica.state.begin_cluster();
            return Loading::Complete;
        }
        let capability = Layer::State.capability();
        let knows_owner = Members::next_after(&*self.node, self.node.id(), capability).is_some();
        if knows_owner { Loading::Running } else { Loading::NoOwner }
    }

    /// Whether this member, which is alone, may find others: through a seed that does not lead back
    /// to it, or those of its last run.
    #[cfg(feature = "state")]
    fn awaits_others(&self) -> bool {
        let is_own = |error| matches!(error, JoinFailure::OwnAddress | JoinFailure::NotAllowed);
        let mut seeds = self.seeds.status().into_iter();
        seeds.any(|seed| !seed.last_error.is_some_and(is_own))
            || self.data_writer.as_ref().is_some_and(|it| it.former.are_awaited(self.clock.now()))
    }

    /// Handles the result of a lookup.
    pub(super) fn note_found(&mut self, found: Found) {
        if found.addresses.is_err() {
            self.shared.counters.lock().lookups_failed += 1;
        }
        self.seeds.found(found, self.node.live_count(), self.clock.now());
    }

    /// Contacts seeds, and starts lookups, that are due.
    pub(super) fn join_if_due(&mut self) {
        let (now, live) = (self.clock.now(), self.node.live_count());
        if self.is_alive() {
            for lookup in self.seeds.step(live, now) {
                if self.lookups.start(lookup) {
                    self.shared.counters.lock().lookups += 1;
                }
            }
        }
        self.update_seeds();
    }

    /// Tells the protocol whether this member has seeds. Call this before packets are read.
    pub(super) fn expect_seeds(&mut self) {
        if let Some(are_expected) = self.seeds.take_expected(self.clock.now()) {
            self.node.expect_seeds(are_expected);
        }
    }

    /// Passes changed seeds on, to the protocol and to the handles.
    pub(super) fn update_seeds(&mut self) {
        let Some(changes) = self.seeds.take_changes() else { return };
        let now = self.clock.now();
        for change in changes {
            match change {
                Change::Join(seed) => {
                    // The join contains the own address, which depends on the route to the seed.
                    self.note_peer(seed, self.node.is_alone());
                    if let Err(error) = self.node.join(seed, now) {
                        self.seeds.not_joined(seed, error);
                    }
                }
                // False if the node has forgotten the seed already.
                Change::Cancel(seed) => _ = self.node.cancel_join(seed),
            }
        }
        let seeds = self.seeds.status();
        let former = self.seed_status.send_replace(seeds.clone());
        for seed in newly_silent(&former, seeds) {
            self.send_update(Update::SeedUnresponsive { seed });
        }
        self.flush();
    }
}

/// The seeds whose silence is not in `former`.
fn newly_silent(former: &[SeedStatus], mut seeds: Vec<SeedStatus>) -> Vec<Seed> {
    let is_silent = |status: &SeedStatus| status.last_error == Some(JoinFailure::NoAnswer);
    let was_silent = |seed: &Seed| former.iter().any(|it| it.seed == *seed && is_silent(it));
    seeds.retain(|status| is_silent(status) && !was_silent(&status.seed));
    seeds.into_iter().map(|status| status.seed).collect()
}
