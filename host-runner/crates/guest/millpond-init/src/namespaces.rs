//! Gives the image's process mount and cgroup namespaces of its own, which commands and file transfers then share.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use nix::sched::{CloneFlags, setns, unshare};
use rustix::mount::UnmountFlags;

use crate::boot::mount;
use crate::cgroup;
use crate::root::{self, ROOT};
use crate::state::Container;

const EXEC_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Moves this process to the container's cgroup, and to new namespaces that show that cgroup and the container's root.
pub fn create() -> io::Result<()> {
    cgroup::enter()?;
    unshare(CloneFlags::CLONE_NEWCGROUP)?;
    create_mounts()?;

    // The inherited mount still shows the guest's whole hierarchy.
    rustix::mount::unmount(cgroup::MOUNT_POINT, UnmountFlags::DETACH)?;
    mount("cgroup2", cgroup::MOUNT_POINT, "cgroup2", "")
}

/// Moves this process to a new mount namespace with the container's root.
pub fn create_mounts() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;

    // An initramfs cannot be pivoted away from, so the container's root is moved over it.
    std::env::set_current_dir(ROOT)?;
    rustix::mount::mount_move(".", "/")?;
    std::os::unix::fs::chroot(".")?;
    mount("proc", "/proc", "proc", "")
}

/// Moves this process to the cgroup and the namespaces of the image's process.
pub fn join(pid: u32) -> io::Result<()> {
    let mounts = open(pid, "mnt")?;
    let cgroups = open(pid, "cgroup")?;

    cgroup::join(pid)?;
    setns(cgroups, CloneFlags::CLONE_NEWCGROUP)?;
    Ok(setns(mounts, CloneFlags::CLONE_NEWNS)?)
}

/// Runs `work` on a thread that sees the files as the image's process does, or [as its next run will](root::inside).
pub fn with_mounts<T: Send>(
    container: &Container,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let pid = container.state().process.as_ref().map(|(pid, _)| *pid);
    let Some(mounts) = pid.and_then(|pid| open(pid, "mnt").ok()) else {
        return root::inside(work);
    };

    root::on_own_thread(|| {
        unshare(CloneFlags::CLONE_FS)?;
        setns(mounts, CloneFlags::CLONE_NEWNS)?;
        work()
    })
}

/// Opens a namespace of the image's process. Fails if that has exited.
fn open(pid: u32, kind: &str) -> io::Result<File> {
    let identify = |path: &str| fs::metadata(path).map(|program| (program.dev(), program.ino()));

    // For as long as the process runs this program, it may still be in the init's namespaces.
    let own = identify("/proc/self/exe")?;
    while identify(&format!("/proc/{pid}/exe"))? == own {
        std::thread::sleep(EXEC_POLL_INTERVAL);
    }
    File::open(format!("/proc/{pid}/ns/{kind}"))
}
