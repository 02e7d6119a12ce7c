//! Messages on devices: simulated in virtual time, and emulated in QEMU.

#[cfg(target_os = "linux")]
mod boards;
mod messages;

// The test harness of swim-embassy.
#[path = "../../../../swim-embassy/tests/hermetic/clock.rs"]
mod clock;
#[cfg(target_os = "linux")]
#[path = "../../../../swim-embassy/tests/boards/emulator/mod.rs"]
#[expect(dead_code, reason = "swim-embassy's tests use the rest")]
mod emulator;
#[path = "../../../../swim-embassy/tests/hermetic/executor.rs"]
mod executor;
#[path = "../../../../swim-embassy/tests/hermetic/hub.rs"]
#[expect(dead_code, reason = "swim-embassy's tests use the rest")]
mod hub;
#[path = "../../../../swim-embassy/tests/hermetic/interface.rs"]
mod interface;
#[path = "../../../../swim-embassy/tests/hermetic/random.rs"]
mod random;
#[path = "../../../../swim-embassy/tests/hermetic/reports.rs"]
mod reports;
#[path = "../../../../swim-embassy/tests/hermetic/world.rs"]
#[expect(dead_code, reason = "swim-embassy's tests use the rest")]
mod world;
