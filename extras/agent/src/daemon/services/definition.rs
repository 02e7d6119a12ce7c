//! Definitions of local services and their health checks, parsed from `--service` syntax or built
//! field by field.

mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use hyper::header::{CONTENT_LENGTH, HeaderName, HeaderValue, TRANSFER_ENCODING};
use hyper::{Method, Uri};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use swim_cluster::services::{CheckResult, CheckStatus, ServiceEntry, ServiceEntryError};

use crate::configuration::typed::parse_path;
use crate::duration::{parse_up_to_day, parse_up_to_hour, parse_up_to_month};
pub use words::hide_header_values;
use words::{split_at_next_check, split_first_word};

/// Maximum length of a failure reason, in characters. Reasons are sent to all members, so longer
/// ones are truncated.
pub const MAX_REASON_LEN: usize = 200;
/// The default interval between checks of a healthy service.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
/// The default time after which a check fails with a timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// The upper bound for a check's interval, timeout and `remove-after`, because a file in
/// `--data-dir` could contain any value.
const MAX_CHECK_DURATION: Duration = Duration::from_secs(366 * 24 * 3_600);
/// The default port of an `http://` URL.
pub const HTTP_PORT: u16 = 80;
/// Maximum total length of the method, headers and body of an HTTP check, in bytes.
const MAX_HTTP_OPTIONS_LEN: usize = 16 << 10;
/// Maximum length of a definition in `--service` syntax, in bytes.
const MAX_DEFINITION_LEN: usize = 128 << 10;
/// The hint added to an error when an argument of a script may have been mistaken for an option.
const QUOTE_HINT: &str = "if this is an argument of script=, put it in quotes";
/// Maximum length of a DNS label, in bytes.
const MAX_LABEL_LEN: usize = 63;
/// Maximum length of a service's state key, which contains its name and ID, in bytes.
const MAX_KEY_LEN: usize = 255;
/// The number of bytes reserved in a service's state entry so that the longest possible failure
/// reason of a check still fits.
const RESERVED_REASON_LEN: usize = 4 * MAX_REASON_LEN + 40;

/// The definition of a service: its name, address, tags and health checks. This is the parsed value
/// of `--service`, such as `web:8080 tag=blue http=/health`.
///
/// A definition that is built field by field is valid only after [`finalize`](Self::finalize).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceDefinition {
    pub name: String,
    /// The instance ID, or `None` if the instance is identified by its address.
    pub id: Option<String>,
    /// The service's IP address, or `None` to use the agent's address.
    pub ip: Option<IpAddr>,
    /// The host name that the service was registered with. The agent resolves it periodically to
    /// keep `ip` up to date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The service's port, or 0 if it has no port.
    pub port: u16,
    pub tags: Vec<String>,
    pub meta: BTreeMap<String, String>,
    /// Alternative hosts and ports, by name. The agent only stores them and returns them to
    /// clients.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tagged_addresses: BTreeMap<String, (String, u16)>,
    /// The health checks. The service is healthy while all of them pass.
    pub checks: Vec<Check>,
    /// Whether the last line of a failing script is published to all members. Like the scripts
    /// themselves, this is never saved.
    #[serde(skip)]
    pub shares_output: bool,
}

/// The definition of one health check of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The check ID, which is unique within the agent.
    pub id: String,
    /// A human-readable name. Both `name` and `notes` can be empty.
    pub name: String,
    pub notes: String,
    pub kind: CheckKind,
    pub interval: Duration,
    pub timeout: Duration,
    /// The service is removed once this check has been failing for this long.
    pub remove_after: Option<Duration>,
    /// The request options, which apply only to [`CheckKind::Http`].
    #[serde(default)]
    pub http: HttpOptions,
}

/// The method, headers and body of an HTTP check. These options are never sent to other members,
/// because headers can contain credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpOptions {
    /// The HTTP method, or `None` for GET.
    pub method: Option<String>,
    /// Header names and values. A name can be repeated.
    pub headers: Vec<(String, String)>,
    pub body: String,
    /// If `true`, a redirect fails the check instead of being followed.
    pub no_redirects: bool,
}

/// The type of a health check, which determines when the check passes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckKind {
    /// Passes if the target accepts a TCP connection.
    Connection(CheckAddress),
    /// Passes if an HTTP request for this path returns a 2xx status.
    Http(CheckAddress, String),
    /// Passes if this command exits with status 0. Only the agent's configuration can define a
    /// script check, so it is never saved to or loaded from the data directory.
    #[serde(skip)]
    Script(String),
    /// Passes if the service touches this file at least once per interval.
    File(PathBuf),
    /// The service must report its status at least once per interval, which acts as the TTL. The
    /// check has the given status until the first report arrives.
    Ttl(CheckStatus),
}

