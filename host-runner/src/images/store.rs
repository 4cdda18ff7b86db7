//! The images of this machine, on disk.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::{Image, ImageOrigin, ImageState, Mib, Timestamp};
use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize};

use super::digest::{Digest, Sha256Hex};
use super::manifest::{Devices, Firmware, MANIFEST_BYTES_MAX, Manifest, check_name, name_is_allowed};
use super::verified::{Finding, Verified, open_regular};
use super::{ImageError, ImageRef};
use crate::files::failed;
use crate::state_file::{OnCorruption, StateFile};

/// The most images that a machine lists; beyond it the folder is not ours any more.
const IMAGES_MAX: usize = 1_000;

/// What an engine needs to boot an image.
///
/// Tiny Linux comes to its prompt fastest under emulation with `-machine q35,hpet=off`, the default CPU model and the option
/// ROMs of network cards left out (`-device virtio-net-pci,romfile=`): 2.1 s against 2.6 s with the defaults on a 2-core machine.
/// `-cpu max` costs a further 0.2 s, and a second vCPU 0.1 s.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootFiles {
    /// What starts the guest; absent where that is the boot loader on its disk.
    pub kernel: Option<KernelFiles>,
    /// What the instance's own disk begins with, where the image has one.
    pub disk: Option<BaseDisk>,
    /// The CD that a system is installed from on the instance's disk, which is blank at first.
    pub cd: Option<PathBuf>,
    /// Whether the boot loader on its disk or CD is one for UEFI alone.
    pub needs_uefi: bool,
    /// Whether it has no drivers for virtio: disks and network cards are to be like real ones.
    pub needs_emulated_devices: bool,
    /// The least memory that a guest of it boots with.
    pub memory_min: Mib,
    /// SHA-256 of the manifest, in lower-case hex.
    pub digest: String,
}

/// What starts a guest of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartedBy {
    /// The engine, with the image's kernel.
    Kernel,
    /// A PC's BIOS, from the boot loader on the disk.
    Bios,
    /// UEFI firmware, from the boot loader on the disk.
    Uefi,
}

impl BootFiles {
    /// All files that it is made of.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        let kernel = self.kernel.iter();
        let kernel = kernel.flat_map(|kernel| std::iter::once(&kernel.path).chain(&kernel.initrd));
        let disk = self.disk.iter().map(|disk| &disk.path);
        kernel.chain(disk).chain(&self.cd).map(PathBuf::as_path)
    }

    /// What starts it.
    pub fn started_by(&self) -> StartedBy {
        match (&self.kernel, self.needs_uefi) {
            (Some(_), _) => StartedBy::Kernel,
            (None, false) => StartedBy::Bios,
            (None, true) => StartedBy::Uefi,
        }
    }

    /// Whether its system may have a kernel on its disk that an engine can load itself.
    pub fn may_have_own_kernel(&self) -> bool {
        self.kernel.is_none() && self.cd.is_none() && self.disk.is_some() && !self.needs_emulated_devices
    }
}

/// A kernel that the engine itself loads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelFiles {
    /// A bzImage, or an ELF file.
    pub path: PathBuf,
    /// The initial RAM file system; absent where the kernel needs none.
    pub initrd: Option<PathBuf>,
    /// The command line. The engine appends ` millpond.name=NAME`.
    pub command_line: String,
}

/// The disk of an image: read-only, and raw.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseDisk {
    /// The file.
    pub path: PathBuf,
    /// Its size, rounded up.
    pub size: Mib,
}

/// The images of this machine. Cheap to clone; clones share what they know of files that were hashed before.
#[derive(Debug, Clone)]
pub struct ImageStore {
    folders: Arc<Folders>,
    verified: Verified,
}

/// How often a held lock is tried.
const TRIES: usize = 10;
/// Time between two tries.
const BETWEEN_TRIES: Duration = Duration::from_millis(50);

