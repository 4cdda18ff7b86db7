//! The folder of a storage. Whatever is read here may not answer: nothing of it is called but from a thread that may wait.
//!
//! ```text
//! FOLDER/millpond/storage.json              says which storage it is, on whatever machine it is seen
//!                 images/sha256-…           disks of images that instances' disks here begin with
//!                 instances/ID-NUMBER/      disks of one instance; its own folder on its machine has the name
//!                 alive/MACHINE             written anew as long as a machine is there that runs instances from here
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

use super::Space;
use crate::disks;
use crate::files::{FileError, failed, private_dir, rename, sync_dir};
use crate::sparse::{self, CopyError, Watch};
use crate::users;

/// What is ours in a folder that may hold other things, too.
const INSIDE: &str = "millpond";
const MARKER: &str = "storage.json";
const VERSION: u32 = 1;
const IMAGES: &str = "images";
const INSTANCES: &str = "instances";
const ALIVE: &str = "alive";
/// How long an image's disk stays that no instance needs any more: another machine may be about to begin with it.
const IMAGE_KEPT: Duration = Duration::from_secs(60 * 60);
/// The longest name.
const NAME_MAX: usize = 63;

/// Why a folder cannot hold disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfit {
    /// As a clause.
    pub problem: Cow<'static, str>,
    /// What to do about it.
    pub remedy: &'static str,
    /// The user whose agent has the storage, where that is why.
    pub owner: Option<String>,
}

impl Unfit {
    /// Nothing was heard of it.
    pub const SILENT: Self = Self {
        problem: Cow::Borrowed("it does not answer"),
        remedy: "see whether the machine that it belongs to is on, and `ls` the folder: where that does not end either, mount it anew",
        owner: None,
    };

    /// It says that it is the storage at `path`, which is there, too.
    pub fn copy_of(path: &Path) -> Self {
        Self::new(
            format!("it is the same storage as {}, or a copy of it", path.display()),
            "use that one; to make a storage of a copy, remove the folder `millpond` in it first",
        )
    }

    fn new(problem: impl Into<String>, remedy: &'static str) -> Self {
        Self {
            problem: Cow::Owned(problem.into()),
            remedy,
            owner: None,
        }
    }

    /// The agent of another user keeps disks there, which nobody else may read.
    fn anothers(uid: u32) -> Self {
        let owner = users::name_of(uid).unwrap_or_else(|| format!("user {uid}"));
        let unfit = Self::new(
            format!(
                "its folder `{INSIDE}` is for {owner} alone, whose agents keep disks there; host-runner runs as another user here"
            ),
            "name another folder for this machine, such as a new one in that one. To share the disks, host-runner has to run as the same user on \
             each machine; with the package millpond-agent that is root",
        );
        Self {
            owner: Some(owner),
            ..unfit
        }
    }

    fn of(operation: &str, err: &io::Error) -> Self {
        Self::new(
            format!("cannot {operation}: {err}"),
            "see that the user that host-runner runs as can write to the folder",
        )
    }
}

/// What says in a folder which storage it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    millpond_storage: u32,
    id: Uuid,
    name: String,
}

impl Marker {
    fn read(folder: &Path) -> io::Result<Self> {
        let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let text = fs::read(inside(folder).join(MARKER))?;
        let marker: Self = serde_json::from_slice(&text).map_err(|error| bad(error.to_string()))?;
        if marker.millpond_storage > VERSION {
            return Err(bad("a newer Millpond has written it".to_owned()));
        }
        if !name_is_allowed(&marker.name) {
            return Err(bad("its name is none that a storage can have".to_owned()));
        }
        Ok(marker)
    }

    /// Writes it down where there is none. Of two machines that do so at once, one has it as the other wrote it.
    fn write(&self, folder: &Path) -> Result<(), Unfit> {
        let inside = inside(folder);
        let half = inside.join(format!("{MARKER}.{}", self.id));
        let text = serde_json::to_vec_pretty(self).map_err(|error| Unfit::of("write", &error.into()))?;
        let written = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&half);
        let written = written.and_then(|mut file| {
            file.write_all(&text)?;
            file.sync_all()
        });
        written.map_err(|err| Unfit::of("write there", &err))?;
        // Disks need second names for their files, too: here it shows whether the file system gives them.
        let linked = fs::hard_link(&half, inside.join(MARKER));
        let _gone = fs::remove_file(&half);
        match linked {
            Err(err) if err.kind() != io::ErrorKind::AlreadyExists => Err(Unfit::new(
                format!("its file system cannot give a file two names ({err})"),
                "format the disk with ext4, XFS or Btrfs; FAT and exFAT cannot hold disks of instances",
            )),
            _ => Ok(()),
        }
    }
}

