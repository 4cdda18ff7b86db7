//! Backend of Millpond's console: connections to the hosts, the live view of the pool (cluster), and the commands
//! that the UI calls. It knows neither the window nor the web server that carries them.

pub mod app;
pub mod assets;
mod batches;
pub mod cli;
pub mod clock;
mod cluster;
pub mod commands;
pub mod contract;
pub mod error;
pub mod history;
pub mod hosts;
pub mod instances;
mod metrics;
pub mod pool;
pub mod pools;
pub mod recovery;
mod server_url;
mod services;
mod ssh;
pub mod storage;
mod user_path;
mod users;
mod vm_import;

pub use cluster::membership::connected_memberships;
pub use server_url::{record_server_url, server_url};
pub use ssh::default_login::{WEB_CONSOLE_LOGIN, local_time_zone};
pub use users::qr::encode as encode_qr;
