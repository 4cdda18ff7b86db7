//! The on-disk image store: directory layout, listing, resolving images to boot files, locking and garbage
//! collection.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::{ContainerSettings, Firmware, Image, ImageOrigin, ImageState, Mib, Timestamp};
use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize};

use super::digest::{BlobDigest, Sha256Hex};
use super::manifest::{
    BlobRef, DeviceModel, ImageFirmware, ImageManifest, MANIFEST_BYTES_MAX, check_name, from_file_stem,
    is_valid_name, to_file_stem,
};
use super::registries::RegistryStore;
use super::verifier::{BlobStatus, BlobVerifier, open_regular};
use super::{Addition, ImageError, ImageRef, locations};
use crate::sys::architecture::is_arm;
use crate::sys::fs::{FileError, file_error};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// Maximum number of images listed. More than this suggests that something else is writing to the directory.
const IMAGES_MAX: usize = 1_000;

/// Files and settings that a hypervisor needs to boot an image.
///
/// Under emulation, Tiny Linux reaches its prompt fastest with `-machine q35,hpet=off`, the default CPU model
/// and no NIC option ROMs (`-device virtio-net-pci,romfile=`): 2.1 s against 2.6 s with the defaults on a
/// 2-core host. `-cpu max` adds 0.2 s, and a second vCPU 0.1 s.
///
/// The default value is for an instance without an image.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BootFiles {
    /// Kernel for direct boot; `None` if the guest uses the boot loader on its disk.
    pub kernel: Option<KernelFiles>,
    /// Base of the instance's disk, if the image has one.
    pub disk: Option<BaseDisk>,
    /// Installer CD. The instance's disk starts blank.
    pub cd: Option<PathBuf>,
    pub container: Option<Box<ContainerFiles>>,
    /// Whether the boot loader on the disk or CD supports only UEFI.
    pub needs_uefi: bool,
    /// The UEFI variables that say what to boot, for a guest's new variable store. They come from a guest.
    pub boot_entries: Option<Vec<u8>>,
    /// Whether the guest lacks virtio drivers and needs emulated disks and NICs.
    pub needs_emulated_devices: bool,
    /// Minimum memory that the guest needs to boot.
    pub memory_min: Mib,
    /// SHA-256 of the manifest, in lower-case hex.
    pub digest: String,
}

/// How a guest boots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootMethod {
    /// The hypervisor loads the image's kernel directly.
    DirectKernel,
    /// BIOS runs the boot loader on the disk.
    Bios,
    /// UEFI firmware runs the boot loader on the disk.
    Uefi,
}

impl BootFiles {
    /// Returns the paths of all files of the image.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        let kernel = self.kernel.iter();
        let kernel = kernel.flat_map(|kernel| std::iter::once(&kernel.path).chain(&kernel.initrd));
        let disk = self.disk.iter().map(|disk| &disk.path);
        let root = self.container.iter().map(|container| &container.root);
        kernel
            .chain(disk)
            .chain(&self.cd)
            .chain(root)
            .map(PathBuf::as_path)
    }

    /// Overrides the firmware that was detected for the image, if `firmware` is given.
    #[must_use]
    pub fn with_firmware(self, firmware: Option<Firmware>) -> Self {
        // ARM has no BIOS.
        let needs_uefi = self.needs_uefi || (is_arm() && self.kernel.is_none());
        Self {
            needs_uefi: firmware.map_or(needs_uefi, |firmware| firmware != Firmware::Bios),
            ..self
        }
    }

    pub fn boot_method(&self) -> BootMethod {
        match (&self.kernel, self.needs_uefi) {
            (Some(_), _) => BootMethod::DirectKernel,
            (None, false) => BootMethod::Bios,
            (None, true) => BootMethod::Uefi,
        }
    }

    /// Returns whether the disk may contain a kernel that can be extracted for direct kernel boot.
    pub fn may_have_kernel_on_disk(&self) -> bool {
        self.kernel.is_none() && self.cd.is_none() && self.disk.is_some() && !self.needs_emulated_devices
    }
}

/// A kernel that the hypervisor loads directly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelFiles {
    /// A bzImage or an ELF file.
    pub path: PathBuf,
    pub initrd: Option<PathBuf>,
    /// The hypervisor appends ` millpond.name=NAME`.
    pub command_line: String,
}

/// The parts of a container image that its guest needs besides the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerFiles {
    /// A raw disk, to attach read-only.
    pub root: PathBuf,
    /// The digest by which container tools know the image.
    pub digest: String,
    pub settings: ContainerSettings,
}

