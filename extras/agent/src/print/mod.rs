//! Events and members in words. One line for each event, as text or as JSON.

mod convert;
mod reasons;
mod text;

use std::io;

use humantime::format_rfc3339_millis;

use crate::clock::at_unix_ms;
use crate::report::Report;
use crate::terminal::{Colour, Visible, has_colours};
pub use convert::{
    events_of, listening, member_named, name_of, own_name, record_of, text_of, unnamed,
};
pub use reasons::{Names, Reasons, subject};
pub use text::{detail_of, how_to_reach, in_words, printable, quoted};

/// How events are written.
#[derive(Clone, Copy)]
pub enum Form {
    Json,
    Text { has_colours: bool },
}

impl Form {
    /// For standard output.
    pub fn new(json: bool) -> Self {
        match json {
            true => Self::Json,
            false => Self::Text { has_colours: has_colours(&io::stdout()) },
        }
    }
}

/// `2026-03-01T12:00:01.204Z  + db-2  10.0.0.2:7946  joined`, or a JSON object.
pub fn line_of(report: &Report, form: Form) -> Vec<u8> {
    let line = match form {
        // Every report can be written as JSON.
        Form::Json => serde_json::to_string(report).unwrap_or_default().into(),
        Form::Text { has_colours } => {
            let (time, text) = (at_unix_ms(report.unix_ms), in_words(&report.event));
            let colour = colour(&text).filter(|_| has_colours);
            Visible::from(format!("{}  ", format_rfc3339_millis(time))).and(&text, colour)
        }
    };
    format!("{line}\n").into_bytes()
}

/// The colour of an event, by its sign.
fn colour(text: &str) -> Option<Colour> {
    match text.chars().next()? {
        '+' => Some(Colour::Good),
        '?' | '!' => Some(Colour::Warning),
        'x' => Some(Colour::Failure),
        '-' | '~' | '.' => Some(Colour::Past),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::AgentEvent;

    #[test]
    fn only_a_terminal_gets_colours_and_json_has_no_hidden_characters() {
        let event = AgentEvent::HandlerFailed { handler: "a\u{202e}".into(), reason: "x".into() };
        let report = Report { t_ms: 0, unix_ms: 0, event };
        let line = |form| String::from_utf8(line_of(&report, form)).unwrap();
        let text = "! handler \"a\\u{202e}\": x";
        let time = "1970-01-01T00:00:00.000Z";
        assert_eq!(line(Form::Text { has_colours: false }), format!("{time}  {text}\n"));
        let coloured = format!("{time}  \u{1b}[1;35m{text}\u{1b}[0m\n");
        assert_eq!(line(Form::Text { has_colours: true }), coloured);
        assert!(line(Form::Json).contains(r#""a\u202e""#));
    }
}
