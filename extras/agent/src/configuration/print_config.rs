//! `--print-config`: prints the effective settings in config file format.

use std::fmt::Write;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use toml_writer::{ToTomlValue, TomlStringBuilder};

use super::{MergedCommandLine, configurable_options, is_flag, is_repeatable, option_to_cli_arg};

/// An option's default value and where it came from, for defaults that depend on the profile or the
/// host name.
pub struct DerivedDefault {
    pub option: &'static str,
    pub value: String,
    pub from: String,
}

impl MergedCommandLine {
    /// Formats the effective settings as TOML, one per line, followed by a comment that lists the
    /// unset options.
    pub fn format_effective_config(
        &self,
        derived: &[DerivedDefault],
        show_service: fn(&str) -> String,
    ) -> String {
        let Some(given) = self.agent_arg_matches() else { return String::new() };
        let mut lines = String::new();
        let mut not_set = Vec::new();
        for arg in configurable_options(&self.command) {
            let name = arg.get_long().unwrap_or_default();
            let source = self.describe_source(arg, given);
            if source.is_none() && arg.is_hide_set() {
                continue;
            }
            let derived = derived.iter().find(|it| it.option == name && source.is_none());
            let line = match (toml_value(arg, given, show_service), derived) {
                (None, None) => None,
                (_, Some(DerivedDefault { value, from, .. })) => {
                    Some((toml_string(value), from.clone()))
                }
                (Some(_), None)
                    if source.is_none() && !self.can_set_default_explicitly(arg, given) =>
                {
                    None
                }
                (Some(value), None) => Some((value, source.unwrap_or_else(|| "default".into()))),
            };
            match line {
                // Writing to a `String` cannot fail.
                Some((value, source)) => _ = writeln!(lines, "{name} = {value}  # {source}"),
                None => not_set.push(name),
            }
        }
        lines + "# not set: " + &not_set.join(", ")
    }

    /// Describes where an option was set, or returns `None` if it has its default value.
    fn describe_source(&self, arg: &Arg, given: &ArgMatches) -> Option<String> {
        let name = arg.get_long()?;
        match self.settings.iter().find(|setting| setting.option == name) {
            Some(setting) => Some(setting.source.to_string()),
            None => (given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine))
                .then(|| format!("--{name}")),
        }
    }

    /// Returns whether a config file could set this option to its default value. Returns `false` if
    /// the option requires another option that is unset.
    fn can_set_default_explicitly(&self, arg: &Arg, given: &ArgMatches) -> bool {
        let name = arg.get_long().unwrap_or_default();
        let values = given.get_raw(arg.get_id().as_str()).filter(|_| !is_flag(arg));
        let args = values.into_iter().flatten().map(|value| option_to_cli_arg(name, value));
        let args = self.args.iter().cloned().chain(args);
        self.command.clone().try_get_matches_from(args).is_ok()
    }
}

/// Formats the value of an option as TOML.
fn toml_value(arg: &Arg, given: &ArgMatches, show_service: fn(&str) -> String) -> Option<String> {
    let id = arg.get_id().as_str();
    if is_flag(arg) {
        return Some(given.get_flag(id).to_string());
    }
    let values = given.get_raw(id)?.map(|value| value.to_string_lossy());
    let mut values = values.map(|value| match id {
        "service" => toml_string(&show_service(&value)),
        _ => toml_string(&value),
    });
    match is_repeatable(arg) {
        true => Some(format!("[{}]", values.collect::<Vec<_>>().join(", "))),
        false => values.next(),
    }
}

fn toml_string(text: &str) -> String {
    TomlStringBuilder::new(text).as_basic().to_toml_value()
}
