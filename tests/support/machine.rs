use std::ffi::{OsStr, OsString};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};

use crate::ssh_server::{PASSWORD, USER};
use crate::{Trouble, run, wait_until};

/// How many machines can exist at once on this computer, over all test processes.
const MACHINES_MAX: u32 = 4096;

/// A machine of the test's own: a network namespace at the end of a cable (a veth pair), with its own `/run`, `/usr/local/bin` and
/// users. Its files are otherwise this computer's.
///
/// The cable leads to this computer, and nowhere else.
#[derive(Debug)]
pub struct Machine {
    number: u32,
    /// Holds the namespaces.
    keeper: Child,
    folder: tempfile::TempDir,
    /// Held for as long as the number is in use.
    _claim: std::fs::File,
}

impl Machine {
    /// Makes one, on a subnet that no other has.
    ///
    /// # Errors
    /// [`Trouble::NotRoot`], and the errors of `ip` and `mount`.
    pub fn new() -> Result<Self, Trouble> {
        Self::start(|folder| Ok(keeper(SHARED_FILES, &[folder, Path::new(&password_hash()?)])))
    }

    /// Makes one with a system of its own: the files below `root`, which stay as they are, with a disk of `disk_mib` for what changes. What is
    /// temporary it shares with this computer.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_system(root: &Path, disk_mib: u32) -> Result<Self, Trouble> {
        Self::start(|folder| {
            let (hash, size) = (password_hash()?, format!("{disk_mib}m"));
            Ok(keeper(
                OWN_FILES,
                &[folder, Path::new(&hash), root, Path::new(&size)],
            ))
        })
    }

    fn start(keeper: impl FnOnce(&Path) -> Result<Vec<OsString>, Trouble>) -> Result<Self, Trouble> {
        if !rustix::process::geteuid().is_root() {
            return Err(Trouble::NotRoot);
        }
        let (number, claim) = claim_number()?;
        let folder = tempfile::Builder::new()
            .prefix("millpond-machine-")
            .tempdir()
            .map_err(Trouble::io("make a machine's folder"))?;
        // What an earlier test that was killed has left under this number; mostly there is nothing.
        let _ = run(Command::new("ip").args(["netns", "del", &namespace(number)]));
        let _ = run(Command::new("ip").args(["link", "del", &cable(number)]));
        ip(&["netns", "add", &namespace(number)])?;
        let keeper = start_keeper(number, folder.path(), &keeper(folder.path())?).inspect_err(|_| {
            let _ = run(Command::new("ip").args(["netns", "del", &namespace(number)]));
        })?;
        let machine = Self {
            number,
            keeper,
            folder,
            _claim: claim,
        };
        machine.lay_cable()?;
        Ok(machine)
    }

    /// Where this computer finds it.
    pub fn address(&self) -> Ipv4Addr {
        address(self.number, 2)
    }

    /// An IPv6 address that is good on the cable alone, with this computer's end of it: `fe80::2%millpond7`.
    ///
    /// # Errors
    /// Those of `ip`.
    pub fn link_local_address(&self) -> Result<String, Trouble> {
        let near = cable(self.number);
        ip(&["addr", "add", "fe80::1/64", "dev", &near, "nodad"])?;
        let mut far = self.command("ip");
        run(far.args(["addr", "add", "fe80::2/64", "dev", "eth0", "nodad"]))?;
        Ok(format!("fe80::2%{near}"))
    }

    /// This computer's end of its cable.
    pub fn cable(&self) -> String {
        cable(self.number)
    }

    /// A folder for what its programs need; not hidden from this computer.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A file below its `/run`, as this computer sees it.
    pub fn run_path(&self, below: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root/run", self.keeper.id())).join(below)
    }

    /// A command that will run on it.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--target={}", self.keeper.id()))
            .args(["--mount", "--net", "--"])
            .arg(program);
        command
    }

    /// Puts a program where every shell of the machine finds it, below `/usr/local/bin`.
    ///
    /// # Errors
    /// Those of `mount`.
    pub fn install(&self, program: &Path) -> Result<(), Trouble> {
        let name = program.file_name().unwrap_or_default();
        let place = Path::new("/usr/local/bin").join(name);
        // Not a link: the way to the program need not be open to the machine's users.
        run(self.command("touch").arg(&place))?;
        run(self.command("mount").arg("--bind").arg(program).arg(&place)).map(drop)
    }

    /// Lays a cable to another machine, one at most from each, and answers the addresses that this one and the other have on it.
    ///
    /// # Errors
    /// Those of `ip`.
    pub fn connect(&self, other: &Self) -> Result<[Ipv4Addr; 2], Trouble> {
        // 198.18.0.0/16, which no pool has.
        const BETWEEN_MACHINES: u32 = 0xc612_0000;
        let (near, far) = (format!("to{}", other.number), format!("from{}", self.number));
        ip(&[
            "-n",
            &namespace(self.number),
            "link",
            "add",
            &near,
            "type",
            "veth",
            "peer",
            "name",
            &far,
            "netns",
            &namespace(other.number),
        ])?;
        let addresses = [1, 2].map(|end| Ipv4Addr::from_bits(BETWEEN_MACHINES + self.number * 4 + end));
        for (machine, end, address) in [(self, near, addresses[0]), (other, far, addresses[1])] {
            run(machine
                .command("ip")
                .args(["addr", "add", &format!("{address}/30"), "dev", &end]))?;
            run(machine.command("ip").args(["link", "set", &end, "up"]))?;
        }
        Ok(addresses)
    }

    /// Joins this machine's new `interface` to `peer_interface` on another machine. Both are up and have no address.
    ///
    /// # Errors
    /// Those of `ip`.
    pub fn plug(&self, interface: &str, peer: &Self, peer_interface: &str) -> Result<(), Trouble> {
        let (here, there) = (namespace(self.number), namespace(peer.number));
        let add =
            format!("-n {here} link add {interface} up type veth peer name {peer_interface} netns {there}");
        ip(&add.split(' ').collect::<Vec<_>>())?;
        ip(&["-n", &there, "link", "set", peer_interface, "up"])
    }

    /// Has this one be a switch, at 198.19.7.254, and plugs others into it: the first is 198.19.7.1, at its card `to-switch`.
    ///
    /// # Errors
    /// Those of `ip`.
    pub fn switch<'a>(&self, others: impl IntoIterator<Item = &'a Self>) -> Result<(), Trouble> {
        let ip = |machine: &Self, line: &str| {
            run(Command::new("ip")
                .args(["-n", &namespace(machine.number)])
                .args(line.split(' ')))
        };
        ip(self, "link add switch up type bridge")?;
        ip(self, "addr add 198.19.7.254/24 dev switch")?;
        for (other, port) in others.into_iter().zip(1..) {
            let there = namespace(other.number);
            ip(
                self,
                &format!("link add port{port} up master switch type veth peer name to-switch netns {there}"),
            )?;
            ip(other, &format!("addr add 198.19.7.{port}/24 dev to-switch"))?;
            ip(other, "link set to-switch up")?;
        }
        Ok(())
    }

    /// Its processes that have a text in their command line, whose words are apart by NUL.
    pub fn processes(&self, text: &str) -> Vec<u32> {
        let ids =
            run(Command::new("ip").args(["netns", "pids", &namespace(self.number)])).unwrap_or_default();
        let ids = ids.split_whitespace().filter_map(|id| id.parse().ok());
        let has_text = |id: &u32| {
            let line = std::fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
            !line.is_empty() && String::from_utf8_lossy(&line).contains(text)
        };
        ids.filter(|id| *id != self.keeper.id())
            .filter(has_text)
            .collect()
    }

    /// Sends these a signal, and returns how many they were.
    pub fn signal(&self, text: &str, signal: Signal) -> usize {
        let ids = self.processes(text).into_iter();
        let ids = ids.filter_map(|id| Pid::from_raw(i32::try_from(id).ok()?));
        ids.filter(|id| kill_process(*id, signal).is_ok()).count()
    }

    /// Pulls its plug: all its processes are gone, and what starts there next finds another boot and an empty `/run`.
    ///
    /// # Errors
    /// Those of `mount`.
    pub fn lose_power(&self) -> Result<(), Trouble> {
        const NEXT_BOOT: &str = r#"set -e
rm -rf /run/host-runner /run/wireguard
nft flush ruleset
for port in $(ls /sys/class/net | grep ^pond); do ip link del "$port" || true; done
cat /proc/sys/kernel/random/uuid > "$1/boot_id"
mount --bind "$1/boot_id" /proc/sys/kernel/random/boot_id"#;
        // None is to see another one go.
        self.signal("", Signal::STOP);
        wait_until("nothing runs there", std::time::Duration::from_secs(20), || {
            (self.signal("", Signal::KILL) == 0).then_some(())
        })?;
        run(self
            .command("sh")
            .args(["-c", NEXT_BOOT, "sh"])
            .arg(self.folder()))
        .map(drop)
    }

    /// Pulls the cable: packets vanish, and nobody is told.
    ///
    /// # Errors
    /// Those of `ip`.
    pub fn cut_link(&self) -> Result<(), Trouble> {
        run(self.command("ip").args(["link", "set", "eth0", "down"])).map(drop)
    }

    /// Plugs it in again.
    ///
    /// # Errors
    /// Those of `ip`.
    pub fn restore_link(&self) -> Result<(), Trouble> {
        run(self.command("ip").args(["link", "set", "eth0", "up"])).map(drop)
    }

    fn lay_cable(&self) -> Result<(), Trouble> {
        let (namespace, near) = (namespace(self.number), cable(self.number));
        ip(&[
            "link", "add", &near, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
        ])?;
        ip(&[
            "addr",
            "add",
            &format!("{}/30", address(self.number, 1)),
            "dev",
            &near,
        ])?;
        ip(&["link", "set", &near, "up"])?;
        let far = format!("{}/30", self.address());
        for arguments in [
            &["link", "set", "lo", "up"][..],
            &["addr", "add", &far, "dev", "eth0"],
            &["link", "set", "eth0", "up"],
        ] {
            run(self.command("ip").args(arguments))?;
        }
        Ok(())
    }
}

