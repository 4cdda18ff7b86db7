//! The ownership epoch of an instance that is restored under its own ID.
//!
//! Backups are ordered by epoch first. The restored instance must therefore start above all its backups, and not just
//! above the chosen one, or an abandoned backup would stay the newest.

use api::{BackupLocation, ReplicaOffer};
use serde_json::Value;
use uuid::Uuid;

use super::restic::StoredBackup;
use super::{BackupError, BackupManager, location_destination};

/// The stored name of an instance's epoch.
const EPOCH_MEMBER: &str = "moves";

impl BackupManager {
    /// Returns the highest epoch among an instance's backups in the catalog and at a location.
    pub(super) async fn highest_backup_epoch(
        &self,
        instance: Uuid,
        location: &BackupLocation,
    ) -> Result<u32, BackupError> {
        let mut highest = self.catalog.highest_epoch(instance);

        if location_destination(location).is_some() {
            for opened in self.open_repositories(location).await? {
                // A damaged repository must not prevent the restore from an intact one.
                let backups = opened.repository.stored_backups().await.unwrap_or_default();
                let own = backups.iter().filter(|backup| backup.instance == instance);
                highest = highest.max(own.filter_map(StoredBackup::epoch).max());
            }
        }
        Ok(highest.unwrap_or(0))
    }
}

/// Makes the instance that is promoted from `offer` take an epoch above `floor`.
pub fn raise_epoch(offer: &mut ReplicaOffer, floor: u32) {
    // Edited in place, because the offer has members beside those of the manifest.
    if let Some(Value::Object(intent)) = offer.instance.get_mut("intent") {
        let epoch = intent.get(EPOCH_MEMBER).and_then(Value::as_u64).unwrap_or(0);
        intent.insert(EPOCH_MEMBER.to_owned(), epoch.max(floor.into()).into());
    }
}
