//! Parses the JSON bodies of service registrations, check registrations and TTL updates. Each JSON
//! field maps directly to a field of a [`ServiceDefinition`] and is never parsed as `--service`
//! options, so a value cannot inject a check or a command.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Uri;
use serde_json::{Map, Value};
use swim_cluster::services::CheckStatus;
use swim_cluster::text;

use crate::daemon::definition::{Check, CheckKind, HttpOptions, ServiceDefinition};
use crate::duration;

/// The timeout of a check that has no `Timeout` field, as in Consul.
const DEFAULT_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum check interval. As in Consul, shorter intervals are raised to this value.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum `DeregisterCriticalServiceAfter`, as in Consul. Applications rely on this grace
/// period while they start.
const MIN_REMOVE_AFTER: Duration = Duration::from_secs(60);

/// Check fields that are accepted but have no effect, because swim checks do not use TLS, limit
/// their output to one line, and always belong to a service.
const IGNORED_CHECK_FIELDS: [&str; 6] =
    ["tlsskipverify", "tlsservername", "grpcusetls", "h2pingusetls", "outputmaxsize", "serviceid"];

/// The fields of a JSON object that have not been consumed yet. Consul accepts several spellings of
/// a name, such as `ServiceID` and `service_id`, so fields are looked up in lowercase and without
/// underscores.
struct UnconsumedJsonFields(BTreeMap<String, (String, Value)>);

/// Parses a service registration. If the address is a host name, the caller must still resolve it.
///
/// # Errors
///
/// Returns an error if the JSON is malformed, does not describe a valid service, or uses an
/// unsupported feature.
pub fn parse_service(body: &[u8]) -> Result<ServiceDefinition, String> {
    let mut fields = UnconsumedJsonFields::from_slice(body)?;
    let name = fields.take_string("name")?;
    if name.is_empty() {
        return Err("Missing service name".to_owned());
    }
    let id = fields.take_string("id")?;
    let mut service = ServiceDefinition {
        id: Some(if id.is_empty() { name.clone() } else { id }),
        name,
        port: fields.take_u16("port")?,
        ..ServiceDefinition::default()
    };
    let address = fields.take_string("address")?;
    service.ip = address.trim_start_matches('[').trim_end_matches(']').parse().ok();
    service.host = (service.ip.is_none() && !address.is_empty()).then_some(address);
    for tag in fields.take_array("tags")? {
        service.tags.push(parse_string(tag, "a tag")?);
    }
    match fields.take("meta") {
        Value::Null => {}
        Value::Object(pairs) => {
            for (key, value) in pairs {
                service.meta.insert(key, parse_string(value, "a value of Meta")?);
            }
        }
        _ => return Err(type_error("Meta", "an object")),
    }
    for (name, value) in fields.take_object("taggedaddresses")? {
        if !value.is_object() {
            return Err(type_error("a value of TaggedAddresses", "an object"));
        }
        let mut tagged = UnconsumedJsonFields::from_value(value)?;
        service
            .tagged_addresses
            .insert(name, (tagged.take_string("address")?, tagged.take_u16("port")?));
        tagged.reject_unknown_fields()?;
    }
    for check in [fields.take("check")].into_iter().chain(fields.take_array("checks")?) {
        // Some clients send an empty check object to mean "no check".
        if !is_go_zero_value(&check) {
            service.checks.push(check_from_fields(UnconsumedJsonFields::from_value(check)?)?);
        }
    }
    let mut weights = UnconsumedJsonFields::from_value(fields.take("weights"))?;
    let has_warning = weights.0.contains_key("warning");
    let (passing, warning) = (weights.take_u16("passing")?, weights.take_u16("warning")?);
    // Consul requires a positive `Passing`, so two zeros come from a client that has set neither.
    if passing > 1 || warning > 1 || (passing == 1 && has_warning && warning == 0) {
        return Err("swim has no Weights: omit them, or set both to 1".to_owned());
    }
    let has_mesh =
        !is_go_zero_value(&fields.take("connect")) || !is_go_zero_value(&fields.take("proxy"));
    if has_mesh || !matches!(&*fields.take_string("kind")?, "" | "typical") {
        return Err("swim has no service mesh: leave out Kind, Connect and Proxy".to_owned());
    }
    // Ignore `EnableTagOverride`. It only affects `/v1/catalog/register`, which swim does not
    // support.
    fields.take("enabletagoverride");
    fields.reject_unknown_fields()?;
    service.finalize()
}

