//! Measured round-trip times between hosts, and their text format.

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

/// A longer RTT is taken as a sign of the wrong unit.
const MAX_RTT: Duration = Duration::from_secs(3_600);

/// The round-trip times (RTTs) between all pairs of hosts, for
/// [`Network::set_rtt_matrix`](crate::Network::set_rtt_matrix). It is cheap to clone.
///
/// ```
/// use std::time::Duration;
/// use swim_sim::RttMatrix;
///
/// let text = " 0  20  90
///             30   0   -
///             90  70   0";
/// let matrix = RttMatrix::parse(text, Duration::from_millis(1))?;
/// assert_eq!(matrix.rtt(0, 1), Duration::from_millis(25));
/// assert_eq!(matrix.rtt(1, 2), Duration::from_millis(70));
/// # Ok::<(), swim_sim::RttMatrixError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct RttMatrix {
    hosts: usize,
    /// The entries, row by row.
    rtts: Arc<[Duration]>,
}

/// The reason why a text is not an [`RttMatrix`]. Lines and columns are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum RttMatrixError {
    /// An entry is neither a number nor marked as missing.
    InvalidEntry { line: usize, column: usize },
    /// An entry exceeds one hour.
    TooLong { line: usize, column: usize },
    /// The number of entries in a line differs from the number of rows.
    NotSquare { line: usize, entries: usize, rows: usize },
    /// No pair of hosts has an RTT.
    Empty,
}

impl RttMatrix {
    /// Parses a square matrix of RTTs, given as multiples of `unit`.
    ///
    /// Each line has the RTTs that one host has measured, separated by commas or whitespace. Blank
    /// lines, comments that start with `#`, and the values on the diagonal are ignored.
    ///
    /// An entry is missing if it is zero, negative, `NaN`, `-` or empty. It is replaced by the
    /// entry for the opposite direction or, if that is missing too, by the median of all entries.
    ///
    /// # Errors
    ///
    /// Returns an error if an entry is invalid, or if the matrix is empty or not square.
    pub fn parse(text: &str, unit: Duration) -> Result<Self, RttMatrixError> {
        let rows = parse_rows(text, unit)?;
        let mut measured: Vec<_> = rows.iter().flatten().flatten().copied().collect();
        measured.sort_unstable();
        let median = *measured.get(measured.len() / 2).ok_or(RttMatrixError::Empty)?;
        let mut rtts = Vec::new();
        for (from, row) in rows.iter().enumerate() {
            for (to, entry) in row.iter().enumerate() {
                let default = if from == to { Duration::ZERO } else { median };
                rtts.push(entry.or(rows[to][from]).unwrap_or(default));
            }
        }
        Ok(Self { hosts: rows.len(), rtts: rtts.into() })
    }

    /// Returns the number of hosts.
    pub const fn host_count(&self) -> usize {
        self.hosts
    }

    /// Returns the one-way latency, which is half of the entry in row `from` and column `to`.
    /// Numbers wrap around, so in a cluster with more nodes than hosts, some nodes share a host.
    pub fn latency(&self, from: usize, to: usize) -> Duration {
        self.rtts[from % self.hosts * self.hosts + to % self.hosts] / 2
    }

    /// Returns the sum of the [latencies](Self::latency) in both directions.
    pub fn rtt(&self, one: usize, other: usize) -> Duration {
        self.latency(one, other) + self.latency(other, one)
    }
}

impl fmt::Debug for RttMatrix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RttMatrix").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

impl fmt::Display for RttMatrixError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidEntry { line, column } => write!(
                f,
                "line {line}, column {column}: expected a number, or - for a missing RTT; remove \
                 any headers and units"
            ),
            Self::TooLong { line, column } => {
                write!(f, "line {line}, column {column}: the RTT exceeds an hour; check the unit")
            }
            Self::NotSquare { line, entries, rows } => {
                write!(f, "line {line}: expected as many entries as rows ({rows}), found {entries}")
            }
            Self::Empty => f.write_str("the matrix has no positive RTT between two hosts"),
        }
    }
}

