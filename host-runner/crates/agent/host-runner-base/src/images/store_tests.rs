//! Tests of the image store on a real file system.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api::{DetailValue, ErrorCode, ImageState};
use tempfile::TempDir;

use super::manifest::{ImageManifest, tests::sample};
use super::{ImageError, ImageStore};

pub(super) fn publish(store: &ImageStore, name: &str, kernel: &[u8]) -> PathBuf {
    let staging = store.stage().unwrap();
    let file = staging.dir().join("kernel");
    fs::write(&file, kernel).unwrap();
    let kernel = staging.add_blob(&file).unwrap();
    let path = store.paths().blobs.join(kernel.digest.blob_name());
    staging
        .publish(&ImageManifest {
            kernel: Some(kernel),
            ..sample(name)
        })
        .unwrap();
    path
}

pub(super) fn open() -> (TempDir, ImageStore) {
    let state = TempDir::new().unwrap();
    let store = ImageStore::open(state.path()).unwrap();
    (state, store)
}

/// Corrupts a read-only file by replacing its content.
pub(super) fn overwrite(path: &Path, content: &[u8]) {
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    fs::write(path, content).unwrap();
}

#[tokio::test]
async fn published_image_is_listed_and_resolves_read_only() {
    let (_state, store) = open();
    let kernel = publish(&store, "tiny", b"kernel");

    let images = store.list().await.unwrap();
    assert_eq!(images.len(), 1);
    assert_eq!((images[0].state, &images[0].problem), (ImageState::Ready, &None));

    let boot = store.resolve("tiny").await.unwrap();
    assert_eq!(boot.kernel.unwrap().path, kernel);
    assert_eq!(boot.digest, images[0].digest);
    assert_eq!(fs::metadata(&kernel).unwrap().permissions().mode() & 0o777, 0o444);
}

#[tokio::test]
async fn digest_is_identical_across_stores() {
    let (_a, first) = open();
    let (_b, second) = open();
    publish(&first, "tiny", b"kernel");
    publish(&second, "tiny", b"kernel");
    let digest = |images: Vec<api::Image>| images[0].digest.clone();
    assert_eq!(
        digest(first.list().await.unwrap()),
        digest(second.list().await.unwrap())
    );
}

#[tokio::test]
async fn corruption_is_detected_after_successful_verification() {
    let (_state, store) = open();
    let kernel = publish(&store, "tiny-linux", b"kernel");
    store.resolve("tiny-linux").await.unwrap();

    for (damage, problem) in [
        (&b"KERNEL"[..], "does not match its digest"),
        (b"short", "has 5 bytes instead of 6"),
    ] {
        overwrite(&kernel, damage);
        let images = store.list().await.unwrap();
        assert_eq!(images[0].state, ImageState::Corrupt);
        let reported = images[0].problem.clone().unwrap();
        assert!(
            reported.contains(problem) && reported.contains("millpondctl image build-tiny"),
            "{reported}"
        );
    }

    fs::remove_file(&kernel).unwrap();
    let error = store.resolve("tiny-linux").await.unwrap_err().to_api();
    assert_eq!(error.code, ErrorCode::ImageCorrupt);
    assert_eq!(
        error.details["file"],
        DetailValue::Text(kernel.display().to_string())
    );
    assert!(error.details.contains_key("remedy"));
}

#[tokio::test]
async fn republishing_repairs_corrupt_image() {
    let (_state, store) = open();
    let kernel = publish(&store, "tiny", b"kernel");
    overwrite(&kernel, b"KERNEL");
    assert!(store.resolve("tiny").await.is_err());
    publish(&store, "tiny", b"kernel");
    store.resolve("tiny").await.unwrap();
}

#[tokio::test]
async fn symlinked_blob_counts_as_corrupt() {
    let (state, store) = open();
    let kernel = publish(&store, "tiny", b"kernel");
    let link_target = state.path().join("elsewhere");
    fs::rename(&kernel, &link_target).unwrap();
    std::os::unix::fs::symlink(&link_target, &kernel).unwrap();
    let err = store.resolve("tiny").await.unwrap_err();
    assert!(matches!(err, ImageError::Corrupt { .. }), "{err}");
}

#[tokio::test]
async fn unreadable_manifest_affects_only_its_image() {
    let (_state, store) = open();
    publish(&store, "good", b"kernel");
    fs::write(store.paths().manifest_path("bad"), b"{").unwrap();
    fs::write(store.paths().manifest_path("huge"), vec![b' '; 70_000]).unwrap();
    let states: Vec<_> = store
        .list()
        .await
        .unwrap()
        .into_iter()
        .map(|image| (image.name, image.state))
        .collect();
    assert_eq!(
        states,
        [
            ("bad".to_owned(), ImageState::Corrupt),
            ("good".to_owned(), ImageState::Ready),
            ("huge".to_owned(), ImageState::Corrupt),
        ]
    );
}

