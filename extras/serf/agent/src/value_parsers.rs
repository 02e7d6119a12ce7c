//! Parsers for option values, which accept the same formats as `swim agent`.

pub use swim_builtin_queries::parse_bind_address;

/// Parses the value of `--tag`.
pub fn parse_tag(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
