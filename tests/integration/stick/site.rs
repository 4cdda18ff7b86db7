//! A LAN with a DHCP server, a desktop, and emulated PCs that have the USB stick plugged in.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::{KeyKind, Process, SshKey, cache_dir, run, wait_until, workspace_binary};

use crate::cli_guides::lan::Desktop;
use crate::systemd_host::CPU;

/// The PCs share the cores of one computer.
pub const TIMEOUT: Duration = Duration::from_secs(40 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const DISK_BYTES: u64 = 10 << 30;
const OVMF: &str = "/usr/share/OVMF";

/// Returns the image that `STICK` names, or else builds one from the tests' programs.
pub fn stick_image() -> PathBuf {
    if let Some(image) = std::env::var_os("STICK").filter(|image| !image.is_empty()) {
        return image.into();
    }

    let dir = cache_dir("stick").expect("directory is created");
    let lock = File::create(dir.join("lock")).expect("lock file is created");
    lock.lock().expect("the directory is locked");

    // The system takes minutes, and depends only on the agent and on its own scripts.
    let build = r#"built=$1 image=$2/host-runner/crates/agent/millpond-stick/image
        if [ ! -e tree.done ] || [ -n "$(find "$built/host-runner" "$built/millpond-web" "$image" -newer tree.done)" ]; then
            rm -rf tree.done programs && mkdir programs
            for name in host-runner microvm millpond-init millpond-web; do strip -o "programs/$name" "$built/$name"; done
            "$built/make-packages" --agent programs --out programs
            "$image/build-system.sh" programs/*.deb tree
            touch tree.done
        fi
        npm --prefix "$2/ui" run --silent build:stick -- --logLevel warn
        "$image/build-stick.sh" tree "$built/millpond-stick" "$2/target/stick/index.html" new.iso
        mv new.iso stick.iso"#;
    let program = workspace_binary("millpond-stick").expect("the stick's program is built");
    let mut command = Command::new("sh");
    command.args(["-ec", build, "sh"]).arg(program.with_file_name(""));
    run(command
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .current_dir(&dir))
    .expect("the stick is built");
    dir.join("stick.iso")
}

pub struct Site {
    // Drop order matters: the server runs in the desktop's network namespace.
    _dhcp_server: Process,
    pub desktop: Desktop,
}

impl Site {
    pub fn new() -> Self {
        let desktop = Desktop::new();
        desktop.0.act_as_switch([]).expect("switch is created");

        let ssh_dir = desktop.home().join(".ssh");
        SshKey::generate(&ssh_dir.join("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
        let config = "StrictHostKeyChecking accept-new\nConnectTimeout 60\nKexAlgorithms curve25519-sha256\n";
        fs::write(ssh_dir.join("config"), config).expect("SSH configuration is written");

        let mut dnsmasq = desktop.0.command("dnsmasq");
        dnsmasq.args([
            "--no-daemon",
            "--conf-file=/dev/null",
            "--port=0",
            "--leasefile-ro",
            "--interface=switch",
        ]);
        dnsmasq.arg("--dhcp-range=198.19.7.100,198.19.7.199");
        let server = Process::start("dnsmasq", &mut dnsmasq, &desktop.home().join("dnsmasq.log"));

        Self {
            _dhcp_server: server.expect("the DHCP server starts"),
            desktop,
        }
    }

    /// Returns a PC that is off, with blank disks whose serial numbers are `DISK0` and so on.
    pub fn add_pc(&self, number: u8, firmware: Firmware, disk_count: usize) -> Pc {
        self.shell(&format!(
            "/sbin/ip tuntap add tap{number} mode tap && /sbin/ip link set tap{number} up master switch"
        ));

        let dir = tempfile::tempdir().expect("directory is created");
        let disks: Vec<PathBuf> = (0..disk_count)
            .map(|index| dir.path().join(format!("DISK{index}")))
            .collect();
        for disk in &disks {
            File::create(disk)
                .and_then(|file| file.set_len(DISK_BYTES))
                .expect("disk is created");
        }
        fs::copy(format!("{OVMF}/OVMF_VARS_4M.ms.fd"), dir.path().join("variables"))
            .expect("variables are copied");

        Pc {
            emulator: None,
            number,
            firmware,
            disks,
            has_virtualization: false,
            dir,
        }
    }

    /// Runs a shell command on the desktop.
    pub fn try_shell(&self, line: &str) -> Result<String, support::TestError> {
        run(self
            .desktop
            .command()
            .args(["timeout", &TIMEOUT.as_secs().to_string(), "sh", "-ec", line]))
    }

    pub fn shell(&self, line: &str) -> String {
        self.try_shell(line)
            .unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Repeats a shell command until it succeeds.
    pub fn wait_for(&self, line: &str) -> String {
        let output = wait_until(line, TIMEOUT, || {
            std::thread::sleep(POLL_INTERVAL);
            self.try_shell(line).ok()
        });
        output.unwrap_or_else(|error| panic!("{error}"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firmware {
    Bios,
    /// UEFI with Microsoft's keys.
    SecureBoot,
}

pub struct Pc {
    // Drop order matters: it uses the directory.
    emulator: Option<Process>,
    number: u8,
    firmware: Firmware,
    /// The ones that are connected at the next start.
    pub disks: Vec<PathBuf>,
    pub has_virtualization: bool,
    dir: tempfile::TempDir,
}

/// What the code on a PC's screen says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Screen {
    pub address: String,
    /// With hyphens.
    pub words: String,
}

impl Pc {
    /// The firmware tries the stick first, if there is one.
    pub fn power_on(&mut self, site: &Site, stick: Option<&Path>) {
        let (number, dir) = (self.number, self.dir.path().display());
        let svm = if self.has_virtualization { "" } else { ",-svm,-npt" };

        let mut line = format!(
            "-accel tcg -M q35,smm=on -cpu {CPU}{svm} -m 2560 -nodefaults -display none -vga std -device virtio-rng-pci \
             -monitor unix:{dir}/monitor,server,nowait -netdev tap,id=lan,ifname=tap{number},script=no,downscript=no \
             -device e1000e,netdev=lan,mac=52:54:00:00:07:0{number},romfile="
        );
        let mut add = |options: String| line.extend([" ", &options]);
        if self.firmware == Firmware::SecureBoot {
            add(format!(
                "-global driver=cfi.pflash01,property=secure,value=on \
                 -drive if=pflash,format=raw,readonly=on,file={OVMF}/OVMF_CODE_4M.secboot.fd \
                 -drive if=pflash,format=raw,file={dir}/variables"
            ));
        }
        if let Some(stick) = stick {
            add(format!(
                "-device qemu-xhci -drive if=none,id=stick,format=raw,snapshot=on,file={} \
                 -device usb-storage,drive=stick,serial=STICK,bootindex=0",
                stick.display()
            ));
        }
        for (port, disk) in self.disks.iter().enumerate() {
            let serial = disk.file_name().expect("disk has a name").display();
            add(format!(
                "-drive if=none,id={serial},format=raw,cache=unsafe,file={} \
                 -device ide-hd,bus=ide.{port},drive={serial},serial={serial},bootindex={}",
                disk.display(),
                port + 1
            ));
        }

        let mut qemu = site.desktop.0.command("qemu-system-x86_64");
        let emulator = Process::start("the PC", qemu.args(line.split(' ')), &self.dir.path().join("log"));
        self.emulator = Some(emulator.expect("emulator starts"));
    }

    pub fn cut_power(&mut self) {
        let emulator = self.emulator.take().expect("the PC is on");
        run(Command::new("kill").args(["-KILL", &emulator.id().to_string()])).expect("emulator is killed");
    }

    /// Waits for the code on the screen, and scans it as a phone would.
    pub fn read_screen(&self) -> Screen {
        let picture = self.dir.path().join("screen.ppm");
        let scan = || {
            let mut monitor = UnixStream::connect(self.dir.path().join("monitor")).ok()?;
            let _may_not_exist = fs::remove_file(&picture);
            writeln!(monitor, "screendump {}", picture.display()).ok()?;
            std::thread::sleep(POLL_INTERVAL);

            let link = run(Command::new("zbarimg")
                .args(["--quiet", "--raw", "--nodbus"])
                .arg(&picture))
            .ok()?;
            let (address, words) = link.trim().strip_prefix("https://")?.split_once("/#")?;
            Some(Screen {
                address: address.to_owned(),
                words: words.to_owned(),
            })
        };
        wait_until("the PC shows its code", TIMEOUT, scan).unwrap_or_else(|error| panic!("{error}"))
    }
}
