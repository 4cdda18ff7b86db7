//! Builds the QEMU command line. No I/O.
//!
//! Socket paths are relative to QEMU's working directory, so a comma in a host path cannot be parsed as an
//! option separator.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use api::Mib;

use super::arguments::CommandLine;
use super::hardware::PinnedHardware;
use super::probe::RunAs;
use super::{block_nodes, nics};
use crate::hypervisor::{CLOCK_PARAMETERS, CLOUD_INIT_DISK, LaunchConfig};
use crate::state::device_name::device_name;

/// The main QMP socket.
pub const QMP_SOCKET: &str = "qmp.sock";
/// A second QMP socket for live migration, because QEMU serves one client per socket.
pub const MIGRATION_QMP_SOCKET: &str = "travel.sock";
/// The serial console's socket.
pub const CONSOLE_SOCKET: &str = "console.sock";
/// The VNC socket.
pub const VNC_SOCKET: &str = "screen.sock";

/// Host end of the QEMU guest agent's channel.
pub const GUEST_AGENT_SOCKET: &str = "agent.sock";
/// IDs of the virtio-serial controller (persisted in the instance database) and of the guest agent's chardev.
const SERIAL_ID: &str = "serial";
pub const GUEST_AGENT_ID: &str = "agent";

/// Name of the VGA adapter. Like the USB controller's, it is persisted in the instance database.
const VGA_ID: &str = "screen";
/// ID of the clipboard chardev.
const CLIPBOARD_ID: &str = "clipboard";
/// PCIe root ports for disk hot-plug, which the root bus does not support. They are functions of a single
/// device.
const ROOT_PORTS_ID: &str = "ports";
pub const ROOT_PORT_COUNT: u8 = 4;
/// Node name and boot index of the CD-ROM, which boots after all disks.
const CD_ID: &str = "cd";
const CD_BOOT_INDEX: u32 = 100;
const USB_ID: &str = "usb";

/// Size of the TCG translation cache. QEMU's default is up to 1 GiB, but a larger cache does not speed up
/// boot.
const TRANSLATION_CACHE_MIB: u32 = 64;
/// QEMU's memory use excluding guest RAM and the translation cache, measured as PSS with all our devices. A
/// connected VNC viewer adds 5 to 25 MiB, which fits within the cgroup limit.
const BASE_OVERHEAD_MIB: u32 = 48;

/// Returns the host memory QEMU needs on top of guest RAM.
pub fn memory_overhead(accelerated: bool) -> Mib {
    Mib(if accelerated {
        BASE_OVERHEAD_MIB
    } else {
        BASE_OVERHEAD_MIB + TRANSLATION_CACHE_MIB
    })
}

/// How QEMU executes guest code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accelerator {
    /// Hardware virtualization.
    Kvm,
    /// Software emulation.
    Tcg,
}

impl Accelerator {
    /// Returns the CPU model for a new guest.
    pub fn default_cpu(self) -> &'static str {
        match self {
            Self::Kvm => "host",
            // x86-64-v2, which current distributions require. Further features only slow TCG down.
            Self::Tcg => "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt",
        }
    }

    /// Returns whether the CPU model suits this accelerator: `host` needs KVM, and the TCG model is
    /// undesirable under KVM.
    pub fn supports_cpu(self, model: &str) -> bool {
        let other = match self {
            Self::Kvm => Self::Tcg,
            Self::Tcg => Self::Kvm,
        };
        model != other.default_cpu()
    }
}

/// The pflash images of a UEFI guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PflashImages {
    /// Read-only firmware code.
    pub code: PathBuf,
    /// The guest's own writable variable store (NVRAM).
    pub variables: PathBuf,
}

/// Returns whether the guest gets a display. An OS that boots through firmware may not use the serial
/// console.
fn has_display(config: &LaunchConfig) -> bool {
    config.boot.kernel.is_none()
}

/// Returns whether the guest may run a guest agent, which takes a full OS with VirtIO drivers.
fn may_have_agent(config: &LaunchConfig) -> bool {
    has_display(config) && !config.boot.needs_emulated_devices
}

/// Returns the guest's PCI devices, by the names persisted in the instance database.
pub fn pci_devices(config: &LaunchConfig) -> Vec<String> {
    let display = has_display(config).then_some([VGA_ID, USB_ID]);
    let serial = may_have_agent(config).then_some(SERIAL_ID);
    // Emulated disks attach to the chipset's controller and need no PCI slot.
    let disks = if config.boot.needs_emulated_devices {
        0
    } else {
        config.disks.len()
    };
    let numbered = |kind, count| (0..count).map(move |index| device_name(kind, index));
    // Slots are assigned in this order, which matches the layout of earlier versions.
    numbered("net", config.nics.len())
        .chain(["rng", "balloon"].map(str::to_owned))
        .chain(numbered("disk", disks))
        .chain(config.cloud_init_disk.iter().map(|_| CLOUD_INIT_DISK.to_owned()))
        .chain(display.into_iter().flatten().map(str::to_owned))
        .chain(serial.map(str::to_owned))
        .chain(supports_hotplug(config).then(|| ROOT_PORTS_ID.to_owned()))
        .collect()
}

