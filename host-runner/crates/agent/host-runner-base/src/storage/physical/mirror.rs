//! Mirrors of two disks (RAID 1), which mdadm creates and the kernel maintains.
//!
//! Source for the files below `/sys/block/mdN/md`: Documentation/admin-guide/md.rst.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{Mib, MirrorMember, MirrorMemberState, ReplaceMirrorDisk};
use uuid::Uuid;

use super::erase::{ErasableDisk, TABLE_SIZE};
use super::inventory::{BlockDevice, DiskInventory, HostStorages};
use super::volume::LABEL;
use super::{DiskError, program};

/// Left unused, as a share of the size up to a limit, because a replacement of the same nominal size can be smaller.
const SLACK_DIVISOR: u32 = 100;
const SLACK_MAX: Mib = Mib(256);
/// How long after boot a mirror waits for its second half. Starting without it costs a rebuild.
const SLOW_DISK_TIMEOUT: Duration = Duration::from_secs(60);

fn mdadm(words: &[&str], devices: &[PathBuf]) -> Result<(), DiskError> {
    let mut arguments: Vec<OsString> = words.iter().map(Into::into).collect();
    arguments.extend(devices.iter().map(Into::into));
    program::run("mdadm", &arguments).map(drop)
}

fn name_of(array: Uuid) -> String {
    format!("{LABEL}-{:08x}", array.as_fields().0)
}

/// A mirror that the kernel knows, running or not.
struct Array {
    name: String,
}

impl Array {
    /// Finds the array that is built on a partition.
    fn on(half: &BlockDevice) -> Option<Self> {
        let holders = fs::read_dir(Path::new("/sys/class/block").join(&half.kname).join("holders"));
        let mut names = holders
            .ok()?
            .flatten()
            .filter_map(|holder| holder.file_name().into_string().ok());
        names
            .find(|name| name.starts_with("md"))
            .map(|name| Self { name })
    }

    fn find(array: Uuid, inventory: &DiskInventory) -> Option<Self> {
        halves(array, inventory.devices()).into_iter().find_map(Self::on)
    }

    fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    fn read(&self, attribute: &str) -> String {
        let path = Path::new("/sys/block")
            .join(&self.name)
            .join("md")
            .join(attribute);
        fs::read_to_string(path).unwrap_or_default().trim().to_owned()
    }

    fn is_running(&self) -> bool {
        !matches!(self.read("array_state").as_str(), "" | "clear" | "inactive")
    }

    fn is_degraded(&self) -> bool {
        self.read("degraded") != "0"
    }

    fn state_of(&self, half: &BlockDevice) -> MirrorMemberState {
        parse_member_state(&self.read(&format!("dev-{}/state", half.kname)))
    }

    fn manage(&self, words: &[&str]) -> Result<(), DiskError> {
        mdadm(
            &[&["--manage", &self.path().to_string_lossy()], words].concat(),
            &[],
        )
    }
}

fn parse_member_state(flags: &str) -> MirrorMemberState {
    let has = |flag| flags.split(',').any(|set| set == flag);
    if flags.is_empty() || has("faulty") {
        MirrorMemberState::Failed
    } else if has("in_sync") {
        MirrorMemberState::InSync
    } else {
        MirrorMemberState::Rebuilding
    }
}

/// Parses `sync_completed`, which is `DONE / TOTAL` in sectors, or a word.
fn parse_progress(completed: &str) -> Option<u8> {
    let (done, total) = completed.split_once('/')?;
    let percent = done
        .trim()
        .parse::<u64>()
        .ok()?
        .checked_mul(100)?
        .checked_div(total.trim().parse().ok()?)?;
    u8::try_from(percent.min(100)).ok()
}

fn halves<'a>(array: Uuid, devices: impl Iterator<Item = &'a BlockDevice>) -> Vec<&'a BlockDevice> {
    let is_half =
        |device: &&BlockDevice| device.uuid.as_deref().and_then(|uuid| uuid.parse().ok()) == Some(array);
    devices.filter(is_half).collect()
}

/// Returns whether a disk has a half that the mirror uses or may yet use. One that the running mirror has dropped is
/// free again.
pub(super) fn has_member(array: Uuid, disk: &BlockDevice) -> bool {
    let is_running = || Path::new("/dev/md").join(name_of(array)).exists();
    let halves = halves(array, disk.with_partitions());
    halves
        .into_iter()
        .any(|half| Array::on(half).is_some() || !is_running())
}

pub(super) fn describe_member(storage: &str, array: Uuid, disk: &BlockDevice) -> Option<MirrorMember> {
    let half = halves(array, disk.with_partitions()).pop()?;
    let array = Array::on(half).filter(Array::is_running)?;
    let is_syncing = matches!(array.read("sync_action").as_str(), "resync" | "recover");

    Some(MirrorMember {
        storage: storage.to_owned(),
        state: array.state_of(half),
        is_degraded: array.is_degraded(),
        sync_percent: parse_progress(&array.read("sync_completed")).filter(|_| is_syncing),
    })
}

