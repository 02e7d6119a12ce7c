//! Profiles: which optional parts a member has. Absent parts take no flash and no RAM.

use core::cell::{Cell, RefCell};
use core::future;
use core::mem::MaybeUninit;

use swim_messages::{Board, CAPABILITY, Memory, Messages, Settings};
use swim_protocol::storage::{self, Bounds, List, Minimal, Storage};
use swim_protocol::{Address, Instant, Layer, Received, WritePacket};

use crate::clock;
use crate::shared::Node;

/// The parts that a member has, selected by the last parameter of [`Resources`](crate::Resources).
///
/// - [`NoMessages`], the default: a complete member.
/// - [`Board`]: a complete member with memory for messages.
/// - [`Minimal`]: the smallest member, for chips with 128 KB of flash.
pub trait Profile: Sealed {}

impl<P: Sealed> Profile for P {}

/// A member without messages. It still passes on everything about the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NoMessages;

/// Only this crate can implement it.
pub trait Sealed: Copy + 'static {
    /// What the member announces.
    const CAPABILITY: u8;
    /// Whether the runner forwards acks to monitors.
    const HAS_MONITORS: bool = true;
    /// The capacities and parts of the node.
    type Bounds: Bounds + Copy + Default;
    /// What lies in [`Resources`](crate::Resources).
    type State: 'static;
    /// The access of runner and handles.
    type Link<'d>: Link;

    fn start<'d, const MEMBERS: usize, const METADATA: usize>(
        place: &'d mut MaybeUninit<Self::State>,
        settings: Settings,
        node: &RefCell<Node<MEMBERS, METADATA, Self>>,
    ) -> Self::Link<'d>;
}

/// The messages as a layer that runner and handles can copy.
pub trait Link: Layer + Copy {
    /// Whether a packet or a timer can end the wait of a task without an event of the node.
    const WAKES_TASKS: bool;

    /// Waits until others have the latest broadcast of this member, as far as can be expected.
    fn linger(self) -> impl Future<Output = ()> {
        future::ready(())
    }
}

impl Sealed for NoMessages {
    const CAPABILITY: u8 = 0;
    type Bounds = BoardBounds<false>;
    type State = ();
    type Link<'d> = ();

    fn start<const MEMBERS: usize, const METADATA: usize>(
        _place: &mut MaybeUninit<()>,
        _settings: Settings,
        _node: &RefCell<Node<MEMBERS, METADATA, Self>>,
    ) {
    }
}

impl Sealed for Minimal {
    const CAPABILITY: u8 = 0;
    const HAS_MONITORS: bool = false;
    type Bounds = Self;
    type State = ();
    type Link<'d> = ();

    fn start<const MEMBERS: usize, const METADATA: usize>(
        _place: &mut MaybeUninit<()>,
        _settings: Settings,
        _node: &RefCell<Node<MEMBERS, METADATA, Self>>,
    ) {
    }
}

impl Link for () {
    const WAKES_TASKS: bool = false;
}

impl<const LOGS: usize, const LEN: usize, const OWN: usize> Sealed for Board<LOGS, LEN, OWN> {
    const CAPABILITY: u8 = CAPABILITY;
    type Bounds = BoardBounds<true>;
    type State = Messaging<Board<LOGS, LEN, OWN, false>>;
    type Link<'d> = &'d Self::State;

    fn start<'d, const MEMBERS: usize, const METADATA: usize>(
        place: &'d mut MaybeUninit<Self::State>,
        settings: Settings,
        node: &RefCell<Node<MEMBERS, METADATA, Self>>,
    ) -> &'d Self::State {
        let node = node.borrow();
        let (run, secret) = ((node.id(), node.local().generation), node.layer_secret());
        place.write(Messaging {
            messages: RefCell::new(Messages::new(settings, Board, run, secret, clock::now())),
            is_received: Cell::new(false),
        })
    }
}

/// The capacities of [`storage::Board`]. embassy-net reports no ICMP errors, and only messages need
/// `LAYERS`.
#[derive(Clone, Copy, Debug, Default)]
pub struct BoardBounds<const LAYERS: bool>;

impl<const LAYERS: bool> Bounds for BoardBounds<LAYERS> {
    type List<T, const BOARD: usize, const SERVER: usize> =
        <storage::Board as Bounds>::List<T, BOARD, SERVER>;
    type Optional<T, const BOARD: usize, const SERVER: usize> = Self::List<T, BOARD, SERVER>;
    type Differences<T, L: List<T>> = <storage::Board as Bounds>::Differences<T, L>;
    type Counter = u32;

    fn list<T, const BOARD: usize, const SERVER: usize>(&self) -> Self::List<T, BOARD, SERVER> {
        storage::Board.list::<T, BOARD, SERVER>()
    }

    fn optional<T, const BOARD: usize, const SERVER: usize>(&self) -> Self::List<T, BOARD, SERVER> {
        self.list::<T, BOARD, SERVER>()
    }

    fn differences<T, L: List<T>>(&self, list: impl FnOnce() -> L) -> Self::Differences<T, L> {
        storage::Board.differences(list)
    }

    fn has_layers(&self) -> bool {
        LAYERS
    }

    fn has_icmp(&self) -> bool {
        false
    }
}

/// The messages of a member. No borrow lasts across an `await`.
pub struct Messaging<M: Memory> {
    pub messages: RefCell<Messages<M>>,
    /// Whether the application receives messages. Otherwise they are dropped: if they filled the
    /// memory, this member would ask for the next ones again and again.
    pub is_received: Cell<bool>,
}

impl<M: Memory> Link for &Messaging<M> {
    const WAKES_TASKS: bool = true;

    async fn linger(self) {
        let until = self.messages.borrow().linger_until();
        if until.is_some() {
            clock::sleep_until(until).await;
        }
    }
}

impl<M: Memory> Layer for &Messaging<M> {
    fn handle_packet<A: Address, S: Storage>(
        &mut self,
        node: &mut swim_protocol::Node<A, S>,
        received: &Received<'_>,
        now: Instant,
    ) {
        let mut messages = self.messages.borrow_mut();
        messages.handle_packet(node, received, now);
        while !self.is_received.get() && messages.poll_event().is_some() {}
    }

    fn handle_timeout<A: Address, S: Storage>(
        &mut self,
        node: &swim_protocol::Node<A, S>,
        now: Instant,
    ) {
        Layer::handle_timeout(&mut *self.messages.borrow_mut(), node, now);
    }

    fn poll_transmit<T>(&mut self, now: Instant, write: &mut WritePacket<'_, T>) -> Option<T> {
        self.messages.borrow_mut().poll_transmit(now, write)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.messages.borrow().poll_timeout()
    }

    fn flush<A: Address, S: Storage>(
        &mut self,
        node: &swim_protocol::Node<A, S>,
        requested_at: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.messages.borrow_mut().flush(node, requested_at, now)
    }
}
