#![expect(
    unsafe_code,
    reason = "forbidden system calls have no safe wrapper and are made by number"
)]
//! Tests what sandboxed threads can and cannot do. Each case re-executes the test binary, because a filter is
//! permanent and a violation kills the process.

use std::ffi::{c_int, c_long};
use std::fs::Permissions;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Mutex;
use std::thread;

use super::*;
use crate::config::{BootConfig, DiskFormat};
use crate::devices::virtio::block::tests::{guest::config_with_id, images};
use crate::devices::virtio::block::{BackingFile, Block};

const THREAD_KINDS: [ThreadKind; 5] = [
    ThreadKind::Driver,
    ThreadKind::Api,
    ThreadKind::Devices,
    ThreadKind::Vcpu,
    ThreadKind::DiskWorker,
];
/// Environment variable that selects what the child does, such as a thread kind and an action.
const ACTION_ENV: &str = "MICROVM_TEST_ACTION";
/// Environment variable with the child's scratch directory.
const DIR_ENV: &str = "MICROVM_TEST_DIR";
/// Exit code of a child that has finished. Differs from that of a failed test.
const CHILD_DONE: i32 = 42;
/// An account that owns no files. The UID and GID differ so that a mix-up is detected.
const UNPRIVILEGED: Account = Account {
    uid: 65534,
    gid: 65533,
};

/// An operation that a sandboxed thread attempts. Returns `Ok` if the kernel allowed it.
type Action = fn(&Path) -> io::Result<()>;

