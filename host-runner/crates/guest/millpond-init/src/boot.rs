//! Brings up the guest's kernel: its file systems, drivers, network and power button.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::mount::MountFlags;
use rustix::process::{Resource, Rlimit};

use crate::context::Context as _;

const DHCP_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel reports a part of its free pages every two seconds.
const PAGE_REPORTING_TIME: Duration = Duration::from_secs(15);
const OPEN_FILES_MAX: u64 = 1 << 20;

/// Mounts a file system on a directory, which is created if necessary.
pub fn mount(
    source: impl AsRef<Path>,
    target: impl AsRef<Path>,
    kind: &str,
    options: &str,
) -> io::Result<()> {
    let (source, target) = (source.as_ref(), target.as_ref());
    let flags = if options == "ro" {
        MountFlags::RDONLY
    } else {
        MountFlags::NOATIME
    };
    fs::create_dir_all(target)?;
    rustix::mount::mount(source, target, kind, flags, CString::new(options)?.as_c_str())
        .cannot(format_args!("mount {}", source.display()))
}

/// Returns the entries of a directory whose names start with `prefix`, sorted.
pub fn list(directory: impl AsRef<Path>, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let matching = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut paths: Vec<_> = matching.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Provides what programs expect from Docker.
pub fn mount_kernel_file_systems() -> io::Result<()> {
    for (kind, target, options) in [
        ("proc", "/proc", ""),
        ("sysfs", "/sys", ""),
        ("devtmpfs", "/dev", ""),
        ("devpts", "/dev/pts", "gid=5,mode=620"),
        ("tmpfs", "/dev/shm", ""),
        ("mqueue", "/dev/mqueue", ""),
        ("cgroup2", "/sys/fs/cgroup", ""),
    ] {
        mount(kind, target, kind, options)?;
    }
    for (name, descriptor) in [("fd", ""), ("stdin", "/0"), ("stdout", "/1"), ("stderr", "/2")] {
        std::os::unix::fs::symlink(format!("/proc/self/fd{descriptor}"), format!("/dev/{name}"))?;
    }
    fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;
    fs::write("/proc/sys/net/ipv4/ping_group_range", "0 2147483647")?;
    fs::write("/proc/sys/vm/max_map_count", "1048576")?;
    for resource in [Resource::Nproc, Resource::Memlock] {
        rustix::process::setrlimit(
            resource,
            Rlimit {
                current: None,
                maximum: None,
            },
        )?;
    }
    // Some programs allocate memory for each descriptor up to the soft limit.
    let limit = Rlimit {
        current: Some(OPEN_FILES_MAX / 16),
        maximum: Some(OPEN_FILES_MAX),
    };
    Ok(rustix::process::setrlimit(Resource::Nofile, limit)?)
}

pub fn is_microvm() -> bool {
    list("/sys/bus/pci/devices", "").is_empty()
}

/// Loads the modules for this hypervisor, and frees the memory of all.
pub fn load_drivers() -> io::Result<()> {
    let unused = if is_microvm() {
        ["virtio_pci", "virtio_console"]
    } else {
        ["virtio_mmio", "vsock"]
    };
    for name in fs::read_to_string("/etc/modules")?.lines() {
        let path = Path::new("/lib/modules").join(name);
        if !unused.iter().any(|part| name.contains(part)) {
            rustix::system::finit_module(File::open(&path)?, c"", 0).cannot(format_args!("load {name}"))?;
        }
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Has the kernel report free blocks of 32 KiB to the host for a while.
///
/// By default it reports blocks of 2 MiB, and only while 64 MiB are free. That keeps a busy guest in huge pages, but misses
/// what unpacking the kernel and the initramfs has left behind.
pub fn return_boot_memory() -> io::Result<()> {
    const ORDER: &str = "/sys/module/page_reporting/parameters/page_reporting_order";
    let default = fs::read(ORDER)?;
    fs::write(ORDER, "3")?;
    thread::sleep(PAGE_REPORTING_TIME);
    fs::write(ORDER, default)
}

pub fn start_network(hostname: &str) -> io::Result<()> {
    rustix::system::sethostname(hostname.as_bytes())?;
    fs::write("/etc/hostname", format!("{hostname}\n"))?;
    fs::write("/etc/hosts", "")?;
    fs::write("/etc/resolv.conf", "")?;
    // A container that runs out of memory must not cost the guest its DHCP client.
    fs::write("/proc/self/oom_score_adj", "-1000")?;
    Command::new("/etc/network")
        .stdin(Stdio::null())
        .spawn()
        .map(drop)
        .cannot("start the network")
}

/// Waits for DHCP, because many programs give up if they cannot resolve a name at their start.
pub fn wait_for_address(hostname: &str) -> io::Result<()> {
    let started = Instant::now();
    while Path::new("/sys/class/net/eth0").exists()
        && fs::metadata("/etc/resolv.conf").is_ok_and(|file| file.len() == 0)
        && started.elapsed() < DHCP_TIMEOUT
    {
        thread::sleep(Duration::from_millis(10));
    }
    // Some programs listen on the address of their host name. Connecting a UDP socket only looks up the route.
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    let own = socket.connect("192.0.2.1:9").and_then(|()| socket.local_addr());
    let address = own.map_or([127, 0, 1, 1].into(), |own| own.ip());
    fs::write(
        "/etc/hosts",
        format!("127.0.0.1 localhost\n::1 localhost\n{address} {hostname}\n"),
    )
}

/// Calls `action` at the first press.
pub fn on_power_button(action: impl Fn() + Copy + Send + 'static) -> io::Result<()> {
    for device in list("/sys/class/input", "event") {
        if matches!(
            fs::read_to_string(device.join("device/name"))?.trim(),
            "Power Button" | "gpio-keys"
        ) {
            let mut events =
                File::open(Path::new("/dev/input").join(device.file_name().unwrap_or_default()))?;
            thread::spawn(move || events.read(&mut [0; 256]).map(|_| action()));
        }
    }
    Ok(())
}

/// Starts hot-plugged vCPUs, for as long as the guest can get more.
pub fn bring_vcpus_online() {
    const DIR: &str = "/sys/devices/system/cpu";
    let first_offline = || {
        fs::read_to_string(format!("{DIR}/offline"))
            .ok()?
            .split(['-', ',', '\n'])
            .next()?
            .parse::<u32>()
            .ok()
    };
    while let Some(number) = first_offline() {
        if fs::write(format!("{DIR}/cpu{number}/online"), "1").is_err() {
            std::thread::sleep(std::time::Duration::from_secs(2));
        }
    }
}
