//! Push/pull state sync (anti-entropy), in which two members exchange their full state to repair
//! updates that gossip has missed.

use std::time::Duration;

use swim_protocol::Instant;

use super::Serf;
use super::member_table::{MemberRow, Status};
use crate::wire::memberlist::Accusation;
use crate::wire::msgpack::Writer;
use crate::wire::push_pull_state::SerfState;
use crate::wire::serf::Intent;
use crate::wire::stream::{NodeState, PushPull, write_push_pull};

/// The interval between push/pull syncs in clusters of fewer than 64 members. Larger clusters use a
/// multiple of it.
pub(super) const PUSH_PULL_INTERVAL: Duration = Duration::from_secs(30);
/// How long a member that has failed or left stays in the table before it is reaped.
const TOMBSTONE_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

impl Serf {
    /// Starts a push/pull with a random member when one is due, and reaps members whose tombstones
    /// have expired.
    pub(super) fn push_pull_and_reap(&mut self, now: Instant) {
        if now < self.push_pull_at {
            return;
        }
        let doublings = (self.members.0.len() / 32).checked_ilog2().map_or(0, |log| log);
        self.push_pull_at =
            now.saturating_add(PUSH_PULL_INTERVAL.saturating_mul(doublings.saturating_add(1)));
        let is_old = |row: &&MemberRow| {
            !row.is_live() && now.saturating_duration_since(row.changed_at) > TOMBSTONE_TIMEOUT
        };
        let old: Vec<_> =
            self.members.remote_members().filter(is_old).map(|row| row.name.clone()).collect();
        old.iter().for_each(|name| self.reap_member(name));
        // Sometimes also sync with a failed member, because it may be alive on the other side of a
        // partition.
        let others = self.members.remote_members().filter(|row| row.is_verified);
        let (live, failed): (Vec<_>, Vec<_>) =
            others.filter(|row| row.status() != Status::Left).partition(|row| row.is_live());
        let should_try_failed = self.random.usize(..live.len().max(1)) < failed.len();
        let partners = [live, if should_try_failed { failed } else { Vec::new() }];
        for partners in partners.map(|rows| rows.iter().map(|row| row.address).collect::<Vec<_>>())
        {
            if let Some(partner) = self.random.choice(partners) {
                self.start_push_pull(partner, false);
            }
        }
    }

    /// Encodes a push/pull message with the local state of the members that `include` selects.
    pub(super) fn encode_push_pull(
        &self,
        is_join: bool,
        include: impl Fn(&MemberRow) -> bool,
    ) -> Vec<u8> {
        let rows: Vec<_> = self.members.0.values().filter(|row| include(row)).collect();
        let intents = rows.iter().map(|row| Intent {
            time: row.intent_time,
            node: &row.name,
            is_leave: row.is_leaving,
            prune: false,
        });
        let (mut user_state, mut table) = (Vec::new(), Vec::new());
        let serf = SerfState {
            time: self.intents.clock.0,
            event_time: self.user_events.clock.0,
            query_time: self.queries.recent.clock.0,
            intents: intents.collect(),
            events: self.user_events.iter().collect(),
        };
        serf.write(&mut Writer(&mut user_state));
        let nodes = rows.iter().map(|row| (row.to_wire_node(), row.state));
        write_push_pull(&mut Writer(&mut table), is_join, nodes, &user_state);
        table
    }

    /// Merges the push/pull state of another member. `is_join` is set if this member requested the
    /// state in order to join. At most `max_members` members and intents are read, because a forged
    /// message could otherwise block ping handling for seconds.
    pub(super) fn merge_remote_state(&mut self, table: PushPull<'_>, is_join: bool, now: Instant) {
        let from = std::sync::Arc::clone(&self.name);
        for (node, state) in table.nodes().take(self.max_members) {
            let accusation =
                Accusation { node: node.name, incarnation: node.incarnation, from: &from };
            if state != NodeState::Alive {
                self.record_formerly_mirrored_member(node, state, now);
            }
            match state {
                NodeState::Alive => self.apply_alive(node, now),
                NodeState::Left => {
                    self.apply_dead(Accusation { from: node.name, ..accusation }, now)
                }
                // Treat a reported death as a suspicion, because the other member may be wrong.
                NodeState::Suspect | NodeState::Dead => self.apply_suspect(accusation, now),
            }
        }
        let Ok(serf) = SerfState::read(table.user_state, self.max_members) else { return };
        self.intents.clock.witness_remote_clock(serf.time);
        // Ignore queries from before the join, because a replayed query could reinstall a removed
        // key.
        self.queries.recent.ignore_older_than(serf.query_time, is_join);
        // Only the first join skips old user events. On a rejoin, this member receives the events
        // that it has missed.
        self.user_events.ignore_older_than(serf.event_time, is_join && self.skip_old_events);
        self.skip_old_events &= !is_join;
        for intent in serf.intents {
            self.apply_intent(intent);
        }
        for event in serf.events {
            self.apply_user_event(event);
        }
    }
}
