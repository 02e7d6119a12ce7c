//! Serves queries over UDP and TCP.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::answer::{DATAGRAM_LEN_MAX, Found, Missing, Zone, deferral};
use super::budget::Budgets;
use super::clients::{Clients, HasAnswer};
use super::datagrams::Datagrams;
use crate::agent::Wakeups;
use crate::agent::lock;

/// A client that sends nothing for this time is disconnected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A client is disconnected after this time, between two questions. It can connect again.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// The delay after a failure to accept a client.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
/// The source of a datagram can be forged. So another machine gets at most so many times the length
/// of the question, and asks again over TCP for more.
const AMPLIFICATION_MAX: usize = 4;
/// Questions in a second from each address of another machine. The answers to further datagrams are
/// empty: ask again over TCP. There, further questions wait.
const REMOTE_QUESTIONS_MAX: u32 = 1_000;

/// Queries that were answered, and others.
pub static ANSWERED: AtomicU64 = AtomicU64::new(0);
pub static IGNORED: AtomicU64 = AtomicU64::new(0);

fn count(is_answered: bool) {
    let counter = if is_answered { &ANSWERED } else { &IGNORED };
    counter.fetch_add(1, Ordering::Relaxed);
}

pub type Find = Box<dyn FnMut(&str) -> Result<Arc<Found>, Missing> + Send>;

pub type SharedZone = Arc<Mutex<Zone<Find>>>;

pub async fn serve_datagrams(socket: Datagrams, zone: SharedZone, wakeups: &Wakeups) {
    let mut request = [0; DATAGRAM_LEN_MAX as usize];
    let mut budgets = Budgets::new(REMOTE_QUESTIONS_MAX);
    loop {
        // Errors are those of former answers.
        let Ok((len, path)) = socket.receive(&mut request).await else { continue };
        let ip = path.client.ip().to_canonical();
        if !is_near(ip) {
            count(false);
            continue;
        }
        let request = &request[..len];
        wakeups.caught_up().await;
        let answer = if budgets.count(ip).is_err() {
            deferral(request)
        } else if ip.is_loopback() {
            lock(&zone).answer(request, DATAGRAM_LEN_MAX, true)
        } else {
            let len_max = DATAGRAM_LEN_MAX.min((len * AMPLIFICATION_MAX) as u16);
            lock(&zone).answer(request, len_max, true)
        };
        count(answer.is_some());
        if let Some(answer) = answer {
            // An error if the client has ended.
            let _ = socket.answer(&answer, path).await;
        }
    }
}

pub async fn serve_streams(
    listener: TcpListener,
    zone: SharedZone,
    wakeups: Arc<Wakeups>,
    clients_max: usize,
) {
    // Not those of datagrams, whose sources can be forged.
    let budgets = Arc::new(Mutex::new(Budgets::new(REMOTE_QUESTIONS_MAX)));
    let mut clients = Clients::new(clients_max);
    loop {
        let Ok((stream, client)) = listener.accept().await else {
            // Such as too many open files.
            sleep(ACCEPT_DELAY).await;
            continue;
        };
        let source = client.ip().to_canonical();
        if !is_near(source) {
            continue;
        }
        let (zone, budgets) = (Arc::clone(&zone), Arc::clone(&budgets));
        let wakeups = Arc::clone(&wakeups);
        let serve = |has_answer| serve_stream(stream, source, has_answer, budgets, zone, wakeups);
        clients.spawn(source, serve).await;
    }
}

/// # Errors
///
/// The client has ended, or is disconnected.
async fn serve_stream(
    mut stream: TcpStream,
    source: IpAddr,
    has_answer: HasAnswer,
    budgets: Arc<Mutex<Budgets>>,
    zone: SharedZone,
    wakeups: Arc<Wakeups>,
) -> io::Result<()> {
    let end = Instant::now() + CONNECTION_TIME_MAX;
    loop {
        let next_question_by = end.min(Instant::now() + IDLE_TIMEOUT);
        let len = timeout_at(next_question_by, stream.read_u16()).await??;
        // Longer requests only cost time.
        if len > DATAGRAM_LEN_MAX {
            return Ok(());
        }
        let mut request = vec![0; len.into()];
        timeout(IDLE_TIMEOUT, stream.read_exact(&mut request)).await??;
        loop {
            let counted = lock(&budgets).count(source);
            let Err(delay) = counted else { break };
            sleep(delay).await;
        }
        wakeups.caught_up().await;
        let answer = lock(&zone).answer(&request, u16::MAX, false);
        count(answer.is_some());
        let Some(answer) = answer else { return Ok(()) };
        let len = u16::try_from(answer.len()).map_err(io::Error::other)?;
        let message = [&len.to_be_bytes(), &answer[..]].concat();
        timeout(IDLE_TIMEOUT, stream.write_all(&message)).await??;
        has_answer.set();
    }
}

/// Whether a client is on this machine, or in a private network.
fn is_near(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            ip.is_loopback() || ip.is_private() || ip.is_link_local() || is_shared(ip)
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

/// 100.64.0.0/10 (RFC 6598): VPNs and cloud networks use it as a private network.
fn is_shared(ip: Ipv4Addr) -> bool {
    let [first, second, ..] = ip.octets();
    first == 100 && second & 0b1100_0000 == 64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_in_private_networks_are_near() {
        for (ip, expected) in [
            ("127.0.0.1", true),
            ("10.1.2.3", true),
            ("100.64.0.0", true),
            ("100.127.255.255", true),
            ("100.63.255.255", false),
            ("100.128.0.0", false),
            ("8.8.8.8", false),
            ("fd00::1", true),
            ("2001:db8::1", false),
        ] {
            assert_eq!(is_near(ip.parse().unwrap()), expected, "{ip}");
        }
    }
}