/// How often it is looked whether something still runs on a machine that goes.
const ENDINGS_MAX: u32 = 50;

impl Drop for Machine {
    fn drop(&mut self) {
        // Whatever still runs there would keep the namespaces alive. An SSH server that somebody is just logging in to may have made another
        // process since it was asked.
        for _ in 0..ENDINGS_MAX {
            let ids =
                run(Command::new("ip").args(["netns", "pids", &namespace(self.number)])).unwrap_or_default();
            if ids.trim().is_empty() {
                break;
            }
            for id in ids.split_whitespace() {
                let _ = run(Command::new("kill").args(["-KILL", id]));
            }
        }
        let _ = self.keeper.kill();
        let _ = self.keeper.wait();
        // Connections that nobody answers any more keep a namespace for minutes, and its cable with it.
        let _ = run(Command::new("ip").args(["link", "del", &cable(self.number)]));
        let _ = run(Command::new("ip").args(["netns", "del", &namespace(self.number)]));
    }
}

fn ip(arguments: &[&str]) -> Result<(), Trouble> {
    run(Command::new("ip").args(arguments)).map(drop)
}

fn namespace(number: u32) -> String {
    format!("millpond-{number}")
}

/// This computer's end of the cable; the name has at most 15 bytes.
fn cable(number: u32) -> String {
    format!("millpond{number}")
}

