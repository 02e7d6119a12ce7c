//! A service of this machine as users describe it: in words, or field by field.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use hyper::header::{CONTENT_LENGTH, HeaderName, HeaderValue, TRANSFER_ENCODING};
use hyper::{Method, Uri};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use swim_services::{CheckResult, CheckStatus, ServiceEntry, ServiceEntryError};

use crate::duration::{up_to_a_day, up_to_a_month, up_to_an_hour};

/// All members get the reason of a failure. Further characters are cut off.
pub const REASON_LEN_MAX: usize = 200;
/// Time between two checks of a service that works.
const INTERVAL: Duration = Duration::from_secs(5);
/// A check that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time of a check. A file of `--data-dir` could have any number.
const TIME_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);
/// The port of a URL without one.
pub const HTTP_PORT: u16 = 80;
/// Maximum total length of the method, headers and body of an HTTP check, in bytes.
const HTTP_OPTIONS_LEN_MAX: usize = 16 << 10;
/// Words that end the command of `script=`, because they describe another check.
const CHECK_WORDS: [&str; 5] = ["check=", "script=", "http=", "tcp=", "touched="];
/// Advice for a word of a command that was taken for one of these.
const QUOTE_ADVICE: &str = "if the word is an argument of script=, put it in quotes";
/// Maximum length of a label of DNS.
const LABEL_LEN_MAX: usize = 63;
/// Maximum length of the key of a service, which has its name and its id.
const KEY_LEN_MAX: usize = 255;
/// What a reason can add to an entry, in bytes: four for each character, and the words around it.
const REASON_ROOM: usize = 4 * REASON_LEN_MAX + 40;

/// A service: its name, its address, its tags, and how it is checked. This is the value of
/// `--service`: `web:8080 tag=blue http=/health`.
///
/// One that was put together from fields is valid only after [`complete`](Self::complete).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub name: String,
    /// `None` for an instance that is known by its place.
    pub id: Option<String>,
    /// `None` for the address of the agent.
    pub ip: Option<IpAddr>,
    /// The host name that it was registered with. The agent keeps `ip` up to date with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// 0 for a service without one.
    pub port: u16,
    pub tags: Vec<String>,
    pub meta: BTreeMap<String, String>,
    /// Alternative hosts and ports by name. They are only stored and returned to clients.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tagged_addresses: BTreeMap<String, (String, u16)>,
    /// It works while all of them succeed.
    pub checks: Vec<Check>,
}

/// A check of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// No other check of the agent has it.
    pub id: String,
    /// For people, as the notes. Both can be empty.
    pub name: String,
    pub notes: String,
    pub kind: Kind,
    pub interval: Duration,
    pub timeout: Duration,
    /// The service is removed if this check has failed for so long.
    pub remove_after: Option<Duration>,
    /// Only for [`Kind::Http`].
    #[serde(default)]
    pub http: HttpOptions,
}

/// How the request of an HTTP check differs from a plain GET. Other members never see this, because
/// headers can contain credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpOptions {
    /// `None` for GET.
    pub method: Option<String>,
    /// Names and values. A name can be repeated.
    pub headers: Vec<(String, String)>,
    pub body: String,
    /// A redirect fails the check instead of being followed.
    pub no_redirects: bool,
}

/// What a check looks at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A port accepts a connection.
    Connection(Place),
    /// The response to a request for this path has a status from 200 to 299.
    Http(Place, String),
    /// This command ends with status 0. The settings alone can name one, so no file has it.
    #[serde(skip)]
    Script(String),
    /// The service touches this file at least once in each interval.
    Touched(PathBuf),
    /// The service reports its status at least once in each interval: its time to live. Until the
    /// first report, it has this one.
    Ttl(CheckStatus),
}

/// Where a check connects to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Place {
    /// The address of the service.
    Service,
    /// Another port at the same IP address.
    Port(u16),
    /// A host and its port, as this machine resolves the name: `localhost:9090`.
    Host(String),
}

