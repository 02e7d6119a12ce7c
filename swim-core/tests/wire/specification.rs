//! Reads `WIRE.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Mutex;

const SPECIFICATION: &str = include_str!("../../WIRE.md");

/// The rows of the tables in one section whose first cell is code, as text.
pub fn table_rows(heading: &str) -> Vec<Vec<&'static str>> {
    rows_of(text_of(heading))
}

/// Returns the table rows in `text` whose first cell is code.
pub fn rows_of(text: &str) -> Vec<Vec<&str>> {
    text.lines()
        .filter_map(|line| line.strip_prefix("| `"))
        .map(|row| {
            row.trim_end_matches('|').split('|').map(|cell| cell.trim().trim_matches('`')).collect()
        })
        .collect()
}

/// The text of one section.
pub fn text_of(heading: &str) -> &'static str {
    let (_, section) = SPECIFICATION.split_once(&format!("\n{heading}\n")).expect(heading);
    section.split_once("\n#").map_or(section, |(section, _)| section)
}

/// The frame kinds with a name.
pub fn assigned_kinds() -> BTreeSet<u8> {
    let rows = text_of("### Kinds").lines().map(|line| line.split('|').map(str::trim));
    let named = rows.filter_map(|mut cells| {
        let kind = cells.nth(1)?.parse().ok()?;
        cells.next().filter(|name| !name.is_empty()).map(|_| kind)
    });
    named.collect()
}

/// The vectors of one section, by name.
pub fn vectors(heading: &str) -> BTreeMap<&'static str, Vec<u8>> {
    let rows = table_rows(heading);
    let count = rows.len();
    let vectors: BTreeMap<_, _> = rows.iter().map(|row| (row[0], bytes_of_hex(row[1]))).collect();
    assert_eq!(vectors.len(), count, "a name of {heading} is used twice");
    vectors
}

/// Replaces the bytes in the row of `WIRE.md` that begins with `cells`.
pub fn write_vector(cells: &str, bytes: &[u8]) {
    // Tests run in parallel.
    static FILE: Mutex<()> = Mutex::new(());
    let _guard = FILE.lock();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../WIRE.md");
    let text = std::fs::read_to_string(path).expect("the specification");
    let head = format!("\n| {cells} | `");
    let (before, rest) = text.split_once(&head).expect("a row for the vector");
    let (_, after) = rest.split_once('`').expect("a closed cell");
    let text = [before, &head, &hex(bytes), "`", after].concat();
    std::fs::write(path, text).expect("the specification can be written");
}

pub fn bytes_of_hex(hex: &str) -> Vec<u8> {
    hex.split(' ').map(|byte| u8::from_str_radix(byte, 16).expect("two hex digits")).collect()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        let space = if hex.is_empty() { "" } else { " " };
        write!(hex, "{space}{byte:02x}").expect("a string takes everything");
        hex
    })
}
