//! The rules that let a successor subtract the age of its predecessor's lease from its wait.

use super::*;

#[test]
fn a_voter_reports_its_latest_grant_to_any_removed_member() {
    let mut voter = established(5, 0);
    grant(&mut voter, 3);
    voter.pass(SECOND);
    assert_eq!(reported_age(voter.clone(), &[4]), 11_000);
    assert_eq!(reported_age(voter, &[3, 4]), 1_000);
}

#[test]
fn a_restarted_voter_counts_from_its_start() {
    let mut voter = start(0, Some(&members(4)[0].1), 77);
    voter.pass(SECOND);
    assert_eq!(reported_age(voter, &[3]), 1_000);
}

#[test]
fn ages_survive_a_view_change_only_if_the_voters_stay_the_same() {
    type Edit = fn(&mut Vec<Voter>);
    let edits: [(Edit, u16); 4] = [
        (|voters| voters.reverse(), 10_000),
        (|voters| voters[2].id = id(3), 0),
        (|voters| voters[2].disk += 1, 0),
        (|voters| voters.truncate(2), 0),
    ];
    for (edit, expected) in edits {
        let mut voter = established(4, 0);
        let mut change = voter.change(&[], &[]);
        edit(&mut change.voters);
        voter.learn(change);
        assert_eq!(reported_age(voter, &[3]), expected);
    }
}

#[test]
fn ages_do_not_survive_skipped_views() {
    let mut voter = established(4, 0);
    voter.replace_view(View { number: 100, ..voter.view.clone() });
    assert_eq!(reported_age(voter, &[3]), 0);
}

#[test]
fn a_flood_of_strangers_displaces_no_record() {
    let mut voter = established(4, 0);
    for stranger in 100..100 + 3 * MAX_SEATS {
        voter.receive(stranger, renew(MembershipIntent::Stay));
    }
    grant(&mut voter, 3);
    assert_eq!([reported_age(voter.clone(), &[2]), reported_age(voter, &[3])], [10_000, 0]);
}

#[test]
fn a_successor_subtracts_the_lowest_age_in_the_majority() {
    for (own_age, reported) in [(1, 3_000), (3, 1_000)] {
        let mut successor = established(3, 1);
        grant(&mut successor, 0);
        successor.pass(own_age * SECOND);
        successor.begin_round();
        successor.send_to_pending_voters();
        successor.save();
        let ballot = successor.vote.promised;
        let removal = Some(((0, id(2)), successor.change(&[(0, false)], &[])));
        successor.receive(2, FrameBody::Paxos(PaxosMessage::Promise(ballot, removal)));
        successor.save();
        successor.receive(2, FrameBody::Paxos(PaxosMessage::Accepted(ballot, LeaseAge(reported))));

        successor.pass(LEASE - SECOND + Duration::from_millis(249));
        successor.grant_quorum();
        assert!(!successor.leads(), "clocks may be wrong by 3%");
        successor.pass(Duration::from_millis(1));
        assert!(successor.leads());
    }
}

fn grant(voter: &mut Views, member: usize) {
    voter.handle_renew(id(member), voter.view.seats[member].run, 0, true);
}

/// Returns the age that a voter reports when it accepts the removal of `members`.
fn reported_age(mut voter: Views, members: &[u16]) -> u16 {
    voter.sent();
    let change = voter.change(&Vec::from_iter(members.iter().map(|&it| (it, false))), &[]);
    voter.receive(1, FrameBody::Paxos(PaxosMessage::Accept((1, id(1)), change)));
    voter.save();
    match voter.sent()[..] {
        [FrameBody::Paxos(PaxosMessage::Accepted(_, LeaseAge(age)))] => age,
        ref other => panic!("{other:?}"),
    }
}
