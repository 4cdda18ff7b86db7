//! Per-thread seccomp filters.
//!
//! Each filter is an allowlist. If a system call can do more than a thread needs, its integer arguments are
//! restricted too. Seccomp cannot inspect memory behind a pointer.

use std::collections::BTreeMap;
use std::ffi::{c_int, c_long, c_ulong};

use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

use super::{SeccompMode, ThreadKind, ioctls};
use crate::devices::virtio::block::UNREGISTER_FILES;
use crate::vcpu;

/// A seccomp filter could not be compiled.
#[derive(Debug, thiserror::Error)]
#[error("cannot compile the seccomp filter for the {kind} thread")]
pub struct FilterError {
    kind: ThreadKind,
    #[source]
    err: BackendError,
}

/// Allowed system calls by number, each with its argument rules. An empty list allows any arguments.
type Rules = BTreeMap<c_long, Vec<SeccompRule>>;

/// The `clone` flags that glibc and musl use to create a thread. They differ only in one flag that has been
/// ignored since Linux 2.6.2.
const THREAD_CLONE_FLAGS: c_int = libc::CLONE_VM
    | libc::CLONE_FS
    | libc::CLONE_FILES
    | libc::CLONE_SIGHAND
    | libc::CLONE_THREAD
    | libc::CLONE_SYSVSEM
    | libc::CLONE_SETTLS
    | libc::CLONE_PARENT_SETTID
    | libc::CLONE_CHILD_CLEARTID;

/// `MADV_GUARD_INSTALL` and `MADV_GUARD_REMOVE` (Linux 6.13), which `libc` does not define on every target.
/// glibc 2.42 and later use them for the stack guard of each new thread, so spawning a thread would otherwise
/// kill the process.
///
/// Source: `asm-generic/mman-common.h`; glibc, `nptl/allocatestack.c`.
const MADV_GUARD: [c_int; 2] = [102, 103];

/// The compiled filters for all thread kinds.
#[derive(Debug)]
pub struct SeccompFilters {
    /// Empty with [`SeccompMode::Off`].
    by_kind: Vec<(ThreadKind, BpfProgram)>,
    /// Makes `clone3` fail with `ENOSYS`, so that C libraries fall back to `clone`. The flags of `clone3` are
    /// in memory, which a filter cannot inspect.
    no_clone3: Option<BpfProgram>,
}

impl SeccompFilters {
    /// Compiles the filter for each thread kind.
    pub fn compile(mode: SeccompMode) -> Result<Self, FilterError> {
        let default_action = match mode {
            SeccompMode::Off => {
                return Ok(Self {
                    by_kind: Vec::new(),
                    no_clone3: None,
                });
            }
            SeccompMode::Log => SeccompAction::Log,
            SeccompMode::Kill => SeccompAction::KillProcess,
        };
        let mut by_kind = Vec::new();
        for kind in [
            ThreadKind::Driver,
            ThreadKind::Api,
            ThreadKind::Devices,
            ThreadKind::Vcpu,
            ThreadKind::DiskWorker,
        ] {
            let program = rules_for(kind)
                .and_then(|rules| compile_program(rules, default_action.clone(), SeccompAction::Allow))
                .map_err(|err| FilterError { kind, err })?;
            by_kind.push((kind, program));
        }
        let enosys = SeccompAction::Errno(libc::ENOSYS.unsigned_abs());
        let clone3 = Rules::from([(libc::SYS_clone3, Vec::new())]);
        let no_clone3 = compile_program(clone3, SeccompAction::Allow, enosys).map_err(|err| FilterError {
            kind: ThreadKind::Devices,
            err,
        })?;
        Ok(Self {
            by_kind,
            no_clone3: Some(no_clone3),
        })
    }

