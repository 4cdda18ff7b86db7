//! Starts the libguestfs appliance: a small VM without a network, which sees a backup's disks through overlays.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

use api::Mib;
use tokio::process::Command;

use super::error::BrowseError;
use super::guestfish::Guestfish;
use super::served::ServedBackup;
use crate::host::available_memory;
use crate::hypervisor::qemu;
use crate::images::tiny::{self, VmKernel};
use crate::sys::fs::create_private_dir;
use crate::sys::packages::PackagedProgram;

const GUESTFISH: PackagedProgram = PackagedProgram {
    name: "guestfish",
    debian_package: "guestfish",
};
const GUEST_MEMORY: Mib = Mib(768);
/// Includes QEMU and guestfish.
const TOTAL_MEMORY: Mib = Mib(1024);
/// Allows for the first launch, which builds the appliance from the host's packages, on an emulated CPU.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const SOCKET_NAME: &str = "guestfsd.sock";
/// Has a directory for each installed kernel.
const MODULES_DIR: &str = "/lib/modules";

/// Installs libguestfs if it is missing.
pub async fn install() -> Result<(), BrowseError> {
    let installed = GUESTFISH.ensure_installed().await;
    installed.map_err(|reason| BrowseError::NotInstalled { reason })
}

/// Fails if the host has too little free memory for an appliance.
pub fn check_memory() -> Result<(), BrowseError> {
    match available_memory() {
        Some(free) if free < TOTAL_MEMORY => Err(BrowseError::InsufficientMemory {
            needed: TOTAL_MEMORY,
            free,
        }),
        _ => Ok(()),
    }
}

/// Boots an appliance with the disks of `backup`. libguestfs keeps the appliance's image in `cache_dir`.
pub async fn launch(
    backup: &ServedBackup,
    cache_dir: &Path,
    accelerated: bool,
) -> Result<Guestfish, BrowseError> {
    check_memory()?;
    create_private_dir(cache_dir)?;
    let work_dir = backup.dir();
    let mut command = Command::new(GUESTFISH.path());
    command
        .args(["--ro", "--no-progress-bars"])
        .env("LIBGUESTFS_BACKEND", "direct")
        .env(
            "LIBGUESTFS_BACKEND_SETTINGS",
            if accelerated { "" } else { "force_tcg" },
        )
        .env("LIBGUESTFS_MEMSIZE", GUEST_MEMORY.0.to_string())
        .env("LIBGUESTFS_CACHEDIR", cache_dir)
        .env("LIBGUESTFS_TMPDIR", work_dir)
        .env("TMPDIR", work_dir)
        .env("LC_ALL", "C")
        .env_remove("LIBGUESTFS_DEBUG")
        .env_remove("LIBGUESTFS_TRACE");

    if tiny::can_build() && !can_boot_host_kernel(Path::new(MODULES_DIR)) {
        let kernel = VmKernel::provide(cache_dir).await.map_err(|error| {
            launch_error(format!(
                "the host's kernel cannot run in a VM, and fetching another failed: {error}"
            ))
        })?;
        // libguestfs does not rebuild its image for another kernel, so each has a cache of its own. Source: supermin(1).
        command
            .env("LIBGUESTFS_CACHEDIR", kernel.dir)
            .env("SUPERMIN_KERNEL", kernel.kernel)
            .env("SUPERMIN_KERNEL_VERSION", kernel.release)
            .env("SUPERMIN_MODULES", kernel.modules);
    }

    let mut shell = Guestfish::spawn(command, work_dir.join("transfer")).map_err(launch_error)?;
    boot(&mut shell, backup, accelerated)
        .await
        .map_err(|error| match error {
            BrowseError::Read { reason } | BrowseError::Appliance { reason } => {
                BrowseError::Launch { reason }
            }
            error => error,
        })?;
    Ok(shell)
}

/// Returns whether the appliance finds its disks, whichever of the installed kernels libguestfs chooses. Those of small
/// boards, such as the Raspberry Pi's, have no VirtIO drivers.
fn can_boot_host_kernel(modules_dir: &Path) -> bool {
    let has_driver = |dir: &Path| {
        // A removed kernel can leave its directory behind.
        let builtin = fs::read_to_string(dir.join("modules.builtin")).ok()?;
        let loadable = fs::read_to_string(dir.join("modules.dep")).unwrap_or_default();
        Some(
            [builtin, loadable]
                .iter()
                .any(|list| list.contains("/virtio_scsi.ko")),
        )
    };

    let dirs = fs::read_dir(modules_dir).into_iter().flatten().flatten();
    let kernels: Vec<bool> = dirs.filter_map(|entry| has_driver(&entry.path())).collect();
    !kernels.is_empty() && !kernels.contains(&false)
}

async fn boot(shell: &mut Guestfish, backup: &ServedBackup, accelerated: bool) -> Result<(), BrowseError> {
    let server = format!("server:unix:{}", backup.server.socket().display());
    for disk in &backup.disks {
        // Without a format, a disk could pose as a qcow2 file whose backing file is any file of the host.
        let arguments = [
            disk.as_str(),
            "readonly:true",
            "format:raw",
            "protocol:nbd",
            &server,
        ];
        shell.run("add-drive", &arguments.map(str::as_bytes)).await?;
    }

    let (binary, options) = qemu::confinement(accelerated).await.map_err(launch_error)?;
    shell.run("set-hv", &[binary.as_os_str().as_bytes()]).await?;
    for (option, value) in options {
        shell
            .run("config", &[option.as_bytes(), value.as_bytes()])
            .await?;
    }
    shell.run_within(LAUNCH_TIMEOUT, "launch", &[]).await?;
    let pid = shell.run("get-pid", &[]).await?;
    remove_socket(&String::from_utf8_lossy(&pid));
    Ok(())
}

/// Removes the socket through which QEMU has connected. libguestfs always creates it in a directory of its own below
/// `/tmp` or `/run`, which it cannot remove when it is killed.
fn remove_socket(qemu_pid: &str) {
    let command_line = fs::read_to_string(format!("/proc/{qemu_pid}/cmdline")).unwrap_or_default();
    let paths = command_line
        .split(['\0', ','])
        .filter_map(|option| option.strip_prefix("path="));
    let Some(socket) = paths.map(Path::new).find(|path| path.ends_with(SOCKET_NAME)) else {
        return;
    };
    if let Err(error) = fs::remove_file(socket).and_then(|()| socket.parent().map_or(Ok(()), fs::remove_dir))
    {
        tracing::debug!(%error, "cannot remove the appliance's socket");
    }
}

fn launch_error(reason: impl std::fmt::Display) -> BrowseError {
    BrowseError::Launch {
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_kernel_is_used_only_if_each_installed_one_has_virtio() {
        let modules = tempfile::tempdir().unwrap();
        let install = |release: &str, loadable: &str| {
            let dir = modules.path().join(release);
            fs::create_dir(&dir).unwrap();
            fs::write(dir.join("modules.builtin"), "kernel/fs/ext4/ext4.ko\n").unwrap();
            fs::write(dir.join("modules.dep"), loadable).unwrap();
        };

        fs::create_dir(modules.path().join("6.1.0-1-arm64")).unwrap();
        assert!(!can_boot_host_kernel(modules.path()));

        install("6.12.0-arm64", "kernel/drivers/scsi/virtio_scsi.ko.xz:\n");
        assert!(can_boot_host_kernel(modules.path()));

        install("6.12.47+rpt-rpi-2712", "kernel/drivers/scsi/sg.ko.xz:\n");
        assert!(!can_boot_host_kernel(modules.path()));
    }
}
