#![expect(
    unsafe_code,
    reason = "`close_range`, namespace setup and `mallopt` have no safe interface"
)]
//! Process-wide sandboxing: inherited descriptors, namespaces, resource limits, user and capabilities.
//!
//! Credentials and namespaces are per thread in Linux, so these changes apply to the calling thread and the
//! threads that it spawns.

use std::io;

use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Resource, Rlimit};
use rustix::thread::{CapabilitySet, CapabilitySets, Gid, Uid, UnshareFlags};

/// Limit on open file descriptors. The largest VM needs about 750 with all its connections, and up to 240
/// more for the files attached to control requests.
const DESCRIPTORS_MAX: u64 = 1024;
/// First descriptor after stdin, stdout and stderr.
const FIRST_INHERITED_FD: libc::c_uint = 3;
/// A capability set has 64 bits, which bounds the number of capabilities.
const CAPABILITIES_MAX: u32 = 64;

/// A user and its only group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Account {
    /// User ID.
    pub uid: u32,
    /// Group ID.
    pub gid: u32,
}

/// Errors from dropping privileges.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// A system call failed.
    #[error("cannot {operation}")]
    System {
        /// The operation that failed.
        operation: &'static str,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The user could not be changed.
    #[error("cannot switch to user {} and group {}; only root can switch users", account.uid, account.gid)]
    SwitchUser {
        /// The requested user and group.
        account: Account,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
}

fn system_error(operation: &'static str) -> impl Fn(Errno) -> ProcessError {
    move |err| ProcessError::System {
        operation,
        err: err.into(),
    }
}

/// Closes all descriptors except stdin, stdout and stderr.
pub fn close_inherited_fds() -> Result<(), ProcessError> {
    let last_fd = libc::c_uint::MAX;
    // SAFETY: the call takes only integers. It runs first in the process, so no Rust value owns any of these
    // descriptors yet.
    let result = unsafe { libc::syscall(libc::SYS_close_range, FIRST_INHERITED_FD, last_fd, 0) };
    if result == 0 {
        return Ok(());
    }
    Err(ProcessError::System {
        operation: "close inherited file descriptors",
        err: io::Error::last_os_error(),
    })
}

/// Limits the allocator to its main arena. With more arenas it would read files, which sandboxed threads
/// cannot: the CPU count on first contention, and the overcommit setting when a thread's arena shrinks.
///
/// Source: glibc's `malloc/arena.c` and `sysdeps/unix/sysv/linux/malloc-sysdep.h`.
pub fn use_single_arena() {
    #[cfg(target_env = "gnu")]
    {
        const ARENAS: libc::c_int = 1;
        // SAFETY: the call takes only integers, and no other thread exists yet that could be allocating.
        let _always_supported = unsafe { libc::mallopt(libc::M_ARENA_MAX, ARENAS) };
    }
}

/// Enters new mount, IPC, UTS and network namespaces. Returns `false` if that is not permitted; it requires
/// root.
///
/// The network namespace has no interfaces. Open tap devices stay in the host's.
pub fn unshare_namespaces() -> Result<bool, ProcessError> {
    if !rustix::process::geteuid().is_root() {
        return Ok(false);
    }
    let flags = UnshareFlags::NEWNS | UnshareFlags::NEWIPC | UnshareFlags::NEWUTS | UnshareFlags::NEWNET;
    // SAFETY: `FILES` is not among the flags, so the descriptor table stays shared.
    match unsafe { rustix::thread::unshare_unsafe(flags) } {
        Ok(()) => {}
        // Root in a container, a namespace limit, or a kernel without namespaces.
        Err(Errno::PERM | Errno::NOSPC | Errno::INVAL) => return Ok(false),
        Err(err) => return Err(system_error("create namespaces")(err)),
    }
    // Make all mounts slaves, so that unmounts on the host propagate here and nothing propagates back.
    // SAFETY: the path is NUL-terminated, and with these flags the kernel reads none of the other pointers.
    let result = unsafe {
        libc::mount(
            std::ptr::null(),
            c"/".as_ptr(),
            std::ptr::null(),
            libc::MS_REC | libc::MS_SLAVE,
            std::ptr::null(),
        )
    };
    if result == 0 {
        return Ok(true);
    }
    Err(ProcessError::System {
        operation: "stop mount propagation to the host",
        err: io::Error::last_os_error(),
    })
}

/// Sets resource limits, and keeps guest memory out of core dumps and away from other processes of the same
/// user.
pub fn set_limits() -> Result<(), ProcessError> {
    let max = rustix::process::getrlimit(Resource::Nofile)
        .maximum
        .map_or(DESCRIPTORS_MAX, |max| max.min(DESCRIPTORS_MAX));
    for (resource, max) in [(Resource::Nofile, max), (Resource::Core, 0)] {
        let limit = Rlimit {
            current: Some(max),
            maximum: Some(max),
        };
        rustix::process::setrlimit(resource, limit).map_err(system_error("set resource limits"))?;
    }
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)
        .map_err(system_error("make the process non-dumpable"))
}

/// Switches to `account` if given, drops all capabilities and sets `no_new_privs`.
pub fn drop_privileges(account: Option<Account>) -> Result<(), ProcessError> {
    drop_bounding_set()?;
    if let Some(account) = account {
        switch_user(account).map_err(|err| ProcessError::SwitchUser {
            account,
            err: err.into(),
        })?;
    }
    match rustix::thread::clear_ambient_capability_set() {
        // `EINVAL` means that the kernel has no ambient capabilities.
        Ok(()) | Err(Errno::INVAL) => {}
        Err(err) => return Err(system_error("clear the ambient capabilities")(err)),
    }
    let none = CapabilitySets {
        effective: CapabilitySet::empty(),
        permitted: CapabilitySet::empty(),
        inheritable: CapabilitySet::empty(),
    };
    rustix::thread::set_capabilities(None, none).map_err(system_error("drop capabilities"))?;
    rustix::thread::set_no_new_privs(true).map_err(system_error("set no_new_privs"))
}

/// Changes the groups before the user, because only root may change them.
fn switch_user(account: Account) -> Result<(), Errno> {
    let (uid, gid) = (Uid::from_raw(account.uid), Gid::from_raw(account.gid));
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_res_gid(gid, gid, gid)?;
    rustix::thread::set_thread_res_uid(uid, uid, uid)
}

fn drop_bounding_set() -> Result<(), ProcessError> {
    for number in 0..CAPABILITIES_MAX {
        let capability = CapabilitySet::from_bits_retain(1 << number);
        match rustix::thread::remove_capability_from_bounding_set(capability) {
            Ok(()) => {}
            // Past the kernel's last capability, or not root, in which case the bounding set grants nothing.
            Err(Errno::INVAL | Errno::PERM) => break,
            Err(err) => return Err(system_error("clear the capability bounding set")(err)),
        }
    }
    Ok(())
}
