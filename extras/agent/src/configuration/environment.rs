//! Settings from `SWIM_*` environment variables.
//!
//! A value often comes from a file that no shell has read. `docker run --env-file` keeps quotes and
//! trailing spaces, and a shell that reads a file with Windows line ends keeps the carriage return.

use std::ffi::OsString;

use clap::{Arg, Command};

use super::typed::{is_opening_quote, unquote};
use super::{Setting, SettingSource, is_flag, is_repeatable};
use crate::cli_error::CliError;

/// The prefix of the agent's environment variables. Unknown variables with this prefix are ignored,
/// because Kubernetes sets some in every container when a service is named `swim`.
const PREFIX: &str = "SWIM_";
/// The options whose values are commands or arbitrary data, in which `#` starts no comment of ours.
const FREE_TEXT_OPTIONS: [&str; 3] = ["on", "service", "state"];

/// Returns the environment variable for an option: `SWIM_PROBE_INTERVAL` for `--probe-interval`.
pub fn variable_name(option: &str) -> String {
    format!("{PREFIX}{}", option.replace('-', "_").to_ascii_uppercase())
}

/// Returns the value of an environment variable without the spaces and quotes around it, treating
/// an empty value as unset.
pub fn non_empty_env_var(name: &str) -> Option<OsString> {
    let value = std::env::var_os(name)?;
    let value = value.to_str().map(|text| unquote(text).into()).unwrap_or(value);
    Some(value).filter(|value| !value.is_empty())
}

/// Reads an option from its variable. Returns `None` if the variable is unset or empty, and an
/// error if its value is ambiguous.
pub fn read(arg: &Arg) -> Option<Result<Setting, CliError>> {
    let option = arg.get_long()?.to_owned();
    let name = variable_name(&option);
    non_empty_env_var(&name)?;
    let value = std::env::var_os(&name)?;
    let source = SettingSource::EnvVar(name);
    let parsed = match value.to_str() {
        text if is_flag(arg) => parse_flag(text.unwrap_or_default()).map(|is| (Vec::new(), is)),
        Some(text) => match parse_values(arg, text) {
            // A template such as `$A,$B` may have left only the commas.
            Ok(values) if values.is_empty() => return None,
            values => values.map(|values| (values.into_iter().map(Into::into).collect(), true)),
        },
        None => Ok((vec![value], true)),
    };
    Some(match parsed {
        Ok((values, is_given)) => Ok(Setting { option, values, is_given, source }),
        Err(reason) => Err(source.usage_error(reason)),
    })
}

fn parse_flag(text: &str) -> Result<bool, &'static str> {
    match &*unquote(text).to_ascii_lowercase() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true or false"),
    }
}

fn parse_values(arg: &Arg, text: &str) -> Result<Vec<String>, &'static str> {
    let option = arg.get_long().unwrap_or_default();
    let clean = |text: &str| match option == "on" && !text.contains('=') {
        // Quotes around a handler without event types are for its shell: `"/my files/run"`.
        true => text.trim().to_owned(),
        false => unquote(text).to_owned(),
    };
    let value = clean(text);
    let is_bare = value == text.trim() && !FREE_TEXT_OPTIONS.contains(&option);
    if is_bare && value.split_whitespace().skip(1).any(|word| word == "#") {
        return Err("the value ends with a comment; remove it, or put the whole value in quotes");
    }
    let items = if is_repeatable(arg) { split_comma_list(&value) } else { vec![text.to_owned()] };
    if option != "on" {
        items.iter().try_for_each(|item| reject_ambiguous_item(option, item.trim()))?;
    }
    Ok(rejoin_items(arg, items.iter().map(|item| clean(item)).filter(|item| !item.is_empty())))
}

fn reject_ambiguous_item(option: &str, item: &str) -> Result<(), &'static str> {
    let is_list = |rest: &str| rest.starts_with(is_opening_quote) || !rest.contains(']');
    if item.starts_with(is_opening_quote) && unquote(item) == item {
        Err("a quote does not enclose the whole value; inside quotes, use the other kind")
    } else if item.strip_prefix('[').is_some_and(is_list) {
        Err("write a list as a,b without brackets and quotes")
    } else if option == "tag" && has_second_tag(item) {
        Err("separate tags with commas, or put a value with spaces in quotes")
    } else {
        Ok(())
    }
}

/// Returns whether `item` looks like `role=db zone=eu`.
fn has_second_tag(item: &str) -> bool {
    let value = unquote(item).split_once('=').map_or("", |(_, value)| value.trim());
    unquote(value) == value && value.split_whitespace().skip(1).any(|word| word.contains('='))
}

/// Splits a comma-separated list. `\,` escapes a comma inside a value.
fn split_comma_list(text: &str) -> Vec<String> {
    // NUL is safe as a placeholder, because environment variables cannot contain it.
    let escaped = text.replace("\\,", "\0");
    escaped.split(',').map(|value| value.replace('\0', ",")).collect()
}

/// Undoes the split at the commas that belong to an option's own syntax, as in `db=db-*,backup` and
/// `member-join,member-leave=./run`.
fn rejoin_items(arg: &Arg, items: impl Iterator<Item = String>) -> Vec<String> {
    let continues = |previous: &str, item: &str| match arg.get_long().unwrap_or_default() {
        "service-allow" => !item.contains('='),
        "on" => is_event_types(arg, previous),
        _ => false,
    };
    let mut joined: Vec<String> = Vec::new();
    for item in items {
        match joined.last_mut() {
            Some(previous) if continues(previous, &item) => previous.extend([",", &item]),
            _ => joined.push(item),
        }
    }
    joined
}

/// Returns whether `text` is the part of a handler before its `=`. `on` is the option `--on`.
pub fn is_event_types(on: &Arg, text: &str) -> bool {
    let parser = Command::new("").arg(Arg::new("on").value_parser(on.get_value_parser().clone()));
    !text.contains('=') && parser.try_get_matches_from(["", &format!("{text}=command")]).is_ok()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::super::configurable_options;
    use super::*;

    #[test]
    fn no_option_has_a_variable_that_kubernetes_sets_for_a_service() {
        for arg in configurable_options(&crate::Cli::command()) {
            let name = variable_name(arg.get_long().unwrap());
            let is_of_service = ["_SERVICE_HOST", "_PORT"].iter().any(|end| name.ends_with(end));
            assert!(!is_of_service && !name.contains("_PORT_"), "{name}");
        }
    }

    #[test]
    fn a_list_is_split_at_commas_without_a_backslash() {
        assert_eq!(split_comma_list("db-1"), ["db-1"]);
        assert_eq!(split_comma_list("a=1,b=2"), ["a=1", "b=2"]);
        assert_eq!(split_comma_list(r"a=1\,2,b=\x"), ["a=1,2", r"b=\x"]);
        assert_eq!(split_comma_list(r"a\,b\,c=./run"), ["a,b,c=./run"]);
        assert_eq!(split_comma_list("a,"), ["a", ""]);
    }
}
