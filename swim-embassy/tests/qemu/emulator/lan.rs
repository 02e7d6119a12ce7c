//! The test network: a switch with a board on each port, and a router to the servers on loopback.
//!
//! Every board has an address in 127.0.0.0/8, and the switch binds a UDP socket to that address on
//! its behalf, so servers and boards know each other by the same addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::frame::{self, Content, MAX_FRAME_LEN, Mac};
use super::gaps::Gaps;

/// How often threads check whether they should stop.
const TICK: Duration = Duration::from_millis(50);

/// A running network, which stops on drop.
pub struct Lan {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// A switch port that a board is plugged into.
pub struct Port {
    pub address: SocketAddrV4,
    pub mac: Mac,
    /// The socket to QEMU, which carries one frame per datagram.
    frames: UnixDatagram,
    qemu: PathBuf,
    switch: PathBuf,
    /// The socket that represents the board to the servers.
    datagrams: UdpSocket,
}

struct Shared {
    ports: Vec<Port>,
    state: Mutex<State>,
    stop: AtomicBool,
}

struct State {
    random: fastrand::Rng,
    /// Frame loss, per thousand frames.
    loss: u32,
    /// The port on which each MAC address was last seen.
    mac_table: BTreeMap<Mac, usize>,
    servers: BTreeSet<Ipv4Addr>,
    /// Partitioned pairs of hosts, with the smaller address first.
    partitions: BTreeSet<(Ipv4Addr, Ipv4Addr)>,
    gaps: Gaps,
}

impl Lan {
    /// Starts a network for `boards` and `servers`, with its Unix sockets in `directory`.
    ///
    /// # Errors
    ///
    /// Returns an error if one of the addresses is unavailable.
    pub fn start(
        directory: &Path,
        boards: &[SocketAddrV4],
        servers: &[SocketAddrV4],
        seed: u64,
    ) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let numbered = (0..).zip(boards);
        let ports = numbered.map(|(number, board)| Port::open(directory, number, *board));
        let state = State {
            random: fastrand::Rng::with_seed(seed),
            loss: 0,
            mac_table: BTreeMap::new(),
            servers: servers.iter().map(|server| *server.ip()).collect(),
            partitions: BTreeSet::new(),
            gaps: Gaps::default(),
        };
        let shared = Arc::new(Shared {
            ports: ports.collect::<io::Result<_>>()?,
            state: Mutex::new(state),
            stop: AtomicBool::new(false),
        });
        let threads = (0..boards.len()).flat_map(|port| {
            let (switch, router) = (Arc::clone(&shared), Arc::clone(&shared));
            [thread::spawn(move || switch.serve(port)), thread::spawn(move || router.route(port))]
        });
        let mut threads: Vec<_> = threads.collect();
        let monitor = Arc::clone(&shared);
        threads.push(thread::spawn(move || monitor.notice_pauses()));
        Ok(Self { shared, threads })
    }

    pub fn ports(&self) -> &[Port] {
        &self.shared.ports
    }

    /// Starts dropping `loss` out of every thousand frames.
    pub fn set_loss(&self, loss: u32) {
        self.shared.state().loss = loss;
    }

    /// Partitions two hosts from each other. Servers can always reach each other.
    pub fn partition(&self, one: Ipv4Addr, other: Ipv4Addr) {
        self.shared.state().partitions.insert(pair(one, other));
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        self.shared.state().partitions.clear();
    }

    /// Simulates a crash of a server's host, so that nothing responds at its address.
    pub fn unplug(&self, server: Ipv4Addr) {
        self.shared.state().servers.remove(&server);
    }

    /// Starts measuring how long each board goes without sending to any address in `live`.
    pub fn watch_gaps(&self, live: &[Ipv4Addr]) {
        self.shared.state().gaps = Gaps::begin(live);
    }

    /// Returns the gaps measured so far.
    pub fn gaps(&self) -> Gaps {
        self.shared.state().gaps.clone()
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A thread that panicked has already printed the reason.
            let _ = thread.join();
        }
    }
}

