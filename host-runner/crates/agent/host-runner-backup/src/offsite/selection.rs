//! Decides which backups an off-site copy lacks. Performs no I/O.

use std::collections::BTreeSet;

use crate::restic::StoredBackup;

/// Returns the backups to copy, oldest first.
///
/// The copy has its own retention, so a backup may be missing there because it was pruned. Only those after the latest
/// one that it has of the same instance and job are therefore copied.
pub fn missing(originals: Vec<StoredBackup>, copies: Vec<StoredBackup>) -> Vec<StoredBackup> {
    let copies = copies.into_iter().map(|copy| (copy, true));
    let mut all: Vec<_> = copies
        .chain(originals.into_iter().map(|original| (original, false)))
        .collect();
    // A copy stays ahead of its original, which has the same place in the order.
    api::sort_backups(&mut all, |(backup, _)| backup.order());
    let mut copied = BTreeSet::new();
    all.retain(|(backup, is_copy)| {
        if *is_copy {
            copied.insert((backup.owner, backup.instance));
        }
        !copied.contains(&(backup.owner, backup.instance))
    });
    all.into_iter().rev().map(|(backup, _)| backup).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::tests::backup;

    /// Takes pairs of a sequence number and a day, and returns sequence numbers.
    fn missing_of(originals: &[(u64, i64)], copies: &[(u64, i64)]) -> Vec<u64> {
        let list = |pairs: &[(u64, i64)]| {
            pairs
                .iter()
                .map(|&(sequence, day)| backup(sequence, day))
                .collect()
        };
        missing(list(originals), list(copies))
            .iter()
            .map(StoredBackup::sequence)
            .collect()
    }

    #[test]
    fn outage_is_caught_up_without_copying_what_retention_removed() {
        assert_eq!(missing_of(&[(4, 4), (3, 3), (2, 2), (1, 1)], &[(2, 2)]), [3, 4]);
        assert_eq!(missing_of(&[(2, 2), (1, 1)], &[]), [1, 2]);
    }

    #[test]
    fn backup_from_the_future_does_not_hold_back_the_others() {
        assert_eq!(missing_of(&[(1, 999), (2, 50)], &[(1, 999)]), [2]);
    }
}
