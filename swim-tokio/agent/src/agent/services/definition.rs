//! A service of this machine as users describe it.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use hyper::Uri;
use swim_tokio::ServiceEntry;

use super::health::State;
use crate::duration::{up_to_a_month, up_to_an_hour};

/// Time between two checks of a service that works.
const INTERVAL: Duration = Duration::from_secs(5);
/// The port of a URL without one.
const HTTP_PORT: u16 = 80;
/// Maximum length of a label of DNS.
const LABEL_LEN_MAX: usize = 63;

/// A service: its name, its address, its tags, and how it is checked. This is the value of
/// `--service`: `web:8080 tag=blue http=/health`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// As it was given.
    pub text: String,
    pub name: String,
    /// `None` for the address of the agent.
    ip: Option<IpAddr>,
    /// 0 for a service without one.
    pub port: u16,
    pub tags: Vec<String>,
    pub check: Check,
    pub interval: Duration,
    /// A service that has failed for so long is removed.
    pub remove_after: Option<Duration>,
}

/// How a service is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Check {
    /// It always counts as working.
    None,
    /// A port accepts a connection.
    Connection(Place),
    /// The answer to a GET request for this path has a status from 200 to 299.
    Http(Place, String),
    /// This command ends with status 0.
    Script(String),
    /// The service touches this file at least once in each interval.
    Touched(PathBuf),
}

/// Where a check connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// The address of the service.
    Service,
    /// Another port at the same IP address.
    Port(u16),
    /// A host and its port, as this machine resolves the name: `localhost:9090`.
    Host(String),
}

impl Definition {
    /// A service that was added by a command. The settings alone can name a command to run: other
    /// programs may reach the control interface, or the file with the saved services.
    ///
    /// # Errors
    ///
    /// The text describes no service, or has `script=`.
    pub fn of_command(text: &str) -> Result<Self, String> {
        let definition: Self = text.parse()?;
        if matches!(definition.check, Check::Script(_)) {
            return Err("script= is only possible in the settings of the agent: --service".into());
        }
        Ok(definition)
    }

    /// Several instances of one agent have different places.
    pub fn key(&self) -> String {
        self.working_entry().key(&self.name)
    }

    /// The value of its entry.
    pub fn entry(&self, state: &State) -> String {
        let mut entry = self.working_entry();
        entry.failing = state.reason().map(str::to_owned);
        entry.is_reserve = *state == State::Reserve;
        entry.to_string()
    }

    fn working_entry(&self) -> ServiceEntry {
        let mut entry = ServiceEntry::new(self.port);
        entry.ip = self.ip;
        entry.tags.clone_from(&self.tags);
        entry
    }

    /// Where others reach it, if `own` is the address of the agent. So the check of a service that
    /// listens on loopback only fails.
    pub fn address(&self, own: IpAddr) -> SocketAddr {
        SocketAddr::new(self.ip.unwrap_or(own), self.port)
    }

    /// The ports of this machine that the result of its check depends on.
    pub fn ports(&self) -> Vec<u16> {
        let checked = match &self.check {
            Check::Connection(Place::Port(port)) | Check::Http(Place::Port(port), _) => Some(*port),
            Check::Connection(Place::Host(host)) | Check::Http(Place::Host(host), _) => {
                host.rsplit(':').next().and_then(|port| port.parse().ok())
            }
            _ => None,
        };
        [self.port].into_iter().chain(checked).filter(|port| *port != 0).collect()
    }

    /// Whether its check connects to its own port, as clients do.
    pub fn is_checked_at_its_port(&self) -> bool {
        matches!(self.check, Check::Connection(Place::Service) | Check::Http(Place::Service, _))
    }

    /// Its name and its place, as in commands: `web:8080`.
    pub fn title(&self) -> &str {
        self.text.split_whitespace().next().unwrap_or_default()
    }

    fn add(&mut self, word: &str) -> Result<(), String> {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        match name {
            "tag" => self.tags.push(label(value)?),
            "every" => self.interval = up_to_an_hour(value)?,
            "remove-after" => self.remove_after = Some(up_to_a_month(value)?),
            "http" => {
                let (place, path) = http(value)?;
                self.set_check(Check::Http(place, path))?;
            }
            "tcp" => self.set_check(Check::Connection(tcp(value)?))?,
            "touched" if !value.is_empty() => self.set_check(Check::Touched(value.into()))?,
            "unchecked" if word == name => self.set_check(Check::None)?,
            _ => {
                return Err(format!(
                    "{word:?} is unknown or has no valid value; expected tag=TAG, every=TIME, \
                     remove-after=TIME, http=/PATH, http=URL, tcp=HOST:PORT, touched=FILE, \
                     unchecked or script=COMMAND"
                ));
            }
        }
        Ok(())
    }

