//! One test for each rule that the guarantees rest on. `planted_faults.py` breaks each rule, and
//! checks that a test fails.

use super::*;
use crate::frame::ViewPage;

#[test]
fn a_proposer_adopts_the_highest_change_that_a_voter_has_accepted() {
    let mut proposer = established(4, 0);
    proposer.receive(9, renew(join()));
    proposer.receive(1, FrameBody::Paxos(PaxosMessage::Reject((5, id(1)))));
    proposer.begin_round();
    proposer.send_to_pending_voters();
    proposer.save();
    proposer.sent();

    let earlier = proposer.change(&[(3, false)], &[]);
    let promise = PaxosMessage::Promise((6, id(0)), Some(((5, id(1)), earlier.clone())));
    proposer.receive(2, FrameBody::Paxos(promise));
    let sent = proposer.sent();
    assert!(
        matches!(&sent[0], FrameBody::Paxos(PaxosMessage::Accept(_, it)) if *it == earlier),
        "{sent:?}"
    );
}

#[test]
fn a_voter_grants_no_lease_after_it_has_accepted_a_change_even_after_a_restart() {
    let mut voter = established(4, 0);
    voter.receive(3, renew(MembershipIntent::Stay));
    assert!(matches!(voter.sent()[..], [FrameBody::Grant { .. }]));

    voter.receive(
        1,
        FrameBody::Paxos(PaxosMessage::Accept((1, id(1)), voter.change(&[(3, false)], &[]))),
    );
    let restarted = start(0, voter.save().as_deref(), 77);
    for mut voter in [voter, restarted] {
        voter.sent();
        voter.receive(3, renew(MembershipIntent::Stay));
        assert!(voter.sent().is_empty());
    }
}

#[test]
fn a_successor_waits_for_the_lease_of_a_removed_leader_unless_it_was_released() {
    for is_released in [true, false] {
        let mut successor = established(3, 1);
        successor.learn(successor.change(&[(0, is_released)], &[]));
        successor.grant_quorum();
        assert_eq!(successor.leads(), is_released);
        successor.pass(LEASE + Duration::from_millis(249));
        successor.grant_quorum();
        assert_eq!(successor.leads(), is_released, "clocks may be wrong by 3%");
        successor.pass(Duration::from_millis(1));
        assert!(successor.leads());
    }
}

#[test]
fn only_the_keys_of_a_removed_member_are_interrupted() {
    let mut member = established(3, 1);
    let owned = |member: &Views| -> Vec<u8> {
        let owns = |key: &u8| member.ownership(Candidacy::MEMBER, &[*key], member.now).is_some();
        (0..100).filter(owns).collect()
    };
    let before = owned(&member);
    member.learn(member.change(&[(2, false)], &[]));
    assert_eq!(owned(&member), before);
    member.pass(5 * SECOND);
    member.grant_quorum();
    assert!(owned(&member).len() > before.len() && !before.is_empty());
}

#[test]
fn a_new_candidate_waits_for_the_leases_that_predate_it() {
    let mut member = established(3, 0);
    let candidacy = member.campaign("job", member.now).unwrap();
    let seat = Seat { ticket: 1, role: "job".into(), disk: None, ..member.member_seat() };
    member.learn(member.change(&[], &[seat]));
    member.pass(4 * SECOND);
    member.grant_quorum();
    assert!(member.leads() && member.leadership(candidacy, member.now).is_none());
    member.pass(SECOND);
    assert_eq!(member.leadership(candidacy, member.now).map(|lease| lease.token), Some(2));
}

#[test]
fn a_member_that_has_skipped_views_waits() {
    let mut member = established(3, 0);
    assert!(member.leads());
    let part = View { number: 100, ..member.view.clone() };
    member.receive(1, FrameBody::Page(ViewPage { offset: 0, total: 3, part }));
    member.pass(4 * SECOND);
    member.grant_quorum();
    assert!(!member.leads());
    member.pass(SECOND);
    assert!(member.leads());
}

