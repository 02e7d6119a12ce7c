//! Members compare their tables, so that what gossip has missed is repaired.

use std::time::Duration;

use swim_protocol::Instant;

use super::Serf;
use super::members::{Row, Status};
use crate::wire::memberlist::Accusation;
use crate::wire::msgpack::Writer;
use crate::wire::serf::Intent;
use crate::wire::stream::{PushPull, State, write_push_pull};
use crate::wire::table::Table;

/// How often this member compares its table with that of another one, in clusters of up to 32.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);
/// How long a member that has failed or left is remembered.
const REMEMBERED: Duration = Duration::from_secs(24 * 60 * 60);

impl Serf {
    /// Compares the table with that of a random member, and forgets members that are long gone.
    pub(super) fn run_push_pull(&mut self, now: Instant) {
        if now < self.push_pull_at {
            return;
        }
        let digits = (self.members.0.len() / 32).checked_ilog2().map_or(0, |log| log);
        self.push_pull_at = now.after(INTERVAL.saturating_mul(digits.saturating_add(1)));
        let is_old = |row: &&Row| !row.is_live() && now.since(row.changed_at) > REMEMBERED;
        let old: Vec<_> =
            self.members.others().filter(is_old).map(|row| row.name.clone()).collect();
        old.iter().for_each(|name| self.forget(name));
        // A member that has failed may be back, on the other side of a network that was divided.
        let others = self.members.others().filter(|row| row.is_proven);
        let (live, failed): (Vec<_>, Vec<_>) =
            others.filter(|row| row.status() != Status::Left).partition(|row| row.is_live());
        let calls_failed = self.random.usize(..live.len().max(1)) < failed.len();
        let partners = [live, if calls_failed { failed } else { Vec::new() }];
        for partners in partners.map(|rows| rows.iter().map(|row| row.address).collect::<Vec<_>>())
        {
            if let Some(partner) = self.random.choice(partners) {
                self.push_pull(partner, false);
            }
        }
    }

    /// What this member knows of the members that `is_told` selects.
    pub(super) fn table(&self, is_join: bool, is_told: impl Fn(&Row) -> bool) -> Vec<u8> {
        let rows: Vec<_> = self.members.0.values().filter(|row| is_told(row)).collect();
        let intents = rows.iter().map(|row| Intent {
            time: row.intent_time,
            node: &row.name,
            is_leave: row.is_leaving,
            prune: false,
        });
        let (mut user_state, mut table) = (Vec::new(), Vec::new());
        let serf = Table {
            time: self.intents.clock.0,
            event_time: self.user_events.clock.0,
            query_time: self.queries.recent.clock.0,
            intents: intents.collect(),
            events: self.user_events.iter().collect(),
        };
        serf.write(&mut Writer(&mut user_state));
        let nodes = rows.iter().map(|row| (row.node(), row.state));
        write_push_pull(&mut Writer(&mut table), is_join, nodes, &user_state);
        table
    }

    /// Merges the table of another member. `is_join`: this member has asked for it in order to
    /// join. Of each kind, as many entries are read as this member keeps members: otherwise a
    /// forged table would take seconds, in which no ping is answered.
    pub(super) fn merge(&mut self, table: PushPull<'_>, is_join: bool, now: Instant) {
        let from = std::sync::Arc::clone(&self.name);
        for (node, state) in table.nodes().take(self.members_max) {
            let accusation =
                Accusation { node: node.name, incarnation: node.incarnation, from: &from };
            if state != State::Alive {
                self.recall(node, state, now);
            }
            match state {
                State::Alive => self.apply_alive(node, now),
                State::Left => self.apply_dead(Accusation { from: node.name, ..accusation }, now),
                // The other member may be wrong, so this one finds out itself.
                State::Suspect | State::Dead => self.apply_suspect(accusation, now),
            }
        }
        let Ok(serf) = Table::read(table.user_state, self.members_max) else { return };
        self.intents.clock.witness_present(serf.time);
        // A recorded query could bring back a key.
        self.queries.recent.begin(serf.query_time, is_join);
        // Only once: when this member joins again, it gets the events that it has missed.
        self.user_events.begin(serf.event_time, is_join && self.skips_events);
        self.skips_events &= !is_join;
        for intent in serf.intents {
            self.apply_intent(intent);
        }
        for event in serf.events {
            self.apply_user_event(event);
        }
    }
}
