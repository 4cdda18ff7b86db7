#![no_main]

// Use the VMM's panic hook, which tolerates library panics on corrupt images. libFuzzer's own hook would
// abort on them.
libfuzzer_sys::fuzz_target!(init: microvm::panics::install_abort_hook(), |data: &[u8]| {
    microvm::fuzzing::run("block_qcow2", data);
});
