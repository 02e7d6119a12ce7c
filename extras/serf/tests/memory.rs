//! Measures the memory cost of a single TCP request. This is a separate test binary, because all
//! tests in a binary share the allocator.

use std::collections::BTreeMap;

use peak_alloc::PeakAlloc;
use swim_protocol::Instant;
use swim_serf::{Serf, Settings, StreamAction};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// A request can be 8 MiB long, and the response can hold another copy of the part that was stored.
const REQUEST_LEN: usize = 8 << 20;
/// A request with more values than this is rejected.
const MAX_VALUES: usize = 1_000_000;
/// The msgpack markers for arrays and maps with 32-bit lengths.
const ARRAY: u8 = 0xdd;
const MAP: u8 = 0xdf;
/// The allowed memory use in bytes, not counting the request itself.
const MAX_MEMORY: usize = 24 << 20;
const NOW: Instant = Instant::from_secs(1);

fn text(text: &str) -> Vec<u8> {
    [&[0xd9, text.len() as u8], text.as_bytes()].concat()
}

fn long(format: u8, len: usize) -> Vec<u8> {
    [&[format], &(len as u32).to_be_bytes()[..]].concat()
}

/// Builds a push/pull message from a node list and the Serf state.
fn table(count: usize, nodes: &[u8], state: &[u8]) -> Vec<u8> {
    let head = [vec![6, 0x83], text("Join"), vec![0xc2], text("Nodes"), long(0xce, count)];
    let state_len = [text("UserStateLen"), long(0xce, state.len())].concat();
    [&head.concat(), &state_len, nodes, state].concat()
}

/// Builds a Serf state in which `key` has `value`.
fn state(key: &str, value: &[u8]) -> Vec<u8> {
    let clocks = ["LTime", "EventLTime", "QueryLTime"].map(|key| [text(key), vec![1]].concat());
    [&[2, 0x84], &clocks.concat()[..], &text(key), value].concat()
}

/// An array or a map with a million values, or with as many as fit into a request.
fn many(format: u8, item: impl Fn(usize) -> Vec<u8>) -> Vec<u8> {
    let (capacity, max_count) =
        (REQUEST_LEN - 300, if format == MAP { MAX_VALUES / 2 } else { MAX_VALUES });
    let (mut items, mut count) = (Vec::with_capacity(capacity), 0);
    loop {
        let next = item(count);
        if items.len() + next.len() > capacity || count == max_count {
            return [long(format, count), items].concat();
        }
        items.extend(next);
        count += 1;
    }
}

/// Members with as many tags as fit into their metadata.
fn members() -> Vec<u8> {
    let tags: Vec<_> = (0..=126).flat_map(|key| [0xa1, key, 0xa0]).collect();
    let meta = [&[0xff, 0xde, 0, 127], &tags[..]].concat();
    let node = |number: usize| {
        let meta = [&[0xda], &(meta.len() as u16).to_be_bytes()[..], &meta].concat();
        let fields = [
            (text("Addr"), vec![0xa4, 127, 0, 0, 9]),
            (text("Port"), vec![9]),
            (text("Incarnation"), vec![1]),
            (text("Meta"), meta),
            (text("Name"), text(&format!("x{number}"))),
            (text("State"), vec![0]),
            (text("Vsn"), vec![0xa6, 1, 5, 2, 2, 5, 5]),
        ];
        let fields: Vec<_> = fields.into_iter().flat_map(|(key, value)| [key, value]).collect();
        [vec![0x87], fields.concat()].concat()
    };
    let nodes: Vec<_> = (0..10_000).flat_map(node).collect();
    table(10_000, &nodes, &state("Events", &[0x90]))
}

#[test]
fn a_request_takes_memory_in_proportion_to_its_length() {
    let slot = |events: Vec<u8>| {
        let slot = [vec![0x91, 0x82], text("LTime"), vec![1], text("Events"), events];
        table(0, &[], &state("Events", &slot.concat()))
    };
    let name = |number: usize| text(&format!("{number}"));
    let requests = BTreeMap::from([
        ("empty events", slot(many(ARRAY, |_| vec![0x80]))),
        ("a long event", {
            let event = [vec![0x82], text("Name"), text("x"), text("Payload")].concat();
            let payload = vec![0; REQUEST_LEN - 400];
            slot([&[0x91], &event[..], &long(0xdb, payload.len()), &payload].concat())
        }),
        ("members that left", table(0, &[], &state("LeftMembers", &many(ARRAY, name)))),
        ("intents", {
            let intent = |number| [name(number), vec![2]].concat();
            table(0, &[], &state("StatusLTimes", &many(MAP, intent)))
        }),
        ("members with many tags", members()),
    ]);
    for (what, request) in requests {
        assert!(request.len() <= REQUEST_LEN, "{what}: {}", request.len());
        let settings = Settings::new("s0", ([127, 0, 0, 1], 7_946).into());
        let mut serf = Serf::new(settings, 1, NOW).unwrap();
        let mut request = request.into();
        let before = MEMORY.current_usage();
        MEMORY.reset_peak_usage();
        let action = serf.handle_request(&mut request, NOW);
        assert!(matches!(action, StreamAction::Write(_)), "{what}: {action:?}");
        let members: Vec<_> = serf.members().collect();
        let events = std::iter::from_fn(|| serf.poll_event()).count();
        let (peak, kept) = (MEMORY.peak_usage() - before, MEMORY.current_usage() - before);
        println!("{what}: {} members, {events} events, {peak} bytes, {kept} kept", members.len());
        assert!(peak < MAX_MEMORY, "{what}: {peak} bytes");
    }
}
