//! Status output on the serial console. Each line consists of a keyword followed by `key=value`
//! pairs.

use embassy_time::Instant;
use swim_embassy::swim_protocol::{Event, Warning};
use swim_embassy::{Ipv4Endpoint, Lagged};

use crate::startup::Swim;
use crate::{console_println, stack_usage};

/// Prints the startup line with the local node's ID and address.
pub fn print_started(swim: Swim) {
    let local = swim.local();
    let address = local.address.unwrap_or(Ipv4Endpoint::UNREACHABLE);
    console_println!("started id={} address={address} generation={}", local.id, local.generation);
}

/// Prints each cluster event on its own line.
#[embassy_executor::task]
pub async fn print_events(swim: Swim) {
    let Ok(mut events) = swim.events() else {
        return console_println!("error events=none");
    };
    loop {
        match events.next().await {
            Ok(event) => print_event(swim, &event),
            Err(Lagged(missed)) => {
                console_println!("event=lagged missed={missed} at_ms={}", uptime_ms())
            }
        }
    }
}

fn print_event(swim: Swim, event: &Event<Ipv4Endpoint>) {
    let (live, at_ms) = (swim.live_count(), uptime_ms());
    let about = |what| {
        let Some(id) = event.member() else { return };
        let member = swim.member(id);
        let name = member.as_ref().and_then(|member| member.name()).unwrap_or("-");
        console_println!("event={what} name={name} id={id} live={live} at_ms={at_ms}");
    };
    match event {
        Event::JoinAccepted { seed, by } => {
            console_println!("event=admitted seed={seed} id={by} live={live} at_ms={at_ms}");
        }
        Event::JoinRejected { seed, reason } => {
            console_println!("event=join-rejected seed={seed} reason={reason:?} at_ms={at_ms}");
        }
        Event::MemberJoined(_) => about("joined"),
        Event::MemberSuspected(_) => about("suspected"),
        Event::MemberRecovered(_) => about("recovered"),
        Event::MemberDead { .. } => about("dead"),
        Event::MemberLeft(_) => about("left"),
        Event::MemberRestarted(_) => about("restarted"),
        Event::MemberUpdated(_) => about("updated"),
        Event::MemberForgotten(_) => about("forgotten"),
        Event::DeclaredDead { by } => console_println!("event=declared-dead id={by} at_ms={at_ms}"),
        Event::Asleep(_) => console_println!("event=asleep at_ms={at_ms}"),
        Event::LeftCluster(_) => console_println!("event=left-cluster at_ms={at_ms}"),
        Event::IdLost { other_address } => {
            console_println!("event=id-lost other_address={other_address}")
        }
        Event::Warning(Warning::TableFull) => {
            console_println!("event=table-full live={live} at_ms={at_ms}")
        }
        other => console_println!("event=other what={other:?} at_ms={at_ms}"),
    }
}

/// Prints one line per member, followed by the member counts.
pub fn print_members(swim: Swim) {
    let mut known = 0;
    for member in swim.members() {
        let address = member.address.unwrap_or(Ipv4Endpoint::UNREACHABLE);
        let (id, status, incarnation) = (member.id, member.status, member.incarnation);
        let (asleep, generation) = (member.asleep, member.generation);
        console_println!(
            "member id={id} status={status} asleep={asleep} incarnation={incarnation} \
             generation={generation} address={address}"
        );
        known += 1;
    }
    console_println!("members live={} known={known} at_ms={}", swim.live_count(), uptime_ms());
}

/// Prints the most important counters and the peak stack usage in bytes.
pub fn print_counters(swim: Swim) {
    let stats = swim.stats();
    let (sent, received) = (stats.packets_sent, stats.packets_received);
    console_println!(
        "packets sent={sent} received={received} malformed={}",
        stats.rejected_malformed
    );
    let (started, acked, failed) = (stats.probes, stats.probes_acked, stats.probes_failed);
    console_println!("probes started={started} acked={acked} failed={failed}");
    let socket = swim.socket_stats();
    let (timed_out, unresolved) = (socket.sends_timed_out, socket.sends_unresolved);
    console_println!("socket sends_timed_out={timed_out} sends_unresolved={unresolved}");
    let depth = stack_usage::usage();
    console_println!(
        "stack starting={} running={} size={}",
        depth.starting,
        depth.running,
        depth.size
    );
}

fn uptime_ms() -> u64 {
    Instant::now().as_millis()
}
