//! The SSH client honours the user's `ssh_config` as OpenSSH does, tested against a real `sshd`.

use api::client::TransportError as _;
use ssh_client::{SshError, SshOptions, connect};
use support::{ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions, TestHost};

/// A host whose key is in `known_hosts`, and a desktop whose login key has a non-default file name.
struct Fixture {
    desktop: SshClientHome,
    host: TestHost,
    key: SshKey,
    _server: SshServer,
}

fn setup() -> Fixture {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key = SshKey::generate(&desktop.ssh_path("id_lab"), KeyKind::Ed25519, "").expect("key is generated");
    let host = TestHost::new().expect("host is created");
    let options = SshServerOptions {
        port: 2222,
        authorized_keys: vec![key.public.clone()],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts");
    let name = format!("[{}]:2222", host.address());
    desktop
        .trust_host_keys(&name, &server)
        .expect("host key is recorded");
    Fixture {
        desktop,
        host,
        key,
        _server: server,
    }
}

impl Fixture {
    /// Writes an SSH config with the settings that every test needs. `overrides` comes first and therefore
    /// takes precedence.
    fn configure(&self, overrides: &str) {
        let text = format!(
            "{overrides}\nHost *\n  HostName {}\n  Port 2222\n  IdentityFile {}\n",
            self.host.address(),
            self.key.path.display()
        );
        self.desktop
            .write_ssh_file("config", &text)
            .expect("SSH config is written");
    }

    async fn try_connect(&self) -> Result<(), SshError> {
        connect(&SshClientHome::target("atlas"), &self.desktop.ssh_options())
            .await
            .map(drop)
    }
}

#[tokio::test]
async fn match_exec_expansions_and_includes_are_resolved_like_openssh() {
    let fixture = setup();
    for overrides in [
        "Match originalhost atlas exec \"test %n = atlas\"\n  User root\nMatch exec false\n  Port 1",
        "Host atlas\n  IdentityFile ${HOME}/nowhere\n  IdentityFile %d/.ssh/id_lab\n  IdentitiesOnly yes",
        "Include conf.d/*",
    ] {
        std::fs::create_dir_all(fixture.desktop.ssh_path("conf.d/a-folder")).expect("directory is created");
        fixture.configure(overrides);
        fixture
            .try_connect()
            .await
            .unwrap_or_else(|err| panic!("{overrides}: {err:?}"));
    }
}

#[tokio::test]
async fn invalid_config_line_is_reported_with_its_location() {
    let fixture = setup();
    fixture.configure("Host atlas\n  Port many");
    let error = fixture.try_connect().await.expect_err("config is rejected");
    let location = format!("{}:2:", fixture.desktop.ssh_path("config").display());
    assert!(error.to_string().starts_with(&location), "{error}");
}

#[tokio::test]
async fn proxy_command_is_used_and_its_stderr_is_reported() {
    let fixture = setup();
    // bash's `/dev/tcp` avoids a dependency on netcat.
    let relay = "bash -c 'exec 3<>/dev/tcp/%h/%p; cat <&3 & exec cat >&3'";
    fixture.configure(&format!("Host atlas\n  ProxyCommand {relay}"));
    fixture
        .try_connect()
        .await
        .expect("SSH connects through the proxy command");

    fixture.configure("Host atlas\n  ProxyCommand sh -c 'echo log in with your browser >&2'");
    let error = fixture
        .try_connect()
        .await
        .expect_err("proxy command fails")
        .to_api();
    assert!(error.message.contains("log in with your browser"), "{error}");

    // Whichever of the two keywords comes first wins, so `ProxyCommand none` disables the later `ProxyJump`.
    fixture.configure("Host atlas\n  ProxyCommand none\nHost *\n  ProxyJump nowhere.invalid");
    fixture.try_connect().await.expect("SSH connects directly");
}

#[tokio::test]
async fn host_key_can_be_accepted_without_a_known_hosts_file() {
    let fixture = setup();
    fixture.configure("Host atlas\n  UserKnownHostsFile /dev/null");
    let Err(SshError::HostKeyUnknown { fingerprint, .. }) = fixture.try_connect().await else {
        panic!("expected an unknown host key");
    };
    let options = SshOptions {
        accepted_fingerprints: vec![fingerprint],
        ..fixture.desktop.ssh_options()
    };
    connect(&SshClientHome::target("atlas"), &options)
        .await
        .expect("accepted host key is trusted");
    fixture.configure("Host atlas\n  UserKnownHostsFile /dev/null\n  StrictHostKeyChecking no");
    fixture
        .try_connect()
        .await
        .expect("host key is trusted without strict checking");
}

#[tokio::test]
async fn large_known_hosts_file_is_supported() {
    let fixture = setup();
    fixture.configure("");
    let known_hosts =
        std::fs::read_to_string(fixture.desktop.ssh_path("known_hosts")).expect("known_hosts is read");
    let key = fixture
        .key
        .public
        .split(' ')
        .take(2)
        .collect::<Vec<_>>()
        .join(" ");
    let filler: Vec<String> = (0..20_000)
        .map(|index| format!("host-{index}.example {key}\n"))
        .collect();
    fixture
        .desktop
        .write_ssh_file("known_hosts", &(filler.concat() + &known_hosts))
        .expect("known_hosts is written");
    fixture.try_connect().await.expect("SSH connects");
}