/// A folder that holds disks from now on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prepared {
    /// The storage's identity.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// The folder, without links on the way.
    pub path: PathBuf,
    /// What there is.
    pub space: Space,
}

/// What is ours in a storage's folder.
pub fn inside(folder: &Path) -> PathBuf {
    folder.join(INSIDE)
}

fn name_is_allowed(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=NAME_MAX).contains(&name.len())
        && name != api::seen::STORAGE
        && name.bytes().all(is_plain)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// What a storage is called whose folder nobody has named: `/mnt/Big disk` is `big-disk`.
pub fn name_after(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

/// The nearest name that a storage may have, and that no other one of the machine has.
pub fn free_name(asked: String, taken: &BTreeSet<String>) -> String {
    let plain = |letter: char| {
        if letter.is_ascii_alphanumeric() {
            letter.to_ascii_lowercase()
        } else {
            '-'
        }
    };
    let name: String = asked.chars().map(plain).take(NAME_MAX - 4).collect();
    let name = name.trim_matches('-');
    let name = if name_is_allowed(name) { name } else { "storage" };
    let numbered = (2_u32..).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned())
        .chain(numbered)
        .find(|name| !taken.contains(name))
        .unwrap_or(asked)
}

/// Makes a folder hold disks; one that does already stays what it is, and keeps its name.
pub fn prepare(folder: &Path, name: &str) -> Result<Prepared, Unfit> {
    if !folder.is_absolute() {
        return Err(Unfit::new(
            "it is no whole path",
            "write it from the first `/` on, such as /mnt/disk",
        ));
    }
    let path = fs::canonicalize(folder).map_err(|err| {
        let remedy = "make the folder, or mount the disk or the network share there first";
        Unfit::new(format!("it is not there ({err})"), remedy)
    })?;
    if !path.is_dir() {
        return Err(Unfit::new("it is a file", "name the folder that holds it"));
    }
    let ours = inside(&path);
    private_dir(&ours).map_err(|error| Unfit::of("write there", &error.err))?;
    // Who can write there can put another disk in the place of each.
    let found = fs::symlink_metadata(&ours).map_err(|err| Unfit::of("look there", &err))?;
    if !found.is_dir() || found.permissions().mode() & 0o022 != 0 {
        return Err(Unfit::new(
            "other users can change what is in it",
            "mount it so that folders are their owner's alone; for SMB with the options `dir_mode=0700,file_mode=0600`",
        ));
    }
    let is_closed = fs::read_dir(&ours).is_err_and(|err| err.kind() == io::ErrorKind::PermissionDenied);
    if is_closed && found.uid() != rustix::process::geteuid().as_raw() {
        return Err(Unfit::anothers(found.uid()));
    }
    if !ours.join(MARKER).exists() {
        let marker = Marker {
            millpond_storage: VERSION,
            id: Uuid::now_v7(),
            name: name.to_owned(),
        };
        marker.write(&path)?;
    }
    let marker = Marker::read(&path).map_err(|err| {
        let remedy = "install the newest Millpond here; where the file is damaged, put it back from a backup";
        Unfit::new(format!("{INSIDE}/{MARKER} in it cannot be used: {err}"), remedy)
    })?;
    let space = space(&path).map_err(|err| Unfit::of("measure it", &err))?;
    Ok(Prepared {
        id: marker.id,
        name: marker.name,
        path,
        space,
    })
}

