use std::fs::Permissions;
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt as _;
use std::time::SystemTime;

use api::AddStorage;

use super::*;

/// Returns a state directory, a directory on another file system, and an empty set of storage pools.
fn setup() -> (tempfile::TempDir, tempfile::TempDir, Arc<StoragePools>) {
    let (state, disk) = (
        tempfile::tempdir().unwrap(),
        tempfile::tempdir_in("/dev/shm").unwrap(),
    );
    let storages = Arc::new(StoragePools::open(state.path()).unwrap());
    (state, disk, storages)
}

fn add_request(dir: &Path, name: Option<&str>) -> AddStorage {
    AddStorage {
        path: dir.display().to_string(),
        name: name.map(str::to_owned),
    }
}

fn first_problem(storages: &StoragePools) -> Option<String> {
    storages.list().remove(0).problem
}

#[tokio::test]
async fn removal_that_cannot_be_saved_keeps_the_storage_pool() {
    let (state, disk, storages) = setup();
    storages.add(add_request(disk.path(), Some("nas"))).await.unwrap();
    let config_file = state.path().join("storages.json");
    std::fs::remove_file(&config_file).unwrap();
    std::fs::create_dir(&config_file).unwrap();
    storages.remove("nas").unwrap_err();
    assert_eq!(storages.list().len(), 1);
}

#[tokio::test]
async fn shared_directory_has_same_id_and_name_on_all_hosts() {
    let (_state, disk, atlas) = setup();
    assert_eq!(
        atlas.add(add_request(disk.path(), Some("nas"))).await.unwrap(),
        "nas"
    );
    let (state, _other, borea) = setup();
    for _repeated in 0..2 {
        assert_eq!(
            borea.add(add_request(disk.path(), Some("mine"))).await.unwrap(),
            "nas"
        );
    }
    assert_eq!(atlas.list()[0].id, borea.list()[0].id);
    let reopened = Arc::new(StoragePools::open(state.path()).unwrap());
    assert!(
        first_problem(&reopened).is_some(),
        "unavailable until first probed"
    );
    reopened.probe_at_startup().await;
    assert_eq!(first_problem(&reopened), None);
    assert!(
        reopened
            .data_dir("nas")
            .unwrap()
            .starts_with(disk.path().canonicalize().unwrap())
    );

    // A host that already uses the name for another directory picks a different one.
    let (_state, other, cyrus) = setup();
    assert_eq!(
        cyrus.add(add_request(other.path(), Some("nas"))).await.unwrap(),
        "nas"
    );
    for _repeated in 0..2 {
        assert_eq!(cyrus.add(add_request(disk.path(), None)).await.unwrap(), "nas-2");
    }
    let (share, remounted) = (
        disk.path().join("millpond"),
        tempfile::tempdir_in("/dev/shm").unwrap(),
    );
    std::fs::rename(&share, remounted.path().join("millpond")).unwrap();
    cyrus.probe_at_startup().await;
    assert_eq!(
        cyrus.add(add_request(remounted.path(), None)).await.unwrap(),
        "nas-2"
    );
    std::fs::rename(remounted.path().join("millpond"), &share).unwrap();
    reopened.remove("nas").unwrap();
    assert!(reopened.list().is_empty() && disk.path().join("millpond/storage.json").exists());
}

#[tokio::test]
async fn marker_version_1_is_accepted_and_newer_is_refused() {
    let (_state, disk, storages) = setup();
    let data_dir = disk.path().join("millpond");
    std::fs::create_dir(&data_dir).unwrap();
    std::fs::set_permissions(&data_dir, Permissions::from_mode(0o700)).unwrap();
    let id = "01a29389-00a2-701c-85ae-fe25e59da529";
    for (version, outcome) in [(2, Err(())), (1, Ok("nas".to_owned()))] {
        let marker = format!(r#"{{"millpond_storage": {version}, "id": "{id}", "name": "nas"}}"#);
        std::fs::write(data_dir.join("storage.json"), &marker).unwrap();
        let added = storages.add(add_request(disk.path(), None)).await;
        assert_eq!(added.map_err(drop), outcome, "version {version}");
        assert_eq!(
            std::fs::read_to_string(data_dir.join("storage.json")).unwrap(),
            marker
        );
    }
    assert_eq!(storages.list()[0].id.to_string(), id);
}

#[tokio::test]
async fn copy_is_refused_and_remount_is_recognized() {
    let (_state, disk, storages) = setup();
    let (nas, copy) = (disk.path().join("nas"), disk.path().join("copy"));
    std::fs::create_dir(&nas).unwrap();
    assert_eq!(storages.add(add_request(&nas, None)).await.unwrap(), "nas");
    std::fs::create_dir_all(copy.join("millpond")).unwrap();
    std::fs::set_permissions(copy.join("millpond"), Permissions::from_mode(0o700)).unwrap();
    std::fs::copy(
        nas.join("millpond/storage.json"),
        copy.join("millpond/storage.json"),
    )
    .unwrap();
    let refused = storages
        .add(add_request(&copy, None))
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("a copy of it"), "{refused}");

    let remounted = disk.path().join("moved");
    std::fs::rename(&nas, &remounted).unwrap();
    storages.probe_at_startup().await;
    assert!(first_problem(&storages).is_some());
    assert_eq!(storages.add(add_request(&remounted, None)).await.unwrap(), "nas");
    assert_eq!((storages.list().len(), first_problem(&storages)), (1, None));
}

