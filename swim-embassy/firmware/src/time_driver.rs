//! A tickless embassy-time driver: a microsecond clock and a timer for the next wakeup. Without a
//! periodic tick, the CPU can sleep while it is idle.

use core::cell::RefCell;
use core::task::Waker;

use critical_section::Mutex;
use embassy_time_driver::{Driver, TICK_HZ};
use embassy_time_queue_utils::Queue;

use crate::board::{CLOCK_HZ, fpga_register, timer_register};

const COUNTER: usize = 0x18;
const PRESCALE: usize = 0x1c;

const CONTROL: usize = 0x0;
const VALUE: usize = 0x4;
const RELOAD: usize = 0x8;
const INTERRUPT_CLEAR: usize = 0xc;
const ENABLE_AND_INTERRUPT: u32 = 1 | 1 << 3;

const CYCLES_PER_TICK: u32 = CLOCK_HZ / TICK_HZ as u32;
/// Maximum time between two reads of the clock. It must be shorter than both the counter's
/// wraparound period (71 minutes) and the timer's maximum delay (171 s).
const MAX_SLEEP: u64 = 60 * TICK_HZ;

embassy_time_driver::time_driver_impl!(static DRIVER: TimeDriver = TimeDriver::new());

/// Starts the clock.
pub fn start() {
    fpga_register(PRESCALE).write(CYCLES_PER_TICK - 1);
    on_interrupt();
}

pub fn on_interrupt() {
    timer_register(INTERRUPT_CLEAR).write(1);
    DRIVER.with_state(TimerState::wake_expired_and_rearm);
}

struct TimeDriver {
    state: Mutex<RefCell<TimerState>>,
}

impl TimeDriver {
    const fn new() -> Self {
        let clock = ExtendedCounter { wraps: 0, last: 0 };
        Self { state: Mutex::new(RefCell::new(TimerState { clock, queue: Queue::new() })) }
    }

    fn with_state<R>(&self, f: impl FnOnce(&mut TimerState) -> R) -> R {
        critical_section::with(|token| f(&mut self.state.borrow_ref_mut(token)))
    }
}

impl Driver for TimeDriver {
    fn now(&self) -> u64 {
        self.with_state(|state| state.clock.now())
    }

    fn schedule_wake(&self, at: u64, waker: &Waker) {
        self.with_state(|state| {
            if state.queue.schedule_wake(at, waker) {
                state.wake_expired_and_rearm();
            }
        });
    }
}

struct TimerState {
    clock: ExtendedCounter,
    queue: Queue,
}

impl TimerState {
    /// Wakes all tasks whose timers have expired, and arms the hardware timer for the next
    /// deadline.
    fn wake_expired_and_rearm(&mut self) {
        let now = self.clock.now();
        let next = self.queue.next_expiration(now);
        let sleep = next.saturating_sub(now).clamp(1, MAX_SLEEP);
        let cycles = sleep as u32 * CYCLES_PER_TICK;
        timer_register(CONTROL).write(0);
        timer_register(VALUE).write(cycles);
        // Give the timer a nonzero reload value, because QEMU prints a warning for 0. The timer
        // therefore repeats until it is reprogrammed.
        timer_register(RELOAD).write(cycles);
        timer_register(CONTROL).write(ENABLE_AND_INTERRUPT);
    }
}

/// Extends the 32-bit hardware counter to 64 bits by counting wraparounds.
struct ExtendedCounter {
    wraps: u32,
    last: u32,
}

impl ExtendedCounter {
    fn now(&mut self) -> u64 {
        let count = fpga_register(COUNTER).read();
        if count < self.last {
            self.wraps += 1;
        }
        self.last = count;
        u64::from(self.wraps) << 32 | u64::from(count)
    }
}
