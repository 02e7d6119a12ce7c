//! What `RUST_LOG=swim_tokio=debug` shows. The subscriber is global, so these tests have a process
//! of their own.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use swim_tokio::encryption::{EncryptionMode, Key, KeyRing};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Config, Label, Swim};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    static LOG: RefCell<String> = const { RefCell::new(String::new()) };
}

#[tokio::test(start_paused = true)]
async fn a_wrong_key_and_a_wrong_label_are_named() {
    let network = start(&["a"]).await;
    network.builder("b").keys(KeyRing::new(Key::new([1; 32]))).seed("a").start().await.unwrap();
    let config = Config::lan().with_label(Label::new("other"));
    network.builder("c").config(config).seed("a").start().await.unwrap();
    sleep(5 * SECOND).await;
    assert_logged("a", &format!("{}: the packet is encrypted with key", network.address("b")));
    let wrong_label = format!("{}: the packet is from a cluster with", network.address("c"));
    assert_eq!(count("a", &wrong_label), 2, "one line for each packet");
    assert_eq!(count("a", "rejected a packet"), 4, "two for each host");
}

#[tokio::test(start_paused = true)]
async fn a_member_logs_its_label_and_key_ids_at_the_start_and_after_a_change() {
    let swim = start(&[]).await.builder("a").label("shop").start().await.unwrap();
    let config = serde_json::to_value(Config::lan().with_label(Label::new("shop"))).unwrap();
    let label = format!("its label is {}; encryption is", config["label"].as_str().unwrap());
    assert!(LOG.take().contains(&format!("{label} off")));
    let keys = KeyRing::new(Key::new([1; 32]));
    let line = format!("{label} required; key IDs, primary first: {}", keys.primary_id());
    swim.set_keys(keys, EncryptionMode::Require).await.unwrap();
    assert!(LOG.take().contains(&line));
}

#[tokio::test(start_paused = true)]
async fn an_event_has_its_kind_and_the_name_and_address_of_its_member_as_fields() {
    let network = start(&["a", "b"]).await;
    network.partition(["b"]);
    sleep(20 * SECOND).await;
    let (id, address) = (swim_tokio::NodeId::from_name("b"), network.address("b"));
    for kind in ["member_suspected", "member_dead"] {
        let fields = format!(r#"event="{kind}" member={id} name="b" address={address}"#);
        assert_eq!(count_at("INFO", "a", &fields), 1, "{}", LOG.take());
    }
}

#[tokio::test(start_paused = true)]
async fn a_firewall_in_one_direction_shows_on_the_side_that_it_shields() {
    let network = start(&["a", "b"]).await;
    network.block("a", "b");
    sleep(40 * SECOND).await;
    assert_logged("b", "packets_received=0");
    assert_eq!(count("a", "packets_received=0"), 0);
}

/// The summary reads these counters by name, and omits one that the core no longer has.
#[tokio::test(start_paused = true)]
async fn the_summary_counts_joins_and_late_acks() {
    let _network = start(&["a", "b"]).await;
    sleep(40 * SECOND).await;
    for field in ["joins_sent=", "joins_accepted=", "acks_late="] {
        assert_logged("a", field);
    }
}

#[tokio::test(start_paused = true)]
async fn late_responses_are_reported_as_congestion() {
    let network = start(&["a", "b", "c", "d"]).await;
    sleep(20 * SECOND).await;
    assert_eq!(count("a", "congested"), 0);
    network.set_delay(4 * SECOND..=5 * SECOND);
    sleep(60 * SECOND).await;
    assert_logged("a", "a link may be congested");
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_rejected_packets_is_limited_and_hides_no_death() {
    let network = start(&["a", "b"]).await;
    for number in 0..30 {
        let config = Config::lan().with_label(Label::new("other"));
        network.builder(&format!("x{number}")).config(config).seed("a").start().await.unwrap();
    }
    network.partition(["b"]);
    sleep(7 * SECOND).await;
    assert_eq!(count("a", "rejected a packet"), 20);
    sleep(30 * SECOND).await;
    assert_logged("a", "the rate limit has suppressed");
    assert_logged("a", "b: no ack to direct pings");
    assert_logged("a", "b: declared dead: suspected for");
}

#[tokio::test(start_paused = true)]
async fn a_member_logs_when_its_flapping_starts_and_ends() {
    let network = start(&["a", "b", "c"]).await;
    let swim = network.builder("d").seed("a").start().await.unwrap();
    let logged = || {
        [("WARN", "this member is flapping"), ("INFO", "this member is no longer flapping")]
            .map(|(level, text)| count_at(level, "d", text))
    };
    flap(&network, &swim).await;
    assert_eq!(logged(), [1, 0]);
    sleep(120 * SECOND).await;
    assert_eq!(logged(), [1, 1]);
    flap(&network, &swim).await;
    swim.leave().await.unwrap();
    assert_eq!(logged(), [2, 1], "a leave is not a recovery");
    assert_eq!(count_at("WARN", "a", "flapping"), 0);
}

/// Interrupts the link of `swim` until the member announces that it is flapping.
async fn flap(network: &TestNetwork, swim: &Swim) {
    for _ in 0..10 {
        sleep(5 * SECOND).await;
        let local = swim.member(swim.id()).unwrap();
        if local.flapping {
            return;
        }
        network.partition(local.name());
        sleep(3 * SECOND).await;
        network.heal();
    }
    panic!("the member is still stable");
}

/// Starts a cluster whose log goes to this thread's [`LOG`].
async fn start(names: &[&str]) -> TestNetwork {
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG);
    // Only the first test installs it.
    let _ = subscriber.with_writer(|| LogWriter).with_ansi(false).try_init();
    LOG.take();
    let network = TestNetwork::new(1);
    for name in names {
        network.builder(name).seed(names[0]).start().await.unwrap();
    }
    sleep(2 * SECOND).await;
    network
}

#[track_caller]
fn assert_logged(member: &str, text: &str) {
    assert!(count(member, text) > 0, "{member} has not logged {text:?}:\n{}", LOG.take());
}

fn count(member: &str, text: &str) -> usize {
    count_at("DEBUG", member, text)
}

fn count_at(level: &str, member: &str, text: &str) -> usize {
    let prefix = format!("{level} member{{name={member}}}");
    LOG.with_borrow(|log| {
        log.lines().filter(|line| line.contains(&prefix) && line.contains(text)).count()
    })
}

struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.push_str(&String::from_utf8_lossy(bytes)));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
