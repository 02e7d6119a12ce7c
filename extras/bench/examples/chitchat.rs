//! A chitchat cluster member for `extras/bench/peers.py`. Usage: `chitchat ADDRESS SEED...`
//!
//! The program prints a line whenever a member comes up or goes down.

use std::collections::BTreeSet;
use std::env;
use std::error::Error;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use chitchat::transport::UdpTransport;
use chitchat::{ChitchatConfig, ChitchatId, ProtocolVersion};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let address: SocketAddr = arguments.next().ok_or("ADDRESS is missing")?.parse()?;
    let start = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs();
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(address.to_string(), start, address),
        cluster_id: "peers".into(),
        // chitchat has no defaults for these two durations. Quickwit, for which chitchat was
        // written, gossips every 1 s. chitchat's README recommends a grace period of 15 minutes.
        gossip_interval: Duration::from_secs(1),
        marked_for_deletion_grace_period: Duration::from_secs(15 * 60),
        listen_addr: address,
        seed_nodes: arguments.collect(),
        failure_detector_config: Default::default(),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    };
    let chitchat = chitchat::spawn_chitchat(config, Vec::new(), &UdpTransport).await?;
    let mut watcher = chitchat.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
    let mut known = BTreeSet::new();
    loop {
        watcher.changed().await?;
        let live = watcher.borrow_and_update().keys().map(|id| id.gossip_advertise_addr).collect();
        for address in known.difference(&live) {
            println!("down {address}");
        }
        for address in live.difference(&known) {
            println!("up {address}");
        }
        known = live;
    }
}