/// The words of a text that describe one check.
#[derive(Default)]
struct CheckWords {
    check: Check,
    /// One of them has said what it looks at, or `unchecked`.
    has_kind: bool,
    is_unchecked: bool,
    /// Its `check=` has ended a command, of which it could have been an argument.
    follows_script: bool,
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
        if definition.checks.iter().any(|check| matches!(check.kind, Kind::Script(_))) {
            return Err("script= is only possible in the settings of the agent: --service".into());
        }
        Ok(definition)
    }

    /// Gives ids to the checks without one, as Consul does, and tests all fields.
    ///
    /// # Errors
    ///
    /// Other members could not use its entry, or a check could not run.
    pub fn complete(mut self) -> Result<Self, String> {
        let id = self.id();
        let is_only = self.checks.len() == 1;
        for (number, check) in (1..).zip(&mut self.checks) {
            if check.id.is_empty() {
                check.id = default_check_id(&id, (!is_only).then_some(number));
            }
        }
        self.validate_names()?;
        let mut ids = BTreeSet::new();
        for check in &self.checks {
            if !ids.insert(&check.id) {
                return Err(format!("{id:?} has two checks with the id {:?}", check.id));
            }
            check.validate(&self)?;
        }
        // An entry that grew too long by a failure would take the service out of all lists.
        let room = REASON_ROOM * (self.checks.len() + 1);
        let longest = format!("{}{}", self.entry(), " ".repeat(room));
        match longest.parse::<ServiceEntry>() {
            Ok(_) => Ok(self),
            Err(ServiceEntryError::Place) => {
                let ip = self.ip.map_or_else(String::new, |ip| ip.to_string());
                Err(format!("{id:?}: clients cannot connect to {ip}; leave it out"))
            }
            Err(error) => Err(format!(
                "{id:?} is too large: {error}; {room} of these bytes are kept for reasons"
            )),
        }
    }

    /// What it is called among the services of its agent: without `id=`, `web:8080`.
    pub fn id(&self) -> String {
        self.identity().id_or_place(&self.name)
    }

    pub fn has_id(&self, id: &str) -> bool {
        match &self.id {
            Some(own) => own == id,
            None => id.starts_with(&self.name) && self.id() == id,
        }
    }

    /// The id of a check that the other service has too.
    pub fn common_check(&self, other: &Self) -> Option<&str> {
        let mut ids = self.checks.iter().map(|check| &*check.id);
        ids.find(|id| other.checks.iter().any(|check| check.id == *id))
    }

    /// Several instances of one agent have different ids or places.
    pub fn key(&self) -> String {
        self.identity().key(&self.name)
    }

    /// Whether a command means it: by its name, its name with its place, or its id.
    pub fn is_named(&self, text: &str) -> bool {
        let mut without_id = self.identity();
        without_id.id = None;
        self.name.eq_ignore_ascii_case(text)
            || without_id.id_or_place(&self.name).eq_ignore_ascii_case(text)
            || self.id.as_deref() == Some(text)
    }

    /// Its entry while all checks succeed.
    pub fn entry(&self) -> ServiceEntry {
        let mut entry = self.identity();
        entry.tags.clone_from(&self.tags);
        entry.meta.clone_from(&self.meta);
        entry.tagged_addresses.clone_from(&self.tagged_addresses);
        // The usual entry is short, for boards and scripts. Its reason says all about its check.
        let is_usual = match &self.checks[..] {
            [only] => only.id == default_check_id(&self.id(), None) && only.is_unnamed(),
            _ => false,
        };
        if self.id.is_some() || !is_usual {
            entry.checks.extend(self.checks.iter().map(Check::success));
        }
        entry
    }

    /// Where others reach it, if `own` is the address of the agent. So the check of a service that
    /// listens on loopback only fails.
    pub fn address(&self, own: IpAddr) -> SocketAddr {
        SocketAddr::new(self.ip.unwrap_or(own), self.port)
    }

    /// An entry with the fields that its key is made of.
    fn identity(&self) -> ServiceEntry {
        let mut entry = ServiceEntry::new(self.port);
        entry.ip = self.ip;
        entry.id.clone_from(&self.id);
        entry
    }

    fn validate_names(&self) -> Result<(), String> {
        let name = &self.name;
        // Programs that register with an id have their own names, such as `Billing_API`, and their
        // clients may not use DNS. In any other name, such a sign is a mistake.
        if self.id.is_none() && !is_label(name) {
            return Err(format!(
                "{name:?} is no name in DNS: it needs 1 to {LABEL_LEN_MAX} of the characters a to \
                 z, 0 to 9 and -, and - is not the first or the last one"
            ));
        }
        if self.id.as_deref() == Some("") {
            return Err(format!("{name:?} has an empty id; leave it out"));
        }
        let key = self.key();
        if ServiceEntry::service_of(&key) != Some(name) {
            return Err(format!(
                "{name:?} is no name of a service: it can have ASCII letters, digits, -, _ and ."
            ));
        }
        if key.len() > KEY_LEN_MAX {
            return Err(format!(
                "the name and the id of the service are too long: its key {key} can have \
                 {KEY_LEN_MAX} bytes"
            ));
        }
        if self.meta.contains_key("") {
            return Err(format!("{name:?} has metadata without a key"));
        }
        Ok(())
    }
}

