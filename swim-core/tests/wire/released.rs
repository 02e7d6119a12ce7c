//! The packets of released versions, which all later ones must read.

use std::fs;
use std::net::SocketAddr;

use super::packet_builder::reencoded;
use super::specification::{bytes_of_hex, section_of};

/// `released` has the `vectors.json` of each release.
#[test]
fn packets_of_all_releases_are_read() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/wire/released");
    let mut vectors = 0;
    for entry in fs::read_dir(directory).expect("the vectors of releases") {
        let path = entry.expect("an entry").path();
        let text = fs::read_to_string(&path).expect("vectors");
        for row in section_of(&text, "packets") {
            let bytes = bytes_of_hex(row["bytes"]);
            let is_radio = row["name"].starts_with("radio");
            let read = if is_radio { reencoded::<u16> } else { reencoded::<SocketAddr> };
            assert!(read(&bytes).is_ok(), "{}: {} is refused", path.display(), row["name"]);
            vectors += 1;
        }
    }
    assert!(vectors > 20, "{vectors}");
}
