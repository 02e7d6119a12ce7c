//! An exhaustive search of the conflicts between two or three processes with one ID.
//!
//! The processes run the real [`IdClaim`]. Everything around it is a model: the members' rows for
//! the ID, admission, refutation, the relayed ping and the failure detector. Packets can be lost or
//! reordered, and any timer can fire at any moment.
//!
//! A state is *stuck* if no steps without faults lead from it to a lasting owner: one process that
//! holds the ID, and that all members list as alive.
//!
//! The search bounds no time. It does not model leaves and the handover, encryption, duplicated or
//! replayed packets, seeds, address changes, or two processes with the same generation.

use std::collections::HashMap;

use super::*;

const MAX_PROCESSES: usize = 3;
const MAX_MEMBERS: usize = 2;
/// The most packets in flight.
const MAX_PACKETS: usize = 2;

/// Two new processes and one member, without faults.
const SMALLEST: Bounds = Bounds {
    processes: 2,
    members: 1,
    crashes: 0,
    errors: 0,
    has_established_holder: false,
    has_unknown_holder_rule: true,
};

#[test]
#[ignore = "slow"]
fn no_id_conflict_gets_stuck() {
    for bounds in
        [Bounds { crashes: 1, errors: 1, ..SMALLEST }, Bounds { processes: 3, ..SMALLEST }]
    {
        assert_eq!(Graph::explore(bounds).find_stuck(), None, "{bounds:?}");
    }
}

#[test]
#[ignore = "slow"]
fn an_id_conflict_gets_stuck_without_the_rule_for_an_unknown_holder() {
    let bounds = Bounds { crashes: 1, has_unknown_holder_rule: false, ..SMALLEST };
    assert!(Graph::explore(bounds).find_stuck().is_some());
}

#[test]
#[ignore = "slow"]
fn no_duplicate_evicts_an_established_holder_without_an_error() {
    for (processes, members) in [(2, 1), (2, 2), (3, 1)] {
        let bounds = Bounds { processes, members, has_established_holder: true, ..SMALLEST };
        let graph = Graph::explore(bounds);
        assert_eq!(graph.find_stuck(), None, "{bounds:?}");
        let evicted = graph.worlds.iter().find(|world| !world.processes[0].holds_id());
        assert_eq!(evicted, None, "{bounds:?}");
    }
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    processes: u8,
    members: u8,
    crashes: u8,
    /// An error is a false nack, a false suspicion, or a minute in which a running holder is not
    /// confirmed.
    errors: u8,
    /// Whether all members list process 0 from the start.
    has_established_holder: bool,
    /// Whether a holder that members do not know ever counts as gone.
    has_unknown_holder_rule: bool,
}

/// The number of a process, which is also its address and its generation.
type ProcessId = u8;
type MemberId = u8;

/// What a member lists for the ID. The order is that of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Row {
    incarnation: Incarnation,
    status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Unstarted,
    Joining,
    Admitted,
    Member,
    Crashed,
}

/// An [`IdClaim`] without the fields that only decide when and whom to ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Claim {
    Held(Option<Incarnation>),
    Checking(Incarnation),
    Lost(Incarnation),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Process {
    stage: Stage,
    incarnation: Incarnation,
    claim: Claim,
}

/// A packet in an exchange that `process` has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Packet {
    process: ProcessId,
    message: Message,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Message {
    /// Also stands for any other packet with the sender's record.
    Join(MemberId, Incarnation),
    Challenge(MemberId, Incarnation),
    Confirm(MemberId, Incarnation),
    /// A welcome, a correction or gossip.
    Listing(MemberId, Row),
    PingRequest(MemberId, Incarnation),
    Ack,
    Nack,
    QueryMember(MemberId),
    QueryRival(ProcessId, Incarnation),
    MemberSays(Option<Row>),
    RivalSays(Row),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct World {
    processes: [Process; MAX_PROCESSES],
    rows: [Option<Row>; MAX_MEMBERS],
    network: [Option<Packet>; MAX_PACKETS],
    crashes_left: u8,
    errors_left: u8,
}

/// Whether an input comes so late that a check has ended, or an unknown holder counts as gone.
#[derive(Clone, Copy, PartialEq)]
enum Timing {
    OnTime,
    Late,
}

/// A conflict must be able to end without any `Fault`, which includes the start of a process.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    Ordinary,
    Fault,
}

fn process_of(incarnation: Incarnation) -> ProcessId {
    incarnation.generation() as ProcessId
}

