//! Members of a stack without guests: each is a Debian with its own systemd in namespaces, on a switch whose DNS knows their names.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use api::StackTemplate;
use rustix::process::Signal;
use support::{DebianRoot, Machine, Process, Trouble, run, wait_until};

use super::templates::target;

/// All of this, for a record.
pub const SOURCES: [&str; 2] = [file!(), "tests/integration/stack_scripts/boot.sh"];
/// What the stack is called.
const STACK: &str = "shop";
/// The switch's own address.
const SWITCH: &str = "198.19.7.254";
/// Members share two cores with each other, and with all other tests.
const DEADLINE: Duration = Duration::from_secs(240);
const DISK_MIB: u32 = 3072;
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What a cloud image has too, and at hand what the scripts install.
const fn debian(suite: &'static str) -> DebianRoot {
    DebianRoot {
        name: "stacks",
        suite,
        packages: "systemd-sysv,dbus,ca-certificates,curl,iproute2,procps,python3",
        at_hand: "default-jre-headless etcd-client etcd-server jq patroni postgresql python3-etcd python3-venv",
    }
}

/// What a role's secret is. It would be a number to whoever reads it as YAML without quotes.
pub fn secret(name: &str) -> String {
    format!("0{}", name.len())
}

/// A stack, for which the test does what an agent would.
pub struct Stack {
    /// Its template; a role's number of members may be raised.
    pub template: StackTemplate,
    /// By their names without the stack's: `db-1`.
    members: BTreeMap<String, Member>,
    /// Empty machines, each with an address that nobody has had.
    unused: Vec<(Machine, Ipv4Addr)>,
    servers: Vec<Process>,
    switch: Machine,
}

impl Stack {
    /// One without members yet, that can make so many in all.
    pub fn new(template: StackTemplate, suite: &'static str, members_max: u8) -> Self {
        let root = debian(suite).folder(target()).expect("a Debian");
        let machine = |number| {
            let machine = Machine::with_system(&root, DISK_MIB).expect("a machine");
            // A member has one card.
            machine.cut_link().expect("no other way");
            (machine, Ipv4Addr::new(198, 19, 7, number))
        };
        let unused: Vec<_> = (1..=members_max).map(machine).collect();
        let switch = Machine::new().expect("a switch");
        let plugged = switch.switch(unused.iter().map(|(machine, _)| machine));
        plugged.expect("cables");
        // Else it has the hardware address of one of its ports, and is not found for a while when that member has gone.
        let own = ["link", "set", "switch", "address", "02:00:00:00:00:01"];
        run(switch.command("ip").args(own)).expect("an address that stays");
        let mut names = switch.command("dnsmasq");
        names.args([
            "--no-daemon",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
        ]);
        names.arg("--local=/#/");
        names.arg(format!("--addn-hosts={}/names", switch.folder().display()));
        let names = Process::start("dnsmasq", &mut names, &switch.folder().join("names.log"));
        let names = names.expect("a name server");
        let has_started = || names.log().contains("started").then_some(());
        wait_until("names are served", DEADLINE, has_started).expect("a name server");
        Self {
            template,
            members: BTreeMap::new(),
            unused,
            servers: vec![names],
            switch,
        }
    }

    /// Has a folder be all that the members' pip finds.
    pub fn serve_wheels(&mut self, folder: &Path) {
        let mut serve = self.switch.command("python3");
        serve.args(["-m", "http.server", "--bind", SWITCH, "--directory"]);
        let log = self.switch.folder().join("wheels.log");
        let server = Process::start("a web server", serve.arg(folder).arg("80"), &log);
        self.servers.push(server.expect("a web server"));
    }

