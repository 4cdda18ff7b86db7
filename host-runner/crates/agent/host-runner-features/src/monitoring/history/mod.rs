//! The history of instances: their metrics, events and finished tasks, which follow them from host to host.
//!
//! ```text
//! STATE/history/ID/metrics-1*.bin    the metrics archive
//!                  demand-1*.bin     the evidence for right-sizing
//!                  journal.json      the events, and the tasks that other hosts ran
//! ```
//!
//! The owner of an instance sends the history to the host of its replica and to the destination of its migration,
//! and a former owner sends it to the present one. Copies merge in any order. The history lies outside the
//! instance's directory so that it can still be sent after the handover, which therefore never waits for it.

mod journal;
mod keeper;
mod store;
#[cfg(test)]
mod tests;

pub use self::keeper::HistoryKeeper;
