//! Formats Serf events as text or JSON, and prints them.

use std::collections::BTreeMap;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use humantime::format_rfc3339_millis;
use serde_json::{Value, json};
use swim_serf::{Event, Member, Status};

use crate::cli_error::CliError;
use crate::nonblocking_writer::{NonBlockingWriter, escape_for_terminal, needs_escaping};
use crate::stdin_reader::format_query_id;

/// Prints events to standard output without blocking.
pub struct EventPrinter {
    json: bool,
    output: NonBlockingWriter,
}

impl EventPrinter {
    pub fn start(json: bool) -> Result<Self, CliError> {
        let output =
            NonBlockingWriter::start(io::stdout(), move |lines| format_drop_notice(lines, json));
        Ok(Self { json, output: output.map_err(CliError::thread_spawn_failed)? })
    }

    /// Prints an event, given as its name and its fields.
    pub fn print(&mut self, (event, fields): (&str, Value)) {
        self.output.write(format_event_line(event, fields, self.json));
    }

    /// Waits up to one second for the queued lines to be written.
    pub fn close(self) {
        self.output.close();
    }
}

/// Formats an event as a JSON object or as a line of text, such as `2026-03-01T12:00:01.204Z
/// member-join name=db-1 address=10.0.0.1:7946`.
fn format_event_line(event: &str, fields: Value, json: bool) -> String {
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
        let fields = fields.map(|(name, value)| format!("  {name}={}", format_value(value)));
        format!("{time}  {event}{}", fields.collect::<String>())
    };
    format!("{}\n", escape_for_terminal(&line))
}

/// Formats a field value for text output. Strings are quoted if necessary, and tags are separated
/// by commas.
fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) => quote_if_needed(text),
        Value::Object(tags) => {
            let tags = tags
                .iter()
                .map(|(key, value)| format!("{}={}", quote_if_needed(key), format_value(value)));
            tags.collect::<Vec<_>>().join(",")
        }
        value => value.to_string(),
    }
}

/// Quotes a string if it is empty or contains separators or characters that need escaping.
fn quote_if_needed(text: &str) -> String {
    let has_separator = text.contains(char::is_whitespace) || text.contains(['"', '=']);
    if text.is_empty() || has_separator || text.contains(needs_escaping) {
        return format!("{text:?}");
    }
    text.to_owned()
}

/// Returns the name and the fields that are printed for an event.
pub fn event_name_and_fields(event: &Event) -> (&'static str, Value) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match event {
        Event::Joined { address } => ("joined", json!({ "address": address })),
        Event::JoinFailed { address, reason } => {
            ("join-failed", json!({ "address": address, "reason": reason.to_string() }))
        }
        Event::Member(change, member) => (change.name(), member_to_json(member)),
        Event::User(event) => {
            let payload = text(&event.payload);
            ("user", json!({ "name": event.name, "payload": payload, "time": event.time }))
        }
        Event::Query(query) => {
            let (id, payload) = (format_query_id(query.id), text(&query.payload));
            let (name, from) = (&query.name, &query.source);
            ("query", json!({ "id": id, "name": name, "payload": payload, "from": from }))
        }
        Event::Response { id, from, payload: None } => {
            ("ack", json!({ "id": format_query_id(*id), "from": from }))
        }
        Event::Response { id, from, payload: Some(payload) } => (
            "response",
            json!({ "id": format_query_id(*id), "from": from, "payload": text(payload) }),
        ),
        Event::QueryEnd(id) => ("query-end", json!({ "id": format_query_id(*id) })),
        Event::KeysChanged => ("keys-changed", json!({})),
        Event::Left => ("left", json!({})),
    }
}

pub fn member_to_json(member: &Member) -> Value {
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

fn format_drop_notice(lines: u64, json: bool) -> String {
    format_event_line("lines-dropped", json!({ "lines": lines }), json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_lines_are_reported_in_the_same_format_as_events() {
        let line = format_drop_notice(3, true);
        let line: Value = serde_json::from_str(&line).unwrap();
        assert_eq!((&line["event"], &line["lines"]), (&json!("lines-dropped"), &json!(3)));
        let line = format_drop_notice(3, false);
        assert!(line.ends_with("Z  lines-dropped  lines=3\n"), "{line}");
    }

    #[test]
    fn control_characters_of_other_members_do_not_reach_the_terminal() {
        let tags = json!({ "zone\u{1b}[2J": "a", "b\n": "db\u{9b}2J", "c=d": "" });
        let expected = r#""b\n"="db\u{9b}2J","c=d"="","zone\u{1b}[2J"=a"#;
        assert_eq!(format_value(&tags), expected);
    }
}
