//! An in-memory broadcast network.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use embassy_sync::blocking_mutex::raw::NoopRawMutex;
use embassy_sync::channel::Channel;
use embassy_time::{Duration, Instant, Timer};
use swim_embassy::{Remote, Transport, TransportError};
use swim_test_support::require;

use super::schedule::MAX_BOARDS;

pub const INVALID_ADDRESS: u16 = u16::MAX;
const LATENCY: Duration = Duration::from_millis(1);

/// Returns the board that an address belongs to, which is its last decimal digit.
pub fn owner(address: u16) -> u8 {
    (address % 10) as u8
}

#[derive(Default)]
pub struct Network {
    pub in_flight: RefCell<VecDeque<Datagram>>,
    address_changes: [Cell<u16>; MAX_BOARDS as usize],
}

pub struct Datagram {
    pub arrives_at: Instant,
    from: u16,
    to: Remote<u16>,
    bytes: Vec<u8>,
}

impl Network {
    pub fn address(&self, board: u8) -> u16 {
        10 * (1 + self.address_changes[usize::from(board)].get()) + u16::from(board)
    }

    pub fn change_address(&self, board: u8) {
        self.address_changes[usize::from(board)].update(|count| count + 1);
    }

    pub fn pop_arrival(&self) -> Option<Datagram> {
        let mut in_flight = self.in_flight.borrow_mut();
        if in_flight.front()?.arrives_at > Instant::now() {
            return None;
        }
        in_flight.pop_front()
    }
}

/// A board's network interface.
pub struct Port {
    pub board: u8,
    pub network: Rc<Network>,
    /// The address at which other boards see this one, if it is behind a NAT.
    pub nat_address: Cell<Option<u16>>,
    /// The board that the filter has rejected since before the first input.
    pub never_allowed: Cell<Option<u8>>,
    pub is_down: Cell<bool>,
    pub send_millis: Cell<u64>,
    pub hangs_until: Cell<Option<Instant>>,
    /// When the `send` began that has yet to complete.
    pub sending_since: Cell<Option<Instant>>,
    pub fails_sends: Cell<bool>,
    pub failed_sends: Cell<u32>,
    pub unicasts: Cell<u32>,
    pub broadcasts: Cell<u32>,
    inbox: Channel<NoopRawMutex, (Remote<u16>, Vec<u8>), 16>,
}

impl Port {
    pub fn new(board: u8, network: Rc<Network>) -> Self {
        Self {
            board,
            network,
            nat_address: Cell::default(),
            never_allowed: Cell::default(),
            is_down: Cell::default(),
            send_millis: Cell::default(),
            hangs_until: Cell::default(),
            sending_since: Cell::default(),
            fails_sends: Cell::default(),
            failed_sends: Cell::default(),
            unicasts: Cell::default(),
            broadcasts: Cell::default(),
            inbox: Channel::new(),
        }
    }

    /// Returns whether the runner may be in the middle of a turn.
    pub fn may_block(&self) -> bool {
        self.send_millis.get() > 0 || self.hangs_until.get() >= Some(Instant::now())
    }

    pub fn external_address(&self) -> u16 {
        self.nat_address.get().unwrap_or(self.network.address(self.board))
    }

    /// Receives the datagram if it is for this port, and fits into the queue.
    pub fn offer(&self, datagram: &Datagram) {
        let source = match datagram.to {
            Remote::Unicast(to) if to == self.external_address() => Remote::Unicast(datagram.from),
            Remote::Broadcast if owner(datagram.from) != self.board => Remote::Broadcast,
            _ => return,
        };
        if !self.is_down.get() {
            let _ = self.inbox.try_send((source, datagram.bytes.clone()));
        }
    }
}

pub struct Link(pub Rc<Port>);

impl Transport for Link {
    // The tests of the radio already compile a node with this address type.
    type Address = u16;

    fn local_address(&self) -> Option<u16> {
        (!self.0.is_down.get()).then(|| self.0.network.address(self.0.board))
    }

    async fn receive(&mut self, buffer: &mut [u8]) -> Result<(usize, Remote<u16>), TransportError> {
        let (from, bytes) = self.0.inbox.receive().await;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok((bytes.len(), from))
    }

    async fn send(&mut self, to: Remote<u16>, datagram: &[u8]) -> Result<(), TransportError> {
        let port = &self.0;
        require!(!port.is_down.get(), "nothing is sent without a link", "board {}", port.board);
        match to {
            Remote::Unicast(to) => {
                let is_allowed = port.never_allowed.get() != Some(owner(to));
                require!(is_allowed, "a filtered address gets nothing", "board {}", port.board);
                port.unicasts.update(|count| count + 1);
            }
            Remote::Broadcast => port.broadcasts.update(|count| count + 1),
        }
        if port.fails_sends.get() {
            port.failed_sends.update(|count| count + 1);
            return Err(TransportError::Link);
        }
        port.sending_since.set(Some(Instant::now()));
        if let Some(until) = port.hangs_until.get().filter(|&until| Instant::now() < until) {
            Timer::at(until).await;
        }
        if port.send_millis.get() > 0 {
            Timer::after_millis(port.send_millis.get()).await;
        }
        port.sending_since.set(None);
        port.network.in_flight.borrow_mut().push_back(Datagram {
            arrives_at: Instant::now() + LATENCY,
            from: port.external_address(),
            to,
            bytes: datagram.to_vec(),
        });
        Ok(())
    }

    fn supports_broadcast(&self) -> bool {
        true
    }

    fn is_unicast(address: u16) -> bool {
        address != INVALID_ADDRESS
    }
}
