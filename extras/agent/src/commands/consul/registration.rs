//! Reads the services, checks and reports that programs send. Each field of their JSON becomes a
//! field of a [`Definition`], and is never read as words of `--service`. So no value can add a
//! check or a command.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value};
use swim_services::CheckStatus;

use crate::agent::definition::{Check, Definition, HttpOptions, Kind};

/// The time that a check has without a `Timeout`, as in Consul.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Consul takes this for shorter intervals.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Consul removes no service earlier. Programs rely on it while they start.
const REMOVE_AFTER_MIN: Duration = Duration::from_secs(60);

/// These change nothing without TLS, with outputs of one line, and inside a service.
const IGNORED_IN_CHECKS: [&str; 6] =
    ["tlsskipverify", "tlsservername", "grpcusetls", "h2pingusetls", "outputmaxsize", "serviceid"];

/// The fields of an object that were not read yet. Consul accepts all forms of a name, such as
/// `ServiceID` and `service_id`, so they are found by their letters in lower case.
struct Fields(BTreeMap<String, (String, Value)>);

/// A service. If its address is a host name, that still has to be resolved.
///
/// # Errors
///
/// The JSON is malformed, describes no valid service, or needs what swim does not have.
pub fn service(body: &[u8]) -> Result<Definition, String> {
    let mut fields = Fields::read(body)?;
    let name = fields.text("name")?;
    if name.is_empty() {
        return Err("Missing service name".to_owned());
    }
    let id = fields.text("id")?;
    let mut service = Definition {
        id: Some(if id.is_empty() { name.clone() } else { id }),
        name,
        port: fields.number("port")?,
        ..Definition::default()
    };
    let address = fields.text("address")?;
    service.ip = address.trim_start_matches('[').trim_end_matches(']').parse().ok();
    service.host = (service.ip.is_none() && !address.is_empty()).then_some(address);
    for tag in fields.list("tags")? {
        service.tags.push(text_of(tag, "a tag")?);
    }
    match fields.take("meta") {
        Value::Null => {}
        Value::Object(pairs) => {
            for (key, value) in pairs {
                service.meta.insert(key, text_of(value, "a value of Meta")?);
            }
        }
        _ => return Err(malformed("Meta", "an object")),
    }
    for (name, value) in fields.object("taggedaddresses")? {
        if !value.is_object() {
            return Err(malformed("a value of TaggedAddresses", "an object"));
        }
        let mut tagged = Fields::of(value)?;
        service.tagged_addresses.insert(name, (tagged.text("address")?, tagged.number("port")?));
        tagged.finish()?;
    }
    for check in [fields.take("check")].into_iter().chain(fields.list("checks")?) {
        // Some clients send an empty check for none.
        if !is_empty(&check) {
            service.checks.push(check_of(Fields::of(check)?)?);
        }
    }
    let mut weights = Fields::of(fields.take("weights"))?;
    if weights.number("passing")? > 1 || weights.number("warning")? > 1 {
        return Err("swim has no Weights: all instances get the same share".to_owned());
    }
    let has_mesh = !is_empty(&fields.take("connect")) || !is_empty(&fields.take("proxy"));
    if has_mesh || !matches!(&*fields.text("kind")?, "" | "typical") {
        return Err("swim has no service mesh: leave out Kind, Connect and Proxy".to_owned());
    }
    // It permits changes over `/v1/catalog/register`, which swim does not have.
    fields.take("enabletagoverride");
    fields.finish()?;
    service.complete()
}

/// A check, and the id of the service that it is for.
///
/// # Errors
///
/// As [`service`].
pub fn check(body: &[u8]) -> Result<(String, Check), String> {
    let mut fields = Fields::read(body)?;
    let service_id = fields.text("serviceid")?;
    let mut check = check_of(fields)?;
    if check.name.is_empty() {
        return Err("Missing check name".to_owned());
    }
    if service_id.is_empty() {
        return Err("swim has no checks of nodes: add the ServiceID of a service".to_owned());
    }
    if check.id.is_empty() {
        check.id.clone_from(&check.name);
    }
    Ok((service_id, check))
}

/// The status and the output that a program reports.
///
/// # Errors
///
/// The JSON is malformed.
pub fn report(body: &[u8]) -> Result<(CheckStatus, String), String> {
    let mut fields = Fields::read(body)?;
    let status = status_of(&fields.text("status")?)?;
    let output = fields.text("output")?;
    fields.finish()?;
    Ok((status, output))
}

