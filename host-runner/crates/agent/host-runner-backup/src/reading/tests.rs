use std::fs;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use serde_json::json;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::restic::{BackupRequest, BackupStamp, RepositoryLocation, RetentionOwner};
use crate::storage::disks::LayerSource as _;

pub const MIB: usize = 1 << 20;
pub const LAYER: &str = "layer-a.raw";

/// A repository that restic has written, with a backup of one layer: 10 MiB of data, which is more than any blob, between
/// 4 MiB of zeroes on each side.
pub struct Fixture {
    pub dir: TempDir,
    pub repository: ResticRepository,
    pub backup: String,
    pub layer: Vec<u8>,
}

impl Fixture {
    pub async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let repository = ResticRepository {
            location: RepositoryLocation::Directory(dir.path().join("repository")),
            password: "password".to_owned(),
            cache_dir: dir.path().join("cache"),
        };
        repository.init().await.unwrap();

        let mut layer = vec![0; 18 * MIB];
        StdRng::seed_from_u64(1).fill_bytes(&mut layer[4 * MIB..14 * MIB]);

        let mut fixture = Self {
            dir,
            repository,
            backup: String::new(),
            layer,
        };
        fixture.back_up(Vec::new()).await;
        fixture
    }

    /// Appends to the layer, and makes another backup.
    pub async fn back_up(&mut self, appended: Vec<u8>) {
        let files = self.dir.path().join("files");
        let offer = json!({
            "from": Uuid::nil(), "taken_at": api::Timestamp::default(), "instance": Uuid::now_v7(), "sealed": [LAYER],
            "chains": [[LAYER]], "files": [], "beside": {}, "runs_there": false,
        });
        self.layer.extend(appended);
        fs::create_dir_all(&files).unwrap();
        fs::write(files.join(LAYER), &self.layer).unwrap();
        fs::write(files.join(BACKUP_METADATA_FILE), offer.to_string()).unwrap();

        let stamp = BackupStamp {
            epoch: 0,
            sequence: 0,
            host: Uuid::nil(),
            size: api::Mib::ZERO,
            branch: None,
        };
        let request = BackupRequest {
            owner: RetentionOwner::Manual,
            instance: Uuid::nil(),
            name: "web",
            hostname: "host",
            stamp,
            dirs: &[files],
            is_full_read: false,
        };

        self.backup = self.repository.back_up(&request, |_| {}).await.unwrap().backup.id;
    }

    pub fn packs(&self) -> Vec<PathBuf> {
        let list = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        list(&self.dir.path().join("repository/data"))
            .flat_map(|dir| list(&dir))
            .collect()
    }

    pub async fn open(&self) -> BackupContents {
        BackupContents::read(&self.repository, &self.backup)
            .await
            .unwrap()
    }
}

#[tokio::test]
async fn any_range_reads_as_it_was_written() {
    let fixture = Fixture::new().await;
    let file = fixture.open().await.files.remove(LAYER).unwrap();
    assert!(file.blobs.iter().take(8).all(Blob::is_hole));

    let padded = [&fixture.layer[..], &vec![0; 4 * MIB]].concat();
    let mut random = StdRng::seed_from_u64(2);
    for _ in 0..50 {
        let offset = random.random_range(0..19 * MIB);
        let mut buffer = vec![1; random.random_range(0..3 * MIB)];
        file.fill(&mut buffer, offset as u64).unwrap();
        assert!(buffer == padded[offset..][..buffer.len()], "at {offset}");
    }

    for unknown in ["", "latest", "0000000000"] {
        let error = BackupContents::read(&fixture.repository, unknown)
            .await
            .unwrap_err();
        assert!(matches!(error, BackupError::NoSuchBackup { .. }), "{error}");
    }
}

#[tokio::test]
async fn held_files_outlive_their_backup_and_are_followed_through_a_prune() {
    let mut fixture = Fixture::new().await;
    let first = fixture.backup.clone();

    // A fifth of the first pack is then unused, so the prune moves the rest.
    let mut appended = vec![0; MIB];
    StdRng::seed_from_u64(3).fill_bytes(&mut appended);
    fixture.layer.truncate(12 * MIB);
    fixture.back_up(appended).await;

    let (contents, packs) = (fixture.open().await, fixture.packs());
    let hold = contents.reader.hold(&fixture.backup).unwrap();
    assert_eq!(fixture.repository.stored_backups().await.unwrap().len(), 2);

    fixture
        .repository
        .forget(&[first, fixture.backup.clone()])
        .await
        .unwrap();
    fixture.repository.prune().await.unwrap();
    assert!(packs.iter().any(|pack| !pack.exists()));
    assert!(fixture.repository.check_integrity(None).await.unwrap().is_none());

    let blobs = contents.files[LAYER].blobs.iter();
    let read: Vec<_> = blobs.map(|blob| contents.reader.read(blob.id).unwrap()).collect();
    assert!(read.concat() == fixture.layer);

    let refused = contents.reader.hold(&fixture.backup).unwrap_err();
    assert!(matches!(refused, BackupError::NoSuchBackup { .. }), "{refused}");
    let holds = fixture.repository.holds().await.unwrap();
    assert_eq!(holds.into_iter().map(|(id, _)| id).collect::<Vec<_>>(), [hold]);
}
