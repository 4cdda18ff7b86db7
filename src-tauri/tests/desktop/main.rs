//! Integration tests for the desktop app's Rust backend. They run without a window, against mock agents.

#![expect(
    clippy::expect_used,
    clippy::panic,
    reason = "a panic fails the test and reports its location"
)]

mod backup_files;
mod batch;
mod commands;
mod firewall;
mod hardware;
mod harness;
mod history;
mod hosts;
mod http;
mod ingress;
mod inventory;
mod maintenance;
mod maintenance_mode;
mod membership;
mod metrics;
mod mock_agent;
mod mock_imports;
mod mock_pool_api;
mod names;
mod older_agents;
mod plans;
mod pool;
mod pools;
mod portal;
mod prometheus;
mod recovery;
mod release_fixtures;
mod retries;
mod session;
mod snapshot_schedule;
mod tasks;
mod tls;
#[cfg(feature = "typescript")]
mod typescript;
mod users;
mod vm_import;