#[tokio::test]
async fn default_name_is_normalized_and_unique() {
    let (_state, disk, storages) = setup();
    for (dir, name) in [
        ("Big disk", "big-disk"),
        ("a/big_disk", "big-disk-2"),
        ("磁盘", "storage"),
        ("default", "storage-2"),
    ] {
        let dir = disk.path().join(dir);
        std::fs::create_dir_all(&dir).unwrap();
        assert_eq!(storages.add(add_request(&dir, None)).await.unwrap(), name);
    }
}

#[tokio::test]
async fn unsuitable_directory_is_refused_with_remedy() {
    let (_state, disk, storages) = setup();
    std::fs::write(disk.path().join("file"), "").unwrap();
    let world_writable = disk.path().join("open");
    std::fs::create_dir_all(world_writable.join("millpond")).unwrap();
    std::fs::set_permissions(
        world_writable.join("millpond"),
        std::os::unix::fs::PermissionsExt::from_mode(0o777),
    )
    .unwrap();
    let newer_version = disk.path().join("later");
    std::fs::create_dir_all(newer_version.join("millpond")).unwrap();
    let marker = r#"{"millpond_storage": 2, "id": "0197a6b4-0000-7000-8000-0000000000aa", "name": "nas"}"#;
    std::fs::write(newer_version.join("millpond/storage.json"), marker).unwrap();
    for (path, expected) in [
        (PathBuf::from("mnt"), "absolute path"),
        (disk.path().join("none"), "does not exist"),
        (disk.path().join("file"), "a file"),
        (world_writable, "other users"),
        (newer_version, "newer Millpond"),
    ] {
        let error = storages.add(add_request(&path, None)).await.unwrap_err().to_api();
        assert!(
            error.code == ErrorCode::StorageUnfit && error.message.contains(expected),
            "{error}"
        );
        assert!(error.details.contains_key("remedy"));
    }
    assert!(storages.list().is_empty());
}

#[test]
fn storage_owned_by_root_is_refused_with_working_remedy() {
    if !rustix::process::geteuid().is_root() {
        prerequisites::skip("switching users requires root");
        return;
    }
    let (_state, disk, _storages) = setup();
    let path = disk.path().to_owned();
    std::fs::set_permissions(&path, Permissions::from_mode(0o777)).unwrap();
    layout::prepare(&path, "nas").unwrap();
    let as_user = std::thread::spawn(move || {
        rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(64_123)).unwrap();
        let unfit = layout::prepare(&path, "nas").unwrap_err();
        let subdir = path.join("laptop");
        std::fs::create_dir(&subdir).unwrap();
        layout::prepare(&subdir, "nas").expect("the remedy should work");
        StorageError::Unsuitable { path, unfit }.to_api()
    });
    let error = as_user.join().unwrap();
    assert!(error.message.contains("is private to root"), "{error}");
    assert_eq!(
        (&error.details["why"], &error.details["owner"]),
        (&"anothers".into(), &"root".into())
    );
}

#[tokio::test]
async fn unmounted_storage_is_unavailable_not_empty() {
    let (_state, disk, storages) = setup();
    storages.add(add_request(disk.path(), Some("nas"))).await.unwrap();
    let (mounted, unmounted) = (disk.path().join("millpond"), disk.path().join("away"));
    std::fs::rename(&mounted, &unmounted).unwrap();
    storages.probe_all(&InstancesByStorage::new(), &|_| None).await;
    assert!(first_problem(&storages).unwrap().contains("not mounted"));
    let error = storages.data_dir("nas").unwrap_err().to_api();
    assert_eq!(
        (error.code, &error.details["storage"]),
        (ErrorCode::StorageLost, &"nas".into())
    );
    assert!(
        storages.list()[0].space.total > Mib::ZERO,
        "the last known size is retained"
    );
    std::fs::rename(&unmounted, &mounted).unwrap();
    storages.probe_all(&InstancesByStorage::new(), &|_| None).await;
    assert_eq!(first_problem(&storages), None);
}