#[tokio::test]
async fn invalid_and_path_traversing_names_are_rejected() {
    let (_state, store) = open();
    for name in ["../tiny", "a/../b", "a\0b", "Tiny", "a\n"] {
        let error = store.resolve(name).await.unwrap_err().to_api();
        assert_eq!(error.code, ErrorCode::InvalidName, "{name:?}");
    }
    let missing = store.resolve("absent").await.unwrap_err().to_api();
    assert_eq!(missing.code, ErrorCode::ImageNotFound);
    // The empty name stands for no image.
    assert_eq!(store.resolve("").await.unwrap().files().count(), 0);
}

#[test]
fn open_cleans_up_after_crashed_build() {
    let (state, store) = open();
    let kernel = publish(&store, "tiny", b"kernel");
    let staged = store.paths().staging.join("build-x");
    fs::create_dir(&staged).unwrap();
    fs::write(staged.join("half"), b"x").unwrap();
    let orphan = store.paths().blobs.join(format!("sha256-{}", "0".repeat(64)));
    fs::write(&orphan, b"x").unwrap();

    ImageStore::open(state.path()).unwrap();
    assert!(!staged.exists() && !orphan.exists() && kernel.exists());
}

#[test]
fn open_preserves_running_build() {
    let (state, store) = open();
    let staging = store.stage().unwrap();
    ImageStore::open(state.path()).unwrap();
    assert!(staging.dir().exists());
    assert!(matches!(store.stage(), Err(ImageError::Busy)));
    let dir = staging.dir().to_owned();
    drop(staging);
    assert!(!dir.exists(), "an aborted build must leave nothing behind");
}

#[test]
fn unreadable_manifest_blocks_blob_collection() {
    let (state, store) = open();
    let kernel = publish(&store, "tiny", b"kernel");
    fs::remove_file(store.paths().manifest_path("tiny")).unwrap();
    fs::write(store.paths().manifest_path("tiny"), b"{").unwrap();
    ImageStore::open(state.path()).unwrap();
    assert!(kernel.exists());
}

/// Special files in the manifest directory, whether placed by mistake or maliciously, must not hide other
/// images or block the agent.
#[tokio::test]
async fn special_manifest_files_do_not_hide_other_images() {
    let (state, store) = open();
    publish(&store, "tiny", b"kernel");
    let manifests = store.paths().manifest_path("x").parent().unwrap().to_owned();
    fs::create_dir(manifests.join("folder.json")).unwrap();
    std::os::unix::fs::symlink(manifests.join("tiny.json"), manifests.join("link.json")).unwrap();
    let fifo = std::process::Command::new("mkfifo")
        .arg(manifests.join("pipe.json"))
        .status();
    assert!(fifo.unwrap().success());
    let listed = tokio::time::timeout(std::time::Duration::from_secs(20), store.list())
        .await
        .expect("listing must not block");
    let states: Vec<_> = listed
        .unwrap()
        .into_iter()
        .map(|image| (image.name, image.state))
        .collect();
    let corrupt = |name: &str| (name.to_owned(), ImageState::Corrupt);
    assert_eq!(
        states,
        [
            corrupt("folder"),
            corrupt("link"),
            corrupt("pipe"),
            ("tiny".to_owned(), ImageState::Ready)
        ]
    );
    // They must not prevent reopening the store either, or cause blobs to be collected.
    let store = ImageStore::open(state.path()).unwrap();
    store.resolve("tiny").await.unwrap();
}

#[tokio::test]
async fn read_only_open_creates_nothing() {
    let state = TempDir::new().unwrap();
    assert!(
        ImageStore::open_read_only(state.path())
            .list()
            .await
            .unwrap()
            .is_empty()
    );
    assert_eq!(fs::read_dir(state.path()).unwrap().count(), 0);
}

#[test]
fn transferred_image_keeps_its_digest() {
    let (_a, first) = open();
    let (_b, second) = open();
    publish(&first, "tiny", b"kernel");
    let bundle = first.export_bundle("tiny").unwrap();
    let received_path = |stored: &Path| first.paths().blobs.join(stored.file_name().unwrap());
    second.import_bundle(&bundle.manifest, received_path).unwrap();
    let digest = |store: &ImageStore| store.entry_blocking("tiny").unwrap().digest;
    assert_eq!(digest(&first), digest(&second));

    // An existing image stays current when another one arrives under its name.
    let (_c, other) = open();
    publish(&other, "tiny", b"another kernel");
    let original = digest(&other);
    other.import_bundle(&bundle.manifest, received_path).unwrap();
    assert_eq!(digest(&other), original);
}

#[test]
fn invalid_bundle_is_rejected() {
    let (_a, first) = open();
    let (state, second) = open();
    publish(&first, "tiny", b"kernel");
    let bundle = first.export_bundle("tiny").unwrap();
    let wrong = state.path().join("wrong");
    fs::write(&wrong, b"kernex").unwrap();
    let error = second.import_bundle(&bundle.manifest, |_| wrong.clone());
    assert!(matches!(error, Err(ImageError::Corrupt { .. })));
    let missing = second.import_bundle(&bundle.manifest, |_| state.path().join("none"));
    assert!(matches!(missing, Err(ImageError::File(_))));
    assert!(second.import_bundle("{}", |_| wrong.clone()).is_err());
    assert!(matches!(
        second.export_bundle("tiny"),
        Err(ImageError::NotFound { .. })
    ));
}