/// The address that a TCP or HTTP check connects to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckAddress {
    /// The service's own address and port.
    Service,
    /// A different port at the service's IP address.
    Port(u16),
    /// A host and port, such as `localhost:9090`. The host name is resolved on the local machine.
    Host(String),
}

/// Builds one check from its `--service` options.
#[derive(Default)]
struct CheckBuilder {
    check: Check,
    /// Whether an option has set the check type, or `no-check` was given.
    has_kind: bool,
    is_unchecked: bool,
    /// Whether this check directly follows a `script=` command, in which case the user may have
    /// meant `check=` as an argument of the script.
    follows_script: bool,
}

impl ServiceDefinition {
    /// Parses a service from the control interface. Script checks are rejected, because other
    /// processes may have access to it.
    ///
    /// # Errors
    ///
    /// Returns an error if the string is not a valid service definition, or contains `script=`.
    pub fn parse_untrusted(text: &str) -> Result<Self, String> {
        let definition: Self = text.parse()?;
        if definition.checks.iter().any(|check| matches!(check.kind, CheckKind::Script(_))) {
            return Err(
                "script= is only allowed in the agent's configuration; use --service".into()
            );
        }
        Ok(definition)
    }

    /// Assigns Consul's default IDs to checks that have no ID, and validates all fields.
    ///
    /// # Errors
    ///
    /// Returns an error if other members could not use the service's entry, or if a check is
    /// invalid.
    pub fn finalize(mut self) -> Result<Self, String> {
        let id = self.id();
        let is_only = self.checks.len() == 1;
        for (number, check) in (1..).zip(&mut self.checks) {
            if check.id.is_empty() {
                check.id = default_check_id(&id, (!is_only).then_some(number));
            }
        }
        self.validate_names()?;
        let has_script = self.checks.iter().any(|it| matches!(it.kind, CheckKind::Script(_)));
        if self.shares_output && !has_script {
            return Err("share-output needs script=".to_owned());
        }
        let mut ids = BTreeSet::new();
        for check in &self.checks {
            if !ids.insert(&check.id) {
                return Err(format!("{id:?} has two checks with the id {:?}", check.id));
            }
            check.validate(&self)?;
        }
        // Reserve space for failure reasons. If a failure made the entry too long, the service
        // would disappear from the catalog.
        let reserved = RESERVED_REASON_LEN * (self.checks.len() + 1);
        // The padding is one unknown field, because the parser visits every field.
        let longest = format!("{} {}", self.healthy_entry(), "x".repeat(reserved - 1));
        match longest.parse::<ServiceEntry>() {
            Ok(_) => Ok(self),
            Err(ServiceEntryError::InvalidAddress) => {
                let ip = self.ip.map_or_else(String::new, |ip| ip.to_string());
                Err(format!("{id:?}: clients cannot connect to {ip}; omit the IP address"))
            }
            Err(error) => Err(format!(
                "{id:?} is too large: {error}; {reserved} bytes are reserved for failure reasons"
            )),
        }
    }

    /// Returns the ID that identifies the service within its agent. Without `id=`, the ID is the
    /// name and address, such as `web:8080`.
    pub fn id(&self) -> String {
        self.entry_with_key_fields_only().id_or_address(&self.name)
    }

    pub fn check_ids(&self) -> impl Iterator<Item = &str> {
        self.checks.iter().map(|check| &*check.id)
    }

    /// Returns the key of the service's state entry. Instances on the same agent have different
    /// keys because their IDs or addresses differ.
    pub fn entry_key(&self) -> String {
        self.entry_with_key_fields_only().key(&self.name)
    }

    /// Returns the name with the address, such as `web:8080`, even if the service has an ID.
    pub fn name_and_address(&self) -> String {
        let mut without_id = self.entry_with_key_fields_only();
        without_id.id = None;
        without_id.id_or_address(&self.name)
    }

