//! Regenerates the measured cells of Markdown tables. See
//! [`CheckResultsCommand`](crate::check_results::CheckResultsCommand) for the format.

use crate::check_results::{RegeneratedFile, ResultCache};
use crate::format_results::format_significant_digits;
use crate::metric_aggregation::{Metric, Unit};

const TABLE_MARKER: &str = "<!-- figures:";
const SLOW_ROW_MARKER: char = '†';
/// The number of lines in a table header: the column titles and the separator line.
const HEADER_LINES: usize = 2;

/// Reruns the command in each row of the marked tables and updates the row's cells. All other text
/// is copied unchanged.
pub(crate) fn remeasure_markdown_tables(
    old: &str,
    include_slow: bool,
    cache: &mut ResultCache,
) -> Result<RegeneratedFile, String> {
    let mut regenerated = RegeneratedFile::default();
    let mut lines = old.lines().peekable();
    while let Some(line) = lines.next() {
        regenerated.text += &format!("{line}\n");
        let Some(marker) = line.strip_prefix(TABLE_MARKER) else { continue };
        let keys: Vec<&str> = marker.trim_end_matches("-->").split_whitespace().collect();
        let mut table_lines = 0;
        while let Some(row) = lines.next_if(|line| line.starts_with('|')) {
            table_lines += 1;
            let is_skipped = !include_slow && row.contains(SLOW_ROW_MARKER);
            let new_row = if table_lines <= HEADER_LINES || is_skipped {
                row.to_owned()
            } else {
                remeasure_table_row(row, &keys, cache, &mut regenerated)?
            };
            regenerated.text += &format!("{new_row}\n");
        }
        // Without this error, a blank line after the marker would silently disable the check of a
        // table.
        if table_lines <= HEADER_LINES {
            return Err(format!("expected a table directly below `{line}`"));
        }
    }
    Ok(regenerated)
}

fn remeasure_table_row(
    row: &str,
    keys: &[&str],
    cache: &mut ResultCache,
    regenerated: &mut RegeneratedFile,
) -> Result<String, String> {
    let mut cells: Vec<String> =
        row.trim().trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect();
    let malformed = || format!("expected {} metrics and a command, found `{row}`", keys.len());
    let first_metric = cells.len().checked_sub(keys.len() + 1).ok_or_else(malformed)?;
    let command = cells[cells.len() - 1].split('`').nth(1).ok_or_else(malformed)?.to_owned();
    for (cell, key) in cells[first_metric..].iter_mut().zip(keys) {
        let value = format_metric(cache.get_or_measure(&command, key)?);
        regenerated.compare_metric(&command, key, cell, &value);
        *cell = value;
    }
    Ok(format!("| {} |", cells.join(" | ")))
}

/// Formats a metric's value with its unit, without the confidence interval.
fn format_metric(metric: &Metric) -> String {
    let value = metric.estimate.value;
    match metric.unit {
        Unit::Seconds if value.is_infinite() => "never".to_owned(),
        Unit::Seconds if value < 1.0 => format!("{:.0} ms", value * 1e3),
        Unit::Seconds => format!("{value:.1} s"),
        Unit::Proportion => format!("{}%", format_number(value * 100.0)),
        Unit::Number => format_number(value),
    }
}

/// Formats `number` with three significant digits, no trailing zeros, and a comma as the thousands
/// separator.
fn format_number(number: f64) -> String {
    let mut text = format_significant_digits(number);
    if text.contains('.') {
        let trimmed = text.trim_end_matches('0').trim_end_matches('.');
        // "0" must mean that the event never happened, so a rare event is not rounded down to zero.
        let is_rounded_to_zero = trimmed == "0" && number > 0.0;
        return if is_rounded_to_zero { "< 0.001" } else { trimmed }.to_owned();
    }
    for index in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(index, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SWIM_SIM;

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
        let old = document("3 | ", "4 | 5%");
        let mut cache = ResultCache::new(SWIM_SIM);
        let fast = remeasure_markdown_tables(&old, false, &mut cache).expect("a valid table");
        assert_eq!(fast.text, document("0 | 0%", "4 | 5%"));
        let all = remeasure_markdown_tables(&old, true, &mut cache).expect("a valid table");
        assert_eq!(all.text, document("0 | 0%", "0 | 0%"));
    }

    #[test]
    fn a_table_that_cannot_be_checked_is_an_error() {
        let valid = document("0 | 0%", "0 | 0%");
        for (from, to, reason) in [
            ("-->\n", "-->\n\n", "expected a table directly below"),
            ("`", "", "expected 2 metrics and a command"),
            ("false_deaths", "joy", "has no metric joy"),
            ("--nodes 6", "--nodes 6,7", "only one value for each option"),
        ] {
            let result = remeasure_markdown_tables(
                &valid.replace(from, to),
                false,
                &mut ResultCache::new(SWIM_SIM),
            );
            let error = result.err().expect(reason);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let numbers = [0.0, 0.0001, 2.0, 62.98, 100.0, 1_000.0, 11_894_000.4];
        let expected = ["0", "< 0.001", "2", "63", "100", "1,000", "11,894,000"];
        assert_eq!(numbers.map(format_number), expected);
    }
}