/// Where things are.
#[derive(Debug)]
pub(super) struct Folders {
    pub(super) blobs: PathBuf,
    pub(super) manifests: PathBuf,
    pub(super) staging: PathBuf,
    /// Retained versions, a folder each.
    pub(super) versions: PathBuf,
    /// What is known of the blobs, see [`Verified`].
    notes: PathBuf,
    /// Where images came from, by their names.
    origins: PathBuf,
    lock: PathBuf,
}

/// Where an image came from, as it is written down.
#[derive(Serialize, Deserialize)]
struct NotedOrigin {
    /// The digest of its manifest.
    image: String,
    origin: ImageOrigin,
}

/// A manifest as it is on disk.
pub(super) struct Held {
    pub(super) manifest: Manifest,
    pub(super) digest: Sha256Hex,
    pub(super) written_at: Timestamp,
    /// The folder that has its files.
    pub(super) blobs: PathBuf,
}

/// Whether all files of an image were compared with their digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Read,
    /// A large one is being read.
    Unread,
}

impl ImageStore {
    /// Opens the images of an agent whose state is in `state_dir`, making the folders that are missing and removing what a crashed
    /// build left behind.
    ///
    /// # Errors
    /// `Io` or `DiskFull`, naming the folder.
    pub fn open(state_dir: &Path) -> Result<Self, ImageError> {
        let mut store = Self::look(state_dir);
        store.verified = Verified::new(Some(store.folders.notes.clone()));
        let folders = &store.folders;
        for folder in [
            &folders.blobs,
            &folders.manifests,
            &folders.staging,
            &folders.versions,
            &folders.notes,
        ] {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(folder)
                .map_err(|err| ImageError::io("create", folder, err))?;
        }
        // A build that runs now holds the lock; what it has staged is no leftover.
        if let Some(_lock) = store.folders.try_lock()? {
            store.folders.remove_leftovers()?;
        }
        Ok(store)
    }

    /// The same images, to look at only: nothing is made and nothing removed. Where there is no folder there are no images.
    pub fn look(state_dir: &Path) -> Self {
        let root = state_dir.join("images");
        let folders = Folders {
            blobs: root.join("blobs"),
            manifests: root.join("manifests"),
            staging: root.join("staging"),
            versions: root.join("versions"),
            notes: root.join("verified"),
            origins: root.join("origins"),
            lock: root.join("lock"),
        };
        Self {
            folders: Arc::new(folders),
            verified: Verified::new(None),
        }
    }

    /// Where files wait that are to become images.
    pub fn downloads_dir(&self) -> PathBuf {
        self.folders.staging.with_file_name("downloads")
    }

    pub(super) fn folders(&self) -> &Folders {
        &self.folders
    }

    pub(super) fn verified(&self) -> &Verified {
        &self.verified
    }

