//! Transports that are slow, broken or misled.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use embassy_time::Timer;
use swim_embassy::swim_protocol::{Config, Identity, Status};
use swim_embassy::{Ipv4Endpoint, Remote, Resources, Transport, TransportError, demux};

use crate::hub::is_datagram;
use crate::world::{Handle, World, endpoint, id, secs};

/// embassy's timer queue panics on any other waker, so `receive` could not use a timeout.
#[test]
fn receive_is_only_polled_with_the_waker_of_the_task() {
    let (_world, members) = cluster(Config::lan());
    assert_eq!(members[0].1.wakers.borrow().len(), 1);
}

#[test]
fn a_receiver_that_fails_at_once_causes_no_busy_loop() {
    assert_recovers(|faults, is_on| faults.receive_fails.set(is_on));
}

#[test]
fn a_sender_that_fails_at_once_causes_no_busy_loop() {
    assert_recovers(|faults, is_on| faults.send_fails.set(is_on));
}

#[test]
fn an_unusable_local_address_causes_no_busy_loop() {
    assert_recovers(|faults, is_on| faults.has_unusable_address.set(is_on));
}

#[test]
fn a_length_beyond_the_buffer_is_harmless() {
    assert_recovers(|faults, is_on| faults.overstates_len.set(is_on));
}

#[test]
fn the_first_usable_local_address_is_advertised() {
    let mut world = World::new(1);
    let faults = Rc::new(Faults { has_unusable_address: true.into(), ..Faults::default() });
    let swim = start(&mut world, 1, endpoint(77), Config::lan(), &faults);
    faults.has_unusable_address.set(false);
    swim.add_seed(endpoint(2)).unwrap();
    world.run_for(secs(5));
    assert_eq!(swim.local().address, Some(endpoint(1)));
}

#[test]
fn a_leave_is_announced_over_a_slow_link() {
    let (mut world, members) = cluster(Config::radio());
    let ((swim, faults), has_left) = (members[0].clone(), Rc::new(Cell::new(false)));
    faults.send_millis.set(1_000);
    let flag = Rc::clone(&has_left);
    world.spawn(1, async move {
        let _ = swim.leave().await;
        flag.set(true);
    });
    world.run_until(secs(60), || has_left.get());
    world.power_off(1);
    world.run_for(secs(60));
    assert!(members[1..].iter().all(|it| it.0.member(id(1)).unwrap().status == Status::Left));
}

#[test]
fn spoofed_datagrams_do_not_divert_traffic_from_a_known_neighbor() {
    const FORGER: u8 = 66;
    let (mut world, members) = cluster(Config::lan());
    // Each datagram from board 2 to board 1 is followed by garbage from another MAC address.
    world.hub.medium = Some(Box::new(|from, to, frame| {
        let mut frames = Vec::from_iter((from != to).then(|| (0, frame.to_vec())));
        if (from, to) == (2, 1) && is_datagram(frame) && frame[5] == 1 {
            let mut forged = frame.to_vec();
            forged[11] = FORGER;
            forged[40..].fill(0);
            frames.extend((1..10).map(|step| (step * 150_000, forged.clone())));
        }
        frames
    }));
    world.hub.datagrams.clear();
    world.run_for(secs(120));
    let sent = |to| world.hub.datagrams.iter().filter(|it| (it.from, it.to) == (1, to)).count();
    assert_eq!(sent(FORGER), 0, "{} were delivered", sent(2));
    assert_eq!(members[0].0.stats().suspected, 0);
}

#[derive(Default)]
struct Faults {
    receive_fails: Cell<bool>,
    send_fails: Cell<bool>,
    overstates_len: Cell<bool>,
    has_unusable_address: Cell<bool>,
    send_millis: Cell<u64>,
    /// The distinct wakers that `receive` has been polled with.
    wakers: RefCell<Vec<Waker>>,
}

struct Faulty {
    socket: demux::Socket<'static>,
    faults: Rc<Faults>,
}

impl Transport for Faulty {
    type Address = Ipv4Endpoint;

    fn local_address(&self) -> Option<Ipv4Endpoint> {
        if self.faults.has_unusable_address.get() {
            return Some(Ipv4Endpoint::UNREACHABLE);
        }
        self.socket.local_address()
    }

    async fn receive(
        &mut self,
        buffer: &mut [u8],
    ) -> Result<(usize, Remote<Ipv4Endpoint>), TransportError> {
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        if !self.faults.wakers.borrow().iter().any(|it| it.data() == waker.data()) {
            self.faults.wakers.borrow_mut().push(waker);
        }
        if self.faults.receive_fails.get() {
            return Err(TransportError::Link);
        }
        let (len, from) = self.socket.receive(buffer).await?;
        Ok((if self.faults.overstates_len.get() { usize::MAX } else { len }, from))
    }

    async fn send(
        &mut self,
        to: Remote<Ipv4Endpoint>,
        datagram: &[u8],
    ) -> Result<(), TransportError> {
        if self.faults.send_fails.get() {
            return Err(TransportError::Link);
        }
        Timer::after_millis(self.faults.send_millis.get()).await;
        self.socket.send(to, datagram).await
    }
}

fn start(
    world: &mut World,
    number: u8,
    address: Ipv4Endpoint,
    config: Config,
    faults: &Rc<Faults>,
) -> Handle {
    let (_, socket) = world.demux_socket::<32, 1_400>(number);
    let transport = Faulty { socket, faults: Rc::clone(faults) };
    let resources = Box::leak(Box::new(Resources::<32, 16>::new()));
    let (identity, config) = (Identity::new(id(number), address), config.validate().unwrap());
    let (swim, runner) =
        swim_embassy::new(resources, transport, identity, config, number.into()).unwrap();
    world.spawn(number, async move { runner.run().await });
    swim
}

fn cluster(config: Config) -> (World, [(Handle, Rc<Faults>); 4]) {
    let mut world = World::new(1);
    let members = [1, 2, 3, 4].map(|number| {
        let faults = Rc::default();
        (start(&mut world, number, endpoint(number), config, &faults), faults)
    });
    members[1..].iter().for_each(|it| it.0.add_seed(endpoint(1)).unwrap());
    world.run_for(secs(60));
    assert!(members.iter().all(|it| it.0.live_count() == 4));
    (world, members)
}

/// Gives one member a fault for a while. The executor panics if a task never waits.
fn assert_recovers(set_fault: fn(&Faults, bool)) {
    let (mut world, members) = cluster(Config::lan());
    set_fault(&members[0].1, true);
    world.run_for(secs(30));
    set_fault(&members[0].1, false);
    world.run_until(secs(120), || members.iter().all(|it| it.0.live_count() == 4));
}
