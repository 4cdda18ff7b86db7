//! Keeps a guest in user-mode networking away from the host's loopback addresses.
//!
//! slirp and passt open a guest's connections from the host, and neither can be told to spare loopback: QEMU has no
//! option for it, and passt before 2024 still connects to a 127.0.0.1 that the guest routes out of its NIC. A small
//! process between the NIC and the backend therefore drops such frames, which needs no privileges.
//!
//! The process belongs to its guest, not to the agent. It exits when either side disconnects, and without it the guest
//! has no network.

mod packet;
mod relay;
mod rules;

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;

use api::HypervisorKind;
use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

pub use self::rules::Backend;
use crate::hypervisor::cgroups::GuestCgroup;
use crate::hypervisor::process::{self, SpawnOptions};
use crate::hypervisor::{HypervisorError, unique_guest_user};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};

/// The filter's log, in the guest's runtime directory.
const LOG_FILE: &str = "loopback-filter.log";
/// The file beside it that the filter keeps locked while it runs.
const LOCK_FILE: &str = "loopback-filter.lock";

/// Arguments of `host-runner loopback-filter`, whose standard input is a socket to the guest, and whose standard output
/// is one to the backend.
#[derive(Debug, clap::Args)]
pub struct LoopbackFilterArgs {
    /// The program that makes the guest's connections
    #[arg(long, value_enum)]
    pub backend: Backend,
}

/// Starts a filter for the frames that arrive on `guest`. Returns the socket that the backend must use in its place.
pub(super) fn start(
    guest: UnixStream,
    backend: Backend,
    runtime_dir: &Path,
    cgroup: &GuestCgroup,
) -> Result<UnixStream, HypervisorError> {
    let (to_backend, filtered) = socket_pair(backend)?;
    if cfg!(test) {
        // The running executable is the test harness, which has no such command.
        std::thread::spawn(move || relay::relay(&guest, &to_backend, backend));
        return Ok(filtered);
    }

    // The previous filter may not have exited yet, so this one gets a new file.
    forget(runtime_dir)?;
    let lock_path = runtime_dir.join(LOCK_FILE);
    let lock = File::create(&lock_path).map_err(file_error("create", &lock_path))?;
    lock.lock().map_err(file_error("lock", &lock_path))?;

    let options = SpawnOptions {
        hypervisor: hypervisor(backend),
        // The running executable, even if an upgrade has replaced it on disk.
        path: Path::new("/proc/self/exe"),
        arguments: &["loopback-filter", "--backend", backend.name()].map(OsString::from),
        working_dir: Path::new("/"),
        stderr: &runtime_dir.join(LOG_FILE),
        cgroup,
        forbids_huge_pages: false,
    };
    let [stdin, stdout] = [guest, to_backend].map(OwnedFd::from);
    process::spawn_with_output(&options, stdin.into(), stdout.into(), vec![lock.into()])?;
    Ok(filtered)
}

/// Returns whether a filter was started for the guest, by any agent, and has exited.
pub(super) fn has_exited(runtime_dir: &Path) -> bool {
    let lock_path = runtime_dir.join(LOCK_FILE);
    lock_path.exists() && process::is_locked(&lock_path).is_ok_and(|is_locked| !is_locked)
}

/// Removes the record of an earlier filter.
pub(super) fn forget(runtime_dir: &Path) -> Result<(), FileError> {
    remove_file_if_exists(&runtime_dir.join(LOCK_FILE))
}

/// Returns two connected sockets, to carry frames to or from a filter.
pub(super) fn socket_pair(backend: Backend) -> Result<(UnixStream, UnixStream), HypervisorError> {
    UnixStream::pair().map_err(|err| HypervisorError::Control {
        hypervisor: hypervisor(backend),
        operation: "connect the guest to its loopback filter",
        err,
    })
}

fn hypervisor(backend: Backend) -> HypervisorKind {
    match backend {
        Backend::Slirp => HypervisorKind::Qemu,
        Backend::Passt => HypervisorKind::Microvm,
    }
}

/// Runs the filter until the guest or the backend disconnects. The process must not have other threads yet.
pub fn run(args: &LoopbackFilterArgs) -> ExitCode {
    let socket = |stream: &dyn AsFd| stream.as_fd().try_clone_to_owned().map(UnixStream::from);
    let filter = || {
        // Otherwise `ps` calls it "exe".
        rustix::thread::set_name(c"loopback-filter")?;
        drop_privileges()?;
        relay::relay(&socket(&io::stdin())?, &socket(&io::stdout())?, args.backend)
    };

    match filter() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("host-runner loopback-filter: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The filter parses what a guest sends, so it does not stay root. Threads started later inherit the IDs.
fn drop_privileges() -> io::Result<()> {
    let Some(user) = unique_guest_user() else {
        return Ok(());
    };
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));

    set_thread_groups(&[])?;
    set_thread_res_gid(gid, gid, gid)?;
    Ok(set_thread_res_uid(uid, uid, uid)?)
}
