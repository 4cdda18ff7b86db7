//! Proves that a storage enforces locks. Some accept the requests of Object Lock and ignore them.

use api::Timestamp;
use uuid::Uuid;

use super::period::HOUR_MS;
use crate::remote::VersionedBucket;
use crate::{BACKUPS_DIR, BackupError};

/// Locks an object like a backup's files, and fails unless it survives its deletion. `time` is the storage's.
pub async fn prove_lock(bucket: &VersionedBucket, host: Uuid, time: Timestamp) -> Result<(), BackupError> {
    let path = format!("{BACKUPS_DIR}/lock-probes/{host}");
    let until = Timestamp::from_unix_ms(time.unix_ms() + HOUR_MS).unwrap_or(time);

    let probe = bucket.write(&path, time.to_string().into_bytes(), None).await?;
    if let Err(error) = bucket.retain(&probe, until).await {
        // Some storage reports a change of the mode as a missing right.
        if bucket.has_governance_default().await? {
            return Err(BackupError::GovernanceDefault {
                target: bucket.name().to_owned(),
            });
        }
        return Err(error);
    }

    // A key that may not delete would pass the next step whatever the mode, but another key might have the right.
    let is_retained = bucket.is_retained(&probe, until).await?;
    bucket.delete(&probe).await?;
    if !is_retained || bucket.read(&probe, None).await?.is_none() {
        return Err(BackupError::LockNotEnforced {
            target: bucket.name().to_owned(),
        });
    }

    for earlier in bucket.list_versions(&path).await? {
        if earlier.object != probe {
            bucket.delete(&earlier.object).await?;
        }
    }
    Ok(())
}
