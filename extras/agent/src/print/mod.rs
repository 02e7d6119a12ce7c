//! Formatting of events and members for output, one line per event, as text or JSON.

mod event_conversion;
mod event_text;
mod names;

use std::collections::BTreeMap;
use std::io;

use humantime::format_rfc3339_millis;

use crate::agent_event::TimestampedEvent;
use crate::terminal::{Color, EscapedText, should_use_color};
use crate::unix_time::from_unix_ms;
pub use event_conversion::{
    fallback_name, find_member_by_name, listening_event, local_agent_name, member_name,
    payload_to_string, to_agent_events, to_member_record,
};
pub use event_text::{
    CLONE_ADVICE, PUBLIC_ADDRESS_ADVICE, escape_unprintable, format_event, quote_if_needed,
    status_suffix,
};
pub use names::NameResolver;

/// The output format of events.
#[derive(Clone, Copy)]
pub enum OutputFormat {
    Json,
    Text { has_colors: bool },
}

impl OutputFormat {
    /// Selects the format for standard output.
    pub fn new(json: bool) -> Self {
        match json {
            true => Self::Json,
            false => Self::Text { has_colors: should_use_color(&io::stdout()) },
        }
    }
}

/// Formats an event as one line: either a JSON object, or text such as `2026-03-01T12:00:01.204Z +
/// db-2 10.0.0.2:7946 joined`.
pub fn format_event_line(report: &TimestampedEvent, format: OutputFormat) -> Vec<u8> {
    let line = match format {
        // Serializing a report cannot fail.
        OutputFormat::Json => serde_json::to_string(report).unwrap_or_default().into(),
        OutputFormat::Text { has_colors } => {
            let (time, text) = (from_unix_ms(report.unix_ms), format_event(&report.event));
            let color = event_line_color(&text).filter(|_| has_colors);
            EscapedText::from(format!("{}  ", format_rfc3339_millis(time))).append(&text, color)
        }
    };
    format!("{line}\n").into_bytes()
}

/// Returns the color of an event line, based on the marker character that it starts with.
fn event_line_color(text: &str) -> Option<Color> {
    match text.chars().next()? {
        '+' => Some(Color::Good),
        '?' | '!' => Some(Color::Warning),
        'x' => Some(Color::Failure),
        '-' | '~' | '.' => Some(Color::Dim),
        _ => None,
    }
}

/// Formats tags as `key=value` pairs joined by `separator`.
pub fn format_tags(tags: &BTreeMap<String, String>, separator: &str) -> String {
    let tags = tags
        .iter()
        .map(|(key, value)| format!("{}={}", quote_if_needed(key), quote_if_needed(value)));
    tags.collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent_event::AgentEvent;

    #[test]
    fn only_a_terminal_gets_colors_and_json_has_no_hidden_characters() {
        let event = AgentEvent::HandlerFailed { handler: "a\u{202e}".into(), reason: "x".into() };
        let report = TimestampedEvent { t_ms: 0, unix_ms: 0, event };
        let line = |format| String::from_utf8(format_event_line(&report, format)).unwrap();
        let text = "! handler \"a\\u{202e}\": x";
        let time = "1970-01-01T00:00:00.000Z";
        assert_eq!(line(OutputFormat::Text { has_colors: false }), format!("{time}  {text}\n"));
        let colored = format!("{time}  \u{1b}[1;35m{text}\u{1b}[0m\n");
        assert_eq!(line(OutputFormat::Text { has_colors: true }), colored);
        assert!(line(OutputFormat::Json).contains(r#""a\u202e""#));
    }
}
