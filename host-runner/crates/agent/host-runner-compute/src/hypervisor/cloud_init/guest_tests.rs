//! Tests of the vendor-data scripts, run against a temporary directory that simulates the guest's root.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::Value;

use super::tests::{read_seed_file, record_with_cloud_init};
use super::{GuestAgentPolicy, ensure_seed_disk};

/// Builds a seed disk and returns its user-data and the parts of its vendor-data.
fn seed(user: &str, user_data: &str, guest_agent: GuestAgentPolicy) -> (String, Vec<Value>) {
    let dir = tempfile::tempdir().unwrap();
    let mut record = record_with_cloud_init();
    let settings = record.spec.first_boot.as_mut().unwrap();
    (settings.user, settings.user_data) = (user.to_owned(), Some(user_data.to_owned()));
    let path = ensure_seed_disk(dir.path(), &record, guest_agent, Some([10, 77, 3, 4].into()))
        .unwrap()
        .unwrap()
        .path;
    let vendor_data = read_seed_file(&path, "vendor-data");
    let parts = serde_json::from_str(vendor_data.split_once('\n').unwrap().1).unwrap();
    (read_seed_file(&path, "user-data"), parts)
}

fn vendor_script(user: &str, guest_agent: GuestAgentPolicy, name: &str) -> Option<String> {
    let (_, parts) = seed(user, "#cloud-config\n", guest_agent);
    let part = parts.iter().find(|part| part["filename"] == name)?;
    part["content"].as_str().map(str::to_owned)
}

struct FakeGuest(tempfile::TempDir);

impl FakeGuest {
    /// Creates a guest whose `PATH` has only text tools, so that no script can touch the accounts or packages
    /// of the host.
    fn new() -> Self {
        let guest = Self(tempfile::tempdir().unwrap());
        for tool in ["awk", "grep", "mv", "rm", "sed", "sync", "timeout"] {
            guest.add_program(
                tool,
                &format!("exec \"$(PATH=/usr/bin:/bin command -v {tool})\" \"$@\""),
            );
        }
        guest
    }

    fn write(&self, path: &str, content: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.0.path().join(path)).unwrap_or_default()
    }

    fn add_program(&self, name: &str, body: &str) {
        self.write(&format!("tools/{name}"), &format!("#!/bin/sh\n{body}\n"));
    }

    /// Adds a program that logs its call to `calls` and exits with `status`.
    fn add_recorder(&self, name: &str, status: u8) {
        self.add_program(name, &format!("echo {name} \"$@\" >> calls; exit {status}"));
    }

    fn run(&self, script: &str) {
        let mut script = script.replace("-x /bin/bash", "-x bin/bash");
        for dir in ["etc/", "run/", "sys/"] {
            script = script.replace(&format!("/{dir}"), dir);
        }
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", &script])
            .current_dir(self.0.path())
            .env("PATH", self.0.path().join("tools"));
        let output = shell.output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    }
}

#[test]
fn login_user_merges_with_any_form_of_users() {
    let config = |user_data: &str| -> Value {
        let (_, parts) = seed("admin", user_data, GuestAgentPolicy::Skip);
        serde_json::from_str(parts[0]["content"].as_str().unwrap().split_once('\n').unwrap().1).unwrap()
    };
    let with_list = config("#cloud-config\nusers: [bob]\n");
    assert_eq!(with_list["users"][0]["primary_group"], "admin");
    for pass in ["merge_how", "merge_type"] {
        assert!(with_list[pass].as_str().unwrap().contains("list(append)"));
    }
    assert!(
        with_list["user"].is_null(),
        "the image's default user stays available"
    );
    for users in ["bob", "{bob: true}", ""] {
        assert_eq!(
            config(&format!("#cloud-config\nusers: {users}\n"))["user"]["name"],
            "admin"
        );
    }
}

#[test]
fn user_script_starts_with_shebang() {
    assert_eq!(
        seed("ada", "\u{feff}\n#!/bin/sh\n", GuestAgentPolicy::Skip).0,
        "#!/bin/sh\n"
    );
}

