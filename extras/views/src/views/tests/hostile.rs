//! Frames that no correct member sends.

use super::*;
use crate::frame::ViewPage;

/// Attack: sending arbitrary frames with the key. The fuzz target `views` also checks this.
#[test]
fn floods_of_frames_take_bounded_memory() {
    let mut voter = established(3, 0);
    let memory = |voter: &Views| format!("{voter:?}").len();
    let flood = |voter: &mut Views, senders: core::ops::Range<usize>| {
        for from in senders {
            voter.receive(from, renew(join()));
            // The disk never finishes.
            voter.receive(1, FrameBody::Paxos(PaxosMessage::Prepare((from as u32, id(1)))));
            let part = View { number: 100, ..voter.view.clone() };
            let offset = 3 * (from % 2_000) as u16;
            voter.receive(from, FrameBody::Page(ViewPage { offset, total: u16::MAX, part }));
        }
    };
    flood(&mut voter, 10_000..20_000);
    let full = memory(&voter);
    flood(&mut voter, 20_000..40_000);
    assert!(memory(&voter) < full + full / 100);
    assert!(voter.stats().frames_dropped > 20_000 && voter.view.number == 1);
}

#[test]
fn endless_changes_take_bounded_memory() {
    let mut member = established(3, 0);
    let seat = |run| Seat { id: id(9), run, ..member.member_seat() };
    let seats: Vec<_> = (0..30).map(seat).collect();
    for _ in 0..1_000 {
        member.learn(member.change(&[(3, false)], &seats));
    }
    assert_eq!(member.view.number, 1_001);
    assert!(format!("{:?}", member.leases).len() < 100 * MAX_SEATS);
    assert!(format!("{:?}", member.catch_up).len() < 100 * 64 * 40);
}

#[test]
fn invalid_changes_are_neither_accepted_nor_applied() {
    let mut voter = established(3, 0);
    let valid = voter.change(&[], &[]);
    let bad_role = Seat { ticket: 1, role: "\u{1b}[2J".into(), disk: None, ..voter.member_seat() };
    for change in [
        ViewChange { voters: Vec::new(), ..valid.clone() },
        ViewChange { voters: vec![voter.local_voter(); 3], ..valid.clone() },
        ViewChange { updated: vec![(3, None)], ..valid.clone() },
        ViewChange { added: vec![bad_role], ..valid.clone() },
        ViewChange { added: vec![voter.member_seat(); MAX_SEATS], ..valid },
    ] {
        voter.receive(1, FrameBody::Paxos(PaxosMessage::Accept((1, id(1)), change.clone())));
        voter.learn(change);
        assert!(voter.view.number == 1 && voter.vote.accepted.is_none());
    }
    assert_eq!(voter.stats().frames_rejected, 10);
}

/// Attack: adding a fake member at a victim's address, and requesting the view in its name.
#[test]
fn a_fetch_without_the_cookie_gets_only_a_short_response() {
    let mut member = established(30, 0);
    let body = FrameBody::Fetch { cookie: 0, loading: None };
    let frame = Frame { lineage: 0, number: 0, body };
    member.handle_frame(&AllAlive, id(99), frame, false);
    assert!(matches!(member.sent()[..], [FrameBody::Hint { .. }]));
}
