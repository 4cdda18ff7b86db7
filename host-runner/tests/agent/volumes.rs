//! One behavioural suite for both implementations of `Volume`, and what only RBD volumes have: owners, base
//! images and deferred removal.

use std::collections::BTreeSet;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::Command;

use host_runner_base::storage::disks::Disk;
use host_runner_base::storage::file_volume::FileVolume;
use host_runner_base::storage::volume::{DiskBackend, Volume, VolumeContents};

const MIB: usize = 1 << 20;

fn keep_going(_percent: u8) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn bytes(mib: usize) -> u64 {
    (mib * MIB) as u64
}

/// Fills one MiB with `value`, as a guest would.
fn write(volume: &dyn Volume, mib: usize, value: u8) {
    let mut command = Command::new("qemu-io");
    command.args(["-c", &format!("write -P {value} {mib}M 1M")]);
    match volume.backend().unwrap() {
        DiskBackend::Files(chain) => command.args(["-f", chain[0].format.as_str()]).arg(&chain[0].path),
        DiskBackend::Restoring(_) => panic!("no restore is under way"),
        DiskBackend::Rbd(image) => {
            let (pool, (host, port)) = (&image.pool, image.pool.qemu_servers().remove(0));
            let secret = format!("secret,id=key,format=base64,file={}", pool.key_file.display());
            let options = format!(
                "driver=rbd,conf=/dev/null,pool={},image={},user={},key-secret=key,server.0.host={host},server.0.port={port}",
                pool.pool, image.name, pool.user
            );
            command.args(["--object", &secret, "--image-opts", &options])
        }
    };
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Returns the value that fills each MiB of a snapshot, or else of the current contents.
fn read(volume: &dyn Volume, layer: Option<&str>) -> Vec<u8> {
    let pinned = volume.pin(layer).unwrap();
    pinned.fetch(&mut keep_going).unwrap();
    let flat = tempfile::NamedTempFile::new().unwrap();
    Disk::flatten(&pinned.files, flat.path(), &mut keep_going).unwrap();
    let value = |chunk: &[u8]| {
        assert!(chunk == vec![chunk[0]; MIB], "a MiB has mixed contents");
        chunk[0]
    };
    fs::read(flat.path()).unwrap().chunks(MIB).map(value).collect()
}

fn new_dir(root: &Path, name: &str) -> PathBuf {
    fs::create_dir_all(root.join(name)).unwrap();
    root.join(name)
}

/// Writes an image's disk of two MiB, which are filled with 7 and 0.
fn image_contents(root: &Path) -> VolumeContents {
    let path = root.join("sha256_0123");
    fs::write(&path, [vec![7; MIB], vec![0; MIB]].concat()).unwrap();
    VolumeContents::Image(path)
}

/// Takes volumes through their life, and removes them all. `open` returns a disk of an instance directory.
fn check_life_cycle(root: &Path, open: &dyn Fn(PathBuf, usize) -> Box<dyn Volume>) {
    let (dir, image) = (new_dir(root, "original"), image_contents(root));
    let [disk, sibling, blank] = [0, 1, 2].map(|index| open(dir.clone(), index));
    assert!(!disk.exists());
    disk.create(bytes(3), &image, &mut keep_going).unwrap();
    sibling.create(bytes(2), &image, &mut keep_going).unwrap();
    blank
        .create(bytes(1), &VolumeContents::Blank, &mut keep_going)
        .unwrap();
    disk.prepare_for_guest().unwrap();
    assert_eq!(
        (read(&*disk, None), read(&*blank, None)),
        (vec![7, 0, 0], vec![0])
    );

    write(&*disk, 1, 1);
    let (first, live_step) = disk.snapshot(None).unwrap();
    assert_eq!(live_step, None);
    disk.grow(bytes(4)).unwrap();
    disk.grow(bytes(1)).unwrap();
    write(&*disk, 0, 2);
    write(&*disk, 3, 2);
    let second = disk.snapshot(None).unwrap().0;
    write(&*disk, 2, 3);
    assert_eq!(read(&*disk, None), [2, 1, 3, 2]);
    assert_eq!(read(&*disk, Some(&first)), [7, 1, 0]);

    let mut retained = BTreeSet::from([first.clone(), second.clone()]);
    while disk.compact(&retained, true, &mut keep_going).unwrap() {}
    disk.roll_back(&first, &retained).unwrap();
    assert_eq!(read(&*disk, None), [7, 1, 0, 0], "the size is kept");
    disk.roll_back(&second, &retained).unwrap();
    assert_eq!(
        (read(&*disk, None), disk.size().unwrap()),
        (vec![2, 1, 0, 2], bytes(4))
    );

    let clone = open(new_dir(root, "clone"), 0);
    let source = VolumeContents::Snapshot {
        dir: disk.dir().to_owned(),
        layer: first.clone(),
    };
    clone.create(bytes(4), &source, &mut keep_going).unwrap();
    write(&*clone, 2, 4);
    retained.remove(&first);
    for _ in 0..2 {
        disk.delete_snapshot(&first, &retained).unwrap();
    }
    assert!(disk.roll_back("layer-unknown.raw", &retained).is_err());
    assert!(!disk.may_be_rolled_back_to("layer-unknown.raw"));
    assert_eq!(read(&*disk, None), [2, 1, 0, 2]);

    for _ in 0..2 {
        disk.remove(&retained).unwrap();
    }
    assert!(!disk.exists());
    assert_eq!(
        (read(&*clone, None), read(&*sibling, None)),
        (vec![7, 1, 4, 0], vec![7, 0])
    );
    for volume in [clone, sibling, blank] {
        volume.remove(&BTreeSet::new()).unwrap();
    }
    for name in ["original", "clone"] {
        let left: Vec<_> = fs::read_dir(root.join(name)).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
fn file_volumes_keep_their_data_through_their_life_cycle() {
    let root = tempfile::tempdir().unwrap();
    check_life_cycle(root.path(), &|dir, index| {
        Box::new(FileVolume::new(dir, index, None))
    });
}

mod long {
    use ::support::CephCluster;
    use api::ErrorCode;
    use host_runner_base::storage::ceph::{CephPool, Monitor};
    use host_runner_base::storage::rbd::{RbdStorage, RbdVolume, RemovalQueue};
    use uuid::Uuid;

    use super::*;

    struct Fixture {
        cluster: CephCluster,
        root: tempfile::TempDir,
        storage: RbdStorage,
        removals: RemovalQueue,
    }

    impl Fixture {
        fn start() -> Self {
            let (cluster, root) = (CephCluster::start().unwrap(), tempfile::tempdir().unwrap());
            let key_file = root.path().join("key");
            fs::write(&key_file, cluster.key()).unwrap();
            let monitor: std::net::SocketAddr = cluster.monitor().parse().unwrap();
            let pool = CephPool {
                fsid: Uuid::nil(),
                monitors: vec![Monitor {
                    host: monitor.ip().to_string(),
                    port: Some(monitor.port()),
                }],
                pool: CephCluster::POOL.to_owned(),
                user: CephCluster::USER.to_owned(),
                key_file,
            };
            Self {
                cluster,
                removals: RemovalQueue::new(root.path()),
                root,
                storage: RbdStorage {
                    id: Uuid::now_v7(),
                    name: "ceph".to_owned(),
                    pool,
                    problem: None,
                },
            }
        }

        fn open(&self, dir: PathBuf, index: usize) -> RbdVolume {
            RbdVolume::new(dir, index, self.storage.clone(), self.removals.clone())
        }

        fn volume(&self, name: &str) -> RbdVolume {
            self.open(new_dir(self.root.path(), name), 0)
        }

        /// Processes the removal queue, and returns the names of the images that are left, even in the trash.
        fn remaining_images(&self) -> Vec<String> {
            let storages = std::slice::from_ref(&self.storage);
            self.removals.process(storages, &mut keep_going).unwrap();
            let listed = self.cluster.rbd(&["ls", CephCluster::POOL]).unwrap();
            let trash = self
                .cluster
                .rbd(&["trash", "ls", "--all", CephCluster::POOL])
                .unwrap();
            listed.lines().chain(trash.lines()).map(str::to_owned).collect()
        }

        fn assert_pool_is_empty(&self) {
            assert_eq!(self.remaining_images(), Vec::<String>::new());
        }
    }

    fn check_only_the_owner_changes_an_image(ceph: &Fixture) {
        let [old, new, replica] = ["old", "new", "replica"].map(|name| ceph.volume(name));
        let none = BTreeSet::new();
        old.create(bytes(1), &VolumeContents::Blank, &mut keep_going)
            .unwrap();
        let (name, layer) = (old.image_name().unwrap(), old.snapshot(None).unwrap().0);
        write(&old, 0, 5);
        assert!(new.link("someone-elses-image").is_err());
        new.link(&name).unwrap();
        replica.link(&name).unwrap();
        new.claim(2).unwrap();
        for stale in [&old, &replica] {
            let refusal = stale.prepare_for_guest().unwrap_err().to_api();
            assert_eq!(refusal.code, ErrorCode::MayRunElsewhere);
            assert!(stale.claim(1).is_err() && stale.grow(bytes(2)).is_err());
            assert!(stale.roll_back(&layer, &none).is_err() && stale.snapshot(None).is_err());
            assert!(stale.pin(None).is_err() && stale.compact(&none, true, &mut keep_going).is_err());
            stale.delete_snapshot(&layer, &none).unwrap();
            ceph.removals.push_all(stale.dir()).unwrap();
        }
        assert_eq!(ceph.remaining_images(), [name.as_str()]);
        assert_eq!((read(&new, None), read(&new, Some(&layer))), (vec![5], vec![0]));

        // A failover that went no further is forgotten once the owner's guest runs again.
        new.fence(3).unwrap();
        for (is_open, failover_epoch) in [(false, 3), (true, 0)] {
            new.secure(Uuid::nil(), 2, is_open).unwrap();
            assert_eq!(new.epochs().unwrap().failover, failover_epoch);
        }

        // A rollback that its host did not finish is completed before the next start.
        new.grow(bytes(2)).unwrap();
        new.prepare_rollback(&layer).unwrap();
        assert!(new.may_be_rolled_back_to(&layer));
        new.prepare_for_guest().unwrap();
        assert!(!new.may_be_rolled_back_to(&layer));
        assert_eq!(read(&new, None), [0, 0]);

        new.compact(&none, true, &mut keep_going).unwrap();
        assert!(
            new.pin(Some(&layer)).is_err(),
            "an unrecorded snapshot is removed"
        );
        new.remove(&none).unwrap();
    }

    fn check_concurrent_clones_share_one_base(ceph: &Fixture) {
        let image = image_contents(ceph.root.path());
        let cancelled = ceph.volume("cancelled");
        assert!(
            cancelled
                .create(bytes(2), &image, &mut |_| ControlFlow::Break(()))
                .is_err()
        );
        assert!(!cancelled.exists());
        let volumes = ["a", "b", "c"].map(|name| ceph.volume(name));
        std::thread::scope(|scope| {
            for volume in &volumes {
                scope.spawn(|| volume.create(bytes(2), &image, &mut keep_going).unwrap());
            }
        });
        let images = ceph.cluster.rbd(&["ls", CephCluster::POOL]).unwrap();
        assert_eq!(images.matches("millpond-image-").count(), 1, "{images}");
        for volume in &volumes {
            assert_eq!(read(volume, None), [7, 0]);
            volume.remove(&BTreeSet::new()).unwrap();
        }
    }

    fn check_removal_waits_for_ceph(ceph: &Fixture) {
        let volume = ceph.volume("outage");
        volume
            .create(bytes(1), &VolumeContents::Blank, &mut keep_going)
            .unwrap();
        let down = RbdStorage {
            problem: Some("it is not responding".to_owned()),
            ..ceph.storage.clone()
        };
        let during = RbdVolume::new(volume.dir().to_owned(), 0, down.clone(), ceph.removals.clone());
        assert_eq!(during.size().unwrap_err().to_api().code, ErrorCode::StorageLost);
        during.remove(&BTreeSet::new()).unwrap();
        ceph.removals.process(&[down], &mut keep_going).unwrap();
    }

    /// One test, because a cluster takes a while to start.
    #[test]
    fn rbd_volumes_keep_their_data_and_leak_no_image() {
        let ceph = Fixture::start();
        check_life_cycle(ceph.root.path(), &|dir, index| Box::new(ceph.open(dir, index)));
        ceph.assert_pool_is_empty();
        check_only_the_owner_changes_an_image(&ceph);
        ceph.assert_pool_is_empty();
        check_removal_waits_for_ceph(&ceph);
        ceph.assert_pool_is_empty();
        check_concurrent_clones_share_one_base(&ceph);
        // Ceph keeps the watch of the killed upload for 30 seconds, and refuses to remove its image until then.
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(90);
        let storages = std::slice::from_ref(&ceph.storage);
        while let Err(error) = ceph.removals.process(storages, &mut keep_going) {
            assert!(std::time::Instant::now() < deadline, "{error:?}");
        }
        ceph.assert_pool_is_empty();
    }
}
