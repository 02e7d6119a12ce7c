//! A decoder for the LZW variant that memberlist uses: least significant bit first, with codes of 9
//! to 12 bits.
//!
//! Each dictionary entry is the output of an earlier code plus one more byte. The table therefore
//! only stores the offset at which each code's output starts, rather than copies of the strings.

use super::msgpack::ReadError;

const CLEAR: usize = 256;
const END: usize = 257;
/// The first code that refers to a dictionary entry.
const FIRST_DICTIONARY_CODE: usize = 258;
const MIN_WIDTH: u32 = 9;
const MAX_WIDTH: u32 = 12;

/// The number of entries that the LZW decoding table needs to handle any input.
pub(crate) const TABLE_LEN: usize = (1 << MAX_WIDTH) - FIRST_DICTIONARY_CODE + 1;

/// Decompresses `input` into `output`, and returns the decompressed bytes. `starts` is scratch
/// space for the offset at which each code's output starts.
///
/// # Errors
///
/// Returns [`ReadError::Invalid`] if the input is invalid or either buffer is too short.
pub(crate) fn decompress<'a>(
    input: &[u8],
    starts: &mut [u32],
    output: &'a mut [u8],
) -> Result<&'a [u8], ReadError> {
    let mut codes = CodeReader { input, bits: 0, bits_len: 0, width: MIN_WIDTH };
    // `count` is the number of codes since the last `CLEAR`.
    let (mut len, mut count) = (0usize, 0usize);
    loop {
        let (code, start) = (codes.next()?, len);
        match code {
            CLEAR => {
                (codes.width, count) = (MIN_WIDTH, 0);
                continue;
            }
            END => return output.get(..len).ok_or(ReadError::Invalid),
            0..CLEAR => {
                *output.get_mut(start).ok_or(ReadError::Invalid)? = code as u8;
                len = start.saturating_add(1);
            }
            _ => {
                let known = starts.get(..count).unwrap_or_default();
                let index = code.saturating_sub(FIRST_DICTIONARY_CODE);
                let from = *known.get(index).ok_or(ReadError::Invalid)? as usize;
                let next = known.get(index.saturating_add(1)).map_or(start, |next| *next as usize);
                len = start.saturating_add(next.saturating_sub(from)).saturating_add(1);
                // Copy byte by byte, because the source and destination ranges can overlap.
                for (from, to) in (from..).zip(start..len) {
                    let byte = *output.get(from).ok_or(ReadError::Invalid)?;
                    *output.get_mut(to).ok_or(ReadError::Invalid)? = byte;
                }
            }
        }
        // Once the table is full, no more entries are added.
        if count < TABLE_LEN {
            *starts.get_mut(count).ok_or(ReadError::Invalid)? = start as u32;
            count = count.saturating_add(1);
            let is_full = count.saturating_add(END) >= 1 << codes.width;
            codes.width = codes.width.saturating_add(is_full.into()).min(MAX_WIDTH);
        }
    }
}

/// Reads variable-width codes from the compressed input.
struct CodeReader<'a> {
    input: &'a [u8],
    bits: u32,
    bits_len: u32,
    width: u32,
}

impl CodeReader<'_> {
    fn next(&mut self) -> Result<usize, ReadError> {
        while self.bits_len < self.width {
            let (byte, rest) = self.input.split_first().ok_or(ReadError::Invalid)?;
            self.bits |= u32::from(*byte) << self.bits_len;
            self.bits_len = self.bits_len.saturating_add(8);
            self.input = rest;
        }
        let code = self.bits & (1u32 << self.width).saturating_sub(1);
        self.bits >>= self.width;
        self.bits_len = self.bits_len.saturating_sub(self.width);
        Ok(code as usize)
    }
}
