//! QEMU's command line. Pure.
//!
//! Sockets are named relative to QEMU's working directory: no path of the machine's can then hold a comma that QEMU would read as the next
//! option.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use api::{Mib, PublishedPort};

use super::block_nodes;
use super::hardware::Hardware;
use super::probe::RunAs;
use crate::device_name::device_name;
use crate::engines::{CLOCK_PARAMETERS, FIRST_BOOT, LaunchOrder, NetworkCard};
use crate::network::published_at;

/// The control socket.
pub const QMP_SOCKET: &str = "qmp.sock";
/// A second one, for who brings the guest to another machine meanwhile: QEMU serves one at a time at each.
pub const TRAVEL_SOCKET: &str = "travel.sock";
/// The serial console's socket.
pub const CONSOLE_SOCKET: &str = "console.sock";
/// The screen's socket.
pub const SCREEN_SOCKET: &str = "screen.sock";

/// The socket that leads to the guest's own agent, where it has one.
pub const AGENT_SOCKET: &str = "agent.sock";
/// The controller of the port that a guest's agent looks for, by the name that the ledger has it under, and the port's own.
const SERIAL: &str = "serial";
pub const AGENT: &str = "agent";

/// The graphics card, and what mouse and keyboard are plugged into, by the names that the ledger has them under.
const SCREEN: &str = "screen";
/// The channel of the guest's clipboard.
const CLIPBOARD: &str = "clipboard";
/// The ports into which disks are plugged while the guest runs: the bus itself takes none. They are one device with as many functions.
const PORTS: &str = "ports";
pub const PORTS_COUNT: u8 = 4;
/// The drive of the CD, and its turn to start the guest: after all disks.
const CD: &str = "cd";
const CD_BOOT_INDEX: u32 = 100;
const USB: &str = "usb";
/// The card of all guests that have a driver for it.
const VIRTIO_NET: &str = "virtio-net-pci";

/// How much of the guest's translated code QEMU keeps, in MiB. Its own default is up to a gigabyte; more than this boots no faster.
const TRANSLATION_CACHE_MIB: u32 = 64;
/// What QEMU needs beside the guest's memory and translated code, in MiB; measured as proportional set size with all our devices. A
/// screen takes 5 to 25 more, while somebody looks at it; the guest's limit has room for that.
const PROCESS_MIB: u32 = 48;

/// What QEMU needs of the machine's memory beside the guest's own.
pub fn memory_overhead(accelerated: bool) -> Mib {
    Mib(if accelerated {
        PROCESS_MIB
    } else {
        PROCESS_MIB + TRANSLATION_CACHE_MIB
    })
}

/// How guest code is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accelerator {
    /// By the CPU.
    Kvm,
    /// By QEMU's translator.
    Tcg,
}

impl Accelerator {
    /// The CPU model of a new guest.
    pub fn cpu(self) -> &'static str {
        match self {
            Self::Kvm => "host",
            // The x86-64-v2 level that today's distributions ask for; more of a CPU than that only makes the translator slower.
            Self::Tcg => "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt",
        }
    }

    /// Whether a guest can have this CPU model here: the machine's own needs KVM, and under KVM nobody wants the translator's.
    pub fn takes_cpu(self, model: &str) -> bool {
        let other = match self {
            Self::Kvm => Self::Tcg,
            Self::Tcg => Self::Kvm,
        };
        model != other.cpu()
    }
}

/// UEFI firmware, in the machine's flash memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flash {
    /// Its program.
    pub code: PathBuf,
    /// The guest's own variables, which it writes.
    pub variables: PathBuf,
}

/// Whether the guest draws on a screen: a system that starts by itself may know of no serial console.
fn has_screen(order: &LaunchOrder) -> bool {
    order.boot.kernel.is_none()
}

/// Whether the guest's system may bring an agent of its own: a whole one does, which has drivers for the way to it.
fn may_have_agent(order: &LaunchOrder) -> bool {
    has_screen(order) && !order.boot.needs_emulated_devices
}

