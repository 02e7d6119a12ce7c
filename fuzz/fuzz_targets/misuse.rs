//! Fuzzes a single node with floods, preloaded members and a driver that breaks its contract.
#![no_main]

libfuzzer_sys::fuzz_target!(|case: swim_fuzz_harness::node::MisuseCase| {
    if let Err(failure) = case.0.check() {
        panic!("{failure}");
    }
});
