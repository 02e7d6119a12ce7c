//! Which reports of other members are accepted: the rules of memberlist.

use std::net::SocketAddr;
use std::sync::Arc;

use swim_protocol::Instant;

use super::broadcasts::Subject;
use super::event::{Event, MemberChange};
use super::members::{Members, Row};
use super::suspicion::Suspicion;
use super::{Serf, encode};
use crate::wire::memberlist::{Accusation, Message, Node, VERSIONS};
use crate::wire::stream::State;

/// The highest incarnation with which an unknown member is accepted.
const FIRST_INCARNATION_MAX: u32 = 1 << 30;
/// Maximum difference between the incarnation that a member has and a later one that is reported.
const INCARNATION_JUMP_MAX: u32 = 1 << 20;

/// Whether an unknown member can have this incarnation.
pub(super) fn is_first(incarnation: u32) -> bool {
    (1..=FIRST_INCARNATION_MAX).contains(&incarnation)
}

/// Whether a member with the known incarnation can have this one now. Otherwise the report is
/// forged: a member could never refute the highest incarnation.
const fn can_follow(known: u32, incarnation: u32) -> bool {
    incarnation <= known.saturating_add(INCARNATION_JUMP_MAX)
}

impl Serf {
    /// A member says that it is alive.
    pub(super) fn apply_alive(&mut self, node: Node<'_>, now: Instant) {
        let [first, last, ..] = node.versions;
        if first == 0 || last < first {
            return;
        }
        let known = self.members.get(node.name);
        if let Some(own) = known.filter(|row| row.is_local) {
            let is_other = node.incarnation == own.incarnation && *node.meta != *own.meta;
            // Another member with this name has joined later: it has to choose another one.
            let is_same = own.address == node.address;
            if is_same && (node.incarnation > own.incarnation || is_other) {
                self.refute(node.name, node.incarnation);
            }
            return;
        }
        let can_begin = is_first(node.incarnation);
        let is_accepted = match known.filter(|row| !row.is_forgotten(now)) {
            None => can_begin,
            // A member that has left may begin again at another address.
            Some(row) if row.address != node.address => can_begin && row.state == State::Left,
            Some(row) => {
                node.incarnation > row.incarnation && can_follow(row.incarnation, node.incarnation)
            }
        };
        if is_accepted && (known.is_some() || self.make_room()) {
            self.accept(node, now);
        }
    }

    fn accept(&mut self, node: Node<'_>, now: Instant) {
        let name: Arc<str> = node.name.into();
        let recent = self.intents.take(&name);
        let Members(rows) = &mut self.members;
        let row = rows.entry(Arc::clone(&name)).or_insert_with(|| Row {
            intent_time: recent.map_or(0, |(time, _)| time),
            ..Row::new(node, State::Dead, now)
        });
        let (was_live, had_meta) = (row.is_live(), *row.meta == *node.meta);
        let was_suspect = row.state == State::Suspect;
        row.is_proven &= row.address == node.address;
        (row.address, row.is_mapped, row.incarnation) =
            (node.address, node.is_mapped, node.incarnation);
        (row.meta, row.versions) = (node.meta.into(), node.versions);
        row.set_state(State::Alive, now);
        if !was_live {
            row.is_leaving = recent.is_some_and(|(_, is_leave)| is_leave);
        }
        let change = match (was_live, had_meta) {
            (false, _) => Some(MemberChange::Join),
            (true, false) => Some(MemberChange::Update),
            (true, true) => None,
        };
        self.events.extend(change.map(|change| Event::Member(change, row.member())));
        let (subject, message) = (Subject::Member(name), encode(&Message::Alive(node)));
        // The few packets of memberlist miss some members, which then report a false failure.
        if was_suspect && self.watchdog.is_some() {
            self.tell_all(subject, message);
        } else {
            self.broadcasts.push(subject, message);
        }
    }

    /// Forgets the member that failed first if the table is full. Returns whether there is room.
    pub(super) fn make_room(&mut self) -> bool {
        if self.members.0.len() < self.members_max {
            return true;
        }
        let Some(name) = self.members.oldest_dead() else { return false };
        self.forget(&name);
        true
    }

    pub(super) fn forget(&mut self, name: &str) {
        if let Some(row) = self.members.0.remove(name) {
            self.events.push_back(Event::Member(MemberChange::Reap, row.member()));
        }
    }