    /// Returns the entry that the service publishes while all of its checks pass.
    pub fn healthy_entry(&self) -> ServiceEntry {
        let mut entry = self.entry_with_key_fields_only();
        entry.tags.clone_from(&self.tags);
        entry.meta.clone_from(&self.meta);
        entry.tagged_addresses.clone_from(&self.tagged_addresses);
        // Omit a single default check, to keep the typical entry short for microcontrollers and
        // scripts. The entry's failure reason already describes that check's result.
        let has_only_default_check = match &self.checks[..] {
            [only] => only.id == default_check_id(&self.id(), None) && only.has_no_name_or_notes(),
            _ => false,
        };
        if self.id.is_some() || !has_only_default_check {
            entry.checks.extend(self.checks.iter().map(Check::passing_result));
        }
        entry
    }

    /// Returns the address at which other members reach the service. Checks use this address too,
    /// so a service that listens only on loopback fails its check.
    pub fn address(&self, agent_ip: IpAddr) -> SocketAddr {
        SocketAddr::new(self.ip.unwrap_or(agent_ip), self.port)
    }

    /// Returns a minimal service entry with only the fields needed to compute the service's state
    /// key.
    fn entry_with_key_fields_only(&self) -> ServiceEntry {
        let mut entry = ServiceEntry::new(self.port);
        entry.ip = self.ip;
        entry.id.clone_from(&self.id);
        entry
    }

    fn validate_names(&self) -> Result<(), String> {
        let name = &self.name;
        // Only services without an ID need a valid DNS name. Applications that register with an ID
        // often have names such as `Billing_API`, and their clients might not use DNS.
        if self.id.is_none() && !is_dns_label(name) {
            return Err(format!(
                "the name is not a valid DNS label: use 1 to {MAX_LABEL_LEN} characters from a-z, \
                 0-9 and -, and do not start or end with -"
            ));
        }
        if self.id.as_deref() == Some("") {
            return Err(format!("{name:?} has an empty id; omit it"));
        }
        let key = self.entry_key();
        if ServiceEntry::service_name_from_key(&key) != Some(name) {
            return Err(format!(
                "{name:?} is not a valid service name: use ASCII letters, digits, -, _ and ."
            ));
        }
        if key.len() > MAX_KEY_LEN {
            return Err(format!(
                "the service name and id are too long: the key {key} exceeds {MAX_KEY_LEN} bytes"
            ));
        }
        if self.meta.contains_key("") {
            return Err(format!("{name:?} has metadata without a key"));
        }
        Ok(())
    }
}

impl FromStr for ServiceDefinition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > MAX_DEFINITION_LEN {
            return Err(format!("the definition is longer than {MAX_DEFINITION_LEN} bytes"));
        }
        let (first, options) = split_first_word(text)?;
        let (name, location) = first.split_once(':').unwrap_or((&first, "0"));
        let (ip, port) = match (location.parse::<u16>(), location.parse::<SocketAddr>()) {
            (Ok(port), _) => (None, port),
            (_, Ok(address)) => (Some(address.ip()), address.port()),
            _ => return Err("expected NAME:PORT or NAME:IP:PORT as the first word".to_owned()),
        };
        let definition = Self { name: name.to_owned(), ip, port, ..Self::default() };
        // A lone word may be the part of a header that followed a comma in `SWIM_SERVICE`.
        let is_service = port != 0 || (is_dns_label(name) && !options.is_empty());
        definition.with_options(options).map_err(|reason| match is_service {
            true => format!("{}: {reason}", first.escape_debug()),
            false => reason,
        })
    }
}

impl ServiceDefinition {
    /// Adds the options of `--service`, and finalizes the definition. Errors name an option without
    /// its value, which may hold a credential.
    fn with_options(self, mut rest: &str) -> Result<Self, String> {
        let mut definition = self;
        let mut previous = "the name".to_owned();
        let mut builder = CheckBuilder::default();
        while !rest.is_empty() {
            if let Some(text) = rest.strip_prefix("script=") {
                let (command, after) = split_at_next_check(text)?;
                if command.trim().is_empty() {
                    return Err("script= needs a command".to_owned());
                }
                builder.set_kind(CheckKind::Script(command.to_owned()))?;
                rest = after;
                continue;
            }
            let (token, after) = split_first_word(rest)?;
            rest = after;
            match token.split_once('=').unwrap_or((&token, "")) {
                ("id", id) if !id.is_empty() => definition.id = Some(percent_decode(id)),
                ("share-output", "") => definition.shares_output = true,
                ("tag", tag) if !tag.is_empty() => definition.tags.push(percent_decode(tag)),
                ("meta", pair) if pair.contains('=') => {
                    let (key, value) = pair.split_once('=').unwrap_or_default();
                    definition.meta.insert(percent_decode(key), percent_decode(value));
                }
                ("check", id) if !id.is_empty() => {
                    let follows_script = matches!(builder.check.kind, CheckKind::Script(_));
                    // If no check options came before, `check=` names the first check instead of
                    // starting a second one.
                    if builder.has_kind || builder.check != Check::default() {
                        definition.checks.extend(std::mem::take(&mut builder).finish()?);
                    }
                    builder.check.id = percent_decode(id);
                    builder.follows_script = follows_script;
                }
                _ => builder.parse_option(&token, &previous)?,
            }
            // The token was accepted, so its name is no secret.
            previous = token.split_inclusive('=').next().unwrap_or_default().to_owned();
        }
        definition.checks.extend(builder.finish()?);
        definition.finalize()
    }
}

