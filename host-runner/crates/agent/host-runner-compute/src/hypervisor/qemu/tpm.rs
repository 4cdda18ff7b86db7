//! The emulated TPM 2.0: one `swtpm` process per guest.
//!
//! QEMU's sandbox forbids spawning, so the agent starts swtpm. The two are connected by a socket pair, which
//! nobody else can reach, and swtpm exits when QEMU's end closes. It needs no supervision or adoption.

use std::ffi::OsString;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::lchown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use api::HypervisorKind;

use super::arguments::CommandLine;
use crate::hypervisor::cgroups::GuestCgroup;
use crate::hypervisor::firmware_state::{self, TPM_DIR, TPM_LOCK_FILE};
use crate::hypervisor::process::{self, ProcessHandle, SpawnOptions};
use crate::hypervisor::{GuestUser, HypervisorError};
use crate::sys::architecture::is_arm;
use crate::sys::fs::{file_error, remove_file_if_exists, write_private};
use crate::sys::which::find_in_path;

const SWTPM: &str = "swtpm";
/// swtpm's log, in the runtime directory.
pub const LOG_FILE: &str = "swtpm-stderr";
const INSTALL_HINT: &str = "install the swtpm package";

/// Returns whether the TPM emulator is installed.
pub fn has_tpm() -> bool {
    find_in_path(SWTPM, &std::env::var_os("PATH").unwrap_or_default()).is_some()
}

/// Returns whether the guest in the instance directory `dir` was started with a TPM whose emulator has exited.
pub fn has_exited(dir: &Path) -> bool {
    let lock = dir.join(TPM_LOCK_FILE);
    lock.exists() && process::is_locked(&lock).is_ok_and(|is_locked| !is_locked)
}

/// A TPM that is ready to start.
#[derive(Debug)]
pub struct Tpm {
    dir: PathBuf,
    user: Option<GuestUser>,
    /// swtpm's end of the control channel.
    socket: OwnedFd,
}

impl Tpm {
    /// Prepares the TPM of the guest in the instance directory `dir`, if it `is_requested`. Also returns
    /// QEMU's end of the control channel. Blocks.
    pub fn prepare(
        dir: &Path,
        is_requested: bool,
        user: Option<GuestUser>,
    ) -> Result<Option<(Self, OwnedFd)>, HypervisorError> {
        let lock = dir.join(TPM_LOCK_FILE);
        if !is_requested {
            // The state stays, in case the TPM is enabled again.
            remove_file_if_exists(&lock)?;
            return Ok(None);
        }
        if !has_tpm() {
            return Err(unavailable(
                "its TPM needs swtpm, which is not installed".to_owned(),
                INSTALL_HINT,
            ));
        }
        let state = firmware_state::prepare_tpm(dir)?;
        if let Some(user) = user {
            let tpm_dir = dir.join(TPM_DIR);
            // swtpm's own lock file may belong to the user of an earlier start.
            remove_file_if_exists(&tpm_dir.join(".lock"))?;
            for path in state.iter().chain([&tpm_dir]) {
                lchown(path, Some(user.uid), Some(user.gid))
                    .map_err(file_error("change the owner of", path))?;
            }
        }
        write_private(&lock, b"")?;
        let (socket, qemu_end) = UnixStream::pair().map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation: "create a socket for the TPM",
            err,
        })?;
        let tpm = Self {
            dir: dir.to_owned(),
            user,
            socket: socket.into(),
        };
        Ok(Some((tpm, qemu_end.into())))
    }

    /// Starts swtpm. Call this after spawning QEMU, which waits for it: swtpm ends only with a QEMU that has
    /// connected, so one that is started first would be left behind by an agent that is killed in between.
    pub fn start(self, log: &Path, cgroup: &GuestCgroup) -> Result<ProcessHandle, HypervisorError> {
        let control = format!("type=unixio,clientfd={}", self.socket.as_raw_fd());
        // The state is addressed through the working directory, because the user cannot enter its parents.
        let state = "dir=.,mode=0600";
        let fixed = [
            "socket",
            "--tpm2",
            "--terminate",
            "--tpmstate",
            state,
            "--ctrl",
            &control,
        ];
        let mut arguments = Vec::from(fixed.map(OsString::from));
        if let Some(user) = self.user {
            arguments.extend(["--runas".into(), user.uid.to_string().into()]);
        }
        let options = SpawnOptions {
            hypervisor: HypervisorKind::Qemu,
            path: Path::new(SWTPM),
            arguments: &arguments,
            working_dir: &self.dir.join(TPM_DIR),
            stderr: log,
            cgroup,
            forbids_huge_pages: false,
        };
        process::spawn_with_lock(&options, &self.dir.join(TPM_LOCK_FILE), vec![self.socket])
    }
}

/// Adds the TPM, whose control channel QEMU inherits as `socket`.
pub fn add_tpm(line: &mut CommandLine, socket: &OwnedFd) {
    line.option("-chardev", format!("socket,id=tpm,fd={}", socket.as_raw_fd()));
    line.option("-tpmdev", "emulator,id=tpm,chardev=tpm");
    let model = if is_arm() { "tpm-tis-device" } else { "tpm-crb" };
    line.option("-device", format!("{model},tpmdev=tpm"));
}

/// Returns swtpm's error if QEMU failed to start because of its TPM. QEMU itself reports only a failed command.
pub fn startup_error(qemu_log: &str, swtpm_log: &Path) -> Option<HypervisorError> {
    let log = process::tail(swtpm_log);
    let cause = log.lines().next().filter(|_| qemu_log.contains("tpm-emulator"))?;
    let remedy = if log.contains("Permission denied") {
        "AppArmor or SELinux may confine swtpm. An agent that runs as root extends the AppArmor profile itself, and logs why it could not"
    } else {
        "install a version of swtpm and libtpms that is no older than the one that wrote the TPM state"
    };
    Some(unavailable(format!("swtpm failed: {cause}"), remedy))
}

fn unavailable(reason: String, remedy: &str) -> HypervisorError {
    HypervisorError::Unavailable {
        hypervisor: HypervisorKind::Qemu,
        reason,
        remedy: remedy.to_owned(),
    }
}
