//! Settings from a file, and members and counters as JSON. These forms are stable.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Label, Node, NodeId, TagsBuf};

#[test]
fn an_empty_file_gives_the_lan_preset() {
    assert_eq!(toml::from_str::<Config>(""), Ok(Config::lan()));
}

#[test]
fn fields_override_the_preset_in_any_order() {
    let text = r#"
        label = "production"
        pause_tolerance = "5s"
        isolation_timeout = "never"
        gossip_nodes = 4
        preset = "wan"
    "#;
    let expected = Config::wan()
        .with_label(Label::new("production"))
        .with_pause_tolerance(Duration::from_secs(5))
        .with_isolation_timeout(Duration::MAX)
        .with_gossip_nodes(4);
    assert_eq!(toml::from_str(text), Ok(expected));
}

#[test]
fn a_short_probe_interval_lowers_only_the_probe_timeout_of_the_preset() {
    let config: Config = toml::from_str(r#"probe_interval = "500ms""#).unwrap();
    assert_eq!(config.probe_timeout, Duration::from_millis(400));
    let error = json_error(json!({"probe_interval": "500ms", "probe_timeout": "500ms"}));
    assert!(error.contains("probe_timeout must be above 0 and below probe_interval"), "{error}");
}

#[test]
fn every_error_names_its_field() {
    let cases = [
        (json!({"probe_intervall": "1s"}), "unknown field `probe_intervall`"),
        (json!({"preset": "fast"}), "preset: unknown variant `fast`"),
        (json!({"probe_interval": 5}), "probe_interval: invalid type: integer `5`, expected a dur"),
        (json!({"pause_tolerance": "5"}), "pause_tolerance: invalid value"),
        (json!({"pause_tolerance": "2h"}), "pause_tolerance must be from 1ms to 1h"),
        (json!({"gossip_nodes": 9}), "gossip_nodes must be from 1 to 8"),
        (json!({"gossip_nodes": 900}), "gossip_nodes: invalid value"),
        (json!({"label": 2024}), "label: invalid type"),
        (json!({"host_pings": "no"}), "host_pings: invalid type"),
    ];
    for (settings, expected) in cases {
        let error = json_error(settings);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn every_field_is_written_and_read_back() {
    let seconds = Duration::from_secs;
    let changed = Config::wan()
        .with_label(Label(0x1a2b))
        .with_pause_tolerance(seconds(4))
        .with_probe_interval(seconds(2))
        .with_probe_timeout(Duration::from_micros(1_500))
        .with_indirect_probes(2)
        .with_host_pings(false)
        .with_paused_process_timeout(seconds(0))
        .with_distrust_icmp(true)
        .with_isolation_timeout(Duration::MAX)
        .with_gossip_interval(Duration::from_millis(300))
        .with_gossip_nodes(5)
        .with_retransmit_multiplier(6)
        .with_reconnect_interval(seconds(120))
        .with_tombstone_timeout(seconds(86_400))
        .with_max_datagram_len(548)
        .with_key_hints_to_unknown_nodes(false);
    let expected = json!({
        "preset": "wan", "label": "hash:00001a2b", "pause_tolerance": "4s",
        "probe_interval": "2s", "probe_timeout": "1500us", "indirect_probes": 2,
        "host_pings": false, "paused_process_timeout": "0s", "distrust_icmp": true,
        "isolation_timeout": "never", "gossip_interval": "300ms", "gossip_nodes": 5,
        "retransmit_multiplier": 6, "reconnect_interval": "2m", "tombstone_timeout": "1d",
        "max_datagram_len": 548, "key_hints_to_unknown_nodes": false,
    });
    assert_eq!(serde_json::to_value(changed).unwrap(), expected);

    for config in [changed, Config::lan(), Config::lan_fast(), Config::local(), Config::radio()] {
        assert_eq!(toml::from_str(&toml::to_string(&config).unwrap()), Ok(config));
        let mut buffer = [0; 200];
        assert_eq!(
            postcard::from_bytes(postcard::to_slice(&config, &mut buffer).unwrap()),
            Ok(config)
        );
    }
}

#[test]
fn members_and_counters_are_written_as_json() {
    let tags = TagsBuf::<32>::new("db-1").and_then(|it| it.with("role", "db")).unwrap();
    let address = SocketAddr::from(([10, 0, 0, 1], 7_946));
    let identity = Identity::new(NodeId::from_name("db-1"), address).with_metadata(tags.as_bytes());
    let mut node =
        Node::new(identity, Config::lan(), Growable::default(), 1, Instant::ZERO).unwrap();
    let expected = json!({
        "id": node.id().to_string(), "name": "db-1", "address": "10.0.0.1:7946", "status": "alive",
        "incarnation": node.incarnation().to_string(), "tags": {"role": "db"}, "metadata": null,
        "asleep": false, "paused": false, "unstable": false, "withheld": false,
    });
    assert_eq!(json!(node.local()), expected);

    node.set_metadata(&[9, 8], Instant::ZERO).unwrap();
    let member = json!(node.local());
    assert_eq!((&member["tags"], &member["metadata"]), (&json!(null), &json!([9, 8])));

    assert!(node.handle_datagram(address, &mut [1], Instant::ZERO).is_err());
    assert_eq!(json!(node.stats())["rejected_malformed"], 1);
}

fn json_error(settings: serde_json::Value) -> String {
    serde_json::from_str::<Config>(&settings.to_string()).unwrap_err().to_string()
}
