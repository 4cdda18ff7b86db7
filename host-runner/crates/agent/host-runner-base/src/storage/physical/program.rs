//! Runs the system's disk tools.

use std::ffi::OsStr;
use std::io::{Seek as _, Write as _};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use super::DiskError;
use crate::sys::packages::{Package, find_program};
use crate::sys::subprocess::output_with_input;

/// Creating a file system discards the whole disk first, which takes minutes on some.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Installs what it takes to create a storage on a disk, or on a mirror.
pub async fn install_programs(for_mirror: bool) -> Result<(), DiskError> {
    if !rustix::process::geteuid().is_root() {
        return Err(DiskError::NotRoot);
    }

    // Without it, lsblk knows of no file system, and the new one could not be found again.
    if !std::path::Path::new("/run/udev/control").exists() {
        return Err(DiskError::Program {
            program: "udev",
            reason: "it is not running; mount the disk yourself, and add it as a folder".to_owned(),
        });
    }

    let for_all = [
        ("sfdisk", "fdisk", "util-linux"),
        ("mkfs.ext4", "e2fsprogs", "e2fsprogs"),
    ];
    let mdadm = for_mirror.then_some(("mdadm", "mdadm", "mdadm"));
    for (program, debian, rpm) in for_all.into_iter().chain(mdadm) {
        if find_program(program).is_none() {
            let installed = Package { debian, rpm }.install().await;
            installed.map_err(|reason| DiskError::Program { program, reason })?;
        }
    }
    Ok(())
}

/// Runs a program, and returns its standard output if it succeeds.
pub fn run(program: &'static str, arguments: &[impl AsRef<OsStr>]) -> Result<String, DiskError> {
    run_with_input(program, arguments, "")
}

pub fn run_with_input(
    program: &'static str,
    arguments: &[impl AsRef<OsStr>],
    input: &str,
) -> Result<String, DiskError> {
    let output = output(program, arguments, input, TIMEOUT)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }

    let message = String::from_utf8_lossy(&output.stderr);
    let reason = message.split_whitespace().collect::<Vec<_>>().join(" ");
    Err(DiskError::Program { program, reason })
}

/// Runs a program, whatever its exit status.
pub fn output(
    program: &'static str,
    arguments: &[impl AsRef<OsStr>],
    input: &str,
    timeout: Duration,
) -> Result<Output, DiskError> {
    let failed = |reason: String| DiskError::Program { program, reason };
    let path = find_program(program).ok_or_else(|| failed("it is not installed".to_owned()))?;

    let run = || {
        let mut file = std::fs::File::from(rustix::fs::memfd_create(
            "input",
            rustix::fs::MemfdFlags::CLOEXEC,
        )?);
        file.write_all(input.as_bytes())?;
        file.rewind()?;

        let mut command = Command::new(path);
        command.args(arguments).env("LC_ALL", "C");
        output_with_input(&mut command, Stdio::from(file), timeout)
    };
    run().map_err(|err| failed(err.to_string()))
}