fn check_of(mut fields: Fields) -> Result<Check, String> {
    for command in ["args", "scriptargs", "script", "shell", "dockercontainerid"] {
        if !is_empty(&fields.take(command)) {
            let reason = "swim runs only commands from the settings of the agent";
            return Err(format!("{reason}: use --service with script="));
        }
    }
    let id = fields.text("checkid")?;
    let other_id = fields.text("id")?;
    let remove_after = fields.time("deregistercriticalserviceafter")?;
    let mut check = Check {
        id: if id.is_empty() { other_id } else { id },
        name: fields.text("name")?,
        notes: fields.text("notes")?,
        timeout: fields.time("timeout")?.unwrap_or(TIMEOUT),
        remove_after: remove_after.map(|time| time.max(REMOVE_AFTER_MIN)),
        ..Check::default()
    };
    // Other checks run before the service is published, so they need no first status.
    let first_status = match &*fields.text("status")? {
        "" => CheckStatus::Critical,
        status => status_of(status)?,
    };
    let http = fields.text("http")?;
    let tcp = fields.text("tcp")?;
    let touched = fields.text("touched")?;
    let ttl = fields.time("ttl")?;
    let interval = fields.time("interval")?.map(|interval| interval.max(INTERVAL_MIN));
    let http_options = http_options(&mut fields)?;
    // Clients send their defaults for other kinds of checks too.
    if !http.is_empty() {
        check.http = http_options;
    }
    // swim has these numbers: one success counts, and two failures do, or one that is certain.
    for (name, max) in
        [("SuccessBeforePassing", 1), ("FailuresBeforeWarning", 2), ("FailuresBeforeCritical", 2)]
    {
        if fields.number(&name.to_ascii_lowercase())? > max {
            return Err(format!("swim has no {name} above {max}"));
        }
    }
    for name in IGNORED_IN_CHECKS {
        fields.take(name);
    }
    fields.finish()?;
    check.kind = match (&*http, &*tcp, &*touched, ttl) {
        (url, "", "", None) if url.starts_with("https:") => {
            let reason = "swim has no checks over https";
            return Err(format!("{reason}: use TCP, or --service with script=curl"));
        }
        ("", "", "", None) => return Err("Invalid check: it needs HTTP, TCP or TTL".to_owned()),
        ("", "", "", Some(_)) => Kind::Ttl(first_status),
        (url, "", "", None) => Kind::http(url)?,
        ("", address, "", None) => Kind::tcp(address)?,
        ("", "", file, None) => Kind::Touched(file.into()),
        _ => return Err("Invalid check: it can have only one of HTTP, TCP and TTL".to_owned()),
    };
    check.interval = match (ttl, interval) {
        (Some(time), None) | (None, Some(time)) => time,
        (Some(_), Some(_)) => return Err("Interval and TTL cannot both be specified".to_owned()),
        (None, None) => return Err("Interval must be > 0 for HTTP and TCP checks".to_owned()),
    };
    Ok(check)
}

fn http_options(fields: &mut Fields) -> Result<HttpOptions, String> {
    let mut options = HttpOptions { body: fields.text("body")?, ..HttpOptions::default() };
    options.set_method(&fields.text("method")?);
    options.no_redirects = match fields.take("disableredirects") {
        Value::Null => false,
        value => value.as_bool().ok_or_else(|| malformed("DisableRedirects", "true or false"))?,
    };
    for (name, values) in fields.object("header")? {
        let values = match values {
            Value::Null => Vec::new(),
            Value::Array(values) => values,
            _ => return Err(malformed("a value of Header", "an array")),
        };
        for value in values {
            options.headers.push((name.clone(), text_of(value, "a value of Header")?));
        }
    }
    Ok(options)
}

impl Fields {
    fn read(body: &[u8]) -> Result<Self, String> {
        let value = serde_json::from_slice(body);
        Self::of(value.map_err(|error| format!("Request decode failed: {error}"))?)
    }

    fn of(value: Value) -> Result<Self, String> {
        let pairs = match value {
            Value::Null => return Ok(Self(BTreeMap::new())),
            Value::Object(pairs) => pairs,
            _ => return Err(malformed("a service, a check or Weights", "an object")),
        };
        let mut fields = BTreeMap::new();
        for (name, value) in pairs.into_iter().filter(|(_, value)| !value.is_null()) {
            let letters = name.replace('_', "").to_ascii_lowercase();
            // Which one counts would depend on their order in the alphabet.
            if let Some((other, former)) = fields.get(&letters)
                && *former != value
            {
                return Err(format!("Request decode failed: {name:?} contradicts {other:?}"));
            }
            fields.insert(letters, (name, value));
        }
        Ok(Self(fields))
    }

    /// `Null` if there is no such field.
    fn take(&mut self, name: &str) -> Value {
        self.0.remove(name).map_or(Value::Null, |(_, value)| value)
    }

    fn text(&mut self, name: &str) -> Result<String, String> {
        text_of(self.take(name), name)
    }

    fn list(&mut self, name: &str) -> Result<Vec<Value>, String> {
        match self.take(name) {
            Value::Null => Ok(Vec::new()),
            Value::Array(list) => Ok(list),
            _ => Err(malformed(name, "an array")),
        }
    }

    fn object(&mut self, name: &str) -> Result<Map<String, Value>, String> {
        match self.take(name) {
            Value::Object(pairs) => Ok(pairs),
            // PHP and Lua encode an empty map as `[]`.
            value if is_empty(&value) => Ok(Map::new()),
            _ => Err(malformed(name, "an object")),
        }
    }