fn holder_at(incarnation: Incarnation) -> Holder<ProcessId> {
    Holder { incarnation, address: process_of(incarnation) }
}

impl Row {
    fn alive(incarnation: Incarnation) -> Self {
        Self { incarnation, status: Status::Alive }
    }

    fn to_wire(self) -> KnownTargetState {
        KnownTargetState { incarnation: self.incarnation, status: self.status }
    }
}

impl Process {
    fn new(id: ProcessId, stage: Stage) -> Self {
        Self { stage, incarnation: Incarnation::new(0, id.into(), 0), claim: Claim::Held(None) }
    }

    fn is_running(&self) -> bool {
        !matches!(self.stage, Stage::Unstarted | Stage::Crashed)
    }

    fn holds_id(&self) -> bool {
        self.is_running() && !matches!(self.claim, Claim::Lost(_))
    }

    fn machine(&self) -> IdClaim<ProcessId> {
        match self.claim {
            Claim::Held(superseded) => IdClaim::Held { superseded },
            Claim::Checking(rival) => {
                IdClaim::Checking(RivalCheck::new(holder_at(rival), Instant::ZERO))
            }
            Claim::Lost(holder) => IdClaim::Lost(IdWait::new(holder_at(holder), Instant::ZERO)),
        }
    }

    fn step(&mut self, input: ClaimInput<ProcessId>, timing: Timing) -> Option<Verdict<ProcessId>> {
        let is_late = timing == Timing::Late;
        let own = Claimant {
            now: Instant::from_secs(if is_late { 61 } else { 0 }),
            incarnation: self.incarnation,
            is_encrypted: false,
            probe_interval: CompactDuration::ZERO,
            probe_timeout: CompactDuration::ZERO,
            latest_nack: if is_late { CompactDuration::ZERO } else { CompactDuration::MAX },
            silence_timeout: CompactDuration::from_secs(10),
        };
        let mut machine = self.machine();
        let verdict = machine.step(input, &own);
        self.claim = match machine {
            IdClaim::Held { superseded } => Claim::Held(superseded),
            IdClaim::Checking(check) => Claim::Checking(check.rival.incarnation),
            IdClaim::Lost(wait) => Claim::Lost(wait.incarnation),
        };
        verdict
    }

    fn supersede(&mut self, other: Incarnation) {
        self.incarnation = self.incarnation.superseding(other).unwrap();
    }
}

impl World {
    fn initial_states(bounds: Bounds) -> Vec<Self> {
        let third = if bounds.processes == 3 { Stage::Unstarted } else { Stage::Crashed };
        let mut world = Self {
            processes: [
                Process::new(0, Stage::Joining),
                Process::new(1, Stage::Joining),
                Process::new(2, third),
            ],
            rows: [None; MAX_MEMBERS],
            network: [None; MAX_PACKETS],
            crashes_left: bounds.crashes,
            errors_left: bounds.errors,
        };
        if !bounds.has_established_holder {
            return vec![world];
        }
        // The holder's incarnation is the least or the greatest.
        let mut worlds = Vec::new();
        for epoch in 0..2 {
            let incarnation = Incarnation::new(epoch, 0, 0);
            world.processes[0] = Process { incarnation, ..Process::new(0, Stage::Member) };
            world.rows[..bounds.members.into()].fill(Some(Row::alive(incarnation)));
            worlds.push(world);
        }
        worlds
    }

    fn process(&mut self, id: ProcessId) -> &mut Process {
        &mut self.processes[usize::from(id)]
    }

    fn row(&mut self, member: MemberId) -> &mut Option<Row> {
        &mut self.rows[usize::from(member)]
    }

    fn send(&mut self, process: ProcessId, message: Message) {
        let packet = Some(Packet { process, message });
        if !self.network.contains(&packet) {
            *self.network.iter_mut().find(|slot| slot.is_none()).unwrap() = packet;
        }
    }

    /// Models a new sequence number, after which a process ignores older responses.
    fn expire_queries(&mut self, id: ProcessId) {
        use Message::{Challenge, Confirm, Join, Listing};
        for slot in &mut self.network {
            slot.take_if(|packet| {
                packet.process == id
                    && !matches!(
                        packet.message,
                        Join(..) | Challenge(..) | Confirm(..) | Listing(..)
                    )
            });
        }
    }

    fn expire_challenges(&mut self, id: ProcessId) {
        for slot in &mut self.network {
            slot.take_if(|it| it.process == id && matches!(it.message, Message::Challenge(..)));
        }
    }

