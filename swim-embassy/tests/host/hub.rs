//! The simulated Ethernet between the boards: a hub that drops, delays and truncates frames.

use std::collections::BTreeMap;

use embassy_net_driver_channel::Runner;
use embassy_net_driver_channel::driver::{HardwareAddress, LinkState};

use crate::clock;

pub const MTU: usize = 1514;
/// The combined header length of Ethernet, IPv4 without options, and UDP.
const HEADERS_LEN: usize = 42;

/// The minimum delay of a frame and its maximum jitter, in microseconds.
const MIN_DELAY: u64 = 100;
const DELAY_JITTER: u64 = 400;

/// Decides what a port receives of a frame. It is called with the sender, the receiver (which may
/// be the sender) and the frame, and returns frames with additional delays in microseconds.
pub type Medium = Box<dyn FnMut(u8, u8, &[u8]) -> Vec<(u64, Vec<u8>)>>;

pub struct Hub {
    /// Replaces the default behavior, which repeats every frame on all other ports.
    pub medium: Option<Medium>,
    ports: Vec<Port>,
    /// Frames in flight, keyed by arrival time and send order, with the receiving port and the
    /// bytes.
    in_flight: BTreeMap<(u64, u64), (usize, Vec<u8>)>,
    random: fastrand::Rng,
    frames: u64,
    /// Frames lost, in percent.
    pub loss: u64,
    /// Frames that arrive truncated, in percent.
    pub truncated_frames: u64,
    pub frames_cut: u64,
    /// Well-formed UDP datagrams that arrive with a truncated payload, in percent.
    pub truncated_payloads: u64,
    /// An FNV-1a hash of all sent frames and their times.
    pub trace: u64,
    /// Time, sender and receiver of each UDP datagram.
    pub datagrams: Vec<Datagram>,
}

struct Port {
    board: u8,
    driver: Runner<'static, MTU>,
    is_open: bool,
    is_link_up: bool,
    /// How many microseconds the driver needs to transmit a frame of a given length.
    transmit_time: Option<fn(u64) -> u64>,
    busy_until: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Datagram {
    pub at: u64,
    pub from: u8,
    pub to: u8,
}

impl Hub {
    pub fn new(seed: u64) -> Self {
        Self {
            medium: None,
            ports: Vec::new(),
            in_flight: BTreeMap::new(),
            random: fastrand::Rng::with_seed(seed),
            frames: 0,
            loss: 0,
            truncated_frames: 0,
            frames_cut: 0,
            truncated_payloads: 0,
            trace: 0xcbf2_9ce4_8422_2325,
            datagrams: Vec::new(),
        }
    }

    pub fn plug(&mut self, board: u8, driver: Runner<'static, MTU>) {
        self.ports.push(Port {
            board,
            driver,
            is_open: true,
            is_link_up: true,
            transmit_time: None,
            busy_until: None,
        });
    }

    pub fn set_transmit_time(&mut self, board: u8, micros: fn(u64) -> u64) {
        self.port(board).transmit_time = Some(micros);
    }

    pub fn set_mac(&mut self, board: u8, mac: [u8; 6]) {
        self.port(board).driver.set_hardware_address(HardwareAddress::Ethernet(mac));
    }

    /// Delivers a frame to a board after `delay` microseconds.
    pub fn inject(&mut self, board: u8, delay: u64, frame: Vec<u8>) {
        let to = self.ports.iter().rposition(|port| port.board == board).unwrap();
        self.frames += 1;
        self.in_flight.insert((clock::now() + delay, self.frames), (to, frame));
    }

    /// Disconnects this board's port.
    pub fn unplug(&mut self, board: u8) {
        self.port(board).is_open = false;
    }

    /// Sets the link state that the board's driver reports.
    pub fn set_link(&mut self, board: u8, is_up: bool) {
        let state = if is_up { LinkState::Up } else { LinkState::Down };
        let port = self.port(board);
        port.driver.set_link_state(state);
        port.is_link_up = is_up;
    }

    fn port(&mut self, board: u8) -> &mut Port {
        self.ports.iter_mut().rfind(|port| port.board == board).unwrap()
    }

