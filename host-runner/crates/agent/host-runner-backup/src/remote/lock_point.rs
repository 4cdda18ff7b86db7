//! Lock points: the locked lists of object versions that made up a host's folder at one time.
//!
//! ```text
//! millpond-backups/lock-points/TAKEN_HOST_UNTIL.jsonl
//! ```
//!
//! The first line has the format's version, and each further one an [`ObjectVersion`]. The files beside the
//! repository come first, so that they can be found without reading the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use api::{LockPoint, Timestamp};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::RemoteEntry;
use super::object_lock::{ListedVersion, ObjectVersion, VersionedBucket, is_plain_path};
use super::s3::UPLOAD_BYTES_PER_S_MIN;
use crate::BackupError;

const POINTS_DIR: &str = "millpond-backups/lock-points/";
const HEADER: &str = r#"{"format":1}"#;
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
/// Enough for the header and the files beside the repository, with version IDs of the maximum length.
const HEAD_BYTES: u64 = 8 << 10;
/// How long after the time in its name the storage may have received a lock point, apart from the transfer.
const UPLOAD_DELAY_MS_MAX: u64 = 60_000;
/// These bound the memory that a flood of forged lock points can take.
const CONFIRMED_POINTS_MAX: usize = 100_000;
const UNCONFIRMED_POINTS_MAX: usize = 20_000;

/// A lock point in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLockPoint {
    pub info: LockPoint,
    pub object: ObjectVersion,
}

impl StoredLockPoint {
    /// Dates a lock point by the storage's clock, which is the one thing that an intruder on a host does not control.
    fn from_listed(listed: ListedVersion) -> Option<Self> {
        let name = listed
            .object
            .path
            .strip_prefix(POINTS_DIR)?
            .strip_suffix(".jsonl")?;
        let [claimed, host, until] = name.split('_').collect::<Vec<_>>().try_into().ok()?;
        let claimed = parse_time(claimed)?;

        let delay_ms = listed.modified_at.unix_ms().abs_diff(claimed.unix_ms());
        let transfer_ms = listed.object.size / UPLOAD_BYTES_PER_S_MIN * 1000;
        let is_date_confirmed = delay_ms <= UPLOAD_DELAY_MS_MAX + transfer_ms;
        let info = LockPoint {
            host: host.parse().ok()?,
            taken_at: if is_date_confirmed {
                listed.modified_at
            } else {
                claimed
            },
            locked_until: parse_time(until)?,
            is_date_confirmed,
        };
        (!listed.is_delete_marker).then_some(Self {
            info,
            object: listed.object,
        })
    }
}

/// Picks the lock points out of a listing of versions.
#[derive(Default)]
struct PointCollector {
    /// The oldest version so far of the object that is being listed.
    pending: Option<StoredLockPoint>,
    confirmed: Vec<StoredLockPoint>,
    unconfirmed: Vec<StoredLockPoint>,
}

impl PointCollector {
    fn add(&mut self, listed: ListedVersion) {
        let Some(point) = StoredLockPoint::from_listed(listed) else {
            return;
        };

        // A lock point is written once, so any later version is an intruder's.
        if self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.object.path != point.object.path)
        {
            self.keep_pending();
        }
        self.pending = Some(point);
    }

    /// The names sort by time, so an intruder's confirmed lock points reach the limit only after the genuine ones.
    fn keep_pending(&mut self) {
        let Some(point) = self.pending.take() else {
            return;
        };
        let (points, limit) = if point.info.is_date_confirmed {
            (&mut self.confirmed, CONFIRMED_POINTS_MAX)
        } else {
            (&mut self.unconfirmed, UNCONFIRMED_POINTS_MAX)
        };
        if points.len() < limit {
            points.push(point);
        }
    }

    /// Returns the lock points, oldest first.
    fn finish(mut self) -> Vec<StoredLockPoint> {
        self.keep_pending();

        let mut points = self.confirmed;
        points.append(&mut self.unconfirmed);
        points.sort_by_key(|point| point.info.taken_at);
        points
    }
}

fn parse_time(text: &str) -> Option<Timestamp> {
    let time = DateTime::strptime(TIME_FORMAT, text).ok()?;
    Offset::UTC.to_timestamp(time).ok().map(Timestamp)
}

fn point_path(host: Uuid, taken_at: Timestamp, until: Timestamp) -> String {
    let [taken_at, until] = [taken_at, until].map(|time| time.0.strftime(TIME_FORMAT));
    format!("{POINTS_DIR}{taken_at}_{host}_{until}.jsonl")
}

fn encode(files: &BTreeSet<ObjectVersion>) -> Vec<u8> {
    let mut files: Vec<&ObjectVersion> = files.iter().collect();
    files.sort_by_key(|file| file.path.contains("/repository/"));

    let mut lines = vec![HEADER.to_owned()];
    lines.extend(files.iter().map(|file| serde_json::json!(file).to_string()));
    (lines.join("\n") + "\n").into_bytes()
}

/// Parses the complete lines of `content`. Returns `None` if it is damaged or has a newer format.
fn decode(content: &[u8]) -> Option<LockedFiles> {
    let end = content.iter().rposition(|byte| *byte == b'\n')?;
    let mut lines = str::from_utf8(content.get(..end)?).ok()?.lines();
    if lines.next()? != HEADER {
        return None;
    }

    let parse = |line| {
        let file: ObjectVersion = serde_json::from_str(line).ok()?;
        is_plain_path(&file.path).then(|| (file.path.clone(), file))
    };
    lines.map(parse).collect::<Option<_>>().map(LockedFiles)
}

