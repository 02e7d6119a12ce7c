//! Messages between members. Each message must reach all members exactly once and in order,
//! regardless of cluster faults.

use core::time::Duration;

use swim_extras_sim::{
    DeliveryReport, DeliveryTracker, Layers, MessageEvent, MessageEventKind, Messaging,
    MessagingConfigFn,
};
use swim_messages::{HeapMemory, MessagesConfig, PayloadKind, Queries, SendError};
use swim_protocol::unstable::ContextExt;
use swim_protocol::{Config, NodeId};
use swim_sim::{Bottleneck, CheckLevel, Cluster, Link, Scenario, storage};

const NODES: usize = 100;

/// Creates a converged cluster with link latencies of 0.25 to 0.75 ms.
fn cluster(nodes: usize, loss_permille: u16, seed: u64) -> Cluster {
    cluster_with(nodes, loss_permille, seed, |_| (MessagesConfig::lan(), HeapMemory::default()))
}

fn cluster_with(
    nodes: usize,
    loss_permille: u16,
    seed: u64,
    messaging: MessagingConfigFn,
) -> Cluster {
    let scenario = Scenario::new("messages", seed, storage::server(2_000, 0));
    let (min_latency, max_latency) = (Duration::from_micros(250), Duration::from_micros(750));
    let link = Link { min_latency, max_latency, ..Link::lan().with_loss(loss_permille) };
    let checks = CheckLevel::Light;
    let mut cluster =
        Layers::default().with_messaging(messaging).cluster(Scenario { link, checks, ..scenario });
    cluster.add_nodes(nodes);
    cluster.fill_tables();
    cluster.run_for(Duration::from_secs(5)).unwrap();
    cluster
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Broadcasts a 256-byte message every 100 ms, each from a different node.
fn send_steadily(cluster: &mut Cluster, deliveries: &mut DeliveryTracker, seconds: usize) {
    for turn in 0..seconds * 10 {
        deliveries.broadcast(cluster, turn * 7 % cluster.len(), 256).unwrap();
        cluster.run_for(Duration::from_millis(100)).unwrap();
    }
}

fn run_steady_load(nodes: usize, loss_permille: u16) -> DeliveryReport {
    let mut cluster = cluster(nodes, loss_permille, 1);
    let mut deliveries = DeliveryTracker::default();
    send_steadily(&mut cluster, &mut deliveries, 10);
    cluster.run_for(secs(10)).unwrap();
    deliveries.collect_report(&mut cluster)
}

#[test]
fn all_members_have_a_message_within_150_ms_at_one_percent_loss() {
    let delivered = run_steady_load(NODES, 10);
    assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
    assert!(delivered.delivery_time_quantile(0.5) < Duration::from_millis(50));
    assert!(delivered.delivery_time_quantile(1.0) < Duration::from_millis(150));
}

#[test]
fn nothing_is_missing_at_thirty_percent_loss() {
    let delivered = run_steady_load(NODES, 300);
    assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
    assert!(delivered.delivery_time_quantile(0.5) < Duration::from_millis(1_500));
}

#[test]
#[ignore = "slow"]
fn a_thousand_members_have_a_message_within_150_ms_at_one_percent_loss() {
    let delivered = run_steady_load(1_000, 10);
    assert!(
        delivered.is_exactly_once_in_order()
            && delivered.delivery_time_quantile(1.0) < Duration::from_millis(150)
    );
    let delivered = run_steady_load(1_000, 300);
    let (usual, slowest) =
        (delivered.delivery_time_quantile(0.5), delivered.delivery_time_quantile(1.0));
    println!("all have a message after {usual:?}, at most {slowest:?}: {:?}", delivered.missing);
    assert!(
        delivered.is_exactly_once_in_order()
            && delivered.delivery_time_quantile(0.5) < Duration::from_millis(1_500)
    );
}

#[test]
fn a_burst_of_a_thousand_messages_reaches_all_members_and_disturbs_no_probe() {
    for (origins, loss_permille, limit) in [(1, 10, 200), (NODES, 10, 200), (NODES, 300, 4_000)] {
        let mut cluster = cluster(NODES, loss_permille, 2);
        let mut deliveries = DeliveryTracker::default();
        for message in 0..1_000 {
            deliveries.broadcast(&mut cluster, message % origins, 100).unwrap();
        }
        cluster.run_for(secs(10)).unwrap();
        let delivered = deliveries.collect_report(&mut cluster);
        assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
        assert!(delivered.delivery_time_quantile(1.0) < Duration::from_millis(limit));
        let counts = cluster.run_summary().counts;
        assert_eq!((counts.deaths, counts.overflowed), (0, 0));
        assert!(counts.suspicions == 0 || loss_permille == 300);
    }
}

#[test]
fn both_halves_get_what_they_have_missed_in_a_partition() {
    let mut cluster = cluster(NODES, 10, 3);
    let mut deliveries = DeliveryTracker::default();
    let half: Vec<_> = (0..NODES / 2).collect();
    cluster.network.partition(&[&half]);
    send_steadily(&mut cluster, &mut deliveries, 60);
    cluster.network.heal_partitions();
    assert!(cluster.run_until(secs(60), Cluster::all_tables_complete).unwrap().is_some());
    cluster.run_for(secs(3)).unwrap();
    let delivered = deliveries.collect_report(&mut cluster);
    assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
}

#[test]
fn a_restarted_member_gets_every_message_since_its_start_and_none_from_before() {
    let mut cluster = cluster(NODES, 10, 4);
    let mut deliveries = DeliveryTracker::default();
    for node in 0..8 {
        cluster.crash_host(node);
        // Nodes that are down do not send.
        for turn in 0..50 {
            let origin = 20 + turn * 7 % (NODES - 20);
            deliveries.broadcast(&mut cluster, origin, 256).unwrap();
            cluster.run_for(Duration::from_millis(100)).unwrap();
        }
        cluster.restart(node);
        deliveries.record_restart(node, cluster.now());
        cluster.join(node, 99);
    }
    cluster.run_for(secs(10)).unwrap();
    let delivered = deliveries.collect_report(&mut cluster);
    assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
}

#[test]
fn a_long_message_reaches_each_member_once() {
    let mut cluster = cluster(NODES, 10, 5);
    let mut deliveries = DeliveryTracker::default();
    deliveries.broadcast(&mut cluster, 0, 1 << 20).unwrap();
    cluster.run_for(secs(5)).unwrap();
    let delivered = deliveries.collect_report(&mut cluster);
    assert!(
        delivered.is_exactly_once_in_order()
            && delivered.delivery_time_quantile(1.0) < Duration::from_millis(400)
    );
    let stats = (0..NODES).map(|node| *cluster.messaging_layer(node).unwrap().stats());
    let (sent, again) = stats.fold((0, 0), |(sent, again), stats| {
        assert!(stats.bytes_sent <= 10 << 20, "{} MiB from one member", stats.bytes_sent >> 20);
        (sent + stats.bytes_sent, again + stats.duplicate_bytes)
    });
    assert!(again * 50 < sent, "{again} of {sent} bytes came again");
}

/// The sender is behind a modem that buffers 3 s of traffic.
#[test]
fn a_large_message_on_a_slow_uplink_delays_no_probe_and_is_rarely_resent() {
    for (nodes, bits_per_second, len) in [(8, 512_000, 300_000), (60, 2_000_000, 500_000)] {
        let mut cluster = cluster(nodes, 0, 14);
        let uplink = Bottleneck::new(bits_per_second, secs(3)).with_senders(&[0]);
        let uplink = cluster.network.add_bottleneck(uplink);
        let mut deliveries = DeliveryTracker::default();
        deliveries.broadcast(&mut cluster, 0, len).unwrap();
        cluster.run_for(secs(20)).unwrap();
        let uplink = cluster.network.bottleneck(uplink).stats();
        let (sent, wait) = (uplink.bytes_sent, uplink.longest_wait);
        println!("{bits_per_second} bit/s: {sent} bytes for {len}, at most {wait:?} in the buffer");
        assert!(sent < len as u64 * 5 / 2 && wait < secs(1));
        assert_eq!((uplink.dropped, cluster.sum_stat(|stats| stats.suspicions_raised)), (0, 0));
        let delivered = deliveries.collect_report(&mut cluster);
        assert!(
            delivered.is_exactly_once_in_order()
                && delivered.delivery_time_quantile(1.0) < secs(15),
            "{delivered:?}"
        );
    }
}

#[test]
fn messages_cross_a_path_that_drops_large_packets() {
    for mtu in [1_280, 1_000, 600] {
        let mut cluster = cluster(20, 0, 15);
        cluster.network.add_tunnel(&[0, 1], mtu);
        let mut deliveries = DeliveryTracker::default();
        for (node, len) in [(0, 20_000), (5, 20_000), (1, 3_000), (6, 3_000)] {
            deliveries.broadcast(&mut cluster, node, len).unwrap();
        }
        cluster.run_for(secs(10)).unwrap();
        let delivered = deliveries.collect_report(&mut cluster);
        assert!(
            delivered.is_exactly_once_in_order() && delivered.delivery_time_quantile(1.0) < secs(3),
            "{delivered:?}"
        );
    }
}

/// The members on the other side are still listed as alive, but do not respond.
#[test]
fn a_message_reaches_the_small_half_of_a_new_partition_at_once() {
    let mut cluster = cluster(NODES, 0, 16);
    let half: Vec<_> = (0..5).collect();
    cluster.network.partition(&[&half]);
    cluster.broadcast(0, b"hello").unwrap();
    cluster.run_for(secs(2)).unwrap();
    let counts: Vec<_> =
        half[1..].iter().map(|node| cluster.take_message_events(*node).len()).collect();
    assert_eq!(counts, [1; 4]);
}

#[test]
fn a_full_log_rejects_messages_and_the_accepted_ones_reach_all_members() {
    let small = |_| {
        let memory = HeapMemory::default().with_max_log_len(64 << 10).with_max_store(64 << 10);
        (MessagesConfig::lan(), memory)
    };
    let mut cluster = cluster_with(NODES, 300, 6, small);
    let mut deliveries = DeliveryTracker::default();
    let results: Vec<_> =
        (0..1_000).map(|_| deliveries.broadcast(&mut cluster, 0, 1_000)).collect();
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 65);
    assert_eq!(results.last(), Some(&Err(SendError::Full)));
    cluster.run_for(secs(5)).unwrap();
    let delivered = deliveries.collect_report(&mut cluster);
    assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
}

