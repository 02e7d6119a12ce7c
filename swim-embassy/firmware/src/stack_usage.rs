//! Measures peak stack usage by stack painting. `cortex-m-rt` fills the stack with a pattern at
//! boot, so any word that no longer holds the pattern has been used. Tasks and interrupts share one
//! stack.

use core::sync::atomic::{AtomicUsize, Ordering};

use cortex_m::register::msp;
use cortex_m_rt::STACK_PAINT_VALUE;

/// The number of words below the stack pointer that are not repainted, because the painting code
/// itself uses them.
const MARGIN_WORDS: usize = 64;

/// Peak stack usage during startup.
static STARTUP_PEAK: AtomicUsize = AtomicUsize::new(0);

unsafe extern "C" {
    static _stack_start: u32;
    static _stack_end: u32;
}

/// Stack usage in bytes.
pub struct StackUsage {
    /// The total size of the stack.
    pub size: usize,
    /// Peak usage before [`record_startup_peak`] was called.
    pub starting: usize,
    /// Peak usage after startup.
    pub running: usize,
}

/// Records the peak stack usage during startup, and repaints the unused part of the stack.
pub fn record_startup_peak() {
    STARTUP_PEAK.store(peak_usage(), Ordering::Relaxed);
    critical_section::with(|_| {
        let end = lowest_address();
        let free = (msp::read() as usize).saturating_sub(end as usize) / size_of::<u32>();
        for at in 0..free.saturating_sub(MARGIN_WORDS) {
            // SAFETY: the stack below the stack pointer is unused, and interrupts are disabled.
            unsafe { end.add(at).write_volatile(STACK_PAINT_VALUE) };
        }
    });
}

/// Returns the current stack usage. This is slow, because it scans the stack from its lowest
/// address up to the first used word.
pub fn usage() -> StackUsage {
    StackUsage {
        size: size(),
        starting: STARTUP_PEAK.load(Ordering::Relaxed),
        running: peak_usage(),
    }
}

fn peak_usage() -> usize {
    // SAFETY: the address lies within the stack. If the word is written concurrently, either value
    // is acceptable.
    let is_unused =
        |at: &usize| unsafe { lowest_address().add(*at).read_volatile() } == STACK_PAINT_VALUE;
    let words = size() / size_of::<u32>();
    size() - (0..words).take_while(is_unused).count() * size_of::<u32>()
}

fn size() -> usize {
    (&raw const _stack_start).addr() - lowest_address().addr()
}

/// Returns the lowest address of the stack, which grows downward.
fn lowest_address() -> *mut u32 {
    (&raw const _stack_end).cast_mut()
}
