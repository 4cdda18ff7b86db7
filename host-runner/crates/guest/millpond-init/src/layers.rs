//! The writable layers on the first disk, which hold what the container writes outside its volumes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Creates a layer, unless it exists.
pub fn create(layer: &Path) -> io::Result<()> {
    let upper = layer.join("upper");
    let work = layer.join("work");
    fs::create_dir_all(&upper)?;

    // Some programs keep their data in a volume only if they find this file. An existing layer does not get it, because
    // such a program would abandon the data that it has there.
    let marker = upper.join(".dockerenv");
    if !work.exists() && marker.symlink_metadata().is_err() {
        fs::write(marker, "")?;
    }
    fs::create_dir_all(work)
}

/// Deletes everything in a replaced layer except the `wanted` paths, which are relative to the container's root.
pub fn prune(layer: &Path, wanted: &[PathBuf]) -> io::Result<()> {
    let wanted: Vec<PathBuf> = wanted.iter().map(|path| layer.join("upper").join(path)).collect();

    // If the container has made a link of such a path, its files can be anywhere in the layer.
    if wanted
        .iter()
        .flat_map(|path| path.ancestors())
        .any(Path::is_symlink)
    {
        return Ok(());
    }
    remove_except(layer, &wanted)
}

fn remove_except(path: &Path, wanted: &[PathBuf]) -> io::Result<()> {
    if wanted.iter().any(|wanted| wanted == path) {
        return Ok(());
    }
    if !path.symlink_metadata()?.is_dir() {
        return fs::remove_file(path);
    }
    if !wanted.iter().any(|wanted| wanted.starts_with(path)) {
        return fs::remove_dir_all(path);
    }

    fs::read_dir(path)?.try_for_each(|entry| remove_except(&entry?.path(), wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 3] = ["upper/var/db/rows", "upper/var/db.log", "upper/tmp/log"];

    /// Returns the files that survive in a layer in which `/link` points to `/var`.
    fn kept_for(wanted: &[&str]) -> Vec<&'static str> {
        let layer = tempfile::tempdir().unwrap();
        for file in FILES.map(|file| layer.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        std::os::unix::fs::symlink("var", layer.path().join("upper/link")).unwrap();

        let wanted: Vec<PathBuf> = wanted.iter().map(PathBuf::from).collect();
        prune(layer.path(), &wanted).unwrap();
        let kept = FILES.into_iter().filter(|file| layer.path().join(file).exists());
        kept.collect()
    }

    #[test]
    fn only_a_new_layer_gets_the_marker() {
        let layer = tempfile::tempdir().unwrap();
        let marker = layer.path().join("upper/.dockerenv");

        create(layer.path()).unwrap();
        fs::remove_file(&marker).unwrap();

        create(layer.path()).unwrap();
        assert!(!marker.exists());
    }

    #[test]
    fn pruning_keeps_only_what_new_volumes_start_with() {
        assert_eq!(kept_for(&[]), [""; 0]);
        assert_eq!(kept_for(&["var/db", "tmp/log/missing"]), ["upper/var/db/rows"]);
        assert_eq!(kept_for(&["link/db"]), FILES);
    }
}
