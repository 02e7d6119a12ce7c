//! The file of a member for the values of the cluster.
//!
//! It consists of the line `swim-values 1`, the bytes of [`swim_state::Values::save`], and the
//! CRC-32 of both as 4 bytes (little endian). An incompatible format has another first line.
//!
//! The file is replaced atomically.

use std::io::{self, Read};
use std::path::Path;

use super::private_file;
use super::saved::{UNKNOWN_FORMAT, WRONG_CHECKSUM};

/// The first line, with the version of the format.
const FORMAT: &[u8] = b"swim-values 1\n";
/// A longer file is no file of values: a member holds at most 3 MiB.
const LEN_MAX: u64 = 4 << 20;

/// The saved bytes, or why the file cannot be used. `None` without a file. Blocks.
///
/// # Errors
///
/// The file cannot be opened: a wrong path, or no permission.
pub(crate) fn read(path: &Path) -> io::Result<Option<Result<Vec<u8>, String>>> {
    let file = match private_file::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Ok(Some(Err(error.to_string())));
        }
        opened => opened?,
    };
    let mut bytes = Vec::new();
    Ok(Some(match file.take(LEN_MAX).read_to_end(&mut bytes) {
        Ok(_) => decode(&bytes).map(<[u8]>::to_vec).map_err(str::to_owned),
        Err(error) => Err(format!("cannot be read: {error}")),
    }))
}

pub(crate) fn encode(saved: &[u8]) -> Vec<u8> {
    let mut bytes = [FORMAT, saved].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let (checked, checksum) = bytes.split_last_chunk().ok_or(UNKNOWN_FORMAT)?;
    let saved = checked.strip_prefix(FORMAT).ok_or(UNKNOWN_FORMAT)?;
    if u32::from_le_bytes(*checksum) != crc32fast::hash(checked) {
        return Err(WRONG_CHECKSUM);
    }
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_and_every_flipped_bit_is_noticed() {
        let bytes = encode(b"any bytes");
        assert_eq!(decode(&bytes), Ok(&b"any bytes"[..]));
        for len in 0..bytes.len() {
            assert!(decode(&bytes[..len]).is_err(), "cut to {len}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped).is_err(), "bit {bit}");
        }
        assert!(decode(&[bytes.clone(), bytes].concat()).is_err(), "written twice");
    }
}
