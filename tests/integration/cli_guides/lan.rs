//! Three unconfigured hosts and a desktop on one LAN, as the guides describe them.

use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use support::{AgentOptions, ExecTarget, KeyKind, SshKey, SshServer, SshServerOptions, TestHost, run};

use crate::agent_host::AgentHost;

pub const HOST_NAMES: [&str; 3] = ["atlas", "borea", "cygnus"];
/// An unused address on the LAN.
pub const VIRTUAL_IP: &str = "198.19.7.200";
/// A container registry on the desktop.
pub const REGISTRY: &str = "198.19.7.254:5000";

/// A computer with `host-runner` on its path and a home directory of its own.
pub struct Desktop(pub TestHost);

impl Desktop {
    pub fn new() -> Self {
        Self::with_program(&support::host_runner().expect("agent binary is built"))
    }

    pub fn with_program(program: &Path) -> Self {
        let host = TestHost::new().expect("desktop is created");
        host.install_binary(program).expect("binary is installed");
        // `ssh` takes the home directory from the user database, of which the test host has a private copy.
        let home = host.dir().join("root");
        std::fs::create_dir_all(home.join(".ssh")).expect("home directory is created");
        let passwd = host.dir().join("passwd");
        let users = std::fs::read_to_string(&passwd).expect("user database is readable");
        let users = format!("root:x:0:0::{}:/bin/sh\n{users}", home.display());
        std::fs::write(passwd, users).expect("user database is written");
        Self(host)
    }

    pub fn home(&self) -> std::path::PathBuf {
        self.0.dir().join("root")
    }

    /// Returns a command that runs in the home directory, with none of the test's environment.
    pub fn command(&self) -> Command {
        let mut command = self.0.command("env");
        command
            .arg("--ignore-environment")
            .arg("--chdir")
            .arg(self.home());
        command.arg(format!("HOME={}", self.home().display()));
        command.args(["USER=root", "PATH=/usr/local/bin:/usr/bin:/bin"]);
        command
    }
}

pub struct Lan {
    // Drop order matters: the servers run on the hosts, which hang on the desktop's switch.
    _ssh_servers: Vec<SshServer>,
    pub hosts: [AgentHost; 3],
    pub desktop: Desktop,
    ssh_options: SshServerOptions,
}

impl Lan {
    pub fn new() -> Self {
        Self::with_arm_hosts(&[])
    }

    /// The agents of these hosts run emulated ARM guests.
    pub fn with_arm_hosts(arm_hosts: &[&str]) -> Self {
        Self::start(arm_hosts, &[])
    }

    /// The agents find these programs before the installed ones.
    pub fn with_programs(programs: &[&Path]) -> Self {
        Self::start(&[], programs)
    }

