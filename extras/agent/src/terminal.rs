//! Text for terminals: its colours, and characters that change how other text looks. Members choose
//! their names, tags and messages.
//!
//! All commands write [`Visible`] text only.

use std::fmt;
use std::io::IsTerminal;

use swim_tokio::Status;

/// Whether a character turns, hides or moves other text, as control characters do.
pub fn is_hidden(letter: char) -> bool {
    let is_separator = matches!(letter, '\u{2028}' | '\u{2029}');
    // Accents are escaped only if no letter stands before them.
    let is_escaped = || format!("a{letter}").escape_debug().count() > 2;
    letter.is_control() || is_separator || (letter > '~' && !letter.is_whitespace() && is_escaped())
}

/// Lines of text in which no character but those of [`Colour`] turns, hides or moves other text.
/// Others become escapes such as `\u202e`, which are valid in JSON too.
#[derive(Debug, Default)]
pub struct Visible(String);

impl<T: AsRef<str>> From<T> for Visible {
    fn from(text: T) -> Self {
        Self::default().and(text.as_ref(), None)
    }
}

impl Visible {
    /// Adds text in a colour.
    pub fn and(mut self, text: &str, colour: Option<Colour>) -> Self {
        let start = colour.map(Colour::start).unwrap_or_default();
        self.0.push_str(start);
        for letter in text.chars() {
            if letter != '\n' && is_hidden(letter) {
                for unit in letter.encode_utf16(&mut [0; 2]) {
                    self.0.push_str(&format!("\\u{unit:04x}"));
                }
            } else {
                self.0.push(letter);
            }
        }
        self.0.push_str(if start.is_empty() { "" } else { END });
        self
    }
}

impl fmt::Display for Visible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether text to this output has colours. See <https://no-color.org>.
pub fn has_colours(output: &impl IsTerminal) -> bool {
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    output.is_terminal() && !no_color
}

/// Ends a colour.
const END: &str = "\u{1b}[0m";

/// The colour of a line, by the colours of the terminal. Yellow cannot be read on white.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    Good,
    Warning,
    Failure,
    Past,
}

impl Colour {
    /// The colour for a member. Living ones have none.
    pub const fn of(status: Status) -> Option<Self> {
        match status {
            Status::Alive => None,
            Status::Suspect => Some(Self::Warning),
            Status::Dead => Some(Self::Failure),
            Status::Left => Some(Self::Past),
        }
    }

    const fn start(self) -> &'static str {
        match self {
            Self::Good => "\u{1b}[32m",
            Self::Warning => "\u{1b}[1;35m",
            Self::Failure => "\u{1b}[1;31m",
            Self::Past => "\u{1b}[2m",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visible(text: &str) -> String {
        Visible::from(text).to_string()
    }

    #[test]
    fn control_characters_are_escaped_also_in_coloured_text() {
        let text = Visible::from("a\u{1b}[2J\r").and("b\u{8}\0", Some(Colour::Past));
        assert_eq!(text.to_string(), "a\\u001b[2J\\u000d\u{1b}[2mb\\u0008\\u0000\u{1b}[0m");
    }

    #[test]
    fn characters_that_turn_or_hide_text_are_escaped() {
        assert_eq!(visible("a\u{202e}b\u{2028}c\u{e0041}"), r"a\u202eb\u2028c\udb40\udc41");
        assert_eq!(visible("a\u{7f}\u{9b}2J"), r"a\u007f\u009b2J");
        for harmless in ["db-1", "München", "e\u{301}", "हिन्दी", "北京\u{3000}", "🎉", "a b\n"]
        {
            assert_eq!(visible(harmless), harmless);
        }
        let json = serde_json::to_string("\u{200b}\"").unwrap();
        assert_eq!(serde_json::from_str::<String>(&visible(&json)).unwrap(), "\u{200b}\"");
    }
}
