//! Per-guest cgroups (v1 and v2), which limit CPU, memory and tasks even if the hypervisor is compromised.
//!
//! ```text
//! PARENT/millpond/ID/    the guest's processes: hypervisor and network backend
//! ```
//!
//! `PARENT` is a cgroup in which the agent's user may create children (see [`hierarchy`]); cgroup v1 has one
//! per controller. A process joins its cgroup between `fork` and `exec`, so all its usage is accounted. The
//! cgroup outlives the agent as long as it has processes, and the agent removes it after the guest exits. If
//! no cgroup can be created, guests run without limits and `doctor` reports it.

mod hierarchy;
mod limits;
mod tracker;

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use api::Mib;
use rustix::fs::Access;
use uuid::Uuid;

pub use self::hierarchy::{BASE_CGROUP, CgroupController, CgroupParent, CgroupVersion};
use self::hierarchy::{CgroupInfo, Hierarchy};
pub use self::limits::CgroupLimits;
pub use self::tracker::CgroupTracker;

/// Read limit for cgroupfs, procfs and sysfs files.
const READ_BYTES_MAX: u64 = 1024 * 1024;

/// Attempts to create a cgroup whose parent is being removed concurrently.
const CREATE_ATTEMPTS_MAX: usize = 16;

/// Creates and finds guest cgroups on this host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CgroupManager {
    parents: Vec<CgroupParent>,
}

impl From<Vec<CgroupParent>> for CgroupManager {
    fn from(parents: Vec<CgroupParent>) -> Self {
        Self { parents }
    }
}

impl CgroupManager {
    /// Detects the usable parent cgroups without modifying anything.
    pub fn detect() -> Self {
        let hierarchies = read_hierarchies("self");
        Self {
            parents: hierarchy::select_parents(&hierarchies, inspect_cgroup),
        }
    }

    /// Returns the parents of the guest cgroups. Empty if no limits can be applied.
    pub fn parents(&self) -> &[CgroupParent] {
        &self.parents
    }

    /// Returns the available controllers in a fixed order.
    pub fn controllers(&self) -> Vec<CgroupController> {
        let is_available = |controller: &CgroupController| {
            self.parents
                .iter()
                .any(|parent| parent.controllers.contains(controller))
        };
        CgroupController::ALL.into_iter().filter(is_available).collect()
    }

    /// Returns the memory limit that all guests share, such as a container's: the lowest limit of any
    /// ancestor cgroup. `None` if there is no limit.
    pub fn memory_ceiling(&self) -> Option<Mib> {
        let has_memory = |parent: &&CgroupParent| parent.controllers.contains(&CgroupController::Memory);
        let (version, dir) = match self.parents.iter().find(has_memory) {
            Some(parent) => (parent.version, parent.dir.clone()),
            // Without cgroups of their own, guests inherit the agent's.
            None => read_hierarchies("self")
                .into_iter()
                .find(|hierarchy| {
                    hierarchy.version == CgroupVersion::V2
                        || hierarchy.controllers.contains(&CgroupController::Memory)
                })
                .map(|hierarchy| (hierarchy.version, hierarchy.process_dir))?,
        };
        let limits = dir.ancestors().map(|ancestor| {
            read_capped(&ancestor.join(match version {
                CgroupVersion::V2 => "memory.max",
                CgroupVersion::V1 => "memory.limit_in_bytes",
            }))
        });
        lowest_memory_limit(limits.flatten())
    }

    /// Creates a guest's cgroup and applies its limits. Failures are only logged, so a host whose cgroups
    /// were rearranged still runs its guests.
    pub fn create(&self, id: Uuid, limits: CgroupLimits) -> GuestCgroup {
        let dirs = self.parents.iter().filter_map(|parent| {
            let base = parent.dir.join(BASE_CGROUP);
            let dir = base.join(id.to_string());
            let created = create_under_base(parent, &base, &dir);
            if let Err(error) = created {
                tracing::warn!(instance = %id, %error, group = %dir.display(), "cannot create guest cgroup");
                return None;
            }
            for controller in &parent.controllers {
                apply_limits(&dir, *controller, parent.version, limits);
            }
            Some((parent.version, dir))
        });
        GuestCgroup { dirs: dirs.collect() }
    }