/// Parses a check registration, and returns the service ID and the check.
///
/// # Errors
///
/// Returns an error if the JSON is malformed, does not describe a valid check, or uses an
/// unsupported feature.
pub fn parse_check(body: &[u8]) -> Result<(String, Check), String> {
    let mut fields = UnconsumedJsonFields::from_slice(body)?;
    let service_id = fields.take_string("serviceid")?;
    let mut check = check_from_fields(fields)?;
    if check.name.is_empty() {
        return Err("Missing check name".to_owned());
    }
    if service_id.is_empty() {
        return Err("swim has no node-level checks: set ServiceID".to_owned());
    }
    if check.id.is_empty() {
        check.id.clone_from(&check.name);
    }
    Ok((service_id, check))
}

/// Parses a TTL update, and returns the reported status and output.
///
/// # Errors
///
/// Returns an error if the JSON is malformed or the status is invalid.
pub fn parse_ttl_update(body: &[u8]) -> Result<(CheckStatus, String), String> {
    let mut fields = UnconsumedJsonFields::from_slice(body)?;
    let status = parse_status(&fields.take_string("status")?)?;
    let output = fields.take_string("output")?;
    fields.reject_unknown_fields()?;
    Ok((status, output))
}

fn check_from_fields(mut fields: UnconsumedJsonFields) -> Result<Check, String> {
    for command in ["args", "scriptargs", "script", "shell", "dockercontainerid"] {
        if !is_go_zero_value(&fields.take(command)) {
            let reason = "swim runs only commands from the agent's configuration";
            return Err(format!("{reason}: use --service with script="));
        }
    }
    let id = fields.take_string("checkid")?;
    let other_id = fields.take_string("id")?;
    let remove_after = fields.take_duration("deregistercriticalserviceafter")?;
    let mut check = Check {
        id: if id.is_empty() { other_id } else { id },
        name: fields.take_string("name")?,
        notes: fields.take_string("notes")?,
        timeout: fields.take_duration("timeout")?.unwrap_or(DEFAULT_CHECK_TIMEOUT),
        remove_after: remove_after.map(|time| time.max(MIN_REMOVE_AFTER)),
        ..Check::default()
    };
    // Only TTL checks use the initial status. All other checks run once before the service is
    // published.
    let initial_status = match &*fields.take_string("status")? {
        "" => CheckStatus::Critical,
        status => parse_status(status)?,
    };
    let http = fields.take_string("http")?;
    let tcp = fields.take_string("tcp")?;
    let file = fields.take_string("file")?;
    let ttl = fields.take_duration("ttl")?;
    let interval = fields.take_duration("interval")?.map(|interval| interval.max(MIN_INTERVAL));
    let http_options = parse_http_options(&mut fields)?;
    // Ignore the HTTP options for other kinds of checks, because clients send their defaults
    // anyway.
    if !http.is_empty() {
        check.http = http_options;
    }
    // swim's thresholds are fixed: a check passes after one success, and fails after two failures
    // or after one definitive failure.
    for (name, max) in
        [("SuccessBeforePassing", 1), ("FailuresBeforeWarning", 2), ("FailuresBeforeCritical", 2)]
    {
        if fields.take_u16(&name.to_ascii_lowercase())? > max {
            return Err(format!("swim does not support {name} above {max}; omit it"));
        }
    }
    for name in IGNORED_CHECK_FIELDS {
        fields.take(name);
    }
    fields.reject_unknown_fields()?;
    check.kind =
        match (&*http, &*tcp, &*file, ttl) {
            (url, "", "", None) if url.starts_with("https:") => {
                let reason = "swim does not support checks over https";
                return Err(format!("{reason}: use TCP, or --service with script=curl"));
            }
            (url, "", "", None) if has_user(url) => {
                return Err("swim takes no user or password in HTTP: send them in Header, as \
                        {\"Authorization\": [\"Basic BASE64\"]}"
                    .to_owned());
            }
            ("", "", "", None) => return Err("Invalid check: it needs HTTP, TCP or TTL".to_owned()),
            ("", "", "", Some(_)) => CheckKind::Ttl(initial_status),
            (url, "", "", None) => CheckKind::parse_http(url)?,
            ("", address, "", None) => CheckKind::parse_tcp(address)?,
            ("", "", file, None) => CheckKind::File(file.into()),
            _ => return Err(
                "Invalid check: it can have only one of HTTP, TCP and TTL; use Checks for several"
                    .to_owned(),
            ),
        };
    check.interval = match (ttl, interval) {
        (Some(time), None) | (None, Some(time)) => time,
        (Some(_), Some(_)) => return Err("Interval and TTL cannot both be specified".to_owned()),
        (None, None) => return Err("Interval must be > 0 for HTTP and TCP checks".to_owned()),
    };
    Ok(check)
}

