//! Tests the PC's hardware, and writes to none of its disks.
//!
//! The report is meant to be published, so it names drivers and models, and never an interface: that name can contain a
//! MAC address.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use api::{
    HardwareCheck, HardwareCheckKind, HardwareOutcome, HardwareReport, PhysicalDisk, PhysicalDiskState,
    WaitingProblem,
};
use bytes::Bytes;
use host_runner_base::images::{ImageStore, tiny};
use host_runner_base::storage::physical::{HealthReadings, program};
use host_runner_base::sys::interface_hangs::InterfaceHangs;
use host_runner_base::sys::magic_wake::enable_wake_on_lan;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{timeout, timeout_at};

use crate::survey::{self, Nic, Survey, read_attribute};

const LOAD_DURATION: Duration = Duration::from_secs(10);
static LOAD_CHUNK: [u8; 64 << 10] = [0; 64 << 10];
const BOOT_TIMEOUT: Duration = Duration::from_secs(180);
const STATE_DIR: &str = "/var/lib/millpond";
const SOFTDOG: &str = "Software Watchdog";
/// Several times the margin that the test gives the watchdog.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(5);
const SECURE_BOOT_VARIABLE: &str =
    "/sys/firmware/efi/efivars/SecureBoot-8be4df61-93ca-11d2-aa0d-00e098032b8c";

type Finding = (HardwareOutcome, String);

/// `load` leads to the client, over the NIC that has `address`.
pub async fn run(survey: &Survey, address: IpAddr, load: mpsc::Sender<Bytes>) -> HardwareReport {
    let check = |kind, (outcome, detail): Finding| HardwareCheck {
        kind,
        outcome,
        detail,
    };
    let from_result = |result: Result<String, String>| match result {
        Ok(detail) => (HardwareOutcome::Passed, detail),
        Err(detail) => (HardwareOutcome::Failed, detail),
    };

    // First, because the client is waiting.
    let network = load_nic(survey.nic_with(address), load).await;
    let guest = boot_guest(survey).await;
    let watchdog = spawn_blocking(expire_watchdog)
        .await
        .unwrap_or_else(|error| Err(error.to_string()));

    let mut disks = survey.disks.clone().unwrap_or_default();
    HealthReadings::default()
        .fill_in(&mut disks, Duration::ZERO)
        .await;

    let mut checks = vec![
        check(HardwareCheckKind::Guest, from_result(guest)),
        check(HardwareCheckKind::Network, network),
        check(HardwareCheckKind::Watchdog, from_result(watchdog)),
        check(HardwareCheckKind::WakeOnLan, arm_wake_on_lan().await),
    ];
    checks.extend(
        disks
            .iter()
            .map(|disk| check(HardwareCheckKind::Disk, judge_disk(disk))),
    );
    describe_pc(checks)
}

fn describe_pc(checks: Vec<HardwareCheck>) -> HardwareReport {
    let dmi = |name: &str| read_attribute(Path::new("/sys/class/dmi/id").join(name));
    let cpuinfo = read_attribute("/proc/cpuinfo");
    let cpu = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "));

    // The variable's value follows four bytes of attributes.
    let boot = match fs::read(SECURE_BOOT_VARIABLE).unwrap_or_default().get(4) {
        Some(1) => "UEFI with Secure Boot",
        _ if survey::has_booted_by_uefi() => "UEFI",
        _ => "BIOS",
    };

    HardwareReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
        model: format!("{} {}", dmi("sys_vendor"), dmi("product_name")),
        firmware: format!("{boot}, {}", dmi("bios_version")),
        cpu: cpu.map(|(_, model)| model.to_owned()).unwrap_or_default(),
        memory_mib: survey::memory(),
        checks,
    }
}

async fn load_nic(nic: Option<&Nic>, load: mpsc::Sender<Bytes>) -> Finding {
    let Some(nic) = nic else {
        return (
            HardwareOutcome::Warning,
            "not tested: the request did not come over a wired NIC".to_owned(),
        );
    };
    let attribute =
        |name: &str| read_attribute(Path::new("/sys/class/net").join(&nic.interface.name).join(name));
    let faults = || ["statistics/tx_errors", "statistics/rx_errors", "carrier_changes"].map(attribute);

    let before = faults();
    let deadline = Instant::now() + LOAD_DURATION;
    let mut bytes = 0;
    while let Ok(Ok(())) = timeout_at(deadline.into(), load.send(Bytes::from_static(&LOAD_CHUNK))).await {
        bytes += LOAD_CHUNK.len() as u64;
        if Instant::now() >= deadline {
            break;
        }
    }

    let driver = &nic.interface.driver;
    let rate = bytes * 8 / LOAD_DURATION.as_secs() / 1_000_000;
    if !InterfaceHangs::open().problems().is_empty() {
        let detail = format!("{driver} has hung under load; use another card");
        (HardwareOutcome::Failed, detail)
    } else if faults() != before {
        let detail =
            format!("{driver} has had errors or lost its link under load; try another cable or port");
        (HardwareOutcome::Failed, detail)
    } else if Instant::now() < deadline {
        (
            HardwareOutcome::Warning,
            "not tested: the client stopped receiving; check again".to_owned(),
        )
    } else {
        (
            HardwareOutcome::Passed,
            format!("{driver} sent {rate} Mbit/s through a bridge, without errors"),
        )
    }
}

