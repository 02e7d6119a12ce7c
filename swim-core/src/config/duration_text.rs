//! Durations as they are written in a settings file. The usual crates for this need `std`.

use core::fmt;
use core::time::Duration;

use serde::de::{self, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const SECOND: u64 = 1_000_000_000;

/// The units and their lengths in nanoseconds, longest first.
const UNITS: [(&str, u64); 7] = [
    ("d", 86_400 * SECOND),
    ("h", 3_600 * SECOND),
    ("m", 60 * SECOND),
    ("s", SECOND),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Stands for [`Duration::MAX`].
const NEVER: &str = "never";

/// A duration that is written as one or more numbers with units: `500ms`, `2.5s` or `1m30s`.
#[derive(Clone, Copy)]
pub(super) struct DurationText(Duration);

impl From<Duration> for DurationText {
    fn from(duration: Duration) -> Self {
        Self(duration)
    }
}

impl From<DurationText> for Duration {
    fn from(text: DurationText) -> Self {
        text.0
    }
}

impl Serialize for DurationText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DurationText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(DurationVisitor)
    }
}

/// Uses the longest unit that gives a whole number.
impl fmt::Display for DurationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Duration::MAX => return f.write_str(NEVER),
            Duration::ZERO => return f.write_str("0s"),
            _ => {}
        }
        let nanos = self.0.as_nanos();
        let whole = UNITS.into_iter().find(|&(_, len)| nanos.is_multiple_of(len.into()));
        let (unit, len) = whole.unwrap_or(("ns", 1));
        write!(f, "{}{unit}", nanos.checked_div(len.into()).unwrap_or(nanos))
    }
}

struct DurationVisitor;

impl Visitor<'_> for DurationVisitor {
    type Value = DurationText;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a duration with a unit, such as "500ms", "2.5s" or "10m""#)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<DurationText, E> {
        parse(text).map(DurationText).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

fn parse(mut text: &str) -> Option<Duration> {
    if text == NEVER {
        return Some(Duration::MAX);
    }
    let mut nanos = 0_u128;
    loop {
        let (number, rest) = text.split_at_checked(text.find(char::is_alphabetic)?)?;
        let unit_len = rest.find(|it: char| !it.is_alphabetic()).unwrap_or(rest.len());
        let (unit, rest) = rest.split_at_checked(unit_len)?;
        let (_, len) = UNITS.into_iter().find(|&(name, _)| name == unit)?;
        nanos = nanos.checked_add(multiply(number.trim(), len)?)?;
        if rest.is_empty() {
            let seconds = u64::try_from(nanos.checked_div(SECOND.into())?).ok()?;
            return Some(Duration::new(seconds, nanos.checked_rem(SECOND.into())? as u32));
        }
        text = rest;
    }
}

/// Multiplies the decimal `number` by `factor`, rounding down.
fn multiply(number: &str, factor: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() {
        return None;
    }
    let mut digits = 0_u128;
    for digit in whole.chars().chain(fraction.chars()) {
        digits = digits.checked_mul(10)?.checked_add(digit.to_digit(10)?.into())?;
    }
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    digits.checked_mul(factor.into())?.checked_div(divisor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_and_sums_of_units_are_parsed() {
        let cases = [("500ms", 500), ("2.5s", 2_500), ("1m30s", 90_000), ("1h 1 s", 3_601_000)];
        for (text, millis) in cases {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn text_without_a_number_or_a_known_unit_is_rejected() {
        let too_long = "99999999999999999999s";
        for text in ["", "5", "s", "-1s", ".5s", "1.2.3s", "1m30", "5 sec", "1é", too_long] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_written_duration_is_read_back() {
        let millis = [0, 1, 2_500, 60_000, 86_400_000].map(Duration::from_millis);
        let extremes = [Duration::new(0, 1), Duration::new(u64::MAX, 1), Duration::MAX];
        for duration in millis.into_iter().chain(extremes) {
            assert_eq!(parse(&DurationText(duration).to_string()), Some(duration));
        }
    }
}
