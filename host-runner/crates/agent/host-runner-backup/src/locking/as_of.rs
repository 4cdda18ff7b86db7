//! Opens the repositories of a locked target as they were at a date.

use std::collections::BTreeMap;

use api::Timestamp;
use futures::StreamExt as _;
use uuid::Uuid;

use super::capture::CONCURRENT_REQUESTS_MAX;
use crate::remote::StoredLockPoint;
use crate::restore::OpenRepository;
use crate::target::{BackupTarget, CLUSTER_METADATA_FILE, OWNER_FILE, PASSWORD_FILE, RepositoryOwner};
use crate::{BackupError, BackupManager, recovery_key};

/// Number of a host's lock points, in each direction from the date, in which a recovery key is tried.
const KEY_SEARCH_POINTS_MAX: usize = 1_000;

/// The lock points of one host, seen from a date.
#[derive(Debug, PartialEq)]
struct Candidates {
    /// The last one up to the date.
    point: StoredLockPoint,
    /// Where to try the recovery key if it does not open that one: the earlier ones, and then the later ones, each
    /// nearest first.
    others: Vec<StoredLockPoint>,
    /// Whether one that claims to be nearer to the date was passed over.
    has_doubtful_successor: bool,
}

/// A lock point whose password a recovery key opens.
struct OpenedPoint {
    point: StoredLockPoint,
    password: String,
    /// Whether the key opens its settings too.
    has_settings: bool,
}

/// Chooses each host's lock point from `points`, which are oldest first.
///
/// An intruder can add lock points with any name, and with settings of their own. Those that the storage has not
/// dated are therefore used only if there are no others.
fn choose(mut points: Vec<StoredLockPoint>, time: Timestamp) -> Vec<Candidates> {
    let is_trusted = |point: &StoredLockPoint| point.info.is_date_confirmed && point.info.taken_at <= time;
    let mut last_doubtful = BTreeMap::<Uuid, Timestamp>::new();
    if points.iter().any(is_trusted) {
        let doubtful = points
            .iter()
            .filter(|point| !point.info.is_date_confirmed && point.info.taken_at <= time);
        last_doubtful.extend(doubtful.map(|point| (point.info.host, point.info.taken_at)));
        points.retain(|point| point.info.is_date_confirmed);
    }

    let mut by_host = BTreeMap::<Uuid, Vec<StoredLockPoint>>::new();
    for point in points {
        by_host.entry(point.info.host).or_default().push(point);
    }

    let split = |mut earlier: Vec<StoredLockPoint>| {
        let later = earlier.split_off(earlier.partition_point(|point| point.info.taken_at <= time));
        let point = earlier.pop()?;

        let earlier = earlier.into_iter().rev().take(KEY_SEARCH_POINTS_MAX);
        let others = earlier
            .chain(later.into_iter().take(KEY_SEARCH_POINTS_MAX))
            .collect();
        let has_doubtful_successor = last_doubtful
            .get(&point.info.host)
            .is_some_and(|at| *at > point.info.taken_at);
        Some(Candidates {
            point,
            others,
            has_doubtful_successor,
        })
    };
    by_host.into_values().filter_map(split).collect()
}

impl BackupManager {
    /// Opens the repositories that a target had at `time`.
    ///
    /// # Errors
    /// Fails if it has no lock point that old, or if the recovery key opens none.
    pub(crate) async fn open_repositories_as_of(
        &self,
        target: Uuid,
        time: Timestamp,
        private_key: &str,
    ) -> Result<Vec<OpenRepository>, BackupError> {
        let bucket = self.targets.bucket(target)?;
        let points = bucket.lock_points().await?;

        let name = bucket.name().to_owned();
        let mut last_error = match points.first() {
            Some(point) => BackupError::NoLockPointThen {
                target: name,
                first: point.info.taken_at,
            },
            None => BackupError::NoLockPoints { target: name },
        };

        // The target may also have the backups of another pool, or those of a host whose locks ended long ago.
        let mut repositories = Vec::new();
        for candidates in choose(points, time) {
            match self.open_lock_point(target, candidates, private_key).await {
                Ok(repository) => repositories.push(repository),
                // An outage must not pass for a host without backups.
                Err(error @ BackupError::Remote { .. }) => return Err(error),
                Err(error) => last_error = error,
            }
        }
        if repositories.is_empty() {
            return Err(last_error);
        }
        Ok(repositories)
    }

