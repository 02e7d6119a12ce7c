//! Settings from a TOML file, whose keys are the long names of the options.

use std::borrow::Cow;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command};
use toml::de::{DeTable, DeValue};

use super::{AGENT, Setting, Source, is_flag, is_list, options};
use crate::failure::Failure;

/// The longest file.
const FILE_LEN_MAX: u64 = 1 << 20;

/// All settings in the file, in its order.
///
/// # Errors
///
/// The file cannot be read, is no TOML, or has a key or a type that no option has.
pub fn read(path: &Path, command: &Command) -> Result<Vec<Setting>, Failure> {
    let mut text = String::new();
    let file = File::open(path).and_then(|file| file.take(FILE_LEN_MAX).read_to_string(&mut text));
    let len = file.map_err(|error| {
        Failure::Runtime(format!("cannot read the settings in {}: {error}", path.display()))
    })?;
    if len as u64 == FILE_LEN_MAX {
        let reason = format!("{} has {FILE_LEN_MAX} bytes or more", path.display());
        return Err(Failure::Runtime(reason));
    }
    parse(&text, path, command)
}

fn parse(text: &str, path: &Path, command: &Command) -> Result<Vec<Setting>, Failure> {
    let source_at = |span: Range<usize>| {
        let before = text.as_bytes().get(..span.start).unwrap_or_default();
        let line = 1 + before.iter().filter(|&&byte| byte == b'\n').count();
        Source::File { path: path.to_owned(), line }
    };
    let table = DeTable::parse(text)
        .map_err(|error| source_at(error.span().unwrap_or_default()).invalid(error.message()))?;
    let mut entries: Vec<_> = table.get_ref().iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    let setting = |(key, value): (&toml::Spanned<Cow<'_, str>>, &toml::Spanned<DeValue<'_>>)| {
        let (name, source) = (key.get_ref().as_ref(), source_at(key.span()));
        let arg = options(command).find(|arg| arg.get_long() == Some(name));
        let arg = arg.ok_or_else(|| source.invalid(&unknown(name, command)))?;
        let (values, is_given) = values(arg, value.get_ref())
            .ok_or_else(|| source.invalid(&format!("{name}: expected {}", expected(arg))))?;
        Ok(Setting { option: name.to_owned(), values, is_given, source })
    };
    entries.into_iter().map(setting).collect()
}

/// The values, and whether the option is given at all. `None` for a wrong type.
fn values(arg: &Arg, value: &DeValue<'_>) -> Option<(Vec<OsString>, bool)> {
    match value {
        DeValue::Boolean(is_given) if is_flag(arg) => Some((Vec::new(), *is_given)),
        _ if is_flag(arg) => None,
        DeValue::Array(values) if is_list(arg) => {
            // An empty list overrides nothing.
            let is_given = !values.is_empty();
            let values: Option<_> = values.iter().map(|value| text(value.get_ref())).collect();
            Some((values?, is_given))
        }
        DeValue::Table(table) if is_list(arg) && has_pairs(arg) => {
            let mut pairs = Vec::new();
            for (key, value) in table {
                let values = match value.get_ref() {
                    DeValue::Array(values) => &values[..],
                    _ => std::slice::from_ref(value),
                };
                // An empty list would say nothing, although it reads as "none".
                values.first()?;
                for value in values {
                    let mut pair = OsString::from(format!("{}=", key.get_ref()));
                    pair.push(text(value.get_ref())?);
                    pairs.push(pair);
                }
            }
            Some((pairs, !table.is_empty()))
        }
        value => text(value).map(|value| (vec![value], true)),
    }
}

/// Whether the values of an option are like `KEY=VALUE`, so that a table can have them.
fn has_pairs(arg: &Arg) -> bool {
    arg.get_value_names().unwrap_or_default().iter().any(|name| name.contains('='))
}

fn text(value: &DeValue<'_>) -> Option<OsString> {
    match value {
        DeValue::String(text) => Some(text.as_ref().into()),
        DeValue::Integer(number) => Some(number.to_string().into()),
        _ => None,
    }
}

fn expected(arg: &Arg) -> &'static str {
    match (is_flag(arg), is_list(arg)) {
        (true, _) => "true or false",
        (false, true) => "a list of strings",
        (false, false) => "a string",
    }
}

/// With the most similar option, if there is one.
fn unknown(key: &str, command: &Command) -> String {
    let words = ["swim".to_owned(), AGENT.to_owned(), format!("--{key}")];
    let error = command.clone().try_get_matches_from(words).err();
    match error.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg)) {
        Some(ContextValue::String(similar)) => {
            format!("unknown key {key:?}, did you mean {:?}?", similar.trim_start_matches('-'))
        }
        _ => format!("unknown key {key:?}"),
    }
}
