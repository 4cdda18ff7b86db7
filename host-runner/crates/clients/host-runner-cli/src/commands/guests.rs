//! `guests stop`: shuts guests down at host shutdown when the agent is not running.

use std::process::ExitCode;

use api::HardwareVirtualization;

use super::CommandError;
use crate::args::{CommonArgs, ShutdownArgs};
use crate::compute::shutdown::shut_down_guests;
use crate::hypervisor::Hypervisors;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceDb;
use crate::sys::fs::FileError;
use crate::sys::lockfile::{self, LockError};

/// Errors that prevent `guests stop` from shutting down any guest.
#[derive(Debug, thiserror::Error)]
pub enum GuestsError {
    #[error(
        "the agent is running and manages the guests; stop it first, for example with `systemctl stop host-runner`"
    )]
    AgentRunning(#[source] LockError),
    #[error(transparent)]
    Lock(LockError),
    /// The guests cannot be enumerated.
    #[error(transparent)]
    Files(#[from] FileError),
}

pub(super) async fn stop(common: &CommonArgs, shutdown: ShutdownArgs) -> Result<ExitCode, CommandError> {
    let paths = common.paths()?;
    if !paths.state_dir.exists() {
        // No agent has ever run with this state directory.
        return Ok(ExitCode::SUCCESS);
    }
    paths.create_dirs()?;
    let lock = lockfile::acquire(&paths.state_lock())
        .await
        .map_err(|error| match error {
            LockError::Held { .. } => GuestsError::AgentRunning(error),
            LockError::File(_) => GuestsError::Lock(error),
        })?;
    // Mark the shutdown as requested, so that the next agent restarts the guests with or without a reboot.
    lock.set_shutdown_requested(true);
    let files = InstanceFiles::open(&paths.state_dir, &paths.runtime_dir).map_err(GuestsError::from)?;
    // Hardware virtualization matters only for launching guests.
    let hardware = HardwareVirtualization {
        available: false,
        reason: String::new(),
    };
    let hypervisors = Hypervisors::new(&files, &hardware);
    // Names are optional: guests are shut down even if the database is unreadable.
    let names = InstanceDb::read_names(&paths.state_dir).await.unwrap_or_default();
    let all_graceful = shut_down_guests(&hypervisors, &files, &names, shutdown.deadline()).await;
    Ok(if all_graceful.map_err(GuestsError::from)? {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
