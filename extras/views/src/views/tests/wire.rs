//! The encoding of frames, as `WIRE.md` specifies it.

use super::*;
use crate::frame::MAX_SEATS_LEN;
use crate::limits::MAX_CANDIDACIES;
use crate::membership_view::{MAX_ROLE_LEN, MAX_VOTERS};

/// Encryption, the longest header, and the length and kind of the frame.
const MAX_PACKET_OVERHEAD: usize = 64;

fn encoded(body: FrameBody) -> Vec<u8> {
    let frame = Frame { lineage: u32::MAX, number: u64::MAX, body };
    postcard::to_vec(&frame).unwrap()
}

#[test]
fn the_examples_of_the_specification_are_right() {
    let seat = Seat { id: id(7), run: 9, ticket: 1, role: "job".into(), disk: None };
    let change = ViewChange {
        removed: vec![SeatRemoval { position: 2, is_released: true }],
        updated: vec![(0, None)],
        added: vec![seat],
        voters: vec![Voter { id: id(7), disk: 3, has_left: false }],
        are_former_leases_over: false,
    };
    for body in [
        FrameBody::Renew {
            timestamp: 1_000,
            run: 9,
            generation: 0,
            intent: MembershipIntent::Stay,
        },
        FrameBody::Grant { timestamp: 1_000, is_saved: true },
        FrameBody::Paxos(PaxosMessage::Accept((1, id(7)), change)),
    ] {
        let frame = Frame { lineage: 1, number: 5, body };
        let bytes = postcard::to_vec(&frame).unwrap();
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let example = format!("`{}`", hex.join(" "));
        assert!(include_str!("../../../WIRE.md").contains(&example), "{example}");
    }
    // The same value as in the test of `swim_tokio::MemberWatch::owner`.
    assert_eq!(
        swim_protocol::ownership::KeyHash::new(b"user/4711").score(id(1)),
        2_036_919_072_320_813_946
    );
}

#[test]
fn the_longest_frames_fit_into_the_shortest_datagram() {
    let (id, run) = (NodeId::new(u64::MAX), u32::MAX);
    let member = Seat { id, run, ticket: 0, role: ALL_MEMBERS.into(), disk: Some(u32::MAX) };
    let role = "x".repeat(MAX_ROLE_LEN);
    let candidate = Seat { id, run, ticket: u32::MAX, role: role.clone(), disk: None };
    for seat in [member, candidate] {
        assert!(postcard::to_vec(&seat).unwrap().len() <= seat.max_encoded_len());
    }
    let voters = vec![Voter { id, disk: u32::MAX, has_left: false }; MAX_VOTERS];
    let change = ViewChange { voters, ..ViewChange::default() };
    let promise = PaxosMessage::Promise((u32::MAX, id), Some(((u32::MAX, id), change)));
    // The count of removals can need a second byte.
    let longest_change = encoded(FrameBody::Paxos(promise)).len() + MAX_SEATS_LEN + 1;
    let candidacies = vec![(u32::MAX, role); MAX_CANDIDACIES];
    let request = CandidacyRequest { disk: Some(u32::MAX), candidacies, last_ticket: u32::MAX };
    for len in [longest_change, encoded(renew(MembershipIntent::Request(request))).len()] {
        assert!(len + MAX_PACKET_OVERHEAD <= MIN_DATAGRAM_LEN.into(), "{len}");
    }
}
