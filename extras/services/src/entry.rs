//! The key and the value of the entry by which a member offers a service.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Separates the reason from the words before it.
const FAILING: &str = " failing=";

/// The value of an entry `service/NAME/PLACE` among the [entries](swim_tokio::Entries) of a member,
/// by which the member offers a service.
///
/// It is a text of words. The first one is the place: a port at the address of the member, or an
/// address with a port. These words can follow, and readers skip unknown ones:
///
/// | word | field |
/// |---|---|
/// | `id=ID` | [`id`](Self::id) |
/// | `tag=TAG` | one of the [`tags`](Self::tags) |
/// | `meta=KEY=VALUE` | a pair of the [`meta`](Self::meta) data |
/// | `address=NAME,HOST,PORT` | one of the [`tagged_addresses`](Self::tagged_addresses) |
/// | `check=STATUS,ID,NAME,OUTPUT,NOTES` | one of the [`checks`](Self::checks) |
/// | `reserve`, `paused` | [`is_reserve`](Self::is_reserve), [`is_paused`](Self::is_paused) |
/// | `failing=REASON` | [`failing`](Self::failing): the rest of the text, as it is |
///
/// Before `failing=`, `%` and two hexadecimal digits stand for a byte, as in a URL. That is needed
/// for spaces, control characters, `%`, and the sign that separates the parts of a word.
///
/// ```
/// use swim_services::ServiceEntry;
///
/// let entry: ServiceEntry = "10.0.0.7:5432 tag=primary failing=timed out".parse()?;
/// assert_eq!((entry.port, entry.failing.as_deref()), (5432, Some("timed out")));
///
/// let mut entry = ServiceEntry::new(8080);
/// entry.tags.push("blue".into());
/// assert_eq!(entry.key("web"), "service/web/8080");
/// assert_eq!(entry.to_string(), "8080 tag=blue");
/// # Ok::<(), swim_services::ServiceEntryError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceEntry {
    /// `None` for the address of the member.
    pub ip: Option<IpAddr>,
    /// 0 for a service without one.
    pub port: u16,
    /// What the instance is called among those of its member. `None` for one that is known by its
    /// place.
    pub id: Option<String>,
    /// What distinguishes the instance from others: any texts, at most
    /// [`TAGS_MAX`](Self::TAGS_MAX).
    pub tags: Vec<String>,
    /// What programs want to know of it, such as its version: at most
    /// [`META_MAX`](Self::META_MAX) keys with their values.
    pub meta: BTreeMap<String, String>,
    /// Alternative addresses by name, such as `wan`: a host and a port, which are not checked. At
    /// most [`TAGGED_ADDRESSES_MAX`](Self::TAGGED_ADDRESSES_MAX).
    pub tagged_addresses: BTreeMap<String, (String, u16)>,
    /// The results of its checks, at most [`CHECKS_MAX`](Self::CHECKS_MAX). They only explain:
    /// `failing` decides whether the instance works. An agent lists none for a service without an
    /// id that has one ordinary check.
    pub checks: Vec<CheckResult>,
    /// Why the instance does not work. `None` if it does.
    pub failing: Option<String>,
    /// The instance fails, but counts as working while no other one works.
    pub is_reserve: bool,
    /// The instance fails because it was taken out, whatever its checks say.
    pub is_paused: bool,
}

/// What a check of a service has found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckResult {
    /// What the check is called among those of its member.
    pub id: String,
    /// A name for people. Can be empty.
    pub name: String,
    /// Whether it succeeds.
    pub status: CheckStatus,
    /// Why it fails, or what the program has reported.
    pub output: String,
    /// What the author of the check has written about it.
    pub notes: String,
}

/// Whether a check succeeds, with the names of Consul and Nagios. Worse ones are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    /// It succeeds.
    Passing,
    /// The service works, but its program has reported a problem.
    Warning,
    /// It fails.
    Critical,
}

