//! Texts for the caller, written as `snprintf` does: cut if they do not fit, with a final 0.

use core::fmt::{self, Display, Write};

/// Writes `text`, and returns its whole length. Needs no code of `core::fmt`, unlike [`format`].
pub fn copy(buffer: &mut [u8], text: &str) -> usize {
    let mut writer = Writer { buffer, len: 0 };
    writer.append(text);
    writer.finish()
}

/// Writes `value`, and returns the whole length of its text.
pub fn format(buffer: &mut [u8], value: impl Display) -> usize {
    let mut writer = Writer { buffer, len: 0 };
    // The writer never fails.
    let _ = write!(writer, "{value}");
    writer.finish()
}

struct Writer<'a> {
    buffer: &'a mut [u8],
    /// Also counts what did not fit.
    len: usize,
}

impl Writer<'_> {
    fn append(&mut self, text: &str) {
        let rest = self.buffer.get_mut(self.len..).unwrap_or_default();
        for (to, byte) in rest.iter_mut().zip(text.bytes()) {
            *to = byte;
        }
        self.len = self.len.saturating_add(text.len());
    }

    fn finish(self) -> usize {
        let end = self.len.min(self.buffer.len().saturating_sub(1));
        if let Some(end) = self.buffer.get_mut(end) {
            *end = 0;
        }
        self.len
    }
}

impl Write for Writer<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.append(text);
        Ok(())
    }
}