    /// Installs the filter for `kind` on the calling thread.
    pub fn apply(&self, kind: ThreadKind) -> Result<(), seccompiler::Error> {
        let Some((_, program)) = self.by_kind.iter().find(|(filter_kind, _)| *filter_kind == kind) else {
            // Seccomp is off, so there are no filters.
            return Ok(());
        };
        // Install this one first, because the main filter may forbid adding another.
        if let Some(no_clone3) = self.no_clone3.as_ref().filter(|_| kind != ThreadKind::DiskWorker) {
            seccompiler::apply_filter(no_clone3)?;
        }
        seccompiler::apply_filter(program)
    }
}

fn compile_program(
    rules: Rules,
    default_action: SeccompAction,
    match_action: SeccompAction,
) -> Result<BpfProgram, BackendError> {
    let arch = std::env::consts::ARCH.try_into()?;
    SeccompFilter::new(rules, default_action, match_action, arch)?.try_into()
}

fn rules_for(kind: ThreadKind) -> Result<Rules, BackendError> {
    let mut list = Allowlist::default();
    list.allow_common()?;
    match kind {
        ThreadKind::DiskWorker => list.allow_file_io()?,
        ThreadKind::Api => {
            list.allow_thread_spawn()?;
            list.allow_api()?;
        }
        ThreadKind::Devices => {
            list.allow_devices(&[])?;
            // Needed to set up the event loop.
            list.allow(&[libc::SYS_epoll_create1]);
        }
        ThreadKind::Vcpu => list.allow_devices(&ioctls::vcpu_ioctls())?,
        ThreadKind::Driver => {
            list.allow_devices(&ioctls::driver_ioctls())?;
            list.allow_driver()?;
        }
    }
    Ok(list.rules)
}

/// Builder for a thread's [`Rules`].
#[derive(Default)]
struct Allowlist {
    rules: Rules,
}

impl Allowlist {
    /// Allows system calls with any arguments.
    fn allow(&mut self, numbers: &[c_long]) {
        for number in numbers {
            self.rules.insert(*number, Vec::new());
        }
    }

    /// Allows a system call if all `conditions` hold, in addition to its existing rules.
    fn allow_if(
        &mut self,
        number: c_long,
        conditions: Vec<Result<SeccompCondition, BackendError>>,
    ) -> Result<(), BackendError> {
        let conditions = conditions.into_iter().collect::<Result<_, _>>()?;
        self.rules
            .entry(number)
            .or_default()
            .push(SeccompRule::new(conditions)?);
        Ok(())
    }

    /// Allows a system call if a 32-bit argument has one of `values`.
    fn allow_one_of(&mut self, number: c_long, argument: u8, values: &[c_int]) -> Result<(), BackendError> {
        for value in values {
            self.allow_if(number, vec![arg_eq(argument, *value)])?;
        }
        Ok(())
    }

    /// Allows what every thread needs: memory, locks, clocks, thread startup and exit, logging and aborting.
    fn allow_common(&mut self) -> Result<(), BackendError> {
        self.allow(&[
            libc::SYS_read,
            libc::SYS_write,
            libc::SYS_close,
            libc::SYS_brk,
            libc::SYS_munmap,
            libc::SYS_mremap,
            libc::SYS_futex,
            libc::SYS_sched_yield,
            libc::SYS_restart_syscall,
            libc::SYS_rt_sigprocmask,
            libc::SYS_rt_sigreturn,
            libc::SYS_sigaltstack,
            libc::SYS_set_robust_list,
            libc::SYS_rseq,
            // A new thread queries its stack size, for which glibc fetches all thread attributes.
            libc::SYS_sched_getaffinity,
            libc::SYS_getrandom,
            libc::SYS_getpid,
            libc::SYS_gettid,
            libc::SYS_exit,
            libc::SYS_exit_group,
            // Used if the clock cannot be read through the vDSO.
            libc::SYS_clock_gettime,
            libc::SYS_gettimeofday,
            libc::SYS_time,
            libc::SYS_clock_nanosleep,
            libc::SYS_nanosleep,
        ]);
        self.allow_if(libc::SYS_mmap, vec![arg_bits_clear(2, libc::PROT_EXEC)])?;
        self.allow_if(libc::SYS_mprotect, vec![arg_bits_clear(2, libc::PROT_EXEC)])?;
        self.allow_one_of(libc::SYS_madvise, 2, &[libc::MADV_DONTNEED, libc::MADV_FREE])?;
        self.allow_one_of(
            libc::SYS_madvise,
            2,
            &[libc::MADV_HUGEPAGE, libc::MADV_NOHUGEPAGE],
        )?;
        self.allow_one_of(libc::SYS_madvise, 2, &MADV_GUARD)?;
        self.allow_one_of(libc::SYS_rt_sigaction, 0, &[libc::SIGABRT])?;
        self.allow_one_of(libc::SYS_tgkill, 2, &[libc::SIGABRT])?;
        self.allow_one_of(libc::SYS_fcntl, 1, &[libc::F_GETFD, libc::F_GETFL])?;
        self.allow_one_of(libc::SYS_prctl, 0, &[libc::PR_SET_NAME])
    }

