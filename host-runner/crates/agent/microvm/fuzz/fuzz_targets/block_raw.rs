#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| microvm::fuzzing::run("block_raw", data));
