//! Values of options, in the forms that `swim agent` takes.

pub use swim_answers::parse_bind;

/// Parses the value of `--tag`.
pub fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
