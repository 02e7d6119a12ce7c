//! Checks that all that the handles say is true, as it must be some time after the last fault.

use std::fmt::Debug;
use std::time::Duration;

use swim_test_support::schedules::Violation;
use swim_tokio::Lifecycle;
use swim_tokio::error::{SeedError, SeedErrorKind};
use swim_tokio::unstable::SwimExt;

use super::application::Application;
use super::event_log::{Row, Rows, live_rows};
use super::process::Process;
use super::schedule::Call;
use super::settings::Setting;
use super::world::World;

pub type Verdict = Result<(), Violation>;

pub fn check_one_cluster(world: &World) -> Verdict {
    for process in world.processes.values() {
        let view = View::new(world, process);
        let lists_all = world.apps().all(|app| view.list.contains_key(&app.swim.id()));
        view.ensure(lists_all, "a common seed merges", &view.list)?;
    }
    check_settled(world)
}

pub fn check_settled(world: &World) -> Verdict {
    world.processes.values().try_for_each(|process| View::new(world, process).check())
}

/// What one process says about the world.
struct View<'w> {
    world: &'w World,
    process: &'w Process,
    app: &'w Application,
    list: Rows,
    /// Whether the member is isolated, and configured to keep its list for as long as that lasts.
    is_frozen: bool,
    has_small_tables: bool,
}

impl<'w> View<'w> {
    fn new(world: &'w World, process: &'w Process) -> Self {
        let app = &*process.app;
        Self {
            world,
            process,
            app,
            list: live_rows(&app.swim.members()),
            is_frozen: app.swim.is_isolated() && app.config.isolation_timeout == Duration::MAX,
            has_small_tables: world.environment.has_small_tables.get(),
        }
    }

    fn check(&self) -> Verdict {
        self.check_requests()?;
        self.check_waits()?;
        // Only members get gossip.
        if !self.app.is_alive() {
            return Ok(());
        }
        self.check_readiness()?;
        if !self.has_small_tables && !self.app.config.reconnect_interval.is_zero() {
            self.check_reconnects()?;
        }
        if self.is_frozen {
            return Ok(());
        }
        if !self.has_small_tables {
            self.check_seeds()?;
        }
        self.check_list()
    }

    fn check_requests(&self) -> Verdict {
        let requested = self.app.requested.borrow();
        let lifecycle = self.app.swim.lifecycle();
        let has_left = lifecycle == Lifecycle::Left;
        self.ensure(has_left == requested.is_leaving, "the last leave or rejoin wins", &lifecycle)?;
        let metadata = self.app.local().metadata;
        self.ensure(*metadata == requested.metadata, "the last metadata wins", &metadata)?;
        for status in self.app.swim.seeds() {
            self.ensure(requested.seeds.contains(&status.seed), "a removed seed is gone", &status)?;
        }
        Ok(())
    }

    fn check_waits(&self) -> Verdict {
        for call in self.process.pending_calls() {
            match call {
                Call::Join(targets) => {
                    let seeds = self.world.environment.seeds(targets);
                    let mut statuses = self.app.swim.seeds();
                    statuses.retain(|status| seeds.contains(&status.seed));
                    let has_reason = statuses.iter().any(|status| status.last_error.is_some());
                    let may_wait = self.app.is_alive() && has_reason;
                    self.ensure(may_wait, "a join waits only for a failing seed", &statuses)?;
                }
                Call::WaitSynchronized => {
                    let holder = self.app.swim.id_holder();
                    self.ensure(holder.is_none(), "the wait for an ID ends", &holder)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_readiness(&self) -> Verdict {
        let Application { swim, settings, requested, .. } = self.app;
        if self.list.len() > 1 && !self.is_frozen {
            self.ensure(swim.is_synchronized(), "a member with peers is ready", &self.list)?;
            self.ensure(!swim.is_syncing(), "a sync with live peers ends", &self.list)?;
            self.ensure(!swim.is_isolated(), "a member with peers is not isolated", &self.list)?;
        }
        if swim.is_synchronized() {
            return Ok(());
        }
        let starts_alone = settings.iter().any(|it| matches!(it, Setting::StartAloneAfterMs(_)));
        self.ensure(!starts_alone, "a member starts alone in time", settings)?;
        self.ensure(self.process.log.has_warned, "a member says what it waits for", &self.list)?;
        let may_wait = self.process.has_met_peer || requested.borrow().expects_peers;
        self.ensure(may_wait, "a member without peers or seeds is ready", &self.list)
    }

    fn check_reconnects(&self) -> Verdict {
        let departed = self.world.environment.departed.borrow();
        for peer in self.running_members() {
            let id = peer.swim.id();
            if self.list.contains_key(&id) {
                continue;
            }
            let address = peer.swim.local_addr();
            let is_seed = self.app.swim.seeds().iter().any(|it| it.addresses.contains(&address));
            self.ensure(!is_seed, "a running seed is found", &address)?;
            // A member that is listed as left gets no reconnect pings.
            if !departed.contains(&id) {
                let is_known = self.process.log.known_peers.get(&id) == Some(&address);
                self.ensure(!is_known, "a known peer is found again", &address)?;
            }
        }
        Ok(())
    }

    fn check_seeds(&self) -> Verdict {
        for status in self.app.swim.seeds() {
            let is_listed = status.admitted_by.is_none_or(|id| self.list.contains_key(&id));
            self.ensure(is_listed, "admitted_by names a live member", &status)?;
            let is_met = self.running_members().any(|peer| {
                self.process.log.live_peers.contains_key(&peer.swim.id())
                    && status.addresses.contains(&peer.swim.local_addr())
            });
            // A name that no longer resolves keeps its last addresses.
            let kind = status.last_error.as_ref().map(SeedError::kind);
            let has_error = !matches!(kind, None | Some(SeedErrorKind::Unresolved));
            self.ensure(!(is_met && has_error), "the error of a seed is current", &status)?;
        }
        Ok(())
    }

    fn check_list(&self) -> Verdict {
        for (&id, row) in &self.list {
            let mut running = self.running_members();
            let peer = running.find(|peer| peer.swim.id() == id && Row::of(&peer.local()) == *row);
            self.ensure(peer.is_some(), "a member runs as it is listed", row)?;
            if let Some(peer) = peer
                && !self.has_small_tables
            {
                let other = live_rows(&peer.swim.members());
                self.ensure(other == self.list, "lists converge", &[&self.list, &other])?;
            }
        }
        Ok(())
    }

    fn running_members(&self) -> impl Iterator<Item = &Application> {
        self.world.apps().filter(|app| app.is_alive())
    }

    fn ensure(&self, holds: bool, rule: &str, observed: &dyn Debug) -> Verdict {
        if holds {
            return Ok(());
        }
        Err(Violation { rule: rule.into(), detail: format!("h{}: {observed:?}", self.app.host) })
    }
}