#[test]
fn a_lease_counts_from_the_request_and_needs_a_majority() {
    let mut member = established(3, 0);
    member.pass(10 * SECOND);
    let (asked_at, timestamp) = (member.now, member.renewal_timestamp());
    member.pass(3 * SECOND);
    for voter in [1, 1, 7] {
        member.receive(voter, FrameBody::Grant { timestamp, is_saved: true });
        assert!(!member.has_quorum(member.now));
    }
    member.receive(2, FrameBody::Grant { timestamp, is_saved: true });
    let lease = member.leadership(Candidacy::MEMBER, member.now).unwrap();
    assert_eq!(lease.expires_at, asked_at.saturating_add(LEASE));
}

#[test]
fn a_voter_keeps_its_votes_through_a_change_of_the_label() {
    let (old, new) = (Label::default(), Label::new("new"));
    let mut file = members(3).remove(0).1;
    for (label, also_accept_label) in [(old, Some(new)), (new, Some(old)), (new, None)] {
        let owner = SavedStateIdentity { label, also_accept_label, ..owner(0, &[1]) };
        let settings = ViewsConfig::default();
        let mut views = Views::from_saved_state(&owner, settings, Some(&file), 77, START).unwrap();
        assert!(views.is_voter());
        file = views.poll_save().unwrap_or(file);
    }
}

/// Attack: corrupting a voter's file, or replacing it with the file of another member or cluster.
/// The member becomes a new voter, or refuses to start.
#[test]
fn a_member_without_its_own_intact_file_does_not_vote() {
    let mut all = members(3);
    let (other_file, (voter, file)) = (all.remove(1).1, all.remove(0));
    assert!(start(0, Some(&file), 77).is_voter());

    let settings = ViewsConfig::default();
    let relabelled = SavedStateIdentity { label: Label::new("other"), ..owner(0, &[1]) };
    for (owner, file) in
        [(relabelled, &file), (owner(0, &[2]), &file), (owner(0, &[1]), &other_file)]
    {
        let started = Views::from_saved_state(&owner, settings, Some(file), 77, START);
        assert_eq!(started.err(), Some(StartError::ForeignVotes));
    }
    let mut cases = vec![(start(0, None, 77), RestoreOutcome::Missing)];
    for position in 0..file.len() {
        let mut damaged = file.clone();
        damaged[position] ^= 4;
        cases.push((start(0, Some(&damaged), 77), RestoreOutcome::Corrupt));
        cases.push((start(0, Some(&file[..position]), 77), RestoreOutcome::Corrupt));
    }
    for (mut member, expected) in cases {
        assert_eq!(member.restore_outcome(), expected);
        member.replace_view(voter.view.clone());
        member.save();
        member.receive(1, FrameBody::Paxos(PaxosMessage::Prepare((1, id(1)))));
        member.receive(1, renew(MembershipIntent::Stay));
        member.save();
        assert!(!member.is_voter() && member.sent().is_empty());
    }
}

#[test]
fn a_vote_is_sent_only_when_it_is_on_disk() {
    let mut voter = established(3, 0);
    voter.receive(1, FrameBody::Paxos(PaxosMessage::Prepare((1, id(1)))));
    assert!(voter.poll_save().is_some());
    // This vote is not in the save that is running.
    voter.receive(
        1,
        FrameBody::Paxos(PaxosMessage::Accept((1, id(1)), voter.change(&[(2, false)], &[]))),
    );
    assert!(voter.sent().is_empty() && voter.poll_save().is_none());
    voter.finish_save(&AllAlive, true, voter.now);
    assert!(matches!(voter.sent()[..], [FrameBody::Paxos(PaxosMessage::Promise(..))]));

    assert!(voter.poll_save().is_some());
    voter.finish_save(&AllAlive, false, voter.now);
    assert_eq!(voter.disk_status(voter.now), DiskStatus::Failed);
    assert!(voter.sent().is_empty() && voter.poll_save().is_none());
    voter.pass(SECOND);
    assert!(voter.poll_save().is_some());
    voter.pass(6 * SECOND);
    assert_eq!(voter.disk_status(voter.now), DiskStatus::Hung);
    voter.finish_save(&AllAlive, true, voter.now);
    assert!(matches!(voter.sent()[..], [FrameBody::Paxos(PaxosMessage::Accepted(..))]));
}