/// The read-only raw disk of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseDisk {
    pub path: PathBuf,
    /// Disk size, rounded up.
    pub size: Mib,
}

/// The images of this host. Cheap to clone; clones share the cache of verified blobs.
#[derive(Debug, Clone)]
pub struct ImageStore {
    paths: Arc<StorePaths>,
    verifier: BlobVerifier,
    registries: Arc<RegistryStore>,
    /// Notify it to have clients told of a change at once.
    pub changed: Arc<tokio::sync::Notify>,
    /// See [`for_additions`](Self::for_additions).
    pub(super) addition: Option<Addition>,
}

const LOCK_ATTEMPTS: usize = 10;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for another build, which may be large, to release the lock.
const LOCK_WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Directory layout of the store.
#[derive(Debug)]
pub(super) struct StorePaths {
    pub(super) state_dir: PathBuf,
    pub(super) blobs: PathBuf,
    pub(super) manifests: PathBuf,
    pub(super) staging: PathBuf,
    /// Retained versions, one directory each.
    pub(super) versions: PathBuf,
    /// Persisted verification results; see [`BlobVerifier`].
    verification_records: PathBuf,
    /// The digests that users have added and the pool does not know of yet, one file per image name.
    pub(super) additions: PathBuf,
    /// Download origins, one file per image name.
    origins: PathBuf,
    lock: PathBuf,
}

/// Persisted origin of an image.
#[derive(Serialize, Deserialize)]
struct OriginRecord {
    /// Digest of the manifest that the origin applies to.
    #[serde(rename = "image")]
    manifest_digest: String,
    origin: ImageOrigin,
}

/// A manifest read from disk, with its digest and the location of its blobs.
pub(super) struct StoredImage {
    pub(super) manifest: ImageManifest,
    pub(super) digest: Sha256Hex,
    pub(super) written_at: Timestamp,
    /// Directory that contains the blobs.
    pub(super) blob_dir: PathBuf,
}

/// Whether all blobs of an image have been checked against their digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VerificationState {
    Complete,
    /// A large blob is still being hashed in the background.
    Pending,
}

impl ImageStore {
    /// Opens the store under `state_dir`, creating missing directories and cleaning up after a crashed build.
    ///
    /// # Errors
    /// `Io` or `DiskFull`, naming the directory.
    pub fn open(state_dir: &Path) -> Result<Self, ImageError> {
        let mut store = Self::open_read_only(state_dir);
        store.verifier = BlobVerifier::new(Some(store.paths.verification_records.clone()));
        let paths = &store.paths;
        for dir in [
            &paths.blobs,
            &paths.manifests,
            &paths.staging,
            &paths.versions,
            &paths.verification_records,
        ] {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(dir)
                .map_err(|err| ImageError::io("create", dir, err))?;
        }
        // A running build holds the lock, and its staged files must stay.
        if let Some(_lock) = store.paths.try_lock()? {
            store.paths.collect_garbage()?;
        }
        Ok(store)
    }

    /// Opens the store without creating or removing anything. A missing directory is an empty store.
    pub fn open_read_only(state_dir: &Path) -> Self {
        let root = state_dir.join("images");
        let paths = StorePaths {
            state_dir: state_dir.to_owned(),
            additions: root.join("added"),
            blobs: root.join("blobs"),
            manifests: root.join("manifests"),
            staging: root.join("staging"),
            versions: root.join("versions"),
            verification_records: root.join("verified"),
            origins: root.join("origins"),
            lock: root.join("lock"),
        };
        Self {
            paths: Arc::new(paths),
            verifier: BlobVerifier::new(None),
            registries: Arc::new(RegistryStore::new(state_dir)),
            changed: Arc::default(),
            addition: None,
        }
    }

    /// Returns the directory for the requests of unfinished downloads, and for their files on the local disk.
    pub fn downloads_dir(&self) -> PathBuf {
        self.paths.home().downloads()
    }

    pub fn registries(&self) -> &RegistryStore {
        &self.registries
    }

    pub(super) fn paths(&self) -> &StorePaths {
        &self.paths
    }

    pub(super) fn verifier(&self) -> &BlobVerifier {
        &self.verifier
    }