/// Opening a FIFO without a writer blocks, like I/O on an unreachable file server.
#[tokio::test]
async fn hung_probe_times_out_without_blocking_callers() {
    let (_state, disk, storages) = setup();
    storages.add(add_request(disk.path(), Some("nas"))).await.unwrap();
    let marker = disk.path().join("millpond/storage.json");
    std::fs::remove_file(&marker).unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &marker,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
        0,
    )
    .unwrap();
    let probe = storages.probe_all(&InstancesByStorage::new(), &|_| None);
    let now = Instant::now();
    let problem_at = |now| storages.entries()[0].problem(now);
    assert_eq!(problem_at(now), None, "a slow server is not unavailable yet");
    assert!(
        problem_at(now + PROBE_TIMEOUT)
            .unwrap()
            .contains("has not responded for 12 s")
    );
    // The first probe is still pending, so this starts no second one.
    drop(storages.probe_all(&InstancesByStorage::new(), &|_| None));
    std::fs::write(&marker, "{}").unwrap();
    probe.await;
    assert!(
        problem_at(now + PROBE_TIMEOUT)
            .unwrap()
            .contains("cannot be read")
    );
}

#[tokio::test]
async fn image_is_copied_once_and_pruned_after_an_hour() {
    let (state, disk, storages) = setup();
    storages.add(add_request(disk.path(), Some("nas"))).await.unwrap();
    let blob = state.path().join("sha256-1234");
    std::fs::write(&blob, "root file system").unwrap();
    let image = || {
        storages
            .ensure_image("nas", &blob, &mut |_| ControlFlow::Continue(()))
            .unwrap()
    };
    let copy = image();
    assert_eq!(std::fs::read(&copy).unwrap(), b"root file system");
    std::fs::remove_file(&blob).unwrap();
    assert_eq!(image(), copy, "the existing copy is reused");
    let (id, now) = (storages.list()[0].id, SystemTime::now());
    let probe = |now| layout::probe(disk.path(), id, &BTreeSet::new(), now).unwrap();
    let in_an_hour = now + Duration::from_secs(3_601);
    let other = disk.path().join("millpond/needs-it");
    std::fs::hard_link(&copy, &other).unwrap();
    probe(in_an_hour);
    assert!(copy.exists(), "a disk is backed by the image");
    std::fs::remove_file(&other).unwrap();
    probe(now);
    assert!(copy.exists(), "another host may be about to use the image");
    probe(in_an_hour + Duration::from_secs(60));
    assert!(!copy.exists());
}

#[tokio::test]
async fn released_list_is_read_and_written_unchanged() {
    let (state, disk, _) = setup();
    let path = state.path().join("storages.json");
    let released =
        serde_json::json!({"id": "0197a6b4-0000-7000-8000-0000000000aa", "name": "nas", "path": "/mnt/nas"});
    std::fs::write(&path, format!("[{released}]")).unwrap();
    let storages = StoragePools::open(state.path()).unwrap();
    assert_eq!(storages.list()[0].backend, StorageBackend::Directory);
    storages.add(add_request(disk.path(), None)).await.unwrap();
    let saved: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!(saved[0], released);
}

#[test]
fn ceph_storage_has_no_directory_and_ignores_outdated_probes() {
    let state = tempfile::tempdir().unwrap();
    let id = Uuid::from_u128(1);
    let list = serde_json::json!([{"id": id, "name": "vms", "path": "rbd:vms", "ceph": {
        "fsid": Uuid::from_u128(2), "monitors": [{"host": "mon", "port": null}], "pool": "vms", "user": "millpond",
    }}]);
    std::fs::write(state.path().join("storages.json"), list.to_string()).unwrap();
    let storages = StoragePools::open(state.path()).unwrap();
    assert!(storages.ceph("vms").unwrap_err().unavailable_storage().is_some());
    assert_eq!(storages.ceph("other").unwrap(), None);

    let started_at = Instant::now();
    storages.entries()[0].probe_started_at = Some(started_at);
    let outcome = |result| ProbeOutcome {
        result,
        pause: CEPH_POLL_INTERVAL,
    };
    storages.record_probe(id, started_at, outcome(Ok(Measurement::default())));
    storages.record_probe(id, started_at, outcome(Err("the old key is rejected".to_owned())));
    let pool = storages.ceph("vms").unwrap().unwrap();
    assert!(pool.key_file.starts_with(state.path()));
    assert_eq!(
        storages.data_dir("vms").unwrap_err().err.kind(),
        std::io::ErrorKind::Unsupported
    );
    let is_due = |now| storages.entries()[0].is_probe_due(now);
    assert!(!is_due(started_at) && is_due(Instant::now() + CEPH_POLL_INTERVAL));
}