/// A 256-byte message takes 261 bytes in a log, including its header, kind and time.
#[test]
fn messages_lost_in_a_long_partition_are_reported_to_the_byte() {
    let small = |_| {
        let memory = HeapMemory::default().with_max_log_len(64 << 10).with_max_store(64 << 10);
        (MessagesConfig::lan(), memory)
    };
    let mut cluster = cluster_with(20, 10, 7, small);
    let mut deliveries = DeliveryTracker::default();
    // From here on, all Lamport counters take two bytes.
    for _ in 0..128 {
        cluster.broadcast(0, b"").unwrap();
    }
    // Node 1 sends nothing before the partition, so no other node knows how much of its log is
    // missing.
    deliveries.broadcast(&mut cluster, 0, 256).unwrap();
    cluster.run_for(secs(1)).unwrap();
    let half: Vec<_> = (0..10).collect();
    cluster.network.partition(&[&half]);
    for _ in 0..600 {
        deliveries.broadcast(&mut cluster, 0, 256).unwrap();
        cluster.broadcast(1, &[1; 200]).unwrap();
        cluster.run_for(Duration::from_millis(100)).unwrap();
    }
    cluster.network.heal_partitions();
    cluster.run_for(secs(60)).unwrap();
    let delivered = deliveries.collect_report(&mut cluster);
    assert!(delivered.missing > 0, "the partition was too short for this test");
    assert_eq!(delivered.missed_bytes, delivered.missing * 263);
    assert_eq!(delivered.missed_unknown, 10);
    assert_eq!([delivered.duplicates, delivered.out_of_order], [0; 2]);
}