#[test]
fn finish_login_adds_shell_doas_rule_and_missing_keys() {
    let guest = FakeGuest::new();
    guest.write("etc/passwd", "ada:x:1000:1000::home:/bin/bash\n");
    guest.write("etc/doas.d/wheel.conf", "permit persist :wheel\n");
    guest.add_recorder("doas", 0);
    guest.write(
        "home/.ssh/authorized_keys",
        "ssh-rsa AAAAown\nssh-rsa AAAAboth one\n",
    );
    guest.write(
        "run/millpond-keys",
        "ssh-rsa AAAAboth two\nno-pty ssh-rsa AAAAmissing\n",
    );
    for _repeated in 0..2 {
        guest.run(&vendor_script("ada", GuestAgentPolicy::Skip, "millpond-finish-login").unwrap());
    }
    assert_eq!(guest.read("etc/passwd"), "ada:x:1000:1000::home:/bin/sh\n");
    assert_eq!(guest.read("etc/doas.d/zz-millpond.conf"), "permit nopass ada\n");
    assert_eq!(
        guest.read("home/.ssh/authorized_keys"),
        "ssh-rsa AAAAown\nssh-rsa AAAAboth one\nno-pty ssh-rsa AAAAmissing\n"
    );
}

#[test]
fn only_placeholder_accounts_are_removed() {
    assert_eq!(
        vendor_script("ada", GuestAgentPolicy::Skip, "millpond-free-user-name"),
        None
    );
    for (account, calls) in [
        (
            "operator:x:11:0:operator:/root:/sbin/nologin\n",
            "userdel operator\n",
        ),
        ("operator:x:1000:37::/home/operator:/bin/bash\n", ""),
    ] {
        let guest = FakeGuest::new();
        guest.write("etc/passwd", account);
        guest.add_recorder("userdel", 0);
        guest.run(&vendor_script("operator", GuestAgentPolicy::Skip, "millpond-free-user-name").unwrap());
        assert_eq!(guest.read("calls"), calls);
    }
}

#[test]
fn guest_agent_is_installed_if_possible() {
    assert_eq!(
        vendor_script("ada", GuestAgentPolicy::Skip, "millpond-guest-agent"),
        None
    );
    let install = vendor_script("ada", GuestAgentPolicy::Install, "millpond-guest-agent").unwrap();
    for manager in ["apt-get", "dnf", "apk"] {
        for (port, status, is_started) in [
            ("org.qemu.guest_agent.0", 0, true),
            ("org.qemu.guest_agent.0", 1, false),
            ("other", 0, false),
        ] {
            let guest = FakeGuest::new();
            guest.write("sys/class/virtio-ports/vport0p1/name", port);
            guest.add_recorder(manager, status);
            guest.add_recorder("systemctl", 0);
            guest.run(&install);
            let calls = guest.read("calls");
            assert_eq!(calls.contains(manager), port != "other", "{calls}");
            assert_eq!(calls.contains("start qemu-guest-agent"), is_started, "{calls}");
        }
    }
}

#[test]
fn shared_addresses_are_exempt_from_ssh_penalties_where_sshd_knows_them() {
    const FILE: &str = "etc/ssh/sshd_config.d/90-millpond-shared-addresses.conf";
    let script = vendor_script("ada", GuestAgentPolicy::Skip, "millpond-ssh-penalties").unwrap();
    let guest = FakeGuest::new();
    guest.write("etc/ssh/sshd_config.d/50-cloud-init.conf", "");
    let boot = |sshd_status, own_config: &str| {
        guest.add_recorder("sshd", sshd_status);
        guest.write("etc/ssh/sshd_config", own_config);
        guest.run(&script);
        guest.read(FILE)
    };

    let setting = "\nPerSourcePenaltyExemptList 10.77.255.0/24,10.77.0.0/24\n";
    for _ in 0..2 {
        assert!(boot(0, "#PerSourcePenaltyExemptList none").ends_with(setting));
    }
    assert_eq!(boot(1, ""), "", "an older sshd would not start");
    assert_eq!(boot(0, " persourcepenaltyexemptlist 192.0.2.1"), "");
}
