//! Arm semihosting calls, which are served by a debugger or by QEMU.

use cortex_m_semihosting::{nr, syscall1};

/// Maximum length of the command line in bytes. A longer command line is ignored.
pub const MAX_COMMAND_LINE_LEN: usize = 384;
const EXIT_EXTENDED: usize = 0x20;
/// The `ADP_Stopped_ApplicationExit` reason code, which is followed by the exit code.
const APPLICATION_EXIT: usize = 0x2_0026;

/// Returns the command line without the program name, or an empty string if there is none.
pub fn command_line(buffer: &'static mut [u8; MAX_COMMAND_LINE_LEN]) -> &'static str {
    let mut block = [buffer.as_mut_ptr() as usize, buffer.len()];
    // SAFETY: the parameter block holds a buffer and its length, and both outlive the call.
    let failed = unsafe { syscall1(nr::GET_CMDLINE, &raw mut block as usize) } != 0;
    let line = buffer.get(..block[1]).filter(|_| !failed).unwrap_or_default();
    let line = core::str::from_utf8(line).unwrap_or_default().trim_end_matches('\0');
    line.split_once(' ').map_or("", |(_program, arguments)| arguments)
}

/// Returns the host's Unix time in seconds.
pub fn unix_time() -> u32 {
    // SAFETY: this call has no arguments.
    unsafe { syscall1(nr::TIME, 0) as u32 }
}

/// Terminates the firmware and the QEMU process with exit code `code`. Without a debugger attached,
/// the CPU faults and halts.
pub fn exit(code: u8) -> ! {
    let block = [APPLICATION_EXIT, code.into()];
    loop {
        // SAFETY: the parameter block holds the reason code and the exit code.
        unsafe { syscall1(EXIT_EXTENDED, &raw const block as usize) };
    }
}
