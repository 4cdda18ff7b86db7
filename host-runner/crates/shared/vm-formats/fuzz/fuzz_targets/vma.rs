#![no_main]

#[path = "../../tests/formats/vma_edits.rs"]
mod vma_edits;

libfuzzer_sys::fuzz_target!(|edits: &[u8]| vma_edits::check(edits));
