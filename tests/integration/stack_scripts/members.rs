//! Runs stack members as containers instead of VMs. Each is a Debian system with its own systemd in
//! namespaces, attached to a switch whose DNS server resolves the member names.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use api::StackTemplate;
use rustix::process::Signal;
use support::{DebianRootfs, Process, TestError, TestHost, run, wait_until};

use super::templates::target_dir;

const STACK_NAME: &str = "shop";
const SWITCH_ADDRESS: &str = "198.19.7.254";
/// Members share two cores with each other and with all other tests.
const TIMEOUT: Duration = Duration::from_secs(240);
const DISK_MIB: u32 = 3072;
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns a Debian root with a cloud image's basic packages, and those that the scripts install available
/// offline.
const fn debian_root(suite: &'static str) -> DebianRootfs {
    DebianRootfs {
        name: "stacks",
        suite,
        packages: "systemd-sysv,dbus,ca-certificates,curl,iproute2,procps,python3",
        apt_packages: "",
        cached_packages: "default-jre-headless etcd-client etcd-server jq patroni postgresql python3-etcd python3-venv",
    }
}

/// Returns the value of a role's secret. Unquoted in YAML it would parse as a number, which exposes missing
/// quotes.
pub fn secret(name: &str) -> String {
    format!("0{}", name.len())
}

/// A stack for which the test plays the agent's part.
pub struct TestStack {
    /// Tests may raise a role's member count.
    pub template: StackTemplate,
    /// Keyed by name without the stack prefix, such as `db-1`.
    members: BTreeMap<String, StackMember>,
    /// Fresh containers, each with an address that has never been used.
    unused: Vec<(TestHost, Ipv4Addr)>,
    servers: Vec<Process>,
    switch: TestHost,
}

impl TestStack {
    /// Creates a stack without members. At most `members_max` can be created over its lifetime.
    pub fn new(template: StackTemplate, suite: &'static str, members_max: u8) -> Self {
        let root = debian_root(suite)
            .ensure_built(target_dir())
            .expect("build the Debian root");
        let container = |number| {
            let container = TestHost::with_rootfs(&root, DISK_MIB).expect("create a container");
            // A member has only one NIC, so remove the default link.
            container.cut_link().expect("remove the default link");
            (container, Ipv4Addr::new(198, 19, 7, number))
        };
        let unused: Vec<_> = (1..=members_max).map(container).collect();
        let switch = TestHost::new().expect("create the switch");
        let connected = switch.act_as_switch(unused.iter().map(|(container, _)| container));
        connected.expect("connect the members to the switch");
        // Set a fixed MAC address. Otherwise the bridge adopts that of a port, and is briefly unreachable
        // when that member is removed.
        let set_mac = ["link", "set", "switch", "address", "02:00:00:00:00:01"];
        run(switch.command("ip").args(set_mac)).expect("set the switch's MAC address");
        let mut dnsmasq = switch.command("dnsmasq");
        dnsmasq.args([
            "--no-daemon",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
        ]);
        dnsmasq.arg("--local=/#/");
        dnsmasq.arg(format!("--addn-hosts={}/names", switch.dir().display()));
        let dnsmasq = Process::start("dnsmasq", &mut dnsmasq, &switch.dir().join("names.log"));
        let dnsmasq = dnsmasq.expect("start dnsmasq");
        let has_started = || dnsmasq.log().contains("started").then_some(());
        wait_until("dnsmasq has started", TIMEOUT, has_started).expect("wait for dnsmasq");
        Self {
            template,
            members: BTreeMap::new(),
            unused,
            servers: vec![dnsmasq],
            switch,
        }
    }

    /// Serves a directory as the only package source for the members' pip.
    pub fn serve_wheels(&mut self, dir: &Path) {
        let mut serve = self.switch.command("python3");
        serve.args(["-m", "http.server", "--bind", SWITCH_ADDRESS, "--directory"]);
        let log = self.switch.dir().join("wheels.log");
        let server = Process::start("the wheel server", serve.arg(dir).arg("80"), &log);
        self.servers.push(server.expect("start the wheel server"));
    }

