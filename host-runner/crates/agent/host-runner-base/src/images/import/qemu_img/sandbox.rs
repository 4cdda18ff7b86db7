#![expect(
    unsafe_code,
    reason = "std offers no other way to limit a process between fork and exec"
)]
//! Sandbox for `qemu-img`, which parses untrusted files in C.
//!
//! The process runs as `nobody` instead of root, with limits on memory and CPU time. A seccomp filter
//! prevents it from creating sockets, and thus from using the network, and from opening files for writing.
//! After it has connected to its disks and before it reads their first byte, it loses the ability to open any
//! file, so a disk that refers to other files gains nothing.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use rustix::io::FdFlags;
use rustix::process::{Gid, Pid, Resource, Rlimit, Uid, prlimit, setrlimit};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch,
};

/// UID and GID of `nobody`, which exists on every system and owns no files.
const NOBODY: u32 = 65_534;
/// Reading the largest qcow2 disk takes a tenth of this.
const ADDRESS_SPACE_BYTES_MAX: u64 = 2 << 30;

/// Access mode bits in the flags of open(2).
const ACCESS_MODE_MASK: u64 = 0o3;
const WRITE_ONLY: u64 = 0o1;
const READ_WRITE: u64 = 0o2;
const EPERM: u32 = 1;

/// Configures `command` to start in the sandbox, inheriting `sockets` and limited to `cpu_time`.
pub(super) fn configure(command: &mut Command, sockets: Vec<OwnedFd>, cpu_time: Duration) -> io::Result<()> {
    let filter = seccomp_filter().map_err(io::Error::other)?;
    if rustix::process::geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    let limits = [
        (Resource::As, ADDRESS_SPACE_BYTES_MAX),
        (Resource::Cpu, cpu_time.as_secs().max(1)),
        (Resource::Fsize, 0),
        (Resource::Core, 0),
    ];
    // SAFETY: the closure runs between fork and exec, where only async-signal-safe calls are allowed. It only
    // makes system calls, through rustix and `apply_filter`, and neither locks nor allocates: their arguments
    // are prepared beforehand, and their errors are plain numbers.
    unsafe {
        command.pre_exec(move || {
            for socket in &sockets {
                rustix::io::fcntl_setfd(socket, FdFlags::empty())?;
            }
            for (resource, max) in limits {
                let limit = Rlimit {
                    current: Some(max),
                    maximum: Some(max),
                };
                setrlimit(resource, limit)?;
            }
            seccompiler::apply_filter(&filter).map_err(|_| io::ErrorKind::Unsupported.into())
        });
    }
    Ok(())
}

/// The `libc` crate does not define it for ARM. Source: Linux, `include/uapi/asm-generic/unistd.h`.
#[cfg(target_arch = "aarch64")]
const SYS_RENAMEAT: i64 = 38;
#[cfg(not(target_arch = "aarch64"))]
const SYS_RENAMEAT: i64 = libc::SYS_renameat;

/// Builds the seccomp deny list. Denied calls fail with `EPERM`.
fn seccomp_filter() -> Result<BpfProgram, BackendError> {
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> = [
        libc::SYS_socket,
        libc::SYS_connect,
        libc::SYS_bind,
        libc::SYS_listen,
        libc::SYS_ptrace,
        libc::SYS_process_vm_readv,
        libc::SYS_process_vm_writev,
        libc::SYS_kill,
        libc::SYS_tkill,
        // `io_uring` and `openat2` could open files or create sockets in ways that this filter cannot
        // inspect.
        libc::SYS_io_uring_setup,
        libc::SYS_openat2,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_creat,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_unlink,
        libc::SYS_unlinkat,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_rename,
        SYS_RENAMEAT,
        libc::SYS_renameat2,
        libc::SYS_truncate,
    ]
    .map(|syscall| (syscall, Vec::new()))
    .into();
    for (syscall, flags_arg) in [
        #[cfg(target_arch = "x86_64")]
        (libc::SYS_open, 1),
        (libc::SYS_openat, 2),
    ] {
        let mode = |mode: u64| {
            let mask = SeccompCmpOp::MaskedEq(ACCESS_MODE_MASK);
            let condition = SeccompCondition::new(flags_arg, SeccompCmpArgLen::Dword, mask, mode)?;
            SeccompRule::new(vec![condition])
        };
        rules.insert(syscall, vec![mode(WRITE_ONLY)?, mode(READ_WRITE)?]);
    }
    let deny = SeccompAction::Errno(EPERM);
    let arch = TargetArch::try_from(std::env::consts::ARCH)?;
    SeccompFilter::new(rules, SeccompAction::Allow, deny, arch)?.try_into()
}

/// Prevents the process from opening further files by lowering `RLIMIT_NOFILE`. Its open descriptors stay
/// valid.
///
/// As root, the calling thread permanently becomes `nobody` too: a thread with the same IDs as the process
/// may set its limits, and serving it needs no privileges.
pub(super) fn forbid_new_files(pid: u32) -> io::Result<()> {
    let mut open_fds = HashSet::new();
    for entry in std::fs::read_dir(format!("/proc/{pid}/fd"))? {
        let name = entry?.file_name();
        open_fds.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    // A new descriptor takes the lowest free number, which must be below the limit.
    let first_free = (0..=open_fds.len() as u64)
        .find(|fd| !open_fds.contains(fd))
        .unwrap_or(0);
    let limit = Rlimit {
        current: Some(first_free),
        maximum: Some(first_free),
    };
    let pid = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(io::ErrorKind::InvalidInput)?;
    if rustix::process::geteuid().is_root() {
        become_nobody()?;
    }
    prlimit(Some(pid), Resource::Nofile, limit)?;
    Ok(())
}

/// Drops the privileges of the calling thread only.
fn become_nobody() -> io::Result<()> {
    let (user, group) = (Uid::from_raw(NOBODY), Gid::from_raw(NOBODY));
    let dumpable = rustix::process::dumpable_behavior()?;
    set_thread_groups(&[])?;
    set_thread_res_gid(group, group, group)?;
    set_thread_res_uid(user, user, user)?;
    // Changing the UID makes the entire process non-dumpable, which hides it from debuggers. Undo that.
    rustix::process::set_dumpable_behavior(dumpable)?;
    Ok(())
}

/// Returns the socket's descriptor number, which is the same in the child.
pub(super) fn child_fd(socket: BorrowedFd<'_>) -> RawFd {
    socket.as_raw_fd()
}
