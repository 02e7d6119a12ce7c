//! `--print-config`: the settings in force, in the form of the file.

use std::fmt::Write;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};

use super::{CommandLine, is_flag, is_list, options, with_value};

/// The value of an option that is not given, and where it comes from.
pub struct Derived {
    pub option: &'static str,
    pub value: String,
    pub from: String,
}

impl CommandLine {
    /// A line for each setting, and in the end the options without a value.
    pub fn in_force(&self, derived: &[Derived]) -> String {
        let Some(given) = self.agent() else { return String::new() };
        let mut lines = String::new();
        let mut not_set = Vec::new();
        for arg in options(&self.command) {
            let name = arg.get_long().unwrap_or_default();
            let source = self.source(arg, given);
            if source.is_none() && arg.is_hide_set() {
                continue;
            }
            let derived = derived.iter().find(|it| it.option == name && source.is_none());
            let line = match (value(arg, given), derived) {
                (None, None) => None,
                (_, Some(Derived { value, from, .. })) => Some((quoted(value), from.clone())),
                (Some(_), None) if source.is_none() && !self.can_be_given(arg, given) => None,
                (Some(value), None) => Some((value, source.unwrap_or_else(|| "default".into()))),
            };
            match line {
                // Writing to a string does not fail.
                Some((value, source)) => _ = writeln!(lines, "{name} = {value}  # {source}"),
                None => not_set.push(name),
            }
        }
        lines + "# not set: " + &not_set.join(", ")
    }

    /// `None` for a default.
    fn source(&self, arg: &Arg, given: &ArgMatches) -> Option<String> {
        let name = arg.get_long()?;
        match self.settings.iter().find(|setting| setting.option == name) {
            Some(setting) => Some(setting.source.to_string()),
            None => (given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine))
                .then(|| format!("--{name}")),
        }
    }

    /// False for the default of an option that needs another one: a file could not contain it.
    fn can_be_given(&self, arg: &Arg, given: &ArgMatches) -> bool {
        let name = arg.get_long().unwrap_or_default();
        let values = given.get_raw(arg.get_id().as_str()).filter(|_| !is_flag(arg));
        let words = values.into_iter().flatten().map(|value| with_value(name, value));
        let words = self.words.iter().cloned().chain(words);
        self.command.clone().try_get_matches_from(words).is_ok()
    }
}

/// As TOML.
fn value(arg: &Arg, given: &ArgMatches) -> Option<String> {
    let id = arg.get_id().as_str();
    if is_flag(arg) {
        return Some(given.get_flag(id).to_string());
    }
    let mut values = given.get_raw(id)?.map(|value| quoted(&value.to_string_lossy()));
    match is_list(arg) {
        true => Some(format!("[{}]", values.collect::<Vec<_>>().join(", "))),
        false => values.next(),
    }
}

/// A string of JSON is one of TOML too, except that TOML also escapes the delete character.
fn quoted(text: &str) -> String {
    // Any text can be written as JSON.
    serde_json::to_string(text).unwrap_or_default().replace('\u{7f}', "\\u007f")
}