/// The addresses of 10.211.0.0/16 in fours: 1 is this computer, 2 the machine.
fn address(number: u32, place: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(0x0ad3_0000 + number * 4 + place)
}

/// The first number that no running test has: a lock on a file, which ends with the process, however it ends.
fn claim_number() -> Result<(u32, std::fs::File), Trouble> {
    let folder = std::env::temp_dir().join("millpond-machines");
    std::fs::create_dir_all(&folder).map_err(Trouble::io("make the folder of claims"))?;
    let first = std::process::id() % MACHINES_MAX;
    for offset in 0..MACHINES_MAX {
        let number = (first + offset) % MACHINES_MAX;
        let path = folder.join(number.to_string());
        let file = std::fs::File::create(&path).map_err(Trouble::io("make a claim"))?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok() {
            return Ok((number, file));
        }
    }
    Err(Trouble::Late {
        what: "a machine's number is free".into(),
        deadline: std::time::Duration::ZERO,
    })
}

/// Sets up a machine that has this computer's files, with the folder `$1` for its own, and the hash `$2` of its user's password.
const SHARED_FILES: &str = r#"set -e
mount --make-rprivate /
cp /etc/passwd /etc/shadow "$1"
chmod 755 "$1"
mkdir -p "$1/home/.ssh" && chown -R 4711:4711 "$1/home"
echo "$WHO:x:4711:4711::$1/home:/bin/sh" >> "$1/passwd"
echo "$WHO:$2:19000:0:99999:7:::" >> "$1/shadow"
mount --bind "$1/passwd" /etc/passwd
mount --bind "$1/shadow" /etc/shadow
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs -o mode=755 tmpfs /usr/local/bin
mkdir -m 755 /run/sshd
: > "$1/ready"
exec sleep infinity"#;

