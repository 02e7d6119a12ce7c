//! Messages on devices: simulated in virtual time, and emulated in QEMU.

#[cfg(target_os = "linux")]
mod boards;
mod messages;

// The test harness of swim-embassy.
#[path = "../../../../swim-embassy/tests/host/clock.rs"]
mod clock;
#[cfg(target_os = "linux")]
#[path = "../../../../swim-embassy/tests/qemu/emulator/mod.rs"]
#[expect(dead_code, reason = "swim-embassy's tests use the rest")]
mod emulator;
#[path = "../../../../swim-embassy/tests/host/executor.rs"]
mod executor;
#[path = "../../../../swim-embassy/tests/host/hub.rs"]
#[expect(dead_code, reason = "swim-embassy's tests use the rest")]
mod hub;
#[path = "../../../../swim-embassy/tests/host/interface.rs"]
mod interface;
#[path = "../../../../swim-embassy/tests/host/reports.rs"]
mod reports;
#[path = "../../../../swim-embassy/tests/host/world.rs"]
#[expect(dead_code, reason = "swim-embassy's tests use the rest")]
mod world;