    /// Creates the named members, replacing any existing ones, and runs their setup scripts concurrently to
    /// completion.
    pub fn create_members(&mut self, names: &[&str]) {
        for name in names {
            let (container, address) = self.unused.pop().expect("an unused container is left");
            let member = StackMember::new(format!("{STACK_NAME}-{name}"), container, address);
            self.members.insert((*name).to_owned(), member);
        }
        let mut hosts = String::new();
        for StackMember { address, name, .. } in self.members.values() {
            writeln!(hosts, "{address} {name}").expect("format a hosts entry");
        }
        std::fs::write(self.switch.dir().join("names"), hosts).expect("write the hosts file");
        assert_eq!(self.switch.signal_processes("--addn-hosts", Signal::HUP), 1);
        self.power_on(names);
        std::thread::scope(|threads| {
            for name in names {
                let (member, script) = (self.member(name), self.setup_script(name));
                threads.spawn(move || member.run(&script).unwrap_or_else(|err| panic!("{name}: {err}")));
            }
        });
    }

    /// Returns a member's setup script, preceded by the environment variables that the agent would set.
    fn setup_script(&self, name: &str) -> String {
        let (own_role, _) = name.rsplit_once('-').expect("the member name ends in a number");
        let roles = &self.template.roles;
        let own_role = roles
            .iter()
            .find(|role| role.name == own_role)
            .expect("the role exists");
        let mut script = String::new();
        let mut export = |name: &str, value: &str| {
            writeln!(script, "export MILLPOND_{}='{value}'", name.to_uppercase()).expect("format a variable");
        };
        export("stack", STACK_NAME);
        export("role", &own_role.name);
        export("member", &self.member(name).name);
        let dependencies = roles.iter().filter(|role| own_role.after.contains(&role.name));
        for role in dependencies.chain([own_role]) {
            let name = &role.name;
            if role.keeps_data {
                let member_names = (1..=role.members).map(|number| format!("{STACK_NAME}-{name}-{number}"));
                export(
                    &format!("{name}_members"),
                    &member_names.collect::<Vec<_>>().join(" "),
                );
            }
            export(&format!("{name}_port"), &role.member_port.to_string());
            for secret_name in &role.secrets {
                export(&format!("{name}_{secret_name}"), &secret(secret_name));
            }
        }
        script + &own_role.script
    }

    pub fn member(&self, name: &str) -> &StackMember {
        &self.members[name]
    }

    /// Simulates a power failure on the named members.
    pub fn power_off(&mut self, names: &[&str]) {
        for name in names {
            self.members
                .get_mut(*name)
                .expect("the member exists")
                .power_off();
        }
    }

    /// Boots the named members.
    pub fn power_on(&mut self, names: &[&str]) {
        for name in names {
            self.members.get_mut(*name).expect("the member exists").power_on();
        }
    }

    /// Fetches a page from a member as a host would. Returns `None` on any error.
    pub fn http_get(&self, name: &str, port: u16, path: &str) -> Option<String> {
        let mut curl = self.switch.command("curl");
        curl.args(["-fsS", "-m", "5", "--noproxy", "*"]);
        run(curl.arg(format!("http://{}:{port}{path}", self.member(name).address))).ok()
    }

    /// Waits until the named members pass their role's health check.
    pub fn wait_until_healthy(&self, names: &[&str]) {
        for name in names {
            let mut roles = self.template.roles.iter();
            let role = roles
                .find(|role| name.starts_with(&role.name))
                .expect("the role exists");
            let port = role.check_port.unwrap_or(role.member_port);
            let path = role.check_path.as_deref().expect("the role has a health check");
            wait_for(&format!("{name} is healthy"), || self.http_get(name, port, path));
        }
    }
}

/// Waits for a condition that takes seconds to become true and runs a program on each check.
pub fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    /// Polling continuously would take CPU time from the members.
    const POLL_INTERVAL: Duration = Duration::from_millis(500);
    let mut last_poll: Option<std::time::Instant> = None;
    let found = wait_until(what, TIMEOUT, || {
        if last_poll.is_some_and(|at| at.elapsed() < POLL_INTERVAL) {
            return None;
        }
        let found = condition();
        last_poll = Some(std::time::Instant::now());
        found
    });
    found.unwrap_or_else(|err| panic!("{err}"))
}

/// One stack member. Its disk persists across reboots until the member is dropped.
pub struct StackMember {
    /// Hostname.
    pub name: String,
    pub address: Ipv4Addr,
    // Declared first so that it is dropped before the container.
    systemd: Option<Systemd>,
    container: TestHost,
}

impl StackMember {
    fn new(name: String, container: TestHost, address: Ipv4Addr) -> Self {
        const SETUP_SCRIPT: &str = r#"echo "nameserver $1" > /etc/resolv.conf
# The Java package needs this directory, which a Debian built without manual pages lacks.
mkdir -p /usr/share/man/man1
echo 'Acquire::Retries 0;' > /etc/apt/apt.conf.d/no-mirror
printf '[global]\nno-index = true\nfind-links = http://%s/\ntrusted-host = %s\n' "$1" "$1" > /etc/pip.conf"#;
        run(container
            .command("sh")
            .args(["-ec", SETUP_SCRIPT, "sh", SWITCH_ADDRESS]))
        .expect("configure the member");
        Self {
            name,
            address,
            systemd: None,
            container,
        }
    }