/// Erases two disks, mirrors them, and returns the mirror's device.
pub(super) fn create(array: Uuid, [first, second]: [ErasableDisk; 2]) -> Result<PathBuf, DiskError> {
    let smaller = first.size.min(second.size);
    let slack = SLACK_MAX.min(Mib(smaller.0 / SLACK_DIVISOR));
    let size = smaller.saturating_sub(TABLE_SIZE).saturating_sub(slack);

    let halves = [first.partition("R", size)?, second.partition("R", size)?];

    // The bitmap limits the rebuild after a power cut to what was being written. Any host may start the mirror, as
    // after a reinstallation.
    let device = Path::new("/dev/md").join(name_of(array));
    let words = [
        "--create",
        &device.to_string_lossy(),
        "--run",
        "--level=1",
        "--raid-devices=2",
        "--metadata=1.2",
        "--bitmap=internal",
        "--homehost=any",
        &format!("--uuid={array}"),
    ];
    mdadm(&words, &halves)?;
    Ok(device)
}

/// Starts a mirror unless udev has, and returns its device.
pub(super) fn assemble(array: Uuid, inventory: &DiskInventory) -> Result<PathBuf, DiskError> {
    let known = Array::find(array, inventory);
    if let Some(running) = known.as_ref().filter(|known| known.is_running()) {
        return Ok(running.path());
    }

    let halves: Vec<_> = halves(array, inventory.devices())
        .into_iter()
        .map(BlockDevice::path)
        .collect();
    let uptime = rustix::time::clock_gettime(rustix::time::ClockId::Boottime)
        .tv_sec
        .unsigned_abs();
    if halves.is_empty() || (halves.len() < 2 && uptime < SLOW_DISK_TIMEOUT.as_secs()) {
        return Err(DiskError::Missing);
    }

    // udev holds a lone half in an inactive array.
    if let Some(inactive) = known {
        mdadm(&["--stop"], &[inactive.path()])?;
    }
    let device = Path::new("/dev/md").join(name_of(array));
    mdadm(&["--assemble", &device.to_string_lossy(), "--run"], &halves)?;
    Ok(device)
}

/// Erases a disk, and makes it a half of the mirror of `storage`. The kernel rebuilds it in the background.
pub fn replace_half(
    storage: &str,
    request: &ReplaceMirrorDisk,
    host: &HostStorages,
) -> Result<(), DiskError> {
    let refusal = |reason| DiskError::NoReplacement {
        storage: storage.to_owned(),
        reason,
    };
    let uuid = host.volumes.get(storage).and_then(|volume| volume.mirror);
    let uuid = uuid.ok_or_else(|| refusal("it is not a mirror that the agent has created"))?;
    let array = Array::find(uuid, &DiskInventory::read()?).filter(Array::is_running);
    let array = array.ok_or_else(|| refusal("its mirror is not running; connect one of its disks"))?;

    // This frees a failed half, which may be the very disk that the user has reconnected.
    array.manage(&["--remove", "failed"])?;
    array.manage(&["--remove", "detached"])?;
    let inventory = DiskInventory::read()?;

    let mut members = halves(uuid, inventory.devices());
    members.retain(|half| Array::on(half).is_some());
    if members
        .iter()
        .any(|half| array.state_of(half) == MirrorMemberState::Rebuilding)
    {
        return Err(refusal("a rebuild is in progress; wait for it"));
    }

    // A half that still works is copied before it goes, so that the data is never on one disk only.
    let replaced = match &request.replaces {
        _ if array.is_degraded() => None,
        Some(id) => {
            let half = halves(uuid, inventory.find(id)?.with_partitions()).pop();
            Some(
                half.ok_or_else(|| refusal("the disk to replace is not one of its halves"))?
                    .path(),
            )
        }
        None => return Err(refusal("both of its disks work; name the one to replace")),
    };

    let size = members
        .iter()
        .map(|half| Mib::ceil_from_bytes(half.size))
        .min()
        .unwrap_or_default();
    let disk = ErasableDisk::check(&inventory, host, &request.disk)?;
    disk.check_size(size.saturating_add(TABLE_SIZE))?;

    let new = disk.partition("R", size)?;
    let new = new.to_string_lossy();
    array.manage(&["--add", &new])?;
    match replaced {
        Some(old) => array.manage(&["--replace", &old.to_string_lossy(), "--with", &new]),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_flags_give_the_state_of_a_half() {
        let states = [
            "in_sync",
            "in_sync,want_replacement",
            "spare,replacement",
            "faulty,write_error",
            "",
        ];
        let states = states.map(|flags| serde_json::json!(parse_member_state(flags)));
        assert_eq!(states, ["in_sync", "in_sync", "rebuilding", "failed", "failed"]);
    }

    #[test]
    fn progress_is_absent_unless_sectors_are_counted() {
        let parsed = ["512 / 2048", "none", "delayed", "1 / 0"].map(parse_progress);
        assert_eq!(parsed, [Some(25), None, None, None]);
    }
}
