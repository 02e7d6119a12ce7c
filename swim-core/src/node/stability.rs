//! Flap damping (R15): the evidence that this node is unstable, and lists of healthy members.

use crate::address::Address;
use crate::detector::probe::{AckOf, Acked};
use crate::health_filter::{HealthFilter, MemberHealth};
use crate::member::{Member, Status};
use crate::storage::Storage;

use super::{Lifecycle, Node};

impl<A: Address, S: Storage> Node<A, S> {
    /// The healthy members among those that pass `filter`, which may include this node.
    ///
    /// Suspected and sleeping members are left out, and so are
    /// [unstable](Member::is_unstable) ones, up to a quarter of the list: see [`HealthFilter`].
    /// The list can change with any event about a member, or about the isolation of this node.
    ///
    /// ```
    /// # use swim_protocol::{Node, storage::Storage};
    /// # fn route<S: Storage>(node: &Node<core::net::SocketAddr, S>) {
    /// for cache in node.healthy_members(|member| member.tag("role") == Some("cache")) {
    ///     println!("{} is healthy", cache.display_name());
    /// }
    /// # }
    /// ```
    pub fn healthy_members(
        &self,
        filter: impl Fn(&Member<'_, A>) -> bool,
    ) -> impl Iterator<Item = Member<'_, A>> {
        let selected = self.members().filter(&filter);
        let healthy = HealthFilter::new(selected.map(|member| (member.id, self.health(&member))));
        self.members().filter(move |member| {
            filter(member) && healthy.includes(member.id, self.health(member))
        })
    }

    /// Classifies a member of this node's table for a [`HealthFilter`].
    pub fn health(&self, member: &Member<'_, A>) -> MemberHealth {
        let keep_suspects = self.is_withholding_deaths();
        MemberHealth::new(member.status, member.asleep, member.is_unstable(), keep_suspects)
    }

    /// Counts a probe that was acknowledged as good or bad.
    pub(super) fn rate_probe(&mut self, acked: Acked) {
        if self.is_minimal() {
            return;
        }
        let limit = self.config.probe_timeout;
        let is_slow = matches!(acked.ack_of, AckOf::Target(Some(took)) if took > limit);
        if !is_slow && !acked.needed_retry {
            return self.note_good_probe();
        }
        // A late answer from an unstable member says nothing about this node.
        if self.table.find_record(acked.target.id).is_some_and(|target| !target.is_unstable()) {
            self.note_bad_probe();
        }
    }

    /// Announces that this node is stable again, if this probe was the last one needed.
    pub(super) fn note_good_probe(&mut self) {
        if !self.is_minimal()
            && self.detector.stability.note_good_probe()
            && self.local.lifecycle == Lifecycle::Alive
        {
            self.raise_incarnation(self.incarnation());
        }
    }

    pub(super) fn note_bad_probe(&mut self) {
        if !self.is_minimal() {
            self.detector.stability.note_bad_probe();
        }
    }

    /// Counts a refutation before it is written, so that it carries the flag.
    pub(super) fn note_refutation(&mut self, claimed: Status) {
        if !self.is_minimal() && matches!(claimed, Status::Suspect | Status::Dead) {
            self.detector.stability.note_refutation();
        }
    }
}
