//! The DHCP settings. All example boards share this file.

use core::time::Duration;

use embassy_net::{Config, DhcpConfig};

/// embassy-net asks for a new lease whenever the link returns. By default, it repeats a lost
/// request after 5 or 10 s, by when the other members have declared the board dead.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub fn config() -> Config {
    let mut dhcp = DhcpConfig::default();
    dhcp.retry_config.discover_timeout = RETRY_INTERVAL.into();
    dhcp.retry_config.initial_request_timeout = RETRY_INTERVAL.into();
    Config::dhcpv4(dhcp)
}