/// Actions forbidden to every thread.
const FORBIDDEN: [(&str, Action); 13] = [
    ("trace another process", |_| raw_syscall(libc::SYS_ptrace, [0; 6])),
    ("start a program", |_| raw_syscall(libc::SYS_execve, [0; 6])),
    ("start a process", |_| {
        raw_syscall(libc::SYS_clone, [c_long::from(libc::SIGCHLD), 0, 0, 0, 0, 0])
    }),
    ("open an Internet socket", |_| {
        let kind = [libc::AF_INET, libc::SOCK_STREAM].map(c_long::from);
        raw_syscall(libc::SYS_socket, [kind[0], kind[1], 0, 0, 0, 0])
    }),
    ("open a netlink socket", |_| {
        let kind = [libc::AF_NETLINK, libc::SOCK_RAW].map(c_long::from);
        raw_syscall(libc::SYS_socket, [kind[0], kind[1], 0, 0, 0, 0])
    }),
    ("map executable memory", |_| {
        let flags = c_long::from(libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
        let protection = c_long::from(libc::PROT_READ | libc::PROT_EXEC);
        raw_syscall(libc::SYS_mmap, [0, 4096, protection, flags, -1, 0])
    }),
    ("make memory executable", |_| {
        raw_syscall(
            libc::SYS_mprotect,
            [0, 4096, c_long::from(libc::PROT_EXEC), 0, 0, 0],
        )
    }),
    ("inject terminal input", |_| {
        let request = c_long::try_from(libc::TIOCSTI).unwrap();
        raw_syscall(libc::SYS_ioctl, [0, request, 0, 0, 0, 0])
    }),
    ("kill another process", |_| {
        raw_syscall(libc::SYS_kill, [1, c_long::from(libc::SIGTERM), 0, 0, 0, 0])
    }),
    ("create namespaces", |_| {
        raw_syscall(
            libc::SYS_unshare,
            [c_long::from(libc::CLONE_NEWUSER), 0, 0, 0, 0, 0],
        )
    }),
    ("mount", |_| raw_syscall(libc::SYS_mount, [0; 6])),
    ("create an unrestricted io_uring", |_| {
        raw_syscall(libc::SYS_io_uring_setup, [1, 0, 0, 0, 0, 0])
    }),
    ("listen on a socket", |_| {
        raw_syscall(libc::SYS_listen, [0, 1, 0, 0, 0, 0])
    }),
];

/// Actions allowed only for the listed thread kinds.
const RESTRICTED: [(&str, &[ThreadKind], Action); 7] = [
    ("open a file", &[ThreadKind::Driver], |dir| {
        std::fs::File::open(dir.join("inside/file")).map(drop)
    }),
    ("run a vCPU", &[ThreadKind::Vcpu], |_| {
        const KVM_RUN: c_long = 0xae80;
        raw_syscall(libc::SYS_ioctl, [-1, KVM_RUN, 0, 0, 0, 0])
    }),
    (
        "receive descriptors from a socket",
        &[
            ThreadKind::Api,
            ThreadKind::Devices,
            ThreadKind::Vcpu,
            ThreadKind::Driver,
        ],
        |_| raw_syscall(libc::SYS_recvmsg, [-1, 0, 0, 0, 0, 0]),
    ),
    ("lock an open file", &[ThreadKind::Driver], |_| {
        raw_syscall(libc::SYS_fcntl, [-1, c_long::from(libc::F_OFD_SETLK), 0, 0, 0, 0])
    }),
    (
        "wait for events",
        &[ThreadKind::Devices, ThreadKind::Vcpu, ThreadKind::Driver],
        |_| raw_syscall(libc::SYS_epoll_wait, [-1, 0, 1, 0, 0, 0]),
    ),
    (
        "allocate space in an open file",
        &[
            ThreadKind::DiskWorker,
            ThreadKind::Devices,
            ThreadKind::Vcpu,
            ThreadKind::Driver,
        ],
        |_| raw_syscall(libc::SYS_fallocate, [-1, 0, 0, 1, 0, 0]),
    ),
    (
        "sync an open file",
        &[
            ThreadKind::DiskWorker,
            ThreadKind::Devices,
            ThreadKind::Vcpu,
            ThreadKind::Driver,
        ],
        |_| raw_syscall(libc::SYS_fdatasync, [-1, 0, 0, 0, 0, 0]),
    ),
];

/// Performs the basic operations that every thread needs.
fn basic_operations(_: &Path) -> io::Result<()> {
    let mut grown = vec![1_u8; 1 << 20];
    grown.resize(4 << 20, 2);
    drop(grown);
    // Exceeds the allocator's trim threshold, so that it releases memory. That must not require opening a
    // file.
    let many: Vec<Vec<u8>> = (0..100).map(|_| vec![3; 100 << 10]).collect();
    drop(many);
    let now = std::time::Instant::now();
    eprintln!("log message after {:?}", now.elapsed());
    thread::yield_now();
    let random: std::collections::HashMap<u8, u8> = [(1, 1)].into();
    random
        .get(&1)
        .map(drop)
        .ok_or_else(|| io::Error::other("the hash map is missing its entry"))
}

/// Makes the calls that glibc 2.42 and later make when creating or reusing a thread stack, on an empty range.
/// Kernels before 6.13 reject them, which glibc tolerates.
fn install_stack_guard(_: &Path) -> io::Result<()> {
    const MADV_GUARD_INSTALL: c_long = 102;
    const MADV_GUARD_REMOVE: c_long = 103;
    for advice in [MADV_GUARD_INSTALL, MADV_GUARD_REMOVE] {
        match raw_syscall(libc::SYS_madvise, [0, 0, advice, 0, 0, 0]) {
            Err(err) if err.kind() != io::ErrorKind::InvalidInput => return Err(err),
            _ => {}
        }
    }
    Ok(())
}

fn raw_syscall(number: c_long, arguments: [c_long; 6]) -> io::Result<()> {
    let [first, second, third, fourth, fifth, sixth] = arguments;
    // SAFETY: the calls made here receive null pointers, invalid descriptors or a new unused mapping, so the
    // kernel touches no memory of this process.
    match unsafe { libc::syscall(number, first, second, third, fourth, fifth, sixth) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

fn vm_config(dir: &Path) -> VmConfig {
    let boot = BootConfig {
        kernel: "/kernel".into(),
        initrd: None,
        command_line: String::new(),
    };
    VmConfig {
        snapshot_directory: Some(dir.join("inside")),
        ..VmConfig::new("confined".into(), 1, 64, boot)
    }
}

/// Applies the allocator setting of [`init`] in child processes before the test harness starts threads, as in
/// production.
#[used]
#[unsafe(link_section = ".init_array")]
static INIT_CHILD: extern "C" fn() = init_child;

extern "C" fn init_child() {
    if std::env::var_os(ACTION_ENV).is_some() {
        process::use_single_arena();
    }
}

/// Re-executes the test binary to run one of the ignored helper tests.
fn run_child(test: &str, action: &str, dir: &Path) -> Output {
    Command::new(std::env::current_exe().unwrap())
        .arg(format!("sandbox::tests::{test}"))
        .args(["--exact", "--ignored", "--nocapture", "--test-threads=1"])
        .env(ACTION_ENV, action)
        .env(DIR_ENV, dir)
        .output()
        .unwrap()
}

/// Attempts an action in a child process, on a thread of the given kind.
fn attempt(kind: ThreadKind, action: &str, dir: &Path) -> Output {
    run_child("child_action", &format!("{kind}/{action}"), dir)
}

/// Child side of [`attempt`].
#[test]
#[ignore = "helper that other tests run in a child process"]
fn child_action() {
    let request = std::env::var(ACTION_ENV).unwrap();
    let (kind, name) = request.split_once('/').unwrap();
    let kind = THREAD_KINDS
        .into_iter()
        .find(|known| known.to_string() == kind)
        .unwrap();
    let restricted = RESTRICTED.iter().map(|(name, _, action)| (*name, *action));
    let action = (FORBIDDEN.into_iter().chain(restricted))
        .chain([
            ("basic operations", basic_operations as Action),
            ("install a stack guard", install_stack_guard),
            ("outside", open_outside_file),
            ("snapshot", write_snapshot),
        ])
        .find(|(known, _)| *known == name)
        .unwrap()
        .1;
    let dir = PathBuf::from(std::env::var_os(DIR_ENV).unwrap());
    let config = vm_config(&dir);
    // Privileges and filters apply only to this thread and the threads that it spawns.
    let worker = thread::spawn(move || {
        confine_process(&config, &SandboxOptions::default()).unwrap();
        // As in production, disk workers and connection threads are spawned by a thread that already has a
        // filter.
        let parent_kind = match kind {
            ThreadKind::DiskWorker => ThreadKind::Devices,
            kind => kind,
        };
        confine_thread(parent_kind).unwrap();
        let run_action = move || {
            if kind == ThreadKind::DiskWorker {
                confine_disk_worker();
            }
            match action(&dir) {
                Ok(()) => println!("allowed"),
                Err(err) => println!("denied: {err}"),
            }
        };
        thread::spawn(run_action).join().unwrap();
        std::process::exit(CHILD_DONE);
    });
    worker.join().unwrap();
}

/// Prints the remaining privileges, one per line, as seen by a thread spawned after the process was
/// sandboxed.
#[test]
#[ignore = "helper that other tests run in a child process"]
fn child_privileges() {
    let dir = PathBuf::from(std::env::var_os(DIR_ENV).unwrap());
    let config = vm_config(&dir);
    let options = SandboxOptions {
        seccomp: SeccompMode::Kill,
        account: (std::env::var(ACTION_ENV).unwrap() == "switch user").then_some(UNPRIVILEGED),
    };
    let print_privileges = || {
        let capabilities = rustix::thread::capabilities(None).unwrap();
        println!(
            "effective {:?}, permitted {:?}",
            capabilities.effective.bits(),
            capabilities.permitted.bits()
        );
        println!("no_new_privs {}", rustix::thread::no_new_privs().unwrap());
        println!("dumpable {:?}", rustix::process::dumpable_behavior().unwrap());
        let (uid, gid) = (rustix::process::getuid(), rustix::process::getgid());
        println!("user {} group {}", uid.as_raw(), gid.as_raw());
        let max = rustix::process::getrlimit(rustix::process::Resource::Core).maximum;
        println!("core {max:?}");
    };
    let confined = thread::spawn(move || {
        confine_process(&config, &options).map(|()| thread::spawn(print_privileges).join().unwrap())
    });
    match confined.join().unwrap() {
        Ok(()) => std::process::exit(CHILD_DONE),
        Err(err) => println!("not confined: {err}"),
    }
}

/// Adds overlays to a disk that was opened before sandboxing and reopens its backing chain, as the state
/// driver does.
#[test]
#[ignore = "helper that other tests run in a child process"]
fn child_overlay() {
    const BYTES: u64 = 1 << 20;
    let dir = PathBuf::from(std::env::var_os(DIR_ENV).unwrap());
    let mut disk = config_with_id("root");
    disk.path = dir.join("0");
    disk.direct = std::env::var(ACTION_ENV).unwrap() == "direct";
    let flags = if disk.direct { libc::O_DIRECT } else { 0 };
    std::fs::File::create(&disk.path).unwrap().set_len(BYTES).unwrap();
    let disk = match Block::open(&disk, 1, confine_disk_worker) {
        Ok(opened) => Mutex::new(opened),
        Err(err) if disk.direct => {
            println!("skipped: {err}");
            std::process::exit(CHILD_DONE);
        }
        Err(err) => panic!("{err}"),
    };
    let overlays: Vec<_> = [("1", "0", "raw"), ("2", "1", "qcow2")]
        .into_iter()
        .map(|(name, backing, format)| {
            let path = dir.join(name);
            images::create_overlay(&path, BYTES, backing, format);
            let mut options = std::fs::File::options();
            options
                .read(true)
                .write(true)
                .custom_flags(flags)
                .open(path)
                .unwrap()
        })
        .collect();
    let backing = [("1", DiskFormat::Qcow2), ("0", DiskFormat::Raw)].map(|(name, format)| {
        let mut options = std::fs::File::options();
        let file = options
            .read(true)
            .custom_flags(flags)
            .open(dir.join(name))
            .unwrap();
        BackingFile { file, format }
    });
    let config = VmConfig {
        snapshot_directory: None,
        ..vm_config(&dir)
    };
    let driver = thread::spawn(move || {
        confine_process(&config, &SandboxOptions::default()).unwrap();
        confine_thread(ThreadKind::Driver).unwrap();
        for file in &overlays {
            Block::add_overlay(&disk, file, [&disk]).unwrap();
        }
        Block::reopen_backing_chain(&disk, &backing).unwrap();
        println!("allowed");
        std::process::exit(CHILD_DONE);
    });
    driver.join().unwrap();
}

/// Prints whether an inherited descriptor is open before and after [`init`].
#[test]
#[ignore = "helper that other tests run in a child process"]
fn child_inherited_fd() {
    let number = std::env::var(ACTION_ENV).unwrap().parse().unwrap();
    // SAFETY: the descriptor is used only to check whether it is open.
    let descriptor = unsafe { BorrowedFd::borrow_raw(number) };
    println!("before {}", rustix::io::fcntl_getfd(descriptor).is_ok());
    init().unwrap();
    println!("after {}", rustix::io::fcntl_getfd(descriptor).is_ok());
    std::process::exit(CHILD_DONE);
}

fn open_outside_file(dir: &Path) -> io::Result<()> {
    std::fs::File::open(dir.join("outside")).map(drop)
}

fn write_snapshot(dir: &Path) -> io::Result<()> {
    use std::io::Write as _;
    let inside = dir.join("inside/new");
    std::fs::create_dir(&inside)?;
    let mut file = std::fs::File::create_new(inside.join("state"))?;
    file.write_all(b"state")?;
    file.sync_all()?;
    std::fs::File::open(&inside)?.sync_all()?;
    std::fs::File::open(dir.join("inside"))?.sync_all()?;
    std::fs::read(inside.join("state"))?;
    std::fs::remove_dir_all(&inside)
}

fn scratch_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    // Another user must be able to enter it.
    std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    std::fs::create_dir(dir.path().join("inside")).unwrap();
    std::fs::write(dir.path().join("inside/file"), "in reach").unwrap();
    std::fs::write(dir.path().join("outside"), "out of reach").unwrap();
    dir
}

#[track_caller]
fn assert_killed(output: &Output, context: &str) {
    assert_eq!(
        output.status.signal(),
        Some(libc::SIGSYS),
        "{context}: {output:?}"
    );
}

#[track_caller]
fn assert_survived(output: &Output, context: &str) -> String {
    assert_eq!(output.status.code(), Some(CHILD_DONE), "{context}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn forbidden_syscall_kills_process_from_any_thread() {
    let dir = scratch_dir();
    for kind in THREAD_KINDS {
        for (name, _) in FORBIDDEN {
            assert_killed(&attempt(kind, name, dir.path()), &format!("{kind}: {name}"));
        }
    }
}

#[test]
fn syscall_of_another_thread_kind_kills_process() {
    let dir = scratch_dir();
    for kind in THREAD_KINDS {
        for (name, allowed_kinds, _) in RESTRICTED {
            let output = attempt(kind, name, dir.path());
            let context = format!("{kind}: {name}");
            if allowed_kinds.contains(&kind) {
                assert_survived(&output, &context);
            } else {
                assert_killed(&output, &context);
            }
        }
    }
}

#[test]
fn every_thread_can_allocate_log_and_spawn() {
    let dir = scratch_dir();
    for kind in THREAD_KINDS {
        let stdout = assert_survived(&attempt(kind, "basic operations", dir.path()), &kind.to_string());
        assert!(stdout.contains("allowed"), "{kind}: {stdout}");
    }
}

#[test]
fn every_thread_can_install_stack_guard() {
    let dir = scratch_dir();
    for kind in THREAD_KINDS {
        let name = "install a stack guard";
        assert_survived(&attempt(kind, name, dir.path()), &kind.to_string());
    }
}

#[test]
fn driver_can_access_only_snapshot_files() {
    let dir = scratch_dir();
    let stdout = assert_survived(&attempt(ThreadKind::Driver, "snapshot", dir.path()), "snapshot");
    assert!(stdout.contains("allowed"), "{stdout}");
    let output = attempt(ThreadKind::Driver, "outside", dir.path());
    let stdout = assert_survived(&output, "outside");
    if String::from_utf8_lossy(&output.stderr).contains("no Landlock") {
        // Without Landlock the open succeeds. The lab's kernel has it, and covers the other branch.
        assert!(stdout.contains("allowed"), "{stdout}");
    } else {
        assert!(stdout.contains("denied: Permission denied"), "{stdout}");
    }
}

#[test]
fn driver_can_add_disk_overlay_and_reopen_backing_chain() {
    for kind in ["cached", "direct"] {
        // `O_DIRECT` support depends on the file system.
        let dir = tempfile::tempdir_in(std::env::current_dir().unwrap()).unwrap();
        let stdout = assert_survived(&run_child("child_overlay", kind, dir.path()), kind);
        match stdout.split_once("skipped: ") {
            Some((_, reason)) => prerequisites::skip(format_args!(
                "the file system does not support direct I/O: {reason}"
            )),
            None => assert!(stdout.contains("allowed"), "{stdout}"),
        }
    }
}

#[test]
fn process_has_no_capabilities_and_cannot_gain_any() {
    let dir = scratch_dir();
    let stdout = assert_survived(
        &run_child("child_privileges", "stay", dir.path()),
        "child_privileges",
    );
    for expected in [
        "effective 0, permitted 0",
        "no_new_privs true",
        "dumpable NotDumpable",
        "core Some(0)",
    ] {
        assert!(stdout.contains(expected), "{expected}: {stdout}");
    }
}

#[test]
fn only_root_can_switch_user() {
    let dir = scratch_dir();
    let output = run_child("child_privileges", "switch user", dir.path());
    if rustix::process::geteuid().is_root() {
        let stdout = assert_survived(&output, "child_privileges");
        assert!(stdout.contains("user 65534 group 65533"), "{stdout}");
        assert!(stdout.contains("effective 0, permitted 0"), "{stdout}");
    } else {
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(
            stdout.contains("not confined: cannot switch to user 65534"),
            "{stdout}"
        );
    }
}

#[test]
fn inherited_descriptors_are_closed() {
    let dir = scratch_dir();
    let file = std::fs::File::open(dir.path()).unwrap();
    // Without `CLOEXEC`, so the child inherits it.
    let inherited = rustix::io::dup(&file).unwrap();
    let stdout = assert_survived(
        &run_child(
            "child_inherited_fd",
            &inherited.as_raw_fd().to_string(),
            dir.path(),
        ),
        "child_inherited_fd",
    );
    assert!(
        stdout.contains("before true") && stdout.contains("after false"),
        "{stdout}"
    );
}

#[test]
fn confining_thread_before_process_fails() {
    // This process is not sandboxed, so `confine_process` has not compiled the filters.
    assert!(FILTERS.get().is_none());
    let error = confine_thread(ThreadKind::Vcpu).unwrap_err();
    assert!(error.to_string().contains("have not been compiled"), "{error}");
}

#[test]
fn seccomp_off_allows_everything() {
    let filters = SeccompFilters::compile(SeccompMode::Off).unwrap();
    let worker = thread::spawn(move || {
        for kind in THREAD_KINDS {
            filters.apply(kind).unwrap();
        }
        let domain: c_int = libc::AF_INET;
        raw_syscall(
            libc::SYS_socket,
            [domain.into(), libc::SOCK_STREAM.into(), 0, 0, 0, 0],
        )
    });
    worker.join().unwrap().unwrap();
}
