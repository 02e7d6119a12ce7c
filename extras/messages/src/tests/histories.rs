//! Exhaustively explores all histories of one log, of any length. The model has an owner that
//! appends, honest members, packet loss, and an attacker that can forge any advertisement, even in
//! the owner's name, but cannot respond to requests.
//!
//! In every state, no message has been delivered twice. From every state, once the attacker stops,
//! the reader soon reaches the end of the log, has reported every loss, and receives the next
//! message exactly once.

use std::collections::{HashSet, VecDeque};

use crate::advertisement_comparison::{
    AdvertisementAction, LocalCopySummary, LogReadMode, PeerAdvertisement, compare_advertisement,
};

/// The length of a record. Odd positions are inside a record.
const LEN: u64 = 2;
const MAX_RECORDS: usize = 4;
/// This record was written before the reader started.
const OLD: usize = 0;
/// Maximum number of requests that one announcement may trigger.
const MAX_REQUESTS: usize = 8;
/// The attacker never extends a state beyond this position.
const MAX_FORGED_END: u64 = 10;
const MAX_ANNOUNCEMENTS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Events,
    Direct,
    State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    Seek,
    Pull,
    /// Asks whether the owner's log is as long as the local copy.
    Verify,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    kind: Kind,
    records: usize,
    /// Records that the owner has dropped.
    dropped: usize,
    is_read: bool,
    next: u64,
    reach: u64,
    is_unread: bool,
    /// Whether the local copy of a state differs from the owner's.
    is_wrong: bool,
    /// In a message log, the position at which the forged bytes start.
    forged_from: Option<u64>,
    /// Whether the record at `next` begins within a real one.
    is_garbage: bool,
    delivered: [u8; MAX_RECORDS],
    is_reported: bool,
    /// The outstanding request, with the implied end of the log when it was sent.
    request: Option<(Request, u64)>,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Append,
    Drop,
    Announce,
    Relay(usize),
    Forge(PeerAdvertisement),
    ForgeBytes(u64),
    /// Payload bytes that are misread as a record header can yield any length.
    Response {
        garbage: u64,
    },
    Lose,
}

impl World {
    fn new(kind: Kind) -> Self {
        Self {
            kind,
            records: 1,
            dropped: 0,
            is_read: false,
            next: 0,
            reach: 0,
            is_unread: false,
            is_wrong: false,
            forged_from: None,
            is_garbage: false,
            delivered: [0; MAX_RECORDS],
            is_reported: false,
            request: None,
        }
    }

    fn end(&self) -> u64 {
        self.records as u64 * LEN
    }

    /// Returns a truthful advertisement of the first `records` records.
    fn advertisement(&self, is_owner: bool, records: usize) -> PeerAdvertisement {
        PeerAdvertisement {
            is_owner,
            is_response: false,
            can_start_reading: self.kind != Kind::Events,
            first: self.dropped.min(records) as u64 * LEN,
            next: records as u64 * LEN,
            is_old: records <= OLD + 1,
            has_conflict: false,
        }
    }

    /// Models `Messages::apply_advertisement`.
    fn apply_advertisement(
        &mut self,
        mut advertisement: PeerAdvertisement,
        requested_end: Option<u64>,
    ) {
        for _ in 0..2 {
            let is_equal = self.next == advertisement.next && self.is_read;
            let is_partial = self.next < self.reach;
            advertisement.has_conflict =
                self.kind == Kind::State && is_equal && (self.is_wrong || is_partial);
            let stage = if self.is_read { LogReadMode::Reading } else { LogReadMode::Advertised };
            let min_owner_end =
                requested_end.filter(|_| advertisement.is_response).unwrap_or(self.reach);
            let local = LocalCopySummary {
                stage,
                next: self.next,
                min_owner_end,
                is_unread: self.is_unread,
            };
            let (is_events, is_read) = (self.kind == Kind::Events, self.is_read);
            match compare_advertisement(local, advertisement) {
                AdvertisementAction::Fetch => {
                    return self.ask(if is_read { Request::Pull } else { Request::Seek });
                }
                AdvertisementAction::Verify => return self.ask(Request::Verify),
                AdvertisementAction::NothingToFetch => return,
                AdvertisementAction::TrackEnd => (self.next, self.reach) = (advertisement.next, 0),
                AdvertisementAction::StartReading => self.begin(advertisement.first),
                AdvertisementAction::Skip => {
                    self.begin(advertisement.first);
                    self.is_reported = true;
                }
                AdvertisementAction::Resync => {
                    self.begin(if is_events { advertisement.next } else { advertisement.first });
                    (self.is_reported, advertisement.is_response) = (true, false);
                }
            }
        }
    }