/// Returns whether disks can be hot-plugged, which takes a full OS that detects them.
pub fn supports_hotplug(config: &LaunchConfig) -> bool {
    may_have_agent(config)
}

/// Returns the device ID of a root port.
pub fn root_port_id(number: u8) -> String {
    format!("port-{number}")
}

/// Builds QEMU's arguments for a guest, except for `-add-fd`. If `user` is given, QEMU drops privileges to it
/// after opening its resources.
pub fn arguments(
    config: &LaunchConfig,
    hardware: &PinnedHardware,
    accelerator: Accelerator,
    user: Option<(RunAs, &str)>,
    pflash: Option<&PflashImages>,
    has_clipboard: bool,
) -> Vec<OsString> {
    let mut line = CommandLine {
        arguments: Vec::new(),
        hardware,
    };
    // No default devices and no user configuration files.
    line.flag("-nodefaults").flag("-no-user-config");
    line.option("-name", format!("guest={}", config.name));
    line.option("-uuid", config.id.to_string());
    let mut machine = format!("{},usb=off,vmport=off,hpet=off", hardware.machine);
    if let Some(pflash) = pflash {
        for (name, path, writable) in [
            ("code", &pflash.code, false),
            ("variables", &pflash.variables, true),
        ] {
            let node = serde_json::json!({
                "node-name": name, "driver": "raw", "read-only": !writable,
                "file": { "driver": "file", "filename": path.to_string_lossy() },
            });
            line.option("-blockdev", node.to_string());
        }
        machine.push_str(",pflash0=code,pflash1=variables");
    }
    line.option("-machine", machine);
    let accel = match accelerator {
        Accelerator::Kvm => "kvm".to_owned(),
        Accelerator::Tcg => format!("tcg,thread=multi,tb-size={TRANSLATION_CACHE_MIB}"),
    };
    line.option("-accel", accel).option("-cpu", hardware.cpu.as_str());
    line.option("-smp", config.vcpus.to_string());
    line.option("-m", format!("size={}M", config.memory.0));
    line.option("-display", "none").option("-rtc", "base=utc");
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
    // The balloon is never inflated; free page reporting returns unused memory to the host.
    line.device(
        "balloon",
        "virtio-balloon-pci,free-page-reporting=on,deflate-on-oom=on",
    );
    for ((index, disk), fdset) in config.disks.iter().enumerate().zip(0..) {
        let name = device_name("disk", index);
        let (node, limit) = block_nodes::disk_node(&name, disk, fdset);
        if let Some(group) = limit {
            line.option("-object", group.to_string());
        }
        // JSON syntax, so that a comma in a path needs no escaping.
        line.option("-blockdev", node.to_string());
        let model = if config.boot.needs_emulated_devices {
            format!("ide-hd,bus=ide.{index}")
        } else {
            "virtio-blk-pci".to_owned()
        };
        // Disks boot first: a blank disk falls through to the CD, and an installed OS takes precedence over
        // it.
        let bootindex = config.boot.cd.as_ref().map(|_| format!(",bootindex={index}"));
        line.device(
            &name,
            &format!("{model},drive={name}{}", bootindex.unwrap_or_default()),
        );
    }
    if let Some(path) = &config.boot.cd {
        add_cdrom(&mut line, path);
    }
    if let Some(disk) = &config.cloud_init_disk {
        add_cloud_init_disk(&mut line, &disk.path);
    }
    if has_display(config) {
        add_display(&mut line);
    }
    if may_have_agent(config) {
        add_guest_agent(&mut line);
        // A clipboard device blocks migration. Guests set up by cloud-init have no desktop and must support
        // live migration.
        if has_clipboard && config.cloud_init_disk.is_none() {
            add_clipboard(&mut line);
        }
    }
    if supports_hotplug(config) {
        add_root_ports(&mut line);
    }
    line.arguments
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
    const BASE_OPTIONS: &str = "on,obsolete=deny,spawn=deny,resourcecontrol=deny";
    let Some((run_as, user)) = user else {
        line.option("-sandbox", format!("{BASE_OPTIONS},elevateprivileges=deny"));
        return;
    };
    // QEMU changes user after installing the filter, so the filter must allow that. Afterwards there is
    // nothing to gain: the process has no capabilities, and `no_new_privs` prevents acquiring any.
    line.option("-sandbox", BASE_OPTIONS);
    match run_as {
        RunAs::RunWith => line.option("-run-with", format!("user={user}")),
        RunAs::Runas => line.option("-runas", user),
    };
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
        Accelerator::Kvm => CLOCK_PARAMETERS,
        // Without kvm-clock the TSC is the guest's clocksource, so keep its watchdog.
        Accelerator::Tcg => "",
    };
    let command_line = format!("{clock} {} millpond.name={}", kernel.command_line, config.name);
    line.option("-append", command_line.trim_start());
}

