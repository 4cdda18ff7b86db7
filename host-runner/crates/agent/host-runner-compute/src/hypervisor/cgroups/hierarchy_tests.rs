//! Tests of cgroup parent selection, using procfs samples from different host configurations.

use super::*;

const MOUNTINFO_V2: &str = "25 1 0:22 / /sys rw - sysfs sysfs rw\n\
    30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
const MOUNTINFO_V1: &str = "31 23 0:28 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n\
    32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
    35 31 0:32 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
    39 31 0:36 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n\
    38 31 0:35 / /sys/fs/cgroup/blkio rw - cgroup cgroup rw,blkio\n\
    40 31 0:37 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd\n\
    41 31 0:38 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
const PROC_CGROUP_V1: &str = "9:name=systemd:/system.slice/host-runner.service\n8:pids:/system.slice/host-runner.service\n\
    7:blkio:/\n4:memory:/box:1/a\n1:cpu,cpuacct:/\n0::/system.slice/host-runner.service\n";

fn writable_cgroup(controllers: &str) -> CgroupInfo {
    CgroupInfo {
        writable: true,
        controllers: controllers.to_owned(),
        ..CgroupInfo::default()
    }
}

fn summarize(parents: &[CgroupParent]) -> Vec<(&str, &[CgroupController])> {
    parents
        .iter()
        .map(|parent| (parent.dir.to_str().unwrap(), parent.controllers.as_slice()))
        .collect()
}

use CgroupController::{Cpu, Io, Memory, Pids};

#[test]
fn v2_root_user_uses_root_cgroup() {
    let hierarchies = parse_hierarchies("0::/system.slice/host-runner.service\n", MOUNTINFO_V2);
    assert_eq!(
        hierarchies[0].process_dir,
        Path::new("/sys/fs/cgroup/system.slice/host-runner.service")
    );
    let parents = select_parents(&hierarchies, |_, _| {
        writable_cgroup("cpuset cpu io memory hugetlb pids rdma\n")
    });
    assert_eq!(
        summarize(&parents),
        [("/sys/fs/cgroup", &[Cpu, Memory, Pids, Io][..])]
    );
}

#[test]
fn delegated_guests_unit_is_preferred_over_root() {
    let unit = "/sys/fs/cgroup/system.slice/host-runner-guests.service";
    let hierarchies = parse_hierarchies("0::/system.slice/host-runner.service\n", MOUNTINFO_V2);
    let parents_with = |delegated: bool| {
        select_parents(&hierarchies, |_, dir| CgroupInfo {
            delegated: delegated && dir == Path::new(unit),
            ..writable_cgroup("cpu memory pids")
        })
    };
    assert_eq!(summarize(&parents_with(true)), [(unit, &[Cpu, Memory, Pids][..])]);
    assert_eq!(
        summarize(&parents_with(false)),
        [("/sys/fs/cgroup", &[Cpu, Memory, Pids][..])]
    );
}

#[test]
fn unprivileged_user_uses_delegated_cgroup() {
    let proc_cgroup = "0::/user.slice/user-1000.slice/user@1000.service/app.slice/host-runner.service";
    let delegated = "/sys/fs/cgroup/user.slice/user-1000.slice/user@1000.service";
    let parents = select_parents(&parse_hierarchies(proc_cgroup, MOUNTINFO_V2), |_, dir| {
        CgroupInfo {
            writable: dir.starts_with(delegated),
            ..writable_cgroup("cpu memory pids")
        }
    });
    assert_eq!(summarize(&parents), [(delegated, &[Cpu, Memory, Pids][..])]);
}

#[test]
fn user_without_delegation_has_no_parent() {
    let hierarchies = parse_hierarchies("0::/user.slice/user-1000.slice/session-3.scope", MOUNTINFO_V2);
    let parents = select_parents(&hierarchies, |_, _| CgroupInfo {
        writable: false,
        ..writable_cgroup("cpu memory pids")
    });
    assert_eq!(parents, []);
}

#[test]
fn populated_container_root_offers_only_enabled_controllers() {
    let with_processes = |subtree_control: &str| CgroupInfo {
        has_internal_processes: true,
        subtree_control: subtree_control.to_owned(),
        ..writable_cgroup("cpu memory pids")
    };
    let hierarchies = parse_hierarchies("0::/", MOUNTINFO_V2);
    assert_eq!(select_parents(&hierarchies, |_, _| with_processes("")), []);
    let parents = select_parents(&hierarchies, |_, _| with_processes("memory pids"));
    assert_eq!(summarize(&parents), [("/sys/fs/cgroup", &[Memory, Pids][..])]);
}

#[test]
fn v1_uses_one_parent_per_hierarchy() {
    let hierarchies = parse_hierarchies(PROC_CGROUP_V1, MOUNTINFO_V1);
    let parents = select_parents(&hierarchies, |_, _| writable_cgroup(""));
    assert_eq!(
        summarize(&parents),
        [
            ("/sys/fs/cgroup/cpu,cpuacct", &[Cpu][..]),
            ("/sys/fs/cgroup/memory/box:1/a", &[Memory][..]),
            (
                "/sys/fs/cgroup/pids/system.slice/host-runner.service",
                &[Pids][..]
            ),
            ("/sys/fs/cgroup/blkio", &[Io][..]),
        ]
    );
}

#[test]
fn hybrid_mode_prefers_v2_for_each_controller() {
    let hierarchies = parse_hierarchies(PROC_CGROUP_V1, MOUNTINFO_V1);
    let parents = select_parents(&hierarchies, |_, _| writable_cgroup("memory pids"));
    assert_eq!(
        summarize(&parents),
        [
            ("/sys/fs/cgroup/unified", &[Memory, Pids][..]),
            ("/sys/fs/cgroup/cpu,cpuacct", &[Cpu][..]),
            ("/sys/fs/cgroup/blkio", &[Io][..]),
        ]
    );
}

#[test]
fn partial_mount_must_contain_agent_cgroup() {
    let bind_mount = "30 25 0:26 /box/7 /sys/fs/cgroup ro - cgroup2 cgroup2 rw\n";
    let hierarchies = parse_hierarchies("0::/box/7/app", bind_mount);
    assert_eq!(hierarchies[0].process_dir, Path::new("/sys/fs/cgroup/app"));
    assert_eq!(parse_hierarchies("0::/box/8", bind_mount), []);
    assert_eq!(parse_hierarchies("0::/../8", MOUNTINFO_V2), []);
}

#[test]
fn missing_or_malformed_input_yields_no_hierarchies() {
    assert_eq!(parse_hierarchies("", MOUNTINFO_V2), []);
    assert_eq!(parse_hierarchies("0::/", ""), []);
    assert_eq!(
        parse_hierarchies("nonsense\n::\n", "short line\n - \n1 2 3 / /x rw - cgroup2"),
        []
    );
    assert_eq!(select_parents(&[], |_, _| writable_cgroup("cpu")), []);
}

#[test]
fn mount_point_spaces_are_unescaped() {
    let hierarchies = parse_hierarchies("0::/", r"30 25 0:26 / /mnt/a\040b rw - cgroup2 cgroup2 rw");
    assert_eq!(hierarchies[0].mount_point, Path::new("/mnt/a b"));
}