impl Check {
    /// Returns the result to report when this check passes.
    pub fn passing_result(&self) -> CheckResult {
        let mut result = CheckResult::new(&self.id, CheckStatus::Passing);
        result.name.clone_from(&self.name);
        result.notes.clone_from(&self.notes);
        result
    }

    /// Returns the local ports that affect this check's result, given the service's `port`.
    pub fn watched_ports(&self, port: u16) -> Vec<u16> {
        [port].into_iter().chain(self.explicit_port()).filter(|port| *port != 0).collect()
    }

    /// Returns `true` if this check connects to `port`, the port of its service.
    pub fn connects_to_service_port(&self, port: u16) -> bool {
        self.target() == Some(&CheckAddress::Service) || self.explicit_port() == Some(port)
    }

    /// Returns the port that the check specifies explicitly, if any.
    fn explicit_port(&self) -> Option<u16> {
        match self.target()? {
            CheckAddress::Port(port) => Some(*port),
            CheckAddress::Host(host) => host.rsplit(':').next()?.parse().ok(),
            CheckAddress::Service => None,
        }
    }

    fn target(&self) -> Option<&CheckAddress> {
        match &self.kind {
            CheckKind::Connection(target) | CheckKind::Http(target, _) => Some(target),
            CheckKind::Script(_) | CheckKind::File(_) | CheckKind::Ttl(_) => None,
        }
    }

    fn has_no_name_or_notes(&self) -> bool {
        self.name.is_empty() && self.notes.is_empty()
    }

    fn validate(&self, service: &ServiceDefinition) -> Result<(), String> {
        let Self { id, interval, timeout, remove_after, .. } = self;
        if service.port == 0 && self.connects_to_service_port(0) {
            return Err("there is no port to check: use NAME:PORT, or add no-check".to_owned());
        }
        let mut times = [interval, timeout].into_iter().chain(remove_after);
        if times.any(|time| *time < Duration::from_millis(1) || *time > MAX_CHECK_DURATION) {
            return Err(format!("the durations of check {id:?} must be from 1ms to a year"));
        }
        // The host and path are copied into an HTTP request, where a line break could inject
        // another request.
        let host = if let Some(CheckAddress::Host(host)) = self.target() { &**host } else { "" };
        let path = if let CheckKind::Http(_, path) = &self.kind { &**path } else { "" };
        if host.chars().chain(path.chars()).any(|it| it.is_whitespace() || it.is_control()) {
            return Err(format!("the address of check {id:?} contains a space or a line break"));
        }
        if !matches!(self.kind, CheckKind::Http(..)) && self.http != HttpOptions::default() {
            return Err("method=, header=, body= and no-redirects need http=".to_owned());
        }
        self.http.validate().map_err(|reason| format!("the check {id:?} {reason}"))
    }
}

impl HttpOptions {
    pub fn set_http_method(&mut self, method: &str) {
        let method = method.to_ascii_uppercase();
        self.method = (!method.is_empty() && method != "GET").then_some(method);
    }

    /// Validates the method, headers and body. They are copied into the request, where a line break
    /// could inject another request.
    fn validate(&self) -> Result<(), String> {
        let method = self.method.as_deref().unwrap_or("GET");
        if !method.parse::<Method>().is_ok_and(|method| method != Method::CONNECT) {
            return Err(format!("has the invalid method {method:?}"));
        }
        let mut len = method.len() + self.body.len();
        for (name, value) in &self.headers {
            let Ok(parsed) = name.parse::<HeaderName>() else {
                return Err("has an invalid header name; write header=NAME=VALUE".to_owned());
            };
            if parsed == CONTENT_LENGTH || parsed == TRANSFER_ENCODING {
                return Err(format!("cannot set the header {name}: the agent frames the body"));
            }
            if value == words::HIDDEN_VALUE {
                return Err(format!("lacks the value of the header {name}, which was hidden"));
            }
            if HeaderValue::from_bytes(value.as_bytes()).is_err() {
                return Err(format!("has a line break or control character in the header {name}"));
            }
            len += name.len() + value.len();
        }
        if len > MAX_HTTP_OPTIONS_LEN {
            return Err(format!("has more than {MAX_HTTP_OPTIONS_LEN} bytes of headers and body"));
        }
        Ok(())
    }
}

