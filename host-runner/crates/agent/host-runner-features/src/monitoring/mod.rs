//! Host health checks, incidents, changes to backups and to defaults, the history of hosts and instances, and the
//! Prometheus exporter.

pub mod backup_changes;
mod duplicate_names;
pub mod health;
pub mod history;
pub mod incidents;
pub mod metrics;
pub mod overruled_changes;
pub mod prometheus;
pub mod upgrade_notice;