    /// Returns all images, sorted by name. A broken image is listed as [`Corrupt`](ImageState::Corrupt), with
    /// its problem and remedy.
    ///
    /// Does not wait for verification: a large blob that has not been hashed yet is listed as intact, but no
    /// guest boots from it until it is verified.
    ///
    /// # Errors
    /// `Io` if the directory cannot be read; `Interrupted` if the process is exiting.
    pub async fn list(&self) -> Result<Vec<Image>, ImageError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || store.list_blocking())
            .await
            .map_err(ImageError::Interrupted)?
    }

    /// Returns the image's boot files for inspection only. As with [`list`](Self::list), large blobs may
    /// still be unverified.
    ///
    /// # Errors
    /// `InvalidName`, `NotFound`, `Corrupt` or `Io`.
    pub async fn describe(&self, image: impl Into<ImageRef>) -> Result<BootFiles, ImageError> {
        Ok(self.lookup(image.into()).await?.0)
    }

    /// Returns the image's boot files, waiting until all of them have been verified.
    ///
    /// # Errors
    /// `InvalidName`, `NotFound`, `Corrupt` or `Io`.
    pub async fn resolve(&self, image: impl Into<ImageRef>) -> Result<BootFiles, ImageError> {
        let image = image.into();
        let mut completions = self.verifier.subscribe();
        loop {
            if let (boot_files, VerificationState::Complete) = self.lookup(image.clone()).await? {
                return Ok(boot_files);
            }
            // Cannot fail: `self` owns the sender.
            let _changed = completions.changed().await;
        }
    }

    async fn lookup(&self, image: ImageRef) -> Result<(BootFiles, VerificationState), ImageError> {
        if image.is_absent() {
            return Ok((BootFiles::default(), VerificationState::Complete));
        }
        let store = self.clone();
        tokio::task::spawn_blocking(move || store.lookup_blocking(image))
            .await
            .map_err(ImageError::Interrupted)?
    }

    pub(super) fn list_blocking(&self) -> Result<Vec<Image>, ImageError> {
        let mut names = self.paths.manifest_names()?;
        names.sort_unstable();
        if names.len() > IMAGES_MAX {
            tracing::warn!(
                found = names.len(),
                listed = IMAGES_MAX,
                "too many images; truncating the list"
            );
            names.truncate(IMAGES_MAX);
        }
        let mut images = Vec::with_capacity(names.len());
        for name in names {
            match self.entry_blocking(&name) {
                Ok(image) => images.push(image),
                // Removed since the directory was read.
                Err(ImageError::NotFound { .. }) => {}
                Err(err) => return Err(err),
            }
        }
        Ok(images)
    }

    /// Returns the version that `image` refers to, as [`list`](Self::list) would report it.
    pub async fn entry(&self, image: ImageRef) -> Result<Image, ImageError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || store.entry_blocking(image))
            .await
            .map_err(ImageError::Interrupted)?
    }

    /// Returns the API representation of one image. Corruption is reported in its state, not as an error.
    pub(super) fn entry_blocking(&self, image: impl Into<ImageRef>) -> Result<Image, ImageError> {
        let image = image.into();
        let name = image.name();
        let stored = match self.locate(&image) {
            Ok(stored) => stored,
            Err(ImageError::Corrupt { problem, remedy, .. }) => {
                return Ok(corrupt_entry(name, &problem, &remedy));
            }
            Err(err) => return corrupt_entry_on_io_error(name, err),
        };
        let problem = match self.verify(&stored, image.needs_disk()) {
            Ok(_) => None,
            Err(ImageError::Corrupt { problem, remedy, .. }) => Some(format!("{problem}; {remedy}")),
            Err(err) => return corrupt_entry_on_io_error(name, err),
        };
        Ok(Image {
            name: stored.manifest.name.clone(),
            title: stored.manifest.title.clone(),
            summary: stored.manifest.summary.clone(),
            digest: stored.digest.to_string(),
            size_mib: stored.manifest.size(),
            memory_min_mib: stored.manifest.memory_min_mib,
            disk_min_mib: stored.manifest.disk_min(),
            has_kernel: stored.manifest.kernel.is_some(),
            has_lab_agent: super::manifest::has_lab_agent(&stored.manifest.command_line),
            is_installer: stored.manifest.cd.is_some() && !stored.manifest.is_data_cd,
            is_data_cd: stored.manifest.is_data_cd,
            container_digest: stored.manifest.container.map(|container| container.digest),
            state: if problem.is_none() {
                ImageState::Ready
            } else {
                ImageState::Corrupt
            },
            problem,
            origin: self.origin(name, &stored.digest.to_string()),
            created_at: stored.written_at,
        })
    }

    fn origin_file(&self, name: &str) -> StateFile<OriginRecord> {
        StateFile::declare(
            self.paths.origins.join(to_file_stem(name) + ".json"),
            1,
            OnCorruption::Discard,
            BackupClass::InstanceData,
        )
    }

    /// Records the origin of the current version of an image. On failure the origin stays unknown.
    pub fn record_origin(&self, name: &str, origin: ImageOrigin) {
        let Ok(stored) = self.load_current(name) else {
            return;
        };
        let record = OriginRecord {
            manifest_digest: stored.digest.to_string(),
            origin,
        };
        let dir = &self.paths.origins;
        let created = fs::create_dir_all(dir).map_err(file_error("create", dir));
        if let Err(error) = created.and_then(|()| self.origin_file(name).save(&record)) {
            tracing::warn!(image = name, %error, "cannot record the origin of an image");
        }
    }

    /// Returns the recorded origin, unless the image has been replaced since.
    pub(super) fn origin(&self, name: &str, manifest_digest: &str) -> Option<ImageOrigin> {
        let record = self.origin_file(name).load_or_log()?;
        Some(record.origin).filter(|_| record.manifest_digest == manifest_digest)
    }

    pub(super) fn lookup_blocking(
        &self,
        image: impl Into<ImageRef>,
    ) -> Result<(BootFiles, VerificationState), ImageError> {
        let image = image.into();
        let stored = self.locate(&image)?;
        let verification = self.verify(&stored, image.needs_disk())?;
        let path = |digest: &BlobDigest| locations::resolve(stored.blob_dir.join(digest.blob_name()));
        let boot_files = BootFiles {
            boot_entries: stored.manifest.decode_boot_entries(),
            kernel: stored.manifest.kernel.as_ref().map(|blob| KernelFiles {
                path: path(&blob.digest),
                initrd: stored.manifest.initrd.as_ref().map(|blob| path(&blob.digest)),
                command_line: stored.manifest.command_line.clone(),
            }),
            disk: stored.manifest.disk.as_ref().map(|blob| BaseDisk {
                path: path(&blob.digest),
                size: stored.manifest.disk_min(),
            }),
            cd: stored.manifest.cd.as_ref().map(|blob| path(&blob.digest)),
            container: stored.manifest.container.map(|container| {
                Box::new(ContainerFiles {
                    root: path(&container.root.digest),
                    digest: container.digest,
                    settings: container.settings,
                })
            }),
            needs_emulated_devices: stored.manifest.devices == Some(DeviceModel::Emulated),
            needs_uefi: stored.manifest.firmware == Some(ImageFirmware::Uefi),
            memory_min: stored.manifest.memory_min_mib,
            digest: stored.digest.to_string(),
        };
        Ok((boot_files, verification))
    }

    /// Returns the image's build inputs and build time, or `None` if it is missing or corrupt.
    pub(super) fn build_info(&self, name: &str) -> Option<(String, Timestamp)> {
        let stored = self.load_current(name).ok()?;
        self.verify_blobs(&stored).ok()?;
        Some((stored.manifest.made_from, stored.written_at))
    }

    /// Returns the intact container image that was stored last.
    pub(super) fn newest_container_image(&self) -> Option<StoredImage> {
        let images = self
            .paths
            .manifest_names()
            .ok()?
            .into_iter()
            .filter_map(|name| self.load_current(&name).ok());
        images
            .filter(|image| image.manifest.container.is_some() && self.verify_blobs(image).is_ok())
            .max_by_key(|image| image.written_at)
    }

    /// Returns the intact root disks of the container images that came from registries, by image digest. Blocks.
    pub(super) fn pulled_roots(&self) -> BTreeMap<String, BlobRef> {
        let names = self.paths.manifest_names().unwrap_or_default();
        let images = names.iter().filter_map(|name| self.load_current(name).ok());

        // Only an image from an archive has a summary. Pulling again is also how a damaged image is repaired.
        images
            .filter(|image| image.manifest.container.is_some() && image.manifest.summary.is_empty())
            .filter(|image| matches!(self.verify_blobs(image), Ok(VerificationState::Complete)))
            .filter_map(|image| image.manifest.container)
            .map(|container| (container.digest, container.root))
            .collect()
    }

    /// Reads and validates the manifest of the current version of an image.
    pub(super) fn load_current(&self, name: &str) -> Result<StoredImage, ImageError> {
        check_name(name)?;
        let path = self.paths.manifest_path(name);
        let (bytes, written_at) = match read_manifest_file(&path) {
            Ok(read) => read,
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                return Err(ImageError::NotFound {
                    name: name.to_owned(),
                });
            }
            Err(err) => return Err(ImageError::io("read", &path, err)),
        };
        let manifest = if bytes.len() as u64 > MANIFEST_BYTES_MAX {
            Err(format!("the manifest is larger than {MANIFEST_BYTES_MAX} bytes"))
        } else {
            ImageManifest::parse(name, &bytes)
        };
        match manifest {
            Ok(manifest) => Ok(StoredImage {
                digest: manifest.digest(),
                manifest,
                written_at,
                blob_dir: self.paths.blobs.clone(),
            }),
            Err(problem) => Err(ImageError::corrupt(name, path, problem)),
        }
    }

    pub(super) fn verify_blobs(&self, stored: &StoredImage) -> Result<VerificationState, ImageError> {
        self.verify(stored, true)
    }

    /// Without `needs_disk`, the storage with the image's disk may be unavailable.
    pub(super) fn verify(
        &self,
        stored: &StoredImage,
        needs_disk: bool,
    ) -> Result<VerificationState, ImageError> {
        let manifest = &stored.manifest;
        let mut verification = VerificationState::Complete;
        for blob in manifest.blobs() {
            let path = stored.blob_path(blob);
            let may_be_absent = !needs_disk && manifest.disk.as_ref() == Some(blob);

            let is_storage_missing = path
                .parent()
                .is_some_and(|dir| dir != stored.blob_dir && !dir.exists());
            if is_storage_missing {
                if may_be_absent {
                    continue;
                }
                return Err(ImageError::Corrupt {
                    name: manifest.name.clone(),
                    file: path,
                    problem: "the storage with its files is unavailable".to_owned(),
                    remedy: "bring that storage back, or add the image again".to_owned(),
                });
            }

            let problem = match self.verifier.check(&path, blob)? {
                BlobStatus::Intact => continue,
                BlobStatus::Pending => {
                    verification = VerificationState::Pending;
                    continue;
                }
                BlobStatus::Missing if may_be_absent => continue,
                BlobStatus::Missing => "a file is missing".to_owned(),
                BlobStatus::NotAFile => "one of its files is not a regular file".to_owned(),
                BlobStatus::WrongSize { actual } => {
                    format!("a file has {actual} bytes instead of {}", blob.size)
                }
                BlobStatus::WrongDigest => "a file does not match its digest".to_owned(),
            };
            return Err(ImageError::corrupt(&manifest.name, path, problem));
        }
        Ok(verification)
    }
}