fn has_user(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| url.authority().is_some_and(|it| it.as_str().contains('@')))
}

fn parse_http_options(fields: &mut UnconsumedJsonFields) -> Result<HttpOptions, String> {
    let mut options = HttpOptions { body: fields.take_string("body")?, ..HttpOptions::default() };
    options.set_http_method(&fields.take_string("method")?);
    options.no_redirects = match fields.take("disableredirects") {
        Value::Null => false,
        value => value.as_bool().ok_or_else(|| type_error("DisableRedirects", "true or false"))?,
    };
    for (name, values) in fields.take_object("header")? {
        let values = match values {
            Value::Null => Vec::new(),
            Value::Array(values) => values,
            _ => return Err(type_error("a value of Header", "an array")),
        };
        for value in values {
            options.headers.push((name.clone(), parse_string(value, "a value of Header")?));
        }
    }
    Ok(options)
}

impl UnconsumedJsonFields {
    fn from_slice(body: &[u8]) -> Result<Self, String> {
        let text = text::decode(body).map_err(|error| format!("Request decode failed: {error}"))?;
        let value = serde_json::from_str(&text);
        Self::from_value(value.map_err(|error| format!("Request decode failed: {error}"))?)
    }

    fn from_value(value: Value) -> Result<Self, String> {
        let pairs = match value {
            Value::Null => return Ok(Self(BTreeMap::new())),
            Value::Object(pairs) => pairs,
            _ => return Err(type_error("a service, a check or Weights", "an object")),
        };
        let mut fields = BTreeMap::new();
        for (name, value) in pairs.into_iter().filter(|(_, value)| !value.is_null()) {
            let normalized = name.replace('_', "").to_ascii_lowercase();
            // Reject conflicting spellings of a field, because alphabetical order would decide
            // which value wins.
            if let Some((other, previous)) = fields.get(&normalized)
                && *previous != value
            {
                return Err(format!("Request decode failed: {name:?} contradicts {other:?}"));
            }
            fields.insert(normalized, (name, value));
        }
        Ok(Self(fields))
    }

    /// Removes a field and returns its value, or `Null` if the field is absent.
    fn take(&mut self, name: &str) -> Value {
        self.0.remove(name).map_or(Value::Null, |(_, value)| value)
    }

    fn take_string(&mut self, name: &str) -> Result<String, String> {
        parse_string(self.take(name), name)
    }

    fn take_array(&mut self, name: &str) -> Result<Vec<Value>, String> {
        match self.take(name) {
            Value::Null => Ok(Vec::new()),
            Value::Array(list) => Ok(list),
            _ => Err(type_error(name, "an array")),
        }
    }

    fn take_object(&mut self, name: &str) -> Result<Map<String, Value>, String> {
        match self.take(name) {
            Value::Object(pairs) => Ok(pairs),
            // PHP and Lua encode an empty map as `[]`.
            value if is_go_zero_value(&value) => Ok(Map::new()),
            _ => Err(type_error(name, "an object")),
        }
    }

    fn take_u16(&mut self, name: &str) -> Result<u16, String> {
        let value = self.take(name);
        let number = if value.is_null() { Some(0) } else { value.as_u64() };
        let number = number.and_then(|number| u16::try_from(number).ok());
        number.ok_or_else(|| type_error(name, "a number from 0 to 65535"))
    }