/// The files of a lock point, by path.
#[derive(Debug)]
pub struct LockedFiles(BTreeMap<String, ObjectVersion>);

impl LockedFiles {
    pub(super) fn new(files: &BTreeSet<ObjectVersion>) -> Self {
        Self(
            files
                .iter()
                .map(|file| (file.path.clone(), file.clone()))
                .collect(),
        )
    }

    pub fn get(&self, path: &str) -> Option<&ObjectVersion> {
        self.0.get(path)
    }

    /// Lists the files in a folder and its subfolders, by their file names.
    pub(super) fn list(&self, dir: &str) -> Vec<RemoteEntry> {
        let prefix = format!("{dir}/");
        let from_prefix = self.0.range(prefix.clone()..);

        from_prefix
            .take_while(|(path, _)| path.starts_with(&prefix))
            .map(|(path, file)| RemoteEntry {
                name: path.rsplit('/').next().unwrap_or_default().to_owned(),
                size: file.size,
            })
            .collect()
    }
}

impl VersionedBucket {
    /// Lists the lock points of all hosts, oldest first, including those that a deletion has hidden.
    pub async fn lock_points(&self) -> Result<Vec<StoredLockPoint>, BackupError> {
        let mut points = PointCollector::default();
        self.visit_versions(POINTS_DIR, |listed| points.add(listed))
            .await?;
        Ok(points.finish())
    }

    /// Records `files`, which must be locked until `until`, as the state of a host's folder.
    pub async fn write_lock_point(
        &self,
        host: Uuid,
        files: &BTreeSet<ObjectVersion>,
        until: Timestamp,
    ) -> Result<Timestamp, BackupError> {
        let taken_at = self.time().await?;
        let path = point_path(host, taken_at, until);

        // Locked by the same request, because a later one could change the date that the storage reports.
        let object = self.write(&path, encode(files), Some(until)).await?;
        if !self.is_retained(&object, until).await? {
            return Err(BackupError::LockNotEnforced {
                target: self.name.clone(),
            });
        }
        Ok(taken_at)
    }

    /// Reads all files of a lock point.
    pub async fn locked_files(&self, point: &StoredLockPoint) -> Result<LockedFiles, BackupError> {
        self.read_lock_point(point, None).await
    }

    /// Reads at least those files of a lock point that are beside the repository.
    pub async fn locked_metadata_files(&self, point: &StoredLockPoint) -> Result<LockedFiles, BackupError> {
        let head = (point.object.size > HEAD_BYTES).then_some(0..HEAD_BYTES);
        self.read_lock_point(point, head).await
    }

    async fn read_lock_point(
        &self,
        point: &StoredLockPoint,
        range: Option<Range<u64>>,
    ) -> Result<LockedFiles, BackupError> {
        let content = self.read(&point.object, range).await?;
        content
            .as_deref()
            .and_then(decode)
            .ok_or(BackupError::LockPointUnreadable {
                taken_at: point.info.taken_at,
            })
    }

    /// Reads a file of a lock point. Returns `None` if it has none at that path, or the version is gone.
    pub async fn read_locked(
        &self,
        files: &LockedFiles,
        path: &str,
        range: Option<Range<u64>>,
    ) -> Result<Option<Vec<u8>>, BackupError> {
        match files.get(path) {
            Some(object) => self.read(object, range).await,
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str) -> ObjectVersion {
        ObjectVersion {
            path: path.to_owned(),
            version: "v".repeat(1_024),
            size: 7,
        }
    }

    #[test]
    fn date_is_confirmed_only_by_the_storage() {
        let at = |text: &str| Timestamp(format!("2027-01-{text}Z").parse().unwrap());
        let received = |text| {
            let listed = ListedVersion {
                object: file(&point_path(Uuid::max(), at("04T10:00:00"), at("20T00:00:00"))),
                modified_at: at(text),
                etag: None,
                is_latest: false,
                is_delete_marker: false,
            };
            let info = StoredLockPoint::from_listed(listed).unwrap().info;
            assert_eq!((info.host, info.locked_until), (Uuid::max(), at("20T00:00:00")));
            (info.taken_at, info.is_date_confirmed)
        };

        // A slightly backdated lock point gains nothing either.
        assert_eq!(received("04T10:00:30"), (at("04T10:00:30"), true));
        assert_eq!(received("04T10:05:00"), (at("04T10:00:00"), false));
    }

    #[test]
    fn head_has_the_files_beside_the_repository() {
        let beside = ["h/machine.json", "h/password.age", "h/pool.age"];
        let packs = (0..50).map(|number| file(&format!("a/repository/data/0a/{number}")));
        let content = encode(&packs.chain(beside.map(file)).collect());

        let head = decode(&content[..usize::try_from(HEAD_BYTES).unwrap()]).unwrap();
        assert!(beside.iter().all(|path| head.get(path).is_some()));
        assert_eq!(decode(&content).unwrap().list("a/repository/data").len(), 50);
    }

    #[test]
    fn foreign_content_is_no_lock_point() {
        let escaping = encode(&[file("h/../../other")].into());
        for content in [&escaping[..], b"", b"{\"format\":2}\n", b"\xff\n"] {
            assert!(decode(content).is_none());
        }
    }
}