    /// Collects the frames that the boards have sent.
    pub fn collect(&mut self) {
        for number in 0..self.ports.len() {
            while let Some(frame) = self.ports[number].driver.try_tx_buf() {
                let frame = frame.to_vec();
                let port = &mut self.ports[number];
                if let Some(time) = port.transmit_time {
                    let end = clock::now() + time(frame.len() as u64);
                    if *port.busy_until.get_or_insert(end) > clock::now() {
                        break;
                    }
                    port.busy_until = None;
                }
                port.driver.tx_done();
                if self.ports[number].is_open {
                    self.broadcast(number, &frame);
                }
            }
        }
    }

    fn broadcast(&mut self, from: usize, frame: &[u8]) {
        self.note(self.ports[from].board, frame);
        if let Some(mut medium) = self.medium.take() {
            for to in 0..self.ports.len() {
                let (from, to) = (self.ports[from].board, self.ports[to].board);
                for (delay, frame) in medium(from, to, frame) {
                    let delay = delay + MIN_DELAY + self.random.u64(..DELAY_JITTER);
                    self.inject(to, delay, frame);
                }
            }
            self.medium = Some(medium);
            return;
        }
        for to in (0..self.ports.len()).filter(|&to| to != from) {
            let at = clock::now() + MIN_DELAY + self.random.u64(..DELAY_JITTER);
            if self.random.u64(..100) < self.loss {
                continue;
            }
            let mut frame = frame.to_vec();
            if self.random.u64(..100) < self.truncated_frames {
                frame.truncate(self.random.usize(..frame.len()));
                self.frames_cut += 1;
            }
            if is_datagram(&frame) && self.random.u64(..100) < self.truncated_payloads {
                let payload = frame.len() - HEADERS_LEN;
                shorten(&mut frame, self.random.usize(..payload));
            }
            self.frames += 1;
            self.in_flight.insert((at, self.frames), (to, frame));
        }
    }

    fn note(&mut self, from: u8, frame: &[u8]) {
        let at = clock::now();
        for byte in at.to_le_bytes().iter().chain(frame) {
            self.trace = (self.trace ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        // Boards are identified by the last byte of their MAC address.
        if is_datagram(frame) {
            self.datagrams.push(Datagram { at, from, to: frame[5] });
        }
    }

    /// When the next frame arrives.
    pub fn next_arrival(&self) -> Option<u64> {
        let transmitted = self.ports.iter().filter_map(|port| port.busy_until);
        transmitted.chain(self.in_flight.keys().next().map(|&(at, _)| at)).min()
    }

    /// Delivers the frames that have arrived. A board that does not read them loses frames once its
    /// driver's queue is full.
    pub fn deliver(&mut self) {
        self.collect();
        while let Some(entry) = self.in_flight.first_entry() {
            if entry.key().0 > clock::now() {
                return;
            }
            let (to, frame) = entry.remove();
            let port = &mut self.ports[to];
            if !port.is_open || !port.is_link_up {
                continue;
            }
            if let Some(buffer) = port.driver.try_rx_buf() {
                buffer[..frame.len()].copy_from_slice(&frame);
                port.driver.rx_done(frame.len());
            }
        }
    }
}

/// Returns `true` if the frame is a UDP datagram in an IPv4 packet with a 20-byte header.
pub fn is_datagram(frame: &[u8]) -> bool {
    frame.len() > HEADERS_LEN && frame[12..15] == [0x08, 0x00, 0x45] && frame[23] == 17
}

/// Truncates a datagram's payload to `len` bytes and updates its headers to match.
fn shorten(frame: &mut Vec<u8>, len: usize) {
    frame.truncate(HEADERS_LEN + len);
    frame[16..18].copy_from_slice(&(28 + len as u16).to_be_bytes());
    frame[38..40].copy_from_slice(&(8 + len as u16).to_be_bytes());
    // Clear the checksum, which is optional for UDP over IPv4.
    frame[40..42].fill(0);
    frame[24..26].fill(0);
    let words = frame[14..34].chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
    let sum: u32 = words.sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    frame[24..26].copy_from_slice(&(!folded as u16).to_be_bytes());
}