/// The default check passes if the service's port accepts TCP connections.
impl Default for Check {
    fn default() -> Self {
        Self {
            id: String::new(),
            name: String::new(),
            notes: String::new(),
            kind: CheckKind::Connection(CheckAddress::Service),
            interval: DEFAULT_INTERVAL,
            timeout: DEFAULT_TIMEOUT,
            remove_after: None,
            http: HttpOptions::default(),
        }
    }
}

impl CheckBuilder {
    fn parse_option(&mut self, token: &str, previous: &str) -> Result<(), String> {
        let (name, value) = token.split_once('=').unwrap_or((token, ""));
        let named = |reason: String| format!("{name}=: {reason}");
        match name {
            "interval" => self.check.interval = parse_up_to_day(value).map_err(named)?,
            "timeout" => self.check.timeout = parse_up_to_hour(value).map_err(named)?,
            "remove-after" => {
                self.check.remove_after = Some(parse_up_to_month(value).map_err(named)?);
            }
            "check-name" if !value.is_empty() => self.check.name = percent_decode(value),
            "notes" if !value.is_empty() => self.check.notes = percent_decode(value),
            "http" => self.set_kind(CheckKind::parse_http(value)?)?,
            "method" if !value.is_empty() => self.check.http.set_http_method(value),
            "header" if value.contains('=') => {
                let (name, value) = value.split_once('=').unwrap_or_default();
                self.check.http.headers.push((name.to_owned(), percent_decode(value)));
            }
            "body" if !value.is_empty() => self.check.http.body = percent_decode(value),
            "no-redirects" if token == name => self.check.http.no_redirects = true,
            "tcp" => self.set_kind(CheckKind::parse_tcp(value)?)?,
            "file" if !value.is_empty() => {
                let path = parse_path(value.into()).map_err(|reason| named(reason.to_owned()))?;
                self.set_kind(CheckKind::File(path))?;
            }
            "no-check" if token == name => {
                self.set_kind(CheckKind::Connection(CheckAddress::Service))?;
                self.is_unchecked = true;
            }
            "ttl" => return Err("ttl= needs Consul's API; or use file=FILE interval=TIME".into()),
            "udp" | "grpc" | "h2ping" => {
                return Err(format!("there is no {name}= check; use script=COMMAND, or no-check"));
            }
            _ => {
                let token = describe_option(token, previous);
                return Err(format!(
                    "{token} is unknown or has no valid value; expected tag=TAG, meta=KEY=VALUE, \
                     id=ID, interval=TIME, timeout=TIME, remove-after=TIME, http=/PATH, http=URL, \
                     method=METHOD, header=NAME=VALUE, body=TEXT, no-redirects, tcp=HOST:PORT, \
                     file=FILE, no-check, check=ID, check-name=TEXT, notes=TEXT, \
                     share-output or \
                     script=COMMAND"
                ));
            }
        }
        Ok(())
    }

    fn set_kind(&mut self, kind: CheckKind) -> Result<(), String> {
        if self.has_kind {
            let mut reason =
                "two checks are given: keep one, or put check=ID before the second".to_owned();
            if matches!(self.check.kind, CheckKind::Script(_)) {
                reason += &format!("; {QUOTE_HINT}");
            }
            return Err(reason);
        }
        self.has_kind = true;
        self.check.kind = kind;
        Ok(())
    }

    /// Returns the finished check, or `None` for `no-check`.
    fn finish(self) -> Result<Option<Check>, String> {
        if self.follows_script && !self.has_kind {
            return Err(format!(
                "check= after a command needs script=, http=, tcp= or file=; {QUOTE_HINT}"
            ));
        }
        if self.is_unchecked && self.check.remove_after.is_some() {
            return Err("remove-after= needs a check".to_owned());
        }
        Ok((!self.is_unchecked).then_some(self.check))
    }
}

impl CheckKind {
    /// Parses an HTTP check target: `/health`, `:9090/health` or `http://localhost:9090/health`.
    ///
    /// # Errors
    ///
    /// Returns an error for any other format, including `https` URLs.
    pub fn parse_http(value: &str) -> Result<Self, String> {
        parse_http_target(value).map(|(target, path)| Self::Http(target, path))
    }

