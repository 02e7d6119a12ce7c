//! Reads the tables of `WIRE.md`, and the test vectors.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Mutex;

const SPECIFICATION: &str = include_str!("../../WIRE.md");
const VECTORS: &str = include_str!("vectors.json");

/// The fields of one test vector.
pub type Vector<'a> = BTreeMap<&'a str, &'a str>;

/// The rows of the tables in one section whose first cell is code, as text.
pub fn table_rows(heading: &str) -> Vec<Vec<&'static str>> {
    text_of(heading)
        .lines()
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

/// The frame kinds that have a heading, such as "Ping (1)".
pub fn assigned_kinds() -> BTreeSet<u8> {
    let headings = SPECIFICATION.lines().filter(|line| line.starts_with("### "));
    let parts = headings.flat_map(|heading| heading.split(['(', ')']));
    parts.filter_map(|part| part.parse().ok()).collect()
}

/// Returns one section of `vectors.json`.
pub fn section(name: &str) -> Vec<Vector<'static>> {
    section_of(VECTORS, name)
}

pub fn section_of<'a>(json: &'a str, name: &str) -> Vec<Vector<'a>> {
    let mut sections: BTreeMap<&str, _> = serde_json::from_str(json).expect("lists of vectors");
    sections.remove(name).expect(name)
}

/// Returns the bytes of the vectors in one section, by name.
pub fn vectors(name: &str) -> BTreeMap<&'static str, Vec<u8>> {
    let rows = section(name);
    let vectors: BTreeMap<_, _> =
        rows.iter().map(|row| (row["name"], bytes_of_hex(row["bytes"]))).collect();
    assert_eq!(vectors.len(), rows.len(), "a name in {name} is used twice");
    vectors
}

/// Replaces the bytes of a vector in `vectors.json`, and keeps the file's layout.
pub fn write_vector(name: &str, bytes: &[u8]) {
    // Tests run in parallel.
    static FILE: Mutex<()> = Mutex::new(());
    let _guard = FILE.lock();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/wire/vectors.json");
    let mut text = std::fs::read_to_string(path).expect("the vectors");
    let vector = text.find(&format!(r#""name": "{name}""#)).expect(name);
    let (_, value) = text[vector..].split_once(r#""bytes": ""#).expect("a field for the bytes");
    let start = text.len() - value.len();
    let end = start + value.find('"').expect("a closed string");
    text.replace_range(start..end, &hex(bytes));
    std::fs::write(path, text).expect("the vectors can be written");
}

pub fn bytes_of_hex(hex: &str) -> Vec<u8> {
    hex.split_whitespace()
        .map(|byte| u8::from_str_radix(byte, 16).expect("two hex digits"))
        .collect()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        let space = if hex.is_empty() { "" } else { " " };
        write!(hex, "{space}{byte:02x}").expect("a string takes everything");
        hex
    })
}
