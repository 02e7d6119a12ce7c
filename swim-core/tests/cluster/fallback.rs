//! Members with a second channel. The generated schedules mix it with all other faults.

use std::time::Duration;

use swim_protocol::Event;
use swim_sim::Operation::{BlockPrimary, Heal, Partition, UnblockPrimary, Wait};
use swim_sim::{
    CheckLevel, Cluster, Failure, Fallback, Filter, Name, Scenario, Schedule, Setup, storage,
    test_rng_seeds,
};

use crate::support::formed;

const SECOND: Duration = Duration::from_secs(1);
const TLS: Fallback = Fallback { handshake_rtts: 2, without: 0 };

#[test]
fn an_idle_member_whose_udp_works_sends_the_same_packets_as_without_a_fallback()
-> Result<(), Failure> {
    let name = "an_idle_member_whose_udp_works_sends_the_same_packets_as_without_a_fallback";
    for seed in test_rng_seeds(0..2) {
        let run = |fallback| -> Result<Cluster, Failure> {
            let mut cluster =
                formed(name, Setup { seed, members: 12, fallback, ..Setup::default() })?;
            cluster.run_for(300 * SECOND)?;
            Ok(cluster)
        };
        let (with, without) = (run(Some(TLS))?, run(None)?);
        let is_same = with.trace_hash() == without.trace_hash()
            && (0..with.len()).all(|node| with.node_traffic(node) == without.node_traffic(node));
        with.expect("the packets are the same", is_same)?;
    }
    Ok(())
}

#[test]
fn an_outage_within_a_long_tolerance_kills_no_member_on_the_fallback() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..10) {
        // The outage begins together with the block, or once the members have moved.
        let before = Wait { millis: if seed % 2 == 0 { 0 } else { 30_000 } };
        let tolerance_percents = [300; 3];
        let setup = Setup { seed, members: 2, tolerance_percents, ..Setup::default() };
        let operations = vec![
            BlockPrimary { from: None, to: None, filter: Filter::Drop },
            before,
            Partition { side: vec![Name(0)] },
            Wait { millis: 14_000 },
            Heal,
            Wait { millis: 30_000 },
        ];
        let setup = Setup { fallback: Some(TLS), ..setup };
        let cluster = Schedule { setup, operations, ..Schedule::default() }.run()?;
        cluster.expect("no member dies", cluster.sum_stat(|stats| stats.deaths_declared) == 0)?;
    }
    Ok(())
}

#[test]
fn udp_fails_for_some_of_100_members_and_returns() -> Result<(), Failure> {
    fail_and_return("udp_fails_for_some_of_100_members_and_returns", 100, &[1, 50, 100])
}

/// Prints the figures of `docs/performance.md`.
#[test]
#[ignore = "slow"]
fn nightly_udp_fails_for_some_of_1000_members_and_returns() -> Result<(), Failure> {
    let name = "nightly_udp_fails_for_some_of_1000_members_and_returns";
    fail_and_return(name, 1_000, &[1, 500, 1_000])
}

fn fail_and_return(name: &'static str, members: usize, counts: &[usize]) -> Result<(), Failure> {
    for &blocked in counts {
        let scenario = Scenario::new(name, 1, storage::server(members, 0));
        let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
        cluster.network.enable_fallback(TLS);
        cluster.add_nodes(members);
        cluster.fill_tables();
        cluster.run_for(10 * SECOND)?;
        cluster.take_events();

        let hosts = (0..blocked).map(Name).map(Some);
        for host in if blocked == members { vec![None] } else { hosts.collect() } {
            cluster.apply(&BlockPrimary { from: host, to: None, filter: Filter::Drop })?;
            cluster.apply(&BlockPrimary { from: None, to: host, filter: Filter::Drop })?;
        }
        let (failing_peak, failing_mean) = measure(&mut cluster, 60)?;
        cluster.apply(&UnblockPrimary)?;
        let (returning_peak, _) = measure(&mut cluster, 60)?;
        let (_, final_mean) = measure(&mut cluster, 10)?;
        println!(
            "{blocked} of {members}: mean {failing_mean:.1}, peak {failing_peak}, \
             peak during the return {returning_peak}, final mean {final_mean:.1}"
        );
        let mut events = cluster.events().iter();
        let has_suspect = events.any(|it| matches!(it.event, Event::MemberSuspected(_)));
        cluster.expect("no running member is suspected", !has_suspect)?;
        cluster.expect("the traffic is bounded", failing_peak.max(returning_peak) < 700)?;
        cluster.expect("the members are idle again", final_mean < 2.1)?;
    }
    Ok(())
}

/// Returns the most packets that one member sends within a second, and the mean of all members.
fn measure(cluster: &mut Cluster, seconds: u32) -> Result<(u64, f64), Failure> {
    let sent = |cluster: &Cluster| -> Vec<u64> {
        (0..cluster.len()).map(|node| cluster.node_traffic(node).packets_out).collect()
    };
    let (mut peak, mut total) = (0, 0);
    for _ in 0..seconds {
        let before = sent(cluster);
        cluster.run_for(SECOND)?;
        for (after, before) in sent(cluster).into_iter().zip(before) {
            peak = peak.max(after - before);
            total += after - before;
        }
    }
    Ok((peak, total as f64 / f64::from(seconds) / cluster.len() as f64))
}