    /// Finds a guest's cgroup: the one its process is in, plus any that exists at the default location.
    pub fn find(&self, id: Uuid, pid: Option<u32>) -> GuestCgroup {
        let mut dirs = pid
            .map(|pid| GuestCgroup::from_process(id, pid).dirs)
            .unwrap_or_default();
        for parent in &self.parents {
            let dir = parent.dir.join(BASE_CGROUP).join(id.to_string());
            if dir.is_dir() && !dirs.iter().any(|(_, known)| *known == dir) {
                dirs.push((parent.version, dir));
            }
        }
        GuestCgroup { dirs }
    }
}

/// A guest's cgroup, with one directory per hierarchy. Empty if the guest has no limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuestCgroup {
    dirs: Vec<(CgroupVersion, PathBuf)>,
}

impl GuestCgroup {
    /// Returns the guest cgroup that contains `pid`. Empty if the process is not in the instance's own
    /// cgroup.
    pub fn from_process(id: Uuid, pid: u32) -> Self {
        let suffix = Path::new(BASE_CGROUP).join(id.to_string());
        let hierarchies = read_hierarchies(&pid.to_string()).into_iter();
        Self {
            dirs: hierarchies
                .map(|hierarchy| (hierarchy.version, hierarchy.process_dir))
                .filter(|(_, dir)| dir.ends_with(&suffix))
                .collect(),
        }
    }

    /// Opens each `cgroup.procs` file; a process joins by writing `0` to it. Call this before `fork`, so that
    /// the child needs no path lookup or allocation.
    pub fn open_procs_files(&self) -> Vec<OwnedFd> {
        let files = self.dirs.iter().filter_map(|(_, dir)| {
            let path = dir.join("cgroup.procs");
            let opened = File::options().write(true).open(&path);
            opened
                .inspect_err(
                    |error| tracing::warn!(%error, path = %path.display(), "cannot open cgroup.procs; guest will run outside its cgroup"),
                )
                .ok()
        });
        files.map(OwnedFd::from).collect()
    }

    /// Changes the limits of a running guest.
    pub fn set_limits(&self, limits: CgroupLimits) {
        for (version, dir) in &self.dirs {
            for controller in CgroupController::ALL {
                if limits
                    .settings(controller, *version)
                    .iter()
                    .any(|setting| dir.join(setting.file).exists())
                {
                    apply_limits(dir, controller, *version, limits);
                }
            }
        }
    }

    /// Has the kernel swap out or throttle the processes above the memory of `limits`, but not kill them. Only cgroup v2
    /// can do that. Blocks while the kernel reclaims memory.
    pub fn throttle_above(&self, limits: CgroupLimits) {
        for (_, dir) in &self.dirs {
            let _if_supported = fs::write(dir.join("memory.high"), limits.memory_bytes().to_string());
        }
    }

    /// Returns whether the process is a member in every hierarchy.
    pub fn contains(&self, pid: u32) -> bool {
        let pid = pid.to_string();
        self.dirs.iter().all(|(_, dir)| {
            read_capped(&dir.join("cgroup.procs")).is_ok_and(|text| text.lines().any(|line| line == pid))
        })
    }

    /// Returns how many processes in the cgroup the OOM killer has killed.
    pub fn oom_kill_count(&self) -> u64 {
        let kills = self.dirs.iter().filter_map(|(version, dir)| {
            let file = match version {
                CgroupVersion::V2 => "memory.events",
                CgroupVersion::V1 => "memory.oom_control",
            };
            parse_oom_kills(&read_capped(&dir.join(file)).ok()?)
        });
        kills.max().unwrap_or(0)
    }