    async fn open_lock_point(
        &self,
        target: Uuid,
        candidates: Candidates,
        private_key: &str,
    ) -> Result<OpenRepository, BackupError> {
        let Candidates {
            point,
            others,
            has_doubtful_successor,
        } = candidates;
        let owner = self
            .locked_folder(target, &point)
            .read_metadata(OWNER_FILE)
            .await?;
        let owner: Option<RepositoryOwner> = owner.and_then(|owner| serde_json::from_slice(&owner).ok());
        let owner = owner.ok_or(BackupError::LockPointUnreadable {
            taken_at: point.info.taken_at,
        })?;

        // A new recovery key encrypts the same password, so the key of any time opens the repository.
        let opened = match self.try_key(target, point.clone(), private_key).await {
            Ok(opened) if opened.has_settings => opened,
            Ok(opened) => self
                .search_key(target, others, private_key)
                .await
                .filter(|other| other.has_settings)
                .unwrap_or(opened),
            Err(error @ BackupError::RecoveryKey(_)) => {
                match self.search_key(target, others, private_key).await {
                    Some(opened) => opened,
                    None => self
                        .try_key_file(target, &point, private_key)
                        .await?
                        .ok_or(error)?,
                }
            }
            Err(error) => return Err(error),
        };
        let password = opened.password;

        let id = point.info.host;
        let target = BackupTarget::Locked {
            target,
            point: Box::new(point),
            unlocked_by: Box::new(opened.point),
            has_doubtful_successor,
        };
        Ok(OpenRepository {
            owner: RepositoryOwner { id, ..owner },
            repository: self.repository(&target, password),
            target,
        })
    }

    /// Returns the first of `points` whose password and settings the key opens, or else the first whose password it does.
    async fn search_key(
        &self,
        target: Uuid,
        points: Vec<StoredLockPoint>,
        private_key: &str,
    ) -> Option<OpenedPoint> {
        let mut attempts = futures::stream::iter(points)
            .map(|point| self.try_key(target, point, private_key))
            .buffered(CONCURRENT_REQUESTS_MAX);

        let mut without_settings = None;
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(opened) if opened.has_settings => return Some(opened),
                Ok(opened) => without_settings = without_settings.or(Some(opened)),
                Err(_) => {}
            }
        }
        without_settings
    }

    /// Opens a lock point of a host that has left the pool. No lock point has the key file, so this reads today's.
    async fn try_key_file(
        &self,
        target: Uuid,
        point: &StoredLockPoint,
        private_key: &str,
    ) -> Result<Option<OpenedPoint>, BackupError> {
        let owner = point.info.host;
        let folder = BackupTarget::Remote { target, owner };
        let password = self.password_in_key_file(&folder, private_key).await?;

        Ok(password.map(|password| OpenedPoint {
            point: point.clone(),
            password: String::from_utf8_lossy(&password).into_owned(),
            has_settings: false,
        }))
    }

    async fn try_key(
        &self,
        target: Uuid,
        point: StoredLockPoint,
        private_key: &str,
    ) -> Result<OpenedPoint, BackupError> {
        let folder = self.locked_folder(target, &point);
        let encrypted = folder.read_metadata(PASSWORD_FILE).await?;
        let password = recovery_key::decrypt(&encrypted.unwrap_or_default(), private_key)?;

        // While a key is being replaced, the two files have different ones.
        let settings = folder.read_metadata(CLUSTER_METADATA_FILE).await?;
        let has_settings =
            settings.is_some_and(|settings| recovery_key::decrypt(&settings, private_key).is_ok());

        Ok(OpenedPoint {
            point,
            password: String::from_utf8_lossy(&password).into_owned(),
            has_settings,
        })
    }
}

#[cfg(test)]
mod tests {
    use api::LockPoint;

    use super::*;
    use crate::remote::ObjectVersion;

    fn at(hour: i64) -> Timestamp {
        Timestamp::from_unix_ms(hour * 3_600_000).unwrap()
    }

    fn stored(points: &[(u128, i64, bool)]) -> Vec<StoredLockPoint> {
        let point = |&(host, hour, is_date_confirmed): &(u128, i64, bool)| StoredLockPoint {
            info: LockPoint {
                host: Uuid::from_u128(host),
                taken_at: at(hour),
                locked_until: at(1_000),
                is_date_confirmed,
            },
            object: ObjectVersion {
                path: String::new(),
                version: String::new(),
                size: 0,
            },
        };
        points.iter().map(point).collect()
    }

    /// Returns, for each host, the hour of the chosen lock point, followed by those in which a key is tried.
    fn chosen(points: &[(u128, i64, bool)], hour: i64) -> Vec<Vec<i64>> {
        let hours = |candidates: Candidates| {
            let all = std::iter::once(candidates.point).chain(candidates.others);
            all.map(|point| point.info.taken_at.unix_ms() / 3_600_000)
                .collect()
        };
        choose(stored(points), at(hour)).into_iter().map(hours).collect()
    }

    #[test]
    fn each_host_gets_its_last_lock_point_up_to_the_date() {
        let points = [
            (1, 1, true),
            (2, 2, true),
            (1, 3, true),
            (1, 5, true),
            (3, 6, true),
            (1, 7, true),
            (1, 8, true),
        ];

        assert_eq!(chosen(&points, 5), [vec![5, 3, 1, 7, 8], vec![2]]);
        assert!(chosen(&points, 0).is_empty());
    }

    #[test]
    fn backdated_lock_points_are_a_last_resort() {
        let points = [(1, 1, false), (1, 2, true), (1, 3, false), (9, 3, false)];

        assert_eq!(chosen(&points, 4), [vec![2]]);
        assert_eq!(
            [2, 4].map(|hour| choose(stored(&points), at(hour))[0].has_doubtful_successor),
            [false, true]
        );
        assert_eq!(chosen(&points, 1), [vec![1, 2, 3]]);
    }
}
