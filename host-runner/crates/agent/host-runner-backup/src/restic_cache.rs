//! Keeps restic's local cache from growing.
//!
//! restic before 0.17.1 never drops a snapshot from its cache if another host has removed it. Source: restic's
//! issue 4934.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The cache's folder in the state directory.
pub const DIR: &str = "backups-cache";

/// Removes the cached snapshots whose ID is not in `known`. The folders stay, because a running restic needs them.
pub fn remove_unknown_snapshots(cache_dir: &Path, known: &BTreeSet<String>) {
    let shards = entries(cache_dir).flat_map(|repository| entries(&repository.join("snapshots")));
    for file in shards.flat_map(|shard| entries(&shard)) {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        // Any other name is that of a file that restic is still writing.
        let is_id = name.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_id && !known.contains(&*name) {
            let _retried_tomorrow = fs::remove_file(&file);
        }
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_snapshots_are_removed() {
        let cache = tempfile::tempdir().unwrap();
        let files = [
            ("a1/snapshots/0a/0a01", true),
            ("a1/snapshots/0a/0a02", false),
            ("a1/snapshots/0a/tmp-1", true),
            ("a1/index/0b/0b01", true),
            ("b2/snapshots/0c/0c01", false),
            ("CACHEDIR.TAG", true),
        ]
        .map(|(name, stays)| (cache.path().join(name), stays));
        for (path, _) in &files {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        remove_unknown_snapshots(cache.path(), &BTreeSet::from(["0a01".to_owned()]));
        for (path, stays) in &files {
            assert_eq!(path.exists(), *stays, "{}", path.display());
            assert!(path.parent().unwrap().exists());
        }
    }
}
