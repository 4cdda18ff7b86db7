//! On-disk layout of a storage pool. Any I/O here can hang on an unreachable file server, so call these
//! functions only from threads that may block.
//!
//! ```text
//! DIR/millpond/storage.json           identifies the storage pool on every host that mounts it
//!              images/sha256-…        image disks that back the instance disks in this pool
//!              image-stores/ID/       files of the image store of the host that has the disk
//!              instances/ID-NUMBER/   one instance's disks; its state directory records this name
//!              scratch/HOST/          backups that a host has unpacked to test or browse them
//!              alive/HOST             heartbeat of a host that runs instances from this pool
//! ```

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use api::Mib;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::StorageSpace;
use crate::storage::disks;
use crate::sys::fs::{FileError, create_private_dir, file_error, rename, sync_dir};
use crate::sys::sparse::{self, ProgressCallback, SparseCopyError};
use crate::sys::users;

/// Subdirectory for all of Millpond's files; the storage pool's root may hold unrelated data.
const DATA_DIR: &str = "millpond";
const MARKER_FILE: &str = "storage.json";
const MARKER_VERSION: u32 = 1;
const IMAGES_DIR: &str = "images";
const INSTANCES_DIR: &str = "instances";
const HEARTBEATS_DIR: &str = "alive";
/// Time for which an unused image is retained, because another host may be about to use it.
pub(super) const UNUSED_IMAGE_RETENTION: Duration = Duration::from_secs(60 * 60);
const MAX_NAME_LENGTH: usize = 63;
const WRITE_ACCESS_REMEDY: &str = "give the user that host-runner runs as write access to the directory";
const FILE_SYSTEM_REMEDY: &str =
    "format the disk with ext4, XFS or Btrfs; FAT and exFAT cannot hold instance disks";

/// Why a directory cannot hold disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsuitableDirectory {
    /// A clause that follows "PATH cannot hold disks:".
    pub problem: Cow<'static, str>,
    pub remedy: &'static str,
    /// The user whose agent owns the storage pool, if that is the problem.
    pub owner: Option<String>,
}

impl UnsuitableDirectory {
    /// Access to the directory timed out.
    pub const UNRESPONSIVE: Self = Self {
        problem: Cow::Borrowed("it is not responding"),
        remedy: "check that the file server is running, and `ls` the directory; if that hangs too, remount it",
        owner: None,
    };

    /// The directory has the same id as the available storage pool at `path`.
    pub fn duplicate_of(path: &Path) -> Self {
        Self::new(
            format!(
                "it is the same storage pool as {}, or a copy of it",
                path.display()
            ),
            "use that storage pool; to add a copy as a new one, first remove its `millpond` directory",
        )
    }

    /// Adapts the remedy to an NFS export that the agent has mounted.
    #[must_use]
    pub fn on_nfs(self) -> Self {
        self.on_share("export it with the options `rw,no_root_squash`")
    }

    /// Adapts the remedy to an SMB share that the agent has mounted.
    #[must_use]
    pub fn on_smb(self) -> Self {
        self.on_share("give the SMB user write access to the share")
    }

    fn on_share(self, write_access_remedy: &'static str) -> Self {
        let remedy = match self.remedy {
            WRITE_ACCESS_REMEDY => write_access_remedy,
            FILE_SYSTEM_REMEDY => "use a share on a file system that has hard links",
            remedy => remedy,
        };
        Self { remedy, ..self }
    }

    fn new(problem: impl Into<String>, remedy: &'static str) -> Self {
        Self {
            problem: Cow::Owned(problem.into()),
            remedy,
            owner: None,
        }
    }

    /// The directory belongs to another user's agent, whose disks are private.
    fn owned_by_other_user(uid: u32) -> Self {
        let owner = users::user_name(uid).unwrap_or_else(|| format!("user {uid}"));
        let reason = Self::new(
            format!(
                "its `{DATA_DIR}` directory is private to {owner}, whose agents store disks there, but host-runner runs as another user on this host"
            ),
            "choose another directory for this host, such as a new subdirectory. To share the disks, host-runner \
             must run as the same user on every host; with the millpond-agent package, that is root",
        );
        Self {
            owner: Some(owner),
            ..reason
        }
    }