    /// All images, by name; a damaged one is listed as [`Corrupt`](ImageState::Corrupt) with its problem and remedy.
    ///
    /// Answers at once: a large file that is new here counts as sound until it is read, and no guest boots from it before.
    ///
    /// # Errors
    /// `Io` when the folder cannot be read, `Interrupted` when the process is ending.
    pub async fn list(&self) -> Result<Vec<Image>, ImageError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || store.list_now())
            .await
            .map_err(ImageError::Interrupted)?
    }

    /// What the image boots with, for who asks and boots nothing: as with [`list`](Self::list), a large file may be unread.
    ///
    /// # Errors
    /// `InvalidName`, `NotFound`, `Corrupt`, or `Io`.
    pub async fn describe(&self, image: impl Into<ImageRef>) -> Result<BootFiles, ImageError> {
        Ok(self.found(image.into()).await?.0)
    }

    /// The files to boot the image from, verified. Waits until they are read, where nobody has read them yet.
    ///
    /// # Errors
    /// `InvalidName`, `NotFound`, `Corrupt`, or `Io`.
    pub async fn resolve(&self, image: impl Into<ImageRef>) -> Result<BootFiles, ImageError> {
        let image = image.into();
        let mut reads = self.verified.reads();
        loop {
            if let (found, Content::Read) = self.found(image.clone()).await? {
                return Ok(found);
            }
            // The store, which is here, holds the other end.
            let _news = reads.changed().await;
        }
    }

    async fn found(&self, image: ImageRef) -> Result<(BootFiles, Content), ImageError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || store.resolve_now(image))
            .await
            .map_err(ImageError::Interrupted)?
    }

    pub(super) fn list_now(&self) -> Result<Vec<Image>, ImageError> {
        let mut names = self.folders.manifest_names()?;
        names.sort_unstable();
        if names.len() > IMAGES_MAX {
            tracing::warn!(
                held = names.len(),
                listed = IMAGES_MAX,
                "more images than are listed"
            );
            names.truncate(IMAGES_MAX);
        }
        let mut images = Vec::with_capacity(names.len());
        for name in names {
            match self.image(&name) {
                Ok(image) => images.push(image),
                // Removed since the folder was read.
                Err(ImageError::NotFound { .. }) => {}
                Err(err) => return Err(err),
            }
        }
        Ok(images)
    }

    /// The version that `image` refers to, as [`list`](Self::list) would show it.
    pub async fn entry(&self, image: ImageRef) -> Result<Image, ImageError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || store.image(image))
            .await
            .map_err(ImageError::Interrupted)?
    }

    /// One image as the wire shows it; damage is a state, not an error.
    pub(super) fn image(&self, image: impl Into<ImageRef>) -> Result<Image, ImageError> {
        let image = image.into();
        let name = image.name();
        let held = match self.locate(&image) {
            Ok(held) => held,
            Err(ImageError::Corrupt { problem, remedy, .. }) => {
                return Ok(unreadable(name, &problem, &remedy));
            }
            Err(err) => return damaged_unless_gone(name, err),
        };
        let problem = match self.check_blobs(&held) {
            Ok(_) => None,
            Err(ImageError::Corrupt { problem, remedy, .. }) => Some(format!("{problem}; {remedy}")),
            Err(err) => return damaged_unless_gone(name, err),
        };
        Ok(Image {
            name: held.manifest.name.clone(),
            title: held.manifest.title.clone(),
            summary: held.manifest.summary.clone(),
            digest: held.digest.to_string(),
            size_mib: held.manifest.size(),
            memory_min_mib: held.manifest.memory_min_mib,
            disk_min_mib: held.manifest.disk_min(),
            has_kernel: held.manifest.kernel.is_some(),
            is_installer: held.manifest.cd.is_some(),
            state: if problem.is_none() {
                ImageState::Ready
            } else {
                ImageState::Corrupt
            },
            problem,
            origin: self.origin(name, &held.digest.to_string()),
            created_at: held.written_at,
        })
    }

    fn origin_file(&self, name: &str) -> StateFile<NotedOrigin> {
        StateFile::new(
            self.folders.origins.join(format!("{name}.json")),
            1,
            OnCorruption::Discard,
        )
    }

    /// Notes where an image came from, as it is now. What cannot be noted is not known.
    pub fn note_origin(&self, name: &str, origin: ImageOrigin) {
        let Ok(held) = self.held(name) else { return };
        let noted = NotedOrigin {
            image: held.digest.to_string(),
            origin,
        };
        let folder = &self.folders.origins;
        let created = fs::create_dir_all(folder).map_err(failed("create", folder));
        if let Err(error) = created.and_then(|()| self.origin_file(name).save(&noted)) {
            tracing::warn!(image = name, %error, "where an image came from is not noted");
        }
    }

    /// Where it came from, unless another one has taken its place since.
    fn origin(&self, name: &str, image: &str) -> Option<ImageOrigin> {
        let noted = self.origin_file(name).load_or_log()?;
        Some(noted.origin).filter(|_| noted.image == image)
    }

    pub(super) fn resolve_now(&self, image: impl Into<ImageRef>) -> Result<(BootFiles, Content), ImageError> {
        let held = self.locate(&image.into())?;
        let content = self.check_blobs(&held)?;
        let path = |digest: &Digest| held.blobs.join(digest.blob_name());
        let found = BootFiles {
            kernel: held.manifest.kernel.as_ref().map(|blob| KernelFiles {
                path: path(&blob.digest),
                initrd: held.manifest.initrd.as_ref().map(|blob| path(&blob.digest)),
                command_line: held.manifest.command_line.clone(),
            }),
            disk: held.manifest.disk.as_ref().map(|blob| BaseDisk {
                path: path(&blob.digest),
                size: held.manifest.disk_min(),
            }),
            cd: held.manifest.cd.as_ref().map(|blob| path(&blob.digest)),
            needs_emulated_devices: held.manifest.devices == Some(Devices::Emulated),
            needs_uefi: held.manifest.firmware == Some(Firmware::Uefi),
            memory_min: held.manifest.memory_min_mib,
            digest: held.digest.to_string(),
        };
        Ok((found, content))
    }

    /// What the image was made from and when, when it is complete; `None` when there is none or it is damaged.
    pub(super) fn made_from(&self, name: &str) -> Option<(String, Timestamp)> {
        let held = self.held(name).ok()?;
        self.check_blobs(&held).ok()?;
        Some((held.manifest.made_from, held.written_at))
    }

    pub(super) fn held(&self, name: &str) -> Result<Held, ImageError> {
        check_name(name)?;
        let path = self.folders.manifest(name);
        let (bytes, written_at) = match read_capped(&path) {
            Ok(read) => read,
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                return Err(ImageError::NotFound {
                    name: name.to_owned(),
                });
            }
            Err(err) => return Err(ImageError::io("read", &path, err)),
        };
        let manifest = if bytes.len() as u64 > MANIFEST_BYTES_MAX {
            Err(format!("its manifest is larger than {MANIFEST_BYTES_MAX} bytes"))
        } else {
            Manifest::parse(name, &bytes)
        };
        match manifest {
            Ok(manifest) => Ok(Held {
                digest: manifest.digest(),
                manifest,
                written_at,
                blobs: self.folders.blobs.clone(),
            }),
            Err(problem) => Err(ImageError::corrupt(name, path, problem)),
        }
    }

    pub(super) fn check_blobs(&self, held: &Held) -> Result<Content, ImageError> {
        let manifest = &held.manifest;
        let mut content = Content::Read;
        for blob in manifest.blobs() {
            let path = held.blobs.join(blob.digest.blob_name());
            let problem = match self.verified.check(&path, blob)? {
                Finding::Intact => continue,
                Finding::Unread => {
                    content = Content::Unread;
                    continue;
                }
                Finding::Missing => "one of its files is missing".to_owned(),
                Finding::NotAFile => "one of its files is not a regular file".to_owned(),
                Finding::WrongSize { found } => {
                    format!("one of its files has {found} bytes instead of {}", blob.size)
                }
                Finding::WrongDigest => "the content of one of its files has changed".to_owned(),
            };
            return Err(ImageError::corrupt(&manifest.name, path, problem));
        }
        Ok(content)
    }
}

