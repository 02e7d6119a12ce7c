//! Writes strings to C buffers like `snprintf`: NUL-terminated, and truncated if they do not fit.

use core::fmt::{self, Display, Write};

/// Copies `text` into `buffer` and returns its untruncated length. Unlike [`format_to_buffer`],
/// this function does not pull in `core::fmt`.
pub fn copy_to_buffer(buffer: &mut [u8], text: &str) -> usize {
    let mut writer = TruncatingWriter { buffer, len: 0 };
    writer.append(text);
    writer.nul_terminate()
}

/// Formats `value` into `buffer` and returns the untruncated length.
pub fn format_to_buffer(buffer: &mut [u8], value: impl Display) -> usize {
    let mut writer = TruncatingWriter { buffer, len: 0 };
    // The writer never fails.
    let _ = write!(writer, "{value}");
    writer.nul_terminate()
}

struct TruncatingWriter<'a> {
    buffer: &'a mut [u8],
    /// The total number of bytes appended, including those that did not fit.
    len: usize,
}

impl TruncatingWriter<'_> {
    fn append(&mut self, text: &str) {
        let rest = self.buffer.get_mut(self.len..).unwrap_or_default();
        for (to, byte) in rest.iter_mut().zip(text.bytes()) {
            *to = byte;
        }
        self.len = self.len.saturating_add(text.len());
    }

    fn nul_terminate(self) -> usize {
        let end = self.len.min(self.buffer.len().saturating_sub(1));
        if let Some(end) = self.buffer.get_mut(end) {
            *end = 0;
        }
        self.len
    }
}

impl Write for TruncatingWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.append(text);
        Ok(())
    }
}
