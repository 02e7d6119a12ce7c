//! A member in an event loop written by hand: one UDP socket and `mio`, no async runtime.
//!
//! ```text
//! cargo run -p swim-protocol --example event_loop -F alloc -- 127.0.0.1:7001
//! cargo run -p swim-protocol --example event_loop -F alloc -- 127.0.0.1:7002 127.0.0.1:7001
//! ```
//!
//! The first one starts a cluster, and the second one joins it. A seed can also be a `swim agent`.
//! `SWIM_NAME` sets the name of the member, and `SWIM_KEY_FILE` names the key file of the cluster.
//! Type `leave` to leave the cluster. Ctrl-C is a crash, which the other members detect.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, fs, thread};

use mio::net::UdpSocket;
use mio::{Events, Interest, Poll, Token, Waker};
use swim_protocol::storage::Growable;
use swim_protocol::{
    Config, EncryptionMode, Event, ICMP_CAPABILITY, Identity, KeyRing, Node, NodeId, Nonces,
    QUOTE_LEN_MAX, TagsBuf,
};

use system::now;

/// Datagrams and errors that are read before timers are handled, also if more wait.
const INPUTS_IN_A_ROW_MAX: u32 = 1_000;

const SOCKET: Token = Token(0);
const LEAVE: Token = Token(1);

/// A node and its socket.
struct Driver {
    node: Node<SocketAddr, Growable>,
    socket: UdpSocket,
    buffer: Vec<u8>,
    has_left: bool,
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let address = arguments.next().ok_or("usage: event_loop <address> [<seed address> ...]")?;
    let mut socket = UdpSocket::bind(address.parse()?)?;
    let mut node = new_node(&socket)?;
    for seed in arguments {
        node.join(seed.parse()?, now())?;
    }

    let mut poll = Poll::new()?;
    poll.registry().register(&mut socket, SOCKET, Interest::READABLE)?;
    wake_on_leave(Waker::new(poll.registry(), LEAVE)?);
    let mut ready = Events::with_capacity(2);
    let mut driver = Driver { node, socket, buffer: vec![0; 1 << 16], has_left: false };
    loop {
        // Answers that wait in the socket are read first, so that no timer fires in spite of them.
        let is_drained = driver.read_all();
        // If no timer is due, this does nothing.
        driver.node.handle_timeout(now());
        driver.write_all();
        if driver.has_left {
            return Ok(());
        }
        // `mio` does not report a socket again before it was read to the end.
        let until_due = driver.node.poll_timeout().map(|due| due.since(now()));
        let wait = if is_drained { until_due } else { Some(Duration::ZERO) };
        if let Err(error) = poll.poll(&mut ready, wait)
            && error.kind() != ErrorKind::Interrupted
        {
            return Err(error.into());
        }
        if ready.iter().any(|event| event.token() == LEAVE) {
            driver.node.leave(now());
        }
    }
}

fn new_node(socket: &UdpSocket) -> Result<Node<SocketAddr, Growable>, Box<dyn Error>> {
    let address = socket.local_addr()?;
    let name = env::var("SWIM_NAME").unwrap_or_else(|_| address.to_string());
    let tags = TagsBuf::<512>::new(&name)?.with("loop", "mio")?;
    // Other members ask this one to confirm that a process has ended only if it can.
    let reads_icmp = system::enable_icmp_errors(socket);
    let identity = Identity {
        metadata: tags.as_bytes(),
        capabilities: if reads_icmp { ICMP_CAPABILITY } else { 0 },
        ..Identity::new(NodeId::from_name(&name), address)
    };
    let config = Config { host_pings: reads_icmp, ..Config::lan() };
    let secret = u128::from(getrandom::u64()?) << 64 | u128::from(getrandom::u64()?);
    let mut node = Node::new(identity, config, Growable::default(), secret, now())?;
    if let Some(path) = env::var_os("SWIM_KEY_FILE") {
        let keys = KeyRing::from_text(&fs::read_to_string(path)?)?;
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().try_into()?;
        let nonces = Nonces { salt: getrandom::u64()?, seconds };
        node.set_keys(keys, EncryptionMode::Require, nonces, now())?;
    }
    Ok(node)
}

/// A thread reads standard input, because reading waits for the user.
fn wake_on_leave(waker: Waker) {
    thread::spawn(move || {
        if io::stdin().lines().map_while(Result::ok).any(|line| line.trim() == "leave") {
            waker.wake().expect("the loop is woken");
        }
        // A waker that is dropped may take its event with it.
        loop {
            thread::park();
        }
    });
}

impl Driver {
    /// Gives the node what waits in the socket. Returns false if more may wait.
    fn read_all(&mut self) -> bool {
        for _ in 0..INPUTS_IN_A_ROW_MAX {
            if !self.read_icmp_error() && !self.read_datagram() {
                return true;
            }
            self.write_all();
        }
        false
    }