impl FromStr for Definition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (first, mut rest) = split_word(text);
        let (name, place) = first.split_once(':').unwrap_or((first, "0"));
        let (ip, port) = match (place.parse::<u16>(), place.parse::<SocketAddr>()) {
            (Ok(port), _) => (None, port),
            (_, Ok(address)) => (Some(address.ip()), address.port()),
            _ => return Err(format!("{first:?}: expected NAME:PORT or NAME:IP:PORT")),
        };
        let mut definition = Self { name: name.to_owned(), ip, port, ..Self::default() };
        let mut present = CheckWords::default();
        while !rest.is_empty() {
            if let Some(text) = rest.strip_prefix("script=") {
                let (command, after) = split_command(text);
                if command.trim().is_empty() {
                    return Err("script= needs a command".to_owned());
                }
                present.set_kind(Kind::Script(command.to_owned()))?;
                rest = after;
                continue;
            }
            let (word, after) = split_word(rest);
            rest = after;
            match word.split_once('=').unwrap_or((word, "")) {
                ("id", id) if !id.is_empty() => definition.id = Some(decoded(id)),
                ("tag", tag) if !tag.is_empty() => definition.tags.push(decoded(tag)),
                ("meta", pair) if pair.contains('=') => {
                    let (key, value) = pair.split_once('=').unwrap_or_default();
                    definition.meta.insert(decoded(key), decoded(value));
                }
                ("check", id) if !id.is_empty() => {
                    let follows_script = matches!(present.check.kind, Kind::Script(_));
                    // Without words of its own, the first check is this one.
                    if present.has_kind || present.check != Check::default() {
                        definition.checks.extend(std::mem::take(&mut present).finish()?);
                    }
                    present.check.id = decoded(id);
                    present.follows_script = follows_script;
                }
                _ => present.add(word)?,
            }
        }
        definition.checks.extend(present.finish()?);
        definition.complete()
    }
}

impl Check {
    /// Its result while it succeeds.
    pub fn success(&self) -> CheckResult {
        let mut result = CheckResult::new(&self.id, CheckStatus::Passing);
        result.name.clone_from(&self.name);
        result.notes.clone_from(&self.notes);
        result
    }

    /// The ports of this machine that its result depends on, if its service has `port`.
    pub fn ports(&self, port: u16) -> Vec<u16> {
        [port].into_iter().chain(self.own_port()).filter(|port| *port != 0).collect()
    }

    /// Whether it connects to `port`, that of its service.
    pub fn connects_to(&self, port: u16) -> bool {
        self.place() == Some(&Place::Service) || self.own_port() == Some(port)
    }

