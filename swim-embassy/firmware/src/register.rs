//! Volatile access to memory-mapped peripheral registers.

/// A 32-bit memory-mapped register.
#[derive(Clone, Copy)]
pub struct Register(usize);

impl Register {
    /// Creates a handle to the register at `address`.
    ///
    /// # Safety
    ///
    /// `address` must point to a 32-bit peripheral register. Reading or writing that register must
    /// not affect the program's memory.
    pub const unsafe fn new(address: usize) -> Self {
        Self(address)
    }

    pub fn read(self) -> u32 {
        // SAFETY: the caller of `new` guarantees that the address is a valid register.
        unsafe { (self.0 as *const u32).read_volatile() }
    }

    pub fn write(self, value: u32) {
        // SAFETY: the caller of `new` guarantees that the address is a valid register.
        unsafe { (self.0 as *mut u32).write_volatile(value) }
    }
}