    fn number(&mut self, name: &str) -> Result<u16, String> {
        let value = self.take(name);
        let number = if value.is_null() { Some(0) } else { value.as_u64() };
        let number = number.and_then(|number| u16::try_from(number).ok());
        number.ok_or_else(|| malformed(name, "a number from 0 to 65535"))
    }

    /// A text such as `1m30s`, or nanoseconds. `None` for zero.
    fn time(&mut self, name: &str) -> Result<Option<Duration>, String> {
        let time = match self.take(name) {
            value if is_empty(&value) => Some(Duration::ZERO),
            Value::String(text) => humantime::parse_duration(&text).ok(),
            value => value.as_u64().map(Duration::from_nanos),
        };
        let time = time.ok_or_else(|| malformed(name, "a time such as \"10s\""))?;
        Ok((!time.is_zero()).then_some(time))
    }

    /// Clients send all fields that they know. One with a value asks for what swim does not do.
    fn finish(mut self) -> Result<(), String> {
        // The header or the parameter gives access.
        self.take("token");
        for (letters, (name, value)) in self.0 {
            let is_default = matches!(&*letters, "namespace" | "partition") && value == "default";
            if !is_empty(&value) && !is_default {
                return Err(format!("swim does not have the field {name:?}: leave it out"));
            }
        }
        Ok(())
    }
}

fn text_of(value: Value, name: &str) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text),
        _ => Err(malformed(name, "a string")),
    }
}

fn status_of(name: &str) -> Result<CheckStatus, String> {
    CheckStatus::named(name)
        .ok_or_else(|| format!("Invalid check status {name:?}: use passing, warning or critical"))
}

/// Whether Go has this value in a field that was never set.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.iter().all(|(name, value)| {
            // Even without fields, it asks for a proxy.
            let is_sidecar = name.to_ascii_lowercase().starts_with("sidecar") && value.is_object();
            !is_sidecar && is_empty(value)
        }),
    }
}

fn malformed(name: &str, expected: &str) -> String {
    format!("Request decode failed: {name} must be {expected}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::fuzzed;
    use super::*;

    fn registered(service: &Value) -> Result<Definition, String> {
        super::service(service.to_string().as_bytes())
    }

    #[test]
    fn a_client_registers_what_the_settings_can_say() {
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
        let words = "Web_1:10.0.0.7:80 id=w%201 tag=a%20b meta=Key=v http=http://a/x every=1m \
                     timeout=10s check=db check-name=n notes=o tcp=b:1 every=1s timeout=1.5s \
                     remove-after=1m";
        assert_eq!(registered(&service), words.parse());
    }

    #[test]
    fn an_http_check_has_a_method_headers_and_a_body() {
        let check = json!({
            "HTTP": "http://a/x", "Interval": "5s", "Timeout": "2s", "Method": "POST",
            "Header": { "A": ["b", "c"] }, "Body": "{}", "DisableRedirects": true,
        });
        let words = "web id=web http=http://a/x method=POST header=A=b header=A=c body={} \
                     no-redirects";
        assert_eq!(registered(&json!({ "Name": "web", "Check": check })), words.parse());
    }

    #[test]
    fn what_swim_does_not_have_is_refused_with_the_reason() {
        for (field, value, reason) in [
            ("Name", json!(""), "Missing service name"),
            ("name", json!("y"), "contradicts"),
            ("Port", json!(65_536), "0 to 65535"),
            ("Address", json!("0.0.0.0"), "cannot connect"),
            ("Tags", json!([1]), "must be a string"),
            ("Kind", json!("connect-proxy"), "no service mesh"),
            ("Connect", json!({ "SidecarService": {} }), "no service mesh"),
            ("Weights", json!({ "Passing": 5 }), "no Weights"),
            ("Namespace", json!("other"), "the field \"Namespace\""),
            ("Check", json!({ "Args": ["id"], "Interval": "1s" }), "only commands from the"),
            ("Check", json!({ "GRPC": "a:1", "Interval": "1s" }), "the field \"GRPC\""),
            ("Check", json!({ "HTTP": "https://a", "Interval": "1s" }), "over https"),
            ("Check", json!({ "HTTP": "/\r\nPUT /", "Interval": "1s" }), "a line break"),
            ("Check", json!({ "HTTP": "/", "Interval": 1, "Method": "GET /" }), "invalid method"),
            ("Check", json!({ "HTTP": "/", "Interval": 1, "Header": { "a": ["\n"] } }), "a line"),
            ("Check", json!({ "HTTP": "http://a", "Header": { "a": "b" } }), "must be an array"),
            ("Check", json!({ "HTTP": "http://a" }), "Interval must be"),
            ("Check", json!({ "TCP": "a:1", "TTL": "1s" }), "only one"),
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
    fn no_text_of_a_program_becomes_a_command_or_another_word() {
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
    fn the_corpus_of_the_fuzzer_passes() {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/registration");
        for file in std::fs::read_dir(corpus).unwrap() {
            fuzzed::check(&std::fs::read(file.unwrap().path()).unwrap());
        }
    }
}