#[test]
fn a_direct_message_is_confirmed_once_or_times_out() {
    let mut cluster = cluster(20, 300, 8);
    let (receiver, dead) = (cluster.id(1), cluster.id(2));
    let send = |cluster: &mut Cluster, to: NodeId, len: usize| {
        cluster.with_messaging_layer(0, |messages, node, now| {
            messages.send_to(node, to, (PayloadKind::Message, &vec![1; len]), secs(2), now)
        })
    };
    for len in (0..100).map(|turn| if turn == 50 { 100_000 } else { 100 + turn }) {
        send(&mut cluster, receiver, len).unwrap();
        cluster.run_for(Duration::from_millis(50)).unwrap();
    }
    cluster.run_for(secs(2)).unwrap();
    let count = |mail: &[MessageEvent], wanted: fn(&MessageEventKind) -> bool| {
        mail.iter().filter(|mail| wanted(&mail.kind)).count()
    };
    let received = cluster.take_message_events(1);
    assert_eq!(count(&received, |content| matches!(content, MessageEventKind::Message(..))), 100);
    let confirmed = cluster.take_message_events(0);
    assert!(count(&confirmed, |content| *content == MessageEventKind::Delivered) >= 99);

    cluster.crash_host(2);
    send(&mut cluster, dead, 10).unwrap();
    cluster.run_for(secs(3)).unwrap();
    assert_eq!(
        count(&cluster.take_message_events(0), |content| *content == MessageEventKind::TimedOut),
        1
    );
    cluster.run_for(secs(30)).unwrap();
    assert_eq!(send(&mut cluster, dead, 10), Err(SendError::NoSuchMember));
    let others = (3..20).flat_map(|node| cluster.take_message_events(node)).count();
    assert_eq!(others, 0, "no other node receives it");
}