/// The devices of a guest, by the names that the ledger has them under.
pub fn devices(order: &LaunchOrder) -> Vec<String> {
    let screen = has_screen(order).then_some([SCREEN, USB]);
    let serial = may_have_agent(order).then_some(SERIAL);
    // Real ones are on the chipset's own controller, not on the bus.
    let disks = if order.boot.needs_emulated_devices {
        0
    } else {
        order.disks.len()
    };
    let numbered = |kind, count| (0..count).map(move |index| device_name(kind, index));
    // A new guest gets them in this order, in which the guests of earlier versions have found them.
    numbered("net", order.networks.len())
        .chain(["rng", "balloon"].map(str::to_owned))
        .chain(numbered("disk", disks))
        .chain(order.first_boot.iter().map(|_| FIRST_BOOT.to_owned()))
        .chain(screen.into_iter().flatten().map(str::to_owned))
        .chain(serial.map(str::to_owned))
        .chain(takes_disks(order).then(|| PORTS.to_owned()))
        .collect()
}

/// Whether disks can be plugged in while the guest runs: whole systems look for them.
pub fn takes_disks(order: &LaunchOrder) -> bool {
    may_have_agent(order)
}

/// The name of one of the ports.
pub fn port(number: u8) -> String {
    format!("port-{number}")
}

/// All arguments of QEMU for one guest with this hardware, but for the files that it is handed open. As `user`, where one is given, QEMU runs once it has opened all that it needs.
pub fn arguments(
    order: &LaunchOrder,
    hardware: &Hardware,
    accelerator: Accelerator,
    user: Option<(RunAs, &str)>,
    flash: Option<&Flash>,
    has_clipboard: bool,
) -> Vec<OsString> {
    let mut line = Line {
        arguments: Vec::new(),
        hardware,
    };
    // The machine: nothing that was not asked for, and no files of the user's.
    line.flag("-nodefaults").flag("-no-user-config");
    line.pair("-name", format!("guest={}", order.name));
    line.pair("-uuid", order.id.to_string());
    let mut machine = format!("{},usb=off,vmport=off,hpet=off", hardware.machine);
    if let Some(flash) = flash {
        for (name, path, is_written) in [
            ("code", &flash.code, false),
            ("variables", &flash.variables, true),
        ] {
            let node = serde_json::json!({
                "node-name": name, "driver": "raw", "read-only": !is_written,
                "file": { "driver": "file", "filename": path.to_string_lossy() },
            });
            line.pair("-blockdev", node.to_string());
        }
        machine.push_str(",pflash0=code,pflash1=variables");
    }
    line.pair("-machine", machine);
    let accel = match accelerator {
        Accelerator::Kvm => "kvm".to_owned(),
        Accelerator::Tcg => format!("tcg,thread=multi,tb-size={TRANSLATION_CACHE_MIB}"),
    };
    line.pair("-accel", accel).pair("-cpu", hardware.cpu.as_str());
    line.pair("-smp", order.vcpus.to_string());
    line.pair("-m", format!("size={}M", order.memory.0));
    line.pair("-display", "none").pair("-rtc", "base=utc");
    // Held until the agent listens to the console. A guest that powers itself off leaves QEMU waiting, so that the agent can tell
    // a power-off from a crash even when it was not there at the time.
    line.flag("-S").pair("-action", "shutdown=pause");
    sandbox(&mut line, user);
    control(&mut line);
    if order.goes_on {
        line.pair("-incoming", "defer");
    }
    line.pair(
        "-chardev",
        format!("socket,id=console,path={CONSOLE_SOCKET},server=on,wait=off"),
    );
    line.pair("-serial", "chardev:console");
    boot(&mut line, order, accelerator);
    for (index, card) in order.networks.iter().enumerate() {
        // A port of the machine's leads to one network.
        let ports = if index == 0 { order.ports.as_slice() } else { &[] };
        let model = if order.boot.needs_emulated_devices {
            "e1000e"
        } else {
            VIRTIO_NET
        };
        network(&mut line, &device_name("net", index), model, card, ports);
    }
    line.pair("-object", "rng-builtin,id=rng");
    line.device("rng", "virtio-rng-pci,rng=rng");
    // Nothing is taken from the guest: what it does not use goes back to the machine by itself.
    line.device(
        "balloon",
        "virtio-balloon-pci,free-page-reporting=on,deflate-on-oom=on",
    );
    for ((index, one), set) in order.disks.iter().enumerate().zip(0..) {
        let name = device_name("disk", index);
        let (node, limit) = block_nodes::disk(&name, one, set);
        if let Some(group) = limit {
            line.pair("-object", group.to_string());
        }
        // JSON, where a comma in a path is only a comma.
        line.pair("-blockdev", node.to_string());
        let model = if order.boot.needs_emulated_devices {
            format!("ide-hd,bus=ide.{index}")
        } else {
            "virtio-blk-pci".to_owned()
        };
        // The disk first: blank, it starts nothing, and once a system is installed on it the CD is out of the way.
        let turn = order.boot.cd.as_ref().map(|_| format!(",bootindex={index}"));
        line.device(
            &name,
            &format!("{model},drive={name}{}", turn.unwrap_or_default()),
        );
    }
    if let Some(path) = &order.boot.cd {
        cd(&mut line, path);
    }
    if let Some(disk) = &order.first_boot {
        first_boot(&mut line, &disk.path);
    }
    if has_screen(order) {
        screen(&mut line);
    }
    if may_have_agent(order) {
        agent(&mut line);
        // QEMU does not send the memory of a guest with a clipboard. A system that cloud-init sets up has no desktop, and is to move while it runs.
        if has_clipboard && order.first_boot.is_none() {
            clipboard(&mut line);
        }
    }
    if takes_disks(order) {
        ports(&mut line);
    }
    line.arguments
}

