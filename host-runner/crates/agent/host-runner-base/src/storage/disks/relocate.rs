//! Copies a disk's files to another directory, and removes them from one.
//!
//! Layers keep their names, so snapshots and replicas that refer to them stay valid. The source must not be
//! compacted meanwhile: a merge changes which file a name stands for.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::{
    Disk, DiskFile, LayerFormat, PARTIAL_SUFFIX, PIN_DIR_PREFIX, copy_error, invalid_layer,
    is_immutable_layer,
};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, rename, sync_dir};
use crate::sys::sparse::{self, ProgressCallback};

impl Disk {
    /// Returns the space used by the immutable layers of the disk and of its `snapshots`.
    pub fn layer_bytes(&self, snapshots: &BTreeSet<String>) -> Result<u64, FileError> {
        let _lock = self.lock_dir()?;
        Ok(self.immutable_layers(snapshots)?.iter().map(used_bytes).sum())
    }

    /// Returns the space used by the top layer.
    pub fn top_bytes(&self) -> Result<u64, FileError> {
        Ok(used_bytes(&self.top()?))
    }

    fn immutable_layers(&self, snapshots: &BTreeSet<String>) -> Result<Vec<DiskFile>, FileError> {
        let mut layers: Vec<DiskFile> = self.chain()?.into_iter().skip(1).collect();
        for snapshot in snapshots {
            layers.extend(self.chain_of_layer(snapshot)?);
        }
        let by_name: BTreeMap<_, _> = layers.into_iter().map(|layer| (layer.name(), layer)).collect();
        Ok(by_name.into_values().collect())
    }

    /// Copies the disk and its `snapshots` to `target`. The disk must have no writer.
    pub fn copy_to(
        &self,
        target: &Self,
        snapshots: &BTreeSet<String>,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        target.remove_top()?;
        let mut files = self.layers_missing_from(target, snapshots)?;
        files.push(self.top()?);
        copy_files(&files, &target.dir, on_progress)?;
        target.chain().map(drop)
    }

    /// Copies the immutable layers of the disk and of its `snapshots` to `target`, and gives that an empty top
    /// layer. The two disks then differ only by what is in this disk's top layer.
    pub fn copy_layers_to(
        &self,
        target: &Self,
        snapshots: &BTreeSet<String>,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        target.remove_top()?;
        let files = self.layers_missing_from(target, snapshots)?;
        copy_files(&files, &target.dir, on_progress)?;
        match self.chain()?.as_slice() {
            [top, backing, ..] => target.replace_top((&backing.name(), backing.format), top.virtual_size)?,
            [top] => target.create_raw_top(top.virtual_size)?,
            [] => return Err(invalid_layer(&self.dir, "the disk has no layers")),
        }
        target.chain().map(drop)
    }

    fn layers_missing_from(
        &self,
        target: &Self,
        snapshots: &BTreeSet<String>,
    ) -> Result<Vec<DiskFile>, FileError> {
        let mut layers = self.immutable_layers(snapshots)?;
        layers.retain(|layer| !target.dir.join(layer.name()).exists());
        Ok(layers)
    }

    fn create_raw_top(&self, size: u64) -> Result<(), FileError> {
        self.create_raw_with(|path| {
            create_file(path)?
                .set_len(size)
                .map_err(file_error("resize", path))
        })
    }

    /// Has `write` create a raw file at the given path, and makes that the disk.
    pub fn create_raw_with(
        &self,
        write: impl FnOnce(&Path) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        self.remove_top()?;
        let partial = self.partial_path(LayerFormat::Raw);
        write(&partial)?;
        let synced = fs::File::open(&partial).and_then(|file| file.sync_all());
        synced.map_err(file_error("write", &partial))?;
        rename(&partial, &self.path(LayerFormat::Raw))?;
        sync_dir(&self.dir)
    }

    fn partial_path(&self, format: LayerFormat) -> PathBuf {
        self.dir
            .join(format!("{}.{}{PARTIAL_SUFFIX}", self.name, format.as_str()))
    }

    fn remove_top(&self) -> Result<(), FileError> {
        // The raw file goes first: without the overlay, it would pass for the disk.
        for format in [LayerFormat::Raw, LayerFormat::Qcow2] {
            remove_file_if_exists(&self.partial_path(format))?;
            remove_file_if_exists(&self.path(format))?;
        }
        Ok(())
    }

