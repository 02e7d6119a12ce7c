//! Faults that never end: event loops that always run late, and members that cannot receive.

use std::time::Duration;

use swim_protocol::{Event, Status};
use swim_sim::{
    Cluster, Failure, IcmpReaders, LateLoop, Name, Operation, ReadOrder, Setup, test_rng_seeds,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn members_that_all_run_late_report_a_crash_and_no_other_death() -> Result<(), Failure> {
    let name = "members_that_all_run_late_report_a_crash_and_no_other_death";
    for seed in test_rng_seeds(0..3) {
        for (blocked_millis, free_millis, reads) in [
            (1_000, 0, ReadOrder::AtOnce),
            (400, 50, ReadOrder::BeforeTimers),
            (400, 50, ReadOrder::AfterTimers),
            (1_000, 500, ReadOrder::BeforeTimers),
        ] {
            let mut cluster = formed(name, seed, 6)?;
            for member in 0..6 {
                let phase_millis = 170 * member as u32;
                let late_loop = LateLoop { blocked_millis, free_millis, phase_millis, reads };
                cluster.apply(&Operation::RunLate { member: Name(member), late_loop })?;
            }
            cluster.run_for(60 * SECOND)?;
            cluster.crash_host(5);
            cluster.expect_within(60 * SECOND, "all report the crash", |it| is_dead(it, 5))?;
            let deaths =
                cluster.events().iter().filter(|it| matches!(it.event, Event::MemberDead { .. }));
            cluster.expect("each reports only that death", deaths.count() == 5)?;
        }
    }
    Ok(())
}

/// The healthy member gets the nacks too late, so the late members must detect the crash.
#[test]
fn late_members_probe_a_crashed_one_whichever_periods_they_hear_of() -> Result<(), Failure> {
    let name = "late_members_probe_a_crashed_one_whichever_periods_they_hear_of";
    for seed in test_rng_seeds(0..6) {
        for (crashed, late) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
            let mut cluster = formed(name, seed, 4)?;
            for member in late {
                let late_loop = LateLoop {
                    blocked_millis: 6_000,
                    free_millis: 0,
                    phase_millis: 1_700 * member as u32,
                    reads: ReadOrder::AtOnce,
                };
                cluster.apply(&Operation::RunLate { member: Name(member), late_loop })?;
            }
            cluster.crash_host(crashed);
            cluster
                .expect_within(600 * SECOND, "all report the crash", |it| is_dead(it, crashed))?;
        }
    }
    Ok(())
}

#[test]
fn a_member_that_cannot_receive_stays_dead_although_its_tags_change() -> Result<(), Failure> {
    let name = "a_member_that_cannot_receive_stays_dead_although_its_tags_change";
    for seed in test_rng_seeds(0..3) {
        for (members, millis) in [(6, 300), (6, 1_000), (6, 10_000), (2, 300), (2, 1_000)] {
            let mut cluster = formed(name, seed, members)?;
            cluster.network.drop_inbound(1);
            cluster.apply(&Operation::KeepChangingMetadata { member: Name(1), millis })?;
            cluster.expect_within(20 * SECOND, "all report the death", |it| is_dead(it, 1))?;
            let revived = cluster.run_until(100 * SECOND, |it| !is_dead(it, 1))?;
            cluster.expect("no change revives the member", revived.is_none())?;

            cluster.network.clear_node_faults(1);
            cluster.heal_and_converge()?;
        }
    }
    Ok(())
}

/// Neither member defers its changes: one hears its neighbor, and the other is mostly asleep.
#[test]
fn a_member_that_cannot_receive_stays_dead_whatever_it_announces() -> Result<(), Failure> {
    let name = "a_member_that_cannot_receive_stays_dead_whatever_it_announces";
    for seed in test_rng_seeds(0..2) {
        for (deaf, sleeps) in [(&[1, 2][..], false), (&[1], true)] {
            let mut cluster = formed(name, seed, 8)?;
            for from in (0..8).filter(|node| !deaf.contains(node)) {
                deaf.iter().for_each(|&to| cluster.network.block_link(from, to));
            }
            for second in 0..240_u8 {
                if !sleeps {
                    cluster.set_metadata(1, &[second]);
                } else if second % 3 == 0 {
                    cluster.sleep(1, SECOND);
                }
                cluster.run_for(SECOND)?;
                // The tombstones expire meanwhile.
                let is_live = |it| cluster.status_seen_by(it, 1).is_some_and(Status::is_live);
                cluster
                    .expect("it is dead within the limit", second < 119 || !(3..8).any(is_live))?;
            }
            cluster.heal_and_converge()?;
        }
    }
    Ok(())
}

/// The peer sleeps, so there is no suspicion whose refutation would carry the change.
#[test]
fn the_next_packet_announces_a_deferred_change() -> Result<(), Failure> {
    let mut cluster = formed("the_next_packet_announces_a_deferred_change", 0, 2)?;
    cluster.set_metadata(0, b"old");
    cluster.run_for(SECOND)?;
    cluster.sleep(1, 20 * SECOND);
    cluster.run_for(19 * SECOND)?;
    cluster.set_metadata(0, b"new");
    cluster.expect_within(2 * SECOND, "the peer has the change", Cluster::all_tables_agree)
}

fn formed(name: &'static str, seed: u64, members: u8) -> Result<Cluster, Failure> {
    crate::support::formed(
        name,
        Setup { seed, members, icmp: IcmpReaders::None, ..Setup::default() },
    )
}

fn is_dead(cluster: &Cluster, member: usize) -> bool {
    cluster.statuses_seen_by_peers(member).all(|(_, status)| status == Some(Status::Dead))
}
