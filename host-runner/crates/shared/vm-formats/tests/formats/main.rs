//! Tests of the readers and writers through the crate's public interface.

#![expect(clippy::unwrap_used, reason = "test helpers panic on setup failures")]

mod definitions;
mod export;
mod proposal;
mod support;
mod untrusted;
mod vma;
mod vma_edits;