/// Turns an I/O error into a corrupt list entry, so that one unreadable image does not hide the others.
fn corrupt_entry_on_io_error(name: &str, err: ImageError) -> Result<Image, ImageError> {
    let ImageError::File(FileError { operation, path, err }) = err else {
        return Err(err);
    };
    tracing::debug!(image = name, path = %path.display(), error = %err, "cannot read an image");
    let problem = format!("cannot {operation} {}: {err}", path.display());
    Ok(corrupt_entry(
        name,
        &problem,
        "take the file out of the image store",
    ))
}

/// Returns the list entry of an image whose manifest is unusable.
fn corrupt_entry(name: &str, problem: &str, remedy: &str) -> Image {
    Image {
        name: name.to_owned(),
        title: name.to_owned(),
        summary: String::new(),
        digest: String::new(),
        size_mib: Mib::ZERO,
        memory_min_mib: Mib::ZERO,
        disk_min_mib: Mib::ZERO,
        has_kernel: false,
        has_lab_agent: false,
        is_installer: false,
        is_data_cd: false,
        container_digest: None,
        state: ImageState::Corrupt,
        problem: Some(format!("{problem}; {remedy}")),
        origin: None,
        created_at: timestamp(SystemTime::UNIX_EPOCH),
    }
}

pub(super) fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp(jiff::Timestamp::try_from(time).unwrap_or(jiff::Timestamp::UNIX_EPOCH))
}

