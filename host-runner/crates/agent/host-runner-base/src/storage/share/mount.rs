//! Mounts and unmounts shares. Except for [`install_client`], everything here blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use api::ShareProtocol;
use rustix::fs::IFlags;
use uuid::Uuid;

use super::{MountError, MountFailure, Share};
use crate::sys::packages::{Package, find_program};
use crate::sys::subprocess::output_with_input;

/// Outside the state directory, so that deleting or copying that directory never reaches into a share.
const MOUNT_ROOT: &str = "/mnt/millpond";
const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// `hard` makes a guest's I/O wait for a server that is down, instead of failing.
const COMMON_OPTIONS: &str = "hard,nosuid,nodev,noexec";

fn client_of(protocol: ShareProtocol) -> (&'static str, Package) {
    match protocol {
        ShareProtocol::Nfs => (
            "mount.nfs",
            Package {
                debian: "nfs-common",
                rpm: "nfs-utils",
            },
        ),
        ShareProtocol::Smb => (
            "mount.cifs",
            Package {
                debian: "cifs-utils",
                rpm: "cifs-utils",
            },
        ),
    }
}

fn mount_error(share: &Share, failure: MountFailure) -> MountError {
    MountError {
        operation: "mount",
        share: share.source(),
        failure,
    }
}

/// Checks that the agent may mount, and installs the share's mount program if it is missing.
pub async fn install_client(share: &Share) -> Result<(), MountError> {
    if !rustix::process::geteuid().is_root() {
        return Err(mount_error(share, MountFailure::NotRoot));
    }
    let (program, package) = client_of(share.protocol);
    if find_program(program).is_some() {
        return Ok(());
    }
    let installed = package.install().await;
    installed.map_err(|reason| mount_error(share, MountFailure::NotInstalled(reason)))
}

/// A directory on which the agent mounts a share or a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountPoint(PathBuf);

impl MountPoint {
    /// Chooses an unused mount point.
    pub fn temporary() -> Self {
        Self::named(&format!(".check-{}", Uuid::now_v7()))
    }

    /// Returns the mount point for the storage pool with this marker. It is the same on every host, so that a
    /// backup job can name a folder in it.
    pub fn for_storage(name: &str, id: Uuid) -> Self {
        Self::named(&format!("{name}-{:08x}", id.as_u128() & u128::from(u32::MAX)))
    }

    fn named(directory: &str) -> Self {
        let root = Path::new(MOUNT_ROOT);
        // The kernel lists mounts by their canonical path, and /mnt may be a symbolic link.
        let parent = root.parent().and_then(|parent| parent.canonicalize().ok());
        let root = parent
            .zip(root.file_name())
            .map_or(root.to_owned(), |(parent, name)| parent.join(name));
        Self(root.join(directory))
    }

    /// Returns the mount point at a path that [`for_storage`](Self::for_storage) chose earlier.
    pub fn at(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Creates the directory. While nothing is mounted on it, writes fail instead of landing on the host's disk.
    pub fn create(&self) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        self.set_immutable(true);
        Ok(())
    }

    /// Mounts `share` unless something is mounted here. `credentials` is read if the share has any.
    pub fn ensure_mounted(&self, share: &Share, credentials: &Path) -> Result<(), MountError> {
        self.mount(share, credentials)
            .map_err(|failure| mount_error(share, failure))
    }

    fn mount(&self, share: &Share, credentials: &Path) -> Result<(), MountFailure> {
        if self.is_mounted()? {
            return Ok(());
        }
        self.create()
            .map_err(|err| MountFailure::Other(format!("cannot create {}: {err}", self.0.display())))?;
        let (program, _) = client_of(share.protocol);
        let mut command = Command::new(find_program(program).unwrap_or_else(|| program.into()));
        let mut options = options(share);
        let mut input = Stdio::null();
        if share.has_credentials {
            // A comma in an absolute path would separate options, and `mount.cifs` resolves a relative path from
            // the mount point.
            options.push_str(",credentials=/proc/self/fd/0");
            input = File::open(credentials)
                .map_err(|err| MountFailure::Other(format!("cannot read {}: {err}", credentials.display())))?
                .into();
        }
        command.arg(share.source()).arg(&self.0).arg("-o").arg(options);
        let output = run(&mut command, input)?;
        if output.status.success() && self.is_mounted()? {
            return Ok(());
        }
        let text = [output.stderr, output.stdout].concat();
        Err(MountFailure::from_output(&String::from_utf8_lossy(&text)))
    }

    /// Unmounts the share and removes the empty directory. Works while the server is down. Files that are
    /// open stay usable until they are closed.
    pub fn release(&self) -> Result<(), MountError> {
        self.unmount().map_err(|failure| MountError {
            operation: "unmount",
            share: self.0.display().to_string(),
            failure,
        })
    }

    fn unmount(&self) -> Result<(), MountFailure> {
        if self.is_mounted()? {
            let mut command = Command::new(find_program("umount").unwrap_or_else(|| "umount".into()));
            command.args(["--lazy", "--internal-only", "--no-canonicalize"]);
            let output = run(command.arg(&self.0), Stdio::null())?;
            if self.is_mounted()? {
                return Err(MountFailure::other(&String::from_utf8_lossy(&output.stderr)));
            }
        }
        self.set_immutable(false);
        let _removed = fs::remove_dir(&self.0);
        Ok(())
    }

    /// Reads the mount table, because any access to the directory itself can hang.
    fn is_mounted(&self) -> Result<bool, MountFailure> {
        let table = fs::read("/proc/self/mounts")
            .map_err(|err| MountFailure::Other(format!("cannot read the mount table: {err}")))?;
        let escaped = self.0.to_string_lossy().replace(' ', "\\040");
        let table = String::from_utf8_lossy(&table);
        Ok(table
            .lines()
            .any(|line| line.split(' ').nth(1) == Some(escaped.as_str())))
    }

    /// Permissions do not restrain root, but this attribute does. Not every file system has it.
    fn set_immutable(&self, is_immutable: bool) {
        if let Err(error) = crate::sys::fs::set_attribute(&self.0, IFlags::IMMUTABLE, is_immutable) {
            tracing::debug!(%error, path = %self.0.display(), "cannot change the immutable attribute");
        }
    }
}

fn options(share: &Share) -> String {
    let specific = match share.protocol {
        // The agent does the retrying.
        ShareProtocol::Nfs => "retry=0",
        ShareProtocol::Smb if share.has_credentials => "dir_mode=0700,file_mode=0600",
        ShareProtocol::Smb => "dir_mode=0700,file_mode=0600,guest",
    };
    match &share.version {
        Some(version) => format!("{COMMON_OPTIONS},{specific},vers={version}"),
        None => format!("{COMMON_OPTIONS},{specific}"),
    }
}

fn run(command: &mut Command, input: Stdio) -> Result<Output, MountFailure> {
    output_with_input(command.env("LC_ALL", "C"), input, MOUNT_TIMEOUT).map_err(|err| match err.kind() {
        io::ErrorKind::TimedOut => MountFailure::Unreachable,
        io::ErrorKind::NotFound => {
            MountFailure::NotInstalled(format!("{} is not found", command.get_program().display()))
        }
        _ => MountFailure::Other(err.to_string()),
    })
}