/// The sockets at which QEMU is told what to do.
fn control(line: &mut Line) {
    for (name, path) in [("qmp", QMP_SOCKET), ("travel", TRAVEL_SOCKET)] {
        let socket = format!("socket,id={name},path={path},server=on,wait=off");
        line.pair("-chardev", socket);
        line.pair("-mon", format!("chardev={name},mode=control"));
    }
}

/// A guest that breaks out of QEMU finds no other program to start, and no way to more rights than QEMU has.
fn sandbox(line: &mut Line, user: Option<(RunAs, &str)>) {
    const ALWAYS: &str = "on,obsolete=deny,spawn=deny,resourcecontrol=deny";
    let Some((run_as, user)) = user else {
        line.pair("-sandbox", format!("{ALWAYS},elevateprivileges=deny"));
        return;
    };
    // The change of user comes after the filter, which therefore has to let it pass. Past it there is nothing left to gain: the
    // process has no capability, and the filter forbids new ones (`no_new_privs`).
    line.pair("-sandbox", ALWAYS);
    match run_as {
        RunAs::RunWith => line.pair("-run-with", format!("user={user}")),
        RunAs::Runas => line.pair("-runas", user),
    };
}

/// A kernel that QEMU loads; without one, its firmware starts from the disk.
fn boot(line: &mut Line, order: &LaunchOrder, accelerator: Accelerator) {
    let Some(kernel) = &order.boot.kernel else {
        return;
    };
    line.pair("-kernel", kernel.path.as_os_str());
    if let Some(initrd) = &kernel.initrd {
        line.pair("-initrd", initrd.as_os_str());
    }
    let clock = match accelerator {
        Accelerator::Kvm => CLOCK_PARAMETERS,
        // No kvm-clock: the counter is the guest's clock, and is to be watched.
        Accelerator::Tcg => "",
    };
    let command_line = format!("{clock} {} millpond.name={}", kernel.command_line, order.name);
    line.pair("-append", command_line.trim_start());
}

