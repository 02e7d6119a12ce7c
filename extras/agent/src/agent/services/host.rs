//! Services that were registered with a host name. Entries contain IP addresses, so the agent
//! resolves the name periodically and moves the service, with its checks, to the current address.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::Services;
use super::checked::Checked;
use super::connect::{is_same_host, lookup};
use super::definition::Definition;
use super::health::State;
use crate::print::printable;

/// How long a lookup may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A name is resolved as often as its service is checked, within these limits.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How many addresses of a name are tried to find one that accepts connections, and for how long.
const CANDIDATES_MAX: usize = 8;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

impl Services {
    /// Sets the IP address of a service that has a host name.
    ///
    /// # Errors
    ///
    /// The name cannot be resolved.
    pub async fn resolve(&self, service: &mut Definition) -> Result<(), String> {
        let Some(host) = &service.host else { return Ok(()) };
        let found = timeout(LOOKUP_TIMEOUT, lookup(host, service.port)).await;
        let found = found.map_err(|_| format!("cannot resolve {}: timed out", printable(host)))?;
        let found = found.map_err(|problem| problem.reason)?;
        let current =
            self.0.known.lock().await.with_id(&service.id()).map(|current| {
                (current.definition.ip, !matches!(current.state(), State::Fails(_)))
            });
        let chosen = choose(found, current, self.0.swim.advertised().ip()).await;
        let ip = chosen.ok_or_else(|| format!("{} has no IP address", printable(host)))?;
        // Programs register the name of their machine, which Debian resolves to 127.0.1.1. Other
        // machines would connect to themselves, so they get the address of the agent.
        let is_this_machine = ip.is_loopback() && !is_same_host(host, "localhost");
        service.ip = (!is_this_machine).then_some(ip);
        Ok(())
    }

    /// Runs until the service is removed or replaced, which includes a move by this task.
    pub(super) async fn follow_host(self, service: Arc<Definition>) {
        let shortest = service.checks.iter().map(|check| check.interval).min();
        let interval = shortest.unwrap_or(INTERVAL_MAX).clamp(INTERVAL_MIN, INTERVAL_MAX);
        let mut has_warned = false;
        loop {
            sleep(interval).await;
            let outcome = self.update_address(&service).await;
            if let Err(reason) = &outcome
                && !has_warned
            {
                let id = printable(&service.id());
                tracing::warn!("the service {id} keeps its last address: {reason}");
            }
            has_warned = outcome.is_err();
        }
    }

    async fn update_address(&self, service: &Definition) -> Result<(), String> {
        let mut moved = service.clone();
        self.resolve(&mut moved).await?;
        if moved.ip == service.ip {
            return Ok(());
        }
        let moved = moved.complete()?;
        // The new address is checked before it is published.
        let checked = Checked::all(&self.0.swim, [moved.clone()]).await;
        // A registration that replaces the service aborts this task while it holds the lock.
        let mut known = self.0.known.lock().await;
        self.apply(&[], checked, &mut known).await.map_err(|error| error.to_string())?;
        known.save_service(moved);
        Ok(())
    }
}

/// Selects the address to publish. `current` is the published one, and whether the service is
/// healthy there. `own` is the agent's address.
async fn choose(
    mut found: Vec<SocketAddr>,
    current: Option<(Option<IpAddr>, bool)>,
    own: IpAddr,
) -> Option<IpAddr> {
    let (current, is_healthy) = current.unwrap_or_default();
    // Name servers rotate their answers, which must not move the service.
    found.sort_by_key(|it| (Some(it.ip()) != current, it.is_ipv4() != own.is_ipv4(), it.ip()));
    let first = *found.first()?;
    if found.len() == 1 || first.port() == 0 || (is_healthy && Some(first.ip()) == current) {
        return Some(first.ip());
    }
    for address in found.into_iter().take(CANDIDATES_MAX) {
        if let Ok(Ok(_)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            return Some(address.ip());
        }
    }
    Some(first.ip())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use swim_services::Catalog;
    use swim_tokio::Swim;

    use super::*;
    use crate::agent::Selection;

    #[tokio::test]
    async fn a_service_follows_its_host_name_and_only_the_published_address_is_checked() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let (services, _) = Services::read(&Catalog::new(&swim), None, &[]).await;
        let program = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = program.local_addr().unwrap();
        let port = address.port();
        // As if the name had moved from 127.0.0.2 since the registration.
        let words = format!("db:127.0.0.2:{port} id=db tcp=localhost:{port} every=1s");
        let db = Definition { host: Some("localhost".into()), ..words.parse().unwrap() };
        assert!(services.change(Selection::Named(&[]), vec![db]).await.is_ok());
        let db = Catalog::new(&swim).service("db");
        let healthy = timeout(Duration::from_secs(60), db.wait_for(|all| !all.is_empty())).await;
        assert_eq!(healthy.unwrap().unwrap()[0].address, address);
    }

    #[tokio::test]
    async fn of_several_addresses_the_current_one_stays_until_it_fails() {
        let program = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = program.local_addr().unwrap();
        let closed = SocketAddr::from(([127, 0, 0, 2], open.port()));
        for (is_healthy, expected) in [(true, closed), (false, open)] {
            let current = Some((Some(closed.ip()), is_healthy));
            assert_eq!(choose(vec![open, closed], current, open.ip()).await, Some(expected.ip()));
        }
    }
}
