//! Chooses the [location](super::locations) of new image files, and moves files off a storage.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use api::Mib;
use planner::storage_choice::{LOCAL_DISK, StorageOption, choose};

use super::digest::{BlobDigest, Sha256Hex};
use super::locations::{Location, STORES_DIR, UNKNOWN_SIZE_BYTES, data_bytes, link_or_copy, resolve};
use super::manifest::BlobRef;
use super::publish::sync_dir;
use super::store::{StorePaths, StoredImage, file_names};
use super::{ImageError, ImageStore};
use crate::storage::pools::LocalStorages;
use crate::sys::fs::create_private_dir;

impl StoredImage {
    pub(super) fn blob_path(&self, blob: &BlobRef) -> PathBuf {
        resolve(self.blob_dir.join(blob.digest.blob_name()))
    }
}

impl StorePaths {
    pub(super) fn home(&self) -> Location {
        Location(self.state_dir.join("images"))
    }

    /// Two agents can have the same folder as a storage, and neither must collect the other's blobs.
    fn location_in(&self, data_dir: &Path) -> Location {
        let state_dir = self
            .state_dir
            .canonicalize()
            .unwrap_or_else(|_| self.state_dir.clone());
        let mut owner = fs::read("/etc/machine-id").unwrap_or_default();
        owner.extend(state_dir.as_os_str().as_bytes());

        let id: String = Sha256Hex::compute(&owner).as_str().chars().take(16).collect();
        Location(data_dir.join(STORES_DIR).join(id))
    }

    /// Returns the locations on the available storages, by storage name. They need not exist.
    fn on_storages(&self) -> BTreeMap<String, Location> {
        let storages = LocalStorages::find(&self.state_dir).available.into_iter();
        storages
            .map(|storage| (storage.name, self.location_in(&storage.data_dir)))
            .collect()
    }

    pub(super) fn locations(&self) -> Vec<Location> {
        std::iter::once(self.home())
            .chain(self.on_storages().into_values())
            .collect()
    }

    /// Chooses where `bytes` more go, by the rule for all of a host's data, but never one of `excluded`.
    pub(super) fn choose_location(&self, bytes: u64, excluded: &[String]) -> Result<Location, ImageError> {
        let LocalStorages {
            mut available,
            missing_default,
        } = LocalStorages::find(&self.state_dir);

        // A user who has set a default wants data off the local disk, also while that default is being emptied.
        let may_use_home = missing_default.is_none();
        let is_home_default = may_use_home && !available.iter().any(|storage| storage.is_default);
        available.retain(|storage| !storage.is_evacuated && !excluded.contains(&storage.name));

        let option = |dir: &Path, is_default, is_local| StorageOption {
            free_mib: rustix::fs::statvfs(dir)
                .map_or(0, |stats| stats.f_bavail.saturating_mul(stats.f_frsize) >> 20),
            has_same_name: false,
            is_default,
            is_local,
        };
        let mut options: Vec<_> = (available.iter())
            .map(|storage| option(&storage.data_dir, storage.is_default, storage.has_own_space))
            .collect();
        options.push(option(&self.state_dir, is_home_default, may_use_home));

        let chosen = choose(bytes >> 20, options).ok_or_else(|| ImageError::StorageUnavailable {
            name: missing_default.unwrap_or_default(),
        })?;
        let location = (available.get(chosen))
            .map_or_else(|| self.home(), |storage| self.location_in(&storage.data_dir));

        for dir in [location.blobs(), location.staging(), location.downloads()] {
            create_private_dir(&dir).map_err(ImageError::File)?;
        }
        Ok(location)
    }

    /// Makes `entry`, in the state directory, stand for `blob`. The caller must hold the lock.
    pub(super) fn link_blob(&self, blob: &Path, entry: &Path) -> Result<(), ImageError> {
        if blob == entry {
            return Ok(());
        }

        let staged = self.staging.join("link");
        let _absent = fs::remove_file(&staged);
        let linked = if blob.starts_with(&self.blobs) {
            fs::hard_link(blob, &staged)
        } else {
            // The blob's name must be durable before the link to it.
            sync_dir(blob.parent().unwrap_or(blob))?;
            symlink(blob, &staged)
        };
        (linked.and_then(|()| fs::rename(&staged, entry))).map_err(|err| ImageError::io("create", entry, err))
    }

    /// Returns the blobs on storages, each with the links to it.
    fn linked_blobs(&self) -> Result<BTreeMap<PathBuf, Vec<PathBuf>>, ImageError> {
        let versions = file_names(&self.versions)?
            .into_iter()
            .map(|version| self.versions.join(version));

        let mut blobs = BTreeMap::<_, Vec<_>>::new();
        for dir in versions.filter(|dir| dir.is_dir()).chain([self.blobs.clone()]) {
            for entry in file_names(&dir)?.into_iter().map(|name| dir.join(name)) {
                let blob = resolve(entry.clone());
                if blob != entry {
                    blobs.entry(blob).or_default().push(entry);
                }
            }
        }
        Ok(blobs)
    }