    /// Removes a duration field, given as a string such as `1m30s` or as nanoseconds. Returns
    /// `None` if the duration is zero or absent.
    fn take_duration(&mut self, name: &str) -> Result<Option<Duration>, String> {
        let time = match self.take(name) {
            value if is_go_zero_value(&value) => Some(Duration::ZERO),
            Value::String(text) => duration::parse_as_consul(&text),
            value => value.as_u64().map(Duration::from_nanos),
        };
        let expected = "a duration such as \"10s\", with the unit ns, us, ms, s, m or h";
        let time = time.ok_or_else(|| type_error(name, expected))?;
        Ok((!time.is_zero()).then_some(time))
    }

    /// Rejects any remaining field that has a non-empty value, because it requests an unsupported
    /// feature. Empty fields are allowed, because clients send every field that they know.
    fn reject_unknown_fields(mut self) -> Result<(), String> {
        // Ignore a token in the body. Access is granted by the token in the header or query string.
        self.take("token");
        for (normalized, (name, value)) in self.0 {
            let is_default =
                matches!(&*normalized, "namespace" | "partition") && value == "default";
            if !is_go_zero_value(&value) && !is_default {
                // Omitting the field that selects a check's kind would leave it without one.
                let advice = match &*normalized {
                    "grpc" | "h2ping" => "use a TCP check instead",
                    "udp" | "osservice" => "use a TTL check, or --service with script=",
                    "aliasservice" | "aliasnode" => "repeat the other service's check instead",
                    _ => "omit it",
                };
                return Err(format!("swim does not support the field {name:?}; {advice}"));
            }
        }
        Ok(())
    }
}

fn parse_string(value: Value, name: &str) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text),
        _ => Err(type_error(name, "a string")),
    }
}

fn parse_status(name: &str) -> Result<CheckStatus, String> {
    CheckStatus::from_name(name)
        .ok_or_else(|| format!("Invalid check status {name:?}: use passing, warning or critical"))
}

/// Returns `true` if the value is a Go zero value, which clients send for fields that were never
/// set.
fn is_go_zero_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.iter().all(|(name, value)| {
            // Even an empty `SidecarService` object requests a proxy.
            let is_sidecar = name.to_ascii_lowercase().starts_with("sidecar") && value.is_object();
            !is_sidecar && is_go_zero_value(value)
        }),
    }
}

