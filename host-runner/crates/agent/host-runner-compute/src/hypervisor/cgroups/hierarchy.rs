//! Parses the mounted cgroup hierarchies and selects the parent for guest cgroups. No I/O.
//!
//! cgroup v2 has a single hierarchy. The agent's own cgroup contains processes, so the "no internal
//! processes" rule forbids children with controllers there. The parent is the dedicated systemd unit for
//! guests or, failing that, the topmost ancestor that this user may write to: the root cgroup for root, the
//! delegated `user@UID.service` for other users.
//!
//! cgroup v1 has one hierarchy per controller and no such rule, so the parent is the agent's own cgroup.

use std::fmt;
use std::path::{Path, PathBuf};

/// Name of the cgroup that contains all guest cgroups.
pub const BASE_CGROUP: &str = "millpond";

/// The cgroup of `host-runner-guests.service`, relative to the hierarchy's root.
const GUESTS_UNIT_CGROUP: &str = "system.slice/host-runner-guests.service";

/// A cgroup resource controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CgroupController {
    /// CPU time.
    Cpu,
    /// Memory usage.
    Memory,
    /// Number of processes and threads.
    Pids,
    /// Block I/O.
    Io,
}

impl CgroupController {
    /// All controllers, in display order.
    pub const ALL: [Self; 4] = [Self::Cpu, Self::Memory, Self::Pids, Self::Io];

    /// Returns the kernel's name for the controller.
    pub fn name(self, version: CgroupVersion) -> &'static str {
        match (self, version) {
            (Self::Cpu, _) => "cpu",
            (Self::Memory, _) => "memory",
            (Self::Pids, _) => "pids",
            (Self::Io, CgroupVersion::V2) => "io",
            (Self::Io, CgroupVersion::V1) => "blkio",
        }
    }

    fn parse_list(list: &str, separator: char, version: CgroupVersion) -> Vec<Self> {
        let is_listed =
            |controller: &Self| list.split(separator).any(|word| word == controller.name(version));
        Self::ALL.into_iter().filter(is_listed).collect()
    }
}

impl fmt::Display for CgroupController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cpu => "CPU",
            Self::Memory => "memory",
            Self::Pids => "processes",
            Self::Io => "disk I/O",
        })
    }
}

/// Version of the cgroup interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CgroupVersion {
    /// One hierarchy per controller.
    V1,
    /// A single unified hierarchy.
    V2,
}

/// A mounted cgroup hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hierarchy {
    /// Interface version.
    pub version: CgroupVersion,
    /// Attached controllers. Empty for v2, where each cgroup lists its own.
    pub controllers: Vec<CgroupController>,
    /// Mount point.
    pub mount_point: PathBuf,
    /// Directory of the process's cgroup.
    pub process_dir: PathBuf,
}

/// Returns the mounted hierarchies and a process's cgroup in each, given its `/proc/PID/cgroup`. Skips
/// duplicate mounts and mounts in which that cgroup is not visible.
pub fn parse_hierarchies(cgroup: &str, mountinfo: &str) -> Vec<Hierarchy> {
    let mut found: Vec<Hierarchy> = Vec::new();
    for mount in mountinfo.lines().filter_map(parse_mount) {
        let is_duplicate = |other: &Hierarchy| {
            other.version == mount.version
                && (mount.version == CgroupVersion::V2 || other.controllers == mount.controllers)
        };
        if found.iter().any(is_duplicate) {
            continue;
        }
        if let Some(process_dir) = process_cgroup_dir(cgroup, &mount) {
            found.push(Hierarchy {
                version: mount.version,
                controllers: mount.controllers,
                mount_point: mount.point,
                process_dir,
            });
        }
    }
    found
}

struct CgroupMount {
    version: CgroupVersion,
    controllers: Vec<CgroupController>,
    root: PathBuf,
    point: PathBuf,
}

/// Parses a line of `/proc/PID/mountinfo`: `ID PARENT DEVICE ROOT POINT OPTIONS … - TYPE SOURCE OPTIONS`.
fn parse_mount(line: &str) -> Option<CgroupMount> {
    let (mount_fields, fs_fields) = line.split_once(" - ")?;
    let mut mount_fields = mount_fields.split(' ').skip(3);
    let (root, point) = (unescape(mount_fields.next()?), unescape(mount_fields.next()?));
    let mut fs_fields = fs_fields.split(' ');
    let version = match fs_fields.next()? {
        "cgroup" => CgroupVersion::V1,
        "cgroup2" => CgroupVersion::V2,
        _ => return None,
    };
    let controllers = match version {
        CgroupVersion::V1 => CgroupController::parse_list(fs_fields.nth(1)?, ',', version),
        CgroupVersion::V2 => Vec::new(),
    };
    (version == CgroupVersion::V2 || !controllers.is_empty()).then_some(CgroupMount {
        version,
        controllers,
        root,
        point,
    })
}