    /// Returns false if no error waits.
    fn read_icmp_error(&mut self) -> bool {
        let mut quote = [0; QUOTE_LEN_MAX];
        let Ok(error) = system::next_icmp_error(&self.socket, &mut quote) else { return false };
        if let Some((len, to)) = error {
            self.node.handle_quoted_port_unreachable(to, &quote[..len], now());
        }
        true
    }

    /// Returns false if no datagram waits.
    fn read_datagram(&mut self) -> bool {
        match self.socket.recv_from(&mut self.buffer) {
            Ok((len, from)) => {
                if let Err(why) = self.node.handle_datagram(from, &mut self.buffer[..len], now()) {
                    eprintln!("packet from {from} rejected: {why}");
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            // The system reports the ICMP error of an earlier datagram here. The socket works on.
            Err(_) => {}
        }
        true
    }

    /// After every input: sends all packets, then prints all events.
    fn write_all(&mut self) {
        while let Some(transmit) = self.node.poll_transmit(now(), &mut self.buffer) {
            let packet = &self.buffer[..transmit.len];
            // The first call may only report the ICMP error of an earlier datagram. If the second
            // one fails too, the datagram counts as lost, which the node tolerates.
            if self.socket.send_to(packet, transmit.to).is_err() {
                let _ = self.socket.send_to(packet, transmit.to);
            }
        }
        while let Some(event) = self.node.poll_event() {
            let name = event.member().and_then(|id| self.node.member(id)?.name());
            println!("{}", event.describe(name.unwrap_or("?")));
            self.has_left |= event == Event::LeftCluster;
        }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::io::{self, IoSliceMut};
    use std::net::{IpAddr, SocketAddr};
    use std::os::fd::AsRawFd;
    use std::time::Duration;

    use mio::net::UdpSocket;
    use nix::libc::ECONNREFUSED;
    use nix::sys::socket::{
        ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
    };
    use nix::time::{ClockId, clock_gettime};
    use swim_protocol::Instant;

    /// Use a clock that goes on while the machine is suspended: `CLOCK_BOOTTIME`. On Linux,
    /// `std::time::Instant` stops, so the node would not notice that its table is outdated.
    pub fn now() -> Instant {
        let since_boot = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock");
        Instant::ZERO.after(Duration::from(since_boot))
    }

    /// `IP_RECVERR`: Linux then puts ICMP errors into the error queue of the socket.
    pub fn enable_icmp_errors(socket: &UdpSocket) -> bool {
        match socket.local_addr() {
            Ok(SocketAddr::V6(_)) => setsockopt(socket, sockopt::Ipv6RecvErr, &true).is_ok(),
            _ => setsockopt(socket, sockopt::Ipv4RecvErr, &true).is_ok(),
        }
    }

    /// Takes one error from the queue, or fails if it is empty. For "port unreachable", returns the
    /// length of the beginning of the datagram in `quote`, and its destination.
    pub fn next_icmp_error(
        socket: &UdpSocket,
        quote: &mut [u8],
    ) -> io::Result<Option<(usize, SocketAddr)>> {
        let mut quote = [IoSliceMut::new(quote)];
        let mut control = vec![0; 128];
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut quote,
            Some(&mut control),
            MsgFlags::MSG_ERRQUEUE,
        )?;
        let Some(to) = message.address.as_ref().and_then(socket_address) else { return Ok(None) };
        let (error, sender) = match message.cmsgs()?.next() {
            Some(ControlMessageOwned::Ipv4RecvErr(error, Some(sender))) => {
                (error, IpAddr::from(sender.sin_addr.s_addr.to_ne_bytes()))
            }
            Some(ControlMessageOwned::Ipv6RecvErr(error, Some(sender))) => {
                (error, IpAddr::from(sender.sin6_addr.s6_addr))
            }
            _ => return Ok(None),
        };
        // Only the host itself counts: a router may send the same error for a host that is down.
        let is_port_unreachable = error.ee_errno == ECONNREFUSED as u32 && sender == to.ip();
        Ok(is_port_unreachable.then_some((message.bytes, to)))
    }

    fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
        let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
    }
}

/// Other systems do not say which datagram an ICMP error is about.
#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::net::SocketAddr;
    use std::sync::LazyLock;

    use mio::net::UdpSocket;
    use swim_protocol::Instant;

    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

    /// If the machine can be suspended, use a clock that goes on meanwhile. On macOS that is
    /// `CLOCK_MONOTONIC`, not this one.
    pub fn now() -> Instant {
        Instant::ZERO.after(START.elapsed())
    }

    pub fn enable_icmp_errors(_socket: &UdpSocket) -> bool {
        false
    }

    pub fn next_icmp_error(
        _socket: &UdpSocket,
        _quote: &mut [u8],
    ) -> io::Result<Option<(usize, SocketAddr)>> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}
