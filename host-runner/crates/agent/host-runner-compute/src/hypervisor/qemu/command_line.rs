//! Builds the QEMU command line, to which each family of devices adds its part. No I/O.
//!
//! Socket paths are relative to QEMU's working directory, so a comma in a host path cannot be parsed as an
//! option separator.

use std::ffi::OsString;

use api::Mib;

use super::accelerator::{Accelerator, TRANSLATION_CACHE_MIB};
use super::arguments::CommandLine;
use super::hardware::PinnedHardware;
use super::io_mode::IoMode;
use super::machine_type::Chipset;
use super::pci_slots::PciDevice;
use super::probe::RunAs;
use super::socket_names::{CONSOLE_SOCKET, MIGRATION_QMP_SOCKET, QMP_SOCKET};
use super::{boot_order, cpu, display, drives, elastic, guest_os, host_devices, hotplug, nics, vmgenid};
use crate::hypervisor::{CLOCK_PARAMETERS, LaunchConfig};
use crate::sys::architecture::{is_arm, with_serial_port};

/// Has Linux bring hot-plugged memory online, and keep as much of it removable as it can afford.
const HOTPLUG_PARAMETERS: &str = " memhp_default_state=online memory_hotplug.online_policy=auto-movable";

/// QEMU's memory use excluding guest RAM and the translation cache, measured as PSS with all our devices. A
/// connected VNC viewer adds 5 to 25 MiB, which fits within the cgroup limit.
const BASE_OVERHEAD_MIB: u32 = 48;
/// The two flash devices of an ARM guest, which QEMU reads into memory whole.
const ARM_FLASH_MIB: u32 = 128;

/// Returns the host memory QEMU needs on top of guest RAM.
pub fn memory_overhead(accelerated: bool) -> Mib {
    let cache = if accelerated { 0 } else { TRANSLATION_CACHE_MIB };
    Mib(BASE_OVERHEAD_MIB + cache + if is_arm() { ARM_FLASH_MIB } else { 0 })
}

/// The options that depend on the host's QEMU and storage rather than on the instance.
#[derive(Debug, Clone, Default)]
pub struct HostOptions {
    /// Whether QEMU has the clipboard chardev.
    pub supports_clipboard: bool,
    /// Whether VirtIO disks get an I/O thread.
    pub has_iothread: bool,
    /// The mode of each disk's active layer.
    pub io_modes: Vec<IoMode>,
    /// The directory of the socket that serves the disks, if any is being restored.
    pub restore_socket_dir: Option<std::os::fd::RawFd>,
}

/// Returns the guest's PCI devices. Slots are assigned in this order, which matches the layout of earlier
/// versions.
pub fn pci_devices(config: &LaunchConfig) -> Vec<PciDevice> {
    nics::pci_devices(config)
        .into_iter()
        .chain(["rng", "balloon"].map(PciDevice::new))
        .chain(drives::pci_devices(config))
        .chain(display::pci_devices(config))
        .chain(hotplug::pci_device(config))
        .chain(host_devices::slot_names(config).map(PciDevice::new))
        .chain(elastic::pci_device(config))
        .collect()
}