    fn set_link_state(&self, state: &str) {
        run(self
            .container
            .command("ip")
            .args(["link", "set", "to-switch", state]))
        .expect("set the link state");
    }

    fn power_on(&mut self) {
        self.set_link_state("up");
        self.systemd = Some(Systemd::boot(&self.container, &self.name));
        // Accept `degraded`: some of Debian's own units fail in a container, which is irrelevant here.
        let has_booted = "systemctl is-system-running | grep -qx -e running -e degraded";
        wait_for("systemd has booted", || self.run(has_booted).ok());
    }

    /// Takes the link down first, so that peers see no orderly disconnect.
    fn power_off(&mut self) {
        self.set_link_state("down");
        self.systemd = None;
    }

    /// Runs a script as root in a minimal environment, as cloud-init does.
    pub fn run(&self, script: &str) -> Result<String, TestError> {
        let init = self.systemd.as_ref().expect("the member is running").init;
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &init.to_string(), "env", "-i", PATH]);
        run(command.args(["timeout", &TIMEOUT.as_secs().to_string(), "sh", "-c", script]))
    }

    /// Waits until `text` appears in a unit's journal.
    pub fn wait_for_log(&self, unit: &str, text: &str) {
        let search = format!("journalctl -o cat -u {unit} | grep -F '{text}'");
        wait_for(&format!("{unit} logs: {text}"), || self.run(&search).ok());
    }
}

impl Drop for StackMember {
    fn drop(&mut self) {
        if std::thread::panicking() && self.systemd.is_some() {
            let journal = self.run("journalctl -n 40 | cut -c -300");
            eprintln!("{}:\n{}", self.name, journal.unwrap_or_default());
        }
    }
}

/// A running systemd and all of its processes.
struct Systemd {
    /// PID of systemd as seen from the test.
    init: u32,
    _parent: Process,
    _cgroup: Cgroup,
}

impl Systemd {
    fn boot(container: &TestHost, name: &str) -> Self {
        let cgroup = Cgroup::new(&container.veth_name());
        let pid_file = container.run_path("init.pid");
        let _absent_on_first_boot = std::fs::remove_file(&pid_file);
        let mut boot = container.command("unshare");
        boot.args(["--pid", "--kill-child", "--mount", "--uts", "--ipc", "--cgroup"]);
        boot.args(["sh", "-c", include_str!("boot.sh"), "sh", name]);
        let mut in_cgroup = Command::new("sh");
        in_cgroup.args(["-ec", r#"echo $$ > "$0/cgroup.procs"; exec "$@""#]);
        in_cgroup
            .arg(&cgroup.0)
            .arg(boot.get_program())
            .args(boot.get_args());
        let log = container.dir().join("boot.log");
        let mut parent = Process::start("systemd", &mut in_cgroup, &log).expect("start systemd");
        let init = || std::fs::read_to_string(&pid_file).ok()?.trim().parse().ok();
        parent
            .wait_ready(TIMEOUT, || init().is_some())
            .expect("wait for systemd");
        Self {
            init: init().expect("read the PID of systemd"),
            _parent: parent,
            _cgroup: cgroup,
        }
    }
}

/// A child of the test's cgroup that serves as a member's cgroup root.
struct Cgroup(PathBuf);

impl Cgroup {
    fn new(name: &str) -> Self {
        let mount = run(Command::new("findmnt").args(["-nf", "-t", "cgroup2", "-o", "TARGET"]));
        let mount = mount.expect("cgroup v2 is mounted");
        let groups = std::fs::read_to_string("/proc/self/cgroup").expect("read the test's cgroups");
        let own_cgroup = groups.lines().find_map(|line| line.strip_prefix("0::/"));
        let path = Path::new(mount.trim())
            .join(own_cgroup.expect("the test is in a v2 cgroup"))
            .join(name);
        std::fs::create_dir_all(&path).expect("create the cgroup");
        Self(path)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _killed = std::fs::write(self.0.join("cgroup.kill"), "1");
        // Ignore a timeout: the test runner reports leaked processes.
        let _removed = wait_until("the cgroup is empty", TIMEOUT, || {
            run(Command::new("find").arg(&self.0).args(["-type", "d", "-delete"])).ok()
        });
    }
}