#[test]
fn a_late_request_releases_no_newer_candidacy() {
    let mut voter = established(3, 0);
    let member = voter.view.seats[2].clone();
    let seat = Seat { ticket: 2, role: "job".into(), disk: None, ..member.clone() };
    voter.learn(voter.change(&[], &[seat]));
    for (last_ticket, expected) in [(1, None), (2, Some(voter.change(&[(3, true)], &[])))] {
        let request = CandidacyRequest { disk: member.disk, candidacies: Vec::new(), last_ticket };
        voter.receive(
            2,
            FrameBody::Renew {
                timestamp: 0,
                run: member.run,
                generation: 0,
                intent: MembershipIntent::Request(request),
            },
        );
        assert_eq!(voter.plan_change(&AllAlive), expected);
    }
}

#[test]
fn a_voter_keeps_its_votes_through_a_key_rotation() {
    let (_, file) = members(3).swap_remove(0);
    let rotating = owner(0, &[2, 1]);
    let mut voter =
        Views::from_saved_state(&rotating, ViewsConfig::default(), Some(&file), 77, START).unwrap();
    voter.record_key_rotation(rotating.primary_key);
    let file = voter.save();
    assert!(
        Views::from_saved_state(
            &owner(0, &[2]),
            ViewsConfig::default(),
            file.as_deref(),
            78,
            START
        )
        .unwrap()
        .is_voter()
    );
}

#[test]
fn a_forced_bootstrap_waits_for_the_longer_leases_of_the_former_view() {
    let mut survivor = established(3, 0);
    survivor.view.lease_millis = 60_000;
    // The clock is wrong too.
    assert!(survivor.create_bootstrap_view(&AllAlive, Duration::ZERO) > MIN_BOOTSTRAP_GAP);
    survivor.pass(60 * SECOND);
    survivor.grant_quorum();
    assert!(!survivor.leads());
    survivor.receive(9, renew(join()));
    assert!(!survivor.plan_change(&AllAlive).unwrap().are_former_leases_over);
    survivor.pass(4 * SECOND);
    survivor.grant_quorum();
    assert!(survivor.leads());
    survivor.learn(survivor.plan_change(&AllAlive).unwrap());
    assert_eq!(survivor.view.longest_lease_millis(), 4_000);
}

#[test]
fn three_voters_become_one_only_if_two_have_left_gracefully() {
    for (has_left, expected) in [(false, 3), (true, 1)] {
        let mut leaving = established(3, 2);
        let mut change = leaving.change(&[(0, false)], &[]);
        change.voters[0].has_left = has_left;
        leaving.learn(change);
        let intent = MembershipIntent::Leave { is_released: true };
        leaving.record_member_intent(&AllAlive, id(2), leaving.run, intent);
        assert_eq!(leaving.plan_change(&AllAlive).unwrap().voters.len(), 3, "the last may be dead");
        leaving.receive(1, FrameBody::Leading(Vec::new()));
        assert_eq!(leaving.plan_change(&AllAlive).unwrap().voters.len(), expected);
    }
}

#[test]
fn a_voter_has_left_only_when_its_successor_has_saved_the_view() {
    let mut leaving = established(2, 0);
    let voters = vec![leaving.view.voters[1]];
    leaving.learn(ViewChange { voters, ..leaving.change(&[(0, true)], &[]) });
    for is_saved in [false, true] {
        leaving.receive(1, FrameBody::Grant { timestamp: leaving.renewal_timestamp(), is_saved });
        assert_eq!(leaving.has_left(&AllAlive), is_saved);
    }
}

#[test]
fn a_late_renewal_of_a_former_process_does_not_remove_its_successor() {
    let mut voter = established(3, 0);
    voter.receive(
        2,
        FrameBody::Renew { timestamp: 0, run: 1, generation: 9, intent: MembershipIntent::Stay },
    );
    assert_eq!(voter.plan_change(&AllAlive), None);
}

#[test]
fn a_former_voter_saves_a_rotated_key() {
    let settings = ViewsConfig { may_vote: false, ..ViewsConfig::default() };
    let rotating = owner(3, &[2, 1]);
    let mut member =
        Views::from_saved_state(&rotating, settings, Some(&members(4)[3].1), 77, START).unwrap();
    member.record_key_rotation(rotating.primary_key);
    assert!(member.save().is_some());
}