/// A network card, at its port or on a user-mode network of its own.
fn network(line: &mut Line, name: &str, model: &str, card: &NetworkCard, ports: &[PublishedPort]) {
    use std::fmt::Write as _;
    if let Some(port) = &card.port {
        line.pair(
            "-netdev",
            format!("tap,id={name},ifname={},script=no,downscript=no", port.name),
        );
        // Not every guest asks for it when it asks for its address.
        let mtu = if model == VIRTIO_NET {
            format!(",host_mtu={}", port.mtu)
        } else {
            String::new()
        };
        line.device(
            name,
            &format!("{model},netdev={name},romfile=,mac={}{mtu}", card.mac),
        );
        return;
    }
    let mut backend = format!("user,id={name}");
    for PublishedPort {
        guest, host, open, ..
    } in ports
    {
        let address = published_at(*open);
        // Writing to a String cannot fail.
        let _ = write!(backend, ",hostfwd=tcp:{address}:{host}-:{guest}");
    }
    line.pair("-netdev", backend);
    // Without an option ROM: nothing boots from the network, and the ROM is another package.
    line.device(name, &format!("{model},netdev={name},romfile=,mac={}", card.mac));
}

/// What a system is installed from, in the chipset's last drive.
fn cd(line: &mut Line, path: &Path) {
    let node = serde_json::json!({
        "driver": "raw", "node-name": CD, "read-only": true,
        "file": { "driver": "file", "filename": path.to_string_lossy(), "read-only": true },
    });
    line.pair("-blockdev", node.to_string());
    line.pair(
        "-device",
        format!("ide-cd,drive={CD},bus=ide.5,bootindex={CD_BOOT_INDEX}"),
    );
}

/// The guest reads it, and whatever has taken it over can write nothing there.
fn first_boot(line: &mut Line, path: &Path) {
    let node = serde_json::json!({
        "driver": "raw", "node-name": FIRST_BOOT, "read-only": true,
        "file": { "driver": "file", "filename": path.to_string_lossy(), "read-only": true },
    });
    line.pair("-blockdev", node.to_string());
    line.device(FIRST_BOOT, &format!("virtio-blk-pci,drive={FIRST_BOOT}"));
}

/// Several may look at it at once, and none shuts the others out. The keyboard is the PC's own; a tablet is where the viewer's pointer is, and
/// a mouse would drift away from it.
fn screen(line: &mut Line) {
    line.pair("-vnc", format!("unix:{SCREEN_SOCKET},share=force-shared"));
    line.device(SCREEN, "VGA");
    line.device(USB, &format!("qemu-xhci,id={USB}"));
    line.pair("-device", format!("usb-tablet,bus={USB}.0"));
}

/// The port by which a guest's agent is spoken to, which looks for it under this name.
fn agent(line: &mut Line) {
    line.device(SERIAL, &format!("virtio-serial-pci,id={SERIAL}"));
    line.pair(
        "-chardev",
        format!("socket,id={AGENT},path={AGENT_SOCKET},server=on,wait=off"),
    );
    let port = format!("virtserialport,bus={SERIAL}.0,chardev={AGENT},name=org.qemu.guest_agent.0");
    line.pair("-device", port);
}

fn ports(line: &mut Line) {
    let Some(slot) = line.hardware.slots.get(PORTS).copied() else {
        return;
    };
    for number in 0..PORTS_COUNT {
        let (name, chassis) = (port(number), number + 1);
        let place = format!("multifunction=on,addr={slot:#x}.{number}");
        line.pair(
            "-device",
            format!("pcie-root-port,id={name},chassis={chassis},{place}"),
        );
    }
}

/// The clipboard of a desktop in the guest, whose `spice-vdagent` speaks there, and that of the screen's viewers. What is copied leaves the guest when a
/// viewer takes it.
fn clipboard(line: &mut Line) {
    line.pair(
        "-chardev",
        format!("qemu-vdagent,id={CLIPBOARD},name=vdagent,clipboard=on,mouse=off"),
    );
    let port = format!("virtserialport,bus={SERIAL}.0,chardev={CLIPBOARD},name=com.redhat.spice.0");
    line.pair("-device", port);
}

struct Line<'a> {
    arguments: Vec<OsString>,
    hardware: &'a Hardware,
}

