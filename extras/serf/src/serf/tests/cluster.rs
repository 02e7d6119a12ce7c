//! A simulated cluster that runs in virtual time.

use std::net::SocketAddr;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::Instant;

use crate::serf::{
    Event, MAX_PACKET_LEN, MemberChange, Serf, Settings, Status, StreamAction, TcpRequestError,
};

/// How far virtual time advances between two polls of all members.
const STEP: Duration = Duration::from_millis(10);

pub struct Process {
    pub serf: Serf,
    pub address: SocketAddr,
    pub events: Vec<Event>,
    /// An exited process refuses connections, whereas a suspended process does not respond.
    pub is_running: bool,
    pub has_ended: bool,
}

pub struct Cluster {
    pub processes: Vec<Process>,
    pub now: Instant,
    random: Rng,
    /// The packet loss in percent.
    pub loss: u8,
    /// Members with an index below this value are partitioned from the rest.
    pub partition_at: usize,
}

pub fn address(number: usize) -> SocketAddr {
    ([127, 0, 0, number as u8 + 1], 7_946).into()
}

pub fn name(number: usize) -> String {
    format!("s{number}")
}

impl Process {
    /// Returns how many members this process considers alive.
    fn live(&self) -> usize {
        self.serf.members().filter(|it| it.status == Status::Alive).count()
    }
}

impl Cluster {
    /// Creates a cluster whose members all know each other.
    pub fn new(count: usize, change: impl Fn(usize, &mut Settings)) -> Self {
        let mut cluster = Self::start_at_once(count, 7, change);
        cluster.run(Duration::from_secs(2));
        assert!(cluster.is_complete(), "all see all");
        cluster
    }

    /// Starts all members at the same time, each joining the first one.
    pub fn start_at_once(count: usize, seed: u64, change: impl Fn(usize, &mut Settings)) -> Self {
        let (processes, random) = (Vec::new(), Rng::with_seed(seed));
        let mut cluster =
            Self { processes, now: Instant::from_secs(1), random, loss: 0, partition_at: 0 };
        for number in 0..count {
            let mut settings = Settings::new(name(number), address(number));
            change(number, &mut settings);
            cluster.start(settings);
        }
        cluster
    }

    /// Returns whether every member sees every other member.
    pub fn is_complete(&self) -> bool {
        self.processes.iter().all(|process| process.live() == self.processes.len())
    }

    /// Starts or restarts a member, which joins the first one.
    pub fn start(&mut self, settings: Settings) {
        let address = settings.address;
        let mut serf = Serf::new(settings, self.random.u64(..), self.now).unwrap();
        if address != self::address(0) {
            serf.join(self::address(0), self.now);
        }
        let process =
            Process { serf, address, events: Vec::new(), is_running: true, has_ended: false };
        match self.processes.iter_mut().find(|it| it.address == address) {
            Some(former) => *former = process,
            None => self.processes.push(process),
        }
    }

    pub fn kill(&mut self, number: usize) {
        let process = &mut self.processes[number];
        (process.is_running, process.has_ended) = (false, true);
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.now.saturating_add(duration);
        while self.now < end {
            self.now = self.now.saturating_add(STEP);
            for number in 0..self.processes.len() {
                if self.processes[number].is_running {
                    self.processes[number].serf.handle_timeout(self.now);
                }
            }
            while (0..self.processes.len()).any(|number| self.deliver(number)) {}
        }
    }

    /// Delivers a member's outgoing traffic. Returns whether there was any.
    fn deliver(&mut self, number: usize) -> bool {
        let (now, mut buffer, mut was_active) = (self.now, [0; MAX_PACKET_LEN], false);
        let Process { address: from, is_running: true, .. } = self.processes[number] else {
            return false;
        };
        while let Some(transmit) = self.processes[number].serf.poll_transmit(&mut buffer) {
            was_active = true;
            let is_lost = self.random.u8(..100) < self.loss;
            if let Some(to) = self.reached(number, transmit.to).filter(|_| !is_lost)
                && to.is_running
            {
                to.serf.handle_datagram(from, &mut buffer[..transmit.len], now).unwrap();
            }
        }
        while let Some(connect) = self.processes[number].serf.poll_connect() {
            was_active = true;
            let response = match self.reached(number, connect.to) {
                Some(to) if to.has_ended => Err(TcpRequestError::Refused),
                Some(to) if to.is_running => {
                    Ok(to.serf.handle_request(&mut connect.request.into(), now))
                }
                _ => Err(TcpRequestError::TimedOut),
            };
            let serf = &mut self.processes[number].serf;
            match response {
                Ok(StreamAction::Write(response)) => {
                    assert_eq!(
                        serf.handle_response(connect.id, &mut response.into(), now),
                        StreamAction::Close
                    );
                }
                Ok(_) => serf.handle_connection_error(connect.id, TcpRequestError::Closed, now),
                Err(error) => serf.handle_connection_error(connect.id, error, now),
            }
        }
        let process = &mut self.processes[number];
        process.events.extend(std::iter::from_fn(|| process.serf.poll_event()));
        was_active
    }

    fn reached(&mut self, from: usize, address: SocketAddr) -> Option<&mut Process> {
        let to = self.processes.iter().position(|it| it.address == address)?;
        let is_same_side = (from < self.partition_at) == (to < self.partition_at);
        Some(&mut self.processes[to]).filter(|_| is_same_side)
    }

    /// Returns the changes that the other members reported for a member, which must be the same for
    /// all of them.
    pub fn changes(&self, number: usize) -> Vec<MemberChange> {
        let others = self.processes.iter().filter(|it| it.address != address(number));
        let mut all = others.map(|process| {
            let changes = process.events.iter().filter_map(|event| match event {
                Event::Member(change, member) if *member.name == *name(number) => Some(*change),
                _ => None,
            });
            changes.collect::<Vec<_>>()
        });
        let first = all.next().unwrap();
        all.for_each(|changes| assert_eq!(changes, first));
        first
    }

    /// Returns whether any member has reported the expected change for a member.
    pub fn changes_somewhere(&self, number: usize, expected: MemberChange) -> bool {
        self.processes.iter().flat_map(|process| &process.events).any(|event| {
            matches!(event, Event::Member(change, member)
                if *change == expected && *member.name == *name(number))
        })
    }

    /// Returns the status of a member as seen by each member.
    pub fn statuses(&self, number: usize) -> Vec<Status> {
        let running = self.processes.iter().filter(|process| process.is_running);
        let status = |process: &Process| {
            process.serf.members().find(|it| *it.name == *name(number)).unwrap().status
        };
        running.map(status).collect()
    }
}
