//! Tracks an instance's cgroup from launch to removal and detects OOM kills.

use uuid::Uuid;

use super::{CgroupLimits, CgroupManager, GuestCgroup};

/// The cgroup of an instance's current or most recent guest.
#[derive(Debug, Default)]
pub struct CgroupTracker {
    cgroup: Option<GuestCgroup>,
    /// OOM kill count when the guest was last seen running. Those kills did not cause its exit.
    oom_kills_seen: u64,
}

impl CgroupTracker {
    /// Replaces the previous guest's cgroup with a new one for the next launch.
    pub fn recreate(&mut self, manager: &CgroupManager, id: Uuid, limits: CgroupLimits) -> GuestCgroup {
        self.remove(manager, id);
        let cgroup = manager.create(id, limits);
        self.oom_kills_seen = cgroup.oom_kill_count();
        self.cgroup = Some(cgroup.clone());
        cgroup
    }

    /// Records that the guest is running as process `pid`.
    pub fn record_running(&mut self, manager: &CgroupManager, id: Uuid, pid: u32) {
        let cgroup = self.cgroup.get_or_insert_with(|| manager.find(id, Some(pid)));
        self.oom_kills_seen = cgroup.oom_kill_count();
    }

    /// Returns whether an OOM kill occurred since the guest was last seen running.
    pub fn was_oom_killed(&mut self, manager: &CgroupManager, id: Uuid) -> bool {
        let cgroup = self.cgroup.get_or_insert_with(|| manager.find(id, None));
        cgroup.oom_kill_count() > self.oom_kills_seen
    }

    /// Removes the cgroup of a guest that has exited. Returns `false` if it still contains a process.
    pub fn remove(&mut self, manager: &CgroupManager, id: Uuid) -> bool {
        let cgroup = self.cgroup.take().unwrap_or_else(|| manager.find(id, None));
        let removed = cgroup.remove();
        if !removed {
            self.cgroup = Some(cgroup);
        }
        removed
    }
}