    fn begin(&mut self, at: u64) {
        (self.is_read, self.next, self.reach, self.request) = (true, at, at, None);
        (self.is_unread, self.is_garbage) = (self.kind == Kind::State, false);
        self.forged_from = None;
        self.is_wrong = self.kind == Kind::State && at != self.dropped as u64 * LEN;
    }

    fn ask(&mut self, request: Request) {
        self.request = Some((request, self.reach));
    }

    fn arrive(&mut self, garbage: u64) {
        while self.next < self.end() {
            if self.reach == self.next {
                self.is_garbage = !self.next.is_multiple_of(LEN);
                self.reach = self.next + if self.is_garbage { garbage } else { LEN };
            }
            self.next = self.end().min(self.reach);
            self.is_unread = false;
            if self.next < self.reach {
                return;
            }
            let record = (self.next / LEN) as usize - usize::from(!self.is_garbage);
            if self.is_garbage {
                self.is_wrong = self.kind == Kind::State;
            } else if self.kind != Kind::Events || record > OLD {
                self.delivered[record] = (self.delivered[record] + 1).min(2);
            }
        }
    }

    /// Models the owner's response to the outstanding request.
    fn respond(&mut self, garbage: u64) {
        let Some((request, reach)) = self.request.take() else { return };
        let mut advertisement =
            PeerAdvertisement { is_response: true, ..self.advertisement(true, self.records) };
        let is_there = |at: u64| advertisement.first <= at && at < advertisement.next;
        match request {
            // The overlapping bytes differ.
            Request::Pull if is_there(self.next) && self.forged_from.is_some() => {
                self.ask(Request::Verify);
            }
            Request::Verify
                if self.forged_from.is_some_and(|at| is_there(at.max(advertisement.first))) =>
            {
                self.begin(self.forged_from.unwrap_or(0).max(advertisement.first));
                self.is_reported = true;
                self.arrive(garbage);
            }
            Request::Pull if is_there(self.next) => self.arrive(garbage),
            Request::Pull | Request::Verify => self.apply_advertisement(advertisement, Some(reach)),
            Request::Seek => {
                let wanted = if self.kind == Kind::Events { OLD + 1 } else { 0 };
                self.is_reported |= self.dropped > wanted;
                advertisement.first = wanted.clamp(self.dropped, self.records) as u64 * LEN;
                self.apply_advertisement(
                    PeerAdvertisement { can_start_reading: true, ..advertisement },
                    Some(reach),
                );
            }
        }
    }

    fn after(&self, event: Event) -> Self {
        let mut world = self.clone();
        match event {
            Event::Append => world.records += 1,
            Event::Drop => {
                world.dropped += 1;
                // The hash of a state covers only the remaining records.
                world.is_wrong |= world.kind == Kind::State && world.is_unread;
            }
            Event::Announce => {
                world.apply_advertisement(self.advertisement(true, self.records), None)
            }
            Event::Relay(records) => {
                world.apply_advertisement(self.advertisement(false, records), None)
            }
            Event::Forge(advertisement) => world.apply_advertisement(advertisement, None),
            Event::ForgeBytes(len) => {
                (world.next, world.reach) = (self.next + len, self.next + len);
                (world.is_read, world.is_unread) = (true, false);
                match self.kind {
                    Kind::State => world.is_wrong = true,
                    _ => world.forged_from = self.forged_from.or(Some(self.next)),
                }
            }
            Event::Response { garbage } => world.respond(garbage),
            Event::Lose => world.request = None,
        }
        world
    }

