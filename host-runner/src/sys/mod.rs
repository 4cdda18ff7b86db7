//! Operating system helpers: files, locks, users, helper processes and paths. Nothing here knows about instances.

pub mod blocking;
pub mod clock;
pub(crate) mod daemon;
pub mod fs;
pub(crate) mod http_server;
pub mod io_counters;
pub mod lockfile;
pub(crate) mod log_buffer;
pub(crate) mod packages;
pub(crate) mod partition_table;
pub mod paths;
pub mod periodic;
pub(crate) mod power;
pub mod process_stat;
pub mod runtime_dir;
pub mod sparse;
pub mod state_file;
pub(crate) mod steady_clock;
pub(crate) mod subprocess;
pub mod users;
pub mod which;