    /// Models `Node::step_id_claim`.
    fn step(
        &mut self,
        id: ProcessId,
        input: ClaimInput<ProcessId>,
        timing: Timing,
    ) -> Option<Verdict<ProcessId>> {
        let process = self.process(id);
        let verdict = process.step(input, timing)?;
        match verdict {
            Verdict::AskMember { is_new: false } | Verdict::AskRival(_) => return Some(verdict),
            Verdict::AskMember { is_new: true } | Verdict::AskContacts { .. } => {}
            Verdict::Supersede(rival) => process.supersede(rival),
            Verdict::Reclaim(_) => process.supersede(process.incarnation),
            Verdict::Undecided => self.expire_challenges(id),
            Verdict::GiveUp(_) => {
                process.stage = Stage::Joining;
                self.expire_challenges(id);
            }
        }
        self.expire_queries(id);
        Some(verdict)
    }

    fn check_rival(&mut self, id: ProcessId, member: MemberId, rival: Incarnation) {
        if self.step(id, ClaimInput::Listed(holder_at(rival)), Timing::OnTime).is_some() {
            self.send(id, Message::PingRequest(member, rival));
        }
    }

    /// Models `Node::try_refute` and `Node::may_supersede`.
    fn refute(&mut self, id: ProcessId, member: MemberId, listed: Row) {
        let process = *self.process(id);
        if listed <= Row::alive(process.incarnation) {
            return;
        }
        if process_of(listed.incarnation) != id {
            if listed.status == Status::Alive {
                return self.check_rival(id, member, listed.incarnation);
            }
            if let Claim::Checking(rival) = process.claim {
                if listed.status.is_live() || listed.incarnation < rival {
                    return;
                }
                self.process(id).claim = Claim::Held(None);
                self.expire_queries(id);
            }
        }
        self.process(id).supersede(listed.incarnation);
    }

    fn admit(&mut self, id: ProcessId, member: MemberId, incarnation: Incarnation) {
        let listed = (*self.row(member)).max(Some(Row::alive(incarnation))).unwrap();
        *self.row(member) = Some(listed);
        self.send(id, Message::Listing(member, listed));
    }

    fn deliver(&mut self, Packet { process: id, message }: Packet) {
        let process = *self.process(id);
        match message {
            Message::Join(member, incarnation) => match *self.row(member) {
                Some(row) if row.status == Status::Alive && process_of(row.incarnation) != id => {
                    self.send(id, Message::Challenge(member, row.incarnation));
                }
                _ => self.admit(id, member, incarnation),
            },
            Message::Confirm(member, incarnation) => self.admit(id, member, incarnation),
            Message::Challenge(..) | Message::Listing(..) if !process.holds_id() => {}
            Message::Challenge(member, holder) => {
                let is_member = process.stage == Stage::Member;
                if process.machine().must_check(holder, process.incarnation, is_member) {
                    self.check_rival(id, member, holder);
                } else if process.machine().rival().is_none() {
                    self.send(id, Message::Confirm(member, process.incarnation));
                }
            }
            Message::Listing(member, listed) => {
                if process.stage == Stage::Joining {
                    self.process(id).stage = Stage::Admitted;
                }
                self.refute(id, member, listed);
            }
            Message::PingRequest(_, rival) => {
                let is_acked = self.process(process_of(rival)).holds_id();
                self.send(id, if is_acked { Message::Ack } else { Message::Nack });
            }
            Message::Ack => _ = self.step(id, ClaimInput::Ack, Timing::OnTime),
            Message::Nack => _ = self.step(id, ClaimInput::Nack, Timing::OnTime),
            Message::QueryMember(member) => {
                let row = *self.row(member);
                self.send(id, Message::MemberSays(row));
            }
            Message::QueryRival(to, asker) => {
                let rival = *self.process(to);
                let incarnation = rival.incarnation;
                if rival.is_running() && rival.machine().responds_to(asker, incarnation) {
                    let status = if rival.holds_id() { Status::Alive } else { Status::Dead };
                    self.send(id, Message::RivalSays(Row { incarnation, status }));
                }
            }
            Message::MemberSays(row) => {
                self.step(id, ClaimInput::ContactSays(row.map(Row::to_wire)), Timing::OnTime);
            }
            Message::RivalSays(row) => {
                self.step(id, ClaimInput::RivalSays(Some(row.to_wire())), Timing::OnTime);
            }
        }
    }

