//! Regenerates the measured cells of Markdown tables. [`Check`](crate::check::Check) describes the
//! format.

use crate::check::{Regenerated, Runs};
use crate::reading::{Figure, Unit};
use crate::table::significant;

const MARKER: &str = "<!-- figures:";
const SLOW: char = '†';
/// The column titles, and the line below them.
const HEADER_LINES: usize = 2;

/// Measures the rows of all marked tables. All other text is copied unchanged.
pub(crate) fn regenerate(
    old: &str,
    include_slow: bool,
    runs: &mut Runs,
) -> Result<Regenerated, String> {
    let mut regenerated = Regenerated::default();
    let mut lines = old.lines().peekable();
    while let Some(line) = lines.next() {
        regenerated.text += &format!("{line}\n");
        let Some(marker) = line.strip_prefix(MARKER) else { continue };
        let keys: Vec<&str> = marker.trim_end_matches("-->").split_whitespace().collect();
        let mut table_lines = 0;
        while let Some(row) = lines.next_if(|line| line.starts_with('|')) {
            table_lines += 1;
            let is_skipped = !include_slow && row.contains(SLOW);
            let new_row = if table_lines <= HEADER_LINES || is_skipped {
                row.to_owned()
            } else {
                measure_row(row, &keys, runs, &mut regenerated)?
            };
            regenerated.text += &format!("{new_row}\n");
        }
        // Otherwise a blank line after the marker would silently disable the check of a table.
        if table_lines <= HEADER_LINES {
            return Err(format!("expected a table directly below `{line}`"));
        }
    }
    Ok(regenerated)
}

fn measure_row(
    row: &str,
    keys: &[&str],
    runs: &mut Runs,
    regenerated: &mut Regenerated,
) -> Result<String, String> {
    let mut cells: Vec<String> =
        row.trim().trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect();
    let malformed = || format!("expected {} figures and a command, found `{row}`", keys.len());
    let first_figure = cells.len().checked_sub(keys.len() + 1).ok_or_else(malformed)?;
    let command = cells[cells.len() - 1].split('`').nth(1).ok_or_else(malformed)?.to_owned();
    for (cell, key) in cells[first_figure..].iter_mut().zip(keys) {
        let value = format_figure(runs.figure(&command, key)?);
        regenerated.compare(&command, key, cell, &value);
        *cell = value;
    }
    Ok(format!("| {} |", cells.join(" | ")))
}

/// The value with its unit, without the confidence interval.
fn format_figure(figure: &Figure) -> String {
    let value = figure.estimate.value;
    match figure.unit {
        Unit::Seconds if value.is_infinite() => "never".to_owned(),
        Unit::Seconds if value < 1.0 => format!("{:.0} ms", value * 1e3),
        Unit::Seconds => format!("{value:.1} s"),
        Unit::Share => format!("{} %", format_number(value * 100.0)),
        Unit::Number => format_number(value),
    }
}

/// Three significant digits without trailing zeros, and a space between groups of thousands.
fn format_number(number: f64) -> String {
    let mut text = significant(number);
    if text.contains('.') {
        let trimmed = text.trim_end_matches('0').trim_end_matches('.');
        // "0" must mean that nothing happened, not that it was rare.
        let is_rounded_to_zero = trimmed == "0" && number > 0.0;
        return if is_rounded_to_zero { "< 0.001" } else { trimmed }.to_owned();
    }
    for index in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(index, ' ');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(fast: &str, slow: &str) -> String {
        format!(
            "| not marked | 7 |\n\n\
             <!-- figures: false_deaths full_dissemination_missed -->\n\
             | nodes | false deaths | missed | command |\n\
             |---|---|---|---|\n\
             | 6 | {fast} | `crash --nodes 6 --seeds 1` |\n\
             | 7 | {slow} | `crash --nodes 7 --seeds 1` † |\n\nText.\n"
        )
    }

    #[test]
    fn only_measured_cells_change_and_slow_rows_only_on_demand() {
        let old = document("3 | ", "4 | 5 %");
        let mut runs = Runs::default();
        let fast = regenerate(&old, false, &mut runs).expect("a valid table");
        assert_eq!(fast.text, document("0 | 0 %", "4 | 5 %"));
        let all = regenerate(&old, true, &mut runs).expect("a valid table");
        assert_eq!(all.text, document("0 | 0 %", "0 | 0 %"));
    }

    #[test]
    fn a_table_that_cannot_be_checked_is_an_error() {
        let valid = document("0 | 0 %", "0 | 0 %");
        for (from, to, reason) in [
            ("-->\n", "-->\n\n", "expected a table directly below"),
            ("`", "", "expected 2 figures and a command"),
            ("false_deaths", "joy", "has no figure joy"),
            ("--nodes 6", "--nodes 6,7", "only one value for each option"),
        ] {
            let result = regenerate(&valid.replace(from, to), false, &mut Runs::default());
            let error = result.err().expect(reason);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let numbers = [0.0, 0.0001, 2.0, 62.98, 100.0, 1_000.0, 11_894_000.4];
        let expected = ["0", "< 0.001", "2", "63", "100", "1 000", "11 894 000"];
        assert_eq!(numbers.map(format_number), expected);
    }
}
