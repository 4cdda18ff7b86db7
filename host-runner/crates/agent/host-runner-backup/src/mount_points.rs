//! Finds the disks and shares that the host is configured to mount, but has not.

use std::fs;
use std::path::{Path, PathBuf};

use crate::sys::mounts;

const FSTAB: &str = "/etc/fstab";
const UNIT_DIR: &str = "/etc/systemd/system";

/// Returns the mount point that `dir` would be on if everything in `/etc/fstab` and in mount units were mounted.
pub fn missing_mount_point(dir: &Path) -> Option<PathBuf> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let mut configured = in_fstab(&read(Path::new(FSTAB)));

    let units = fs::read_dir(UNIT_DIR)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let mount_units = units.filter(|path| path.extension().is_some_and(|kind| kind == "mount"));
    configured.extend(mount_units.filter_map(|path| in_mount_unit(&read(&path))));

    let mounted: Vec<PathBuf> = mounts::list().into_iter().map(|mount| mount.path).collect();
    find_missing(dir, configured, &mounted)
}

fn find_missing(dir: &Path, configured: Vec<PathBuf>, mounted: &[PathBuf]) -> Option<PathBuf> {
    // Either path may lead through a link. Mount points elsewhere are not touched, because their server may hang.
    let resolved = dir.ancestors().find_map(|existing| existing.canonicalize().ok());
    let is_above =
        |point: &PathBuf| dir.starts_with(point) || resolved.iter().any(|dir| dir.starts_with(point));
    let is_mounted = |point: &PathBuf| point.canonicalize().is_ok_and(|point| mounted.contains(&point));

    // In a chroot, the mount table lacks the root.
    let mut above = configured
        .into_iter()
        .filter(|point| point.parent().is_some())
        .filter(is_above);
    above.find(|point| !is_mounted(point))
}

fn in_fstab(table: &str) -> Vec<PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries
        .filter_map(|line| line.split_whitespace().nth(1))
        .filter(|point| point.starts_with('/'))
        .map(|point| point.replace("\\040", " ").into())
        .collect()
}

fn in_mount_unit(unit: &str) -> Option<PathBuf> {
    let point = unit.lines().find_map(|line| line.trim().strip_prefix("Where="))?;
    Some(point.trim().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_below_a_configured_mount_point_is_missing_until_that_is_mounted() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let nas = root.join("my nas");
        fs::create_dir(&nas).unwrap();
        std::os::unix::fs::symlink(&nas, root.join("link")).unwrap();

        let fstab = format!(
            "/dev/sda1 / ext4 defaults 0 1\n/dev/sda2 none swap sw\n#old:/ {0} nfs\nnas:/ {0}/my\\040nas nfs nofail\n",
            root.display()
        );
        let missing =
            |dir: &str, mounted: &[PathBuf]| find_missing(&root.join(dir), in_fstab(&fstab), mounted);

        assert_eq!(missing("my nas/backups", &[]).as_ref(), Some(&nas));
        assert_eq!(missing("link/backups", &[]).as_ref(), Some(&nas));
        assert_eq!(missing("my nas/backups", std::slice::from_ref(&nas)), None);
        assert_eq!(missing("my nas 2", &[]), None);
        assert_eq!(
            in_mount_unit("[Mount]\nWhat=nas:/\nWhere=/srv/nas\n"),
            Some("/srv/nas".into())
        );
    }
}
