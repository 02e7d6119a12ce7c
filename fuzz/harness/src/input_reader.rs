//! A cursor that reads values from the fuzzer's input.

use swim_protocol::internals::mix;

/// The unread part of the fuzzer's input. Reads past the end return zeros.
#[derive(Clone, Copy, Debug)]
pub struct FuzzInput<'b>(&'b [u8]);

impl<'b> FuzzInput<'b> {
    /// Starts reading at the first byte.
    pub fn new(bytes: &'b [u8]) -> Self {
        Self(bytes)
    }

    /// Returns whether all bytes have been read.
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Reads one byte.
    pub fn read_u8(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    /// Reads two bytes as a little-endian number.
    pub fn read_u16(&mut self) -> u16 {
        u16::from_le_bytes([self.read_u8(), self.read_u8()])
    }

    /// Reads one byte as a boolean, which is `true` if the byte is odd.
    pub fn read_bool(&mut self) -> bool {
        self.read_u8() & 1 == 1
    }

    /// Reads a number below `bound`, which must be at most 256.
    pub fn read_below(&mut self, bound: usize) -> usize {
        usize::from(self.read_u8()) % bound.max(1)
    }

    /// Reads one byte and uses it to pick one of `choices`.
    pub fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.read_below(choices.len())]
    }

    /// Reads one byte and expands it to a `u64`: 0, `u64::MAX`, or a hash of the byte.
    pub fn read_u64_from_byte(&mut self) -> u64 {
        match self.read_u8() {
            0 => 0,
            u8::MAX => u64::MAX,
            byte => mix(byte.into()),
        }
    }

    /// Reads the next `len` bytes, or fewer if the input ends first.
    pub fn take(&mut self, len: usize) -> &'b [u8] {
        let (taken, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest;
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_past_the_end_return_zeros() {
        let mut bytes = FuzzInput::new(&[1, 2, 3]);
        assert_eq!((bytes.read_u8(), bytes.read_u16(), bytes.read_u16()), (1, 0x0302, 0));
        assert!(bytes.is_empty() && bytes.take(2).is_empty());
        assert_eq!(bytes.read_below(7), 0);
    }
}
