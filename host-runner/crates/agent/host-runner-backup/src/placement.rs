//! Chooses the storages that a backup is unpacked to.

use api::storage_choice::{StorageChooser, StorageWish, display_name};
use api::{Mib, ReplicaOffer};

use super::{BackupError, BackupManager};
use crate::host::fs_usage;
use crate::replication::{ReplicationError, disks_with_file};

/// Upper bound on the space that a restore leaves free for running instances.
const RESERVE_MAX: Mib = Mib(1024);
/// On a small file system, the reserve is its size divided by this.
const RESERVE_DIVISOR: u32 = 20;

/// Returns the space on a file system that a restore may fill.
pub fn usable_space(total: Mib, available: Mib) -> Mib {
    let reserve = RESERVE_MAX.min(Mib(total.0 / RESERVE_DIVISOR));
    available.saturating_sub(reserve)
}

/// Returns the space that the files of each disk of a backup take.
pub fn data_by_disk(offer: &ReplicaOffer) -> Vec<Mib> {
    let mut sizes = vec![Mib::ZERO; offer.sealed.len()];
    for file in &offer.files {
        for index in disks_with_file(offer, &file.name) {
            if let Some(size) = sizes.get_mut(index) {
                *size = size.saturating_add(file.size_mib);
            }
        }
    }
    sizes
}

/// The space on a host's storages, by two measures.
#[derive(Debug, Clone)]
pub struct RestoreSpace {
    /// What is not allocated to other disks.
    allocatable: StorageChooser,
    /// What is not written.
    usable: StorageChooser,
}

impl BackupManager {
    pub(super) async fn restore_space(&self) -> Result<RestoreSpace, BackupError> {
        let admission = &self.instances.admission;
        let allocatable = admission
            .storage_chooser()
            .await
            .map_err(ReplicationError::from)?;

        let local_disk = fs_usage(&self.state_dir).map(|usage| usable_space(usage.total, usage.available));
        let usable = StorageChooser::with_space(
            local_disk.unwrap_or_default(),
            &admission.storage_usage().await,
            |storage| usable_space(storage.total_mib, storage.available_mib),
        );

        Ok(RestoreSpace { allocatable, usable })
    }
}

impl RestoreSpace {
    /// Chooses the storage for a disk of `size` that has `data`, and takes that space.
    ///
    /// Getting the data back matters more than room to grow. So the disk's former storage needs room only for the
    /// data, and so does any other if the full size fits nowhere.
    pub fn take(
        &mut self,
        size: Mib,
        data: Mib,
        wish: StorageWish<'_>,
    ) -> Result<Option<String>, BackupError> {
        let for_data = self.usable.choose(data, wish);
        let for_size = self.allocatable.choose(size, wish);

        let keeps_name =
            for_data.storage.is_some() && wish == StorageWish::Preferred(for_data.storage.as_deref());
        let can_grow = for_size.has_room && self.usable.free(for_size.storage.as_deref()) >= data;
        let choice = if for_data.has_room && (keeps_name || !can_grow) {
            for_data
        } else if can_grow {
            for_size
        } else {
            self.usable.clone().with_all_storages().choose(data, wish)
        };

        let storage = choice.storage.as_deref();
        if !choice.has_room {
            return Err(BackupError::InsufficientSpace {
                storage: display_name(storage).to_owned(),
                needed: data,
                free: choice.free,
            });
        }

        self.allocatable.reserve(storage, size);
        self.usable.reserve(storage, data);
        Ok(choice.storage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host with 9,000 MiB on its local disk, 500 on `ssd`, 30,000 on `hdd`, and 50,000 on the share `nas`.
    fn host() -> RestoreSpace {
        let storages = [("ssd", 500, true), ("hdd", 30_000, true), ("nas", 50_000, false)].map(|(name, free, is_local)| {
            let storage = serde_json::json!({
                "id": uuid::Uuid::nil(), "name": name, "path": "/mnt", "state": "ready", "is_local": is_local,
                "total_mib": free, "promised_mib": 0, "free_mib": free, "available_mib": free,
            });
            serde_json::from_value(storage).unwrap()
        });

        let chooser = StorageChooser::new(Mib(9000), &storages);
        RestoreSpace {
            allocatable: chooser.clone(),
            usable: chooser,
        }
    }

    fn chosen(former: Option<&str>, size: u32, data: u32) -> String {
        let storage = host().take(Mib(size), Mib(data), StorageWish::Preferred(former));
        display_name(storage.unwrap().as_deref()).to_owned()
    }

    #[test]
    fn former_storage_needs_room_only_for_the_data() {
        assert_eq!(chosen(None, 4096, 20), "default");
        assert_eq!(chosen(Some("ssd"), 4096, 20), "ssd");
        assert_eq!(chosen(Some("nas"), 4096, 20), "nas");
    }

    #[test]
    fn other_storage_is_one_on_which_the_disk_can_grow() {
        assert_eq!(chosen(Some("gone"), 4096, 20), "default");
        assert_eq!(chosen(Some("ssd"), 4096, 600), "default");
        assert_eq!(chosen(Some("gone"), 20_000, 20), "hdd");
        assert_eq!(chosen(None, 20_000, 20), "hdd");
    }

    #[test]
    fn share_takes_data_that_fits_nowhere_else() {
        assert_eq!(chosen(None, 90_000, 20_000), "hdd");
        assert_eq!(chosen(None, 90_000, 40_000), "nas");
    }

    #[test]
    fn disks_do_not_count_on_the_same_space() {
        let mut host = host();
        let mut take = || {
            host.take(Mib(400), Mib(400), StorageWish::Preferred(Some("ssd")))
                .unwrap()
        };

        assert_eq!([take(), take()], [Some("ssd".to_owned()), None]);
    }

    #[test]
    fn error_names_the_storage_and_sizes() {
        let wish = StorageWish::Required(Some("ssd"));
        let error = host().take(Mib(4096), Mib(600), wish).unwrap_err();

        assert_eq!(error.to_api().code, api::ErrorCode::InsufficientDisk);
        let message = error.to_string();
        assert!(
            ["ssd", "600 MiB", "500 MiB"]
                .iter()
                .all(|part| message.contains(part)),
            "{message}"
        );
    }

    #[test]
    fn reserve_scales_down_on_small_file_systems() {
        assert_eq!(usable_space(Mib(1000), Mib(900)), Mib(850));
        assert_eq!(usable_space(Mib(1_000_000), Mib(2024)), Mib(1000));
    }
}
