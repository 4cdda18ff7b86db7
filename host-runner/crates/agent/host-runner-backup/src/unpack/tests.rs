use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::reading::tests::{Fixture, LAYER, MIB};

fn names_in(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

fn allocated_mib(dir: &Path) -> u64 {
    let blocks = names_in(dir)
        .into_iter()
        .map(|name| dir.join(name).metadata().unwrap().blocks());
    blocks.sum::<u64>() * 512 / MIB as u64
}

#[tokio::test]
async fn reads_fetch_only_what_they_need_and_only_synced_data_survives_a_crash() {
    let (fixture, dir) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let source = fixture.open().await.files.remove(LAYER).unwrap();
    let (destination, demand) = (Destination::new(dir.path(), LAYER).unwrap(), Arc::default());

    let unpacking = Unpacking::create(vec![(destination.clone(), source.clone())], &demand)
        .await
        .unwrap();
    let (file, layer) = (&unpacking.files[0], unpacking.layer(LAYER).unwrap());
    file.reserve(10 * MIB as u64).unwrap();
    let read = |offset: usize| {
        let mut buffer = [0; 4096];
        layer.fill(&mut buffer, offset as u64).unwrap();
        assert_eq!(buffer, fixture.layer[offset..][..4096]);
    };

    let all = file.missing_bytes();
    read(0);
    assert_eq!(file.missing_bytes(), all);
    read(4 * MIB);
    assert!((1..all).contains(&file.missing_bytes()));
    assert!(file.finish().is_err());
    assert_eq!(allocated_mib(dir.path()), 10);

    // A power cut loses what has come after the flush.
    let (durable, missing) = (file.sync().unwrap(), file.missing_bytes());
    let offset = 14 * MIB - 4096;
    assert!(!file.missing(source.blobs_at(offset as u64, 1)).is_empty());
    read(offset);
    let partial = fs::File::options()
        .write(true)
        .open(dir.path().join(format!("restoring-{LAYER}")));
    partial.unwrap().write_all_at(&[0; 4096], offset as u64).unwrap();

    let resumed = PartialFile::open(destination, source, &durable).unwrap();
    assert_eq!(resumed.missing_bytes(), missing);
    Unpacking::new(vec![resumed], &demand)
        .complete(&RestoreProgress::default())
        .await
        .unwrap();

    assert_eq!(
        (names_in(dir.path()), allocated_mib(dir.path())),
        (vec![LAYER.to_owned()], 10)
    );
    assert!(fs::read(dir.path().join(LAYER)).unwrap() == fixture.layer);
}

#[tokio::test]
async fn damage_keeps_no_other_data_back_and_never_reaches_the_file() {
    let (mut fixture, dir) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let first_pack = fixture
        .packs()
        .into_iter()
        .max_by_key(|pack| pack.metadata().unwrap().len())
        .unwrap();
    let mut appended = vec![0; 4 * MIB];
    StdRng::seed_from_u64(4).fill_bytes(&mut appended);
    fixture.back_up(appended).await;

    let source = fixture.open().await.files.remove(LAYER).unwrap();
    let files = vec![(Destination::new(dir.path(), LAYER).unwrap(), source.clone())];
    let unpacking = Unpacking::create(files, &Arc::default()).await.unwrap();
    let progress = RestoreProgress::default();

    let intact = fs::read(&first_pack).unwrap();
    let replace_pack = |content: &[u8]| {
        fs::remove_file(&first_pack).unwrap();
        fs::write(&first_pack, content).unwrap();
    };
    replace_pack(&vec![7; intact.len()]);

    // Each failed attempt gets past at least one damaged blob.
    let last = source.blobs.len() - 1;
    for attempt in 0.. {
        let error = unpacking.complete(&progress).await.unwrap_err();
        assert!(matches!(error, BackupError::Damaged { .. }), "{error}");
        if unpacking.files[0].missing(last..last + 1).is_empty() {
            break;
        }
        assert!(attempt < source.blobs.len());
    }
    let layer = unpacking.layer(LAYER).unwrap();
    assert!(layer.fill(&mut [0; 512], 4 * MIB as u64).is_err());

    replace_pack(&intact);
    unpacking.complete(&progress).await.unwrap();
    assert!(fs::read(dir.path().join(LAYER)).unwrap() == fixture.layer);
}