/// Builds QEMU's arguments for a guest, except for `-add-fd`. If `user` is given, QEMU drops privileges to it
/// after opening its resources.
pub fn arguments(
    config: &LaunchConfig,
    hardware: &PinnedHardware,
    accelerator: Accelerator,
    user: Option<(RunAs, &str)>,
    host: &HostOptions,
) -> Vec<OsString> {
    let mut line = CommandLine {
        arguments: Vec::new(),
        hardware,
    };
    // No default devices and no user configuration files.
    line.flag("-nodefaults").flag("-no-user-config");
    add_identity(&mut line, config);
    let properties = match (Chipset::from_machine_type(&hardware.machine), accelerator) {
        // KVM provides only the host's own interrupt controller. A Raspberry Pi has version 2.
        (Chipset::Virt, Accelerator::Kvm) => "gic-version=host",
        (Chipset::Virt, Accelerator::Tcg) => "gic-version=3",
        (Chipset::Q35 | Chipset::I440fx, _) => "vmport=off,hpet=off",
    };
    line.option("-machine", format!("{},usb=off,{properties}", hardware.machine));
    line.option("-accel", accelerator.argument());
    cpu::add_cpus(&mut line, config, accelerator);
    elastic::add_memory(&mut line, config);
    line.option("-display", "none");
    cpu::add_clock(&mut line, config, accelerator);
    add_firmware_settings(&mut line, config);
    // Start paused until the agent has connected to the console. Keep QEMU running after a guest power-off,
    // so that an agent that was down at the time can still distinguish it from a crash.
    line.flag("-S").option("-action", "shutdown=pause");
    add_sandbox(&mut line, user);
    add_qmp_sockets(&mut line);
    if config.restores_state {
        line.option("-incoming", "defer");
    }
    line.option(
        "-chardev",
        format!("socket,id=console,path={CONSOLE_SOCKET},server=on,wait=off"),
    );
    line.option("-serial", "chardev:console");
    add_kernel(&mut line, config, accelerator);
    nics::add_nics(&mut line, config);
    line.option("-object", "rng-builtin,id=rng");
    line.device("rng", "virtio-rng-pci,rng=rng");
    elastic::add_balloon(&mut line, config);
    drives::add_drives(
        &mut line,
        config,
        host.has_iothread,
        &host.io_modes,
        host.restore_socket_dir,
    );
    display::add_devices(&mut line, config, host.supports_clipboard);
    hotplug::add_root_ports(&mut line, config);
    host_devices::add_host_devices(&mut line, config);
    vmgenid::add_device(&mut line);
    line.arguments
}

/// Adds the name and UUID, one of which is the instance ID that the agent recognizes the process by.
fn add_identity(line: &mut CommandLine, config: &LaunchConfig) {
    // QEMU has a single UUID, which the guest also reads from SMBIOS.
    let (name, uuid) = match config.requested.smbios_uuid {
        Some(uuid) => (config.id.to_string(), uuid),
        None => (format!("guest={}", config.name), config.id),
    };
    line.option("-name", name).option("-uuid", uuid.to_string());
}

fn add_firmware_settings(line: &mut CommandLine, config: &LaunchConfig) {
    if boot_order::has_explicit_order(config) {
        line.option("-boot", "strict=on");
    }
    // Windows goes to sleep when idle, and would then neither serve requests nor see the power button.
    if guest_os::is_windows(config) {
        let device = match Chipset::requested(&config.requested) {
            Chipset::Q35 => "ICH9-LPC",
            Chipset::I440fx => "PIIX4_PM",
            Chipset::Virt => return,
        };
        for state in ["s3", "s4"] {
            line.option("-global", format!("{device}.disable_{state}=1"));
        }
    }
}

/// Adds the QMP sockets.
fn add_qmp_sockets(line: &mut CommandLine) {
    for (name, path) in [("qmp", QMP_SOCKET), ("travel", MIGRATION_QMP_SOCKET)] {
        let socket = format!("socket,id={name},path={path},server=on,wait=off");
        line.option("-chardev", socket);
        line.option("-mon", format!("chardev={name},mode=control"));
    }
}

/// Adds the seccomp sandbox, so that a guest that escapes into QEMU cannot spawn programs or gain privileges.
fn add_sandbox(line: &mut CommandLine, user: Option<(RunAs, &str)>) {
    for (option, value) in sandbox_options(user) {
        line.option(option, value);
    }
}

/// Returns the options for the seccomp sandbox and for switching to `user`.
pub fn sandbox_options(user: Option<(RunAs, &str)>) -> Vec<(&'static str, String)> {
    const BASE_OPTIONS: &str = "on,obsolete=deny,spawn=deny,resourcecontrol=deny";
    let switch_user = match user {
        None => return vec![("-sandbox", format!("{BASE_OPTIONS},elevateprivileges=deny"))],
        Some((RunAs::RunWith, user)) => ("-run-with", format!("user={user}")),
        Some((RunAs::Runas, user)) => ("-runas", user.to_owned()),
    };
    // QEMU changes user after installing the filter, so the filter must allow that. Afterwards there is
    // nothing to gain: the process has no capabilities, and `no_new_privs` prevents acquiring any.
    vec![("-sandbox", BASE_OPTIONS.to_owned()), switch_user]
}

