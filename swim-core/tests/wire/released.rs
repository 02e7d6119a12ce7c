//! The packets of released versions, which all later ones must read.

use std::fs;
use std::net::SocketAddr;

use super::draft::reencoded;
use super::specification::{bytes_of_hex, rows_of};

/// `released` has a file for each release, with the vectors of its `WIRE.md`.
#[test]
fn packets_of_all_releases_are_read() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/wire/released");
    let mut vectors = 0;
    for entry in fs::read_dir(directory).expect("the vectors of releases") {
        let path = entry.expect("an entry").path();
        let text = fs::read_to_string(&path).expect("vectors");
        for row in rows_of(&text) {
            let bytes = bytes_of_hex(row[1]);
            let is_radio = row[0].starts_with("radio");
            let read = if is_radio { reencoded::<u16> } else { reencoded::<SocketAddr> };
            assert!(read(&bytes).is_ok(), "{}: {} is refused", path.display(), row[0]);
            vectors += 1;
        }
    }
    assert!(vectors > 20, "{vectors}");
}
