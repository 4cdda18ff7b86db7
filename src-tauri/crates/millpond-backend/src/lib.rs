//! Backend of Millpond's console: connections to the hosts, the live view of the pool (cluster), and the commands
//! that the UI calls. It knows neither the window nor the web server that carries them.

#[cfg(not(feature = "typescript"))]
extern crate inert_derive as ts_rs;

pub mod app;
pub mod assets;
mod charts;
pub mod cli;
pub mod clock;
mod cluster;
pub mod commands;
pub mod contract;
mod cross_pool;
pub mod dial;
pub mod error;
pub mod error_chain;
pub mod history;
pub mod hosts;
pub mod instances;
mod metrics;
pub mod pool;
pub mod provisioning;
pub mod recovery;
mod server_url;
mod services;
pub mod sessions;
mod ssh;
mod ssh_config;
mod startup;
pub mod storage;
mod sync_loop;
mod user_path;
mod users;
mod vm_import;

pub use cluster::membership::connected_memberships;
pub use server_url::{record_server_url, server_url};
pub use ssh::default_login::{WEB_CONSOLE_LOGIN, local_time_zone};
pub use users::qr::encode as encode_qr;
