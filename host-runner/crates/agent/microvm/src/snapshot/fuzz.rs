//! Fuzz target for the snapshot state file.

use super::state_file::{self, StateFileContents, StateFileError};
use super::{PageRun, VmState, pages};

/// Memory size of the simulated destination VM, in MiB.
const MEMORY_MIB: u32 = 64;

/// Parses `data` as a state file, and again as a body behind a valid header, because a fuzzer would not find
/// a correct checksum.
///
/// # Panics
///
/// Panics if an accepted page list is larger than guest memory.
pub fn fuzz(data: &[u8]) {
    parse_and_check(data);
    parse_and_check(&[state_file::header(data).as_slice(), data].concat());
}

fn parse_and_check(mut bytes: &[u8]) {
    // Reading from a slice cannot fail.
    let Ok(StateFileContents { state, .. }) = state_file::parse(&mut bytes, |_| StateFileError::Truncated)
    else {
        return;
    };
    let VmState {
        shape, runs, zeroes, ..
    } = state;
    let _description = shape.to_string();
    for runs in [runs, zeroes] {
        if pages::runs_are_valid(MEMORY_MIB, &runs) {
            let bytes: u64 = runs.iter().map(PageRun::bytes).sum();
            assert!(bytes <= u64::from(MEMORY_MIB) << 20);
        }
    }
}
