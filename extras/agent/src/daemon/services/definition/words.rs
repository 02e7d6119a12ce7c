//! Splits a service definition into its options, with the quoting rules of a shell.
//!
//! Those rules apply only to a value that starts with a quote, and to the command of a script.
//! Elsewhere, quotes and backslashes are data, as in `body={"a":1}` and `file=C:\run\ok`.

use std::borrow::Cow;

use super::QUOTE_HINT;
use crate::configuration::typed::is_typographic_quote;

/// The options that start a new check, and are therefore the only ones that may follow a script.
const CHECK_OPTION_PREFIXES: [&str; 5] = ["check=", "script=", "http=", "tcp=", "file="];
/// All other options, and the checks of Consul that swim lacks.
const OTHER_OPTIONS: [&str; 18] = [
    "id=",
    "tag=",
    "meta=",
    "interval=",
    "timeout=",
    "remove-after=",
    "check-name=",
    "notes=",
    "method=",
    "header=",
    "body=",
    "no-check",
    "no-redirects",
    "share-output",
    "ttl=",
    "udp=",
    "grpc=",
    "h2ping=",
];
/// The options whose value is a pair, the second half of which may be in quotes.
const PAIR_OPTION_PREFIXES: [&str; 2] = ["meta=", "header="];
/// The maximum number of places where a word could end if they were not in quotes. Each of them
/// costs a pass over the word.
const MAX_QUOTED_SPACES: usize = 256;

/// Splits `text` into its first word, without quotes, and the rest.
pub fn split_first_word(text: &str) -> Result<(Cow<'_, str>, &str), String> {
    let text = text.trim_start();
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let max_parts = if PAIR_OPTION_PREFIXES.iter().any(|it| word.starts_with(it)) { 3 } else { 2 };
    let mut parts = word.splitn(max_parts, '=');
    if parts.clone().any(|part| part.starts_with(is_typographic_quote)) {
        return Err("a value starts with a typographic quote; use \" or '".to_owned());
    }
    if !parts.any(|part| part.starts_with(['"', '\''])) {
        return Ok((word.into(), rest.trim_start()));
    }
    let (word, rest) = split_outside_quotes(text, |_| true)?;
    let unquoted =
        shlex::split(word).ok_or("a quote is not closed; write %22 or %27 to keep it")?;
    Ok((unquoted.concat().into(), rest))
}

/// Splits `text` into a shell command, exactly as it was written, and the options of the next
/// check.
///
/// # Errors
///
/// Returns an error if any other option follows the command, because it could be meant for the
/// service or for the script.
pub fn split_at_next_check(text: &str) -> Result<(&str, &str), String> {
    let options = [&CHECK_OPTION_PREFIXES[..], &OTHER_OPTIONS].concat();
    let (command, rest) =
        split_outside_quotes(text, |rest| leading_option(rest, &options).is_some())?;
    match leading_option(rest, &OTHER_OPTIONS) {
        Some(option) => {
            Err(format!("{option} follows script=; move it before script=, or {QUOTE_HINT}"))
        }
        None => Ok((command, rest)),
    }
}

/// What `--print-config` shows in place of the value of a header.
pub const HIDDEN_VALUE: &str = "(hidden)";

/// Returns a valid definition without the values of its headers, which are often credentials.
pub fn hide_header_values(definition: &str) -> String {
    let (mut shown, mut rest) = (Vec::new(), definition.trim());
    while !rest.is_empty() {
        let (word, after) = match rest.starts_with("script=") {
            true => split_at_next_check(rest).map(|(command, after)| (command.into(), after)),
            false => split_first_word(rest),
        }
        .unwrap_or_default();
        shown.push(match word.strip_prefix("header=").and_then(|it| it.split_once('=')) {
            Some((name, _)) => format!("header={name}={HIDDEN_VALUE}"),
            None => rest[..rest.len() - after.len()].trim_end().to_owned(),
        });
        rest = after;
    }
    shown.join(" ")
}

/// Returns the one of `options` that is the first word of `text`, or the name in that word.
fn leading_option<'o>(text: &str, options: &[&'o str]) -> Option<&'o str> {
    options.iter().copied().find(|option| {
        text.strip_prefix(option).is_some_and(|rest| {
            option.ends_with('=') || rest.chars().next().is_none_or(char::is_whitespace)
        })
    })
}

/// Splits `text` at the first space that is neither quoted nor escaped, and is followed by a rest
/// that `is_wanted`.
fn split_outside_quotes(
    text: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(&str, &str), String> {
    let spaces = text.match_indices(char::is_whitespace);
    let splits = spaces.map(|(at, space)| (&text[..at], &text[at + space.len()..]));
    for (count, (before, rest)) in splits.filter(|(_, rest)| is_wanted(rest)).enumerate() {
        // `shlex` reports no positions, but it fails for text that ends within quotes.
        if shlex::split(before).is_some() {
            return Ok((before.trim_end(), rest.trim_start()));
        }
        if count == MAX_QUOTED_SPACES {
            return Err(format!("more than {MAX_QUOTED_SPACES} spaces are in quotes; write %20"));
        }
    }
    Ok((text, ""))
}