    /// Makes these members at once, in the place of any with their names, and runs their scripts to the end.
    pub fn make(&mut self, names: &[&str]) {
        for name in names {
            let (machine, address) = self.unused.pop().expect("another machine");
            let member = Member::new(format!("{STACK}-{name}"), machine, address);
            self.members.insert((*name).to_owned(), member);
        }
        let mut hosts = String::new();
        for Member { address, name, .. } in self.members.values() {
            writeln!(hosts, "{address} {name}").expect("a line");
        }
        std::fs::write(self.switch.folder().join("names"), hosts).expect("names");
        assert_eq!(self.switch.signal("--addn-hosts", Signal::HUP), 1);
        self.switch_on(names);
        std::thread::scope(|threads| {
            for name in names {
                let (member, script) = (self.member(name), self.script_of(name));
                threads.spawn(move || member.run(&script).unwrap_or_else(|err| panic!("{name}: {err}")));
            }
        });
    }

    /// A member's script, behind what it is told.
    fn script_of(&self, name: &str) -> String {
        let (own, _) = name.rsplit_once('-').expect("a number");
        let roles = &self.template.roles;
        let own = roles.iter().find(|role| role.name == own).expect("a role");
        let mut script = String::new();
        let mut tell = |name: &str, value: &str| {
            writeln!(script, "export MILLPOND_{}='{value}'", name.to_uppercase()).expect("a line");
        };
        tell("stack", STACK);
        tell("role", &own.name);
        tell("member", &self.member(name).name);
        let earlier = roles.iter().filter(|role| own.after.contains(&role.name));
        for role in earlier.chain([own]) {
            let name = &role.name;
            if role.keeps_data {
                let all = (1..=role.members).map(|number| format!("{STACK}-{name}-{number}"));
                tell(&format!("{name}_members"), &all.collect::<Vec<_>>().join(" "));
            }
            tell(&format!("{name}_port"), &role.member_port.to_string());
            for its in &role.secrets {
                tell(&format!("{name}_{its}"), &secret(its));
            }
        }
        script + &own.script
    }

    pub fn member(&self, name: &str) -> &Member {
        &self.members[name]
    }

    /// Pulls their plugs.
    pub fn switch_off(&mut self, names: &[&str]) {
        for name in names {
            self.members.get_mut(*name).expect("a member").switch_off();
        }
    }

    /// Boots them.
    pub fn switch_on(&mut self, names: &[&str]) {
        for name in names {
            self.members.get_mut(*name).expect("a member").switch_on();
        }
    }

    /// What a member answers to a machine that asks; `None` for an error.
    pub fn page(&self, name: &str, port: u16, path: &str) -> Option<String> {
        let mut curl = self.switch.command("curl");
        curl.args(["-fsS", "-m", "5", "--noproxy", "*"]);
        run(curl.arg(format!("http://{}:{port}{path}", self.member(name).address))).ok()
    }

    /// Waits until they pass their role's check.
    pub fn until_they_answer(&self, names: &[&str]) {
        for name in names {
            let mut roles = self.template.roles.iter();
            let role = roles.find(|role| name.starts_with(&role.name)).expect("a role");
            let port = role.check_port.unwrap_or(role.member_port);
            let path = role.check_path.as_deref().expect("a check");
            until(&format!("{name} answers"), || self.page(name, port, path));
        }
    }
}

/// Waits for what takes seconds, and is asked by a program.
pub fn until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    /// Looks without a pause would take the processor from what is waited for.
    const LOOK_EVERY: Duration = Duration::from_millis(500);
    let mut looked: Option<std::time::Instant> = None;
    let found = wait_until(what, DEADLINE, || {
        if looked.is_some_and(|at| at.elapsed() < LOOK_EVERY) {
            return None;
        }
        let found = condition();
        looked = Some(std::time::Instant::now());
        found
    });
    found.unwrap_or_else(|err| panic!("{err}"))
}

/// One member. Its disk lasts as long as it does.
pub struct Member {
    /// Its host name.
    pub name: String,
    pub address: Ipv4Addr,
    // Dropped before the machine.
    system: Option<System>,
    machine: Machine,
}

impl Member {
    fn new(name: String, machine: Machine, address: Ipv4Addr) -> Self {
        const SETTINGS: &str = r#"echo "nameserver $1" > /etc/resolv.conf
# Java's package wants it, and this Debian was made without manuals.
mkdir -p /usr/share/man/man1
echo 'Acquire::Retries 0;' > /etc/apt/apt.conf.d/no-mirror
printf '[global]\nno-index = true\nfind-links = http://%s/\ntrusted-host = %s\n' "$1" "$1" > /etc/pip.conf"#;
        run(machine.command("sh").args(["-ec", SETTINGS, "sh", SWITCH])).expect("settings");
        Self {
            name,
            address,
            system: None,
            machine,
        }
    }

