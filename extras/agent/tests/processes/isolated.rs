//! An agent whose network fails keeps the other members in its lists.

#![cfg(target_os = "linux")]

use std::time::Duration;
use std::{env, fs, process, thread};

use crate::network::Network;

/// Far longer than the detection of a failure takes, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// With these settings, one isolated agent out of four declares the others dead after about two
/// minutes.
const PARTITION_DURATION: Duration = Duration::from_secs(200);
/// Longer than the time that the others are given to respond after the partition heals.
const RETURN_TIME: Duration = Duration::from_secs(20);

#[test]
#[ignore = "slow"]
fn an_agent_whose_network_fails_reports_only_what_it_has_missed() {
    let Some(network) = Network::new() else { return };
    let machines = [1, 2, 3, 4].map(|it| network.machine(&format!("10.0.0.{it}/24")));
    let [a, b, c, d] = &machines;
    let log = env::temp_dir().join(format!("swim-isolated-{}", process::id()));
    let handler = "*=while read -r name rest; do echo $SERF_EVENT $name >>";
    let handler = format!("{handler}{}; done", log.display());
    let join = ["--pause-tolerance", "500ms", "--join", "10.0.0.1"];
    let live = a.agent("a", &join[..2]);
    let missed = b.agent("b", &join);
    let changed = d.agent("d", &join);
    let on = ["--join", "10.0.0.1", "--handlers-without-key", "--on", &handler];
    let balancer = c.agent("c", &[&join[..2], &on].concat());
    for name in ["a", "b", "d"] {
        assert!(balancer.wait_for_member("member_joined", name, TIMEOUT).is_some());
    }
    assert!(live.wait_for_member("member_joined", "b", TIMEOUT).is_some());
    balancer.clear_events();
    network.disconnect(c);
    thread::sleep(PARTITION_DURATION / 2);
    assert!(balancer.wait_for(TIMEOUT, |event| event["event"] == "all_probes_failing").is_some());
    drop((missed, changed));
    assert!(live.wait_for_member("member_dead", "b", TIMEOUT).is_some());
    let _changed = d.agent("d", &[&join[..], &["--tag", "role=web"]].concat());
    thread::sleep(PARTITION_DURATION / 2);
    let is_dead = |name| balancer.time_of("member_dead", name).is_some();
    assert!(!is_dead("a") && !is_dead("b"), "{:?}", balancer.events());
    network.reconnect(c);
    assert!(balancer.wait_for_member("member_dead", "b", TIMEOUT).is_some());
    thread::sleep(RETURN_TIME);
    assert!(!is_dead("a") && !is_dead("d"), "{:?}", balancer.events());
    let told = fs::read_to_string(&log).unwrap();
    fs::remove_file(log).unwrap();
    let (joined, later) = told.split_at(4 * "member-join a\n".len());
    assert!(joined.lines().all(|line| line.starts_with("member-join ")), "{told}");
    let mut later: Vec<_> = later.lines().collect();
    later.sort_unstable();
    assert_eq!(later, ["member-failed b", "member-update d"]);
}
