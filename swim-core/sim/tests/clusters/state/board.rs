//! A board without a heap beside a server.

use core::time::Duration;

use swim_messages::{Board, Event, Layer, Messages, Settings};
use swim_protocol::storage::{Fixed, Growable};
use swim_protocol::{Config, Identity, Instant, Node, NodeId};
use swim_state::{Entry, Limits, Published, State, read};
use swim_test_node::TestNode;

type Server = (TestNode, State);
/// Room for the logs of 4 members with 200 bytes each, and 200 bytes of its own.
type Small = (Node<u16, Fixed<8, 16>>, Messages<Board<4, 200, 200>>);

/// The addresses.
const SERVER: u16 = 1;
const BOARD: u16 = 2;

struct Room {
    now: Instant,
    server: Server,
    board: Small,
    /// What the board has read.
    read: Vec<(String, Option<Vec<u8>>)>,
    missed: usize,
}

fn identity(address: u16) -> Identity<'static, u16> {
    let capabilities = Layer::State.capability();
    Identity { capabilities, ..Identity::new(NodeId::new(address.into()), address) }
}

impl Room {
    fn new() -> Self {
        let now = Instant::from_secs(9);
        let node = Node::new(identity(SERVER), Config::lan(), Growable::new(9, 16), 1, now);
        let node = node.unwrap();
        let run = (node.id(), node.local().generation);
        let server = (node, State::new(Limits::default(), run, 3, now));
        let mut node = Node::new(identity(BOARD), Config::lan(), Fixed::new(), 2, now).unwrap();
        node.join(SERVER, now).unwrap();
        let run = (node.id(), node.local().generation);
        let settings = Settings { layer: Layer::State, ..Settings::board() };
        let board = (node, Messages::new(settings, Board, run, 4, now));
        Self { now, server, board, read: Vec::new(), missed: 0 }
    }

    fn pass(&mut self, secs: u64) {
        let end = self.now.after(Duration::from_secs(secs));
        while self.now < end {
            self.now = self.now.after(Duration::from_millis(10));
            self.server.0.handle_timeout(self.now);
            self.server.1.handle_timeout(&self.server.0, self.now);
            self.board.0.handle_timeout(self.now);
            self.board.1.handle_timeout(&self.board.0, self.now);
            while self.exchange() {}
        }
    }

    /// Passes on a packet of each member. Returns false if there was none.
    fn exchange(&mut self) -> bool {
        let (mut buffer, now) = ([0; 1_400], self.now);
        let (node, state) = &mut self.server;
        let sent = node.poll_transmit(now, &mut buffer).or_else(|| {
            state.poll_transmit(now, |to, fill| node.write_to(to, now, &mut buffer, fill))
        });
        if let Some(sent) = sent {
            let (node, messages) = &mut self.board;
            if let Ok(received) = node.handle_datagram(SERVER, &mut buffer[..sent.len], now) {
                messages.handle(node, &received, now);
            }
        }
        let (node, messages) = &mut self.board;
        while let Some(event) = messages.poll_event() {
            match event {
                Event::Record { bytes, .. } => self.read.extend(
                    read(bytes)
                        .map(|entry| (entry.key.to_owned(), entry.value.map(<[u8]>::to_vec))),
                ),
                _ => self.missed += 1,
            }
        }
        let answered = node.poll_transmit(now, &mut buffer).or_else(|| {
            messages.poll_transmit(now, |to, fill| node.write_to(to, now, &mut buffer, fill))
        });
        if let Some(answered) = answered {
            let (node, state) = &mut self.server;
            if let Ok(received) = node.handle_datagram(BOARD, &mut buffer[..answered.len], now) {
                state.handle(node, &received, now);
            }
        }
        sent.is_some() || answered.is_some()
    }

    fn publish(&mut self, published: &mut Published, entries: &[(&str, &[u8])]) {
        let entries = entries.iter().map(|&(key, value)| Entry { key, value: Some(value) });
        let messages = &mut self.board.1;
        published.replace(messages, entries, &mut [0; 80], self.now).unwrap();
    }

    /// What the server has of the board.
    fn of_board(&self) -> Vec<(&str, &[u8])> {
        let entries = self.server.1.entries(NodeId::new(BOARD.into()), "");
        entries.map(|(key, value)| (&**key, &**value)).collect()
    }
}

#[test]
fn a_server_has_the_latest_entries_of_a_board() {
    let (mut room, mut published) = (Room::new(), Published::default());
    room.publish(&mut published, &[("temperature", b"21"), ("battery", b"97")]);
    room.pass(5);
    assert_eq!(room.of_board(), [("battery", &b"97"[..]), ("temperature", b"21")]);
    // Many more than the board has room for.
    for temperature in 0..100 {
        room.publish(&mut published, &[("temperature", &[temperature])]);
        room.pass(1);
        assert_eq!(room.of_board(), [("temperature", &[temperature][..])]);
    }
}

#[test]
fn a_board_reads_the_entries_that_fit_and_reports_others_once() {
    let mut room = Room::new();
    let entry = |key, value| [Entry { key, value: Some(value) }];
    room.server.1.update(&entry("leader", b"db-1"), room.now).unwrap();
    room.pass(5);
    assert_eq!(room.read, [("leader".to_owned(), Some(b"db-1".to_vec()))]);
    room.server.1.update(&entry("plan", &[7; 300]), room.now).unwrap();
    room.pass(300);
    assert_eq!((room.read.len(), room.missed), (1, 1));
}