    fn set_card(&self, state: &str) {
        run(self
            .machine
            .command("ip")
            .args(["link", "set", "to-switch", state]))
        .expect("a card");
    }

    fn switch_on(&mut self) {
        self.set_card("up");
        self.system = Some(System::boot(&self.machine, &self.name));
        // Which of Debian's own units do without a kernel of their own is no matter here.
        let has_booted = "systemctl is-system-running | grep -qx -e running -e degraded";
        until("systemd has booted", || self.run(has_booted).ok());
    }

    /// Its card goes first: nobody is told.
    fn switch_off(&mut self) {
        self.set_card("down");
        self.system = None;
    }

    /// Runs a script as root, with as few variables as cloud-init has.
    pub fn run(&self, script: &str) -> Result<String, Trouble> {
        let init = self.system.as_ref().expect("it is on").init;
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &init.to_string(), "env", "-i", PATH]);
        run(command.args(["timeout", &DEADLINE.as_secs().to_string(), "sh", "-c", script]))
    }

    /// Waits until a unit has said something.
    pub fn until_it_says(&self, unit: &str, text: &str) {
        let said = format!("journalctl -o cat -u {unit} | grep -F '{text}'");
        until(&format!("{unit} says: {text}"), || self.run(&said).ok());
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if std::thread::panicking() && self.system.is_some() {
            let journal = self.run("journalctl -n 40 | cut -c -300");
            eprintln!("{}:\n{}", self.name, journal.unwrap_or_default());
        }
    }
}

/// A running systemd, with all that it has started.
struct System {
    /// Its process id on this computer.
    init: u32,
    _parent: Process,
    _group: Group,
}

impl System {
    fn boot(machine: &Machine, name: &str) -> Self {
        let group = Group::new(&machine.cable());
        let noted = machine.run_path("init.pid");
        let _first_boot = std::fs::remove_file(&noted);
        let mut boot = machine.command("unshare");
        boot.args(["--pid", "--kill-child", "--mount", "--uts", "--ipc", "--cgroup"]);
        boot.args(["sh", "-c", include_str!("boot.sh"), "sh", name]);
        let mut in_group = Command::new("sh");
        in_group.args(["-ec", r#"echo $$ > "$0/cgroup.procs"; exec "$@""#]);
        in_group
            .arg(&group.0)
            .arg(boot.get_program())
            .args(boot.get_args());
        let log = machine.folder().join("boot.log");
        let mut parent = Process::start("systemd", &mut in_group, &log).expect("a process");
        let init = || std::fs::read_to_string(&noted).ok()?.trim().parse().ok();
        parent.wait_up(DEADLINE, || init().is_some()).expect("a system");
        Self {
            init: init().expect("its process"),
            _parent: parent,
            _group: group,
        }
    }
}

/// A control group below the test's own, which a systemd takes for all that there is.
struct Group(PathBuf);

impl Group {
    fn new(name: &str) -> Self {
        let mount = run(Command::new("findmnt").args(["-nf", "-t", "cgroup2", "-o", "TARGET"]));
        let mount = mount.expect("control groups of version 2");
        let groups = std::fs::read_to_string("/proc/self/cgroup").expect("this test's groups");
        let own = groups.lines().find_map(|line| line.strip_prefix("0::/"));
        let path = Path::new(mount.trim()).join(own.expect("a group")).join(name);
        std::fs::create_dir_all(&path).expect("a group");
        Self(path)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _killed = std::fs::write(self.0.join("cgroup.kill"), "1");
        // Whoever runs the tests names a process that stays.
        let _gone = wait_until("its processes have ended", DEADLINE, || {
            run(Command::new("find").arg(&self.0).args(["-type", "d", "-delete"])).ok()
        });
    }
}