    fn from_io(operation: &str, err: &io::Error) -> Self {
        Self::new(format!("cannot {operation}: {err}"), WRITE_ACCESS_REMEDY)
    }
}

/// Contents of `storage.json`, which identifies a storage pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StorageMarker {
    millpond_storage: u32,
    id: Uuid,
    name: String,
}

impl StorageMarker {
    fn read(root: &Path) -> io::Result<Self> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let text = fs::read(data_dir(root).join(MARKER_FILE))?;
        let marker: Self = serde_json::from_slice(&text).map_err(|error| invalid(error.to_string()))?;
        if marker.millpond_storage > MARKER_VERSION {
            return Err(invalid("it was written by a newer Millpond version".to_owned()));
        }
        if !is_valid_name(&marker.name) {
            return Err(invalid("it contains an invalid storage name".to_owned()));
        }
        Ok(marker)
    }

    /// Writes the marker unless one exists. If two hosts race, the first one's marker wins.
    fn write(&self, root: &Path) -> Result<(), UnsuitableDirectory> {
        let dir = data_dir(root);
        let partial = dir.join(format!("{MARKER_FILE}.{}", self.id));
        let text = serde_json::to_vec_pretty(self)
            .map_err(|error| UnsuitableDirectory::from_io("write", &error.into()))?;
        let written = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&partial);
        let written = written.and_then(|mut file| {
            file.write_all(&text)?;
            file.sync_all()
        });
        written.map_err(|err| UnsuitableDirectory::from_io("write to it", &err))?;
        // Disks also need hard links, so this doubles as a test of the file system.
        let published = fs::hard_link(&partial, dir.join(MARKER_FILE));
        let _removed = fs::remove_file(&partial);
        match published {
            Err(err) if err.kind() != io::ErrorKind::AlreadyExists => Err(UnsuitableDirectory::new(
                format!("its file system does not support hard links ({err})"),
                FILE_SYSTEM_REMEDY,
            )),
            _ => Ok(()),
        }
    }
}

/// A directory that has been set up as a storage pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparedStorage {
    pub id: Uuid,
    pub name: String,
    /// The canonical path of the directory.
    pub path: PathBuf,
    pub space: StorageSpace,
    pub local_space: Option<String>,
}

/// Returns Millpond's subdirectory of a storage pool.
pub fn data_dir(root: &Path) -> PathBuf {
    root.join(DATA_DIR)
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=MAX_NAME_LENGTH).contains(&name.len())
        && name != api::planner_input::DEFAULT_STORAGE
        && name.bytes().all(is_allowed)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// Returns the default name for a storage pool: the last component of its path. [`unique_name`] then turns
/// `Big disk` into `big-disk`.
pub fn default_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

/// Returns the valid name closest to `requested` that is not in `taken`.
pub fn unique_name(requested: String, taken: &BTreeSet<String>) -> String {
    let normalize = |character: char| {
        if character.is_ascii_alphanumeric() {
            character.to_ascii_lowercase()
        } else {
            '-'
        }
    };
    let name: String = requested
        .chars()
        .map(normalize)
        .take(MAX_NAME_LENGTH - 4)
        .collect();
    let name = name.trim_matches('-');
    let name = if is_valid_name(name) { name } else { "storage" };
    let numbered = (2_u32..).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned())
        .chain(numbered)
        .find(|name| !taken.contains(name))
        .unwrap_or(requested)
}

