//! The pool's backup: its settings, which each host stores beside its repository, encrypted with the recovery key.
//!
//! Every state file declares a [`BackupClass`](crate::sys::state_file::BackupClass). A saved file names its
//! [part](api::PoolBackupPart), and [`parts`] does not compile until it saves and restores that part.

mod file;
mod host_settings;
mod parts;
mod recovered;
mod schedule;
mod sealed;
mod writer;

use std::sync::Arc;

use host_runner_cluster::notifications::Notifier;

pub use self::file::PoolCopy;
pub use self::recovered::{RecoveredPool, RecoveredSettings, Relocation};
pub use self::writer::PoolWriter;
use crate::cluster::service_registry::ServiceRegistry;
use crate::cluster::view::PoolView;

/// The components that only the backup and the restore of the whole pool need.
#[derive(Debug)]
pub struct PoolComponents {
    pub services: Arc<ServiceRegistry>,
    pub notifier: Arc<Notifier>,
    pub view: Arc<PoolView>,
}
