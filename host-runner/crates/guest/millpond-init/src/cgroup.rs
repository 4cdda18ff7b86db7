//! The container's cgroup. The kernel's root cgroup lacks the files in which programs look up their limits and usage.
//!
//! It sets no limits: those are the VM's, and can change while it runs.

use std::fs;
use std::io;
use std::path::Path;

use crate::boot::list;

pub const MOUNT_POINT: &str = "/sys/fs/cgroup";
const NAME: &str = "container";

/// Creates the cgroup for a run of the image's process.
pub fn renew() -> io::Result<()> {
    let root = Path::new(MOUNT_POINT);
    for controller in fs::read_to_string(root.join("cgroup.controllers"))?.split_whitespace() {
        let _runs_without_it = fs::write(root.join("cgroup.subtree_control"), format!("+{controller}"));
    }

    // A cgroup takes no process once the previous run has passed its controllers on to children, as systemd does.
    let cgroup = root.join(NAME);
    let _absent_at_first = remove(&cgroup);
    fs::create_dir_all(cgroup)
}

/// Moves this process to the cgroup that [`renew`] has created.
pub fn enter() -> io::Result<()> {
    move_to(NAME)
}

/// Moves this process to the cgroup of another, which is known to take processes.
pub fn join(pid: u32) -> io::Result<()> {
    let memberships = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    let path = memberships.lines().find_map(|line| line.strip_prefix("0::/"));
    move_to(path.unwrap_or(NAME))
}

fn move_to(cgroup: &str) -> io::Result<()> {
    fs::write(Path::new(MOUNT_POINT).join(cgroup).join("cgroup.procs"), "0")
}

/// A cgroup's files cannot be deleted, and vanish with it.
fn remove(cgroup: &Path) -> io::Result<()> {
    for child in list(cgroup, "").iter().filter(|entry| entry.is_dir()) {
        remove(child)?;
    }
    fs::remove_dir(cgroup)
}