    /// Removes the disk, however incomplete, and every layer in its directory that neither one of the `remaining`
    /// disks nor one of their `snapshots` depends on. No other operation may change the directory meanwhile.
    ///
    /// Unlike [`remove`](Self::remove), this also finds layers that no chain leads to yet, or any more.
    pub fn evict(&self, remaining: &[Self], snapshots: &BTreeSet<String>) -> Result<(), FileError> {
        let _lock = self.lock_dir()?;
        let mut referenced = BTreeSet::new();
        for disk in remaining.iter().filter(|disk| disk.exists()) {
            referenced.extend(disk.referenced_files(snapshots)?);
        }
        self.remove_top()?;
        for entry in fs::read_dir(&self.dir).map_err(file_error("read", &self.dir))? {
            let entry = entry.map_err(file_error("read", &self.dir))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if is_immutable_layer(&name) && !referenced.contains(&name) {
                remove_file_if_exists(&entry.path())?;
            }
        }
        sync_dir(&self.dir)
    }
}

/// Returns whether a backup, replication or export is reading a disk in `dir`.
pub fn has_pins(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(PIN_DIR_PREFIX))
}

fn used_bytes(file: &DiskFile) -> u64 {
    fs::metadata(&file.path).map_or(0, |metadata| metadata.blocks().saturating_mul(512))
}

/// Copies `files` into `dir`. Each one appears under its name only once it is complete and durable.
fn copy_files(files: &[DiskFile], dir: &Path, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
    let sizes: Vec<u64> = files.iter().map(used_bytes).collect();
    let (total, mut done) = (sizes.iter().sum::<u64>().max(1), 0);
    for (file, size) in files.iter().zip(sizes) {
        let mut report = |percent: u8| -> ControlFlow<()> {
            let overall = (done * 100 + size * u64::from(percent)) / total;
            on_progress(u8::try_from(overall).unwrap_or(100))
        };
        let partial = dir.join(format!("{}{PARTIAL_SUFFIX}", file.name()));
        let mut from = fs::File::open(&file.path).map_err(file_error("open", &file.path))?;
        let mut to = create_file(&partial)?;
        sparse::copy(&mut from, &mut to, &mut report).map_err(|error| copy_error(error, file, &partial))?;
        to.sync_all().map_err(file_error("write", &partial))?;
        rename(&partial, &dir.join(file.name()))?;
        done += size;
    }
    sync_dir(dir)
}

fn create_file(path: &Path) -> Result<fs::File, FileError> {
    let mut options = fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path).map_err(file_error("create", path))
}

#[cfg(test)]
mod tests {
    use super::super::{DiskReader, image};
    use super::*;

    fn blank_disk(dir: &Path, index: usize) -> Disk {
        let disk = Disk::in_dir(dir, index);
        disk.create_raw_top(4 << 20).unwrap();
        disk
    }

    fn write(disk: &Disk, byte: u8) {
        image::write(&disk.chain().unwrap(), &[byte; 512], 0).unwrap();
    }

    fn first_byte(chain: &[DiskFile]) -> u8 {
        let mut byte = [0];
        DiskReader::open(chain).unwrap().read_at(&mut byte, 0).unwrap();
        byte[0]
    }

    fn file_names(dir: &Path) -> BTreeSet<String> {
        let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
        names.map(|name| name.into_string().unwrap()).collect()
    }

    #[test]
    fn copy_has_snapshots_on_abandoned_branches_and_resumes_after_cancellation() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (source, target) = (blank_disk(from.path(), 0), Disk::in_dir(to.path(), 0));
        write(&source, 1);
        let old = source.freeze_top().unwrap();
        write(&source, 2);
        let branch = source.freeze_top().unwrap();
        let snapshots = BTreeSet::from([old.clone(), branch.clone()]);
        source.roll_back(&old, &snapshots).unwrap();
        write(&source, 3);

        let cancelled = source.copy_to(&target, &snapshots, &mut |_| ControlFlow::Break(()));
        assert!(cancelled.is_err() && !target.exists());
        let mut proceed = |_| ControlFlow::Continue(());
        source.copy_layers_to(&target, &snapshots, &mut proceed).unwrap();
        assert_eq!(first_byte(&target.chain().unwrap()), 1);
        source.copy_to(&target, &snapshots, &mut proceed).unwrap();
        assert_eq!(first_byte(&target.chain().unwrap()), 3);
        assert_eq!(first_byte(&target.chain_of_layer(&branch).unwrap()), 2);
        assert_eq!(file_names(to.path()), file_names(from.path()));
    }

    #[test]
    fn eviction_keeps_the_files_of_other_disks() {
        let dir = tempfile::tempdir().unwrap();
        let other = blank_disk(dir.path(), 1);
        let base = other.freeze_top().unwrap();
        let snapshots = BTreeSet::from([other.freeze_top().unwrap()]);
        other.roll_back(&base, &snapshots).unwrap();
        let expected = file_names(dir.path());

        let disk = blank_disk(dir.path(), 0);
        disk.freeze_top().unwrap();
        for partial in ["disk.qcow2.new", "layer-1.raw.new"] {
            fs::write(dir.path().join(partial), "").unwrap();
        }
        disk.evict(&[other], &snapshots).unwrap();
        assert_eq!(file_names(dir.path()), expected);
    }
}
