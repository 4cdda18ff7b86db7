//! The state of a mirror in the kernel, which mdadm changes.
//!
//! Source for the files below `/sys/block/mdN/md`: Documentation/admin-guide/md.rst.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use api::{MirrorMember, MirrorMemberState};
use uuid::Uuid;

use super::block_device::{BlockDevice, LABEL};
use super::{DiskError, program};

pub(super) fn mdadm(words: &[&str], devices: &[PathBuf]) -> Result<(), DiskError> {
    let mut arguments: Vec<OsString> = words.iter().map(Into::into).collect();
    arguments.extend(devices.iter().map(Into::into));
    program::run("mdadm", &arguments).map(drop)
}

pub(super) fn name_of(array: Uuid) -> String {
    format!("{LABEL}-{:08x}", array.as_fields().0)
}

/// A mirror that the kernel knows, running or not.
pub(super) struct Array {
    name: String,
}

impl Array {
    /// Finds the array that is built on a partition.
    pub(super) fn on(half: &BlockDevice) -> Option<Self> {
        let holders = fs::read_dir(Path::new("/sys/class/block").join(&half.kname).join("holders"));
        let mut names = holders
            .ok()?
            .flatten()
            .filter_map(|holder| holder.file_name().into_string().ok());
        names
            .find(|name| name.starts_with("md"))
            .map(|name| Self { name })
    }

    pub(super) fn find<'a>(array: Uuid, devices: impl Iterator<Item = &'a BlockDevice>) -> Option<Self> {
        halves(array, devices).into_iter().find_map(Self::on)
    }

    pub(super) fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    fn read(&self, attribute: &str) -> String {
        let path = Path::new("/sys/block")
            .join(&self.name)
            .join("md")
            .join(attribute);
        fs::read_to_string(path).unwrap_or_default().trim().to_owned()
    }

    pub(super) fn is_running(&self) -> bool {
        !matches!(self.read("array_state").as_str(), "" | "clear" | "inactive")
    }

    pub(super) fn is_degraded(&self) -> bool {
        self.read("degraded") != "0"
    }

    pub(super) fn state_of(&self, half: &BlockDevice) -> MirrorMemberState {
        parse_member_state(&self.read(&format!("dev-{}/state", half.kname)))
    }

    pub(super) fn manage(&self, words: &[&str]) -> Result<(), DiskError> {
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

pub(super) fn halves<'a>(
    array: Uuid,
    devices: impl Iterator<Item = &'a BlockDevice>,
) -> Vec<&'a BlockDevice> {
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