    fn start(arm_hosts: &[&str], programs: &[&Path]) -> Self {
        let (desktop, hosts) = (
            Desktop::new(),
            HOST_NAMES.map(|name| start_host(name, arm_hosts.contains(&name), programs)),
        );
        let switch = desktop.0.act_as_switch(hosts.iter().map(|host| &host.netns));
        switch.expect("hosts are connected");
        let ssh_dir = desktop.home().join(".ssh");
        let key =
            SshKey::generate(&ssh_dir.join("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
        let options = SshServerOptions {
            authorized_keys: vec![key.public],
            ..SshServerOptions::default()
        };
        let (mut servers, mut config, mut known_hosts) = (Vec::new(), String::new(), String::new());
        for ((host, name), number) in hosts.iter().zip(HOST_NAMES).zip(1..) {
            let server = SshServer::start(ExecTarget::TestHost(&host.netns), &options).expect("sshd starts");
            let _ = writeln!(config, "Host {name}\n  HostName 198.19.7.{number}");
            let _ = writeln!(known_hosts, "198.19.7.{number} {}", server.host_keys[0].public);
            servers.push(server);
        }
        std::fs::write(ssh_dir.join("config"), config).expect("SSH configuration is written");
        std::fs::write(ssh_dir.join("known_hosts"), known_hosts).expect("known hosts are written");
        Self {
            _ssh_servers: servers,
            hosts,
            desktop,
            ssh_options: options,
        }
    }

    /// Starts a further host, with the address 198.19.7.`number`.
    pub fn add_host(&self, name: &str, number: u8) -> (SshServer, AgentHost) {
        let host = start_host(name, false, &[]);
        self.plug_in(&host.netns, number);
        let server =
            SshServer::start(ExecTarget::TestHost(&host.netns), &self.ssh_options).expect("sshd starts");

        let script = format!(
            "printf 'Host {name}\\n  HostName 198.19.7.{number}\\n' >>.ssh/config
            echo '198.19.7.{number} {}' >>.ssh/known_hosts",
            server.host_keys[0].public.trim()
        );
        self.try_shell(&script).expect("SSH configuration is extended");
        (server, host)
    }

    /// Connects a computer to the LAN, with the address 198.19.7.`number`.
    pub fn plug_in(&self, host: &TestHost, number: u8) {
        let port = format!("port{number}");
        let plugged = self.desktop.0.add_veth_pair(&port, host, "to-switch");
        plugged.expect("host is plugged in");

        let attach = ["link", "set", &port, "master", "switch"];
        run(self.desktop.0.command("ip").args(attach)).expect("port is attached");
        let address = [
            "address",
            "add",
            &format!("198.19.7.{number}/24"),
            "dev",
            "to-switch",
        ];
        run(host.command("ip").args(address)).expect("address is added");
    }

    pub fn try_shell(&self, script: &str) -> Result<String, support::TestError> {
        run(self
            .desktop
            .command()
            .args(["MILLPOND_HOST=root@atlas", "sh", "-ec", script]))
    }

    #[track_caller]
    pub fn expect(&self, script: &str, text: &str) {
        println!("$ {script}");
        let output = self
            .try_shell(&format!("exec 2>&1; ({script}) || echo status $?"))
            .expect("shell runs");
        println!("{output}");
        let has_failed = output
            .lines()
            .last()
            .is_some_and(|last| last.starts_with("status "));
        assert!(output.contains(text) && !has_failed, "expected {text:?}");
    }

    /// Repeats a script until `text` is all that it prints.
    #[track_caller]
    pub fn wait_for_output(&self, script: &str, text: &str) {
        let has_text = || {
            self.try_shell(&format!("sleep 2; {script}"))
                .ok()
                .filter(|output| output.trim() == text)
        };
        support::wait_until(text, std::time::Duration::from_secs(600), has_text).expect(script);
    }

    #[track_caller]
    pub fn wait_for_page(&self, port: u16, text: &str) {
        self.wait_for_output(&format!("curl -fsS -m 20 http://{VIRTUAL_IP}:{port}/"), text);
    }

    /// Opens a name in a Chromium that trusts `root.pem`. It shows a page of its own for any fault of the certificate.
    #[track_caller]
    pub fn expect_in_browser(&self, host_name: &str, text: &str) {
        let trust = "rm -rf .pki; mkdir -p .pki/nssdb; certutil -d sql:.pki/nssdb -N --empty-password
            certutil -d sql:.pki/nssdb -A -t C,, -n pool -i root.pem";
        let open = format!(
            "chromium --headless --no-sandbox --disable-gpu --disable-background-networking --user-data-dir=browser \
             --host-resolver-rules='MAP {host_name} {VIRTUAL_IP}, MAP * ~NOTFOUND' --dump-dom https://{host_name}/ 2>/dev/null"
        );
        self.expect(&format!("{trust}; {open}"), text);
    }

    pub fn start_registry(&self) -> support::Process {
        let (home, mut serve) = (self.desktop.home(), self.desktop.command());
        let settings = format!(
            "version: 0.1\nhttp: {{addr: '{REGISTRY}'}}\nstorage: {{filesystem: {{rootdirectory: registry}}}}"
        );
        std::fs::write(home.join("registry.yaml"), settings).expect("file is written");
        serve.args(["docker-registry", "serve", "registry.yaml"]);
        support::Process::start("the registry", &mut serve, &home.join("registry.log"))
            .expect("registry starts")
    }

    /// Runs one command line of `millpondctl` on the desktop, connected to `atlas`.
    pub fn cli(&self, line: &str) -> Result<String, support::TestError> {
        let mut command = self.desktop.command();
        run(command
            .args(["MILLPOND_HOST=root@atlas", "millpondctl"])
            .args(line.split(' ')))
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (host, name) in self.hosts.iter().zip(HOST_NAMES) {
                let log = host.agent.log();
                let lines: Vec<&str> = log.lines().filter(|line| !line.contains("request")).collect();
                eprintln!(
                    "end of the log of {name}:\n{}",
                    lines[lines.len().saturating_sub(20)..].join("\n")
                );
            }
        }
    }
}

/// Starts an agent that sees `name` as its host name.
fn start_host(name: &str, is_arm: bool, programs: &[&Path]) -> AgentHost {
    let netns = TestHost::new().expect("host is created");
    let program = support::host_runner().expect("agent binary is built");
    for program in programs.iter().chain([&program.as_path()]) {
        netns.install_binary(program).expect("binary is installed");
    }

    let wrapper = netns.dir().join("agent");
    let script = format!(
        "#!/bin/sh\nexec unshare --uts sh -c 'hostname {name} && exec \"$0\" \"$@\"' '{}' \"$@\"\n",
        program.display()
    );
    std::fs::write(&wrapper, script).expect("wrapper is written");
    std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755))
        .expect("wrapper is executable");
    let options = AgentOptions {
        binary: Some(wrapper),
        with_tiny_image: !is_arm,
        environment: Vec::from_iter(is_arm.then(|| ("HOST_RUNNER_TEST_ARCHITECTURE", "aarch64".into()))),
        ..AgentOptions::default()
    };
    AgentHost::start(netns, options)
}