/// Reads a manifest file and its modification time. Reads at most one byte over the size limit, so that the
/// caller can detect an oversized file.
pub(super) fn read_manifest_file(path: &Path) -> io::Result<(Vec<u8>, Timestamp)> {
    let file = open_regular(path)?;
    let written_at = file.metadata()?.modified()?;
    let mut bytes = Vec::new();
    file.take(MANIFEST_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok((bytes, timestamp(written_at)))
}

impl StorePaths {
    pub(super) fn manifest_path(&self, name: &str) -> PathBuf {
        self.manifests.join(to_file_stem(name) + ".json")
    }

    /// Takes the store's write lock.
    ///
    /// Retries briefly, because a forked child holds its parent's descriptors, including this lock, until it
    /// calls exec.
    ///
    /// # Errors
    /// `Busy` if another process holds the lock.
    pub(super) fn lock(&self) -> Result<File, ImageError> {
        for _ in 1..LOCK_ATTEMPTS {
            if let Some(lock) = self.try_lock()? {
                return Ok(lock);
            }
            std::thread::sleep(LOCK_RETRY_INTERVAL);
        }
        self.try_lock()?.ok_or(ImageError::Busy)
    }

    /// Like [`lock`](Self::lock), but outwaits another build.
    pub(super) fn wait_for_lock(&self) -> Result<File, ImageError> {
        let started = std::time::Instant::now();
        loop {
            match self.lock() {
                Err(ImageError::Busy) if started.elapsed() < LOCK_WAIT_TIMEOUT => {}
                lock => return lock,
            }
        }
    }

    /// Takes the write lock, which is held until the returned file is closed. Returns `None` if another
    /// process holds it.
    pub(super) fn try_lock(&self) -> Result<Option<File>, ImageError> {
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&self.lock)
            .map_err(|err| ImageError::io("open", &self.lock, err))?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(file)),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(err) => Err(ImageError::io("lock", &self.lock, err.into())),
        }
    }

    /// Returns the image names in directory order, ignoring files that are not named like manifests.
    fn manifest_names(&self) -> Result<Vec<String>, ImageError> {
        let names = match file_names(&self.manifests) {
            Err(ImageError::File(FileError { err, .. })) if err.kind() == io::ErrorKind::NotFound => {
                Vec::new()
            }
            names => names?,
        };
        Ok(names
            .iter()
            .filter_map(|name| name.strip_suffix(".json"))
            .map(from_file_stem)
            .filter(|name| is_valid_name(name))
            .collect())
    }

    /// Removes staged files and unreferenced blobs.
    pub(super) fn collect_garbage(&self) -> Result<(), ImageError> {
        let staged = self.locations().into_iter().flat_map(|location| {
            let names = file_names(&location.staging()).unwrap_or_default();
            names.into_iter().map(move |name| location.staging().join(name))
        });
        for path in staged {
            tracing::info!(path = %path.display(), "removing files left by an earlier build");
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            if let Err(error) = removed {
                tracing::warn!(path = %path.display(), %error, "cannot remove files left by an earlier build");
            }
        }
        self.remove_unreferenced_blobs()
    }

    /// Removes the blobs that no current image refers to. The caller must hold the lock.
    pub(super) fn remove_unreferenced_blobs(&self) -> Result<(), ImageError> {
        let Some(referenced) = self.referenced_blobs()? else {
            return Ok(());
        };
        // Blobs of retained versions keep their verification records, so that they need not be hashed again.
        let mut recorded = referenced.clone();
        for version in file_names(&self.versions)? {
            recorded.extend(file_names(&self.versions.join(version)).unwrap_or_default());
        }
        for (dir, referenced) in [
            (&self.blobs, &referenced),
            (&self.verification_records, &recorded),
        ] {
            for name in file_names(dir)? {
                if BlobDigest::is_blob_name(&name) && !referenced.contains(&name) {
                    let path = dir.join(name);
                    if let Err(error) = fs::remove_file(&path) {
                        tracing::warn!(path = %path.display(), %error, "cannot remove an unreferenced image file");
                    }
                }
            }
        }
        self.remove_unlinked_blobs()
    }

    /// Returns the file names of all referenced blobs, or `None` if a manifest is unreadable, because it
    /// might refer to any of them.
    fn referenced_blobs(&self) -> Result<Option<HashSet<String>>, ImageError> {
        let mut referenced = HashSet::new();
        for name in self.manifest_names()? {
            let path = self.manifest_path(&name);
            let Ok((bytes, _)) = read_manifest_file(&path) else {
                return Ok(None);
            };
            let Ok(manifest) = ImageManifest::parse(&name, &bytes) else {
                return Ok(None);
            };
            referenced.extend(manifest.blobs().map(|blob| blob.digest.blob_name()));
        }
        Ok(Some(referenced))
    }
}

pub(super) fn file_names(dir: &Path) -> Result<Vec<String>, ImageError> {
    let io_error = |err| ImageError::io("read", dir, err);
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(io_error)? {
        let name = entry.map_err(io_error)?.file_name();
        names.extend(name.to_str().map(str::to_owned));
    }
    Ok(names)
}
