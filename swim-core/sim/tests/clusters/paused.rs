//! R14: the host of a paused process still answers, that of a crashed machine does not.

use std::time::Duration;

use swim_protocol::wire::{Header, PacketWriter, Update};
use swim_protocol::{
    Address, Config, EncryptionMode, Event, Identity, Incarnation, Instant, Key, KeyRing, Label,
    Node, NodeId, NodeInfo, Nonces, Status,
};
use swim_sim::{
    Checks, Cluster, Failure, Link, Scenario, SimAddress, SimStorage, address, seeds, storage,
};

type Outcome = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
const VICTIM: usize = 3;

fn settled(name: &'static str, seed: u64) -> Result<Cluster, Failure> {
    settled_with(16, name, seed)
}

fn settled_with(members: usize, name: &'static str, seed: u64) -> Result<Cluster, Failure> {
    settle(members, scenario(name, seed))
}

fn scenario(name: &'static str, seed: u64) -> Scenario {
    Scenario::new(name, seed, storage::server(64, 0))
}

fn keys(_node: usize) -> (KeyRing, EncryptionMode) {
    (KeyRing::new(Key::new([7; 32])), EncryptionMode::Require)
}

fn distrusting() -> Config {
    Config { distrust_icmp: true, ..Config::lan() }
}

fn settle(members: usize, scenario: Scenario) -> Result<Cluster, Failure> {
    let seed = scenario.seed;
    let link = Link::lan().losing(10);
    let mut cluster = Cluster::new(Scenario { checks: Checks::Light, link, ..scenario });
    cluster.add_many(members);
    cluster.fill_tables();
    cluster.run_for(SECOND * 10 + Duration::from_millis(seed * 379 % 1_000))?;
    Ok(cluster)
}

/// When each member reported the death of the victim, after `start`.
fn reported(cluster: &Cluster, start: Instant) -> Vec<Duration> {
    let victim = cluster.id(VICTIM);
    let since = cluster.events().iter().filter(|heard| heard.at >= start);
    let deaths = since.filter(|heard| heard.event == Event::MemberDead(victim));
    deaths.map(|heard| heard.at.since(start)).collect()
}

/// The machine of the victim fails now. All `others` report its death within six seconds.
fn expect_crash_is_known(cluster: &mut Cluster, others: usize) -> Outcome {
    let start = cluster.now();
    cluster.switch_off(VICTIM, start.after(SECOND * 60));
    cluster.run_for(SECOND * 6)?;
    cluster.expect("all know of it", reported(cluster, start).len() == others)
}

#[test]
fn a_process_that_pauses_for_eight_seconds_stays_a_member() -> Outcome {
    let name = "a_process_that_pauses_for_eight_seconds_stays_a_member";
    for seed in seeds(1..11) {
        let mut cluster = settled(name, seed)?;
        let start = cluster.now();
        cluster.freeze(VICTIM, SECOND * 8);
        cluster.run_for(SECOND * 5)?;
        let victim = cluster.id(VICTIM);
        let paused = |node: &Node<SimAddress, SimStorage>| {
            node.member(victim).is_some_and(|member| member.paused)
        };
        let all = (0..16).filter(|&node| node != VICTIM);
        let know = all.filter(|&node| cluster.node(node).is_some_and(&paused)).count();
        cluster.expect("all know that it has paused", know == 15)?;
        cluster.run_for(SECOND * 20)?;
        cluster.expect("no member declares it dead", reported(&cluster, start).is_empty())?;
        cluster.expect("and all see all", cluster.views_complete())?;
    }
    Ok(())
}