    /// Removes the cgroup if it exists. Returns `false` if it still contains a process.
    pub fn remove(&self) -> bool {
        let removed = self.dirs.iter().map(|(_, dir)| match fs::remove_dir(dir) {
            Err(err) if err.kind() == io::ErrorKind::ResourceBusy => false,
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, group = %dir.display(), "cannot remove cgroup");
                true
            }
            _ => {
                // Also remove the base cgroup; this succeeds only for the last guest.
                let _may_be_in_use = dir.parent().map(fs::remove_dir);
                true
            }
        });
        // `count` does not short-circuit, so every directory is tried.
        removed.filter(|removed| !removed).count() == 0
    }
}

/// Returns the lowest of the given memory limits, which are in the kernel's text format.
fn lowest_memory_limit(limits: impl Iterator<Item = String>) -> Option<Mib> {
    /// cgroup v1 represents "unlimited" as an impossibly large number.
    const NO_LIMIT: u64 = 1 << 60;
    let bytes = limits.filter_map(|text| text.trim().parse().ok());
    bytes
        .min()
        .filter(|bytes| *bytes < NO_LIMIT)
        .map(Mib::floor_from_bytes)
}

/// How disk time is divided among guests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskSharing {
    /// Each guest gets an equal share.
    Equal,
    /// The guest that issues the most I/O gets the most time.
    Unmanaged,
}

/// Detects whether disk time is divided by cgroup. That takes the BFQ scheduler or the `io.cost` controller;
/// the schedulers that most disks use ignore cgroups.
pub fn detect_disk_sharing() -> DiskSharing {
    let disks = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let has_bfq = |disk: fs::DirEntry| {
        read_capped(&disk.path().join("queue/scheduler")).is_ok_and(|text| text.contains("[bfq]"))
    };
    let has_io_cost =
        read_capped(Path::new("/sys/fs/cgroup/io.cost.qos")).is_ok_and(|text| text.contains("enable=1"));
    if has_io_cost || disks.into_iter().any(has_bfq) {
        DiskSharing::Equal
    } else {
        DiskSharing::Unmanaged
    }
}

/// Parses the `oom_kill N` line of `memory.events` or `memory.oom_control`.
fn parse_oom_kills(text: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok())
}

fn read_hierarchies(process: &str) -> Vec<Hierarchy> {
    let text = |path: String| read_capped(Path::new(&path)).unwrap_or_default();
    hierarchy::parse_hierarchies(
        &text(format!("/proc/{process}/cgroup")),
        &text("/proc/self/mountinfo".to_owned()),
    )
}

fn inspect_cgroup(version: CgroupVersion, dir: &Path) -> CgroupInfo {
    let is_writable = |path: &Path| rustix::fs::access(path, Access::WRITE_OK).is_ok();
    let file = |name: &str| dir.join(name);
    match version {
        CgroupVersion::V1 => CgroupInfo {
            writable: is_writable(dir),
            ..CgroupInfo::default()
        },
        CgroupVersion::V2 => CgroupInfo {
            writable: is_writable(dir)
                && is_writable(&file("cgroup.procs"))
                && is_writable(&file("cgroup.subtree_control")),
            controllers: read_capped(&file("cgroup.controllers")).unwrap_or_default(),
            subtree_control: read_capped(&file("cgroup.subtree_control")).unwrap_or_default(),
            // The root cgroup has no `cgroup.type`.
            has_internal_processes: file("cgroup.type").exists()
                && read_capped(&file("cgroup.procs")).is_ok_and(|processes| !processes.is_empty()),
            delegated: is_delegated(dir),
        },
    }
}

/// Returns whether systemd has delegated the cgroup. Source: systemd.io, "Control Group APIs and Delegation".
fn is_delegated(dir: &Path) -> bool {
    let mut value = [0; 4];
    ["trusted.delegate", "user.delegate"].into_iter().any(|name| {
        rustix::fs::getxattr(dir, name, &mut value).is_ok_and(|length| value.get(..length) == Some(&b"1"[..]))
    })
}

/// Creates a guest's cgroup under the base cgroup. Retries because any agent may remove the base concurrently
/// when its last guest exits.
fn create_under_base(parent: &CgroupParent, base: &Path, dir: &Path) -> io::Result<()> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match create_base(parent, base).and_then(|()| ensure_dir(dir)) {
            Err(err) if err.kind() == io::ErrorKind::NotFound && attempts < CREATE_ATTEMPTS_MAX => {}
            created => return created,
        }
    }
}