/// Adds direct kernel boot, if the image has a kernel. Otherwise the firmware boots from disk.
fn add_kernel(line: &mut CommandLine, config: &LaunchConfig, accelerator: Accelerator) {
    let Some(kernel) = &config.boot.kernel else {
        return;
    };
    line.option("-kernel", kernel.path.as_os_str());
    if let Some(initrd) = &kernel.initrd {
        line.option("-initrd", initrd.as_os_str());
    }
    let clock = match accelerator {
        Accelerator::Kvm if !is_arm() => CLOCK_PARAMETERS,
        // Without kvm-clock the TSC is the guest's clocksource, so keep its watchdog.
        Accelerator::Kvm | Accelerator::Tcg => "",
    };
    let hotplug = config.requested.hotplug.map_or("", |_| HOTPLUG_PARAMETERS);
    let command_line = format!(
        "{clock}{hotplug} {} millpond.name={}",
        with_serial_port(&kernel.command_line),
        config.name
    );
    line.option("-append", command_line.trim_start());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::TapDevice;
    use crate::hypervisor::cloud_init::SeedDisk;
    use crate::hypervisor::qemu::hardware::AvailableHardware;
    use crate::hypervisor::tests::{launch_config, layered_disk, raw_disk};
    use crate::storage::disks::LayerFormat;
    use api::{BootDevice, BootDeviceKind, CpuTopology, GuestOs, PortForward};
    use uuid::Uuid;

    /// Returns the hardware of the next start, on a host with QEMU 7.2.
    fn pin(config: &LaunchConfig, accelerator: Accelerator) -> PinnedHardware {
        let available = AvailableHardware {
            accelerator,
            machine_types: &["pc-q35-7.2", "pc-i440fx-7.2"].map(str::to_owned),
            cpu_models: &["EPYC-v3".to_owned()],
            peer_cpu_models: &[],
        };
        let previous = serde_json::from_value(config.hardware.clone()).unwrap();
        let resolved = PinnedHardware::resolve(previous, &config.requested, available, &pci_devices(config));
        resolved.unwrap().0
    }

    fn build_line(
        config: &LaunchConfig,
        accelerator: Accelerator,
        user: Option<(RunAs, &str)>,
    ) -> Vec<OsString> {
        let host = HostOptions {
            supports_clipboard: true,
            ..HostOptions::default()
        };
        arguments(config, &pin(config, accelerator), accelerator, user, &host)
    }

    /// Returns the configuration of a guest that boots from an installer CD.
    fn installer_config() -> LaunchConfig {
        let mut config = launch_config();
        config.boot.kernel = None;
        config.boot.cd = Some("/images/cd".into());
        config.cd_media = vec![config.boot.cd.clone()];
        config.disks = vec![raw_disk("/state/disk.raw")];
        config
    }

    fn values(config: &LaunchConfig, accelerator: Accelerator, flag: &str) -> Vec<String> {
        option_values(&build_line(config, accelerator, None), flag)
    }

    /// Returns the value of each occurrence of `flag`.
    fn option_values(line: &[OsString], flag: &str) -> Vec<String> {
        line.windows(2)
            .filter(|pair| pair[0] == flag)
            .map(|pair| pair[1].to_string_lossy().into_owned())
            .collect()
    }

    #[test]
    fn guest_name_follows_image_command_line() {
        assert_eq!(
            values(&launch_config(), Accelerator::Tcg, "-append"),
            ["console=ttyS0 quiet millpond.name=tiny-1"]
        );
    }

    #[test]
    fn kvm_guest_disables_tsc_watchdog_by_default() {
        assert_eq!(
            values(&launch_config(), Accelerator::Kvm, "-append"),
            ["tsc=nowatchdog console=ttyS0 quiet millpond.name=tiny-1"]
        );
    }

    #[test]
    fn image_without_kernel_boots_from_disk() {
        let mut config = launch_config();
        config.boot.kernel = None;
        config.disks = vec![raw_disk("/state/disk.raw")];
        for flag in ["-kernel", "-initrd", "-append"] {
            assert_eq!(values(&config, Accelerator::Tcg, flag), [""; 0], "{flag}");
        }
        let devices = values(&config, Accelerator::Tcg, "-device");
        assert!(
            devices.contains(&"virtio-blk-pci,drive=disk,num-queues=2,addr=0x4".to_owned()),
            "{devices:?}"
        );
    }

    #[test]
    fn firmware_guest_gets_vnc_on_unix_socket() {
        let mut config = launch_config();
        assert_eq!(values(&config, Accelerator::Tcg, "-vnc"), [""; 0]);
        config.boot.kernel = None;
        assert_eq!(
            values(&config, Accelerator::Tcg, "-vnc"),
            ["unix:screen.sock,share=force-shared"]
        );
        let devices = values(&config, Accelerator::Tcg, "-device");
        assert!(devices.contains(&"VGA,addr=0x4".to_owned()), "{devices:?}");
    }

    /// The expected devices are those of release 23fcec83, plus an ID for the CD drive, which the guest cannot
    /// see.
    #[test]
    fn installer_of_an_earlier_release_keeps_its_devices() {
        let mut config = installer_config();
        config.hardware = serde_json::json!({
            "machine": "pc-q35-7.2", "cpu": "host",
            "slots": { "net": 1, "rng": 2, "balloon": 3, "disk": 4, "screen": 5, "usb": 6, "serial": 7, "ports": 8 },
        });
        assert_eq!(
            values(&config, Accelerator::Kvm, "-device"),
            [
                "virtio-net-pci,netdev=net,romfile=,mac=52:00:00:00:00:01,addr=0x1",
                "virtio-rng-pci,rng=rng,addr=0x2",
                "virtio-balloon-pci,id=balloon,free-page-reporting=on,deflate-on-oom=on,addr=0x3",
                "virtio-blk-pci,drive=disk,bootindex=0,addr=0x4",
                "ide-cd,drive=cd,bus=ide.5,bootindex=100,id=cd",
                "VGA,addr=0x5",
                "qemu-xhci,id=usb,addr=0x6",
                "usb-tablet,bus=usb.0",
                "virtio-serial-pci,id=serial,addr=0x7",
                "virtserialport,bus=serial.0,chardev=agent,name=org.qemu.guest_agent.0",
                "virtserialport,bus=serial.0,chardev=clipboard,name=com.redhat.spice.0",
                "pcie-root-port,id=port-0,chassis=1,multifunction=on,addr=0x8.0",
                "pcie-root-port,id=port-1,chassis=2,multifunction=on,addr=0x8.1",
                "pcie-root-port,id=port-2,chassis=3,multifunction=on,addr=0x8.2",
                "pcie-root-port,id=port-3,chassis=4,multifunction=on,addr=0x8.3",
            ]
        );
        for (flag, value) in [("-cpu", "host"), ("-smp", "2"), ("-rtc", "base=utc")] {
            assert_eq!(values(&config, Accelerator::Kvm, flag), [value]);
        }
        let nodes = values(&config, Accelerator::Kvm, "-blockdev");
        assert!(nodes[1].contains("\"read-only\":true"), "{nodes:?}");
    }

    #[test]
    fn explicit_boot_order_excludes_other_devices() {
        let mut config = installer_config();
        config.requested.boot_order = vec![BootDevice {
            kind: BootDeviceKind::Cd,
            index: 0,
        }];
        let mut devices = values(&config, Accelerator::Tcg, "-device");
        devices.retain(|device| device.contains("bootindex"));
        assert_eq!(devices, ["ide-cd,drive=cd,bus=ide.5,bootindex=0,id=cd"]);
        assert_eq!(values(&config, Accelerator::Tcg, "-boot"), ["strict=on"]);
    }

    #[test]
    fn windows_gets_local_time_and_only_under_kvm_enlightenments() {
        let mut config = installer_config();
        config.requested.os = Some(GuestOs::Windows);
        let cpu = |accelerator| values(&config, accelerator, "-cpu").remove(0);
        assert!(cpu(Accelerator::Kvm).starts_with("EPYC-v3,enforce,kvm-pv-unhalt,hv-relaxed,"));
        assert_eq!(cpu(Accelerator::Tcg), Accelerator::Tcg.default_cpu());
        assert_eq!(
            values(&config, Accelerator::Tcg, "-rtc"),
            ["base=localtime,driftfix=slew"]
        );
    }

    #[test]
    fn cores_follow_from_the_topology() {
        let mut config = launch_config();
        config.vcpus = 12;
        config.requested.cpu_topology = Some(CpuTopology {
            sockets: 2,
            threads_per_core: 2,
        });
        assert_eq!(
            values(&config, Accelerator::Tcg, "-smp"),
            ["12,sockets=2,cores=3,threads=2"]
        );
    }

    #[test]
    fn guest_without_virtio_gets_emulated_disk_and_nic() {
        let mut config = launch_config();
        config.boot.kernel = None;
        config.boot.needs_emulated_devices = true;
        config.disks = vec![raw_disk("/state/disk.raw")];
        let devices = values(&config, Accelerator::Tcg, "-device");
        assert!(devices[0].starts_with("e1000e,netdev=net,"), "{devices:?}");
        assert!(
            devices.contains(&"ide-hd,bus=ide.0,drive=disk".to_owned()),
            "{devices:?}"
        );
    }

    #[test]
    fn root_ports_need_q35_and_virtio_disks() {
        let root_ports = |change: fn(&mut LaunchConfig)| {
            let mut config = installer_config();
            change(&mut config);
            let devices = values(&config, Accelerator::Tcg, "-device");
            devices
                .iter()
                .filter(|device| device.starts_with("pcie-root-port,"))
                .count()
        };
        assert_eq!(root_ports(|_| {}), 4);
        assert_eq!(
            root_ports(|config| config.requested.machine_type = Some("i440fx".into())),
            0
        );
        assert_eq!(root_ports(|config| config.requested.os = Some(GuestOs::Other)), 0);
    }

    #[test]
    fn servers_get_no_clipboard() {
        let has_clipboard = |change: fn(&mut LaunchConfig)| {
            let mut config = installer_config();
            change(&mut config);
            let chardevs = values(&config, Accelerator::Tcg, "-chardev");
            chardevs
                .iter()
                .any(|chardev| chardev.starts_with("qemu-vdagent,"))
        };
        assert!(has_clipboard(|_| {}));
        assert!(!has_clipboard(|config| config.boot.cd = None));
        assert!(!has_clipboard(|config| config.requested.tpm = true));
        assert!(!has_clipboard(
            |config| config.requested.os = Some(GuestOs::Windows)
        ));
    }

    #[test]
    fn accelerator_selects_kvm_or_tcg() {
        assert_eq!(values(&launch_config(), Accelerator::Kvm, "-accel"), ["kvm"]);
        assert_eq!(
            values(&launch_config(), Accelerator::Tcg, "-accel"),
            ["tcg,thread=multi,tb-size=64"]
        );
    }

    #[test]
    fn forwards_bind_to_loopback_by_default() {
        let mut config = launch_config();
        config.ports.tcp = vec![
            PortForward {
                guest: 80,
                host: 8080,
                open: false,
                pool: None,
            },
            PortForward {
                guest: 22,
                host: 2222,
                open: false,
                pool: None,
            },
        ];
        config.ports.udp = config.ports.tcp[..1].to_vec();
        assert_eq!(
            values(&config, Accelerator::Tcg, "-netdev"),
            [
                "user,id=user,hostfwd=tcp:127.0.0.1:8080-:80,hostfwd=tcp:127.0.0.1:2222-:22,hostfwd=udp:127.0.0.1:8080-:80"
            ]
        );
    }

    #[test]
    fn tap_nic_has_no_host_forwards() {
        let mut config = launch_config();
        config.ports.tcp = vec![PortForward {
            guest: 80,
            host: 8080,
            open: false,
            pool: None,
        }];
        config.nics[0].tap = Some(TapDevice {
            name: "pond77-1-3".to_owned(),
            mtu: 1420,
        });
        assert_eq!(
            values(&config, Accelerator::Tcg, "-netdev"),
            ["tap,id=net,ifname=pond77-1-3,script=no,downscript=no,queues=2"]
        );
        assert!(values(&config, Accelerator::Tcg, "-device")[0].contains(",host_mtu=1420,"));
    }

    #[test]
    fn disk_path_may_contain_option_syntax() {
        let mut config = launch_config();
        config.disks = vec![layered_disk(&[
            ("/state/disk.qcow2", LayerFormat::Qcow2),
            ("/state/a,b=\"c\"/layer.raw", LayerFormat::Raw),
        ])];
        let nodes = values(&config, Accelerator::Tcg, "-blockdev");
        let node: serde_json::Value = serde_json::from_str(&nodes[0]).unwrap();
        assert_eq!(node["file"]["filename"], "/dev/fdset/0");
        assert_eq!(node["backing"]["file"]["filename"], "/state/a,b=\"c\"/layer.raw");
    }

    #[test]
    fn cloud_init_disk_is_last_and_read_only() {
        let mut config = launch_config();
        config.disks = vec![raw_disk("/state/disk.raw")];
        config.cloud_init_disk = Some(SeedDisk {
            path: "/state/first-boot.img".into(),
            is_new: true,
        });
        let nodes = values(&config, Accelerator::Tcg, "-blockdev");
        let node: serde_json::Value = serde_json::from_str(&nodes[1]).unwrap();
        assert_eq!(
            (&node["read-only"], &node["file"]["read-only"]),
            (&true.into(), &true.into())
        );
        let devices = values(&config, Accelerator::Tcg, "-device");
        assert_eq!(
            devices.last().unwrap(),
            "virtio-blk-pci,drive=first-boot,addr=0x5"
        );
    }

    #[test]
    fn disk_limit_adds_throttle_group() {
        let mut config = launch_config();
        config.disks = vec![raw_disk("/state/disk.raw")];
        let parsed = |config: &LaunchConfig, flag| -> Vec<serde_json::Value> {
            let values = values(config, Accelerator::Tcg, flag);
            values
                .iter()
                .filter_map(|value| serde_json::from_str(value).ok())
                .collect()
        };
        assert_eq!(parsed(&config, "-blockdev")[0]["driver"], "raw");
        assert!(parsed(&config, "-object").is_empty());
        config.disks[0].limit.mib_per_second = Some(20);
        let (node, group) = (&parsed(&config, "-blockdev")[1], &parsed(&config, "-object")[0]);
        assert_eq!(
            (&node["node-name"], &node["driver"]),
            (&"disk".into(), &"throttle".into())
        );
        assert_eq!(node["file"], parsed(&config, "-blockdev")[0]["node-name"]);
        assert_eq!(node["throttle-group"], group["id"]);
        assert_eq!(
            group["limits"],
            serde_json::json!({ "bps-total": 20 << 20, "iops-total": 0 })
        );
    }

    #[test]
    fn guest_starts_sandboxed_paused_and_with_uuid() {
        assert_eq!(
            values(&launch_config(), Accelerator::Tcg, "-uuid"),
            [Uuid::from_u128(7).to_string()]
        );
        assert!(values(&launch_config(), Accelerator::Tcg, "-sandbox")[0].starts_with("on,"));
        let line = build_line(&launch_config(), Accelerator::Tcg, None);
        for flag in ["-S", "-nodefaults", "-no-user-config"] {
            assert!(line.iter().any(|argument| argument == flag), "{flag}");
        }
    }

    #[test]
    fn privileges_are_dropped_with_supported_option() {
        for (run_as, flag, value) in [
            (RunAs::RunWith, "-run-with", "user=2100000007:2100000007"),
            (RunAs::Runas, "-runas", "2100000007:2100000007"),
        ] {
            let line = build_line(
                &launch_config(),
                Accelerator::Tcg,
                Some((run_as, "2100000007:2100000007")),
            );
            assert_eq!(option_values(&line, flag), [value]);
            let sandbox = option_values(&line, "-sandbox");
            assert!(!sandbox[0].contains("elevateprivileges"), "{sandbox:?}");
        }
    }
    #[test]
    fn machine_type_and_pci_slots_are_pinned() {
        let config = launch_config();
        assert_eq!(
            values(&config, Accelerator::Tcg, "-machine"),
            ["pc-q35-7.2,usb=off,vmport=off,hpet=off"]
        );
        let devices = values(&config, Accelerator::Tcg, "-device");
        assert_eq!(
            devices[0],
            "virtio-net-pci,netdev=net,romfile=,mac=52:00:00:00:00:01,addr=0x1"
        );
        for (device, slot) in devices.iter().zip(1..) {
            assert!(device.ends_with(&format!(",addr={slot:#x}")), "{device}");
        }
    }
}