    /// The port that it names itself.
    fn own_port(&self) -> Option<u16> {
        match self.place()? {
            Place::Port(port) => Some(*port),
            Place::Host(host) => host.rsplit(':').next()?.parse().ok(),
            Place::Service => None,
        }
    }

    fn place(&self) -> Option<&Place> {
        match &self.kind {
            Kind::Connection(place) | Kind::Http(place, _) => Some(place),
            Kind::Script(_) | Kind::Touched(_) | Kind::Ttl(_) => None,
        }
    }

    fn is_unnamed(&self) -> bool {
        self.name.is_empty() && self.notes.is_empty()
    }

    fn validate(&self, service: &Definition) -> Result<(), String> {
        let Self { id, interval, timeout, remove_after, .. } = self;
        if service.port == 0 && self.connects_to(0) {
            let name = &service.name;
            return Err(format!("{name:?} has no port to check: use NAME:PORT, or add unchecked"));
        }
        let mut times = [interval, timeout].into_iter().chain(remove_after);
        if times.any(|time| *time < Duration::from_millis(1) || *time > TIME_MAX) {
            return Err(format!("the times of the check {id:?} must be from 1ms to a year"));
        }
        // They become a part of a request, to which a line break would add another one.
        let host = if let Some(Place::Host(host)) = self.place() { &**host } else { "" };
        let path = if let Kind::Http(_, path) = &self.kind { &**path } else { "" };
        if host.chars().chain(path.chars()).any(|it| it.is_whitespace() || it.is_control()) {
            return Err(format!("the address of the check {id:?} has a space or a line break"));
        }
        if !matches!(self.kind, Kind::Http(..)) && self.http != HttpOptions::default() {
            return Err("method=, header=, body= and no-redirects need http=".to_owned());
        }
        self.http.validate().map_err(|reason| format!("the check {id:?} {reason}"))
    }
}

impl HttpOptions {
    pub fn set_method(&mut self, method: &str) {
        let method = method.to_ascii_uppercase();
        self.method = (!method.is_empty() && method != "GET").then_some(method);
    }

    /// These texts are copied into the request, where a line break could add another request.
    fn validate(&self) -> Result<(), String> {
        let method = self.method.as_deref().unwrap_or("GET");
        if !method.parse::<Method>().is_ok_and(|method| method != Method::CONNECT) {
            return Err(format!("has the invalid method {method:?}"));
        }
        let mut len = method.len() + self.body.len();
        for (name, value) in &self.headers {
            let Ok(parsed) = name.parse::<HeaderName>() else {
                return Err(format!("has the invalid header name {name:?}"));
            };
            if parsed == CONTENT_LENGTH || parsed == TRANSFER_ENCODING {
                return Err(format!("cannot set the header {name}: the agent frames the body"));
            }
            if HeaderValue::from_bytes(value.as_bytes()).is_err() {
                return Err(format!("has a line break or control character in the header {name}"));
            }
            len += name.len() + value.len();
        }
        if len > HTTP_OPTIONS_LEN_MAX {
            return Err(format!("has more than {HTTP_OPTIONS_LEN_MAX} bytes of headers and body"));
        }
        Ok(())
    }
}

/// The port of the service accepts connections.
impl Default for Check {
    fn default() -> Self {
        Self {
            id: String::new(),
            name: String::new(),
            notes: String::new(),
            kind: Kind::Connection(Place::Service),
            interval: INTERVAL,
            timeout: TIMEOUT,
            remove_after: None,
            http: HttpOptions::default(),
        }
    }
}

