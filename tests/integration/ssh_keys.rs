//! Less common SSH key sources, tested against a real `sshd`: `ssh-agent`, hardware security keys, user
//! certificates and legacy PEM formats.

use std::path::Path;
use std::process::Command;

use ssh_client::{SshError, SshOptions, SshTarget, connect, public_keys};
use support::{
    ExecTarget, KeyKind, SecurityKeyAgent, SshAgent, SshClientHome, SshKey, SshServer, SshServerOptions,
    TestHost,
};

struct Fixture {
    desktop: SshClientHome,
    host: TestHost,
    server: SshServer,
}

fn setup(desktop: SshClientHome, authorized: &[&SshKey], config: &str) -> Fixture {
    let host = TestHost::new().expect("host is created");
    let options = SshServerOptions {
        authorized_keys: authorized.iter().map(|key| key.public.clone()).collect(),
        config: config.into(),
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts");
    desktop
        .trust_host_keys(&host.address().to_string(), &server)
        .expect("host key is recorded");
    Fixture {
        desktop,
        host,
        server,
    }
}

impl Fixture {
    fn target(&self) -> SshTarget {
        SshClientHome::target(self.host.address().to_string())
    }

    fn with_agent(&self, socket: &Path) -> SshOptions {
        SshOptions {
            agent_socket: Some(socket.to_owned()),
            ..self.desktop.ssh_options()
        }
    }
}

#[tokio::test]
async fn public_keys_include_agent_keys_or_generate_a_new_one() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let agent = SshAgent::start().expect("ssh-agent starts");
    let key = SshKey::generate(&desktop.ssh_path("vault"), KeyKind::Ed25519, "").expect("key is generated");
    agent.add_key(&key).expect("key is added to ssh-agent");
    let home = tempfile::tempdir().expect("empty home directory is created");
    let without_comment = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    for config in ["", "IdentityAgent none\n", "IdentityAgent %d/.ssh/agent\n"] {
        desktop
            .write_ssh_file("config", config)
            .expect("SSH config is written");
        let options = SshOptions {
            agent_socket: Some(agent.socket().to_owned()),
            ..desktop.ssh_options()
        };
        let keys = public_keys(home.path(), &options)
            .await
            .expect("public keys are listed");
        let is_offered = keys
            .iter()
            .any(|line| without_comment(line) == without_comment(&key.public));
        assert_eq!(is_offered, config.is_empty(), "{config}: {keys:?}");
        assert_eq!(
            keys.len(),
            1,
            "expected the agent's key or one generated key: {keys:?}"
        );
        assert_eq!(home.path().join(".ssh/id_ed25519").exists(), !config.is_empty());
    }
}

#[tokio::test]
async fn identity_file_public_key_selects_the_agents_private_key() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let agent = SshAgent::start().expect("ssh-agent starts");
    let key = SshKey::generate(&desktop.ssh_path("vault"), KeyKind::Ed25519, "").expect("key is generated");
    agent.add_key(&key).expect("key is added to ssh-agent");
    std::fs::remove_file(&key.path).expect("private key file is removed");
    let fixture = setup(desktop, &[&key], "");
    for name in ["vault.pub", "vault"] {
        let config = format!("IdentitiesOnly yes\nIdentityFile %d/.ssh/{name}\n");
        fixture
            .desktop
            .write_ssh_file("config", &config)
            .expect("SSH config is written");
        connect(&fixture.target(), &fixture.with_agent(agent.socket()))
            .await
            .unwrap_or_else(|err| panic!("{name}: {err:?}"));
        let Err(SshError::AuthenticationFailed { left: skipped, .. }) =
            connect(&fixture.target(), &fixture.desktop.ssh_options()).await
        else {
            panic!("expected authentication to fail without ssh-agent")
        };
        assert!(skipped[0].contains("no ssh-agent"), "{skipped:?}");
    }
}

