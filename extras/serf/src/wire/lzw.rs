//! LZW as memberlist writes it: least significant bit first, codes of 9 to 12 bits.
//!
//! The string of a code is the output of an earlier code and one byte more. So the table has only
//! the positions at which the output of each code begins, and needs no copies of strings.

use super::msgpack::ReadError;

const CLEAR: usize = 256;
const END: usize = 257;
/// The first code that stands for a string.
const STRINGS: usize = 258;
const WIDTH_MIN: u32 = 9;
const WIDTH_MAX: u32 = 12;

/// Positions that a table needs for any input.
pub(crate) const TABLE_LEN: usize = (1 << WIDTH_MAX) - STRINGS + 1;

/// Decompresses, and returns the output. `starts` gets the position at which the output of each
/// code begins.
///
/// # Errors
///
/// The input is invalid, or one of the buffers is too short.
pub(crate) fn decompress<'a>(
    input: &[u8],
    starts: &mut [u32],
    output: &'a mut [u8],
) -> Result<&'a [u8], ReadError> {
    let mut codes = Codes { input, bits: 0, bits_len: 0, width: WIDTH_MIN };
    // `count` is the number of codes since the last `CLEAR`.
    let (mut len, mut count) = (0usize, 0usize);
    loop {
        let (code, start) = (codes.next()?, len);
        match code {
            CLEAR => {
                (codes.width, count) = (WIDTH_MIN, 0);
                continue;
            }
            END => return output.get(..len).ok_or(ReadError::Invalid),
            0..CLEAR => {
                *output.get_mut(start).ok_or(ReadError::Invalid)? = code as u8;
                len = start.saturating_add(1);
            }
            _ => {
                let known = starts.get(..count).unwrap_or_default();
                let index = code.saturating_sub(STRINGS);
                let from = *known.get(index).ok_or(ReadError::Invalid)? as usize;
                let next = known.get(index.saturating_add(1)).map_or(start, |next| *next as usize);
                len = start.saturating_add(next.saturating_sub(from)).saturating_add(1);
                // Byte by byte, because a string can contain its own beginning.
                for (from, to) in (from..).zip(start..len) {
                    let byte = *output.get(from).ok_or(ReadError::Invalid)?;
                    *output.get_mut(to).ok_or(ReadError::Invalid)? = byte;
                }
            }
        }
        // A full table stays as it is.
        if count < TABLE_LEN {
            *starts.get_mut(count).ok_or(ReadError::Invalid)? = start as u32;
            count = count.saturating_add(1);
            let is_full = count.saturating_add(END) >= 1 << codes.width;
            codes.width = codes.width.saturating_add(is_full.into()).min(WIDTH_MAX);
        }
    }
}

/// The codes that are not read yet.
struct Codes<'a> {
    input: &'a [u8],
    bits: u32,
    bits_len: u32,
    width: u32,
}

impl Codes<'_> {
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