    /// Allows spawning threads in this process.
    fn allow_thread_spawn(&mut self) -> Result<(), BackendError> {
        // `CLONE_DETACHED`, which musl sets and the kernel ignores.
        const DETACHED: c_int = 0x0040_0000;
        self.allow_if(
            libc::SYS_clone,
            vec![arg_masked_eq(0, !DETACHED, THREAD_CLONE_FLAGS)],
        )?;
        // The `no_clone3` filter turns this into `ENOSYS`.
        self.allow(&[libc::SYS_clone3]);
        Ok(())
    }

    /// Allows I/O on files that are already open.
    fn allow_file_io(&mut self) -> Result<(), BackendError> {
        self.allow(&[
            libc::SYS_pread64,
            libc::SYS_pwrite64,
            libc::SYS_preadv,
            libc::SYS_pwritev,
            libc::SYS_preadv2,
            libc::SYS_pwritev2,
            libc::SYS_fdatasync,
            libc::SYS_fsync,
            libc::SYS_fallocate,
            libc::SYS_ftruncate,
            libc::SYS_lseek,
            libc::SYS_fstat,
        ]);
        let empty_path_only = |argument| vec![arg_bits_set(argument, libc::AT_EMPTY_PATH)];
        self.allow_if(libc::SYS_statx, empty_path_only(2))?;
        self.allow_if(libc::SYS_newfstatat, empty_path_only(3))
    }

    /// Allows all device operations. Also needed by threads that can activate or reset a device.
    fn allow_devices(&mut self, extra_ioctls: &[c_ulong]) -> Result<(), BackendError> {
        self.allow_file_io()?;
        self.allow_thread_spawn()?;
        self.allow_sockets()?;
        // Lets a disk worker stack its own filter on this one. Additional filters can only restrict further.
        self.allow_one_of(libc::SYS_prctl, 0, &[libc::PR_SET_NO_NEW_PRIVS])?;
        self.allow_if(
            libc::SYS_seccomp,
            vec![
                arg_eq(0, libc::SECCOMP_SET_MODE_FILTER.cast_signed()),
                arg_eq(1, 0),
            ],
        )?;
        self.allow(&[
            libc::SYS_readv,
            libc::SYS_writev,
            libc::SYS_recvmsg,
            libc::SYS_sendmsg,
            libc::SYS_epoll_wait,
            libc::SYS_epoll_pwait,
            libc::SYS_epoll_ctl,
            libc::SYS_timerfd_settime,
            libc::SYS_timerfd_gettime,
            // Each ring is restricted to disk operations when it is created.
            libc::SYS_io_uring_enter,
            libc::SYS_connect,
            libc::SYS_getsockopt,
        ]);
        self.allow_if(libc::SYS_socket, vec![arg_eq(0, libc::AF_UNIX)])?;
        // `KVM_RUN` comes first because it is by far the most frequent.
        for request in extra_ioctls.iter().copied().chain(ioctls::device_ioctls()) {
            self.allow_if(libc::SYS_ioctl, vec![ioctl_request_eq(request)])?;
        }
        Ok(())
    }

