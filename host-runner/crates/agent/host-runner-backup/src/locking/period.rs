//! Decides until when data is locked. Nobody can shorten a lock, so a wrong clock must not get that far.

use api::Timestamp;

use crate::BackupError;
use crate::remote::VersionedBucket;
use crate::sys::clock::now;
use crate::sys::steady_clock::trusted_now;

pub const HOUR_MS: i64 = 3_600_000;
pub const DAY_MS: i64 = 24 * HOUR_MS;
/// What Amazon allows between its clock and that of a request. Other storage does not check.
const SKEW_MS_MAX: i64 = HOUR_MS / 4;
const STEP_DAYS_MAX: i64 = 7;

/// Returns the storage's time, if this host agrees with it.
pub async fn checked_time(bucket: &VersionedBucket, days: u16) -> Result<Timestamp, BackupError> {
    let storage_time = bucket.time().await?;

    match objection(storage_time, now(), trusted_now(), days) {
        None => Ok(storage_time),
        Some(host_time) => Err(BackupError::LockClockSkew {
            target: bucket.name().to_owned(),
            storage_time: storage_time.0,
            host_time: host_time.0,
        }),
    }
}

/// Returns the host's time that contradicts the storage's, if any does.
fn objection(storage: Timestamp, wall: Timestamp, trusted: Timestamp, days: u16) -> Option<Timestamp> {
    if (storage.unix_ms() - wall.unix_ms()).abs() > SKEW_MS_MAX {
        return Some(wall);
    }

    // Both may have jumped with their time server. The trusted time also lags after some days without power, when
    // backups must still be locked, so a jump may at most double the lock.
    let jump_ms = storage.unix_ms() - trusted.unix_ms();
    (jump_ms > i64::from(days) * DAY_MS).then_some(trusted)
}

/// Returns until when a state that is recorded at about `time` is locked.
///
/// Extending a lock takes one request for each object. The date therefore advances in steps of a quarter of the
/// period, between one and seven days, and is the same on every host.
pub fn lock_end(time: Timestamp, days: u16) -> Timestamp {
    let days = i64::from(days);
    let step_ms = (days / 4).clamp(1, STEP_DAYS_MAX) * DAY_MS;

    // The hour covers the time that locking takes.
    let needed_ms = time.unix_ms() + days * DAY_MS + HOUR_MS;
    let end_ms = (needed_ms.div_euclid(step_ms) + 1) * step_ms;
    Timestamp::from_unix_ms(end_ms).unwrap_or(time)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(20_000 * DAY_MS + ms).unwrap()
    }

    #[test]
    fn lock_lasts_its_days_and_at_most_one_step_longer() {
        for (days, step_days) in [(1, 1), (7, 1), (14, 3), (30, 7), (365, 7)] {
            let mut ends = BTreeSet::new();

            for hour in 0..24 * 42 {
                let end = lock_end(at(hour * HOUR_MS), days);
                let extra_ms = end.unix_ms() - at(hour * HOUR_MS).unix_ms() - i64::from(days) * DAY_MS;
                assert!(
                    (HOUR_MS..=step_days * DAY_MS + HOUR_MS).contains(&extra_ms),
                    "{days} {hour}"
                );
                ends.insert(end);
            }
            assert!(i64::try_from(ends.len()).unwrap() <= 42 / step_days + 1, "{days}");
        }
    }

    #[test]
    fn no_wrong_clock_locks_for_years() {
        let (right, wrong) = (at(0), at(3_000 * DAY_MS));
        let objects = |storage, wall, trusted| objection(storage, wall, trusted, 30).is_some();

        assert!(!objects(at(60_000), right, right));
        assert!(objects(wrong, right, right), "only the storage is wrong");
        assert!(objects(right, wrong, wrong), "only the host is wrong");
        assert!(objects(wrong, wrong, right), "both have jumped");
        assert!(
            !objects(at(10 * DAY_MS), at(10 * DAY_MS), right),
            "the host was off"
        );
    }
}
