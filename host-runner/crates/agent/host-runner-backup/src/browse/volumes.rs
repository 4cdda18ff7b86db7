//! Finds the volumes on a backup's disks, and mounts them in the appliance.

use std::time::Duration;

use api::{BackupVolume, VolumeObstacle};

use super::error::BrowseError;
use super::guestfish::{Guestfish, tolerate_failure};
use super::path::display_text;

const VOLUMES_MAX: usize = 64;
/// Mounting replays the journal of a guest that was running.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Linux gives an extended MBR partition a size of one or two sectors.
const EXTENDED_PARTITION_BYTES_MAX: u64 = 4096;

/// Returns where the volume at `index` of the list is mounted. No path below it can pass for a device, as the guest's
/// own `/dev` would.
pub fn mount_point(index: usize) -> String {
    format!("/volume{index}")
}

/// Lists the volumes, and mounts those that have a file system.
pub async fn mount_all(shell: &mut Guestfish) -> Result<Vec<BackupVolume>, BrowseError> {
    let (disks, partitions) = (
        list(shell, "list-devices").await?,
        list(shell, "list-partitions").await?,
    );
    let (arrays, logical) = (list(shell, "list-md-devices").await?, list(shell, "lvs").await?);
    let unpartitioned = disks.iter().filter(|disk| !is_partitioned(disk, &partitions));
    let devices: Vec<&String> = partitions
        .iter()
        .chain(unpartitioned)
        .chain(&arrays)
        .chain(&logical)
        .take(VOLUMES_MAX)
        .collect();
    let mut volumes = Vec::new();
    for device in devices {
        let file_system = property(shell, "vfs-type", device).await?;
        let size_bytes = property(shell, "blockdev-getsize64", device)
            .await?
            .parse()
            .unwrap_or(0);
        let is_container = match file_system.as_str() {
            "LVM2_member" => !logical.is_empty(),
            "linux_raid_member" => !arrays.is_empty(),
            _ => size_bytes <= EXTENDED_PARTITION_BYTES_MAX,
        };
        if is_container {
            continue;
        }
        // The label of NTFS cannot be read while it is mounted.
        let label = property(shell, "vfs-label", device).await?;
        let obstacle = match obstacle(&file_system) {
            None => mount(shell, device, &file_system, &mount_point(volumes.len())).await?,
            obstacle => obstacle,
        };
        volumes.push(BackupVolume {
            name: device.trim_start_matches("/dev/").to_owned(),
            label,
            file_system,
            size_bytes,
            obstacle,
        });
    }
    Ok(volumes)
}

/// Returns the UUID of a volume's file system, or an empty text.
pub async fn uuid(shell: &mut Guestfish, volume: &str) -> Result<String, BrowseError> {
    property(shell, "vfs-uuid", &format!("/dev/{volume}")).await
}

async fn list(shell: &mut Guestfish, command: &'static str) -> Result<Vec<String>, BrowseError> {
    let output = tolerate_failure(shell.run(command, &[]).await)?.unwrap_or_default();
    let devices = output
        .split(|byte| *byte == b'\n')
        .filter(|line| line.starts_with(b"/dev/"));
    Ok(devices.map(display_text).collect())
}

/// Returns an empty text if the device lacks the property.
async fn property(shell: &mut Guestfish, command: &'static str, device: &str) -> Result<String, BrowseError> {
    let output = tolerate_failure(shell.run(command, &[device.as_bytes()]).await)?;
    Ok(display_text(&output.unwrap_or_default()))
}

async fn mount(
    shell: &mut Guestfish,
    device: &str,
    file_system: &str,
    mount_point: &str,
) -> Result<Option<VolumeObstacle>, BrowseError> {
    let options = if file_system == "vfat" { "ro,utf8" } else { "ro" };
    shell.run("mkmountpoint", &[mount_point.as_bytes()]).await?;
    let arguments = [options, device, mount_point].map(str::as_bytes);
    match shell.run_within(MOUNT_TIMEOUT, "mount-options", &arguments).await {
        Err(BrowseError::Read { reason }) => {
            tracing::info!(device, reason, "cannot mount a volume of a backup");
            Ok(Some(VolumeObstacle::MountFailed))
        }
        mounted => mounted.map(|_| None),
    }
}

fn is_partitioned(disk: &str, partitions: &[String]) -> bool {
    let mut numbers = partitions
        .iter()
        .filter_map(|partition| partition.strip_prefix(disk));
    numbers.any(|number| number.parse::<u32>().is_ok())
}

fn obstacle(file_system: &str) -> Option<VolumeObstacle> {
    match file_system {
        "" => Some(VolumeObstacle::NoFileSystem),
        "crypto_LUKS" | "BitLocker" => Some(VolumeObstacle::Encrypted),
        "swap" | "swsuspend" => Some(VolumeObstacle::Swap),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_belongs_to_one_disk() {
        let partitions = ["/dev/sdaa1".to_owned(), "/dev/sdb12".to_owned()];
        assert!(is_partitioned("/dev/sdb", &partitions));
        assert!(!is_partitioned("/dev/sda", &partitions));
    }
}