/// Sets up a machine with the system in `$3`, over which what changes lies on a disk of the size `$4`.
const OWN_FILES: &str = r#"set -e
mount --make-rprivate /
chmod 755 "$1"
mkdir "$1/disk"
mount -t tmpfs -o "mode=755,size=$4" disk "$1/disk"
mkdir "$1/disk/upper" "$1/disk/work"
mount -t overlay -o "lowerdir=$3,upperdir=$1/disk/upper,workdir=$1/disk/work" root /mnt
for folder in /dev /proc /sys /tmp; do mount --rbind "$folder" "/mnt$folder"; done
mount -t tmpfs -o mode=755 tmpfs /mnt/run
mkdir -m 755 /mnt/run/sshd /mnt/before
chroot /mnt useradd --uid 4711 --create-home --shell /bin/sh --password "$2" "$WHO"
cd /mnt
pivot_root . before
exec chroot . sh -c 'umount -l /before; : > "$1/ready"; exec sleep infinity' sh "$1""#;

fn password_hash() -> Result<String, Trouble> {
    let hash = run(Command::new("openssl").args(["passwd", "-6", PASSWORD]))?;
    Ok(hash.trim().to_owned())
}

/// The command of the process that holds a machine's namespaces.
fn keeper(script: &str, arguments: &[&Path]) -> Vec<OsString> {
    let command = ["sh", "-c", script, "machine"].map(OsString::from);
    let arguments = arguments.iter().map(|argument| argument.as_os_str().to_owned());
    command.into_iter().chain(arguments).collect()
}

/// Starts the process that holds the namespaces, and waits until it has set them up.
fn start_keeper(number: u32, folder: &Path, command: &[OsString]) -> Result<Child, Trouble> {
    let mut child = Command::new("ip")
        .args(["netns", "exec", &namespace(number)])
        .args(command)
        .env("WHO", USER)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .map_err(Trouble::io("start a machine"))?;
    let ready = folder.join("ready");
    let up = wait_until("a machine is set up", std::time::Duration::from_secs(20), || {
        let ended = matches!(child.try_wait(), Ok(Some(_)));
        (ended || ready.exists()).then_some(!ended)
    });
    match up {
        Ok(true) => Ok(child),
        outcome => {
            let _ = child.kill();
            let _ = child.wait();
            outcome.and(Err(Trouble::Failed {
                command: "the set-up of a machine".into(),
                status: "see above".into(),
                output: String::new(),
            }))
        }
    }
}