/// This is also the longest that an attacker gains that forges each answer of a host that is down.
#[test]
fn a_process_that_hangs_is_dead_after_nine_to_fourteen_seconds() -> Outcome {
    let name = "a_process_that_hangs_is_dead_after_nine_to_fourteen_seconds";
    for seed in seeds(1..11) {
        let mut cluster = settled(name, seed)?;
        let start = cluster.now();
        cluster.freeze(VICTIM, SECOND * 60);
        cluster.run_for(SECOND * 20)?;
        let times = reported(&cluster, start);
        println!("seed {seed}: {:?} to {:?}", times.first(), times.last());
        let (least, most) = (SECOND * 9, SECOND * 14);
        cluster.expect("all know of it", times.len() == 15)?;
        cluster.expect("in time", times.iter().all(|time| (least..most).contains(time)))?;
    }
    Ok(())
}

#[test]
fn a_process_that_has_paused_is_still_dead_soon_if_its_machine_crashes() -> Outcome {
    let name = "a_process_that_has_paused_is_still_dead_soon_if_its_machine_crashes";
    for seed in seeds(1..11) {
        let mut cluster = settled(name, seed)?;
        for pause in [4, 8, 10] {
            cluster.freeze(VICTIM, SECOND * pause);
            cluster.run_for(SECOND * (pause + 30))?;
        }
        expect_crash_is_known(&mut cluster, 15)?;
    }
    Ok(())
}

/// Three of four pause at once, so the fourth suspects itself, and accuses none of them.
#[test]
fn a_pause_that_caused_no_suspicion_delays_no_later_detection() -> Outcome {
    let name = "a_pause_that_caused_no_suspicion_delays_no_later_detection";
    for seed in seeds(1..11) {
        let mut cluster = settled_with(4, name, seed)?;
        [1, 2, VICTIM].into_iter().for_each(|node| cluster.freeze(node, SECOND * 9));
        cluster.run_for(SECOND * 21)?;
        expect_crash_is_known(&mut cluster, 3)?;
    }
    Ok(())
}

#[test]
fn a_machine_that_crashes_just_after_a_pause_of_its_process_is_dead_as_soon() -> Outcome {
    let name = "a_machine_that_crashes_just_after_a_pause_of_its_process_is_dead_as_soon";
    for seed in seeds(1..11) {
        let mut cluster = settled_with(4, name, seed)?;
        cluster.freeze(VICTIM, SECOND * 8);
        cluster.run_for(Duration::from_millis(8_300))?;
        expect_crash_is_known(&mut cluster, 3)?;
    }
    Ok(())
}

#[test]
fn a_machine_that_stands_still_is_dead_as_soon_as_one_that_crashed() -> Outcome {
    let name = "a_machine_that_stands_still_is_dead_as_soon_as_one_that_crashed";
    for seed in seeds(1..6) {
        let mut cluster = settled(name, seed)?;
        expect_crash_is_known(&mut cluster, 15)?;
    }
    Ok(())
}

#[test]
fn a_paused_process_that_is_killed_is_dead_within_three_seconds() -> Outcome {
    let name = "a_paused_process_that_is_killed_is_dead_within_three_seconds";
    for seed in seeds(1..11) {
        let mut cluster = settled(name, seed)?;
        cluster.freeze(VICTIM, SECOND * 60);
        cluster.run_for(Duration::from_millis(3_200))?;
        let start = cluster.now();
        cluster.kill(VICTIM);
        cluster.run_for(SECOND * 3)?;
        cluster.expect("all know of it", reported(&cluster, start).len() == 15)?;
    }
    Ok(())
}

/// As when a container gets the address of another one. Its host answers, but no process has
/// paused.
#[test]
fn a_member_is_dead_as_soon_if_another_node_has_its_address() -> Outcome {
    let name = "a_member_is_dead_as_soon_if_another_node_has_its_address";
    for seed in seeds(1..11) {
        for joins in [true, false] {
            let mut cluster = settled(name, seed)?;
            let successor = cluster.add(NodeId::new(4_711));
            cluster.reuse_address(successor, VICTIM);
            let start = cluster.now();
            cluster.restart(successor);
            if joins {
                cluster.join(successor, 0);
            }
            cluster.run_for(SECOND * 6)?;
            cluster.expect("all know of it", reported(&cluster, start).len() >= 15)?;
        }
    }
    Ok(())
}

