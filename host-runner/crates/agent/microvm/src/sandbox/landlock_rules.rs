//! Landlock rules that deny access to files, network ports and other processes, regardless of the user's
//! permissions.
//!
//! Files that are already open stay usable. The rules apply to the calling thread and the threads that it
//! spawns.

use std::path::{Path, PathBuf};

use landlock::{
    ABI, Access as _, AccessFs, AccessNet, BitFlags, CompatLevel, Compatible as _, PathBeneath, Ruleset,
    RulesetAttr as _, RulesetCreatedAttr as _, RulesetStatus, Scope,
};
use rustix::fs::{Mode, OFlags};

use super::SandboxError;
use crate::config::{NetworkBackend, VmConfig};

/// Newest Landlock ABI that the VMM supports. An older kernel enforces only the restrictions that it
/// implements.
const LANDLOCK_ABI: ABI = ABI::V10;

/// Denies access to all paths except those that `config` needs later. Returns `false` if the kernel has no
/// Landlock.
pub fn restrict(config: &VmConfig) -> Result<bool, SandboxError> {
    let mut rules = Ruleset::default()
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
        .handle_access(AccessNet::from_all(LANDLOCK_ABI))?
        .scope(Scope::from_all(LANDLOCK_ABI))?
        .create()?;
    for (path, access) in allowed_paths(config) {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let fd = rustix::fs::open(&path, flags, Mode::empty()).map_err(|err| SandboxError::AllowedPath {
            path,
            err: err.into(),
        })?;
        rules = rules.add_rule(PathBeneath::new(fd, access))?;
    }
    Ok(rules.restrict_self()?.ruleset != RulesetStatus::NotEnforced)
}

/// Returns the paths that the VM needs after sandboxing, with the access allowed beneath each. Pure.
fn allowed_paths(config: &VmConfig) -> Vec<(PathBuf, BitFlags<AccessFs>)> {
    let mut paths = Vec::new();
    if let Some(snapshots) = &config.snapshot_directory {
        let access = AccessFs::ReadFile
            | AccessFs::ReadDir
            | AccessFs::WriteFile
            | AccessFs::Truncate
            | AccessFs::MakeReg
            | AccessFs::MakeDir
            | AccessFs::RemoveFile
            | AccessFs::RemoveDir;
        paths.push((snapshots.clone(), access));
    }
    for snapshot in &config.restore {
        paths.push((snapshot.clone(), AccessFs::ReadFile | AccessFs::ReadDir));
    }
    if let Some(vsock) = &config.vsock {
        // Host services listen for guest connections on sockets in the same directory.
        paths.push((parent_dir(&vsock.path), AccessFs::ResolveUnix.into()));
    }
    for network in &config.networks {
        if let NetworkBackend::Stream { path } = &network.backend {
            // The device reconnects if its peer restarts.
            paths.push((parent_dir(path), AccessFs::ResolveUnix.into()));
        }
    }
    paths
}
/// Returns the directory that contains `path`.
fn parent_dir(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent.to_owned(),
        _ => PathBuf::from("."),
    }
}
