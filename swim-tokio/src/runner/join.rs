//! Joins the cluster through seeds: resolves their host names and tells the protocol node which
//! addresses to contact.

use std::sync::atomic::Ordering;

use crate::network::is_broadcast_address;
use crate::seeds::{
    DnsLookupResult, JoinAction, JoinFailure, KeepRetryingFlag, PendingJoin, Seed, SeedStatus,
};
use crate::shared::Update;

use super::Runner;

impl Runner {
    /// Adds `seeds` to the seed list. They are contacted starting with the next call to
    /// [`apply_seed_changes`](Self::apply_seed_changes).
    pub(crate) fn add_seeds(&mut self, seeds: Vec<Seed>, is_persistent: bool) -> PendingJoin {
        let add = |seed: Seed| {
            let persist_flag = self.add_seed(&seed);
            if let Ok(persist_flag) = &persist_flag {
                persist_flag.fetch_or(is_persistent, Ordering::Relaxed);
            }
            (seed, persist_flag)
        };
        PendingJoin(seeds.into_iter().map(add).collect())
    }

    fn add_seed(&mut self, seed: &Seed) -> Result<KeepRetryingFlag, JoinFailure> {
        if !self.is_node_alive() {
            return Err(JoinFailure::NotAlive);
        }
        match seed.address() {
            Some(address) if is_broadcast_address(address, &self.channel) => {
                self.add_broadcast_address(seed, address)
            }
            _ => self.seeds.add(seed, self.clock.now()),
        }
    }

    /// Handles the result of a host name lookup.
    pub(super) fn handle_dns_result(&mut self, found: DnsLookupResult) {
        if found.addresses.is_err() {
            self.shared.counters.lock().lookups_failed += 1;
        }
        self.seeds.handle_lookup_result(found, self.reachable_count(), self.clock.now());
    }

    /// Starts the join attempts and host name lookups that are due.
    pub(super) fn join_if_due(&mut self) {
        let (now, live) = (self.clock.now(), self.reachable_count());
        if self.is_node_alive() {
            for lookup in self.seeds.handle_timeout(live, now) {
                if self.lookups.start(lookup) {
                    self.shared.counters.lock().lookups += 1;
                }
            }
        }
        self.apply_seed_changes();
    }

    /// Tells the node whether this member has seeds or expects to get some. Call this before
    /// reading packets.
    pub(super) fn update_expects_seeds(&mut self) {
        if let Some(are_expected) = self.seeds.poll_expects_seeds_change(self.clock.now()) {
            self.node.expect_seeds(are_expected);
        }
    }

    /// Applies pending seed changes to the node, and publishes the new seed status to the handles.
    pub(super) fn apply_seed_changes(&mut self) {
        let Some(actions) = self.seeds.take_join_actions() else { return };
        let now = self.clock.now();
        for action in actions {
            match action {
                // Discovery sends its own requests to a broadcast address.
                JoinAction::Join(seed) if self.is_broadcast_seed(seed) => {}
                JoinAction::Join(seed) => {
                    // The join request contains the advertised address, which depends on the route
                    // to the seed.
                    self.update_address_for_peer(seed, self.node.is_alone());
                    if let Err(error) = self.node.join(seed, now) {
                        self.seeds.handle_local_join_error(seed, error);
                    }
                }
                // `cancel_join` returns `false` if the node has already forgotten the seed, which
                // is harmless.
                JoinAction::Cancel(seed) => _ = self.node.cancel_join(seed),
            }
        }
        let seeds = self.seeds.status();
        let previous = self.seed_status.send_replace(seeds.clone());
        for seed in newly_unresponsive_seeds(&previous, seeds) {
            self.publish_update(Update::SeedUnresponsive { seed });
        }
        self.flush_node_output();
    }
}

/// Returns the seeds that are unresponsive now but were not unresponsive in `previous`.
fn newly_unresponsive_seeds(previous: &[SeedStatus], mut seeds: Vec<SeedStatus>) -> Vec<Seed> {
    let is_unresponsive = |status: &SeedStatus| status.last_error == Some(JoinFailure::NoResponse);
    let was_unresponsive =
        |seed: &Seed| previous.iter().any(|it| it.seed == *seed && is_unresponsive(it));
    seeds.retain(|status| is_unresponsive(status) && !was_unresponsive(&status.seed));
    seeds.into_iter().map(|status| status.seed).collect()
}