impl std::error::Error for RttMatrixError {}

/// Returns a square matrix with `None` on the diagonal and for missing entries.
fn parse_rows(text: &str, unit: Duration) -> Result<Vec<Vec<Option<Duration>>>, RttMatrixError> {
    // Spreadsheets start their CSV files with a byte order mark.
    let lines = text.trim_start_matches('\u{feff}').lines();
    let contents = lines.map(|line| line.split('#').next().unwrap_or(line).trim());
    let numbered: Vec<_> = (1..).zip(contents).filter(|(_, text)| !text.is_empty()).collect();
    let mut rows = Vec::new();
    for &(line, text) in &numbered {
        let mut row = parse_row(text, line, unit)?;
        if row.len() != numbered.len() {
            let entries = row.len();
            return Err(RttMatrixError::NotSquare { line, entries, rows: numbered.len() });
        }
        row[rows.len()] = None;
        rows.push(row);
    }
    Ok(rows)
}

fn parse_row(
    text: &str,
    line: usize,
    unit: Duration,
) -> Result<Vec<Option<Duration>>, RttMatrixError> {
    let entries: Vec<_> = if text.contains(',') {
        text.split(',').map(str::trim).collect()
    } else {
        text.split_whitespace().collect()
    };
    let mut row = Vec::new();
    for (column, entry) in (1..).zip(entries) {
        let number = match entry {
            "" | "-" => f64::NAN,
            _ => entry.parse().map_err(|_| RttMatrixError::InvalidEntry { line, column })?,
        };
        let seconds = number * unit.as_secs_f64();
        if seconds > MAX_RTT.as_secs_f64() {
            return Err(RttMatrixError::TooLong { line, column });
        }
        row.push((seconds > 0.0).then(|| Duration::from_secs_f64(seconds)));
    }
    Ok(row)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn each_direction_takes_half_of_its_own_entry() {
        let text = "\u{feff}# seconds\r\n7, 0.02\r\n\r\n6e-2, 0 # b\r\n";
        let matrix = RttMatrix::parse(text, 1_000 * MS).unwrap();
        assert_eq!([0, 1, 2, 3].map(|to| matrix.latency(0, to).as_millis()), [0, 10, 0, 10]);
        assert_eq!(matrix.latency(1, 0), 30 * MS);
    }

    #[test]
    fn a_missing_entry_is_replaced_by_its_opposite_or_the_median() {
        for missing in ["0", "-1", "NaN", "-", ""] {
            let text = "0,10,?\n?,0,90\n?,40,0".replace('?', missing);
            let expected = RttMatrix::parse("0 10 40\n10 0 90\n40 40 0", MS).unwrap();
            assert_eq!(RttMatrix::parse(&text, MS), Ok(expected), "{missing}");
        }
    }

    #[test]
    fn errors_name_their_position() {
        for (text, error) in [
            ("# ms\n0 1\n1ms 0", RttMatrixError::InvalidEntry { line: 3, column: 1 }),
            ("0 inf\n1 0", RttMatrixError::TooLong { line: 1, column: 2 }),
            ("0 1\n1", RttMatrixError::NotSquare { line: 2, entries: 1, rows: 2 }),
            ("5 0\n0 5", RttMatrixError::Empty),
            ("", RttMatrixError::Empty),
        ] {
            assert_eq!(RttMatrix::parse(text, MS), Err(error));
        }
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "((-?(0|7|1e300|1e-300|inf|nan)?[ ,#é]){1,3}\n){0,3}") {
            for unit in [Duration::ZERO, MS, Duration::MAX] {
                if let Ok(matrix) = RttMatrix::parse(&text, unit) {
                    prop_assert!(matrix.rtt(0, usize::MAX) <= MAX_RTT);
                }
            }
        }
    }
}
