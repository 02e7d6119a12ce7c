//! Agents whose only seed is a broadcast address.

#![cfg(target_os = "linux")]

use crate::launch::TIMEOUT;
use crate::network::Network;

#[test]
fn agents_find_each_other_by_broadcast() {
    let Some(network) = Network::new() else { return };
    let [a, b, c] = [1, 2, 3].map(|it| network.machine(&format!("10.0.0.{it}/24")));
    for seed in ["10.0.0.255", "255.255.255.255"] {
        // Only a socket bound to the wildcard address needs a route to 255.255.255.255.
        a.run("ip route replace default dev eth0");
        let first = a.agent("a", &["--join", seed]);
        let _second = b.agent("b", &["--join", seed, "--bind", "10.0.0.2:7946"]);
        let _third = c.agent("c", &["--join", seed, "--bind", "10.0.0.3:7000"]);
        for name in ["b", "c"] {
            let joined = first.wait_for_member("member_joined", name, TIMEOUT);
            assert!(joined.is_some(), "{seed}: {:?}", first.events());
        }
    }
}