impl Port {
    fn open(directory: &Path, number: u8, board: SocketAddrV4) -> io::Result<Self> {
        let path = |side: &str| directory.join(format!("{side}-{number}"));
        let (qemu, switch) = (path("qemu"), path("switch"));
        let frames = UnixDatagram::bind(&switch)?;
        let datagrams = UdpSocket::bind(board)?;
        frames.set_read_timeout(Some(TICK))?;
        // A stalled board must not block the switch for the others.
        frames.set_write_timeout(Some(TICK))?;
        datagrams.set_read_timeout(Some(TICK))?;
        let mac = frame::mac(*board.ip());
        Ok(Self { address: board, mac, frames, qemu, switch, datagrams })
    }

    fn ip(&self) -> Ipv4Addr {
        *self.address.ip()
    }

    /// Returns the QEMU argument that plugs a board into this port.
    pub fn netdev(&self, id: &str) -> String {
        let (local, remote) = (self.qemu.display(), self.switch.display());
        format!(
            "dgram,id={id},local.type=unix,local.path={local},\
             remote.type=unix,remote.path={remote}"
        )
    }

    fn send(&self, frame: &[u8]) {
        // No board is connected yet, or it was removed.
        let _ = self.frames.send_to(frame, &self.qemu);
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Forwards the frames from the board at `port` to other boards or to servers.
    fn serve(&self, port: usize) {
        let mut buffer = [0; MAX_FRAME_LEN];
        while !self.stop.load(Ordering::Relaxed) {
            let Ok(len) = self.ports[port].frames.recv(&mut buffer) else { continue };
            self.switch(port, &buffer[..len]);
        }
    }

    fn switch(&self, port: usize, frame: &[u8]) {
        let Some((source, destination)) = frame::addresses(frame) else { return };
        let content = frame::content(frame);
        self.state().mac_table.insert(source, port);
        if let Some(Content::Datagram { to, .. }) = content {
            self.state().gaps.sent(self.ports[port].ip(), *to.ip());
        }
        match content {
            Some(Content::Datagram { to, payload, .. }) if self.is_server(to.ip()) => {
                if self.passes(self.ports[port].ip(), *to.ip()) {
                    // Sending to a killed server fails, but the board is not told.
                    let _ = self.ports[port].datagrams.send_to(payload, to);
                }
            }
            Some(Content::WhoHas { asked, .. }) if self.is_server(&asked) => {
                let asker = &self.ports[port];
                if self.passes(asker.ip(), asked) {
                    asker.send(&frame::arp_reply((asked, frame::mac(asked)), (asker.ip(), source)));
                }
            }
            _ => self.forward(port, destination, frame),
        }
    }

    /// Forwards a frame to the port where its destination was last seen, or else to all ports.
    fn forward(&self, from: usize, destination: Mac, frame: &[u8]) {
        let known = self.state().mac_table.get(&destination).copied();
        let all = 0..self.ports.len();
        for to in all.filter(|&to| to != from && known.is_none_or(|known| to == known)) {
            if self.passes(self.ports[from].ip(), self.ports[to].ip()) {
                self.ports[to].send(frame);
            }
        }
    }

    /// Delivers the datagrams that servers send to the board at `port`.
    fn route(&self, port: usize) {
        let port = &self.ports[port];
        let board = (port.address, port.mac);
        let mut buffer = [0; MAX_FRAME_LEN];
        while !self.stop.load(Ordering::Relaxed) {
            let Ok((len, SocketAddr::V4(from))) = port.datagrams.recv_from(&mut buffer) else {
                continue;
            };
            if self.is_server(from.ip()) && self.passes(*from.ip(), port.ip()) {
                port.send(&frame::datagram(from, board, &buffer[..len]));
            }
        }
    }

    /// Records stalls of this process, so that they are not blamed on the boards.
    fn notice_pauses(&self) {
        while !self.stop.load(Ordering::Relaxed) {
            let before = Instant::now();
            thread::sleep(TICK);
            self.state().gaps.paused(before.elapsed().saturating_sub(TICK));
        }
    }

    fn is_server(&self, ip: &Ipv4Addr) -> bool {
        self.state().servers.contains(ip)
    }

    fn passes(&self, from: Ipv4Addr, to: Ipv4Addr) -> bool {
        let mut state = self.state();
        let lost = state.random.u32(0..1_000) < state.loss;
        !lost && !state.partitions.contains(&pair(from, to))
    }
}

fn pair(one: Ipv4Addr, other: Ipv4Addr) -> (Ipv4Addr, Ipv4Addr) {
    (one.min(other), one.max(other))
}
