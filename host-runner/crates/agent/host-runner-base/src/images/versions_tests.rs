//! Tests of retained image versions on a real file system.

use std::fs;
use std::path::Path;

use super::store_tests::{open, overwrite, publish};
use super::{ImageRef, ImageStore};
use crate::sys::clock::now;

fn current(store: &ImageStore) -> ImageRef {
    ImageRef::new("tiny", Some(&store.entry_blocking("tiny").unwrap().digest))
}

fn kernel(store: &ImageStore, image: &ImageRef) -> Vec<u8> {
    let (boot, _) = store.lookup_blocking(image.clone()).unwrap();
    fs::read(boot.kernel.unwrap().path).unwrap()
}

#[test]
fn version_survives_replacement_and_removal_until_pruned() {
    let (state, store) = open();
    publish(&store, "tiny", b"old");
    let old = current(&store);
    publish(&store, "tiny", b"new");
    let new = current(&store);
    assert_eq!(kernel(&store, &"tiny".into()), b"new");
    store.remove("tiny").unwrap();

    let store = ImageStore::open(state.path()).unwrap();
    assert_eq!(store.list_blocking().unwrap(), []);
    assert_eq!(
        (kernel(&store, &old), kernel(&store, &new)),
        (b"old".to_vec(), b"new".to_vec())
    );
    assert_eq!(
        store.unused_versions(&["tiny".into()]),
        [],
        "an unbound instance may need either"
    );
    store
        .prune_versions(&store.unused_versions(std::slice::from_ref(&old)))
        .unwrap();
    assert_eq!(kernel(&store, &old), b"old");
    assert!(store.lookup_blocking(new).is_err());
}

#[test]
fn corrupt_version_falls_back_to_current_image() {
    let (_state, store) = open();
    let file = publish(&store, "tiny", b"old");
    let old = current(&store);
    publish(&store, "tiny", b"new");
    overwrite(&file, b"damaged");
    assert_eq!(kernel(&store, &old), b"new");
}

#[test]
fn version_transfers_to_host_with_different_current_image() {
    let ((_a, source), (_b, target)) = (open(), open());
    publish(&source, "tiny", b"old");
    let old = current(&source);
    publish(&source, "tiny", b"new");
    publish(&target, "tiny", b"other");
    let bundle = source.export_bundle(old.clone()).unwrap();
    assert!(!target.has_version(&bundle.manifest));
    target
        .import_bundle(&bundle.manifest, |_: &Path| bundle.files[0].clone())
        .unwrap();
    assert!(target.has_version(&bundle.manifest));
    assert_eq!(
        (kernel(&target, &old), kernel(&target, &"tiny".into())),
        (b"old".to_vec(), b"other".to_vec())
    );
}

#[test]
fn unbound_instance_gets_version_current_at_creation() {
    let (_state, store) = open();
    let published_at = |content: &[u8], seconds| {
        publish(&store, "tiny", content);
        let manifest = fs::File::open(store.paths().manifest_path("tiny")).unwrap();
        manifest
            .set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds))
            .unwrap();
        current(&store)
    };
    let (first, second) = (published_at(b"first", 100), published_at(b"second", 200));
    let inferred = |seconds: i64| {
        store.infer_version(
            "tiny",
            None,
            api::Timestamp::from_unix_ms(seconds * 1000).unwrap(),
        )
    };
    assert_eq!(
        [inferred(50), inferred(150), inferred(250)],
        [first.clone(), first, second]
    );
    assert!(!store.infer_version("other", None, now()).is_bound());
}
