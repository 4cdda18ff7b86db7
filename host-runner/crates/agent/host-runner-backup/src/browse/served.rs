//! Serves the disks of a backup to the appliance, straight from the repository.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::BackupError;
use crate::reading::{BackupContents, unless_stalled};
use crate::scratch::{ScratchDir, ScratchSpace};
use crate::state::device_name::device_name;
use crate::storage::disks::{LayerSource, SourcedDisk};
use crate::storage::nbd::NbdServer;

/// Below the time after which the appliance's kernel resets a disk.
const READ_DEADLINE: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub struct ServedBackup {
    /// The names of the exports, in the order of the disks.
    pub disks: Vec<String>,
    pub server: NbdServer,
    dir: ScratchDir,
}

impl ServedBackup {
    pub async fn start(contents: BackupContents, scratch: ScratchSpace) -> Result<Self, BackupError> {
        let open = move || {
            let open_layer = |name: &str| match contents.files.get(name) {
                Some(file) => Ok(Arc::new(file.clone()) as Arc<dyn LayerSource>),
                None => Err(io::Error::other("a disk refers to a layer outside the backup")),
            };

            let mut disks = Vec::new();
            for (index, layer) in contents.offer.sealed.iter().enumerate() {
                let disk = SourcedDisk::open(layer, &open_layer).map_err(|error| {
                    let reason = error.to_string();
                    error.downcast().unwrap_or(BackupError::Damaged { reason })
                })?;
                disks.push((device_name("disk", index), Arc::new(disk)));
            }
            Ok((disks, scratch.create_dir(None)?))
        };
        let (disks, dir) = unless_stalled(open).await?;

        Ok(Self {
            disks: disks.iter().map(|(name, _)| name.clone()).collect(),
            server: NbdServer::start(
                &dir.path().join("socket"),
                disks.into_iter().collect(),
                READ_DEADLINE,
            )?,
            dir,
        })
    }

    /// Returns a private directory that is removed with this value.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }
}