    fn linked_blobs_on(&self, storages: &[String]) -> Result<BTreeMap<PathBuf, Vec<PathBuf>>, ImageError> {
        let mut locations = self.on_storages();
        locations.retain(|name, _| storages.contains(name));

        let mut blobs = self.linked_blobs()?;
        blobs.retain(|blob, _| locations.values().any(|location| blob.starts_with(&location.0)));
        Ok(blobs)
    }

    /// Removes the blobs on storages that no link leads to. The caller must hold the lock.
    pub(super) fn remove_unlinked_blobs(&self) -> Result<(), ImageError> {
        let linked = self.linked_blobs()?;
        // A storage that is mounted elsewhere now may still have the only copy of a blob.
        let is_wanted = |path: &Path| {
            let mut blobs = linked.keys();
            blobs.any(|blob| blob == path || (blob.file_name() == path.file_name() && !blob.exists()))
        };

        for dir in self.on_storages().values().map(Location::blobs) {
            for name in file_names(&dir).unwrap_or_default() {
                let path = dir.join(&name);
                if BlobDigest::is_blob_name(&name)
                    && !is_wanted(&path)
                    && let Err(error) = fs::remove_file(&path)
                {
                    tracing::warn!(path = %path.display(), %error, "cannot remove an unreferenced image file");
                }
            }
        }
        Ok(())
    }
}

impl ImageStore {
    /// Returns a directory for a temporary upload of at least `bytes`, unless that belongs on the local disk. Blocks.
    #[doc(hidden)]
    pub fn upload_dir_on_storage(&self, bytes: u64) -> Result<Option<PathBuf>, ImageError> {
        let location = self.paths().choose_location(bytes.max(UNKNOWN_SIZE_BYTES), &[])?;
        Ok((location != self.paths().home()).then(|| location.downloads()))
    }

    /// Returns the size of the data that the store has on these storages. Blocks.
    #[doc(hidden)]
    pub fn usage_on(&self, storages: &[String]) -> Mib {
        let blobs = self.paths().linked_blobs_on(storages).unwrap_or_default();
        Mib::ceil_from_bytes(blobs.keys().map(|blob| data_bytes(blob)).sum())
    }

    /// Returns the storage of each image's largest file. Omits an image whose storage is unavailable. Blocks.
    #[doc(hidden)]
    pub fn list_storages(&self) -> Result<BTreeMap<String, String>, ImageError> {
        let mut locations = self.paths().on_storages();
        locations.insert(LOCAL_DISK.to_owned(), self.paths().home());

        let locate = |image: api::Image| {
            let stored = self.load_current(&image.name).ok()?;
            let file = stored.blob_path(stored.manifest.blobs().max_by_key(|blob| blob.size)?);
            let (storage, _) = locations
                .iter()
                .find(|(_, location)| file.starts_with(&location.0))?;
            Some((image.name, storage.clone()))
        };
        Ok(self.list_blocking()?.into_iter().filter_map(locate).collect())
    }

    /// Moves the store's files off these storages. One that cannot be moved does not hold up the others. Blocks.
    #[doc(hidden)]
    pub fn move_off(&self, storages: &[String]) -> Result<(), ImageError> {
        let paths = self.paths();
        if paths.linked_blobs_on(storages)?.is_empty() {
            return Ok(());
        }

        let _lock = paths.wait_for_lock()?;
        let mut result = Ok(());
        for (blob, links) in paths.linked_blobs_on(storages)? {
            if blob.exists() {
                result = result.and(self.move_blob(&blob, &links, storages));
            }
        }
        result.and(paths.collect_garbage())
    }

    fn move_blob(&self, blob: &Path, links: &[PathBuf], excluded: &[String]) -> Result<(), ImageError> {
        let location = self.paths().choose_location(data_bytes(blob), excluded)?;
        let name = blob.file_name().unwrap_or_default();
        let staged = location.staging().join(name);
        let target = location.blobs().join(name);

        let copy = || -> io::Result<()> {
            link_or_copy(blob, &staged)?;
            fs::set_permissions(&staged, fs::metadata(blob)?.permissions())?;
            File::open(&staged)?.sync_all()?;
            fs::rename(&staged, &target)
        };
        copy().map_err(|err| ImageError::io("move", blob, err))?;

        for link in links {
            self.paths().link_blob(&target, link)?;
            sync_dir(link.parent().unwrap_or(link))?;
        }
        Ok(())
    }
}