/// Creates the base cgroup. On cgroup v2, also enables the controllers in it and in its parent.
fn create_base(parent: &CgroupParent, base: &Path) -> io::Result<()> {
    ensure_dir(base)?;
    if parent.version == CgroupVersion::V2 {
        for dir in [&parent.dir, base] {
            let control = dir.join("cgroup.subtree_control");
            let enabled = read_capped(&control)?;
            let missing = parent
                .controllers
                .iter()
                .map(|controller| controller.name(parent.version))
                .filter(|name| !enabled.split_whitespace().any(|word| word == *name));
            for name in missing {
                // One write per controller, so that an unavailable one does not block the rest.
                if let Err(error) = fs::write(&control, format!("+{name}")) {
                    tracing::warn!(%error, controller = name, group = %dir.display(), "cannot enable cgroup controller");
                }
            }
        }
    }
    Ok(())
}

fn ensure_dir(dir: &Path) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

fn apply_limits(dir: &Path, controller: CgroupController, version: CgroupVersion, limits: CgroupLimits) {
    for setting in limits.settings(controller, version) {
        let file = dir.join(setting.file);
        match fs::write(&file, &setting.value) {
            Ok(()) => {}
            Err(_) if setting.optional => {}
            Err(error) => {
                tracing::warn!(%error, file = %file.display(), "cannot set cgroup limit");
            }
        }
    }
}

fn read_capped(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    File::open(path)?.take(READ_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_ceiling_is_lowest_ancestor_limit() {
        let lowest = |texts: &[&str]| lowest_memory_limit(texts.iter().map(ToString::to_string));
        assert_eq!(
            lowest(&["max\n", "2147483648\n", "4294967296\n"]),
            Some(Mib(2_048))
        );
        assert_eq!(lowest(&["9223372036854771712\n", "max\n"]), None);
        assert_eq!(lowest(&[]), None);
    }

    #[test]
    fn parses_oom_kills_for_v1_and_v2() {
        assert_eq!(
            parse_oom_kills("low 0\nmax 31\noom 2\noom_kill 1\noom_group_kill 0\n"),
            Some(1)
        );
        assert_eq!(
            parse_oom_kills("oom_kill_disable 0\nunder_oom 0\noom_kill 3\n"),
            Some(3)
        );
        assert_eq!(parse_oom_kills("oom_kill_disable 0\n"), None);
    }

    #[test]
    fn operations_succeed_without_cgroups() {
        let manager = CgroupManager::default();
        let cgroup = manager.create(Uuid::now_v7(), CgroupLimits::new(1, Mib(64), Mib(16)));
        assert_eq!((cgroup.open_procs_files().len(), cgroup.oom_kill_count()), (0, 0));
        assert!(cgroup.remove());
        assert_eq!(manager.controllers(), []);
    }

    #[test]
    fn guest_cgroup_is_created_found_and_removed() {
        let manager = CgroupManager::detect();
        if manager.controllers().is_empty() {
            prerequisites::skip("requires root or a delegated cgroup");
            return;
        }
        let id = Uuid::now_v7();
        let cgroup = manager.create(id, CgroupLimits::new(2, Mib(64), Mib(16)));
        let exists = |cgroup: &GuestCgroup| cgroup.dirs.iter().all(|(_, dir)| dir.is_dir());
        assert!(!cgroup.dirs.is_empty() && exists(&cgroup));
        assert_eq!(manager.find(id, None), cgroup);
        let parent = &manager.parents[0];
        for controller in &parent.controllers {
            for setting in CgroupLimits::new(2, Mib(64), Mib(16)).settings(*controller, parent.version) {
                let actual = read_capped(&cgroup.dirs[0].1.join(setting.file));
                if !setting.optional {
                    assert_eq!(actual.unwrap().trim(), setting.value, "{}", setting.file);
                }
            }
        }
        assert!(cgroup.remove());
        assert_eq!(manager.find(id, None), GuestCgroup::default());
        assert!(cgroup.remove(), "removal should be idempotent");
    }
}
