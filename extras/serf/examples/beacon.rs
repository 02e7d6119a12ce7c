//! A member of a Serf cluster in 50 lines, which needs only UDP: `beacon NAME IP:PORT SEED:PORT`.
//! It leaves when standard input ends.

use std::error::Error;
use std::io::{Read, stdin};
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swim_protocol::Instant;
use swim_serf::{Beacon, BeaconSettings};

static IS_OVER: AtomicBool = AtomicBool::new(false);

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, name, address, seed] = &arguments[..] else {
        return Err("usage: beacon NAME IP:PORT SEED:PORT".into());
    };
    let (address, seed): (SocketAddr, SocketAddr) = (address.parse()?, seed.parse()?);
    std::thread::spawn(|| {
        let _ = stdin().read_to_end(&mut Vec::new());
        IS_OVER.store(true, Ordering::Relaxed);
    });
    let settings = BeaconSettings {
        name,
        address,
        tags: &[("role", "sensor")],
        seeds: &[seed],
        label: "",
        keys: &[],
    };
    let start = std::time::Instant::now();
    let now = || Instant::ZERO.after(start.elapsed());
    // Another number for each start.
    let random = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos() as u64;
    let mut beacon = Beacon::new(settings, random, 0, now())?;
    let socket = UdpSocket::bind(address)?;
    let mut buffer = [0; 1_400];
    while !beacon.has_left() {
        if IS_OVER.load(Ordering::Relaxed) {
            beacon.leave(now());
        }
        while let Some(transmit) = beacon.poll_transmit(&mut buffer) {
            socket.send_to(&buffer[..transmit.len], transmit.to)?;
        }
        let wait = beacon.poll_timeout().since(now()).min(Duration::from_millis(200));
        socket.set_read_timeout(Some(wait.max(Duration::from_millis(1))))?;
        match socket.recv_from(&mut buffer) {
            // An error says why the datagram was rejected.
            Ok((len, from)) => drop(beacon.handle_datagram(from, &mut buffer[..len], now())),
            Err(_) => beacon.handle_timeout(now()),
        }
    }
    Ok(())
}
