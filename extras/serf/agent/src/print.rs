//! What a member of a Serf cluster prints: the events of Serf, as text or JSON.

use std::collections::BTreeMap;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use humantime::format_rfc3339_millis;
use serde_json::{Value, json};
use swim_serf::{Event, Member, Status};

use crate::failure::Failure;
use crate::input::id_text;
use crate::output::{Output, is_hidden, visible};

/// Prints to standard output.
pub struct Printer {
    json: bool,
    output: Output,
}

impl Printer {
    pub fn start(json: bool) -> Result<Self, Failure> {
        let output = Output::start(io::stdout(), move |lines| gap(lines, json));
        Ok(Self { json, output: output.map_err(Failure::no_thread)? })
    }

    /// The name of an event, and its fields.
    pub fn print(&mut self, (event, fields): (&str, Value)) {
        self.output.write(line_of(event, fields, self.json));
    }

    /// Waits until all is written, for a second at most.
    pub fn close(self) {
        self.output.close();
    }
}

/// `2026-03-01T12:00:01.204Z  member-join  name=db-1  address=10.0.0.1:7946`, or a JSON object.
fn line_of(event: &str, fields: Value, json: bool) -> String {
    let now = SystemTime::now();
    let line = if json {
        let unix_ms = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let mut line = json!({ "unix_ms": unix_ms, "event": event });
        if let (Some(line), Value::Object(fields)) = (line.as_object_mut(), fields) {
            line.extend(fields);
        }
        line.to_string()
    } else {
        let time = format_rfc3339_millis(now);
        let fields = fields.as_object().into_iter().flatten();
        let fields = fields.map(|(name, value)| format!("  {name}={}", in_words(value)));
        format!("{time}  {event}{}", fields.collect::<String>())
    };
    format!("{}\n", visible(&line))
}

/// A text, quoted where its end would not be clear; tags with commas between them.
fn in_words(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Object(tags) => {
            let tags =
                tags.iter().map(|(key, value)| format!("{}={}", quoted(key), in_words(value)));
            tags.collect::<Vec<_>>().join(",")
        }
        value => value.to_string(),
    }
}

/// Adds quotation marks where the end of the text would not be clear without.
fn quoted(text: &str) -> String {
    let has_separator = text.contains(char::is_whitespace) || text.contains(['"', '=']);
    if text.is_empty() || has_separator || text.contains(is_hidden) {
        return format!("{text:?}");
    }
    text.to_owned()
}

/// The name of an event, and its fields.
pub fn describe(event: &Event) -> (&'static str, Value) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match event {
        Event::Joined { address } => ("joined", json!({ "address": address })),
        Event::JoinFailed { address, reason } => {
            ("join-failed", json!({ "address": address, "reason": reason.to_string() }))
        }
        Event::Member(change, member) => (change.name(), fields_of(member)),
        Event::User(event) => {
            let payload = text(&event.payload);
            ("user", json!({ "name": event.name, "payload": payload, "time": event.time }))
        }
        Event::Query(query) => {
            let (id, payload) = (id_text(query.id), text(&query.payload));
            let (name, from) = (&query.name, &query.source);
            ("query", json!({ "id": id, "name": name, "payload": payload, "from": from }))
        }
        Event::Response { id, from, payload: None } => {
            ("ack", json!({ "id": id_text(*id), "from": from }))
        }
        Event::Response { id, from, payload: Some(payload) } => {
            ("response", json!({ "id": id_text(*id), "from": from, "payload": text(payload) }))
        }
        Event::QueryEnd(id) => ("query-end", json!({ "id": id_text(*id) })),
        Event::KeysChanged => ("keys-changed", json!({})),
        Event::Left => ("left", json!({})),
    }
}

pub fn fields_of(member: &Member) -> Value {
    let status = match member.status {
        Status::Alive => "alive",
        Status::Leaving => "leaving",
        Status::Left => "left",
        Status::Failed => "failed",
    };
    let (name, address) = (&*member.name, member.address);
    let tags: BTreeMap<_, _> = member.tags.iter().collect();
    json!({ "name": name, "address": address, "status": status, "tags": tags })
}

fn gap(lines: u64, json: bool) -> String {
    line_of("lines-dropped", json!({ "lines": lines }), json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_lines_are_reported_in_the_form_of_the_others() {
        let line = gap(3, true);
        let line: Value = serde_json::from_str(&line).unwrap();
        assert_eq!((&line["event"], &line["lines"]), (&json!("lines-dropped"), &json!(3)));
        let line = gap(3, false);
        assert!(line.ends_with("Z  lines-dropped  lines=3\n"), "{line}");
    }

    #[test]
    fn control_characters_of_other_members_do_not_reach_the_terminal() {
        let tags = json!({ "zone\u{1b}[2J": "a", "b\n": "db\u{9b}2J", "c=d": "" });
        let expected = r#""b\n"="db\u{9b}2J","c=d"="","zone\u{1b}[2J"=a"#;
        assert_eq!(in_words(&tags), expected);
    }
}