    fn set_check(&mut self, check: Check) -> Result<(), String> {
        match std::mem::replace(&mut self.check, check) {
            Check::Connection(Place::Service) => Ok(()),
            _ => Err(format!("{:?} has two checks; keep one", self.text)),
        }
    }
}

impl FromStr for Definition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (words, script) = match text.split_once(" script=") {
            Some((words, command)) => (words, Some(Check::Script(command.to_owned()))),
            None => (text, None),
        };
        let mut words = words.split_whitespace();
        let first = words.next().unwrap_or_default();
        let (name, place) = first.split_once(':').unwrap_or((first, "0"));
        let (ip, port) = match (place.parse::<u16>(), place.parse::<SocketAddr>()) {
            (Ok(port), _) => (None, port),
            (_, Ok(address)) => (Some(address.ip()), address.port()),
            _ => return Err(format!("{first:?}: expected NAME:PORT or NAME:IP:PORT")),
        };
        if let Some(ip) = ip.filter(|ip| ip.is_unspecified() || ip.is_multicast()) {
            return Err(format!("{first:?}: clients cannot connect to {ip}; leave it out"));
        }
        let mut definition = Self {
            text: text.to_owned(),
            name: label(name)?,
            ip,
            port,
            tags: Vec::new(),
            check: Check::Connection(Place::Service),
            interval: INTERVAL,
            remove_after: None,
        };
        words.try_for_each(|word| definition.add(word))?;
        if let Some(script) = script {
            definition.set_check(script)?;
        }
        if definition.tags.len() > ServiceEntry::TAGS_MAX {
            return Err(format!("{first:?} has more than {} tags", ServiceEntry::TAGS_MAX));
        }
        if port == 0 && definition.is_checked_at_its_port() {
            return Err(format!("{name:?} has no port to check: use NAME:PORT, or add unchecked"));
        }
        if definition.check == Check::None && definition.remove_after.is_some() {
            return Err(format!("{text:?}: remove-after= needs a check"));
        }
        Ok(definition)
    }
}

/// `/health`, `:9090/health` or `http://localhost:9090/health`.
fn http(value: &str) -> Result<(Place, String), String> {
    if value.starts_with('/') {
        return Ok((Place::Service, value.to_owned()));
    }
    let unknown = || {
        format!(
            "http={value}: expected http=/PATH, http=:PORT/PATH or http=http://HOST:PORT/PATH; \
             for anything else use script=curl"
        )
    };
    if let Some((port, path)) = value.strip_prefix(':').and_then(|rest| rest.split_once('/')) {
        return Ok((Place::Port(port_number(port).ok_or_else(unknown)?), format!("/{path}")));
    }
    let url: Uri = value.parse().map_err(|_| unknown())?;
    let (Some("http"), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return Err(unknown());
    };
    let host = authority.host();
    // A name and a password would be before the host.
    let port = match authority.as_str().strip_prefix(host) {
        Some("") => HTTP_PORT,
        Some(rest) => rest.strip_prefix(':').and_then(port_number).ok_or_else(unknown)?,
        None => return Err(unknown()),
    };
    if host.is_empty() {
        return Err(unknown());
    }
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    Ok((Place::Host(format!("{host}:{port}")), path.to_owned()))
}

/// `:9090` or `localhost:9090`.
fn tcp(value: &str) -> Result<Place, String> {
    let place = value.rsplit_once(':').and_then(|(host, port)| Some((host, port_number(port)?)));
    match place {
        Some(("", port)) => Ok(Place::Port(port)),
        Some((host, _)) if !host.contains('/') => Ok(Place::Host(value.to_owned())),
        _ => Err(format!("tcp={value}: expected tcp=:PORT or tcp=HOST:PORT")),
    }
}

fn port_number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