    /// Allows accepting and serving connections on Unix sockets that are already listening.
    fn allow_sockets(&mut self) -> Result<(), BackendError> {
        self.allow(&[
            libc::SYS_accept4,
            libc::SYS_recvfrom,
            libc::SYS_sendto,
            libc::SYS_shutdown,
            libc::SYS_poll,
            libc::SYS_ppoll,
        ]);
        self.allow_if(libc::SYS_setsockopt, vec![arg_eq(1, libc::SOL_SOCKET)])
    }

    /// Allows serving sockets and receiving the file descriptors attached to requests.
    fn allow_api(&mut self) -> Result<(), BackendError> {
        self.allow_sockets()?;
        self.allow(&[libc::SYS_recvmsg]);
        Ok(())
    }

    /// Allows kicking vCPUs, using the files that Landlock permits, and using received files as disk
    /// overlays and backing files.
    fn allow_driver(&mut self) -> Result<(), BackendError> {
        self.allow_one_of(libc::SYS_tgkill, 2, &[vcpu::kick_signal()])?;
        let fcntl_commands = [libc::F_DUPFD_CLOEXEC, libc::F_OFD_SETLK, libc::F_OFD_GETLK];
        self.allow_one_of(libc::SYS_fcntl, 1, &fcntl_commands)?;
        // A raw disk that gets an overlay no longer needs its ring, and unregisters the file from it.
        self.allow_one_of(libc::SYS_io_uring_register, 1, &[UNREGISTER_FILES.into()])?;
        // Used when reading a directory.
        self.allow_if(
            libc::SYS_fcntl,
            vec![arg_eq(1, libc::F_SETFD), arg_eq(2, libc::FD_CLOEXEC)],
        )?;
        self.allow(&[
            libc::SYS_openat,
            libc::SYS_mkdir,
            libc::SYS_mkdirat,
            libc::SYS_unlink,
            libc::SYS_unlinkat,
            libc::SYS_rmdir,
            libc::SYS_rename,
            libc::SYS_renameat,
            libc::SYS_renameat2,
            libc::SYS_getdents64,
            libc::SYS_fstatfs,
            libc::SYS_statx,
            libc::SYS_newfstatat,
            libc::SYS_copy_file_range,
            libc::SYS_sendfile,
        ]);
        Ok(())
    }
}

/// Matches a 32-bit argument. The upper half of the register is not compared, because the kernel ignores it.
fn arg_eq(argument: u8, value: c_int) -> Result<SeccompCondition, BackendError> {
    arg_masked_eq(argument, -1, value)
}

/// Matches an argument with all of `bits` clear.
fn arg_bits_clear(argument: u8, bits: c_int) -> Result<SeccompCondition, BackendError> {
    arg_masked_eq(argument, bits, 0)
}

/// Matches an argument with all of `bits` set.
fn arg_bits_set(argument: u8, bits: c_int) -> Result<SeccompCondition, BackendError> {
    arg_masked_eq(argument, bits, bits)
}

/// Matches a 32-bit argument that equals `value` in the bits of `mask`.
fn arg_masked_eq(argument: u8, mask: c_int, value: c_int) -> Result<SeccompCondition, BackendError> {
    let operator = SeccompCmpOp::MaskedEq(mask.cast_unsigned().into());
    SeccompCondition::new(
        argument,
        SeccompCmpArgLen::Dword,
        operator,
        value.cast_unsigned().into(),
    )
}

/// Matches a 32-bit ioctl request number.
fn ioctl_request_eq(request: c_ulong) -> Result<SeccompCondition, BackendError> {
    SeccompCondition::new(1, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, request)
}