    /// Parses a TCP check target: `:9090` or `localhost:9090`.
    ///
    /// # Errors
    ///
    /// Returns an error for any other format.
    pub fn parse_tcp(value: &str) -> Result<Self, String> {
        let (host, port) = value.rsplit_once(':').unwrap_or_default();
        match (host, parse_port(port)) {
            ("", Some(port)) => Ok(Self::Connection(CheckAddress::Port(port))),
            (_, Some(_)) if !host.contains(['/', '@']) => {
                Ok(Self::Connection(CheckAddress::Host(value.into())))
            }
            _ => Err("expected tcp=:PORT or tcp=HOST:PORT".to_owned()),
        }
    }
}

/// Returns Consul's default check ID. `number` is the check's position, starting at 1, or `None` if
/// the service has only one check.
pub fn default_check_id(service_id: &str, number: Option<usize>) -> String {
    match number {
        Some(number) => format!("service:{service_id}:{number}"),
        None => format!("service:{service_id}"),
    }
}

/// Describes the invalid option `token`, which follows the option `previous`. The token is not
/// quoted, because it may be the second half of a credential with a space in it.
fn describe_option(token: &str, previous: &str) -> String {
    match option_name(token) {
        Some(name) => format!("{name}="),
        None => format!("the word after {previous} (write a space in a value as %20)"),
    }
}

/// Returns the name in `NAME=VALUE`, unless the token looks like something else, such as Base64.
fn option_name(token: &str) -> Option<&str> {
    let (name, value) = token.split_once('=')?;
    let is_name = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'-' | b'_'));
    (is_name && !name.is_empty() && !value.starts_with('=')).then_some(name)
}