impl Line<'_> {
    fn flag(&mut self, flag: &str) -> &mut Self {
        self.arguments.push(flag.into());
        self
    }

    fn pair(&mut self, flag: &str, value: impl Into<OsString>) -> &mut Self {
        self.arguments.push(flag.into());
        self.arguments.push(value.into());
        self
    }

    /// A device at the place that it always has.
    fn device(&mut self, name: &str, what: &str) {
        let place = self.hardware.slots.get(name);
        let place = place.map_or(String::new(), |slot| format!(",addr={slot:#x}"));
        self.pair("-device", format!("{what}{place}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disks::Format;
    use crate::engines::CardPort;
    use crate::engines::tests::{disk, order};
    use crate::first_boot::FirstBootDisk;
    use uuid::Uuid;

    fn line(order: &LaunchOrder, accelerator: Accelerator, user: Option<(RunAs, &str)>) -> Vec<OsString> {
        let machines = ["pc-q35-7.2".to_owned()];
        let (hardware, _) = Hardware::fit(None, &machines, accelerator, &devices(order)).unwrap();
        arguments(order, &hardware, accelerator, user, None, false)
    }

    fn values(order: &LaunchOrder, accelerator: Accelerator, flag: &str) -> Vec<String> {
        after(&line(order, accelerator, None), flag)
    }

    /// What is behind a flag, each time that it is there.
    fn after(line: &[OsString], flag: &str) -> Vec<String> {
        line.windows(2)
            .filter(|pair| pair[0] == flag)
            .map(|pair| pair[1].to_string_lossy().into_owned())
            .collect()
    }

    #[test]
    fn the_guest_is_told_its_name_after_the_images_own_command_line() {
        assert_eq!(
            values(&order(), Accelerator::Tcg, "-append"),
            ["console=ttyS0 quiet millpond.name=tiny-1"]
        );
    }

    #[test]
    fn a_guest_that_has_kvm_clock_looks_at_no_other_clock_unless_its_image_says_so() {
        assert_eq!(
            values(&order(), Accelerator::Kvm, "-append"),
            ["tsc=nowatchdog console=ttyS0 quiet millpond.name=tiny-1"]
        );
    }

    #[test]
    fn without_a_kernel_the_firmware_starts_from_the_disk() {
        let mut order = order();
        order.boot.kernel = None;
        order.disks = vec![disk("/state/disk.raw")];
        for flag in ["-kernel", "-initrd", "-append"] {
            assert_eq!(values(&order, Accelerator::Tcg, flag), [""; 0], "{flag}");
        }
        let devices = values(&order, Accelerator::Tcg, "-device");
        assert!(
            devices.contains(&"virtio-blk-pci,drive=disk,addr=0x4".to_owned()),
            "{devices:?}"
        );
    }

    #[test]
    fn a_system_that_starts_by_itself_has_a_screen_on_a_socket_of_its_own_and_never_a_port() {
        let mut order = order();
        assert_eq!(values(&order, Accelerator::Tcg, "-vnc"), [""; 0]);
        order.boot.kernel = None;
        assert_eq!(
            values(&order, Accelerator::Tcg, "-vnc"),
            ["unix:screen.sock,share=force-shared"]
        );
        let devices = values(&order, Accelerator::Tcg, "-device");
        assert!(devices.contains(&"VGA,addr=0x4".to_owned()), "{devices:?}");
    }

    #[test]
    fn a_guest_starts_from_its_cd_as_long_as_its_disk_starts_nothing() {
        let mut order = order();
        order.boot.kernel = None;
        order.boot.cd = Some("/images/cd".into());
        order.disks = vec![disk("/state/disk.raw")];
        let devices = values(&order, Accelerator::Tcg, "-device");
        for device in [
            "virtio-blk-pci,drive=disk,bootindex=0,addr=0x4",
            "ide-cd,drive=cd,bus=ide.5,bootindex=100",
        ] {
            assert!(devices.iter().any(|one| one == device), "{device}: {devices:?}");
        }
        let nodes = values(&order, Accelerator::Tcg, "-blockdev");
        assert!(nodes[1].contains("\"read-only\":true"), "{nodes:?}");
    }

    #[test]
    fn a_system_without_drivers_for_virtio_has_a_disk_and_a_card_that_it_knows() {
        let mut order = order();
        order.boot.kernel = None;
        order.boot.needs_emulated_devices = true;
        order.disks = vec![disk("/state/disk.raw")];
        let devices = values(&order, Accelerator::Tcg, "-device");
        assert!(devices[0].starts_with("e1000e,netdev=net,"), "{devices:?}");
        assert!(
            devices.contains(&"ide-hd,bus=ide.0,drive=disk".to_owned()),
            "{devices:?}"
        );
    }

    #[test]
    fn a_whole_system_has_ports_for_disks_to_come_and_a_clipboard_where_qemu_has_one() {
        let mut order = order();
        order.boot.kernel = None;
        let machines = ["pc-q35-7.2".to_owned()];
        let (hardware, _) = Hardware::fit(None, &machines, Accelerator::Tcg, &devices(&order)).unwrap();
        for has_clipboard in [true, false] {
            let line = arguments(&order, &hardware, Accelerator::Tcg, None, None, has_clipboard);
            let channels = after(&line, "-chardev");
            let clipboard = channels
                .iter()
                .any(|channel| channel.starts_with("qemu-vdagent,"));
            assert_eq!(clipboard, has_clipboard);
            let devices = after(&line, "-device");
            let ports = devices
                .iter()
                .filter(|device| device.starts_with("pcie-root-port,"));
            assert_eq!(ports.count(), usize::from(PORTS_COUNT));
        }
    }

    #[test]
    fn uefi_is_in_flash_memory_and_each_guest_writes_its_own_variables() {
        let (order, machines) = (order(), ["pc-q35-7.2".to_owned()]);
        let (hardware, _) = Hardware::fit(None, &machines, Accelerator::Tcg, &devices(&order)).unwrap();
        let flash = Flash {
            code: "/firmware,x".into(),
            variables: "/state/variables".into(),
        };
        let line = arguments(&order, &hardware, Accelerator::Tcg, None, Some(&flash), true);
        assert!(after(&line, "-machine")[0].ends_with(",pflash0=code,pflash1=variables"));
        let nodes = after(&line, "-blockdev");
        let nodes: Vec<serde_json::Value> = nodes
            .iter()
            .map(|node| serde_json::from_str(node).unwrap())
            .collect();
        let told = |node: &serde_json::Value| (node["file"]["filename"].clone(), node["read-only"].clone());
        assert_eq!(told(&nodes[0]), ("/firmware,x".into(), true.into()));
        assert_eq!(told(&nodes[1]), ("/state/variables".into(), false.into()));
    }

    #[test]
    fn the_cpu_runs_the_guest_only_where_it_can() {
        assert_eq!(values(&order(), Accelerator::Kvm, "-accel"), ["kvm"]);
        assert_eq!(
            values(&order(), Accelerator::Tcg, "-accel"),
            ["tcg,thread=multi,tb-size=64"]
        );
    }

    #[test]
    fn ports_are_published_on_loopback_alone() {
        let mut order = order();
        order.ports = vec![
            PublishedPort {
                guest: 80,
                host: 8080,
                open: false,
                pool: None,
            },
            PublishedPort {
                guest: 22,
                host: 2222,
                open: false,
                pool: None,
            },
        ];
        assert_eq!(
            values(&order, Accelerator::Tcg, "-netdev"),
            ["user,id=net,hostfwd=tcp:127.0.0.1:8080-:80,hostfwd=tcp:127.0.0.1:2222-:22"]
        );
    }

    #[test]
    fn a_guest_with_an_address_is_at_its_port_and_qemu_publishes_nothing_for_it() {
        let mut order = order();
        order.ports = vec![PublishedPort {
            guest: 80,
            host: 8080,
            open: false,
            pool: None,
        }];
        order.networks[0].port = Some(CardPort {
            name: "pond77-1-3".to_owned(),
            mtu: 1420,
        });
        assert_eq!(
            values(&order, Accelerator::Tcg, "-netdev"),
            ["tap,id=net,ifname=pond77-1-3,script=no,downscript=no"]
        );
        assert!(values(&order, Accelerator::Tcg, "-device")[0].contains(",host_mtu=1420,"));
    }

    #[test]
    fn a_disks_path_may_hold_what_qemu_would_take_for_options() {
        let mut order = order();
        order.disks = vec![disk("/state/disk.qcow2")];
        order.disks[0].chain[0].format = Format::Qcow2;
        let sealed = disk("/state/a,b=\"c\"/layer.raw");
        order.disks[0].chain.extend(sealed.chain);
        let nodes = values(&order, Accelerator::Tcg, "-blockdev");
        let node: serde_json::Value = serde_json::from_str(&nodes[0]).unwrap();
        assert_eq!(node["file"]["filename"], "/dev/fdset/0");
        assert_eq!(node["backing"]["file"]["filename"], "/state/a,b=\"c\"/layer.raw");
    }

    #[test]
    fn the_disk_of_the_first_boot_comes_last_and_can_only_be_read() {
        let mut order = order();
        order.disks = vec![disk("/state/disk.raw")];
        order.first_boot = Some(FirstBootDisk {
            path: "/state/first-boot.img".into(),
            is_new: true,
        });
        let nodes = values(&order, Accelerator::Tcg, "-blockdev");
        let node: serde_json::Value = serde_json::from_str(&nodes[1]).unwrap();
        assert_eq!(
            (&node["read-only"], &node["file"]["read-only"]),
            (&true.into(), &true.into())
        );
        let devices = values(&order, Accelerator::Tcg, "-device");
        assert_eq!(
            devices.last().unwrap(),
            "virtio-blk-pci,drive=first-boot,addr=0x5"
        );
    }

    #[test]
    fn a_disk_is_limited_where_that_was_asked_for() {
        let mut order = order();
        order.disks = vec![disk("/state/disk.raw")];
        let parsed = |order: &LaunchOrder, flag| -> Vec<serde_json::Value> {
            let values = values(order, Accelerator::Tcg, flag);
            values
                .iter()
                .filter_map(|value| serde_json::from_str(value).ok())
                .collect()
        };
        assert_eq!(parsed(&order, "-blockdev")[0]["driver"], "raw");
        assert!(parsed(&order, "-object").is_empty());
        order.disks[0].limit.mib_per_second = Some(20);
        let (node, group) = (&parsed(&order, "-blockdev")[0], &parsed(&order, "-object")[0]);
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
    fn every_guest_is_sandboxed_held_and_says_who_it_is() {
        assert_eq!(
            values(&order(), Accelerator::Tcg, "-uuid"),
            [Uuid::from_u128(7).to_string()]
        );
        assert!(values(&order(), Accelerator::Tcg, "-sandbox")[0].starts_with("on,"));
        let line = line(&order(), Accelerator::Tcg, None);
        for flag in ["-S", "-nodefaults", "-no-user-config"] {
            assert!(line.iter().any(|argument| argument == flag), "{flag}");
        }
    }

    #[test]
    fn roots_rights_are_given_up_with_the_option_that_this_qemu_has() {
        for (run_as, flag, value) in [
            (RunAs::RunWith, "-run-with", "user=millpond-guest"),
            (RunAs::Runas, "-runas", "millpond-guest"),
        ] {
            let line = line(&order(), Accelerator::Tcg, Some((run_as, "millpond-guest")));
            assert_eq!(after(&line, flag), [value]);
            let sandbox = after(&line, "-sandbox");
            assert!(!sandbox[0].contains("elevateprivileges"), "{sandbox:?}");
        }
    }
    #[test]
    fn the_machine_and_the_places_of_devices_are_written_down_and_not_qemus_to_choose() {
        let order = order();
        assert_eq!(
            values(&order, Accelerator::Tcg, "-machine"),
            ["pc-q35-7.2,usb=off,vmport=off,hpet=off"]
        );
        let devices = values(&order, Accelerator::Tcg, "-device");
        assert_eq!(
            devices[0],
            "virtio-net-pci,netdev=net,romfile=,mac=52:00:00:00:00:01,addr=0x1"
        );
        for (device, place) in devices.iter().zip(1..) {
            assert!(device.ends_with(&format!(",addr={place:#x}")), "{device}");
        }
    }
}
