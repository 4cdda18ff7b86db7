//! This host as a source, seen with the permissions of the user who asked for the import.
//!
//! A root agent would otherwise copy any file into a disk that the user can read.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::process::Stdio;
use std::time::Duration;

use nix::unistd::{User, getgrouplist};
use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{
    CLEANUP_TIMEOUT, FileInfo, FileKind, SCRIPT_PROLOGUE, SILENCE_TIMEOUT, SourceHost, script_error,
};
use crate::images::FileSlice;
use crate::vm_import::error::VmImportError;

/// Group of a user who has no entry in the user database.
const NO_GROUP: u32 = 65_534;

#[derive(Debug)]
struct Credentials {
    user: Uid,
    group: Gid,
    groups: Vec<Gid>,
}

impl Credentials {
    fn look_up(uid: u32) -> Self {
        let entry = User::from_uid(uid.into()).ok().flatten();
        let groups = entry
            .as_ref()
            .and_then(|user| getgrouplist(&CString::new(user.name.as_str()).ok()?, user.gid).ok());
        Self {
            user: Uid::from_raw(uid),
            group: Gid::from_raw(entry.map_or(NO_GROUP, |user| user.gid.as_raw())),
            groups: groups
                .into_iter()
                .flatten()
                .map(|group| Gid::from_raw(group.as_raw()))
                .collect(),
        }
    }

    /// Returns a command that runs `sh` with these credentials. `Command::uid` would drop the supplementary
    /// groups, such as `libvirt`.
    fn shell(&self) -> Command {
        let groups = self
            .groups
            .iter()
            .chain([&self.group])
            .map(|group| group.as_raw().to_string());
        let mut command = Command::new("setpriv");
        command
            .arg(format!("--reuid={}", self.user.as_raw()))
            .arg(format!("--regid={}", self.group.as_raw()))
            .arg(format!("--groups={}", groups.collect::<Vec<_>>().join(",")))
            .args(["--inh-caps=-all", "sh"]);
        command
    }

    /// Permanently gives the calling thread, and only that, these credentials.
    fn assume(&self) -> io::Result<()> {
        let dumpable = rustix::process::dumpable_behavior()?;
        set_thread_groups(&self.groups)?;
        set_thread_res_gid(self.group, self.group, self.group)?;
        // The other IDs stay root's, so that the user can neither signal nor trace the agent through this thread.
        set_thread_res_uid(Uid::ROOT, self.user, Uid::ROOT)?;
        // Changing the user makes the entire process non-dumpable.
        Ok(rustix::process::set_dumpable_behavior(dumpable)?)
    }
}

/// The host that the agent runs on.
#[derive(Debug)]
pub struct LocalHost {
    /// `None` to act as the agent.
    credentials: Option<Credentials>,
    runtime: Handle,
    cancel: CancellationToken,
}

impl LocalHost {
    /// Acts as the user `uid`, if one is given. An unprivileged agent has no other clients than its own user
    /// and root.
    pub fn new(uid: Option<u32>, runtime: Handle, cancel: CancellationToken) -> Self {
        let uid = uid.filter(|uid| *uid != 0 && rustix::process::geteuid().is_root());
        Self {
            credentials: uid.map(Credentials::look_up),
            runtime,
            cancel,
        }
    }

    fn as_user<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let Some(credentials) = &self.credentials else {
            return work();
        };
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| credentials.assume().and_then(|()| work()));
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn run_until(
        &self,
        script: &str,
        timeout: Duration,
        cancel: &CancellationToken,
    ) -> Result<Vec<u8>, VmImportError> {
        let mut command = self
            .credentials
            .as_ref()
            .map_or_else(|| Command::new("sh"), Credentials::shell);
        let inherited =
            std::env::vars_os().filter(|(name, _)| name == "PATH" || name == "LIBVIRT_DEFAULT_URI");
        command
            .args(["-c", &format!("{SCRIPT_PROLOGUE}{script}")])
            .current_dir("/")
            .env_clear()
            .envs(inherited)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let finished = async { tokio::time::timeout(timeout, command.output()).await };
        let output = self.runtime.block_on(cancel.run_until_cancelled(finished));
        match output.ok_or(VmImportError::Cancelled)? {
            Ok(Ok(output)) if output.status.success() => Ok(output.stdout),
            Ok(Ok(output)) => Err(script_error(&String::from_utf8_lossy(&output.stderr))),
            Ok(Err(err)) => Err(script_error(&format!("cannot start a shell: {err}"))),
            Err(_) => Err(script_error("it timed out")),
        }
    }
}

impl SourceHost for LocalHost {
    fn run(&self, script: &str) -> Result<Vec<u8>, VmImportError> {
        self.run_until(script, SILENCE_TIMEOUT, &self.cancel)
    }

    fn clean_up(&self, script: &str) {
        if let Err(error) = self.run_until(script, CLEANUP_TIMEOUT, &CancellationToken::new()) {
            tracing::warn!(%error, "cannot clean up after an import");
        }
    }

    fn stat(&self, path: &str) -> Result<FileInfo, VmImportError> {
        let found = self.as_user(|| Ok((fs::canonicalize(path)?, fs::metadata(path)?)));
        let (real_path, metadata) = found.map_err(|err| VmImportError::unreadable(path, err))?;
        let kind = match metadata.file_type() {
            kind if kind.is_file() => FileKind::File,
            kind if kind.is_dir() => FileKind::Folder,
            kind if kind.is_block_device() => FileKind::BlockDevice,
            _ => FileKind::Other,
        };
        Ok(FileInfo {
            path: path.to_owned(),
            real_path: real_path.to_string_lossy().into_owned(),
            kind,
            size: metadata.len(),
            allocated: metadata.blocks().saturating_mul(512),
            stamp: format!(
                "{}-{}.{}",
                metadata.len(),
                metadata.mtime(),
                metadata.mtime_nsec()
            ),
        })
    }

    fn open(&self, file: &FileInfo) -> Result<FileSlice, VmImportError> {
        // The path may since have been replaced by a link, or by a FIFO that would block the call.
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let opened = self.as_user(|| {
            File::options()
                .read(true)
                .custom_flags(flags)
                .open(&file.real_path)
        });
        let opened = opened.map_err(|err| VmImportError::unreadable(&file.path, err))?;
        Ok(FileSlice::from_file(
            opened,
            file.path.clone().into(),
            file.path.clone(),
        )?)
    }

    fn check_connection(&self) -> Result<(), VmImportError> {
        if self.cancel.is_cancelled() {
            return Err(VmImportError::Cancelled);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn root_agent_reads_only_what_the_caller_may_read() {
        const NOBODY: u32 = 65_534;
        if !rustix::process::geteuid().is_root() {
            prerequisites::skip("switching users requires root");
            return;
        }
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let host = LocalHost::new(Some(NOBODY), runtime.handle().clone(), CancellationToken::new());
        let file = tempfile::NamedTempFile::new().unwrap();
        let info = host.stat(file.path().to_str().unwrap()).unwrap();
        assert_eq!(
            host.open(&info).unwrap_err().to_api().code,
            api::ErrorCode::NotAllowed
        );
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        host.open(&info).unwrap();
        assert_eq!(host.run("id -u").unwrap(), b"65534\n");
        assert!(rustix::process::geteuid().is_root());
    }
}