/// Adds the installation medium on the chipset's last SATA port.
fn add_cdrom(line: &mut CommandLine, path: &Path) {
    let node = serde_json::json!({
        "driver": "raw", "node-name": CD_ID, "read-only": true,
        "file": { "driver": "file", "filename": path.to_string_lossy(), "read-only": true },
    });
    line.option("-blockdev", node.to_string());
    line.option(
        "-device",
        format!("ide-cd,drive={CD_ID},bus=ide.5,bootindex={CD_BOOT_INDEX}"),
    );
}

/// Adds the cloud-init seed disk, read-only so that even a compromised guest cannot modify it.
fn add_cloud_init_disk(line: &mut CommandLine, path: &Path) {
    let node = serde_json::json!({
        "driver": "raw", "node-name": CLOUD_INIT_DISK, "read-only": true,
        "file": { "driver": "file", "filename": path.to_string_lossy(), "read-only": true },
    });
    line.option("-blockdev", node.to_string());
    line.device(
        CLOUD_INIT_DISK,
        &format!("virtio-blk-pci,drive={CLOUD_INIT_DISK}"),
    );
}

/// Adds a VNC display that is always shared, so no viewer can lock out the others. Input is the built-in
/// keyboard and a USB tablet, because a relative mouse would drift from the viewer's pointer.
fn add_display(line: &mut CommandLine) {
    line.option("-vnc", format!("unix:{VNC_SOCKET},share=force-shared"));
    line.device(VGA_ID, "VGA");
    line.device(USB_ID, &format!("qemu-xhci,id={USB_ID}"));
    line.option("-device", format!("usb-tablet,bus={USB_ID}.0"));
}

/// Adds the virtio-serial port under the name that the QEMU guest agent expects.
fn add_guest_agent(line: &mut CommandLine) {
    line.device(SERIAL_ID, &format!("virtio-serial-pci,id={SERIAL_ID}"));
    line.option(
        "-chardev",
        format!("socket,id={GUEST_AGENT_ID},path={GUEST_AGENT_SOCKET},server=on,wait=off"),
    );
    let port =
        format!("virtserialport,bus={SERIAL_ID}.0,chardev={GUEST_AGENT_ID},name=org.qemu.guest_agent.0");
    line.option("-device", port);
}

fn add_root_ports(line: &mut CommandLine) {
    let Some(slot) = line.hardware.slots.get(ROOT_PORTS_ID).copied() else {
        return;
    };
    for number in 0..ROOT_PORT_COUNT {
        let (name, chassis) = (root_port_id(number), number + 1);
        let address = format!("multifunction=on,addr={slot:#x}.{number}");
        line.option(
            "-device",
            format!("pcie-root-port,id={name},chassis={chassis},{address}"),
        );
    }
}

