//! Metrics history: samples the host and its running guests every ten seconds into one round-robin file each.

mod archive;
mod counters;
mod recorder;
pub mod right_sizing;
mod sample;

pub use archive::{MetricsArchive, histories_dir};
pub use counters::{Counters, UsageCounters};
pub use recorder::run_recorder;
