//! The benchmark adapter for foca 2, with the postcard codec, addresses as identities, and no
//! custom broadcasts.

use std::hint::black_box;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use foca::{
    Codec, Config, Header, Member, Message, NoCustomBroadcast, Notification, PostcardCodec,
    Runtime, State, Timer,
};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::{Datagram, LibraryAdapter, MAX_DATAGRAM_LEN, address, local_address};

/// The largest cluster for which foca runs the backlog benchmark. Filling its update queue takes
/// quadratic time, which is minutes for larger clusters.
const MAX_BACKLOG_MEMBERS: usize = 10_000;

pub struct FocaAdapter {
    foca: foca::Foca<SocketAddr, PostcardCodec, SmallRng, NoCustomBroadcast>,
    driver: RecordingRuntime,
}

/// A foca runtime that records the last packet sent and the timers scheduled.
#[derive(Default)]
struct RecordingRuntime {
    sent_to: Option<SocketAddr>,
    sent: Vec<u8>,
    probe: Option<Timer<SocketAddr>>,
    indirect_probe: Option<Timer<SocketAddr>>,
    gossip: Option<Timer<SocketAddr>>,
}

impl FocaAdapter {
    pub fn new(members: usize) -> Self {
        let size = u32::try_from(members).ok().and_then(NonZeroU32::new).expect("some members");
        let rng = SmallRng::seed_from_u64(1);
        let mut foca = foca::Foca::new(local_address(), Config::new_lan(size), rng, PostcardCodec);
        let mut driver = RecordingRuntime::default();
        let all = (0..members).map(|member| Member::alive(address(member)));
        foca.apply_many(all, false, &mut driver).expect("members");
        assert_eq!(foca.iter_members().count(), members);
        Self { foca, driver }
    }

    fn fire_timer(&mut self, timer: Option<Timer<SocketAddr>>) {
        self.foca.handle_timer(timer.expect("a timer"), &mut self.driver).expect("in order");
    }
}

impl LibraryAdapter for FocaAdapter {
    fn max_members_for_backlog_case(&self) -> usize {
        MAX_BACKLOG_MEMBERS
    }

    fn build_ping_from(&self, member: usize, updates: &[(usize, u16)]) -> Datagram {
        encode_datagram(address(member), Message::Ping(7), updates)
    }

    fn handle_datagram(&mut self, datagram: &Datagram) {
        self.foca.handle_data(&datagram.bytes, &mut self.driver).expect("a packet");
    }

    fn gossip_tick(&mut self) {
        let timer = self.driver.gossip.take();
        self.fire_timer(timer);
    }

    // foca has no clock. The caller passes in each timer when it is due.
    fn advance_to_probe(&mut self) {}

    fn probe_tick(&mut self) {
        let timer = self.driver.probe.take();
        self.fire_timer(timer);
    }

    fn ack_probe(&mut self) {
        let header: Header<SocketAddr> =
            PostcardCodec.decode_header(&self.driver.sent[..]).expect("a header");
        let Message::Ping(number) = header.message else { panic!("not a ping: {header:?}") };
        let to = self.driver.sent_to.expect("a probe");
        self.handle_datagram(&encode_datagram(to, Message::Ack(number), &[]));
        let timer = self.driver.indirect_probe.take();
        self.fire_timer(timer);
    }

    fn last_packet_had_updates(&self) -> bool {
        self.foca.updates_backlog() > 0
    }
}

impl Runtime<SocketAddr> for &mut RecordingRuntime {
    fn notify(&mut self, notification: Notification<'_, SocketAddr>) {
        black_box(notification);
    }

    fn send_to(&mut self, to: SocketAddr, data: &[u8]) {
        self.sent_to = Some(to);
        self.sent.clear();
        self.sent.extend_from_slice(data);
    }

    fn submit_after(&mut self, timer: Timer<SocketAddr>, after: Duration) {
        black_box(after);
        match timer {
            Timer::ProbeRandomMember(_) => self.probe = Some(timer),
            Timer::SendIndirectProbe { .. } => self.indirect_probe = Some(timer),
            Timer::PeriodicGossip(_) => self.gossip = Some(timer),
            _ => {}
        }
    }
}

fn encode_datagram(
    from: SocketAddr,
    message: Message<SocketAddr>,
    updates: &[(usize, u16)],
) -> Datagram {
    let mut bytes = Vec::new();
    let header = Header { src: from, src_incarnation: 0, dst: local_address(), message };
    PostcardCodec.encode_header(&header, &mut bytes).expect("a header");
    let count = u16::try_from(updates.len()).expect("a packet");
    bytes.extend(count.to_be_bytes());
    for &(member, incarnation) in updates {
        let member = Member::new(address(member), incarnation, State::Alive);
        PostcardCodec.encode_member(&member, &mut bytes).expect("a member");
    }
    assert!(bytes.len() <= MAX_DATAGRAM_LEN, "too many updates");
    Datagram { from, bytes }
}