/// Sets up a directory as a storage pool. An existing storage pool keeps its id and name.
pub fn prepare(root: &Path, name: &str) -> Result<PreparedStorage, UnsuitableDirectory> {
    if !root.is_absolute() {
        return Err(UnsuitableDirectory::new(
            "it is not an absolute path",
            "use a path that starts with `/`, such as /mnt/disk",
        ));
    }
    let path = fs::canonicalize(root).map_err(|err| {
        let remedy = "create the directory, or mount the disk or network share first";
        UnsuitableDirectory::new(format!("it does not exist or is inaccessible ({err})"), remedy)
    })?;
    if !path.is_dir() {
        return Err(UnsuitableDirectory::new(
            "it is a file",
            "specify the directory that contains it",
        ));
    }
    let data_path = data_dir(&path);
    create_private_dir(&data_path)
        .map_err(|error| UnsuitableDirectory::from_io("write to it", &error.err))?;
    // Any user with write access could replace the disks.
    let metadata =
        fs::symlink_metadata(&data_path).map_err(|err| UnsuitableDirectory::from_io("inspect it", &err))?;
    if !metadata.is_dir() || metadata.permissions().mode() & 0o022 != 0 {
        return Err(UnsuitableDirectory::new(
            "other users can modify its contents",
            "mount it so that only the owner has access; for SMB, use the options `dir_mode=0700,file_mode=0600`",
        ));
    }
    let is_denied = fs::read_dir(&data_path).is_err_and(|err| err.kind() == io::ErrorKind::PermissionDenied);
    if is_denied && metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(UnsuitableDirectory::owned_by_other_user(metadata.uid()));
    }
    if !data_path.join(MARKER_FILE).exists() {
        let marker = StorageMarker {
            millpond_storage: MARKER_VERSION,
            id: Uuid::now_v7(),
            name: name.to_owned(),
        };
        marker.write(&path)?;
    }
    let marker = StorageMarker::read(&path).map_err(|err| {
        let remedy = "upgrade Millpond on this host; if the file is corrupt, restore it from a backup";
        UnsuitableDirectory::new(format!("its {DATA_DIR}/{MARKER_FILE} is unusable: {err}"), remedy)
    })?;
    let space =
        measure_space(&path).map_err(|err| UnsuitableDirectory::from_io("measure its free space", &err))?;
    Ok(PreparedStorage {
        id: marker.id,
        name: marker.name,
        local_space: local_space(&path),
        path,
        space,
    })
}

/// Returns whether the storage pool with this ID is mounted at `root`.
pub fn has_marker(root: &Path, id: Uuid) -> bool {
    StorageMarker::read(root).is_ok_and(|marker| marker.id == id)
}

/// Checks that the expected storage pool is mounted, prunes unused images and measures the space.
/// `local_instances` are this host's instances with disks in the pool.
pub fn probe(
    root: &Path,
    id: Uuid,
    local_instances: &BTreeSet<Uuid>,
    now: SystemTime,
) -> Result<StorageSpace, String> {
    let marker = StorageMarker::read(root).map_err(|err| match err.kind() {
        io::ErrorKind::NotFound => {
            format!(
                "it is not mounted: {} has no {DATA_DIR}/{MARKER_FILE}",
                root.display()
            )
        }
        _ => format!("{DATA_DIR}/{MARKER_FILE} cannot be read: {err}"),
    })?;
    if marker.id != id {
        return Err(format!(
            "a different storage pool, {}, is mounted at its path",
            marker.name
        ));
    }
    let data_path = data_dir(root);
    let pruned = prune_images(&data_path.join(IMAGES_DIR), now);
    if let Err(error) = pruned {
        tracing::debug!(%error, dir = %root.display(), "cannot prune unused images");
    }
    let mut space = measure_space(root).map_err(|err| format!("its free space cannot be measured: {err}"))?;
    space.occupied = list_instance_disk_dirs(&data_path)
        .into_iter()
        .filter(|(id, _)| local_instances.contains(id))
        .map(|(_, dir)| disks::top_layer_usage(&dir))
        .sum();
    Ok(space)
}

/// Writes this host's heartbeat, which other hosts can see even if the network between them is down.
pub fn write_heartbeat(data_path: &Path, host_id: Uuid) -> io::Result<()> {
    let heartbeats_dir = data_path.join(HEARTBEATS_DIR);
    create_private_dir(&heartbeats_dir).map_err(|error| error.err)?;
    fs::write(
        heartbeats_dir.join(host_id.to_string()),
        format!("{:016x}", rand::random::<u64>()),
    )
}

