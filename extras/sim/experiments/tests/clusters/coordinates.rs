//! Network coordinates on generated RTT matrices, with faults and with forged frames.

use std::time::Duration;

use swim_coordinates::Vivaldi;
use swim_protocol::layer::Layer;
use swim_protocol::{AcceptedPacket, NodeId, Transmit};
use swim_sim::{
    CheckLevel, Cluster, Link, RttMatrix, Scenario, SimAddress, SimContext, SimStorage, storage,
    test_rng_seeds,
};

const SECOND: Duration = Duration::from_secs(1);
const REQUEST: u8 = 56;
const RESPONSE: u8 = 57;

/// The RTT between two nodes, in milliseconds.
type Topology = fn(usize, usize) -> f64;
const RACKS: Topology = |a, b| if a % 3 == b % 3 { 0.1 } else { 0.3 };
const REGIONS: Topology = |a, b| [[2., 70., 140.], [70., 2., 90.], [140., 90., 2.]][a % 3][b % 3];
/// Slow access links, which only heights can model. Many RTTs exceed the probe interval.
const STAR: Topology = |a, b| 80.0 * (a + b) as f64;

/// The fields of a frame according to `WIRE.md`: nonce, position, height and error.
type Body = (u32, [f32; 10]);
type Layers = (Option<Vivaldi>, Tap);

/// Records the frames that a node receives, and sends forged ones.
#[derive(Default)]
struct Tap {
    received: Vec<(u8, Body)>,
    outgoing: Option<(NodeId, u8, Body)>,
}

impl Layer<SimAddress, SimStorage> for Tap {
    fn handle_packet(&mut self, _: &mut SimContext<'_>, packet: &AcceptedPacket<'_>) {
        let frames = packet.frames().filter(|frame| matches!(frame.kind, REQUEST | RESPONSE));
        self.received.extend(frames.map(|frame| (frame.kind, frame.read().unwrap())));
    }

    fn poll_transmit(
        &mut self,
        cx: &mut SimContext<'_>,
        buffer: &mut [u8],
    ) -> Option<Transmit<SimAddress>> {
        let (to, kind, body) = self.outgoing.take()?;
        cx.write_packet(to, buffer, |packet| packet.write_frame(kind, &body)).ok()
    }
}

/// Starts `count` nodes with the layer, and one more without it.
fn start(count: usize, topology: Topology, seed: u64) -> Cluster {
    let scenario = Scenario::new("coordinates", seed, storage::server(32, 0));
    let mut cluster = Cluster::new(Scenario {
        checks: CheckLevel::Light,
        false_deaths_forbidden: false,
        ..scenario
    });
    let row = |a| (0..=count).map(|b| format!("{} ", topology(a, b))).collect::<String>() + "\n";
    let text: String = (0..=count).map(row).collect();
    cluster.network.set_rtt_matrix(RttMatrix::parse(&text, SECOND / 1_000).unwrap());
    let plain = NodeId::from_name("plain");
    cluster.set_layer_factory(move |node, _| {
        ((node.id() != plain).then(Vivaldi::new), Tap::default())
    });
    cluster.add_nodes(count);
    cluster.add_node(plain);
    cluster.join_all(0);
    cluster
}

fn vivaldi(cluster: &Cluster, node: usize) -> &Vivaldi {
    cluster.layer::<Layers>(node).unwrap().0.as_ref().unwrap()
}

fn received(cluster: &Cluster, node: usize) -> &[(u8, Body)] {
    &cluster.layer::<Layers>(node).unwrap().1.received
}

/// Asserts that the median error of every node's estimates is below 15%.
#[track_caller]
fn assert_accurate(cluster: &Cluster, topology: Topology) {
    let count = cluster.len() - 1;
    let coordinate = |node| vivaldi(cluster, node).coordinate().unwrap();
    for a in 0..count {
        let estimate = |b| coordinate(a).rtt_to(&coordinate(b)).as_secs_f64() * 1e3;
        let error = |b| (estimate(b) / topology(a, b) - 1.0).abs();
        let mut errors: Vec<_> = (0..count).filter(|&b| b != a).map(error).collect();
        errors.sort_by(f64::total_cmp);
        let seed = cluster.run_summary().seed;
        assert!(errors[errors.len() / 2] < 0.15, "seed {seed}, node {a}: {errors:.2?}");
    }
}

