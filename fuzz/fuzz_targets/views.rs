//! Consistent views: any schedule of frames and disk results, and altered or arbitrary frames.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_sim::drive::views(bytes));
