//! Detects whether the host needs a reboot: the package manager has requested one, or a kernel was installed
//! since boot.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Created by Debian and Ubuntu packages to request a reboot.
const REBOOT_REQUIRED_FILE: &str = "run/reboot-required";

/// Returns whether the system at `root` needs a reboot, given its boot time in seconds since the Unix epoch.
pub(super) fn is_required(root: &Path, booted_at_s: i64) -> bool {
    root.join(REBOOT_REQUIRED_FILE).exists()
        || newest_kernel_installed_at_s(root).is_some_and(|installed_at_s| installed_at_s > booted_at_s)
}

/// Returns when the newest kernel was installed. This uses the ctime, because the mtime is the build date.
fn newest_kernel_installed_at_s(root: &Path) -> Option<i64> {
    let boot = list_dir(&root.join("boot"))
        .filter(|path| file_name(path).is_some_and(|name| name.starts_with("vmlinuz-")));
    // Fedora and Arch install the kernel next to its modules.
    let modules = list_dir(&root.join("lib/modules")).map(|dir| dir.join("vmlinuz"));
    let ctime = |path: std::path::PathBuf| fs::metadata(path).ok().map(|metadata| metadata.ctime());
    boot.chain(modules).filter_map(ctime).max()
}

fn list_dir(dir: &Path) -> impl Iterator<Item = std::path::PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn file_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_file_or_newer_kernel_requires_reboot() {
        let now = jiff::Timestamp::now().as_second();
        let root = tempfile::tempdir().unwrap();
        let needs_reboot = |booted_at_s| is_required(root.path(), booted_at_s);
        assert!(!needs_reboot(0), "no kernel is installed");
        fs::create_dir_all(root.path().join("lib/modules/6.1.0-41-amd64")).unwrap();
        fs::create_dir(root.path().join("boot")).unwrap();
        assert!(!needs_reboot(0));
        fs::write(root.path().join("lib/modules/6.1.0-41-amd64/vmlinuz"), "").unwrap();
        assert!(needs_reboot(now - 60) && !needs_reboot(now + 60));
        fs::remove_dir_all(root.path().join("lib")).unwrap();
        fs::write(root.path().join("boot/vmlinuz-6.1.0-41-amd64"), "").unwrap();
        assert!(needs_reboot(now - 60) && !needs_reboot(now + 60));
        fs::create_dir(root.path().join("run")).unwrap();
        fs::write(
            root.path().join(REBOOT_REQUIRED_FILE),
            "*** System restart required ***\n",
        )
        .unwrap();
        assert!(needs_reboot(now + 60));
    }
}
