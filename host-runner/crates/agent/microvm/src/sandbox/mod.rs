//! The VMM's sandbox: privilege dropping, namespaces, Landlock and per-thread seccomp filters.
//!
//! A guest that exploits a device bug runs code with this process's privileges, so they are kept to a
//! minimum. All files are opened first. The process then drops its privileges, and each thread restricts
//! itself to the system calls that it needs.
//!
//! ```text
//! init             close all descriptors except stdin, stdout and stderr
//!   (open files)   disks, taps, sockets, /dev/kvm, guest memory, kernel and initrd
//! confine_process  namespaces, user switch, capabilities, rlimits, no_new_privs, Landlock
//!   (start threads)
//! confine_thread   each thread installs its seccomp filter; the driver (main thread) is last
//! ```
//!
//! Every thread may use memory, locks and clocks, call `read`, `write` and `close`, and exit. In addition:
//!
//! | Thread | Allowed |
//! |---|---|
//! | disk worker | Read, write, sync and allocate on open files |
//! | devices | As disk worker, plus `epoll`, timers, `io_uring`, Unix sockets, tap and vhost ioctls, and spawning threads |
//! | vcpu | As devices (a register access can activate or reset a device), plus `KVM_RUN` |
//! | driver | As devices, plus KVM state ioctls, kicking vCPUs, opening the snapshot files that Landlock allows, and locking open files |
//! | api | Accept and serve Unix socket connections, receive descriptors, and spawn one thread per connection |
//!
//! **Any other system call kills the process** with `SIGSYS`. No thread can execute a program, fork, trace a
//! process, make memory executable or open a network socket.
//!
//! # Ordering
//!
//! Privileges are per thread and inherited, so [`confine_process`] must run before the first thread starts.
//! Filters can only be tightened, so the disk worker's filter is a subset of the filter of every thread that
//! can spawn one.

mod ioctls;
mod landlock_rules;
mod process;
mod seccomp;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

pub use process::{Account, ProcessError};
pub use seccomp::FilterError;

use crate::config::VmConfig;
use crate::log::log_line;
use seccomp::SeccompFilters;

/// The process's seccomp filters, compiled before the first thread starts.
static FILTERS: OnceLock<SeccompFilters> = OnceLock::new();

/// Action taken on a forbidden system call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum SeccompMode {
    /// Kill the process.
    #[default]
    Kill,
    /// Allow the call and report it in the kernel log, to find gaps in a filter.
    Log,
    /// Install no filters, for debugging.
    Off,
}

/// Role of a thread, which selects its seccomp filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ThreadKind {
    /// The main thread, which runs the state driver.
    Driver,
    /// Accepts and serves control socket connections.
    Api,
    /// Transfers data between virtqueues and host backends.
    Devices,
    /// Runs the guest.
    Vcpu,
    /// Performs disk I/O that `io_uring` cannot.
    DiskWorker,
}

impl fmt::Display for ThreadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Driver => "driver",
            Self::Api => "api",
            Self::Devices => "devices",
            Self::Vcpu => "vcpu",
            Self::DiskWorker => "disk worker",
        })
    }
}

/// Sandbox settings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SandboxOptions {
    /// Action taken on a forbidden system call.
    pub seccomp: SeccompMode,
    /// User and group to switch to once all files are open. If unset, the process keeps its current ones.
    pub account: Option<Account>,
}

/// Errors from sandboxing the process.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// A seccomp filter could not be compiled.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// A privilege could not be dropped.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// A path that must stay accessible could not be opened.
    #[error("cannot allow access to {} in the sandbox", path.display())]
    AllowedPath {
        /// The path.
        path: PathBuf,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The Landlock ruleset could not be applied.
    #[error("cannot restrict file access with Landlock")]
    Landlock(#[from] landlock::RulesetError),
}

/// Closes inherited file descriptors and configures the allocator so that it needs no files. Must run first,
/// before the process opens anything.
pub fn init() -> Result<(), SandboxError> {
    process::use_single_arena();
    Ok(process::close_inherited_fds()?)
}

/// Drops the process's privileges. All required files must be open, and the process must be single-threaded.
///
/// Paths that the VM needs later stay accessible, subject to the user's permissions: the snapshot directory,
/// the snapshots to restore and the vsock socket directory.
///
/// Protections that the kernel does not provide are reported on standard error.
pub fn confine_process(config: &VmConfig, options: &SandboxOptions) -> Result<(), SandboxError> {
    if FILTERS.get().is_none() {
        // A concurrent caller would have compiled identical filters.
        let _already_set = FILTERS.set(SeccompFilters::compile(options.seccomp)?);
    }
    if !process::unshare_namespaces()? && rustix::process::geteuid().is_root() {
        log_line(
            &"microvm: root may not make namespaces on this host, so the VMM shares the host's namespaces",
        );
    }
    process::set_limits()?;
    process::drop_privileges(options.account)?;
    if !landlock_rules::restrict(config)? {
        log_line(
            &"microvm: this kernel has no Landlock, so only seccomp filters and file permissions protect the host's files",
        );
    }
    Ok(())
}

/// Permanently installs the seccomp filter for `kind` on the calling thread. Must be the thread's first
/// action. Fails unless [`confine_process`] has been called.
pub fn confine_thread(kind: ThreadKind) -> io::Result<()> {
    let filters = FILTERS
        .get()
        .ok_or_else(|| io::Error::other("the seccomp filters have not been compiled"))?;
    filters
        .apply(kind)
        .map_err(|err| io::Error::other(format!("cannot sandbox a {kind} thread: {err}")))
}

/// Calls [`confine_thread`] for a disk worker, and aborts on failure: the worker must not run unconfined, and
/// the disk cannot operate without it.
pub fn confine_disk_worker() {
    if let Err(err) = confine_thread(ThreadKind::DiskWorker) {
        log_line(&format_args!("microvm: {err}"));
        std::process::abort();
    }
}