/// Decodes the octal escapes for space, tab, newline and backslash.
fn unescape(path: &str) -> PathBuf {
    let plain = path.replace(r"\040", " ").replace(r"\011", "\t");
    plain.replace(r"\012", "\n").replace(r"\134", r"\").into()
}

/// Returns the directory of a process's cgroup under a mount, given lines of `NUMBER:CONTROLLERS:PATH`.
fn process_cgroup_dir(cgroup: &str, mount: &CgroupMount) -> Option<PathBuf> {
    let path = cgroup.lines().find_map(|line| {
        let mut fields = line.splitn(3, ':');
        let (number, controllers, path) = (fields.next()?, fields.next()?, fields.next()?);
        let is_match = match mount.version {
            CgroupVersion::V2 => number == "0" && controllers.is_empty(),
            CgroupVersion::V1 => {
                CgroupController::parse_list(controllers, ',', CgroupVersion::V1) == mount.controllers
            }
        };
        is_match.then(|| Path::new(path))
    })?;
    let relative = path.strip_prefix(&mount.root).ok()?;
    // A cgroup outside the namespace's root appears as `/../…` and is not accessible.
    let is_visible = !relative
        .components()
        .any(|part| part == std::path::Component::ParentDir);
    // Join by component; otherwise the root cgroup's path would get a trailing slash.
    is_visible.then(|| mount.point.components().chain(relative.components()).collect())
}

/// Permissions and controllers of one cgroup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CgroupInfo {
    /// Whether this user may create child cgroups and attach processes to them.
    pub writable: bool,
    /// v2: contents of `cgroup.controllers`, the controllers that can be enabled for children.
    pub controllers: String,
    /// v2: contents of `cgroup.subtree_control`, the controllers enabled for children.
    pub subtree_control: String,
    /// v2: whether this is a non-root cgroup with processes. Only the root may have both processes and
    /// controlled children.
    pub has_internal_processes: bool,
    /// v2: whether systemd has delegated the cgroup and leaves its subtree alone.
    pub delegated: bool,
}

/// A cgroup under which guest cgroups can be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupParent {
    /// Version of its hierarchy.
    pub version: CgroupVersion,
    /// Directory in which the base cgroup is created.
    pub dir: PathBuf,
    /// Controllers available under it.
    pub controllers: Vec<CgroupController>,
}

/// Selects the parents for guest cgroups. Empty if no limits can be applied.
pub fn select_parents(
    hierarchies: &[Hierarchy],
    inspect: impl Fn(CgroupVersion, &Path) -> CgroupInfo,
) -> Vec<CgroupParent> {
    let v2 = hierarchies
        .iter()
        .filter(|other| other.version == CgroupVersion::V2)
        .find_map(|hierarchy| select_v2_parent(hierarchy, &inspect));
    let taken: Vec<CgroupController> = v2.iter().flat_map(|v2| v2.controllers.clone()).collect();
    let other = hierarchies
        .iter()
        .filter(|hierarchy| hierarchy.version == CgroupVersion::V1)
        .filter_map(|hierarchy| {
            let remaining = hierarchy
                .controllers
                .iter()
                .filter(|other| !taken.contains(other));
            let controllers: Vec<CgroupController> = remaining.copied().collect();
            let usable =
                !controllers.is_empty() && inspect(CgroupVersion::V1, &hierarchy.process_dir).writable;
            usable.then(|| CgroupParent {
                version: CgroupVersion::V1,
                dir: hierarchy.process_dir.clone(),
                controllers,
            })
        });
    v2.into_iter().chain(other).collect()
}

/// Selects the v2 parent: the guests' systemd unit, or else the topmost ancestor of the agent's cgroup whose
/// children can have limits.
fn select_v2_parent(
    hierarchy: &Hierarchy,
    inspect: impl Fn(CgroupVersion, &Path) -> CgroupInfo,
) -> Option<CgroupParent> {
    let unit = hierarchy.mount_point.join(GUESTS_UNIT_CGROUP);
    let mut candidates: Vec<&Path> = hierarchy
        .process_dir
        .ancestors()
        .take_while(|dir| dir.starts_with(&hierarchy.mount_point))
        .collect();
    // Older versions of the unit delegate nothing; guests then keep their previous location.
    candidates.extend(Some(unit.as_path()).filter(|unit| inspect(CgroupVersion::V2, unit).delegated));
    candidates.reverse();
    candidates.into_iter().find_map(|dir| {
        let info = inspect(CgroupVersion::V2, dir);
        let available = CgroupController::parse_list(info.controllers.trim(), ' ', CgroupVersion::V2);
        let enabled = CgroupController::parse_list(info.subtree_control.trim(), ' ', CgroupVersion::V2);
        let controllers = if info.has_internal_processes {
            enabled
        } else {
            available
        };
        let can_limit = controllers
            .iter()
            .any(|controller| *controller != CgroupController::Io);
        (info.writable && can_limit).then(|| CgroupParent {
            version: CgroupVersion::V2,
            dir: dir.to_owned(),
            controllers,
        })
    })
}

#[cfg(test)]
#[path = "hierarchy_tests.rs"]
mod tests;