impl CheckWords {
    fn add(&mut self, word: &str) -> Result<(), String> {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        match name {
            "every" => self.check.interval = up_to_a_day(value)?,
            "timeout" => self.check.timeout = up_to_an_hour(value)?,
            "remove-after" => self.check.remove_after = Some(up_to_a_month(value)?),
            "check-name" if !value.is_empty() => self.check.name = decoded(value),
            "notes" if !value.is_empty() => self.check.notes = decoded(value),
            "http" => self.set_kind(Kind::http(value)?)?,
            "method" if !value.is_empty() => self.check.http.set_method(value),
            "header" if value.contains('=') => {
                let (name, value) = value.split_once('=').unwrap_or_default();
                self.check.http.headers.push((name.to_owned(), decoded(value)));
            }
            "body" if !value.is_empty() => self.check.http.body = decoded(value),
            "no-redirects" if word == name => self.check.http.no_redirects = true,
            "tcp" => self.set_kind(Kind::tcp(value)?)?,
            "touched" if !value.is_empty() => self.set_kind(Kind::Touched(value.into()))?,
            "unchecked" if word == name => {
                self.set_kind(Kind::Connection(Place::Service))?;
                self.is_unchecked = true;
            }
            _ => {
                return Err(format!(
                    "{word:?} is unknown or has no valid value; expected tag=TAG, meta=KEY=VALUE, \
                     id=ID, every=TIME, timeout=TIME, remove-after=TIME, http=/PATH, http=URL, \
                     method=METHOD, header=NAME=VALUE, body=TEXT, no-redirects, tcp=HOST:PORT, \
                     touched=FILE, unchecked, check=ID, check-name=TEXT, notes=TEXT or \
                     script=COMMAND"
                ));
            }
        }
        Ok(())
    }

    fn set_kind(&mut self, kind: Kind) -> Result<(), String> {
        if self.has_kind {
            let mut reason =
                "there are two checks: keep one, or write check=ID before the second".to_owned();
            if matches!(self.check.kind, Kind::Script(_)) {
                reason += &format!("; {QUOTE_ADVICE}");
            }
            return Err(reason);
        }
        self.has_kind = true;
        self.check.kind = kind;
        Ok(())
    }

    /// `None` for `unchecked`.
    fn finish(self) -> Result<Option<Check>, String> {
        if self.follows_script && !self.has_kind {
            let id = &self.check.id;
            return Err(format!(
                "check={id} after a command needs script=, http=, tcp= or touched=; {QUOTE_ADVICE}"
            ));
        }
        if self.is_unchecked && self.check.remove_after.is_some() {
            return Err("remove-after= needs a check".to_owned());
        }
        Ok((!self.is_unchecked).then_some(self.check))
    }
}

impl Kind {
    /// `/health`, `:9090/health` or `http://localhost:9090/health`.
    ///
    /// # Errors
    ///
    /// Any other text, also a URL with `https`.
    pub fn http(value: &str) -> Result<Self, String> {
        http(value).map(|(place, path)| Self::Http(place, path))
    }

    /// `:9090` or `localhost:9090`.
    ///
    /// # Errors
    ///
    /// Any other text.
    pub fn tcp(value: &str) -> Result<Self, String> {
        let (host, port) = value.rsplit_once(':').unwrap_or_default();
        match (host, port_number(port)) {
            ("", Some(port)) => Ok(Self::Connection(Place::Port(port))),
            (_, Some(_)) if !host.contains('/') => Ok(Self::Connection(Place::Host(value.into()))),
            _ => Err(format!("tcp={value}: expected tcp=:PORT or tcp=HOST:PORT")),
        }
    }
}

/// The id that Consul gives to the only check of a service, or to the one with this number.
pub fn default_check_id(service_id: &str, number: Option<usize>) -> String {
    match number {
        Some(number) => format!("service:{service_id}:{number}"),
        None => format!("service:{service_id}"),
    }
}

