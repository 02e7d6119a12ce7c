//! Generates random histories.

use swim_protocol::internals::Rng;

use super::super::action::Action;
use super::History;

/// Separates the random numbers of a history from those of its cluster.
const STREAM: u64 = 0x4157_0129;
/// [`Action`] numbers nodes with one byte.
const NODES_MAX: usize = 250;
/// Maximum number of faults. One history in eight can have four times as many.
const FAULTS_MAX: usize = 8;

/// Adds the acts of one fault.
type Fault = fn(&mut Draw);

/// The kinds of faults, each with its relative frequency.
const FAULTS: [(usize, Fault); 21] = [
    (4, Draw::newcomer),
    (4, Draw::end),
    (4, Draw::restart),
    (4, Draw::replace),
    (3, Draw::restore),
    (2, Draw::save),
    (2, Draw::reuse_address),
    (3, Draw::duplicate),
    (2, Draw::change_address),
    (4, Draw::suspend),
    (3, Draw::sleep),
    (4, Draw::leave),
    (2, Draw::rejoin),
    (5, Draw::cut),
    (2, Draw::block),
    (3, Draw::heal),
    (2, Draw::lose),
    (2, Draw::delay_reads),
    (1, Draw::annotate),
    (1, Draw::forget),
    (3, Draw::several),
];

impl History {
    /// Generates the history for a seed. It starts with up to `nodes_max` nodes, and one history in
    /// 64 with up to three times as many.
    pub fn draw(seed: u64, nodes_max: usize) -> Self {
        let rng = Rng::new(seed ^ STREAM);
        let mut draw = Draw { rng, islands: vec![vec![0]], len: 1, actions: Vec::new() };
        draw.found(nodes_max);
        draw.age();
        let often = if draw.one_of(8) { 4 } else { 1 };
        for _ in 0..draw.rng.below(FAULTS_MAX * often) {
            draw.fault();
            draw.wait();
        }
        match draw.islands.len() {
            1 => draw.fault(),
            _ => draw.bridge(),
        }
        Self { seed, actions: draw.actions }
    }
}

/// A history under construction.
struct Draw {
    rng: Rng,
    /// The nodes of each cluster that exists before the first fault.
    islands: Vec<Vec<u8>>,
    len: usize,
    actions: Vec<Action>,
}

impl Draw {
    /// Creates one cluster, or several separate ones.
    fn found(&mut self, nodes_max: usize) {
        let size = self.size(nodes_max);
        let islands = if self.one_of(3) { 2 + self.rng.below(3) } else { 1 };
        let islands = islands.min(size / 2).max(1);
        for number in 1..size {
            let node = self.add();
            if number < islands {
                self.islands.push(vec![node]);
                continue;
            }
            let island = self.rng.below(islands);
            for _ in 0..=usize::from(self.one_of(4)) {
                let seed = self.islands[island][self.rng.below(self.islands[island].len())];
                self.actions.push(Action::Join(node, seed));
            }
            self.islands[island].push(node);
            if self.one_of(3) {
                self.wait_below(1_000);
            }
        }
    }

    /// The number of nodes at the start. Most clusters are small, because they are fast to
    /// simulate.
    fn size(&mut self, nodes_max: usize) -> usize {
        let most = match self.rng.below(64) {
            0 => nodes_max * 3,
            1..8 => nodes_max,
            8..24 => nodes_max / 2,
            _ => nodes_max / 5,
        };
        (2 + self.rng.below(most.saturating_sub(1))).min(NODES_MAX)
    }

    fn fault(&mut self) {
        let total = FAULTS.iter().map(|(weight, _)| weight).sum();
        let mut drawn = self.rng.below(total);
        for (weight, fault) in FAULTS {
            if drawn < weight {
                return fault(self);
            }
            drawn -= weight;
        }
    }

    /// Adds the same fault for several nodes at once.
    fn several(&mut self) {
        let faults = [Self::newcomer, Self::end, Self::restart, Self::replace, Self::restore];
        let others = [Self::change_address, Self::suspend, Self::sleep, Self::rejoin, Self::lose];
        let all = [faults, others].concat();
        let fault = all[self.rng.below(all.len())];
        for _ in 0..2 + self.rng.below(self.len) {
            fault(self);
        }
    }

    fn newcomer(&mut self) {
        let node = self.add();
        self.join_some(node);
    }

    fn end(&mut self) {
        let node = self.node();
        let action = if self.one_of(2) { Action::Crash(node) } else { Action::Kill(node) };
        self.actions.push(action);
    }

    fn restart(&mut self) {
        let node = self.node();
        let seed = self.other(node);
        self.actions.push(Action::Restart(node, seed));
        self.join_some(node);
    }

    fn replace(&mut self) {
        let node = self.node();
        let seed = self.other(node);
        let replace = match self.one_of(3) {
            true => Action::RestartOnAnotherPort,
            false => Action::RestartAtAnotherAddress,
        };
        self.actions.push(replace(node, seed));
        self.join_some(node);
    }

    fn reuse_address(&mut self) {
        let (restarted, former) = (self.node(), self.node());
        let seed = self.other(restarted);
        self.actions.push(Action::ReuseAddress(restarted, former, seed));
        self.join_some(restarted);
    }

