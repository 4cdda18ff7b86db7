//! A LAN with three emulated hosts, and a desktop that reaches them only by SSH.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use api::Timestamp;
use support::{DebianRecipe, KeyKind, Process, SshKey, TestError, cache_dir, run};

use crate::chaos::faults::libfaketime_path;
use crate::cli_guides::lan::Desktop;
use crate::systemd_host::emulator_command;

/// Limit of any single command or wait. The hosts share the cores of one computer.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Each poll is an SSH login on an emulated CPU, which competes with what it waits for.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The clocks of the hosts and of `millpondctl` run this many times slower than real time, so that the emulated CPUs
/// seem that much faster. Otherwise, three hosts on two cores cannot keep up their heartbeats while apt runs.
const TIME_DILATION: u32 = 4;
/// A login that starts a user session, after a post-quantum key exchange, takes 20 seconds on an emulated CPU.
const FAST_LOGINS: &str = "UsePAM no\nKexAlgorithms curve25519-sha256\n";
/// The desktop's address. It also serves as the NAS and the NUT server.
pub const DESKTOP_ADDRESS: &str = "198.19.7.254";

/// Each host's name and Debian release. Its address ends in its position, counted from 1.
const HOSTS: [(&str, &str); 4] = [
    ("atlas", "trixie"),
    ("borea", "trixie"),
    ("cygnus", "bookworm"),
    ("draco", "trixie"),
];

/// A host's disk, and the emulator that runs it while it has power.
struct Host {
    name: &'static str,
    debian: PathBuf,
    number: usize,
    dir: tempfile::TempDir,
    emulator: Option<Process>,
}

pub struct Site {
    // Drop order matters: the emulators run in the desktop's network namespace.
    hosts: Vec<Host>,
    pub desktop: Desktop,
    /// Receives the hosts' consoles, and their journals after a failure.
    log_dir: PathBuf,
    /// The host that `millpondctl` connects to.
    pub entry: &'static str,
    started: Instant,
    started_at: SystemTime,
}

impl Site {
    /// Creates the LAN, and a desktop with the `millpondctl` of `package`.
    pub fn new(package: &Path) -> Self {
        // Before the slow clock starts: a host whose kernel was installed after its boot reports a pending reboot.
        for (_, suite) in HOSTS {
            build_debian(suite);
        }
        let log_dir = cache_dir("real-hosts").expect("log directory is created");
        run(Command::new("find")
            .arg(&log_dir)
            .args(["-mindepth", "1", "-delete"]))
        .expect("old logs are deleted");
        let unpacked = log_dir.join("package");
        run(Command::new("dpkg-deb").arg("-x").arg(package).arg(&unpacked)).expect("package is unpacked");
        let desktop = Desktop::with_program(&unpacked.join("usr/bin/host-runner"));
        desktop.0.act_as_switch([]).expect("switch is created");
        let site = Self {
            hosts: Vec::new(),
            desktop,
            log_dir,
            entry: HOSTS[0].0,
            started: Instant::now(),
            started_at: SystemTime::now(),
        };
        for number in 1..=HOSTS.len() {
            site.shell(&format!(
                "/sbin/ip tuntap add tap{number} mode tap && /sbin/ip link set tap{number} up master switch"
            ));
        }
        site.reset_desktop();
        site
    }

    /// Returns the time that the hosts' clocks show.
    pub fn now(&self) -> Timestamp {
        let since_epoch = self
            .started_at
            .duration_since(SystemTime::UNIX_EPOCH)
            .expect("clock is set");
        let ms = (since_epoch + self.started.elapsed() / TIME_DILATION).as_millis();
        Timestamp::from_unix_ms(ms.try_into().expect("time fits")).expect("time is valid")
    }

    /// Prints a line of progress.
    pub fn note(&self, text: &str) {
        eprintln!("[{:>5} s] {text}", self.started.elapsed().as_secs());
    }

