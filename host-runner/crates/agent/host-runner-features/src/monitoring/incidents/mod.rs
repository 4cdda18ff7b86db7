//! Incidents: tells the failure of a host as one record, from its detection until the pool is protected again.
//!
//! ```text
//! STATE/incidents.json    the pool's last 100 incidents
//! ```
//!
//! The HA leader derives the record from the cluster store and the hosts' snapshots, and HA never depends on it.
//! All hosts copy the records from each other, so any of them can continue one.

mod log;
mod recorder;
mod rules;
#[cfg(test)]
mod tests;

pub use self::log::IncidentLog;
pub use self::recorder::IncidentRecorder;