#[test]
fn estimates_survive_loss_pauses_restarts_and_partitions() {
    for seed in test_rng_seeds(0..1) {
        for (count, topology) in [(2, RACKS), (2, REGIONS), (12, RACKS), (12, REGIONS), (12, STAR)]
        {
            let mut cluster = start(count, topology, seed);
            cluster.network.link = Link::lan().with_loss(100);
            cluster.run_for(240 * SECOND).unwrap();
            for node in 0..count {
                cluster.freeze(node, 2 * SECOND);
                cluster.run_for(5 * SECOND).unwrap();
                assert_accurate(&cluster, topology);
            }

            cluster.kill_process(1);
            cluster.restart(1);
            assert_eq!(vivaldi(&cluster, 1).coordinate(), None);
            cluster.join(1, 0);
            cluster.run_for(120 * SECOND).unwrap();
            assert_accurate(&cluster, topology);

            cluster.network.partition(&[&Vec::from_iter((0..count).step_by(3))]);
            cluster.run_for(60 * SECOND).unwrap();
            cluster.network.heal_partitions();
            cluster.run_for(60 * SECOND).unwrap();
            assert_accurate(&cluster, topology);
            assert_eq!(received(&cluster, count), [], "sent to a member without the layer");
        }
    }
}

#[test]
fn one_sample_counts_per_interval_and_none_during_sleep() {
    let mut cluster = start(2, RACKS, 1);
    cluster.network.link.duplication_permille = 1_000;
    cluster.run_for(10 * SECOND).unwrap();
    assert!(cluster.sleep(0, 30 * SECOND));
    for expected in [0, 20] {
        cluster.run_for(8 * SECOND).unwrap();
        let samples = |it: &Cluster| [0, 1].map(|node| vivaldi(it, node).stats().samples);
        let before = samples(&cluster);
        cluster.run_for(20 * SECOND).unwrap();
        assert_eq!(samples(&cluster), before.map(|count| count + expected));
    }
}

#[test]
fn a_response_that_waited_for_a_stalled_process_is_not_a_sample() {
    let mut cluster = start(2, REGIONS, 1);
    cluster.run_for(10 * SECOND).unwrap();
    let requests = |it: &Cluster| received(it, 1).iter().filter(|it| it.0 == REQUEST).count();
    let before = requests(&cluster);
    while requests(&cluster) == before {
        cluster.run_for(SECOND / 100).unwrap();
    }
    let coordinate = vivaldi(&cluster, 0).coordinate();
    cluster.freeze(0, 2 * SECOND);
    cluster.run_for(2 * SECOND + SECOND / 100).unwrap();
    assert_eq!(vivaldi(&cluster, 0).coordinate(), coordinate);
    assert_eq!(vivaldi(&cluster, 0).stats().samples_lost, 1);
}

#[test]
fn invalid_frames_and_unsolicited_responses_have_no_effect() {
    let mut cluster = start(1, RACKS, 1);
    cluster.run_for(5 * SECOND).unwrap();
    let victim = cluster.id(0);
    let mut send = |kind, values| {
        cluster
            .with_layer(1, |it: &mut Layers, _| it.1.outgoing = Some((victim, kind, (7, values))));
        cluster.run_for(SECOND / 100).unwrap();
    };
    for kind in [REQUEST, RESPONSE] {
        let anywhere = [f32::NAN, f32::INFINITY, 10.1, -10.1].map(|value| (0..10, value));
        for (fields, value) in anywhere.into_iter().chain([(8..10, 0.0)]) {
            for field in fields {
                let mut values = [0.5; 10];
                values[field] = value;
                send(kind, values);
            }
        }
        send(kind, [0.5; 10]);
    }
    assert_eq!(vivaldi(&cluster, 0).stats().frames_rejected, 2 * 42);
    assert_eq!(vivaldi(&cluster, 0).coordinate(), None);
    let initial = [0., 0., 0., 0., 0., 0., 0., 0., 5e-6, 1.5];
    assert_eq!(received(&cluster, 1), [(RESPONSE, (7, initial))]);
}
