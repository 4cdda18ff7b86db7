use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const MIB: usize = 1 << 20;

/// A disk and an in-memory model of what its guest has written.
struct DiskFixture {
    _dir: tempfile::TempDir,
    disk: Disk,
    expected: Vec<u8>,
    rng: StdRng,
}

impl DiskFixture {
    /// Creates a raw disk of 4 MiB.
    fn new(seed: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::in_dir(dir.path(), 0);
        let raw = File::create(disk.path(LayerFormat::Raw)).unwrap();
        raw.set_len(4 * MIB as u64).unwrap();
        Self {
            _dir: dir,
            disk,
            expected: vec![0; 4 * MIB],
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Writes random ranges, some of them zeroes.
    fn write(&mut self) {
        let chain = self.disk.chain().unwrap();
        for _ in 0..12 {
            let length = self.rng.random_range(1..70_000);
            let offset = self.rng.random_range(0..self.expected.len() - length);
            let bytes = vec![self.rng.random_range(0..3_u8); length];
            image::write(&chain, &bytes, offset as u64).unwrap();
            self.expected[offset..offset + length].copy_from_slice(&bytes);
        }
    }

    fn contents(&self) -> Vec<u8> {
        read_flattened(&self.disk.chain().unwrap())
    }

    fn file_count(&self) -> usize {
        fs::read_dir(&self.disk.dir).unwrap().count()
    }
}

fn read_flattened(chain: &[DiskFile]) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    Disk::flatten(chain, file.path(), &mut keep_going).unwrap();
    fs::read(file.path()).unwrap()
}

fn keep_going(_percent: u8) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn layer_set<const N: usize>(names: [&String; N]) -> BTreeSet<String> {
    names.into_iter().cloned().collect()
}

#[test]
fn disk_rolls_back_to_any_frozen_layer() {
    for seed in 0..4 {
        let mut fixture = DiskFixture::new(seed);
        let mut snapshots = Vec::new();
        for _ in 0..3 {
            fixture.write();
            let layer = fixture.disk.freeze_top().unwrap();
            snapshots.push((layer, fixture.expected.clone()));
        }
        fixture.write();
        assert!(fixture.contents() == fixture.expected, "seed {seed}");
        for (layer, frozen_contents) in &snapshots {
            let chain = fixture.disk.chain_of_layer(layer).unwrap();
            assert!(read_flattened(&chain) == *frozen_contents, "seed {seed}");
        }
        let mut names: BTreeSet<String> = snapshots.iter().map(|(layer, _)| layer.clone()).collect();
        // A layer of another disk of the instance, in a different storage pool.
        names.insert("layer-elsewhere.raw".into());
        // Roll forwards as well as backwards.
        for (layer, frozen_contents) in [&snapshots[0], &snapshots[2], &snapshots[1]] {
            fixture.disk.roll_back(layer, &names).unwrap();
            assert!(fixture.contents() == *frozen_contents, "seed {seed}");
        }
    }
}

#[test]
fn compaction_merges_unreferenced_layers_and_preserves_snapshots() {
    for seed in 0..4 {
        let mut fixture = DiskFixture::new(seed);
        let mut layers = Vec::new();
        for _ in 0..4 {
            fixture.write();
            layers.push((fixture.disk.freeze_top().unwrap(), fixture.expected.clone()));
        }
        fixture.write();
        let [_, (snapshot_layer, snapshot_contents), ..] = layers.as_slice() else {
            panic!()
        };
        let retained = layer_set([snapshot_layer]);
        // While the guest runs, the top layer and the raw base are not merged.
        while fixture.disk.compact(&retained, false, &mut keep_going).unwrap() {}
        assert_eq!(fixture.disk.chain().unwrap().len(), 4, "seed {seed}");
        assert!(fixture.contents() == fixture.expected, "seed {seed}");
        while fixture.disk.compact(&retained, true, &mut keep_going).unwrap() {}
        assert_eq!(fixture.disk.chain().unwrap().len(), 3, "seed {seed}");
        assert!(fixture.contents() == fixture.expected, "seed {seed}");
        assert!(read_flattened(&fixture.disk.chain_of_layer(snapshot_layer).unwrap()) == *snapshot_contents);
        // Without snapshots, the disk collapses into one raw file.
        fixture
            .disk
            .release_layer(snapshot_layer, &BTreeSet::new())
            .unwrap();
        while fixture
            .disk
            .compact(&BTreeSet::new(), true, &mut keep_going)
            .unwrap()
        {}
        assert_eq!(
            fs::read(fixture.disk.path(LayerFormat::Raw)).unwrap(),
            fixture.expected
        );
        assert_eq!(fixture.file_count(), 1, "seed {seed}");
    }
}

#[test]
fn compaction_keeps_layer_shared_by_two_branches() {
    for offline in [false, true] {
        let mut fixture = DiskFixture::new(8);
        let mut layers = Vec::new();
        for _ in 0..3 {
            fixture.write();
            layers.push((fixture.disk.freeze_top().unwrap(), fixture.expected.clone()));
        }
        let [_, (fork, _), (snapshot_layer, snapshot_contents)] = layers.as_slice() else {
            panic!()
        };
        let all = layer_set([fork, snapshot_layer]);
        fixture.disk.roll_back(fork, &all).unwrap();
        let retained = layer_set([snapshot_layer]);
        fixture.disk.release_layer(fork, &retained).unwrap();
        while fixture.disk.compact(&retained, offline, &mut keep_going).unwrap() {}
        assert!(read_flattened(&fixture.disk.chain_of_layer(snapshot_layer).unwrap()) == *snapshot_contents);
    }
}

#[test]
fn cancelled_compaction_loses_no_data() {
    let mut fixture = DiskFixture::new(7);
    for _ in 0..2 {
        fixture.write();
        fixture.disk.freeze_top().unwrap();
    }
    fixture.write();
    let cancelled = fixture
        .disk
        .compact(&BTreeSet::new(), true, &mut |_| ControlFlow::Break(()));
    assert!(cancelled.is_err());
    assert!(fixture.contents() == fixture.expected);
}

#[test]
fn clone_survives_deletion_of_its_source() {
    let mut fixture = DiskFixture::new(1);
    fixture.write();
    let layer = fixture.disk.freeze_top().unwrap();
    let frozen_contents = fixture.expected.clone();
    fixture.write();
    // Use the same file system, like the instance directories of one host.
    let clone_dir = fixture.disk.dir.join("clone");
    fs::create_dir(&clone_dir).unwrap();
    let clone = Disk::in_dir(&clone_dir, 0);
    clone
        .create_from_snapshot(&fixture.disk, &layer, 6 * MIB as u64)
        .unwrap();
    for file in fixture.disk.chain().unwrap() {
        fs::remove_file(file.path).unwrap();
    }
    image::write(&clone.chain().unwrap(), b"its own", 5 * MIB as u64).unwrap();
    let contents = read_flattened(&clone.chain().unwrap());
    assert!(contents[..4 * MIB] == frozen_contents && contents[5 * MIB..].starts_with(b"its own\0"));
}

#[test]
fn writes_to_old_top_stay_visible_after_freeze() {
    let mut fixture = DiskFixture::new(2);
    fixture.write();
    // The hypervisor writes to the old top layer until it is switched to the new one.
    let old_top = File::options()
        .write(true)
        .open(fixture.disk.path(LayerFormat::Raw))
        .unwrap();
    fixture.disk.freeze_top().unwrap();
    old_top.write_all_at(b"late", 100).unwrap();
    fixture.expected[100..104].copy_from_slice(b"late");
    assert!(fixture.contents() == fixture.expected);
    assert!(
        !fixture.disk.path(LayerFormat::Raw).exists(),
        "an older agent must not find a raw disk to boot from"
    );
}

#[test]
fn grown_range_reads_as_zeroes() {
    let mut fixture = DiskFixture::new(3);
    fixture.write();
    let layer = fixture.disk.freeze_top().unwrap();
    for mib in [8, 7] {
        fixture.disk.grow(mib * MIB as u64).unwrap();
        assert_eq!(fixture.disk.top().unwrap().virtual_size, 8 * MIB as u64);
    }
    let contents = fixture.contents();
    assert!(contents[..4 * MIB] == fixture.expected && contents[4 * MIB..].iter().all(|byte| *byte == 0));
    fixture.disk.roll_back(&layer, &layer_set([&layer])).unwrap();
    assert_eq!(fixture.disk.top().unwrap().virtual_size, 8 * MIB as u64);
}

#[test]
fn freeze_fails_at_maximum_chain_length() {
    let fixture = DiskFixture::new(4);
    for _ in 1..MAX_CHAIN_LENGTH {
        fixture.disk.freeze_top().unwrap();
    }
    let error = fixture.disk.freeze_top().unwrap_err();
    assert!(error.err.to_string().contains("delete snapshots"), "{error:?}");
    assert_eq!(fixture.disk.chain().unwrap().len(), MAX_CHAIN_LENGTH);
}

#[test]
fn tampered_headers_and_symlinks_are_rejected() {
    let fixture = DiskFixture::new(5);
    let layer = fixture.disk.freeze_top().unwrap();
    let top = fixture.disk.path(LayerFormat::Qcow2);
    let original = fs::read(&top).unwrap();
    let name_offset = original
        .windows(layer.len())
        .position(|bytes| bytes == layer.as_bytes())
        .unwrap();
    let missing_layer = format!("{:a<1$}", "layer-", layer.len());
    for name in [
        "/etc/shadow",
        "../../ledger.sqlite",
        "json:{}",
        "layer-a/../b",
        &missing_layer,
    ] {
        let mut changed = original.clone();
        changed[name_offset..name_offset + name.len()].copy_from_slice(name.as_bytes());
        changed[16..20].copy_from_slice(&u32::try_from(name.len()).unwrap().to_be_bytes());
        fs::write(&top, changed).unwrap();
        assert!(fixture.disk.chain().is_err(), "{name}");
    }
    // An external data file, another version, a truncated header, an empty file.
    let mut external = original.clone();
    external[79] |= 4;
    let mut older = original.clone();
    older[7] = 2;
    for bytes in [external, older, original[..60].to_vec(), Vec::new()] {
        fs::write(&top, bytes).unwrap();
        assert!(fixture.disk.chain().is_err());
    }
    fs::write(&top, &original).unwrap();
    fs::remove_file(fixture.disk.dir.join(&layer)).unwrap();
    std::os::unix::fs::symlink("/etc/passwd", fixture.disk.dir.join(&layer)).unwrap();
    assert!(
        fixture.disk.chain().is_err(),
        "symbolic links must not be followed"
    );
}

#[test]
fn hole_finder_skips_only_zeroes() {
    let mut fixture = DiskFixture::new(0);
    let size = fixture.expected.len();
    for _ in 0..3 {
        fixture.write();
        let holes = HoleFinder::open(&fixture.disk.chain().unwrap()).unwrap();
        let mut skipped = 0;
        for start in (0..size).step_by(50_000) {
            let end = usize::try_from(holes.next_data(start as u64..size as u64).unwrap()).unwrap();
            assert!(fixture.expected[start..end].iter().all(|byte| *byte == 0));
            skipped += end - start;
        }
        assert!(skipped > 0);
        fixture.disk.freeze_top().unwrap();
    }
}

#[test]
fn batch_of_layers_with_different_sizes_is_merged_at_once() {
    let mut fixture = DiskFixture::new(1);
    for round in 0..9 {
        fixture.expected.resize((4 + round / 3) * MIB, 0);
        fixture.disk.grow(fixture.expected.len() as u64).unwrap();
        fixture.write();
        fixture.disk.freeze_top().unwrap();
    }
    let retained = BTreeSet::new();
    assert!(fixture.disk.compact(&retained, false, &mut keep_going).unwrap());
    assert_eq!(fixture.file_count(), 3);
    assert!(fixture.contents() == fixture.expected);
}