    fn for_each_incarnation(&mut self, mut visit: impl FnMut(&mut Incarnation)) {
        for process in self.processes.iter_mut().filter(|it| it.stage != Stage::Crashed) {
            visit(&mut process.incarnation);
            if let Claim::Held(Some(it)) | Claim::Checking(it) | Claim::Lost(it) =
                &mut process.claim
            {
                visit(it);
            }
        }
        for row in self.rows.iter_mut().flatten() {
            visit(&mut row.incarnation);
        }
        for packet in self.network.iter_mut().flatten() {
            use Message::*;
            match &mut packet.message {
                Join(_, it) | Challenge(_, it) | Confirm(_, it) => visit(it),
                PingRequest(_, it) | QueryRival(_, it) => visit(it),
                Listing(_, row) | MemberSays(Some(row)) | RivalSays(row) => {
                    visit(&mut row.incarnation);
                }
                Ack | Nack | QueryMember(_) | MemberSays(None) => {}
            }
        }
    }

    /// Renumbers the incarnations in their order, which makes the set of states finite. A gap
    /// between two epochs shrinks to at most 2.
    fn normalized(mut self) -> Self {
        // Bit sets of the epochs in use, and of the numbers in each epoch and generation.
        let mut epochs = 0u32;
        let mut numbers = [[0u16; MAX_PROCESSES]; 32];
        self.for_each_incarnation(|it| {
            epochs |= 1 << it.epoch();
            numbers[it.epoch() as usize][usize::from(it.generation())] |= 1 << it.number();
        });
        let kept_epochs = (epochs | epochs << 1) & (u32::MAX << epochs.trailing_zeros());
        self.for_each_incarnation(|it| {
            let used = numbers[it.epoch() as usize][usize::from(it.generation())];
            let number = (used & ((1 << it.number()) - 1)).count_ones() as u16;
            let epoch = (kept_epochs & ((1 << it.epoch()) - 1)).count_ones();
            *it = Incarnation::new(epoch, it.generation(), number);
        });
        self.network.sort();
        self
    }

    /// Returns whether exactly one process holds the ID, and all members list it as alive.
    fn has_owner(&self, bounds: Bounds) -> bool {
        let mut holders = self.processes.iter().filter(|process| process.holds_id());
        let (Some(owner), None) = (holders.next(), holders.next()) else { return false };
        let expected = Some(Row::alive(owner.incarnation));
        self.rows[..bounds.members.into()].iter().all(|row| *row == expected)
    }
}

/// The states that one step can lead to from `world`.
struct Successors {
    world: World,
    bounds: Bounds,
    found: Vec<(Step, World)>,
}

impl Successors {
    fn of(world: World, bounds: Bounds) -> Vec<(Step, World)> {
        let mut successors = Self { world, bounds, found: Vec::new() };
        for slot in 0..MAX_PACKETS {
            successors.add_packet_steps(slot);
        }
        for id in 0..bounds.processes {
            successors.add_process_steps(id);
        }
        for member in 0..bounds.members {
            successors.add_member_steps(member);
        }
        successors.found
    }

    fn add(&mut self, step: Step, change: impl FnOnce(&mut World)) {
        let mut next = self.world;
        change(&mut next);
        if next != self.world {
            self.found.push((step, next.normalized()));
        }
    }

    fn add_error(&mut self, change: impl FnOnce(&mut World)) {
        if self.world.errors_left > 0 {
            self.add(Step::Fault, |world| {
                world.errors_left -= 1;
                change(world);
            });
        }
    }

    fn add_packet_steps(&mut self, slot: usize) {
        let Some(packet) = self.world.network[slot] else { return };
        self.add(Step::Ordinary, |world| world.network[slot] = None);
        self.add(Step::Ordinary, |world| {
            world.network[slot] = None;
            world.deliver(packet);
        });
        match packet.message {
            Message::PingRequest(..) => {
                let nack = Packet { message: Message::Nack, ..packet };
                self.add_error(|world| world.network[slot] = Some(nack));
            }
            Message::MemberSays(row) if self.bounds.has_unknown_holder_rule => {
                let input = ClaimInput::ContactSays(row.map(Row::to_wire));
                let deliver_late = |world: &mut World| {
                    world.network[slot] = None;
                    world.step(packet.process, input, Timing::Late);
                };
                if self.world.processes.iter().any(Process::holds_id) {
                    self.add_error(deliver_late);
                } else {
                    self.add(Step::Ordinary, deliver_late);
                }
            }
            _ => {}
        }
    }