#[tokio::test]
async fn security_key_needs_ssh_agent_and_the_error_names_the_remedy() {
    let agent = SecurityKeyAgent::start().expect("ssh-agent starts");
    let desktop = SshClientHome::new().expect("desktop home is created");
    desktop
        .write_ssh_file("id_ed25519_sk.pub", &agent.public)
        .expect("public key file is written");
    let other =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let key = SshKey {
        path: desktop.ssh_path("id_ed25519_sk"),
        public: agent.public.clone(),
    };
    let fixture = setup(desktop, &[&key], "");
    connect(&fixture.target(), &fixture.with_agent(agent.socket()))
        .await
        .unwrap_or_else(|err| panic!("{err:?}\n{}", fixture.server.log()));
    match connect(&fixture.target(), &fixture.desktop.ssh_options()).await {
        Err(SshError::AuthenticationFailed {
            left: skipped, tried, ..
        }) => {
            assert!(skipped[0].contains("ssh-add"), "{skipped:?}");
            assert_eq!(
                tried.len(),
                1,
                "the next key must still be tried: {}",
                other.public
            );
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn user_certificate_from_a_trusted_ca_logs_in() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let authority =
        SshKey::generate(&desktop.ssh_path("authority"), KeyKind::Ed25519, "").expect("key is generated");
    let sshd_config = format!("TrustedUserCAKeys {}.pub", authority.path.display());
    let agent = SshAgent::start().expect("ssh-agent starts");
    let mut keys = Vec::new();
    for kind in [KeyKind::Ed25519, KeyKind::Rsa, KeyKind::Ecdsa256] {
        let key =
            SshKey::generate(&desktop.ssh_path(&format!("{kind:?}")), kind, "").expect("key is generated");
        let mut sign = Command::new("ssh-keygen");
        sign.args(["-q", "-I", "ada", "-n", "root", "-s"]);
        support::run(sign.arg(&authority.path).arg(&key.path)).expect("user key is signed");
        keys.push(key);
    }
    let fixture = setup(desktop, &[], &sshd_config);
    for key in &keys {
        let target = SshTarget {
            identity_file: Some(key.path.clone()),
            ..fixture.target()
        };
        let by_file = connect(&target, &fixture.desktop.ssh_options()).await;
        by_file.unwrap_or_else(|err| panic!("{}: {err:?}\n{}", key.public, fixture.server.log()));
    }
    // The private key is in `ssh-agent`, and the certificate in a separately named file.
    agent.add_key(&keys[0]).expect("key is added to ssh-agent");
    let certificate = format!("{}-cert.pub", keys[0].path.display());
    std::fs::rename(certificate, fixture.desktop.ssh_path("day-pass")).expect("certificate is renamed");
    let config = "CertificateFile ~/.ssh/day-pass\nIdentityFile none\n";
    fixture
        .desktop
        .write_ssh_file("config", config)
        .expect("SSH config is written");
    connect(&fixture.target(), &fixture.with_agent(agent.socket()))
        .await
        .unwrap_or_else(|err| panic!("{err:?}\n{}", fixture.server.log()));
}

#[tokio::test]
async fn legacy_encrypted_pem_keys_decrypt_with_their_passphrase() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let rsa = SshKey::generate(&desktop.ssh_path("rsa"), KeyKind::RsaPem, "").expect("key is generated");
    let curve =
        SshKey::generate(&desktop.ssh_path("ec"), KeyKind::Ecdsa384Pem, "").expect("key is generated");
    let fixture = setup(desktop, &[&rsa, &curve], "");
    for (kind, key) in [("rsa", &rsa), ("ec", &curve)] {
        for cipher in ["-aes128", "-aes192", "-aes256", "-des3"] {
            let path = fixture.desktop.ssh_path(&format!("{kind}{cipher}"));
            let mut encrypt = Command::new("openssl");
            encrypt.args([kind, cipher, "-passout", "pass:open sesame", "-in"]);
            encrypt.arg(&key.path).arg("-out").arg(&path);
            if kind == "rsa" {
                encrypt.arg("-traditional");
            }
            support::run(&mut encrypt).expect("key is encrypted");
            let target = SshTarget {
                identity_file: Some(path.clone()),
                ..fixture.target()
            };
            let with_passphrase = |passphrase: &str| SshOptions {
                secrets: [(path.display().to_string(), passphrase)].into_iter().collect(),
                ..fixture.desktop.ssh_options()
            };
            connect(&target, &with_passphrase("open sesame"))
                .await
                .unwrap_or_else(|err| panic!("{kind} {cipher}: {err:?}"));
            let wrong = connect(&target, &with_passphrase("open barley")).await;
            assert!(
                matches!(wrong, Err(SshError::PassphraseNeeded { refused: true, .. })),
                "{kind} {cipher}: {wrong:?}"
            );
        }
    }
}

#[tokio::test]
async fn agent_keys_are_tried_up_to_the_servers_attempt_limit() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let agent = SshAgent::start().expect("ssh-agent starts");
    let mut last = None;
    for number in 0..9 {
        let path = desktop.ssh_path(&format!("key-{number}"));
        let key = SshKey::generate(&path, KeyKind::Ed25519, "").expect("key is generated");
        agent.add_key(&key).expect("key is added to ssh-agent");
        last = Some(key);
    }
    let last = last.expect("at least one key was generated");
    let high_limit = setup(desktop, &[&last], "MaxAuthTries 20");
    connect(&high_limit.target(), &high_limit.with_agent(agent.socket()))
        .await
        .expect("ninth key logs in");

    let default_limit = setup(
        SshClientHome::new().expect("desktop home is created"),
        &[&last],
        "",
    );
    match connect(&default_limit.target(), &default_limit.with_agent(agent.socket())).await {
        Err(SshError::AuthenticationFailed { left: skipped, .. }) => {
            assert!(skipped[0].contains("IdentityFile"), "{skipped:?}");
        }
        other => panic!("{other:?}"),
    }
}
