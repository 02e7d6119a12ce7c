//! Fuzzes packet encryption with key changes, garbage input and tampered ciphertext.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swim_fuzz_harness::fuzz_encryption(bytes));
