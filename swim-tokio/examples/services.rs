//! Services that register themselves, and a client that always has a healthy one.
//!
//! ```text
//! cargo run -p swim-tokio --example services -- serve api-1 10.0.0.1:7946 10.0.0.1:5000
//! cargo run -p swim-tokio --example services -- serve api-2 10.0.0.2:7946 10.0.0.2:5000 10.0.0.1
//! cargo run -p swim-tokio --example services -- find 10.0.0.3:7946 10.0.0.1
//! ```

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use swim_tokio::{BindError, NodeId, Seed, Swim};
use tokio::time;

const HEALTHY: &[u8] = b"ok";

/// Joins the cluster as an instance of the service `api` that listens at `address`.
pub async fn register(
    name: &str,
    bind: SocketAddr,
    seed: Seed,
    address: &str,
) -> Result<Swim, BindError> {
    // The others get both entries together.
    let member = Swim::builder(name).bind(bind).join(seed);
    member.entry("api/address", address).entry("api/health", HEALTHY).start().await
}

/// The living members whose instance of a service is healthy, with its address.
pub fn healthy(swim: &Swim, service: &str) -> Vec<(NodeId, String)> {
    let state = swim.entries();
    let instances = state.members_with(&format!("{service}/health"));
    let healthy = instances.into_iter().filter(|(_, health)| **health == *HEALTHY);
    let address = |member: NodeId| {
        let address = state.get(member, &format!("{service}/address"))?;
        Some((member, String::from_utf8_lossy(&address).into_owned()))
    };
    healthy.filter_map(|(member, _)| address(member.id)).collect()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", name, bind, address, ref seed @ ..] => {
            let seed = seed.first().copied().unwrap_or(bind);
            let swim = register(name, bind.parse()?, seed.into(), address).await?;
            loop {
                time::sleep(Duration::from_secs(1)).await;
                let is_up = tokio::net::TcpStream::connect(address).await.is_ok();
                let health = if is_up { HEALTHY } else { b"failing" };
                // An equal value sends nothing.
                swim.entries().set("api/health", health).await?;
            }
        }
        ["find", bind, seed] => {
            let swim = Swim::builder("client").bind(bind).join(seed).start().await?;
            // If no seed answers, it begins with what is here.
            let _ = time::timeout(Duration::from_secs(10), swim.entries().complete()).await;
            let mut entries = swim.entries().watch("api/");
            loop {
                entries.changed().await?;
                println!("healthy: {:?}", healthy(&swim, "api"));
            }
        }
        _ => Err("expected: serve NAME BIND ADDRESS [SEED], or find BIND SEED".into()),
    }
}
