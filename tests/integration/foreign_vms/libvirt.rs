//! A libvirt host in its own namespaces, with the distribution's `libvirtd`, an SSH server and a bridge.

use std::path::Path;
use std::time::Duration;

use api::SourceServer;
use support::{ExecTarget, Process, SshServer, SshServerOptions, TestHost, run, wait_until};

pub const ADDRESS: &str = "198.19.9.1";

/// Gives libvirt private directories, turns off what needs an init system, and creates the bridge `br0`.
const SETUP_SCRIPT: &str = r#"set -eu
for dir in /etc/libvirt /var/lib /var/log /var/cache; do mount -t tmpfs libvirt $dir; done
cat > /etc/libvirt/qemu.conf <<END
user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
END
echo 'auth_unix_rw = "none"' > /etc/libvirt/libvirtd.conf
echo 'libvirt-qemu:x:64055:64055::/:/bin/false' >> /etc/passwd
{ cat /etc/group; echo 'libvirt-qemu:x:64055:'; } > /run/group
mount --bind /run/group /etc/group
ip link add br0 up type bridge
ip addr add "$1/24" dev br0
ip link set lan master br0
"#;

/// A running libvirt host.
pub struct LibvirtHost {
    // Drop order matters: dropping the namespace last kills any process that is left in it.
    ssh: SshServer,
    daemon: Process,
    pub netns: TestHost,
}

impl LibvirtHost {
    /// Starts libvirt on a host whose interface `lan` leads to the LAN. `authorized_key` may log in as root.
    pub fn start(netns: TestHost, authorized_key: String) -> Self {
        run(netns.command("sh").args(["-c", SETUP_SCRIPT, "sh", ADDRESS])).expect("libvirt is configured");
        let log = netns.dir().join("libvirtd.log");
        let mut daemon = Process::start("libvirtd", &mut netns.command("/usr/sbin/libvirtd"), &log)
            .expect("libvirtd starts");
        let is_ready = || run(netns.command("virsh").args(["-c", "qemu:///system", "list"])).is_ok();
        daemon
            .wait_ready(Duration::from_secs(60), is_ready)
            .expect("libvirtd responds");
        let options = SshServerOptions {
            authorized_keys: vec![authorized_key],
            ..SshServerOptions::default()
        };
        let ssh = SshServer::start(ExecTarget::TestHost(&netns), &options).expect("sshd starts");
        Self { ssh, daemon, netns }
    }

    /// Returns how an importing host logs in with its import key.
    pub fn server(&self) -> SourceServer {
        SourceServer {
            address: ADDRESS.to_owned(),
            port: None,
            user: "root".to_owned(),
            password: None,
            fingerprint: Some(
                self.ssh.host_keys[0]
                    .fingerprint()
                    .expect("fingerprint is computed"),
            ),
        }
    }

    pub fn virsh(&self, arguments: &[&str]) -> String {
        let output = run(self
            .netns
            .command("virsh")
            .args(["-c", "qemu:///system"])
            .args(arguments));
        output.unwrap_or_else(|err| panic!("{err}\n{}", self.daemon.log()))
    }

    pub fn define_and_start(&self, name: &str, xml: &Path) {
        self.virsh(&["define", &xml.to_string_lossy()]);
        self.virsh(&["start", name]);
    }

    pub fn shut_down(&self, name: &str, timeout: Duration) {
        self.virsh(&["shutdown", name]);
        let is_off = || self.virsh(&["domstate", name]).contains("shut off").then_some(());
        wait_until("the domain is shut off", timeout, is_off).expect("guest shuts down");
    }
}