/// Sees whether a storage is where it was, and how much room there is. `own` are this machine's instances with disks there.
pub fn look(folder: &Path, id: Uuid, own: &BTreeSet<Uuid>, now: SystemTime) -> Result<Space, String> {
    let marker = Marker::read(folder).map_err(|err| match err.kind() {
        io::ErrorKind::NotFound => {
            format!("it is not mounted: {} has no {INSIDE}/{MARKER}", folder.display())
        }
        _ => format!("{INSIDE}/{MARKER} cannot be read: {err}"),
    })?;
    if marker.id != id {
        return Err(format!("another storage is there now, {}", marker.name));
    }
    let ours = inside(folder);
    let images = remove_unneeded(&ours.join(IMAGES), now);
    if let Err(error) = images {
        tracing::debug!(%error, folder = %folder.display(), "images that nobody needs stay");
    }
    let mut found = space(folder).map_err(|err| format!("it cannot be measured: {err}"))?;
    let instances = fs::read_dir(ours.join(INSTANCES)).into_iter().flatten().flatten();
    let of_own = instances.filter(|entry| {
        let name = entry.file_name();
        let id = name.to_str().and_then(|name| name.get(..36));
        id.and_then(|id| Uuid::parse_str(id).ok())
            .is_some_and(|id| own.contains(&id))
    });
    found.occupied = of_own.map(|entry| disks::filled(&entry.path())).sum();
    Ok(found)
}

/// Shows the other machines that this one is there, whatever has become of the network between them.
///
/// # Errors
/// It cannot be written.
pub fn show_alive(folder: &Path, machine: Uuid) -> io::Result<()> {
    let signs = inside(folder).join(ALIVE);
    private_dir(&signs).map_err(|error| error.err)?;
    fs::write(
        signs.join(machine.to_string()),
        format!("{:016x}", rand::random::<u64>()),
    )
}

/// What a machine has written there last; it changes as long as that is there.
pub fn sign_of(ours: &Path, machine: Uuid) -> Option<Vec<u8>> {
    fs::read(ours.join(ALIVE).join(machine.to_string())).ok()
}

/// The size of its file system, and what is free there.
pub fn space(folder: &Path) -> io::Result<Space> {
    let stats = rustix::fs::statvfs(folder)?;
    let size = |blocks: u64| Mib::floor_from_bytes(blocks.saturating_mul(stats.f_frsize));
    Ok(Space {
        total: size(stats.f_blocks),
        available: size(stats.f_bavail),
        occupied: Mib::ZERO,
    })
}

/// The folder for an instance's disks, by the name that its own folder has for it.
pub fn of_instance(ours: &Path, name: &str) -> PathBuf {
    ours.join(INSTANCES).join(name)
}

/// An image's disk as a file of the storage whose folder this is.
pub fn image(ours: &Path, disk: &Path, watch: Watch<'_>) -> Result<PathBuf, FileError> {
    let images = ours.join(IMAGES);
    let own = images.join(disk.file_name().unwrap_or_default());
    if own.exists() {
        return Ok(own);
    }
    private_dir(&images)?;
    let half = images.join(format!("{}.new", Uuid::now_v7()));
    let copied = copy(disk, &half, watch).and_then(|()| rename(&half, &own));
    if copied.is_err() {
        let _gone = fs::remove_file(&half);
    }
    copied?;
    sync_dir(&images)?;
    Ok(own)
}

fn copy(disk: &Path, to: &Path, watch: Watch<'_>) -> Result<(), FileError> {
    let mut from = File::open(disk).map_err(failed("open", disk))?;
    let into = File::options().write(true).create_new(true).mode(0o600).open(to);
    let mut into = into.map_err(failed("make", to))?;
    sparse::copy(&mut from, &mut into, watch).map_err(|error| match error {
        CopyError::Read(err) => failed("read", disk)(err),
        CopyError::Write(err) => failed("write", to)(err),
        CopyError::BrokenOff => failed("write", to)(io::ErrorKind::Interrupted.into()),
    })?;
    into.sync_all().map_err(failed("write", to))
}

/// Removes the disks of images that no instance of any machine has begun with, or not any more, and what an agent has left half copied.
fn remove_unneeded(images: &Path, now: SystemTime) -> io::Result<()> {
    let entries = match fs::read_dir(images) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let metadata = entry.metadata()?;
        // The time at which the last name went, or the last byte came.
        let changed = u64::try_from(metadata.ctime()).unwrap_or(0);
        let since = now.duration_since(SystemTime::UNIX_EPOCH + Duration::from_secs(changed));
        if metadata.nlink() == 1 && since.is_ok_and(|since| since >= IMAGE_KEPT) {
            tracing::info!(path = %entry.path().display(), "no instance needs it any more");
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
