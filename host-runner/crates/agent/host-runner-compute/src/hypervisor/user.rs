//! The unprivileged users that guests run as when the agent runs as root.

use std::collections::HashSet;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::sys::users;

/// System user created during host setup. The hypervisor switches to it before the guest's first instruction.
const GUEST_USER: &str = "millpond-guest";

/// The IDs that QEMU processes run as. They need no account. The range lies above those of login users,
/// subordinate IDs, systemd's containers and SSSD, and below 2^31, which some programs take for negative.
const QEMU_IDS: Range<u32> = 2_100_000_000..2_100_000_000 + (1 << 24);

/// Counts the IDs handed out, so that concurrent launches never get the same one. The random start keeps clear
/// of a QEMU that an earlier agent has spawned and that has not switched its user yet.
static NEXT_ID: LazyLock<AtomicU32> = LazyLock::new(|| AtomicU32::new(rand::random()));

/// The IDs that a hypervisor process drops privileges to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuestUser {
    /// User ID; never 0.
    pub uid: u32,
    /// Group ID; never 0.
    pub gid: u32,
}

/// Returns the user that guests share. `None` means that they keep the agent's user, because the agent is not
/// root or the account does not exist.
///
/// Not cached, so an account created while the agent runs applies to the next guest.
pub fn guest_user() -> Option<GuestUser> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    users::user_ids(GUEST_USER).and_then(unprivileged_user)
}

/// Returns a user and group that no process has, so that a new QEMU cannot signal, trace or read another.
/// Falls back to [`guest_user`] in a container whose user namespace lacks the range.
pub fn unique_guest_user() -> Option<GuestUser> {
    let is_mapped = |file| std::fs::read_to_string(file).is_ok_and(|map| maps_qemu_ids(&map));
    if !rustix::process::geteuid().is_root()
        || !is_mapped("/proc/self/uid_map")
        || !is_mapped("/proc/self/gid_map")
    {
        return guest_user();
    }
    // A process's directory belongs to its effective user.
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let in_use = processes
        .filter_map(|entry| Some(entry.metadata().ok()?.uid()))
        .collect();
    let id = next_unused_id(&NEXT_ID, &in_use);
    Some(GuestUser { uid: id, gid: id })
}

fn next_unused_id(counter: &AtomicU32, in_use: &HashSet<u32>) -> u32 {
    // This ends, because the range has more IDs than Linux has processes.
    loop {
        let id = QEMU_IDS.start + counter.fetch_add(1, Ordering::Relaxed) % (QEMU_IDS.end - QEMU_IDS.start);
        if !in_use.contains(&id) {
            return id;
        }
    }
}

/// Returns whether an ID map, whose lines are `FIRST FIRST_OUTSIDE COUNT`, contains [`QEMU_IDS`].
fn maps_qemu_ids(map: &str) -> bool {
    map.lines().any(|line| {
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        matches!(numbers[..], [first, _, count] if first <= u64::from(QEMU_IDS.start) && first + count >= u64::from(QEMU_IDS.end))
    })
}

/// Returns the user with these IDs, unless either ID is root's.
fn unprivileged_user((uid, gid): (u32, u32)) -> Option<GuestUser> {
    (uid != 0 && gid != 0).then_some(GuestUser { uid, gid })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_uid_or_gid_is_rejected() {
        let expected = GuestUser { uid: 991, gid: 990 };
        assert_eq!(unprivileged_user((991, 990)), Some(expected));
        assert_eq!(
            (unprivileged_user((0, 990)), unprivileged_user((991, 0))),
            (None, None)
        );
    }

    #[test]
    fn ids_wrap_around_and_skip_running_processes() {
        let (counter, in_use) = (AtomicU32::new(u32::MAX), HashSet::from([QEMU_IDS.start]));
        assert_eq!(next_unused_id(&counter, &in_use), QEMU_IDS.end - 1);
        assert_eq!(next_unused_id(&counter, &in_use), QEMU_IDS.start + 1);
    }

    #[test]
    fn container_with_few_ids_lacks_the_range() {
        assert!(maps_qemu_ids("         0          0 4294967295\n"));
        assert!(!maps_qemu_ids("         0     100000      65536\n"));
    }
}