/// Names and tags are labels of DNS.
fn label(text: &str) -> Result<String, String> {
    let is_valid = |letter: u8| matches!(letter, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let is_label = (1..=LABEL_LEN_MAX).contains(&text.len())
        && text.bytes().all(is_valid)
        && !text.starts_with('-')
        && !text.ends_with('-');
    match is_label {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?} is no name in DNS: it needs 1 to {LABEL_LEN_MAX} of the characters a to z, 0 \
             to 9 and -, and - is not the first or the last one"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Definition {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn words_select_the_check() {
        assert_eq!(parsed("web:8080").check, Check::Connection(Place::Service));
        assert_eq!(parsed("db unchecked").check, Check::None);
        let db = parsed("db:10.0.0.7:5432 tag=primary every=2s script=pg_isready -q tag=x");
        assert_eq!(db.key(), "service/db/10.0.0.7:5432");
        assert_eq!(db.check, Check::Script("pg_isready -q tag=x".to_owned()));
        assert_eq!(db.interval, Duration::from_secs(2));
    }

    #[test]
    fn a_check_can_be_at_another_port_or_host() {
        let host = |host: &str| Place::Host(host.to_owned());
        for (word, place, path, ports) in [
            ("http=/health", Place::Service, "/health", &[80][..]),
            ("http=:9090/health?full", Place::Port(9_090), "/health?full", &[80, 9_090]),
            ("http=http://localhost:9090/x", host("localhost:9090"), "/x", &[80, 9_090]),
            ("http=http://127.0.0.1", host("127.0.0.1:80"), "/", &[80, 80]),
            ("http=http://[::1]:9090/x", host("[::1]:9090"), "/x", &[80, 9_090]),
        ] {
            let definition = parsed(&format!("web:80 {word}"));
            assert_eq!(definition.check, Check::Http(place, path.to_owned()), "{word}");
            assert_eq!(definition.ports(), ports, "{word}");
        }
        assert_eq!(parsed("web:80 tcp=:81").check, Check::Connection(Place::Port(81)));
        assert_eq!(parsed("web tcp=localhost:81").check, Check::Connection(host("localhost:81")));
    }

    #[test]
    fn the_entry_has_address_tags_and_reason() {
        let db = parsed("db:10.0.0.7:5432 tag=primary tag=v2");
        assert_eq!(db.entry(&State::Works), "10.0.0.7:5432 tag=primary tag=v2");
        assert_eq!(parsed("db:[fd00::1]:1").entry(&State::Works), "[fd00::1]:1");
        let web = parsed("web:80");
        let failing = State::Fails("HTTP status 503".to_owned());
        assert_eq!(web.entry(&failing), "80 failing=HTTP status 503");
        assert!(web.entry(&State::Reserve).starts_with("80 reserve failing=works again"));
        assert_eq!(web.address([10, 0, 0, 1].into()), ([10, 0, 0, 1], 80).into());
    }

    #[test]
    fn names_that_dns_cannot_have_and_unknown_words_are_refused() {
        for (text, reason) in [
            ("", "no name in DNS"),
            ("Web:1", "no name in DNS"),
            ("a.b:1", "no name in DNS"),
            ("-a:1", "no name in DNS"),
            ("web:1 tag=A_b", "no name in DNS"),
            ("web:x", "expected NAME:PORT"),
            ("web:0.0.0.0:80", "cannot connect to 0.0.0.0"),
            ("web:1 every=x", "expected a duration"),
            ("web:1 y", "unknown"),
            ("web:1 http=health", "expected http=/PATH"),
            ("web:1 http=", "expected http=/PATH"),
            ("web:1 http=:x/", "expected http=/PATH"),
            ("web:1 http=:0/", "expected http=/PATH"),
            ("web:1 http=https://localhost/", "use script=curl"),
            ("web:1 http=http://me:secret@localhost/", "use script=curl"),
            ("web:1 http=http://localhost:99999/", "expected http=/PATH"),
            ("web:1 http=http://:80/", "expected http=/PATH"),
            ("web:1 tcp=", "expected tcp=:PORT"),
            ("web:1 tcp=localhost", "expected tcp=:PORT"),
            ("web:1 tcp=http://localhost:80", "expected tcp=:PORT"),
            ("web:1 tcp=:1 http=/", "two checks"),
            ("web:1 remove-after=0s", "expected a duration"),
            ("web:1 unchecked=no", "unknown"),
            ("web:1 unchecked remove-after=1h", "needs a check"),
            ("web http=/", "no port to check"),
            ("web", "no port to check"),
            ("web:1 unchecked http=/", "two checks"),
            ("web:1 http=/ script=true", "two checks"),
        ] {
            let error = text.parse::<Definition>().unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