/// Adds clipboard sharing between the guest's `spice-vdagent` and VNC viewers. Copied data leaves the guest
/// when a viewer requests it.
fn add_clipboard(line: &mut CommandLine) {
    line.option(
        "-chardev",
        format!("qemu-vdagent,id={CLIPBOARD_ID},name=vdagent,clipboard=on,mouse=off"),
    );
    let port = format!("virtserialport,bus={SERIAL_ID}.0,chardev={CLIPBOARD_ID},name=com.redhat.spice.0");
    line.option("-device", port);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::TapDevice;
    use crate::hypervisor::cloud_init::SeedDisk;
    use crate::hypervisor::tests::{launch_config, raw_disk};
    use crate::storage::disks::LayerFormat;
    use api::PortForward;
    use uuid::Uuid;

    fn build_line(
        config: &LaunchConfig,
        accelerator: Accelerator,
        user: Option<(RunAs, &str)>,
    ) -> Vec<OsString> {
        let machine_types = ["pc-q35-7.2".to_owned()];
        let (hardware, _) =
            PinnedHardware::resolve(None, &machine_types, accelerator, &pci_devices(config)).unwrap();
        arguments(config, &hardware, accelerator, user, None, false)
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
            devices.contains(&"virtio-blk-pci,drive=disk,addr=0x4".to_owned()),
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

    #[test]
    fn cdrom_boots_after_disk() {
        let mut config = launch_config();
        config.boot.kernel = None;
        config.boot.cd = Some("/images/cd".into());
        config.disks = vec![raw_disk("/state/disk.raw")];
        let devices = values(&config, Accelerator::Tcg, "-device");
        for device in [
            "virtio-blk-pci,drive=disk,bootindex=0,addr=0x4",
            "ide-cd,drive=cd,bus=ide.5,bootindex=100",
        ] {
            assert!(
                devices.iter().any(|candidate| candidate == device),
                "{device}: {devices:?}"
            );
        }
        let nodes = values(&config, Accelerator::Tcg, "-blockdev");
        assert!(nodes[1].contains("\"read-only\":true"), "{nodes:?}");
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
    fn full_os_gets_root_ports_and_optional_clipboard() {
        let mut config = launch_config();
        config.boot.kernel = None;
        let machine_types = ["pc-q35-7.2".to_owned()];
        let (hardware, _) =
            PinnedHardware::resolve(None, &machine_types, Accelerator::Tcg, &pci_devices(&config)).unwrap();
        for has_clipboard in [true, false] {
            let line = arguments(&config, &hardware, Accelerator::Tcg, None, None, has_clipboard);
            let chardevs = option_values(&line, "-chardev");
            let clipboard = chardevs
                .iter()
                .any(|chardev| chardev.starts_with("qemu-vdagent,"));
            assert_eq!(clipboard, has_clipboard);
            let devices = option_values(&line, "-device");
            let ports = devices
                .iter()
                .filter(|device| device.starts_with("pcie-root-port,"));
            assert_eq!(ports.count(), usize::from(ROOT_PORT_COUNT));
        }
    }

    #[test]
    fn uefi_code_is_read_only_and_variables_writable() {
        let (config, machine_types) = (launch_config(), ["pc-q35-7.2".to_owned()]);
        let (hardware, _) =
            PinnedHardware::resolve(None, &machine_types, Accelerator::Tcg, &pci_devices(&config)).unwrap();
        let pflash = PflashImages {
            code: "/firmware,x".into(),
            variables: "/state/variables".into(),
        };
        let line = arguments(&config, &hardware, Accelerator::Tcg, None, Some(&pflash), true);
        assert!(option_values(&line, "-machine")[0].ends_with(",pflash0=code,pflash1=variables"));
        let nodes = option_values(&line, "-blockdev");
        let nodes: Vec<serde_json::Value> = nodes
            .iter()
            .map(|node| serde_json::from_str(node).unwrap())
            .collect();
        let path_and_mode =
            |node: &serde_json::Value| (node["file"]["filename"].clone(), node["read-only"].clone());
        assert_eq!(path_and_mode(&nodes[0]), ("/firmware,x".into(), true.into()));
        assert_eq!(
            path_and_mode(&nodes[1]),
            ("/state/variables".into(), false.into())
        );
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
        config.ports = vec![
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
        assert_eq!(
            values(&config, Accelerator::Tcg, "-netdev"),
            ["user,id=net,hostfwd=tcp:127.0.0.1:8080-:80,hostfwd=tcp:127.0.0.1:2222-:22"]
        );
    }

    #[test]
    fn tap_nic_has_no_host_forwards() {
        let mut config = launch_config();
        config.ports = vec![PortForward {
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
            ["tap,id=net,ifname=pond77-1-3,script=no,downscript=no"]
        );
        assert!(values(&config, Accelerator::Tcg, "-device")[0].contains(",host_mtu=1420,"));
    }

    #[test]
    fn disk_path_may_contain_option_syntax() {
        let mut config = launch_config();
        config.disks = vec![raw_disk("/state/disk.qcow2")];
        config.disks[0].chain[0].format = LayerFormat::Qcow2;
        let backing = raw_disk("/state/a,b=\"c\"/layer.raw");
        config.disks[0].chain.extend(backing.chain);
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
        let (node, group) = (&parsed(&config, "-blockdev")[0], &parsed(&config, "-object")[0]);
        assert_eq!(
            (&node["node-name"], &node["driver"]),
            (&"disk".into(), &"throttle".into())
        );
        assert_eq!(node["file"]["file"]["filename"], "/dev/fdset/0");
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
            (RunAs::RunWith, "-run-with", "user=millpond-guest"),
            (RunAs::Runas, "-runas", "millpond-guest"),
        ] {
            let line = build_line(
                &launch_config(),
                Accelerator::Tcg,
                Some((run_as, "millpond-guest")),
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