/// The first word, and the text from the next word on.
fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// A shell command, and the text from the first unquoted word that describes another check.
fn split_command(text: &str) -> (&str, &str) {
    let mut quote = None;
    let mut letters = text.char_indices();
    while let Some((position, letter)) = letters.next() {
        match (quote, letter) {
            (None | Some('"'), '\\') => _ = letters.next(),
            (None, '"' | '\'') => quote = Some(letter),
            (Some(opening), _) if letter == opening => quote = None,
            (None, _) if letter.is_whitespace() => {
                let rest = &text[position + letter.len_utf8()..];
                if CHECK_WORDS.iter().any(|word| rest.starts_with(word)) {
                    return (text[..position].trim_end(), rest);
                }
            }
            _ => {}
        }
    }
    (text, "")
}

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
    let query = url.query().map_or_else(String::new, |query| format!("?{query}"));
    Ok((Place::Host(format!("{host}:{port}")), format!("{}{query}", url.path())))
}

fn port_number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

/// Words have no spaces, so `%20` stands for one, as in a URL.
fn decoded(word: &str) -> String {
    percent_decode_str(word).decode_utf8_lossy().into_owned()
}

fn is_label(text: &str) -> bool {
    (1..=LABEL_LEN_MAX).contains(&text.len())
        && text.bytes().all(|letter| matches!(letter, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !text.starts_with('-')
        && !text.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Definition {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn kinds(text: &str) -> Vec<Kind> {
        parsed(text).checks.into_iter().map(|check| check.kind).collect()
    }

    #[test]
    fn words_select_the_check() {
        assert_eq!(kinds("web:8080"), [Kind::Connection(Place::Service)]);
        assert_eq!(kinds("db unchecked"), []);
        let db = parsed("db:10.0.0.7:5432 tag=primary every=2s script=pg_isready -q tag=x");
        assert_eq!(db.key(), "service/db/10.0.0.7:5432");
        assert_eq!(db.checks[0].kind, Kind::Script("pg_isready -q tag=x".to_owned()));
        assert_eq!(db.checks[0].interval, Duration::from_secs(2));
    }

    #[test]
    fn a_check_can_be_at_another_port_or_host() {
        let host = |host: &str| Place::Host(host.to_owned());
        for (word, place, path, ports) in [
            ("http=/health", Place::Service, "/health", &[80][..]),
            ("http=:9090/health?full", Place::Port(9_090), "/health?full", &[80, 9_090]),
            ("http=http://localhost:9090/x", host("localhost:9090"), "/x", &[80, 9_090]),
            ("http=http://127.0.0.1", host("127.0.0.1:80"), "/", &[80, 80]),
            ("http=http://127.0.0.1?full", host("127.0.0.1:80"), "/?full", &[80, 80]),
            ("http=http://[::1]:9090/x", host("[::1]:9090"), "/x", &[80, 9_090]),
        ] {
            let check = &parsed(&format!("web:80 {word}")).checks[0];
            assert_eq!(check.kind, Kind::Http(place, path.to_owned()), "{word}");
            assert_eq!(check.ports(80), ports, "{word}");
        }
        assert_eq!(kinds("web:80 tcp=:81"), [Kind::Connection(Place::Port(81))]);
        assert_eq!(kinds("web tcp=localhost:81"), [Kind::Connection(host("localhost:81"))]);
    }

    #[test]
    fn the_words_after_the_id_of_a_check_belong_to_it() {
        let web = parsed("web:80 http=/ every=1s check=db tcp=:5432 timeout=9s notes=a%20b tag=x");
        let times = web.checks.iter().map(|it| (it.interval.as_secs(), it.timeout.as_secs()));
        assert_eq!(times.collect::<Vec<_>>(), [(1, 2), (5, 9)]);
        let entry = "80 tag=x check=passing,service:web:80:1 check=passing,db,,,a%20b";
        assert_eq!(web.entry().to_string(), entry);
        assert_eq!(kinds("web:80 check=only http=/").len(), 1);
        assert_eq!(kinds("web:80 check=port check=db script=true").len(), 2);
    }

    #[test]
    fn an_unquoted_word_of_another_check_ends_a_command() {
        let script = |command: &str| Kind::Script(command.to_owned());
        let three = "db check=a script=x -q  check=b every=1s script=y\tcheck=c tcp=:1";
        assert_eq!(kinds(three), [script("x -q"), script("y"), Kind::Connection(Place::Port(1))]);
        for command in ["x 'check=a'", r#"x "a\" check=b""#, r"x\ tcp=1", "x --check=a"] {
            assert_eq!(kinds(&format!("db script={command}")), [script(command)]);
        }
    }

    #[test]
    fn the_entry_has_address_id_tags_and_metadata() {
        let db = parsed("db:10.0.0.7:5432 tag=primary tag=v2");
        assert_eq!(db.entry().to_string(), "10.0.0.7:5432 tag=primary tag=v2");
        assert_eq!(parsed("db:[fd00::1]:1").entry().to_string(), "[fd00::1]:1");
        let web = parsed("Web_1:80 id=a%20b tag=Host(`a`)%20||%20x meta=v=1=2");
        assert_eq!((&*web.tags[0], &*web.meta["v"]), ("Host(`a`) || x", "1=2"));
        assert_eq!(web.entry().checks[0].id, "service:a b");
        assert_eq!(web.address([10, 0, 0, 1].into()), ([10, 0, 0, 1], 80).into());
    }

    #[test]
    fn a_service_is_named_with_or_without_its_place_or_by_its_id() {
        for (text, name, expected) in [
            ("web:8080", "web", true),
            ("web:8080", "web:8080", true),
            ("web:8080", "web:80", false),
            ("web:8080", "we", false),
            ("db:10.0.0.7:5432", "db", true),
            ("db:10.0.0.7:5432", "db:5432", false),
            ("db:10.0.0.7:5432", "db:10.0.0.7:5432", true),
            ("db:10.0.0.7:5432", "db:432", false),
            ("Web:80 id=w-1", "w-1", true),
            ("Web:80 id=w-1", "web:80", true),
            ("Web:80 id=w-1", "w-2", false),
        ] {
            assert_eq!(parsed(text).is_named(name), expected, "{text} {name}");
        }
    }

    #[test]
    fn no_file_can_have_a_command() {
        let text = serde_json::to_string(&parsed("web:80 touched=id")).unwrap();
        assert_eq!(serde_json::from_str::<Definition>(&text).unwrap(), parsed("web:80 touched=id"));
        assert!(serde_json::from_str::<Definition>(&text.replace("touched", "script")).is_err());
    }

    #[test]
    fn names_that_dns_cannot_have_and_unknown_words_are_refused() {
        for (text, reason) in [
            ("", "no name in DNS"),
            ("Web:1", "no name in DNS"),
            ("a.b:1", "no name in DNS"),
            ("-a:1", "no name in DNS"),
            ("a/b:1 id=x", "no name of a service"),
            ("web:1 tag=", "no valid value"),
            ("web:1 meta=x", "no valid value"),
            ("web:1 meta==x", "without a key"),
            ("web:1 check=a check=a", "two checks with the id"),
            (&format!("web:1 id={}", "x".repeat(300)), "too long"),
            (&format!("web:1 tag={}", "x".repeat(15_000)), "too large"),
            (&format!("web:1{}", " tag=x".repeat(65)), "64 tags"),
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
            ("web:1 script=true script=false", "two checks"),
            ("web:1 script=true http=/", "put it in quotes"),
            ("web:1 script=probe check=disk", "put it in quotes"),
            ("web:1 script= check=b script=true", "needs a command"),
            ("web:1 method=POST", "need http="),
            ("web:1 http=/ method=CONNECT", "invalid method"),
            ("web:1 http=/ header=a:b=c", "invalid header name"),
            ("web:1 http=/ header=a=b%0D%0Ac:d", "a line break"),
            ("web:1 http=/ header=Content-Length=0", "cannot set the header"),
            (&format!("web:1 http=/ body={}", "x".repeat(20_000)), "bytes of headers and body"),
        ] {
            let error = text.parse::<Definition>().unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
