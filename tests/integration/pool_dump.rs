//! `millpondctl pool dump` against real SSH servers: several hosts merged into one inventory.

use std::process::{Command, Output};

use planner::inventory::Inventory;
use support::{
    AgentOptions, AgentProcess, ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions,
    TestHost,
};

/// A host with an agent and an SSH server.
struct RemoteHost {
    // Drop order matters: the host must be dropped last.
    server: SshServer,
    _agent: AgentProcess,
    host: TestHost,
}

impl RemoteHost {
    fn start(key: &SshKey) -> Self {
        let host = TestHost::new().expect("host is created");
        let place = ExecTarget::TestHost(&host);
        let program = support::host_runner().expect("agent binary is built");
        host.install_binary(&program).expect("agent binary is installed");
        let agent = AgentProcess::start(place, AgentOptions::default()).expect("agent starts");
        let options = SshServerOptions {
            authorized_keys: vec![key.public.clone()],
            ..SshServerOptions::default()
        };
        let server = SshServer::start(place, &options).expect("sshd starts");
        Self {
            server,
            _agent: agent,
            host,
        }
    }

    fn ssh_destination(&self) -> String {
        format!("root@{}", self.host.address())
    }
}

/// Runs `millpondctl pool dump` with the desktop's home directory and SSH configuration.
fn run_pool_dump(desktop: &SshClientHome, hosts: &[&RemoteHost]) -> Output {
    let ssh_dir = desktop.ssh_path("");
    let mut command = Command::new(support::host_runner().expect("agent binary is built"));
    command
        .args(["pool", "dump"])
        .env(
            "HOME",
            ssh_dir.parent().expect("SSH directory is in the home directory"),
        )
        .env_remove("SSH_AUTH_SOCK");
    for remote in hosts {
        command.arg("--host").arg(remote.ssh_destination());
    }
    command.output().expect("pool dump runs")
}

fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn pool_dump_merges_ssh_hosts_into_one_inventory() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let (first, second) = (RemoteHost::start(&key), RemoteHost::start(&key));

    // The command never prompts: an unknown host key is an error that names the remedy.
    let refused = run_pool_dump(&desktop, &[&first, &second]);
    assert_eq!(refused.status.code(), Some(1));
    let stderr = stderr_of(&refused);
    assert!(stderr.contains("presented an unknown host key"), "{stderr}");
    assert!(stderr.contains("connect with `ssh` once"), "{stderr}");
    assert!(stderr.contains("cannot query any host"), "{stderr}");

    for remote in [&first, &second] {
        let address = remote.host.address().to_string();
        desktop
            .trust_host_keys(&address, &remote.server)
            .expect("host key is recorded");
    }
    // A host that is given twice appears once.
    let output = run_pool_dump(&desktop, &[&first, &second, &first]);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let text = String::from_utf8(output.stdout).expect("output is UTF-8");
    let inventory = Inventory::from_json(&text).expect("output is a valid inventory");
    assert_eq!(inventory.machines.len(), 2, "{text}");
    assert!(inventory.machines.iter().all(|host| host.usage.is_some()));
}
