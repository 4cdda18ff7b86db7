//! Tells a dead storage from a guest's single failed request, such as a read of one bad sector.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use api::storage_choice::display_name;
use rustix::io::Errno;

use crate::compute::manager::InstanceManager;
use crate::hypervisor::io_errors;
use crate::state::db::InstanceRecord;
use crate::sys::blocking::spawn_blocking_thread;

/// For how long after a guest's error its storage is tested.
const SUSPICION_PERIOD: Duration = Duration::from_secs(60);
/// A storage that takes longer may only be busy. If it hangs, its probe soon says so.
const TEST_TIMEOUT: Duration = Duration::from_secs(3);

impl InstanceManager {
    /// Returns the name of a storage inside this host that has just failed both the guest and the agent.
    pub async fn find_failed_storage(&self, record: &InstanceRecord) -> Option<String> {
        let runtime_dir = self.files.runtime_dir(record.id);
        let disks = record.spec.disks.iter().enumerate();
        let suspects: BTreeSet<Option<&str>> = disks
            .filter(|(index, _)| io_errors::has_occurred_within(&runtime_dir, *index, SUSPICION_PERIOD))
            .map(|(_, disk)| disk.storage.as_deref())
            .collect();

        for storage in suspects {
            if self.has_failed(record, storage).await {
                return Some(display_name(storage).to_owned());
            }
        }
        None
    }

    async fn has_failed(&self, record: &InstanceRecord, storage: Option<&str>) -> bool {
        let pools = self.files.storages();
        let dir = match storage {
            None => self.files.state_dir(record.id),
            // A file server fails all its hosts alike.
            Some(name) if !pools.list().iter().any(|pool| pool.name == name && pool.is_local) => {
                return false;
            }
            Some(name) => match pools.data_dir(name) {
                Ok(dir) => dir,
                Err(_) => return true,
            },
        };

        let test =
            tokio::time::timeout(TEST_TIMEOUT, spawn_blocking_thread(move || write_through(&dir))).await;
        matches!(test, Ok(Ok(Err(error))) if is_fault_of_storage(&error))
    }
}

fn write_through(dir: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(&[1; 4096])?;
    file.sync_all()
}

/// A full disk, or a lack of memory or descriptors, is none.
fn is_fault_of_storage(error: &io::Error) -> bool {
    // A file system reports damage to its own structures with the last two.
    let faults = [Errno::IO, Errno::ROFS, Errno::UCLEAN, Errno::BADMSG];
    Errno::from_io_error(error).is_some_and(|errno| faults.contains(&errno))
}