/// Returns a host's last heartbeat. The value keeps changing while the host is up.
pub fn read_heartbeat(data_path: &Path, host_id: Uuid) -> Option<Vec<u8>> {
    fs::read(data_path.join(HEARTBEATS_DIR).join(host_id.to_string())).ok()
}

/// Measures the file system that holds `dir`.
pub fn measure_space(dir: &Path) -> io::Result<StorageSpace> {
    let stats = rustix::fs::statvfs(dir)?;
    let size = |blocks: u64| Mib::floor_from_bytes(blocks.saturating_mul(stats.f_frsize));
    Ok(StorageSpace {
        total: size(stats.f_blocks),
        available: size(stats.f_bavail),
        occupied: Mib::ZERO,
    })
}

/// Identifies the free space of the file system that holds `dir`, unless another computer may serve it.
pub fn local_space(dir: &Path) -> Option<String> {
    let mount = crate::sys::mounts::containing(&dir.canonicalize().ok()?)?;
    (!mount.is_remote()).then(|| mount.space_id())
}

/// Returns the directory of an instance's disks, given the name recorded in its state directory.
pub fn instance_disk_dir(data_path: &Path, name: &str) -> PathBuf {
    data_path.join(INSTANCES_DIR).join(name)
}

/// Lists the directories of all hosts' instances and replicas, each with its instance's ID.
pub fn list_instance_disk_dirs(data_path: &Path) -> Vec<(Uuid, PathBuf)> {
    let entries = fs::read_dir(data_path.join(INSTANCES_DIR)).into_iter().flatten();
    let identify = |entry: fs::DirEntry| {
        let id = Uuid::parse_str(entry.file_name().to_str()?.get(..36)?).ok()?;
        Some((id, entry.path()))
    };
    entries.flatten().filter_map(identify).collect()
}

/// Returns the storage pool's copy of an image's disk, creating it if necessary.
pub fn ensure_image(
    data_path: &Path,
    disk: &Path,
    on_progress: ProgressCallback<'_>,
) -> Result<PathBuf, FileError> {
    let images = data_path.join(IMAGES_DIR);
    let cached = images.join(disk.file_name().unwrap_or_default());
    if cached.exists() {
        return Ok(cached);
    }
    create_private_dir(&images)?;

    // The image store may keep the disk on this very storage pool.
    if disk.starts_with(data_path) && disks::try_hard_link(disk, &cached) {
        return sync_dir(&images).map(|()| cached);
    }

    let partial = images.join(format!("{}.new", Uuid::now_v7()));
    let copied = copy_sparse(disk, &partial, on_progress).and_then(|()| rename(&partial, &cached));
    if copied.is_err() {
        let _removed = fs::remove_file(&partial);
    }
    copied?;
    sync_dir(&images)?;
    Ok(cached)
}

fn copy_sparse(disk: &Path, to: &Path, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
    let mut source = File::open(disk).map_err(file_error("open", disk))?;
    let target = File::options().write(true).create_new(true).mode(0o600).open(to);
    let mut target = target.map_err(file_error("create", to))?;
    sparse::copy(&mut source, &mut target, on_progress).map_err(|error| match error {
        SparseCopyError::Read(err) => file_error("read", disk)(err),
        SparseCopyError::Write(err) => file_error("write", to)(err),
        SparseCopyError::Cancelled => file_error("write", to)(io::ErrorKind::Interrupted.into()),
    })?;
    target.sync_all().map_err(file_error("write", to))
}

/// Removes images that back no instance on any host, and partial copies left by an agent.
fn prune_images(images: &Path, now: SystemTime) -> io::Result<()> {
    let entries = match fs::read_dir(images) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let metadata = entry.metadata()?;
        // The change time is that of the last unlink or write.
        let changed = u64::try_from(metadata.ctime()).unwrap_or(0);
        let age = now.duration_since(SystemTime::UNIX_EPOCH + Duration::from_secs(changed));
        if metadata.nlink() == 1 && age.is_ok_and(|age| age >= UNUSED_IMAGE_RETENTION) {
            tracing::info!(path = %entry.path().display(), "removing an unused image from the storage pool");
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
