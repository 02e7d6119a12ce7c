//! The TOML configuration file, whose keys are the long names of the command-line options.

use std::borrow::Cow;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command};
use toml::de::{DeTable, DeValue};

use super::{
    AGENT_SUBCOMMAND, Setting, SettingSource, configurable_options, is_flag, is_repeatable,
};
use crate::cli_error::CliError;

/// The size limit of the configuration file, in bytes.
const MAX_FILE_LEN: u64 = 1 << 20;

/// Reads all settings from the configuration file, in the order in which they appear.
///
/// # Errors
///
/// Returns an error if the file cannot be read, is not valid TOML, or contains an unknown key or a
/// value of the wrong type.
pub fn read(path: &Path, command: &Command) -> Result<Vec<Setting>, CliError> {
    let mut text = String::new();
    let file = File::open(path).and_then(|file| file.take(MAX_FILE_LEN).read_to_string(&mut text));
    let len = file.map_err(|error| {
        CliError::Runtime(format!("cannot read the config file {}: {error}", path.display()))
    })?;
    if len as u64 == MAX_FILE_LEN {
        let reason =
            format!("{} is too large: it must be under {MAX_FILE_LEN} bytes", path.display());
        return Err(CliError::Runtime(reason));
    }
    parse(&text, path, command)
}

fn parse(text: &str, path: &Path, command: &Command) -> Result<Vec<Setting>, CliError> {
    let source_at = |span: Range<usize>| {
        let before = text.as_bytes().get(..span.start).unwrap_or_default();
        let line = 1 + before.iter().filter(|&&byte| byte == b'\n').count();
        SettingSource::File { path: path.to_owned(), line }
    };
    let table = DeTable::parse(text).map_err(|error| {
        source_at(error.span().unwrap_or_default()).usage_error(error.message())
    })?;
    let mut entries: Vec<_> = table.get_ref().iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    let setting = |(key, value): (&toml::Spanned<Cow<'_, str>>, &toml::Spanned<DeValue<'_>>)| {
        let (name, source) = (key.get_ref().as_ref(), source_at(key.span()));
        let arg = configurable_options(command).find(|arg| arg.get_long() == Some(name));
        let arg = arg.ok_or_else(|| source.usage_error(&unknown_key_message(name, command)))?;
        let (values, is_given) = to_option_values(arg, value.get_ref()).ok_or_else(|| {
            source.usage_error(&format!("{name}: expected {}", expected_type(arg)))
        })?;
        Ok(Setting { option: name.to_owned(), values, is_given, source })
    };
    entries.into_iter().map(setting).collect()
}

/// Converts a TOML value to option values, and also returns whether the option counts as set.
/// Returns `None` if the value has the wrong type for the option.
fn to_option_values(arg: &Arg, value: &DeValue<'_>) -> Option<(Vec<OsString>, bool)> {
    match value {
        DeValue::Boolean(is_given) if is_flag(arg) => Some((Vec::new(), *is_given)),
        _ if is_flag(arg) => None,
        DeValue::Array(values) if is_repeatable(arg) => {
            // An empty list leaves the option unset.
            let is_given = !values.is_empty();
            let values: Option<_> =
                values.iter().map(|value| scalar_to_os_string(value.get_ref())).collect();
            Some((values?, is_given))
        }
        DeValue::Table(table) if is_repeatable(arg) && takes_key_value_pairs(arg) => {
            let mut pairs = Vec::new();
            for (key, value) in table {
                let values = match value.get_ref() {
                    DeValue::Array(values) => &values[..],
                    _ => std::slice::from_ref(value),
                };
                // Reject an empty list: the user would expect it to mean "none", but it would have
                // no effect.
                values.first()?;
                for value in values {
                    let mut pair = OsString::from(format!("{}=", key.get_ref()));
                    pair.push(scalar_to_os_string(value.get_ref())?);
                    pairs.push(pair);
                }
            }
            Some((pairs, !table.is_empty()))
        }
        value => scalar_to_os_string(value).map(|value| (vec![value], true)),
    }
}

/// Returns whether an option takes `KEY=VALUE` pairs, and can therefore be written as a TOML table.
fn takes_key_value_pairs(arg: &Arg) -> bool {
    arg.get_value_names().unwrap_or_default().iter().any(|name| name.contains('='))
}

fn scalar_to_os_string(value: &DeValue<'_>) -> Option<OsString> {
    match value {
        DeValue::String(text) => Some(text.as_ref().into()),
        DeValue::Integer(number) => Some(number.to_string().into()),
        _ => None,
    }
}

fn expected_type(arg: &Arg) -> &'static str {
    match (is_flag(arg), is_repeatable(arg)) {
        (true, _) => "true or false",
        (false, true) => "a list of strings",
        (false, false) => "a string",
    }
}

/// Formats the error message for an unknown key, and suggests a similar option if there is one.
fn unknown_key_message(key: &str, command: &Command) -> String {
    let args = ["swim".to_owned(), AGENT_SUBCOMMAND.to_owned(), format!("--{key}")];
    let error = command.clone().try_get_matches_from(args).err();
    match error.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg)) {
        Some(ContextValue::String(similar)) => {
            format!("unknown key {key:?}, did you mean {:?}?", similar.trim_start_matches('-'))
        }
        _ => format!("unknown key {key:?}"),
    }
}