/// For `seconds`, all other members get bytes that are no packet from the address of the victim.
fn run_with_junk(cluster: &mut Cluster, seconds: u32) -> Outcome {
    let from = cluster.address(VICTIM);
    for _ in 0..seconds * 5 {
        for node in (0..cluster.len()).filter(|&node| node != VICTIM) {
            let mut junk = *b"unknown command";
            cluster.command(node, |node, now| node.handle_datagram(from, &mut junk, now).is_ok());
        }
        cluster.run_for(SECOND / 5)?;
    }
    Ok(())
}

/// The host of the victim answers, and reports no "port unreachable" for its port.
#[test]
fn a_member_without_a_key_is_dead_as_soon_if_another_program_answers_at_its_address() -> Outcome {
    let name = "a_member_without_a_key_is_dead_as_soon_if_another_program_answers_at_its_address";
    for seed in seeds(1..11) {
        let mut cluster = settled(name, seed)?;
        let start = cluster.now();
        cluster.freeze(VICTIM, SECOND * 60);
        run_with_junk(&mut cluster, 6)?;
        cluster.expect("all know of it", reported(&cluster, start).len() == 15)?;
    }
    Ok(())
}

#[test]
fn forged_bytes_from_the_address_of_a_paused_member_do_not_shorten_its_time() -> Outcome {
    let name = "forged_bytes_from_the_address_of_a_paused_member_do_not_shorten_its_time";
    for seed in seeds(1..4) {
        let encrypted = Scenario { keys: Some(keys), ..scenario(name, seed) };
        for scenario in [encrypted, Scenario { config: distrusting(), ..scenario(name, seed) }] {
            let mut cluster = settle(8, scenario)?;
            let start = cluster.now();
            cluster.freeze(VICTIM, SECOND * 8);
            run_with_junk(&mut cluster, 15)?;
            cluster.expect("no member declares it dead", reported(&cluster, start).is_empty())?;
        }
    }
    Ok(())
}

/// The attacker forges errors about all members, so also about the relays.
#[test]
fn members_that_distrust_icmp_wait_for_a_paused_process_despite_forged_errors() -> Outcome {
    let name = "members_that_distrust_icmp_wait_for_a_paused_process_despite_forged_errors";
    for seed in seeds(1..6) {
        let mut cluster = settle(5, Scenario { config: distrusting(), ..scenario(name, seed) })?;
        cluster.freeze(VICTIM, SECOND * 8);
        for _ in 0..750 {
            for node in (0..5).filter(|&node| node != VICTIM) {
                for refused in 0..5 {
                    let address = cluster.address(refused);
                    cluster.command(node, |node, now| node.handle_port_unreachable(address, now));
                }
            }
            cluster.run_for(SECOND / 50)?;
        }
        cluster.expect("no member is declared dead", cluster.total(|stats| stats.died) == 0)?;
    }
    Ok(())
}

#[test]
fn members_that_distrust_icmp_detect_a_killed_process_like_one_that_hangs() -> Outcome {
    let name = "members_that_distrust_icmp_detect_a_killed_process_like_one_that_hangs";
    for seed in seeds(1..6) {
        let mut cluster = settle(16, Scenario { config: distrusting(), ..scenario(name, seed) })?;
        let start = cluster.now();
        cluster.kill(VICTIM);
        cluster.run_for(SECOND * 14)?;
        let times = reported(&cluster, start);
        println!("seed {seed}: {:?} to {:?}", times.first(), times.last());
        cluster.expect("all know of it", times.len() == 15)?;
        cluster.expect("not early", times.iter().all(|time| *time > SECOND * 9))?;
    }
    Ok(())
}

/// A node that knows others, which do not answer, and the packets that it has sent.
struct Observer {
    node: Node<SimAddress, SimStorage>,
    now: Instant,
    sent: Vec<(SimAddress, Vec<u8>)>,
}

