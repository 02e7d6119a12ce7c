//! Members of another cluster, for which this process answers: a gateway shows them here.

use std::sync::Arc;

use swim_protocol::Instant;

use super::members::Row;
use super::merge::is_first;
use super::{Serf, encode_tags};
use crate::wire::memberlist::Node;
use crate::wire::stream::State;

/// A member that is not mirrored has this name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("another member has this name")]
pub struct NameTaken;

impl Serf {
    /// Shows a member of another cluster as one of this cluster, or changes its tags. Its address
    /// is that of this member, which answers for it. The most important tags come first: those for
    /// which there is no room any more are left out.
    ///
    /// # Errors
    ///
    /// A member of this cluster at another address has the name, or had it until half a minute ago.
    /// Nothing has changed.
    pub fn mirror(
        &mut self,
        name: &str,
        tags: &[(&str, &str)],
        now: Instant,
    ) -> Result<(), NameTaken> {
        let Some(address) = self.members.get(&self.name).map(|row| row.address) else {
            return Ok(());
        };
        let known = self.members.get(name);
        // Otherwise the others do not accept the member at another address. A member at the own
        // address was shown by this process, maybe before a restart.
        let is_free =
            |row: &Row| row.address == address || row.state == State::Left || row.is_forgotten(now);
        if !known.is_none_or(is_free) || *name == *self.name {
            return Err(NameTaken);
        }
        let meta = encode_first(tags);
        if known.is_none_or(|row| !row.is_local || row.meta != meta) {
            self.add_local(name.into(), address, meta, now);
            self.send_intent(name, false);
        }
        Ok(())
    }

    /// Notes a member at the own address that others have declared dead, or that has left. This
    /// process has shown it before a restart, and needs its incarnation to show it again.
    pub(super) fn recall(&mut self, node: Node<'_>, state: State, now: Instant) {
        let own = self.members.get(&self.name).map(|row| row.address);
        let is_former = own == Some(node.address) && self.members.get(node.name).is_none();
        if is_former && is_first(node.incarnation) && self.make_room() {
            let row = Row::new(node, state.max(State::Dead), now);
            self.members.0.insert(node.name.into(), row);
        }
    }

    /// The other cluster has lost the member, or the member has left.
    pub fn unmirror(&mut self, name: &str, has_left: bool, now: Instant) {
        if *name == *self.name || !self.is_local(name) {
            return;
        }
        if has_left {
            self.send_intent(name, true);
        }
        let from = if has_left { Arc::from(name) } else { Arc::clone(&self.name) };
        let Some(row) = self.members.get_mut(name) else { return };
        row.is_local = false;
        row.set_state(if has_left { State::Left } else { State::Dead }, now);
        self.tell_death(name, &from);
    }
}

/// The encoded tags for which there is room.
fn encode_first(tags: &[(&str, &str)]) -> Arc<[u8]> {
    let mut kept = Vec::new();
    for tag in tags {
        kept.push(*tag);
        if encode_tags(kept.iter().copied()).is_err() {
            kept.pop();
        }
    }
    encode_tags(kept.into_iter()).unwrap_or_default()
}