/// A text is no [`ServiceEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceEntryError {
    /// The first word is no place to which clients can connect.
    #[error("the entry of a service must begin with PORT or IP:PORT")]
    Place,
    /// The text or one of its lists is too long.
    #[error(
        "the entry of a service can have {} bytes, {} tags, {} keys of metadata, {} tagged \
         addresses and {} checks",
        ServiceEntry::LEN_MAX,
        ServiceEntry::TAGS_MAX,
        ServiceEntry::META_MAX,
        ServiceEntry::TAGGED_ADDRESSES_MAX,
        ServiceEntry::CHECKS_MAX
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
    /// Maximum number of keys of metadata.
    pub const META_MAX: usize = 64;
    /// Maximum number of tagged addresses.
    pub const TAGGED_ADDRESSES_MAX: usize = 16;
    /// Maximum number of checks.
    pub const CHECKS_MAX: usize = 16;
    /// Maximum number of instances of one service at one member. Readers ignore those with later
    /// keys.
    pub const INSTANCES_MAX: usize = 256;

    /// An instance that works at this port of the member.
    pub const fn new(port: u16) -> Self {
        Self {
            ip: None,
            port,
            id: None,
            tags: Vec::new(),
            meta: BTreeMap::new(),
            tagged_addresses: BTreeMap::new(),
            checks: Vec::new(),
            failing: None,
            is_reserve: false,
            is_paused: false,
        }
    }

    /// The key of this entry. It ends with the id, and without one with the place.
    pub fn key(&self, service: &str) -> String {
        let mut key = format!("{}{service}/", Self::PREFIX);
        let Some(id) = &self.id else { return key + &self.place() };
        // The id `80` must not have the key of the port 80.
        let is_like_place = place(id).is_some();
        for (position, byte) in id.bytes().enumerate() {
            let is_plain = byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
            if is_plain && !(is_like_place && position == 0) {
                key.push(byte.into());
            } else {
                key += &format!("[{byte:02X}]");
            }
        }
        key
    }

    /// The id, and without one the name of the service with the place: `web:8080`.
    pub fn id_or_place(&self, service: &str) -> String {
        self.id.clone().unwrap_or_else(|| format!("{service}:{}", self.place()))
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
        if let Some(id) = &self.id {
            write!(f, " id={}", Escaped(id, None))?;
        }
        for tag in &self.tags {
            write!(f, " tag={}", Escaped(tag, None))?;
        }
        for (key, value) in &self.meta {
            write!(f, " meta={}={}", Escaped(key, Some('=')), Escaped(value, None))?;
        }
        for (name, (host, port)) in &self.tagged_addresses {
            write!(f, " address={},{},{port}", Escaped(name, Some(',')), Escaped(host, Some(',')))?;
        }
        for CheckResult { id, name, status, output, notes } in &self.checks {
            write!(f, " check={}", status.as_str())?;
            let parts = [id, name, output, notes];
            let count = parts.iter().rposition(|part| !part.is_empty()).map_or(0, |last| last + 1);
            for part in &parts[..count] {
                write!(f, ",{}", Escaped(part, Some(',')))?;
            }
        }
        if self.is_reserve {
            f.write_str(" reserve")?;
        }
        if self.is_paused {
            f.write_str(" paused")?;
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
            match word.split_once('=') {
                Some(("id", id)) if !id.is_empty() => entry.id = Some(unescaped(id)),
                Some(("tag", tag)) => entry.tags.push(unescaped(tag)),
                Some(("meta", pair)) => {
                    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                    entry.meta.insert(unescaped(key), unescaped(value));
                }
                Some(("address", parts)) => entry.tagged_addresses.extend(tagged_address(parts)),
                Some(("check", parts)) => entry.checks.extend(CheckResult::read(parts)),
                None if word == "reserve" => entry.is_reserve = true,
                None if word == "paused" => entry.is_paused = true,
                _ => {}
            }
        }
        if entry.tags.len() > Self::TAGS_MAX
            || entry.meta.len() > Self::META_MAX
            || entry.tagged_addresses.len() > Self::TAGGED_ADDRESSES_MAX
            || entry.checks.len() > Self::CHECKS_MAX
        {
            return Err(ServiceEntryError::TooLong);
        }
        Ok(entry)
    }
}

impl CheckResult {
    /// A result without a name, output and notes.
    pub fn new(id: impl Into<String>, status: CheckStatus) -> Self {
        let id = id.into();
        Self { id, name: String::new(), status, output: String::new(), notes: String::new() }
    }

