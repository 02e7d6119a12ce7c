//! The load of large clusters during faults, and the gossip and the tables of fleets.

use std::time::Duration;

use swim_protocol::{Config, Stats};
use swim_sim::{
    CheckLevel, Cluster, Failure, Machines, OverlayGraph, Preset, Scenario, Setup, storage,
    test_rng_seeds,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn survivors_of_a_mass_failure_ping_32_suspects_at_a_time() -> Result<(), Failure> {
    let name = "survivors_of_a_mass_failure_ping_32_suspects_at_a_time";
    let survivors = 3;
    for seed in test_rng_seeds(0..1) {
        let mut cluster = servers(name, seed, 150)?;
        (survivors..cluster.len()).for_each(|node| cluster.crash_host(node));
        let peak = peak_per_second(&mut cluster, 35, |stats| stats.last_chance_pings)?;
        // The pings to one suspect are 200 ms apart. A reported death ends them early, and the next
        // suspect can get its first ping at once.
        cluster.expect("the pings are limited", peak <= survivors as u64 * 32 * (5 + 1))?;
        cluster.expect("all deaths are reported", cluster.all_tables_agree())?;
    }
    Ok(())
}

#[test]
fn the_first_death_does_not_make_all_members_send_a_reconnect_ping() -> Result<(), Failure> {
    let name = "the_first_death_does_not_make_all_members_send_a_reconnect_ping";
    for seed in test_rng_seeds(0..1) {
        let mut cluster = servers(name, seed, 150)?;
        cluster.run_for(10 * SECOND)?;
        cluster.crash_host(0);
        let peak = peak_per_second(&mut cluster, 15, |stats| stats.reconnects)?;
        // Each member sends one about every ten seconds.
        cluster.expect("the pings are spread out", (1..=40).contains(&peak))?;
    }
    Ok(())
}

#[test]
fn servers_gossip_to_each_other_among_devices_of_either_kind() -> Result<(), Failure> {
    let name = "servers_gossip_to_each_other_among_devices_of_either_kind";
    let (servers, members) = (6, 150);
    for seed in test_rng_seeds(0..1) {
        for device in [storage::embedded(16, 8), storage::server(16, 8)] {
            let scenario = Scenario::new(name, seed, device);
            let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
            for _ in 0..servers {
                let id = cluster.random_id();
                cluster.add_node_with_storage(id, storage::server(members, 8));
            }
            cluster.add_nodes(members - servers);
            cluster.join_all(0);
            cluster.run_for(30 * SECOND)?;
            for owner in 0..servers {
                cluster.set_metadata(owner, b"new");
                cluster.run_for(SECOND)?;
                let mut rows = (0..servers).map(|it| cluster.node(it)?.member(cluster.id(owner)));
                let is_known = rows.all(|row| row.is_some_and(|row| row.metadata == b"new"));
                cluster.expect("all servers have the new metadata", is_known)?;
            }
        }
    }
    Ok(())
}

/// Random targets miss a server too rarely for a test, so this checks the second round directly.
#[test]
fn gossip_reaches_the_next_server_although_devices_break_the_ring() -> Result<(), Failure> {
    let name = "gossip_reaches_the_next_server_although_devices_break_the_ring";
    let (preset, machines, servers) = (Preset::Radio, Machines::TenServersAndDevices, 10);
    for seed in test_rng_seeds(0..1) {
        let setup = Setup { seed, members: 100, rows: 16, preset, machines, ..Setup::default() };
        let mut cluster =
            Cluster::new(Scenario { checks: CheckLevel::Light, ..setup.scenario(name) });
        setup.add_members(&mut cluster)?;
        cluster.run_for(300 * SECOND)?;
        let mut ring: Vec<_> = (0..servers).collect();
        ring.sort_by_key(|&server| cluster.id(server).sort_key());
        for (&owner, &next) in ring.iter().zip(ring.iter().cycle().skip(1)) {
            cluster.network.partition(&[&[owner, next]]);
            cluster.set_metadata(owner, b"new");
            cluster.run_for(Config::radio().gossip_interval + SECOND)?;
            let row = cluster.node(next).and_then(|node| node.member(cluster.id(owner)));
            let is_known = row.is_some_and(|row| row.metadata == b"new");
            cluster.expect("the next server has the update after two rounds", is_known)?;
            cluster.network.heal_partitions();
            cluster.run_for(120 * SECOND)?;
        }
    }
    Ok(())
}

#[test]
fn small_tables_without_a_server_connect_all_devices() -> Result<(), Failure> {
    let name = "small_tables_without_a_server_connect_all_devices";
    for seed in test_rng_seeds(0..2) {
        let scenario = Scenario::new(name, seed, storage::embedded(6, 0));
        let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
        cluster.add_nodes(60);
        cluster.join_all(0);
        cluster.run_for(200 * SECOND)?;
        let connected = OverlayGraph::from_cluster(&cluster).largest_strong_component_size();
        cluster.expect("rows lead from each device to every other", connected == cluster.len())?;
    }
    Ok(())
}

/// Returns a settled cluster of servers.
fn servers(name: &'static str, seed: u64, members: usize) -> Result<Cluster, Failure> {
    let scenario = Scenario::new(name, seed, storage::server(members, 0));
    let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
    cluster.add_nodes(members);
    cluster.fill_tables();
    cluster.run_for(3 * SECOND)?;
    Ok(cluster)
}

/// Runs for `seconds`, and returns the most that a counter of all members has risen in one of them.
fn peak_per_second(
    cluster: &mut Cluster,
    seconds: u32,
    counter: fn(&Stats) -> u64,
) -> Result<u64, Failure> {
    let mut peak = 0;
    for _ in 0..seconds {
        let before = cluster.sum_stat(counter);
        cluster.run_for(SECOND)?;
        peak = peak.max(cluster.sum_stat(counter) - before);
    }
    Ok(peak)
}