    /// Replaces the desktop's home with one that has only a new SSH key and the hosts' addresses.
    pub fn reset_desktop(&self) {
        self.shell("find . -mindepth 1 -delete && mkdir .ssh");
        let ssh_dir = self.desktop.home().join(".ssh");
        SshKey::generate(&ssh_dir.join("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
        let mut config =
            "StrictHostKeyChecking accept-new\nConnectTimeout 30\nServerAliveInterval 20\n".to_owned();
        for ((name, _), number) in HOSTS.iter().zip(1..) {
            let _ = writeln!(config, "Host {name}\n  HostName 198.19.7.{number}");
        }
        fs::write(ssh_dir.join("config"), config).expect("SSH configuration is written");
    }

    /// Sets up the hosts with a new Debian, and installs `package` on them.
    pub fn install_hosts(&mut self, names: &[&str], package: &Path) {
        for name in names {
            let host = self.create_host(name);
            self.hosts.push(host);
        }
        self.power_on(names);
        let site = &*self;
        std::thread::scope(|scope| {
            for name in names {
                scope.spawn(move || site.install_package(name, package));
            }
        });
    }

    fn create_host(&self, name: &str) -> Host {
        let ((name, suite), number) = (HOSTS.into_iter().zip(1..))
            .find(|((known, _), _)| *known == name)
            .expect("host is listed");
        let debian = build_debian(suite);
        let dir = tempfile::tempdir().expect("host directory is created");
        let disk = dir.path().join("disk");
        run(Command::new("cp").arg(debian.join("disk")).arg(&disk)).expect("disk is copied");
        let key = fs::read_to_string(self.desktop.home().join(".ssh/id_ed25519.pub"));
        let network = format!(
            "[Match]\nName=en*\n[Network]\nAddress=198.19.7.{number}/24\nGateway={DESKTOP_ADDRESS}\n"
        );
        for (folder, file, text) in [
            ("/etc", "hostname", format!("{name}\n")),
            (
                "/etc",
                "machine-id",
                format!("{}\n", uuid::Uuid::now_v7().simple()),
            ),
            ("/etc/systemd/network", "lan.network", network),
            ("/etc/ssh/sshd_config.d", "fast.conf", FAST_LOGINS.to_owned()),
            ("/root/.ssh", "authorized_keys", key.expect("key is readable")),
        ] {
            fs::write(dir.path().join(file), text).expect("file is written");
            fs::write(
                dir.path().join("script"),
                format!("cd {folder}\nwrite {file} {file}\n"),
            )
            .expect("script is written");
            let mut debugfs = Command::new("/sbin/debugfs");
            run(debugfs.args(["-w", "-f", "script", "disk"]).current_dir(&dir))
                .expect("file is copied to the disk");
        }
        Host {
            name,
            debian,
            number,
            dir,
            emulator: None,
        }
    }

    pub fn install_package(&self, host: &str, package: &Path) {
        self.shell(&format!("scp -q {} {host}:/tmp/agent.deb", package.display()));
        self.ssh(host, "apt-get -q update && apt-get -q install -y /tmp/agent.deb");
    }

    /// Starts the hosts, and waits until they accept SSH logins.
    pub fn power_on(&mut self, names: &[&str]) {
        let clock = format!("clock=vm,base={}", self.now().0.strftime("%FT%T"));
        for host in self.hosts.iter_mut().filter(|host| names.contains(&host.name)) {
            let Host { name, number, .. } = host;
            let mut arguments = emulator_command(&host.debian);
            // A raw disk has no cache in the emulator, so a kill loses exactly what the host's kernel has not written.
            let disk = format!(
                "if=virtio,format=raw,cache=unsafe,file={}/disk",
                host.dir.path().display()
            );
            let console = format!(
                "file,id=console,append=on,path={}/{name}.console",
                self.log_dir.display()
            );
            let tap = format!("tap,id=lan,ifname=tap{number},script=no,downscript=no");
            let card = format!("virtio-net-pci,netdev=lan,mac=52:54:00:00:07:0{number}");
            for (option, value) in [
                ("-rtc", clock.clone()),
                ("-drive", disk),
                ("-chardev", console),
                ("-serial", "chardev:console".to_owned()),
                ("-netdev", tap),
                ("-device", card),
            ] {
                arguments.extend([option.into(), OsString::from(value)]);
            }
            let mut command = self.desktop.0.command("env");
            command.args(dilated_environment());
            let log = self.log_dir.join(format!("{name}.emulator"));
            let emulator = Process::start(name, command.args(&arguments), &log);
            host.emulator = Some(emulator.expect("emulator starts"));
        }
        for name in names {
            self.wait(&format!("{name} accepts logins"), || {
                self.try_shell(&format!("ssh {name} true"))
            });
        }
    }

    /// Kills the hosts' emulators at the same instant.
    pub fn cut_power(&mut self, names: &[&str]) {
        let hosts = self.hosts.iter_mut().filter(|host| names.contains(&host.name));
        let emulators: Vec<Process> = hosts.filter_map(|host| host.emulator.take()).collect();
        let pids = emulators.iter().map(|emulator| emulator.id().to_string());
        run(Command::new("kill").arg("-KILL").args(pids)).expect("emulators are killed");
    }

    /// Cuts the hosts' power and deletes their disks.
    pub fn destroy(&mut self, names: &[&str]) {
        self.cut_power(names);
        self.hosts.retain(|host| !names.contains(&host.name));
    }

    /// Returns the hosts that have power.
    pub fn powered_hosts(&self) -> Vec<&'static str> {
        // An emulator that has exited is a zombie, whose command line is empty.
        let running = self.desktop.0.find_processes("qemu-system");
        let has_power =
            |host: &&Host| (host.emulator.as_ref()).is_some_and(|emulator| running.contains(&emulator.id()));
        self.hosts
            .iter()
            .filter(has_power)
            .map(|host| host.name)
            .collect()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.desktop.command();
        command.arg(format!("MILLPOND_HOST=root@{}", self.entry));
        command.args(["timeout", &TIMEOUT.as_secs().to_string(), "env"]);
        command.args(dilated_environment()).args(["sh", "-c", line]);
        command
    }

    /// Runs a shell command on the desktop.
    pub fn try_shell(&self, line: &str) -> Result<String, String> {
        run(&mut self.command(line)).map_err(|err| match err {
            TestError::CommandFailed { status, output, .. } => {
                format!("`{line}` failed ({status}): {output}")
            }
            other => other.to_string(),
        })
    }

    pub fn shell(&self, line: &str) -> String {
        self.try_shell(line).unwrap_or_else(|err| panic!("{err}"))
    }

    pub fn ssh(&self, host: &str, line: &str) -> String {
        self.shell(&format!("ssh {host} '{line}'"))
    }

    pub fn cli(&self, arguments: &str) -> String {
        self.note(&format!("millpondctl {arguments}"));
        self.shell(&format!("millpondctl {arguments}"))
    }

    /// Returns what `millpondctl` prints with `--json`.
    pub fn query<T: serde::de::DeserializeOwned>(&self, arguments: &str) -> Result<T, String> {
        let json = self.try_shell(&format!("millpondctl {arguments} --json"))?;
        Ok(serde_json::from_str(&json).unwrap_or_else(|err| panic!("{arguments}: {err}: {json}")))
    }

    /// Starts `millpondctl` in the background.
    pub fn spawn_cli(&self, arguments: &str) -> BackgroundCommand {
        let output = tempfile::NamedTempFile::new().expect("output file is created");
        let mut command = self.desktop.command();
        command.arg(format!("MILLPOND_HOST=root@{}", self.entry));
        command.args(dilated_environment());
        command.arg("millpondctl").args(arguments.split(' '));
        command.stdin(Stdio::piped()).stderr(Stdio::null());
        let child = command
            .stdout(File::create(&output).expect("output file opens"))
            .spawn();
        BackgroundCommand {
            child: child.expect("millpondctl starts"),
            output,
        }
    }

    /// Polls until `condition` succeeds, and prints each new obstacle.
    pub fn wait<T>(&self, description: &str, mut condition: impl FnMut() -> Result<T, String>) -> T {
        let (deadline, mut last_obstacle) = (Instant::now() + TIMEOUT, String::new());
        loop {
            match condition() {
                Ok(value) => return value,
                Err(obstacle) if obstacle != last_obstacle => {
                    self.note(&format!("waiting until {description}: {obstacle}"));
                    last_obstacle = obstacle;
                }
                Err(_) => {}
            }
            assert!(
                Instant::now() < deadline,
                "timed out waiting until {description}: {last_obstacle}"
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns the directory with the disk and the kernel of a Debian release. It is built only once.
fn build_debian(suite: &'static str) -> PathBuf {
    let recipe = DebianRecipe {
        name: "real-host",
        suite,
        packages: "ca-certificates",
        customize_script: include_str!("debian.sh"),
        disk_size: "12G",
    };
    recipe.build().expect("Debian is built")
}

fn dilated_environment() -> [String; 3] {
    [
        format!("LD_PRELOAD={}", libfaketime_path().display()),
        format!("FAKETIME=+0 x{}", 1.0 / f64::from(TIME_DILATION)),
        "FAKETIME_DISABLE_SHM=1".to_owned(),
    ]
}

impl Drop for Site {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for name in self.powered_hosts() {
            let journal = self.try_shell(&format!("ssh {name} journalctl"));
            let _ = fs::write(
                self.log_dir.join(format!("{name}.journal")),
                journal.unwrap_or_else(|err| err),
            );
        }
        eprintln!(
            "the hosts' consoles and journals are in {}",
            self.log_dir.display()
        );
        if std::env::var_os("HOLD").is_some_and(|hold| !hold.is_empty()) {
            let shell = format!("{:?}", self.desktop.command()).replace('"', "");
            eprintln!(
                "the hosts keep running until that directory is deleted; enter the desktop with: {shell} bash"
            );
            while self.log_dir.exists() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }
}

/// A running `millpondctl`, which is killed on drop.
pub struct BackgroundCommand {
    pub child: Child,
    output: tempfile::NamedTempFile,
}

impl BackgroundCommand {
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.output).expect("output is readable")).into_owned()
    }

    /// Polls the output until `condition` returns a value.
    pub fn wait_for<T>(&self, description: &str, mut condition: impl FnMut(&str) -> Option<T>) -> T {
        support::wait_until(description, TIMEOUT, || condition(&self.output()))
            .unwrap_or_else(|err| panic!("{err}"))
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for BackgroundCommand {
    fn drop(&mut self) {
        let _may_have_exited = self.child.kill();
        let _ = self.child.wait();
    }
}