/// Memory limits of an embedded device: 16 remote logs of 72 bytes each, and 512 bytes for local
/// messages.
const EMBEDDED_MEMORY: HeapMemory =
    HeapMemory::new().with_max_logs(16).with_max_log_len(512).with_max_store(16 * 72);

#[test]
fn devices_with_small_datagrams_get_every_message_at_twenty_percent_loss() {
    let scenario = Scenario::new("messages", 9, storage::server(32, 0));
    let config = Config::lan().with_max_datagram_len(127);
    let messaging: MessagingConfigFn = |_| (MessagesConfig::embedded(), EMBEDDED_MEMORY);
    let link = Link::lan().with_loss(200);
    let mut cluster =
        Layers::default().with_messaging(messaging).cluster(Scenario { config, link, ..scenario });
    cluster.add_nodes(16);
    cluster.fill_tables();
    cluster.run_for(secs(5)).unwrap();
    let mut deliveries = DeliveryTracker::default();
    for turn in 0..100 {
        deliveries.broadcast(&mut cluster, turn % 16, 50).unwrap();
        cluster.run_for(secs(1)).unwrap();
    }
    cluster.run_for(secs(15)).unwrap();
    let delivered = deliveries.collect_report(&mut cluster);
    assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
}

#[test]
fn embedded_devices_among_servers_get_every_message() {
    let messaging = |node| match node % 5 {
        0 => (MessagesConfig::embedded(), EMBEDDED_MEMORY.with_max_logs(64)),
        _ => (MessagesConfig::lan(), HeapMemory::default()),
    };
    let mut cluster = cluster_with(50, 300, 10, messaging);
    let mut deliveries = DeliveryTracker::default();
    for turn in 0..200 {
        deliveries.broadcast(&mut cluster, turn * 7 % 50, 50).unwrap();
        cluster.run_for(Duration::from_millis(100)).unwrap();
    }
    cluster.run_for(secs(15)).unwrap();
    let delivered = deliveries.collect_report(&mut cluster);
    assert!(delivered.is_exactly_once_in_order(), "{delivered:?}");
}

