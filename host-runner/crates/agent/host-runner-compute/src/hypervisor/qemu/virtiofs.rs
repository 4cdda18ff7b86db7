//! Shared folders: one `virtiofsd` per folder, and the QEMU devices that connect to them.
//!
//! The agent connects each daemon's socket itself and gives the connection to QEMU. The daemon exits when that
//! connection closes, so it ends with the guest, or at once if QEMU never starts, with or without an agent.

use std::ffi::OsString;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Stdio;

use api::{Hardware, HypervisorKind};

use super::arguments::CommandLine;
use super::hardware::PinnedHardware;
use crate::hypervisor::passthrough::GuestFolder;
use crate::hypervisor::process::{self, SpawnOptions};
use crate::hypervisor::{HypervisorError, LaunchConfig};
use crate::sys::fs::{create_private_dir, file_error, remove_file_if_exists};
use crate::sys::which::is_executable;

/// The Rust daemon's usual paths, then that of the C daemon in QEMU up to 7.2.
const VIRTIOFSD_PATHS: [&str; 3] = [
    "/usr/libexec/virtiofsd",
    "/usr/lib/virtiofsd",
    "/usr/lib/qemu/virtiofsd",
];

/// Remedy for a missing `virtiofsd`.
pub const VIRTIOFSD_INSTALL_HINT: &str = "install the virtiofsd package (qemu-system-common on Debian 12)";

/// Bind-mounts `$2` on `$3` with the options `$1`, then runs the remaining arguments. The C daemon has no
/// read-only mode, so the kernel enforces that. The mount is not recursive, because mounts below it would stay
/// writable.
const MOUNT_SCRIPT: &str = r#"mount --bind -o "$1" -- "$2" "$3" && shift 3 && exec "$@""#;

/// Returns the path of `virtiofsd`, if it is installed.
pub fn find_virtiofsd() -> Option<&'static Path> {
    VIRTIOFSD_PATHS
        .into_iter()
        .map(Path::new)
        .find(|path| is_executable(path))
}

/// Returns the name of a folder's PCI device, mount point and log.
pub fn folder_name(index: usize) -> String {
    format!("folder-{index}")
}

/// Starts the daemons. Returns the arguments for their devices, and the connections that QEMU must inherit.
pub fn start_daemons(
    config: &LaunchConfig,
    hardware: &PinnedHardware,
    runtime_dir: &Path,
) -> Result<(Vec<OsString>, Vec<OwnedFd>), HypervisorError> {
    let mut line = CommandLine {
        arguments: Vec::new(),
        hardware,
    };
    let folders = &config.passthrough.folders;
    if !folders.is_empty() {
        // The daemons read and write the guest's memory directly.
        line.option(
            "-object",
            format!(
                "memory-backend-memfd,id=ram,size={}M,share=on",
                config.boot_memory().0
            ),
        );
        line.option("-machine", "memory-backend=ram");
    }
    let mut connections = Vec::new();
    for (index, folder) in folders.iter().enumerate() {
        let name = folder_name(index);
        let connection = start_daemon(folder, &runtime_dir.join(&name), config)?;
        line.option(
            "-chardev",
            format!("socket,id={name},fd={}", connection.as_raw_fd()),
        );
        line.device(
            &name,
            &format!("vhost-user-fs-pci,chardev={name},tag={}", folder.tag),
        );
        connections.push(connection);
    }
    Ok((line.arguments, connections))
}

fn start_daemon(
    folder: &GuestFolder,
    mount_point: &Path,
    config: &LaunchConfig,
) -> Result<OwnedFd, HypervisorError> {
    let program = find_virtiofsd().ok_or_else(|| HypervisorError::Unavailable {
        hypervisor: HypervisorKind::Qemu,
        reason: "shared folders need virtiofsd".to_owned(),
        remedy: VIRTIOFSD_INSTALL_HINT.to_owned(),
    })?;
    create_private_dir(mount_point)?;
    let socket = mount_point.with_extension("s");
    remove_file_if_exists(&socket)?;
    let listener = UnixListener::bind(&socket).map_err(file_error("listen on", &socket))?;
    let connection = UnixStream::connect(&socket).map_err(file_error("connect to", &socket))?;
    remove_file_if_exists(&socket)?;
    let access = if folder.read_only { "ro" } else { "rw" };
    let mut arguments = ["--mount", "sh", "-c", MOUNT_SCRIPT, "sh"]
        .map(OsString::from)
        .to_vec();
    arguments.extend::<[OsString; 7]>([
        format!("{access},nodev,nosuid").into(),
        folder.path.as_os_str().into(),
        mount_point.into(),
        program.into(),
        format!("--fd={}", listener.as_raw_fd()).into(),
        // Both daemons accept this syntax. Without `mknod`, a guest cannot leave device nodes on the host.
        "-o".into(),
        format!("source={},cache=auto,modcaps=-mknod", mount_point.display()).into(),
    ]);
    let options = SpawnOptions {
        hypervisor: HypervisorKind::Qemu,
        path: Path::new("unshare"),
        arguments: &arguments,
        working_dir: Path::new("/"),
        stderr: &mount_point.with_extension("log"),
        cgroup: &config.cgroup,
        forbids_huge_pages: false,
    };
    process::spawn_detached(&options, Stdio::null(), vec![listener.into()])?;
    Ok(connection.into())
}

/// Adds the daemon's last message to the log of a QEMU that could not reach it.
pub fn with_daemon_log(
    mut error: HypervisorError,
    config: &LaunchConfig,
    runtime_dir: &Path,
) -> HypervisorError {
    if let HypervisorError::ExitedDuringStartup { log, .. } = &mut error {
        let mut names = (0..config.passthrough.folders.len()).map(folder_name);
        if let Some(name) = names.find(|name| log.contains(&format!("chardev={name},"))) {
            let messages = process::tail(&runtime_dir.join(name).with_extension("log"));
            log.push_str("\nvirtiofsd: ");
            log.push_str(messages.lines().last().unwrap_or("no log output"));
        }
    }
    error
}

/// Truncates the daemons' logs, which a guest can fill.
pub fn cap_logs(runtime_dir: &Path) {
    let names = (0..Hardware::SHARED_FOLDERS.max as usize).map(folder_name);
    for name in names {
        process::cap_log(&runtime_dir.join(name).with_extension("log"));
    }
}