/// One image that cannot be read must not hide the others.
fn damaged_unless_gone(name: &str, err: ImageError) -> Result<Image, ImageError> {
    let ImageError::Io { operation, path, err } = err else {
        return Err(err);
    };
    tracing::debug!(image = name, path = %path.display(), error = %err, "an image cannot be read");
    let problem = format!("cannot {operation} {}: {err}", path.display());
    Ok(unreadable(name, &problem, "move the file away"))
}

/// What the wire shows of an image whose manifest tells nothing.
fn unreadable(name: &str, problem: &str, remedy: &str) -> Image {
    Image {
        name: name.to_owned(),
        title: name.to_owned(),
        summary: String::new(),
        digest: String::new(),
        size_mib: Mib::ZERO,
        memory_min_mib: Mib::ZERO,
        disk_min_mib: Mib::ZERO,
        has_kernel: false,
        is_installer: false,
        state: ImageState::Corrupt,
        problem: Some(format!("{problem}; {remedy}")),
        origin: None,
        created_at: timestamp(SystemTime::UNIX_EPOCH),
    }
}

pub(super) fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp(jiff::Timestamp::try_from(time).unwrap_or(jiff::Timestamp::UNIX_EPOCH))
}

/// Reads at most one byte more than a manifest may have.
pub(super) fn read_capped(path: &Path) -> io::Result<(Vec<u8>, Timestamp)> {
    let file = open_regular(path)?;
    let written_at = file.metadata()?.modified()?;
    let mut bytes = Vec::new();
    file.take(MANIFEST_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok((bytes, timestamp(written_at)))
}

impl Folders {
    pub(super) fn manifest(&self, name: &str) -> PathBuf {
        self.manifests.join(format!("{name}.json"))
    }

    /// The lock of whoever writes.
    ///
    /// A program that is being started lives for a moment with what its parent had open, this lock among it: so a held one is tried again.
    ///
    /// # Errors
    /// `Busy` where another process holds it.
    pub(super) fn lock(&self) -> Result<File, ImageError> {
        for _ in 1..TRIES {
            if let Some(lock) = self.try_lock()? {
                return Ok(lock);
            }
            std::thread::sleep(BETWEEN_TRIES);
        }
        self.try_lock()?.ok_or(ImageError::Busy)
    }

    /// The lock of whoever writes: held as long as the returned file lives. `None` when another process holds it.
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

    /// Names of the manifests, in the folder's order; files of other names are not ours and are left alone.
    fn manifest_names(&self) -> Result<Vec<String>, ImageError> {
        let names = match file_names(&self.manifests) {
            Err(ImageError::Io { err, .. }) if err.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        Ok(names
            .iter()
            .filter_map(|name| name.strip_suffix(".json"))
            .filter(|name| name_is_allowed(name))
            .map(str::to_owned)
            .collect())
    }

    /// Removes what was staged and the blobs that no manifest names.
    pub(super) fn remove_leftovers(&self) -> Result<(), ImageError> {
        for name in file_names(&self.staging)? {
            let path = self.staging.join(name);
            tracing::info!(path = %path.display(), "removing what a build left behind");
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            if let Err(error) = removed {
                tracing::warn!(path = %path.display(), %error, "what a build left behind cannot be removed");
            }
        }
        self.remove_unnamed_blobs()
    }

    /// Removes the blobs that no current image names. The caller holds the lock.
    pub(super) fn remove_unnamed_blobs(&self) -> Result<(), ImageError> {
        let Some(named) = self.blobs_named()? else {
            return Ok(());
        };
        // The files of retained versions keep their notes, so that they need not be hashed again.
        let mut noted = named.clone();
        for version in file_names(&self.versions)? {
            noted.extend(file_names(&self.versions.join(version)).unwrap_or_default());
        }
        for (folder, named) in [(&self.blobs, &named), (&self.notes, &noted)] {
            for name in file_names(folder)? {
                if Digest::names(&name) && !named.contains(&name) {
                    let path = folder.join(name);
                    if let Err(error) = fs::remove_file(&path) {
                        tracing::warn!(path = %path.display(), %error, "a file of no image cannot be removed");
                    }
                }
            }
        }
        Ok(())
    }

    /// The file names of all blobs that manifests name; `None` when one cannot be read, as it may name any of them.
    fn blobs_named(&self) -> Result<Option<HashSet<String>>, ImageError> {
        let mut named = HashSet::new();
        for name in self.manifest_names()? {
            let path = self.manifest(&name);
            let Ok((bytes, _)) = read_capped(&path) else {
                return Ok(None);
            };
            let Ok(manifest) = Manifest::parse(&name, &bytes) else {
                return Ok(None);
            };
            named.extend(manifest.blobs().map(|blob| blob.digest.blob_name()));
        }
        Ok(Some(named))
    }
}

pub(super) fn file_names(folder: &Path) -> Result<Vec<String>, ImageError> {
    let failed = |err| ImageError::io("read", folder, err);
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        names.extend(name.to_str().map(str::to_owned));
    }
    Ok(names)
}