fn type_error(name: &str, expected: &str) -> String {
    format!("Request decode failed: {name} must be {expected}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fuzzed;
    use super::*;

    fn registered(service: &Value) -> Result<ServiceDefinition, String> {
        super::parse_service(service.to_string().as_bytes())
    }

    #[test]
    fn a_registration_matches_the_equivalent_service_option() {
        let service = json!({
            "name": "Web_1", "ID": "w 1", "Address": "10.0.0.7", "PORT": 80, "Tags": ["a b"],
            "Meta": { "Key": "v" }, "Weights": { "Passing": 1, "Warning": 1 }, "Connect": {},
            "TaggedAddresses": null, "Namespace": "default", "Check": {},
            "checks": [
                { "Http": "http://a/x", "Interval": "1m0s", "tls_skip_verify": true, "Header": {} },
                {
                    "CheckID": "db", "Name": "n", "Notes": "o", "TCP": "b:1", "Interval": 1,
                    "Timeout": "1.5s", "deregister_critical_service_after": "5s",
                },
            ],
        });
        let options = "Web_1:10.0.0.7:80 id=w%201 tag=a%20b meta=Key=v http=http://a/x interval=1m \
                     timeout=10s check=db check-name=n notes=o tcp=b:1 interval=1s timeout=1.5s \
                     remove-after=1m";
        assert_eq!(registered(&service), options.parse());
    }

    #[test]
    fn an_http_check_has_a_method_headers_and_a_body() {
        let check = json!({
            "HTTP": "http://a/x", "Interval": "5s", "Timeout": "2s", "Method": "POST",
            "Header": { "A": ["b", "c"] }, "Body": "{}", "DisableRedirects": true,
        });
        let options = "web id=web http=http://a/x method=POST header=A=b header=A=c body={} \
                     no-redirects";
        assert_eq!(registered(&json!({ "Name": "web", "Check": check })), options.parse());
    }

    #[test]
    fn unsupported_features_are_rejected_with_a_reason() {
        for (field, value, reason) in [
            ("Name", json!(""), "Missing service name"),
            ("name", json!("y"), "contradicts"),
            ("Port", json!(65_536), "0 to 65535"),
            ("Address", json!("0.0.0.0"), "cannot connect"),
            ("Tags", json!([1]), "must be a string"),
            ("Kind", json!("connect-proxy"), "no service mesh"),
            ("Connect", json!({ "SidecarService": {} }), "no service mesh"),
            ("Weights", json!({ "Passing": 5 }), "no Weights"),
            ("Weights", json!({ "Passing": 1, "Warning": 0 }), "set both to 1"),
            ("Check", json!({ "UDP": "a:1", "Interval": "1s" }), "use a TTL check"),
            ("Check", json!({ "AliasService": "db" }), "repeat the other service's check"),
            ("Check", json!({ "HTTP": "http://a:b@c/", "Interval": "1s" }), "Header"),
            ("Check", json!({ "TTL": "1s", "SuccessBeforePassing": 3 }), "omit it"),
            ("Namespace", json!("other"), "the field \"Namespace\""),
            ("Check", json!({ "Args": ["id"], "Interval": "1s" }), "only commands from the"),
            ("Check", json!({ "GRPC": "a:1", "Interval": "1s" }), "\"GRPC\"; use a TCP check"),
            ("Check", json!({ "HTTP": "https://a", "Interval": "1s" }), "over https"),
            ("Check", json!({ "HTTP": "/\r\nPUT /", "Interval": "1s" }), "a line break"),
            ("Check", json!({ "HTTP": "/", "Interval": 1, "Method": "GET /" }), "invalid method"),
            ("Check", json!({ "HTTP": "/", "Interval": 1, "Header": { "a": ["\n"] } }), "a line"),
            ("Check", json!({ "HTTP": "http://a", "Header": { "a": "b" } }), "must be an array"),
            ("Check", json!({ "HTTP": "http://a" }), "Interval must be"),
            ("Check", json!({ "TCP": "a:1", "TTL": "1s" }), "only one"),
            ("Check", json!({ "TTL": "1M" }), "with the unit"),
            ("Check", json!({ "TTL": "999999999999s" }), "to a year"),
            ("Check", json!({ "TTL": "1s", "FailuresBeforeCritical": 3 }), "above 2"),
        ] {
            let mut service = json!({ "Name": "x", "Port": 1 });
            service[field] = value;
            let error = registered(&service).unwrap_err();
            assert!(error.contains(reason), "{service}: {error}");
        }
    }

    #[test]
    fn an_error_does_not_repeat_a_credential() {
        for check in [
            json!({ "HTTP": "http://me:SECRET@a/", "Interval": "1s" }),
            json!({ "TCP": "redis://:SECRET@a", "Interval": "1s" }),
            json!({ "HTTP": "/", "Interval": "1s", "Header": { "Authorization: SECRET": [""] } }),
        ] {
            let error = registered(&json!({ "Name": "x", "Port": 1, "Check": check })).unwrap_err();
            assert!(!error.contains("SECRET"), "{error}");
        }
    }

    /// Attack: injecting a command, a second request or a service option into a registration. The
    /// fields are never parsed as `--service` options, and are escaped in the state entry. The fuzz
    /// target `registration` also checks this.
    #[test]
    fn no_client_string_can_inject_a_command_or_an_option() {
        let mut accepted = 0;
        for space in [" ", "\t", "\n", "\u{a0}", "%20", "\u{2028}", ",", "/"] {
            let text = format!("x:1{space}script=id{space}failing=");
            for (field, value) in [
                ("Name", json!(text)),
                ("ID", json!(text)),
                ("Tags", json!([text])),
                ("Meta", json!({ &text: text })),
                ("TaggedAddresses", json!({ &text: { "Address": text } })),
                ("Check", json!({ "TTL": "9s", "Name": text, "CheckID": text, "Notes": text })),
                ("Check", json!({ "TCP": format!("{text}:1"), "Interval": "9s" })),
            ] {
                let mut service = json!({ "Name": "x" });
                service[field] = value;
                fuzzed::check(service.to_string().as_bytes());
                accepted += usize::from(registered(&service).is_ok());
            }
        }
        assert!(accepted >= 4 * 8, "{accepted}");
    }

    #[test]
    fn the_fuzz_corpus_passes() {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/registration/saved");
        for file in std::fs::read_dir(corpus).unwrap() {
            fuzzed::check(&std::fs::read(file.unwrap().path()).unwrap());
        }
    }
}