async fn boot_guest(survey: &Survey) -> Result<String, String> {
    if !survey.has_kvm {
        return Err(WaitingProblem::VirtualizationOff.to_string());
    }
    let image = ImageStore::open_read_only(Path::new(STATE_DIR))
        .describe(tiny::NAME)
        .await;
    let kernel = image
        .ok()
        .and_then(|image| image.kernel)
        .ok_or("the stick lacks Tiny Linux")?;

    let mut qemu = Command::new("qemu-system-x86_64");
    qemu.args([
        "-nodefaults",
        "-no-reboot",
        "-accel",
        "kvm",
        "-cpu",
        "host",
        "-m",
        "256",
    ]);
    qemu.args([
        "-display",
        "none",
        "-serial",
        "stdio",
        "-append",
        &kernel.command_line,
    ]);
    qemu.arg("-kernel").arg(&kernel.path);
    if let Some(initrd) = &kernel.initrd {
        qemu.arg("-initrd").arg(initrd);
    }

    let started = Instant::now();
    let qemu = qemu
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let mut qemu = qemu.map_err(|error| format!("cannot start QEMU: {error}"))?;
    let mut console = qemu.stdout.take().ok_or("QEMU has no console")?;

    let login_prompt = async {
        let mut output = Vec::new();
        while !String::from_utf8_lossy(&output).contains("login:") {
            if !matches!(console.read_buf(&mut output).await, Ok(1..)) {
                return Err("the guest has crashed, or KVM has refused it; update the firmware".to_owned());
            }
        }
        Ok(format!(
            "Tiny Linux booted on KVM in {:.1} s",
            started.elapsed().as_secs_f64()
        ))
    };
    let outcome = timeout(BOOT_TIMEOUT, login_prompt).await;
    outcome.map_err(|_| format!("the guest has not booted within {} s", BOOT_TIMEOUT.as_secs()))?
}

/// Lets the watchdog that HA uses expire, in a mode in which it only logs that.
fn expire_watchdog() -> Result<String, String> {
    let expiries = || {
        program::run("dmesg", &[""; 0])
            .unwrap_or_default()
            .matches("softdog: Triggered")
            .count()
    };
    program::run("modprobe", &["softdog", "soft_noboot=1", "soft_margin=1"])
        .map_err(|error| error.to_string())?;

    let entries = fs::read_dir("/sys/class/watchdog")
        .into_iter()
        .flatten()
        .flatten();
    let watchdogs = entries.map(|entry| (read_attribute(entry.path().join("identity")), entry.file_name()));
    let (software, hardware): (Vec<_>, Vec<_>) = watchdogs.partition(|(identity, _)| identity == SOFTDOG);
    let (_, device) = software.first().ok_or("softdog has no device")?;

    // Opening arms it, and the letter V before closing disarms it. Source: Linux, `watchdog-api.rst`.
    let before = expiries();
    let device = fs::OpenOptions::new()
        .write(true)
        .open(PathBuf::from("/dev").join(device));
    let mut device = device.map_err(|error| format!("cannot open softdog: {error}"))?;
    let armed_at = Instant::now();
    while expiries() == before && armed_at.elapsed() < EXPIRY_TIMEOUT {
        std::thread::sleep(Duration::from_millis(200));
    }
    let _cannot_reboot_anyway = std::io::Write::write_all(&mut device, b"V");

    if expiries() == before {
        return Err("softdog has not expired, so HA could not fence this host if it hangs".to_owned());
    }
    let names: Vec<String> = hardware.into_iter().map(|(identity, _)| identity).collect();
    Ok(match names.as_slice() {
        [] => "softdog expired in time; there is no hardware watchdog".to_owned(),
        _ => format!("softdog expired in time; not tested: {}", names.join(", ")),
    })
}

async fn arm_wake_on_lan() -> Finding {
    if enable_wake_on_lan().await {
        let detail = "a NIC accepts the setting; the firmware must allow waking too, which shows only when the PC is off";
        return (HardwareOutcome::Passed, detail.to_owned());
    }
    let detail = "no connected NIC can wake this PC, so the pool cannot turn it on; look for the setting in the firmware";
    (HardwareOutcome::Warning, detail.to_owned())
}

fn judge_disk(disk: &PhysicalDisk) -> Finding {
    let findings: Vec<String> = disk.health.findings.iter().map(ToString::to_string).collect();
    let (outcome, verdict) = match disk.health.state {
        PhysicalDiskState::Healthy => (HardwareOutcome::Passed, "SMART reports good health".to_owned()),
        PhysicalDiskState::Warning => (HardwareOutcome::Warning, findings.join("; ")),
        PhysicalDiskState::Failing => (HardwareOutcome::Failed, findings.join("; ")),
        PhysicalDiskState::Unknown => (
            HardwareOutcome::Warning,
            "it does not report its health".to_owned(),
        ),
    };

    let model = disk.model.as_deref().unwrap_or("unnamed disk");
    (outcome, format!("{model}, {}: {verdict}", disk.size_mib))
}