impl Observer {
    fn new(config: Config, others: u32) -> Self {
        let identity = Identity::new(NodeId::new(1), address(1));
        let storage = storage::server(16, 0);
        let node = Node::new(identity, config, storage, 1, Instant::ZERO).unwrap();
        let mut observer = Self { node, now: Instant::ZERO, sent: Vec::new() };
        (2..2 + others).for_each(|member| observer.introduce(member));
        observer
    }

    fn introduce(&mut self, member: u32) {
        let (sender, incarnation) = (NodeId::new(member.into()), Incarnation::new(0));
        let header = Header { label: Label::default(), sender, incarnation, period: 0 };
        let mut packet = [0; 200];
        let mut writer = PacketWriter::new(&mut packet, &header).unwrap();
        let info = NodeInfo::new(incarnation, 0, address(member));
        assert!(writer.update(&Update::alive(sender, info)));
        let len = writer.finish();
        self.node.handle_datagram(address(member), &mut packet[..len], self.now).unwrap();
    }

    fn run_until(&mut self, end: Instant) {
        let mut buffer = [0; 1_400];
        while self.now < end {
            while let Some(sent) = self.node.poll_transmit(self.now, &mut buffer) {
                self.sent.push((sent.to, buffer[..sent.len].to_vec()));
            }
            while self.node.poll_event().is_some() {}
            self.now = self.node.poll_timeout().map_or(end, |next| next.min(end));
            self.node.handle_timeout(self.now);
        }
    }

    /// The last ping to a closed port.
    fn closed_port_ping(&self) -> (SimAddress, Vec<u8>) {
        let is_closed = |(to, _): &&(SimAddress, Vec<u8>)| to.closed_port() == Some(*to);
        self.sent.iter().rfind(is_closed).unwrap().clone()
    }
}

#[test]
fn the_answer_of_a_host_counts_only_for_the_ping_that_it_quotes() {
    let mut observer = Observer::new(Config::lan(), 3);
    let now = Instant::ZERO.after(SECOND * 2);
    observer.run_until(now);
    let (closed_port, ping) = observer.closed_port_ping();
    let mut forged = ping.clone();
    let number = forged.len() - 10;
    forged[number..].iter_mut().for_each(|byte| *byte ^= 0x55);
    for quote in [&[][..], &[0; 64], &forged] {
        assert!(!observer.node.handle_quoted_port_unreachable(closed_port, quote, now));
    }
    assert!(observer.node.handle_quoted_port_unreachable(closed_port, &ping, now));
    let gone = now.after(SECOND * 30);
    observer.run_until(gone);
    assert!(!observer.node.handle_quoted_port_unreachable(closed_port, &ping, gone), "recorded");
    let members = observer.node.members();
    assert!(members.filter(|member| member.status == Status::Suspect).all(|it| !it.paused));
}

/// Only a program at the address, or an attacker on the path, can return the ping.
#[test]
fn a_member_with_a_key_has_not_paused_if_its_address_returns_the_ping() {
    let member = address(2);
    let cases = [
        (Config::lan(), member, false),
        (Config::lan(), address(66), true),
        (distrusting(), member, true),
    ];
    for (config, returned_from, has_paused) in cases {
        let mut observer = Observer::new(config, 1);
        let (ring, mode) = keys(0);
        let nonces = Nonces { salt: 77, seconds: 1_000_000 };
        observer.node.set_keys(ring, mode, nonces, Instant::ZERO).unwrap();
        while observer.node.stats().suspected == 0 {
            observer.run_until(observer.now.after(SECOND / 50));
            for (to, mut packet) in std::mem::take(&mut observer.sent) {
                let (node, now) = (&mut observer.node, observer.now);
                if to == member {
                    assert!(node.handle_datagram(returned_from, &mut packet, now).is_err());
                } else {
                    assert!(node.handle_quoted_port_unreachable(to, &packet, now));
                }
            }
        }
        assert_eq!(observer.node.member(NodeId::new(2)).unwrap().paused, has_paused);
    }
}