    /// Starts a second node with the id of one that is isolated, frozen or running.
    fn duplicate(&mut self) {
        if self.len >= NODES_MAX {
            return;
        }
        let node = self.node();
        match self.rng.below(3) {
            0 => self.actions.push(Action::Partition(1 << (node % 64))),
            1 => self.suspend_one(node),
            _ => {}
        }
        self.wait();
        let seed = self.other(node);
        self.actions.push(Action::Duplicate(node, seed));
        self.len += 1;
        self.join_some((self.len - 1) as u8);
    }

    fn save(&mut self) {
        let node = self.node();
        self.actions.push(Action::Save(node));
    }

    fn restore(&mut self) {
        let node = self.node();
        self.actions.push(Action::Save(node));
        if self.one_of(2) {
            self.wait();
        }
        self.actions.push(Action::Restore(node));
    }

    fn change_address(&mut self) {
        let node = self.node();
        self.actions.push(Action::ChangeAddress(node));
    }

    fn suspend(&mut self) {
        let node = self.node();
        self.suspend_one(node);
    }

    fn suspend_one(&mut self, node: u8) {
        let most = if self.one_of(3) { 60_000 } else { 10_000 };
        let millis = self.rng.below(most) as u16;
        self.actions.push(Action::Freeze(node, millis));
    }

    fn delay_reads(&mut self) {
        let (node, millis) = (self.node(), self.rng.below(400) as u16);
        self.actions.push(Action::DelayReads(node, millis));
    }

    fn sleep(&mut self) {
        let (node, seconds) = (self.node(), self.rng.below(30) as u8);
        self.actions.push(Action::Sleep(node, seconds));
        if self.one_of(3) {
            self.wait();
            self.actions.push(Action::Wake(node));
        }
    }

    fn leave(&mut self) {
        let node = self.node();
        self.actions.push(Action::Leave(node));
        self.wait();
        match self.rng.below(4) {
            0 => self.actions.push(Action::Rejoin(node)),
            1 => {
                let seed = self.other(node);
                self.actions.push(Action::Restart(node, seed));
                self.join_some(node);
            }
            2 => self.actions.push(Action::Crash(node)),
            _ => {}
        }
    }

    fn rejoin(&mut self) {
        let node = self.node();
        self.actions.push(Action::Rejoin(node));
    }

    /// Isolates one node, about a quarter of them, or about half.
    fn cut(&mut self) {
        let members = match self.rng.below(3) {
            0 => 1 << (self.node() % 64),
            1 => self.rng.next_u64(),
            _ => self.rng.next_u64() & self.rng.next_u64(),
        };
        self.actions.push(Action::Partition(members));
    }

    fn block(&mut self) {
        let (from, to) = (self.node(), self.node());
        self.actions.push(Action::Block(from, to));
    }

    fn heal(&mut self) {
        self.actions.push(Action::Heal);
    }

    fn lose(&mut self) {
        let of_1024 = self.rng.below(256) as u8;
        self.actions.push(Action::Lose(of_1024));
    }

    fn annotate(&mut self) {
        let (node, byte) = (self.node(), self.rng.below(256) as u8);
        self.actions.push(Action::SetMetadata(node, byte));
    }

    fn forget(&mut self) {
        let (node, other) = (self.node(), self.node());
        self.actions.push(Action::Forget(node, other));
    }

    /// Adds a node that joins through a member of each cluster.
    fn bridge(&mut self) {
        let node = self.add();
        for island in 0..self.islands.len() {
            let seed = self.islands[island][self.rng.below(self.islands[island].len())];
            self.actions.push(Action::Join(node, seed));
        }
    }

    fn add(&mut self) -> u8 {
        if self.len >= NODES_MAX {
            return self.node();
        }
        self.actions.push(Action::Add);
        self.len += 1;
        (self.len - 1) as u8
    }

    /// Joins through one to three seeds.
    fn join_some(&mut self, node: u8) {
        for _ in 0..=self.rng.below(3) {
            let seed = self.other(node);
            self.actions.push(Action::Join(node, seed));
        }
    }

    fn node(&mut self) -> u8 {
        self.rng.below(self.len) as u8
    }

    fn other(&mut self, node: u8) -> u8 {
        ((usize::from(node) + 1 + self.rng.below(self.len - 1)) % self.len) as u8
    }

    /// Waits not at all, up to a second, or until a cluster can converge.
    fn wait(&mut self) {
        match self.rng.below(4) {
            0 => {}
            1 => self.wait_below(1_000),
            2 => self.wait_below(8_000),
            _ => self.wait_below(25_000),
        }
    }

    /// Lets the clusters get older. Members compare their tables less often after the first
    /// seconds.
    fn age(&mut self) {
        let most = [1_000, 5_000, 20_000, 60_000][self.rng.below(4)];
        self.wait_below(most);
    }

    fn wait_below(&mut self, millis: usize) {
        let millis = 1 + self.rng.below(millis) as u16;
        self.actions.push(Action::Wait(millis));
    }

    /// True once in `count` times.
    fn one_of(&mut self, count: usize) -> bool {
        self.rng.below(count) == 0
    }
}
