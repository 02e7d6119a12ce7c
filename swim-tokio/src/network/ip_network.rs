//! An IP network in CIDR notation.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// An IP network, for use in [`Builder::allow`](crate::Builder::allow). It is parsed from CIDR
/// notation, such as `10.0.0.0/8` or `fd00::/8`. An address without a prefix length matches only
/// that address.
///
/// ```
/// let network: swim_tokio::net::Network = "10.0.0.0/8".parse()?;
/// # Ok::<(), swim_tokio::net::ParseNetworkError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(pub(super) IpNet);

/// An error returned when a string is not a valid [`Network`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected IP/LENGTH, such as 10.0.0.0/8")]
#[non_exhaustive]
pub struct ParseNetworkError;

impl From<IpAddr> for Network {
    fn from(ip: IpAddr) -> Self {
        Self(ip.into())
    }
}

impl FromStr for Network {
    type Err = ParseNetworkError;

    fn from_str(text: &str) -> Result<Self, ParseNetworkError> {
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Ok(ip.into());
        }
        text.parse().map(Self).map_err(|_| ParseNetworkError)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
