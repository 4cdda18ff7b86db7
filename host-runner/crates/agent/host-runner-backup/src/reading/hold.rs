//! Keeps the data of a backup in its repository while an instance depends on it.
//!
//! A hold is a further restic snapshot of the same files, which is no restore point. So every prune respects it, also
//! that of an isolated host, another pool, an older agent or a person, and the backup itself may expire or be deleted.
//! Nothing has to release a hold: it is a lease, which the restore renews daily and the repository's upkeep lets expire.

use api::Timestamp;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{FileType, StringList, WriteBackend as _};

use super::BlobReader;
use super::backend::from_rustic;
use crate::BackupError;
use crate::restic::HOLD_TAG;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// Outlasts the recycle bin, in which a restore rests, and the repair of a failed host.
const LIFETIME_MS: i64 = 30 * DAY_MS;

pub fn is_hold_due(taken_at: Timestamp, now: Timestamp) -> bool {
    !(0..DAY_MS).contains(&(now.unix_ms() - taken_at.unix_ms()))
}

pub fn has_hold_expired(taken_at: Timestamp, confirmed_time: Timestamp) -> bool {
    confirmed_time.unix_ms() - taken_at.unix_ms() > LIFETIME_MS
}

impl BlobReader {
    /// Holds the files of `snapshot`, which is a backup or an earlier hold, and returns the hold's ID. Blocks.
    pub fn hold(&self, snapshot: &str) -> Result<String, BackupError> {
        let indexed = self.current();
        let held = indexed.snapshot(snapshot)?;

        let mut tags = StringList::default();
        tags.add(HOLD_TAG.to_owned());
        let mut hold = SnapshotFile::default();
        (hold.tree, hold.paths) = (held.tree, held.paths);
        (hold.hostname, hold.tags) = (HOLD_TAG.to_owned(), tags);

        indexed
            .repository
            .save_snapshots(vec![hold])
            .map_err(from_rustic)?;
        let id = indexed.files.take_written().ok_or(BackupError::NoBackups)?;

        // If the snapshot is still there now, every prune has seen either it or the hold, so no lock is needed.
        // Otherwise the hold may refer to data that is gone, which would fail every check.
        let confirmed = indexed.snapshot(snapshot);
        if matches!(confirmed, Err(BackupError::NoSuchBackup { .. })) {
            indexed
                .files
                .remove(FileType::Snapshot, &id, false)
                .map_err(from_rustic)?;
        }
        confirmed.map(|_| id.to_hex().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_is_renewed_daily_or_when_the_clock_went_back_and_expires_much_later() {
        let day = |days: i64| Timestamp::from_unix_ms(days * DAY_MS).unwrap();
        let state = |days| {
            (
                is_hold_due(day(100), day(days)),
                has_hold_expired(day(100), day(days)),
            )
        };

        assert_eq!(state(100), (false, false));
        assert_eq!([99, 101, 130].map(state), [(true, false); 3]);
        assert_eq!(state(131), (true, true));
    }
}