fn parse_http_target(value: &str) -> Result<(CheckAddress, String), String> {
    if value.starts_with('/') {
        return Ok((CheckAddress::Service, value.to_owned()));
    }
    let unknown = || {
        "expected http=/PATH, http=:PORT/PATH or http=http://HOST:PORT/PATH; for anything else use \
         script=curl"
            .to_owned()
    };
    if let Some((port, path)) = value.strip_prefix(':').and_then(|rest| rest.split_once('/')) {
        return Ok((CheckAddress::Port(parse_port(port).ok_or_else(unknown)?), format!("/{path}")));
    }
    let url: Uri = value.parse().map_err(|_| unknown())?;
    let (Some("http"), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return Err(unknown());
    };
    let host = authority.host();
    if authority.as_str().contains('@') {
        return Err("http= takes no user or password; send them as \
                    header=Authorization=Basic%20BASE64, where BASE64 encodes USER:PASSWORD"
            .to_owned());
    }
    let port = match authority.as_str().strip_prefix(host) {
        Some("") => HTTP_PORT,
        Some(rest) => rest.strip_prefix(':').and_then(parse_port).ok_or_else(unknown)?,
        None => return Err(unknown()),
    };
    if host.is_empty() {
        return Err(unknown());
    }
    let query = url.query().map_or_else(String::new, |query| format!("?{query}"));
    Ok((CheckAddress::Host(format!("{host}:{port}")), format!("{}{query}", url.path())))
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

/// Percent-decodes an option value. Outside quotes, a space is written as `%20`, as in a URL.
fn percent_decode(token: &str) -> String {
    percent_decode_str(token).decode_utf8_lossy().into_owned()
}

fn is_dns_label(text: &str) -> bool {
    (1..=MAX_LABEL_LEN).contains(&text.len())
        && text.bytes().all(|character| matches!(character, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !text.starts_with('-')
        && !text.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> ServiceDefinition {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn kinds(text: &str) -> Vec<CheckKind> {
        parsed(text).checks.into_iter().map(|check| check.kind).collect()
    }

    #[test]
    fn options_select_the_check() {
        assert_eq!(kinds("web:8080"), [CheckKind::Connection(CheckAddress::Service)]);
        assert_eq!(kinds("db no-check"), []);
        let db = parsed("db:10.0.0.7:5432 tag=primary interval=2s script=pg_isready -q 'tag=x'");
        assert_eq!(db.entry_key(), "service/db/10.0.0.7:5432");
        assert_eq!(db.checks[0].kind, CheckKind::Script("pg_isready -q 'tag=x'".to_owned()));
        assert_eq!(db.checks[0].interval, Duration::from_secs(2));
    }

    #[test]
    fn a_check_can_be_at_another_port_or_host() {
        let host = |host: &str| CheckAddress::Host(host.to_owned());
        for (token, target, path, ports) in [
            ("http=/health", CheckAddress::Service, "/health", &[80][..]),
            ("http=:9090/health?full", CheckAddress::Port(9_090), "/health?full", &[80, 9_090]),
            ("http=http://localhost:9090/x", host("localhost:9090"), "/x", &[80, 9_090]),
            ("http=http://127.0.0.1", host("127.0.0.1:80"), "/", &[80, 80]),
            ("http=http://127.0.0.1?full", host("127.0.0.1:80"), "/?full", &[80, 80]),
            ("http=http://[::1]:9090/x", host("[::1]:9090"), "/x", &[80, 9_090]),
        ] {
            let check = &parsed(&format!("web:80 {token}")).checks[0];
            assert_eq!(check.kind, CheckKind::Http(target, path.to_owned()), "{token}");
            assert_eq!(check.watched_ports(80), ports, "{token}");
        }
        assert_eq!(kinds("web:80 tcp=:81"), [CheckKind::Connection(CheckAddress::Port(81))]);
        assert_eq!(kinds("web tcp=localhost:81"), [CheckKind::Connection(host("localhost:81"))]);
    }

    #[test]
    fn the_options_after_a_check_id_belong_to_that_check() {
        let web =
            parsed("web:80 http=/ interval=1s check=db tcp=:5432 timeout=9s notes=a%20b tag=x");
        let times = web.checks.iter().map(|it| (it.interval.as_secs(), it.timeout.as_secs()));
        assert_eq!(times.collect::<Vec<_>>(), [(1, 2), (5, 9)]);
        let entry = "80 tag=x check=passing,service:web:80:1 check=passing,db,,,a%20b";
        assert_eq!(web.healthy_entry().to_string(), entry);
        assert_eq!(kinds("web:80 check=only http=/").len(), 1);
        assert_eq!(kinds("web:80 check=port check=db script=true").len(), 2);
    }

    #[test]
    fn an_unquoted_option_of_another_check_ends_a_command() {
        let script = |command: &str| CheckKind::Script(command.to_owned());
        let three = "db check=a script=x -q  check=b interval=1s script=y\tcheck=c tcp=:1";
        assert_eq!(
            kinds(three),
            [script("x -q"), script("y"), CheckKind::Connection(CheckAddress::Port(1))]
        );
        for command in ["x 'check=a'", r#"x "a\" check=b""#, r"x\ tcp=1", "x --check=a"] {
            assert_eq!(kinds(&format!("db script={command}")), [script(command)]);
        }
    }

    #[test]
    fn a_value_in_quotes_is_read_as_in_a_shell() {
        for (quoted, plain) in [
            (r#"tag="blue" tag='a b'  id="a\"b""#, "tag=blue tag=a%20b id=a%22b"),
            (
                r#"meta=k="v w" meta="l=x y" 'tag=a script=b'"#,
                "meta=k=v%20w meta=l=x%20y tag=a%20script=b",
            ),
            (
                r#"http="/a" header=A="b c" body='{"a": 1}'"#,
                r#"http=/a header=A=b%20c body={"a":%201}"#,
            ),
            ("tag=a\u{a0}interval='1m 30s'\r\n", "tag=a interval=90s"),
        ] {
            assert_eq!(parsed(&format!("web:80 {quoted}")), parsed(&format!("web:80 {plain}")));
        }
    }

    #[test]
    fn other_quotes_and_backslashes_are_data() {
        for tag in [r#"rule=Host("a")"#, r#"a="b""#, "it's", r"Path(`\d`)", "#1", r#"{"a":1}"#] {
            assert_eq!(parsed(&format!("web:80 tag={tag} tag=x")).tags, [tag, "x"]);
        }
        assert_eq!(kinds(r"web file=C:\run\ok"), [CheckKind::File(r"C:\run\ok".into())]);
        for command in [r#""/my files/x"  "$A" | grep -q 'a  b' # c"#, "echo it's check=a"] {
            assert_eq!(kinds(&format!("db script={command}")), [CheckKind::Script(command.into())]);
        }
    }

    #[test]
    fn the_entry_has_address_id_tags_and_metadata() {
        let db = parsed("db:10.0.0.7:5432 tag=primary tag=v2");
        assert_eq!(db.healthy_entry().to_string(), "10.0.0.7:5432 tag=primary tag=v2");
        assert_eq!(parsed("db:[fd00::1]:1").healthy_entry().to_string(), "[fd00::1]:1");
        let web = parsed("Web_1:80 id=a%20b tag=Host(`a`)%20||%20x meta=v=1=2");
        assert_eq!((&*web.tags[0], &*web.meta["v"]), ("Host(`a`) || x", "1=2"));
        assert_eq!(web.healthy_entry().checks[0].id, "service:a b");
        assert_eq!(web.address([10, 0, 0, 1].into()), ([10, 0, 0, 1], 80).into());
    }

    #[test]
    fn a_saved_service_cannot_contain_a_script() {
        let text = serde_json::to_string(&parsed("web:80 file=id")).unwrap();
        assert_eq!(
            serde_json::from_str::<ServiceDefinition>(&text).unwrap(),
            parsed("web:80 file=id")
        );
        assert!(
            serde_json::from_str::<ServiceDefinition>(&text.replace("file", "script")).is_err()
        );
    }

    #[test]
    fn invalid_names_and_options_are_rejected() {
        for (text, reason) in [
            ("", "not a valid DNS label"),
            ("Web:1", "not a valid DNS label"),
            ("a.b:1", "not a valid DNS label"),
            ("-a:1", "not a valid DNS label"),
            ("a/b:1 id=x", "not a valid service name"),
            ("web:1 tag=", "no valid value"),
            ("web:1 tag=\"a b", "not closed"),
            ("web:1 tag=“a”", "typographic quote"),
            (&format!("web:1 tag='{}'", "a ".repeat(300)), "spaces are in quotes"),
            (&format!("web:1{}", " ".repeat(200_000)), "longer than"),
            ("web:1 meta=x", "no valid value"),
            ("web:1 meta==x", "without a key"),
            ("web:1 check=a check=a", "two checks with the id"),
            (&format!("web:1 id={}", "x".repeat(300)), "too long"),
            (&format!("web:1 tag={}", "x".repeat(15_000)), "too large"),
            (&format!("web:1{}", " tag=x".repeat(65)), "64 tags"),
            ("web:x", "expected NAME:PORT"),
            ("web:0.0.0.0:80", "cannot connect to 0.0.0.0"),
            ("web:1 interval=x", "expected a duration"),
            ("web:1 y", "unknown"),
            ("web:1 http=health", "expected http=/PATH"),
            ("web:1 http=", "expected http=/PATH"),
            ("web:1 http=:x/", "expected http=/PATH"),
            ("web:1 http=:0/", "expected http=/PATH"),
            ("web:1 http=https://localhost/", "use script=curl"),
            ("web:1 http=http://me:secret@localhost/", "header=Authorization="),
            ("web:1 http=http://localhost:99999/", "expected http=/PATH"),
            ("web:1 http=http://:80/", "expected http=/PATH"),
            ("web:1 tcp=", "expected tcp=:PORT"),
            ("web:1 tcp=localhost", "expected tcp=:PORT"),
            ("web:1 tcp=http://localhost:80", "expected tcp=:PORT"),
            ("web:1 tcp=:1 http=/", "two checks"),
            ("web:1 remove-after=0s", "expected a duration"),
            ("web:1 no-check=no", "unknown"),
            ("web:1 no-check remove-after=1h", "needs a check"),
            ("web http=/", "no port to check"),
            ("web", "no port to check"),
            ("web:1 no-check http=/", "two checks"),
            ("web:1 http=/ script=true", "two checks"),
            ("web:1 script=true script=false", "two checks"),
            ("web:1 script=true http=/", "put it in quotes"),
            ("web:1 script=true interval=30s tag=a", "interval= follows script="),
            ("web:1 script=true tag=a check=b script=true", "tag= follows script="),
            ("web:1 script=true\tshare-output", "share-output follows script="),
            ("web:1 script=true ttl=30s", "ttl= follows script="),
            ("web:1 udp=:53", "no-check"),
            ("web:1 ttl=30s", "file=FILE interval=TIME"),
            ("web:1 script=probe check=disk", "put it in quotes"),
            ("web:1 script= check=b script=true", "needs a command"),
            ("web:1 method=POST", "need http="),
            ("web:1 http=/ method=CONNECT", "invalid method"),
            ("web:1 http=/ header=a:b=c", "invalid header name"),
            ("web:1 http=/ header=a=b%0D%0Ac:d", "a line break"),
            ("web:1 http=/ header=Content-Length=0", "cannot set the header"),
            (&format!("web:1 http=/ body={}", "x".repeat(20_000)), "bytes of headers and body"),
        ] {
            let error = text.parse::<ServiceDefinition>().unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