/// Five of the queried members crash, and five do not respond.
#[test]
fn a_query_collects_all_responses_and_reports_dead_and_silent_members() {
    const MUTE: core::ops::Range<usize> = 10..15;
    let mut cluster = cluster(NODES, 10, 11);
    (1..6).for_each(|node| cluster.crash_host(node));
    let (mut queries, start) = (Queries::default(), cluster.now());
    let members = (1..NODES).map(|node| cluster.id(node));
    queries.open(0, members, secs(60), (), start);
    let querier = cluster.id(0);
    cluster.broadcast(0, b"who is there?").unwrap();
    let mut elapsed = Duration::ZERO;
    let missing = |queries: &Queries<()>| queries.get(0).unwrap().missing.clone();
    while missing(&queries).len() > MUTE.len()
        && cluster.now().saturating_duration_since(start) < secs(60)
    {
        cluster.run_for(Duration::from_millis(5)).unwrap();
        for node in (6..NODES).filter(|node| !MUTE.contains(node)) {
            let is_query = |mail: &MessageEvent| {
                mail.from == querier && matches!(mail.kind, MessageEventKind::Message(..))
            };
            if cluster.take_message_events(node).iter().any(is_query) {
                let response = (PayloadKind::Response, &b"I am"[..]);
                let sent = cluster.with_messaging_layer(node, |messages, members, now| {
                    messages.send_to(members, querier, response, secs(5), now)
                });
                assert!(sent.is_ok());
            }
        }
        for mail in cluster.take_message_events(0) {
            let before = missing(&queries).len();
            queries.handle_response((0, mail.from), |()| true);
            assert_eq!(missing(&queries).len() + 1, before, "{:?} responds twice", mail.from);
            elapsed = cluster.now().saturating_duration_since(start);
        }
        let missing = missing(&queries);
        cluster.with_messaging_layer(0, |_, members, _| {
            let is_gone = |id: &NodeId| members.peer(*id).is_none_or(|member| !member.is_live);
            missing.into_iter().filter(is_gone).for_each(|id| queries.handle_member_gone(id));
        });
    }
    assert!(elapsed < Duration::from_millis(300), "the last response took {elapsed:?}");
    let query = queries.get(0).unwrap();
    assert_eq!(query.gone, (1..6).map(|node| cluster.id(node)).collect());
    assert_eq!(query.missing, MUTE.map(|node| cluster.id(node)).collect());
}

#[test]
fn a_message_too_large_for_its_receiver_times_out_and_later_ones_arrive() {
    let messaging = |node| match node {
        1 => (MessagesConfig::lan(), HeapMemory::default().with_max_log_len(5_000)),
        _ => (MessagesConfig::lan(), HeapMemory::default()),
    };
    let mut cluster = cluster_with(5, 10, 12, messaging);
    let receiver = cluster.id(1);
    let mut send = |len: usize| {
        let sent = cluster.with_messaging_layer(0, |messages, members, now| {
            messages.send_to(members, receiver, (PayloadKind::Message, &vec![1; len]), secs(3), now)
        });
        assert!(sent.is_ok());
        cluster.run_for(secs(4)).unwrap();
        cluster.take_message_events(0).iter().map(|mail| mail.kind).collect::<Vec<_>>()
    };
    assert_eq!(send(100_000), [MessageEventKind::TimedOut]);
    assert_eq!(send(100), [MessageEventKind::Delivered]);
}

#[test]
fn a_direct_message_fails_once_its_receiver_is_declared_dead() {
    let mut cluster = cluster(20, 10, 13);
    let dead = cluster.id(1);
    cluster.crash_host(1);
    let sent = cluster.with_messaging_layer(0, |messages, members, now| {
        messages.send_to(members, dead, (PayloadKind::Message, b"hello"), secs(600), now)
    });
    assert!(sent.is_ok());
    cluster.run_for(secs(15)).unwrap();
    assert_eq!(cluster.take_message_events(0).len(), 1);
}
