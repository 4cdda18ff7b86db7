//! Decides which backups an off-site copy lacks. Performs no I/O.

use api::Timestamp;

use crate::backup::restic::StoredBackup;

/// Returns the backups to copy, oldest first.
///
/// The copy has its own retention, so a backup may be missing there because it was pruned. Retention always keeps
/// the latest backup of an instance, so only later ones are copied. A backup that was made under a clock far ahead
/// does not count as the latest, because it would hold back all others until that date.
pub fn missing(
    mut originals: Vec<StoredBackup>,
    copies: &[StoredBackup],
    now: Timestamp,
) -> Vec<StoredBackup> {
    originals.retain(|original| {
        !copies.iter().any(|copy| {
            let is_later = copy.taken_at > original.taken_at && copy.taken_at <= now;
            (copy.owner, copy.instance) == (original.owner, original.instance)
                && (copy.taken_at == original.taken_at || is_later)
        })
    });
    originals.sort_by_key(|backup| backup.taken_at);
    originals
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::backup::restic::RetentionOwner;

    /// Takes and returns pairs of an instance and a time. The current time is 100.
    fn missing_of(originals: &[(u128, i64)], copies: &[(u128, i64)]) -> Vec<(u128, i64)> {
        let backup = |&(instance, ms): &(u128, i64)| StoredBackup {
            id: String::new(),
            owner: RetentionOwner::Job(Uuid::nil()),
            instance: Uuid::from_u128(instance),
            taken_at: Timestamp::from_unix_ms(ms).unwrap(),
        };
        let copies: Vec<_> = copies.iter().map(backup).collect();
        let now = Timestamp::from_unix_ms(100).unwrap();
        let missing = missing(originals.iter().map(backup).collect(), &copies, now);
        (missing
            .iter()
            .map(|backup| (backup.instance.as_u128(), backup.taken_at.unix_ms())))
        .collect()
    }

    #[test]
    fn outage_is_caught_up_without_copying_what_retention_removed() {
        let originals = [(1, 40), (1, 30), (1, 20), (1, 10), (2, 5)];
        assert_eq!(missing_of(&originals, &[(1, 20)]), [(2, 5), (1, 30), (1, 40)]);
    }

    #[test]
    fn backup_from_the_future_does_not_hold_back_the_others() {
        assert_eq!(missing_of(&[(1, 999), (1, 50)], &[(1, 999)]), [(1, 50)]);
    }
}