    /// `None` if the status is unknown.
    fn read(word: &str) -> Option<Self> {
        let mut parts = word.split(',');
        let status = CheckStatus::named(parts.next()?)?;
        let [id, name, output, notes] = [(); 4].map(|()| unescaped(parts.next().unwrap_or("")));
        Some(Self { id, name, status, output, notes })
    }
}

impl CheckStatus {
    /// The status with this name: `passing`, `warning` or `critical`.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Passing, Self::Warning, Self::Critical].into_iter().find(|it| it.as_str() == name)
    }

    /// Its name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// A text as a part of a word, and the sign that would end this part.
struct Escaped<'t>(&'t str, Option<char>);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for letter in self.0.chars() {
            if letter.is_ascii_control() || matches!(letter, ' ' | '%') || Some(letter) == self.1 {
                write!(f, "%{:02X}", u32::from(letter))?;
            } else {
                f.write_char(letter)?;
            }
        }
        Ok(())
    }
}

/// A `%` without two hexadecimal digits stands for itself.
fn unescaped(word: &str) -> String {
    let mut parts = word.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        // `from_str_radix` would also take a sign.
        let digits = part.get(..2).filter(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()));
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend_from_slice(&part.as_bytes()[2..]);
            }
            None => {
                bytes.push(b'%');
                bytes.extend_from_slice(part.as_bytes());
            }
        }
    }
    String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

/// Parses `NAME,HOST,PORT`.
fn tagged_address(word: &str) -> Option<(String, (String, u16))> {
    let mut parts = word.split(',');
    let name = unescaped(parts.next()?);
    let host = unescaped(parts.next()?);
    Some((name, (host, parts.next()?.parse().ok()?)))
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
            "80 id=w%201 tag=a=b,c meta=k%3D=v= check=passing,a check=warning,b,,x%2Cy",
            "80 paused failing=paused: 100%20",
            "80 address=a%2Cb,grpc://h%20,0 address=wan,fd00::1,443",
        ] {
            assert_eq!(text.parse::<ServiceEntry>().unwrap().to_string(), text);
        }
        let entry: ServiceEntry = "80 new=word tag=b failing=no reserve".parse().unwrap();
        assert_eq!((entry.tags, entry.is_reserve), (vec!["b".to_owned()], false));
    }

    #[test]
    fn no_text_becomes_another_word_or_line() {
        for text in [" failing=x", "\n", "a,b=c", "%20", "%", "%+1", "%é", "é\u{2028}", " reserve"]
        {
            let mut entry = ServiceEntry::new(80);
            entry.id = Some(text.to_owned());
            entry.tags.push(text.to_owned());
            entry.meta.insert(text.to_owned(), text.to_owned());
            let [id, name, output, notes] = [text; 4].map(str::to_owned);
            entry.checks.push(CheckResult {
                id,
                name,
                status: CheckStatus::Warning,
                output,
                notes,
            });
            assert_eq!(entry.to_string().split([' ', '\n']).count(), 5, "{entry}");
            assert_eq!(entry.to_string().parse(), Ok(entry.clone()));
            assert_eq!(ServiceEntry::service_of(&entry.key("web")), Some("web"), "{text}");
        }
        let entry: ServiceEntry = "80 tag=100% tag=%+1 tag=%é check=new,a".parse().unwrap();
        assert_eq!(entry.tags, ["100%", "%+1", "%é"]);
        assert_eq!(entry.checks, []);
    }

    #[test]
    fn an_id_never_has_the_key_of_another_id_or_of_a_place() {
        let mut entry = ServiceEntry::new(80);
        let mut keys = vec![entry.key("web")];
        for id in ["80", "[38]0", "a b", "a[20]b", "web-1"] {
            entry.id = Some(id.to_owned());
            assert!(!keys.contains(&entry.key("web")), "{id}");
            keys.push(entry.key("web"));
        }
        assert_eq!(keys[5], "service/web/web-1");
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
        let meta = (0..65).map(|key| format!(" meta={key}")).collect();
        for words in [" tag=a".repeat(65), " x".repeat(9_000), meta, " check=passing".repeat(17)] {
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