    /// A member is suspected.
    pub(super) fn apply_suspect(&mut self, accusation: Accusation<'_>, now: Instant) {
        let members = self.members.0.len();
        let Accusation { node, incarnation, from } = accusation;
        let Some(row) = self.members.get_mut(node) else { return };
        if incarnation < row.incarnation || !can_follow(row.incarnation, incarnation) {
            return;
        }
        if row.is_local {
            return self.refute(node, incarnation);
        }
        let is_news = match &mut row.suspicion {
            Some(suspicion) => suspicion.confirm(from),
            None if row.state == State::Alive => {
                row.set_state(State::Suspect, now);
                row.incarnation = incarnation;
                row.suspicion = Some(Suspicion::new(from, members, now));
                true
            }
            None => false,
        };
        if is_news {
            let message = encode(&Message::Suspect(accusation));
            self.broadcasts.push(Subject::Member(node.into()), message);
        }
    }

    /// A member was declared dead, or has left.
    pub(super) fn apply_dead(&mut self, accusation: Accusation<'_>, now: Instant) {
        if self.declare_dead(accusation, now) {
            let message = encode(&Message::Dead(accusation));
            self.broadcasts.push(Subject::Member(accusation.node.into()), message);
        }
    }

    /// Declares a member dead that does not answer, and tells all at once: the few packets of
    /// memberlist miss some.
    pub(super) fn report_death(&mut self, node: &str, now: Instant) {
        let Some(row) = self.members.get(node) else { return };
        let (incarnation, from) = (row.incarnation, Arc::clone(&self.name));
        if self.declare_dead(Accusation { node, incarnation, from: &from }, now) {
            self.tell_death(node, &from);
        }
    }

    /// Tells all that a member is dead, or has left: then `from` is the member itself.
    pub(super) fn tell_death(&mut self, node: &str, from: &str) {
        let Some(row) = self.members.get(node) else { return };
        let accusation = Accusation { node, incarnation: row.incarnation, from };
        self.tell_all(Subject::Member(node.into()), encode(&Message::Dead(accusation)));
    }

    /// Returns whether the member was alive until now.
    fn declare_dead(&mut self, accusation: Accusation<'_>, now: Instant) -> bool {
        let Accusation { node, incarnation, from } = accusation;
        let Some(row) = self.members.get_mut(node) else { return false };
        if incarnation < row.incarnation || !can_follow(row.incarnation, incarnation) {
            return false;
        }
        if row.is_local {
            self.refute(node, incarnation);
            return false;
        }
        if !row.is_live() {
            return false;
        }
        row.set_state(if node == from { State::Left } else { State::Dead }, now);
        row.incarnation = incarnation;
        let change = if row.is_leaving { MemberChange::Leave } else { MemberChange::Failed };
        self.events.push_back(Event::Member(change, row.member()));
        true
    }

    /// Announces a higher incarnation than the one that others have reported.
    fn refute(&mut self, name: &str, reported: u32) {
        if self.leave.is_none() {
            self.detector.degrade(1);
            self.announce(name, reported);
        }
    }

    /// Announces a member for which this process answers, after a change.
    pub(super) fn announce(&mut self, name: &str, reported: u32) {
        let Some(row) = self.members.get_mut(name) else { return };
        if !can_follow(row.incarnation, reported) {
            return;
        }
        row.incarnation = row.incarnation.max(reported).saturating_add(1);
        self.tell_alive(name);
    }

    /// Tells all what a member for which this process answers says of itself.
    pub(super) fn tell_alive(&mut self, name: &str) {
        let Some(row) = self.members.get(name) else { return };
        let message = encode(&Message::Alive(row.node()));
        self.tell_all(Subject::Member(name.into()), message);
    }

    /// Adds a member for which this process answers.
    pub(super) fn add_local(
        &mut self,
        name: Arc<str>,
        address: SocketAddr,
        meta: Arc<[u8]>,
        now: Instant,
    ) {
        let (is_mapped, versions) = (false, VERSIONS);
        let incarnation = self.members.0.remove(&name).map_or(0, |row| row.incarnation);
        let node = Node { name: &name, address, is_mapped, incarnation, meta: &meta, versions };
        let row = Row { is_local: true, is_proven: true, ..Row::new(node, State::Alive, now) };
        self.members.0.insert(Arc::clone(&name), row);
        self.announce(&name, 0);
    }
}