    fn events(&self) -> Vec<Event> {
        let mut events = vec![Event::Announce, Event::Lose];
        events.extend([1, 7].map(|garbage| Event::Response { garbage }));
        events.extend((self.records < MAX_RECORDS - 1).then_some(Event::Append));
        events.extend((self.dropped + 1 < self.records).then_some(Event::Drop));
        if self.kind != Kind::Direct {
            events.extend((self.dropped..=self.records).map(Event::Relay));
        }
        let is_at_record = (self.is_read || self.next == 0) && self.reach == self.next;
        // The owner discards what the only reader of a log has confirmed, so nothing is sent again.
        if is_at_record && self.kind != Kind::Direct && self.next < MAX_FORGED_END {
            events.extend([1, 2, 3].map(Event::ForgeBytes));
        }
        let positions = [0, 1, 2, 5, 9];
        for (first, next) in positions.iter().flat_map(|first| positions.map(|next| (*first, next)))
        {
            for (is_owner, is_old) in [(false, false), (false, true), (true, false), (true, true)] {
                // No third member has a copy of a direct log.
                if first <= next && (is_owner || self.kind != Kind::Direct) {
                    let advertisement = self.advertisement(is_owner, 0);
                    events.push(Event::Forge(PeerAdvertisement {
                        first,
                        next,
                        is_old,
                        ..advertisement
                    }));
                }
            }
        }
        events
    }

    /// The attacker stops, and the owner announces its log until the reader has it. Returns `true`
    /// if the reader converges.
    fn settle(&mut self, garbage: u64) -> bool {
        for _ in 0..MAX_ANNOUNCEMENTS {
            self.apply_advertisement(self.advertisement(true, self.records), None);
            if self.request.is_none() {
                let is_whole = !self.is_read || self.reach == self.next;
                return self.next == self.end() && is_whole && !self.is_wrong;
            }
            (0..MAX_REQUESTS).for_each(|_| self.respond(garbage));
        }
        false
    }

    fn check(&self, garbage: u64) -> Result<(), &'static str> {
        if self.kind != Kind::State && self.delivered.iter().any(|count| *count > 1) {
            return Err("a message came twice");
        }
        let mut world = self.clone();
        if !world.settle(garbage) {
            return Err("the log is not here");
        }
        // Forged bytes as long as the real ones are noticed with the next message.
        if world.forged_from.is_none() && world.has_hidden_loss() {
            return Err("a message is lost without a report");
        }
        world.records += 1;
        world.settle(garbage);
        match world.delivered[world.records - 1] {
            1 if world.has_hidden_loss() => Err("a loss is not noticed with the next message"),
            1 => Ok(()),
            _ => Err("the next message did not come once"),
        }
    }

    fn has_hidden_loss(&self) -> bool {
        let is_wanted = |record: &usize| self.kind != Kind::Events || *record > OLD;
        let mut wanted = (self.dropped..self.records).filter(is_wanted);
        // A lost direct message is never confirmed, which counts as reporting the loss.
        let is_reported = self.is_reported || self.kind == Kind::Direct;
        !is_reported && wanted.any(|record| self.delivered[record] == 0)
    }
}

fn explore(kind: Kind) {
    let first = World::new(kind);
    let (mut seen, mut queue) = (HashSet::from([first.clone()]), VecDeque::new());
    queue.push_back((first, Vec::new()));
    while let Some((world, history)) = queue.pop_front() {
        for garbage in [1, 7] {
            let checked = world.check(garbage);
            assert_eq!(checked, Ok(()), "{history:#?} {world:?}, garbage {garbage}");
        }
        for event in world.events() {
            let next = world.after(event);
            if seen.insert(next.clone()) {
                queue.push_back((next, [&history[..], &[event]].concat()));
            }
        }
    }
    assert!(seen.len() > 100, "{} states", seen.len());
    println!("{kind:?}: {} states", seen.len());
}

#[test]
fn forged_advertisements_neither_repeat_nor_hide_messages() {
    [Kind::Events, Kind::Direct].into_iter().for_each(explore);
}

#[test]
fn forged_advertisements_and_bytes_do_no_lasting_damage_to_a_state() {
    explore(Kind::State);
}
