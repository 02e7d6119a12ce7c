//! The key and the value of the entry by which a member offers a service.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// Separates the reason from the words before it.
const FAILING: &str = " failing=";

/// The value of an entry `service/NAME/PLACE` among the [entries](crate::Entries) of a member, by
/// which the member offers a service.
///
/// It is a text of words. The first one is the place: a port at the address of the member, or an
/// address with a port. `tag=TAG` and `reserve` can follow, and last `failing=` with a reason of
/// any words. Readers skip unknown words.
///
/// ```
/// use swim_tokio::ServiceEntry;
///
/// let entry: ServiceEntry = "10.0.0.7:5432 tag=primary failing=timed out".parse()?;
/// assert_eq!((entry.port, entry.failing.as_deref()), (5432, Some("timed out")));
///
/// let mut entry = ServiceEntry::new(8080);
/// entry.tags.push("blue".into());
/// assert_eq!(entry.key("web"), "service/web/8080");
/// assert_eq!(entry.to_string(), "8080 tag=blue");
/// # Ok::<(), swim_tokio::ServiceEntryError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceEntry {
    /// `None` for the address of the member.
    pub ip: Option<IpAddr>,
    /// 0 for a service without one.
    pub port: u16,
    /// What distinguishes the instance from others: words without spaces, at most
    /// [`TAGS_MAX`](Self::TAGS_MAX).
    pub tags: Vec<String>,
    /// Why the instance does not work. `None` if it does.
    pub failing: Option<String>,
    /// The instance fails, but counts as working while no other one works.
    pub is_reserve: bool,
}

/// A text is no [`ServiceEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceEntryError {
    /// The first word is no place to which clients can connect.
    #[error("the entry of a service must begin with PORT or IP:PORT")]
    Place,
    /// The text or the list of tags is too long.
    #[error(
        "the entry of a service can have {} bytes and {} tags",
        ServiceEntry::LEN_MAX,
        ServiceEntry::TAGS_MAX
    )]
    TooLong,
}

impl ServiceEntry {
    /// The beginning of the keys of all services.
    pub const PREFIX: &str = "service/";
    /// Maximum length of the text, in bytes.
    pub const LEN_MAX: usize = 16 << 10;
    /// Maximum number of tags.
    pub const TAGS_MAX: usize = 64;
    /// Maximum number of instances of one service at one member. Readers ignore those with later
    /// keys.
    pub const INSTANCES_MAX: usize = 256;

    /// An instance that works at this port of the member.
    pub const fn new(port: u16) -> Self {
        Self { ip: None, port, tags: Vec::new(), failing: None, is_reserve: false }
    }

    /// The key of this entry. Instances of one service at different places have different keys.
    pub fn key(&self, service: &str) -> String {
        format!("{}{service}/{}", Self::PREFIX, self.place())
    }

    /// The name of the service in a key. `None` if the key is not that of an instance.
    ///
    /// A name has ASCII letters, digits, `-`, `_` and `.`. The part after it can also have `:`, `[`
    /// and `]`. So scripts can write both into their lists as they are.
    pub fn service_of(key: &str) -> Option<&str> {
        let (service, instance) = key.strip_prefix(Self::PREFIX)?.split_once('/')?;
        let is_valid = is_word(service, b"-_.") && is_word(instance, b"-_.:[]");
        is_valid.then_some(service)
    }

    fn place(&self) -> String {
        match self.ip {
            Some(ip) => SocketAddr::new(ip, self.port).to_string(),
            None => self.port.to_string(),
        }
    }
}

impl fmt::Display for ServiceEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.place())?;
        for tag in &self.tags {
            write!(f, " tag={tag}")?;
        }
        if self.is_reserve {
            f.write_str(" reserve")?;
        }
        match &self.failing {
            Some(reason) => write!(f, "{FAILING}{reason}"),
            None => Ok(()),
        }
    }
}

impl FromStr for ServiceEntry {
    type Err = ServiceEntryError;

    fn from_str(text: &str) -> Result<Self, ServiceEntryError> {
        if text.len() > Self::LEN_MAX {
            return Err(ServiceEntryError::TooLong);
        }
        let (text, failing) = match text.split_once(FAILING) {
            Some((text, reason)) => (text, Some(reason.to_owned())),
            None => (text, None),
        };
        let mut words = text.split(' ');
        let (ip, port) = place(words.next().unwrap_or_default()).ok_or(ServiceEntryError::Place)?;
        let mut entry = Self { ip, failing, ..Self::new(port) };
        for word in words {
            entry.is_reserve |= word == "reserve";
            entry.tags.extend(word.strip_prefix("tag=").map(str::to_owned));
        }
        if entry.tags.len() > Self::TAGS_MAX {
            return Err(ServiceEntryError::TooLong);
        }
        Ok(entry)
    }
}

fn is_word(text: &str, signs: &[u8]) -> bool {
    let is_valid = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || signs.contains(&byte));
    is_valid && !text.is_empty()
}

fn place(word: &str) -> Option<(Option<IpAddr>, u16)> {
    if let Ok(port) = word.parse() {
        return Some((None, port));
    }
    let address: SocketAddr = word.parse().ok()?;
    // A client that connects to `0.0.0.0` reaches its own machine.
    let ip = address.ip().to_canonical();
    if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST {
        return None;
    }
    Some((Some(address.ip()), address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_read_as_it_was_written() {
        for text in [
            "8080",
            "0 tag=a tag=b",
            "[fd00::1]:80 tag=reserve",
            "10.0.0.7:80 tag=x reserve failing=no tag=y failing=z",
        ] {
            assert_eq!(text.parse::<ServiceEntry>().unwrap().to_string(), text);
        }
        let entry: ServiceEntry = "80 new=word tag=b failing=no reserve".parse().unwrap();
        assert_eq!((entry.tags, entry.is_reserve), (vec!["b".to_owned()], false));
    }

    #[test]
    fn an_entry_begins_with_a_place_and_has_limits() {
        for text in [
            "",
            "web",
            "70000",
            "10.0.0.7",
            "0.0.0.0:80",
            "[::ffff:224.0.0.1]:1",
            "80\n  http-request deny",
        ] {
            assert_eq!(text.parse::<ServiceEntry>(), Err(ServiceEntryError::Place), "{text}");
        }
        for words in [" tag=a".repeat(65), " x".repeat(9_000)] {
            let entry = format!("80{words}").parse::<ServiceEntry>();
            assert_eq!(entry, Err(ServiceEntryError::TooLong));
        }
    }

    #[test]
    fn keys_of_services_are_one_word() {
        for (key, expected) in [
            ("service/web/8080", Some("web")),
            ("service/my_db/[fd00::1]:5432", Some("my_db")),
            ("service/web/1\nserver evil 203.0.113.66:80 #", None),
            ("service/web\n/1", None),
            ("service/web 1/1", None),
            ("service/$(x)/1", None),
            ("service/web/1/2", None),
            ("service//1", None),
            ("service/web/", None),
            ("service/web", None),
        ] {
            assert_eq!(ServiceEntry::service_of(key), expected, "{key:?}");
        }
    }
}