    fn add_process_steps(&mut self, id: ProcessId) {
        let process = *self.world.process(id);
        match process.stage {
            Stage::Crashed => return,
            Stage::Unstarted => {
                return self.add(Step::Fault, |world| world.process(id).stage = Stage::Joining);
            }
            Stage::Admitted => {
                self.add(Step::Ordinary, |world| world.process(id).stage = Stage::Member);
            }
            Stage::Joining | Stage::Member => {}
        }
        let running = self.world.processes.iter().filter(|it| it.is_running()).count();
        if self.world.crashes_left > 0 && running > 1 {
            self.add(Step::Fault, |world| {
                *world.process(id) = Process::new(id, Stage::Crashed);
                world.crashes_left -= 1;
                world.expire_queries(id);
                world.expire_challenges(id);
            });
        }
        if let Claim::Checking(_) = process.claim {
            self.add(Step::Ordinary, |world| _ = world.step(id, ClaimInput::Timeout, Timing::Late));
        }
        if !self.world.network.contains(&None) {
            return;
        }
        self.add(Step::Ordinary, |world| {
            if let Some(Verdict::AskRival(to) | Verdict::AskContacts { holder: to, .. }) =
                world.step(id, ClaimInput::Timeout, Timing::OnTime)
            {
                world.send(id, Message::QueryRival(to, process.incarnation));
            }
        });
        for member in 0..self.bounds.members {
            self.add(Step::Ordinary, |world| {
                if process.holds_id() {
                    world.send(id, Message::Join(member, process.incarnation));
                } else {
                    world.step(id, ClaimInput::Timeout, Timing::OnTime);
                    world.send(id, Message::QueryMember(member));
                }
            });
        }
    }

    fn add_member_steps(&mut self, member: MemberId) {
        let Some(row) = *self.world.row(member) else { return };
        // Gossip.
        for other in 0..self.bounds.members {
            let merged = (*self.world.row(other)).max(Some(row));
            self.add(Step::Ordinary, |world| *world.row(other) = merged);
        }
        let is_responsive = self.world.process(process_of(row.incarnation)).holds_id();
        if row.status == Status::Dead {
            // The tombstone expires, on which no conflict may depend.
            self.add(Step::Fault, |world| *world.row(member) = None);
        } else if row.status == Status::Suspect || !is_responsive {
            let dead = Row { status: Status::Dead, ..row };
            self.add(Step::Ordinary, |world| *world.row(member) = Some(dead));
        } else {
            let suspect = Row { status: Status::Suspect, ..row };
            self.add_error(|world| *world.row(member) = Some(suspect));
        }
    }
}

/// All states within the bounds.
struct Graph {
    bounds: Bounds,
    worlds: Vec<World>,
    /// For each state, the positions of those from which an ordinary step leads to it.
    predecessors: Vec<Vec<usize>>,
}

impl Graph {
    fn explore(bounds: Bounds) -> Self {
        let mut worlds = World::initial_states(bounds);
        let mut positions: HashMap<World, usize> = worlds.iter().copied().zip(0..).collect();
        let mut predecessors = vec![Vec::new(); worlds.len()];
        let mut from = 0;
        while let Some(&world) = worlds.get(from) {
            for (step, next) in Successors::of(world, bounds) {
                let to = *positions.entry(next).or_insert(worlds.len());
                if to == worlds.len() {
                    worlds.push(next);
                    predecessors.push(Vec::new());
                }
                if step == Step::Ordinary {
                    predecessors[to].push(from);
                }
            }
            from += 1;
        }
        println!("{} states for {bounds:?}", worlds.len());
        Self { bounds, worlds, predecessors }
    }

    /// Also marks every state from which ordinary steps can lead to a marked one.
    fn mark_ancestors(&self, mut is_marked: Vec<bool>) -> Vec<bool> {
        let mut pending: Vec<usize> = (0..is_marked.len()).filter(|&at| is_marked[at]).collect();
        while let Some(to) = pending.pop() {
            for &from in &self.predecessors[to] {
                if !is_marked[from] {
                    is_marked[from] = true;
                    pending.push(from);
                }
            }
        }
        is_marked
    }

    /// Returns the stuck state that is closest to the start, if there is one.
    fn find_stuck(&self) -> Option<World> {
        let lacks_owner = self.worlds.iter().map(|world| !world.has_owner(self.bounds)).collect();
        let may_lack_owner = self.mark_ancestors(lacks_owner);
        let can_settle = self.mark_ancestors(may_lack_owner.iter().map(|may| !may).collect());
        can_settle.iter().position(|can| !can).map(|at| self.worlds[at])
    }
}
