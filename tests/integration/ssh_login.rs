//! SSH authentication against a real `sshd`: key files, passphrases, `ssh-agent`, passwords,
//! keyboard-interactive logins and jump hosts.

use ssh_client::{SshError, SshOptions, SshSession, SshTarget, connect};
use support::{
    ExecTarget, KeyKind, PASSWORD, SshAgent, SshClientHome, SshKey, SshServer, SshServerOptions, TestHost,
    USER,
};

/// A host with an SSH server whose key is already in the desktop's `known_hosts`.
struct Fixture {
    desktop: SshClientHome,
    host: TestHost,
    server: SshServer,
}

fn setup(options: &SshServerOptions) -> Fixture {
    let host = TestHost::new().expect("host is created");
    let server = SshServer::start(ExecTarget::TestHost(&host), options).expect("sshd starts");
    let desktop = SshClientHome::new().expect("desktop home is created");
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

    async fn connect(&self, options: &SshOptions) -> Result<SshSession, SshError> {
        connect(&self.target(), options).await
    }
}

impl Fixture {
    /// Returns the target for the user that has a password.
    fn password_user(&self) -> SshTarget {
        SshTarget {
            user: Some(USER.into()),
            ..self.target()
        }
    }

    fn with_password(&self, password: &str) -> SshOptions {
        let login = format!("{USER}@{}:22", self.host.address());
        SshOptions {
            secrets: [(login, password)].into_iter().collect(),
            ..self.desktop.ssh_options()
        }
    }
}

fn password_server_options() -> SshServerOptions {
    SshServerOptions {
        config: "PasswordAuthentication yes".into(),
        ..SshServerOptions::default()
    }
}

#[tokio::test]
async fn every_key_type_and_format_logs_in() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let keys: Vec<SshKey> = KeyKind::ALL
        .iter()
        .map(|&kind| {
            SshKey::generate(&desktop.ssh_path(&format!("{kind:?}")), kind, "").expect("key is generated")
        })
        .collect();
    let fixture = setup(&SshServerOptions {
        authorized_keys: keys.iter().map(|key| key.public.clone()).collect(),
        ..SshServerOptions::default()
    });
    for key in keys {
        let target = SshTarget {
            identity_file: Some(key.path.clone()),
            ..fixture.target()
        };
        let session = connect(&target, &fixture.desktop.ssh_options()).await;
        session.unwrap_or_else(|err| panic!("{}: {err:?}\n{}", key.path.display(), fixture.server.log()));
    }
}

#[tokio::test]
async fn default_key_files_are_tried_automatically() {
    let fixture = setup(&SshServerOptions::default());
    let key = SshKey::generate(&fixture.desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "")
        .expect("key is generated");
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let place = ExecTarget::TestHost(&fixture.host);
    let _server = fixture.server.restart(place, &options).expect("sshd restarts");
    let target = SshClientHome::target(fixture.host.address().to_string());
    connect(&target, &fixture.desktop.ssh_options())
        .await
        .expect("login succeeds");
}

#[tokio::test]
async fn encrypted_key_distinguishes_missing_and_wrong_passphrases() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let kinds = [
        KeyKind::Ed25519,
        KeyKind::Ecdsa256SmallSecret,
        KeyKind::Ecdsa521Pkcs8,
        KeyKind::RsaPem,
    ];
    for (index, kind) in kinds.into_iter().enumerate() {
        let path = desktop.ssh_path(&format!("key{index}"));
        let key = SshKey::generate(&path, kind, "open sesame").expect("key is generated");
        let fixture = setup(&SshServerOptions {
            authorized_keys: vec![key.public.clone()],
            ..SshServerOptions::default()
        });
        let target = SshTarget {
            identity_file: Some(path.clone()),
            ..fixture.target()
        };
        let secret_name = path.display().to_string();
        for (passphrase, wrong) in [(None, false), (Some("open barley"), true)] {
            let options = SshOptions {
                secrets: passphrase
                    .map(|text| (secret_name.clone(), text))
                    .into_iter()
                    .collect(),
                ..fixture.desktop.ssh_options()
            };
            match connect(&target, &options).await {
                Err(SshError::PassphraseNeeded {
                    path: prompted_path,
                    refused,
                }) => {
                    assert_eq!((prompted_path, refused), (path.clone(), wrong), "{kind:?}");
                }
                other => panic!("{kind:?} with {passphrase:?}: {other:?}"),
            }
        }
        let options = SshOptions {
            secrets: [(secret_name, "open sesame")].into_iter().collect(),
            ..fixture.desktop.ssh_options()
        };
        connect(&target, &options)
            .await
            .unwrap_or_else(|err| panic!("{kind:?}: {err:?}"));
    }
}

#[tokio::test]
async fn no_passphrase_prompt_for_a_key_the_server_rejects() {
    let fixture = setup(&SshServerOptions::default());
    let path = fixture.desktop.ssh_path("id_ed25519");
    SshKey::generate(&path, KeyKind::Ed25519, "open sesame").expect("key is generated");
    let error = fixture
        .connect(&fixture.desktop.ssh_options())
        .await
        .expect_err("login is refused");
    assert!(
        matches!(error, SshError::AuthenticationFailed { .. }),
        "{error:?}"
    );
}

#[tokio::test]
async fn ssh_agent_logs_in_without_reading_key_files() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let agent = SshAgent::start().expect("ssh-agent starts");
    for kind in [KeyKind::Rsa, KeyKind::Ecdsa256, KeyKind::Ed25519] {
        let key =
            SshKey::generate(&desktop.ssh_path(&format!("{kind:?}")), kind, "").expect("key is generated");
        agent.add_key(&key).expect("key is added to ssh-agent");
        let fixture = setup(&SshServerOptions {
            authorized_keys: vec![key.public],
            ..SshServerOptions::default()
        });
        let options = SshOptions {
            agent_socket: Some(agent.socket().to_owned()),
            ..fixture.desktop.ssh_options()
        };
        fixture
            .connect(&options)
            .await
            .unwrap_or_else(|err| panic!("{kind:?}: {err:?}"));
        let without_agent = fixture.connect(&fixture.desktop.ssh_options()).await;
        assert!(
            matches!(without_agent, Err(SshError::AuthenticationFailed { .. })),
            "{without_agent:?}"
        );
    }
}

#[tokio::test]
async fn identities_only_excludes_other_agent_keys() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let agent = SshAgent::start().expect("ssh-agent starts");
    let key = SshKey::generate(&desktop.ssh_path("other"), KeyKind::Ed25519, "").expect("key is generated");
    agent.add_key(&key).expect("key is added to ssh-agent");
    let fixture = setup(&SshServerOptions {
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    });
    fixture
        .desktop
        .write_ssh_file("config", "IdentitiesOnly yes\n")
        .expect("SSH config is written");
    let options = SshOptions {
        agent_socket: Some(agent.socket().to_owned()),
        ..fixture.desktop.ssh_options()
    };
    let error = fixture.connect(&options).await.expect_err("login is refused");
    assert!(
        matches!(error, SshError::AuthenticationFailed { .. }),
        "{error:?}"
    );
}

#[tokio::test]
async fn password_login_distinguishes_missing_and_wrong_passwords() {
    let fixture = setup(&password_server_options());
    connect(&fixture.password_user(), &fixture.with_password(PASSWORD))
        .await
        .expect("login succeeds");
    let wrong = connect(&fixture.password_user(), &fixture.with_password("wrong")).await;
    let none = connect(&fixture.password_user(), &fixture.desktop.ssh_options()).await;
    for (result, expected) in [(wrong, true), (none, false)] {
        match result {
            Err(SshError::AuthenticationFailed {
                user,
                password_possible,
                password_refused,
                ..
            }) => {
                assert_eq!(user, USER);
                assert!(password_possible);
                assert_eq!(password_refused, expected);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn password_is_not_sent_if_the_server_disables_passwords() {
    let fixture = setup(&SshServerOptions::default());
    let error = connect(&fixture.password_user(), &fixture.with_password(PASSWORD))
        .await
        .expect_err("login is refused");
    match error {
        SshError::AuthenticationFailed {
            password_possible,
            password_refused,
            tried,
            ..
        } => {
            assert!(!password_possible && !password_refused);
            assert_eq!(tried, Vec::<String>::new());
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn keyboard_interactive_password_prompt_gets_the_password() {
    let fixture = setup(&SshServerOptions {
        config: "UsePAM yes\nKbdInteractiveAuthentication yes\nPasswordAuthentication no".into(),
        ..SshServerOptions::default()
    });
    let session = connect(&fixture.password_user(), &fixture.with_password(PASSWORD)).await;
    session.unwrap_or_else(|err| panic!("{err:?}\n{}", fixture.server.log()));
}

#[tokio::test]
async fn server_requiring_key_and_password_gets_both() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key = SshKey::generate(&desktop.ssh_path("key"), KeyKind::Ed25519, "").expect("key is generated");
    let fixture = setup(&SshServerOptions {
        authorized_keys: vec![key.public],
        config: "PasswordAuthentication yes\nAuthenticationMethods publickey,password".into(),
        ..SshServerOptions::default()
    });
    let target = SshTarget {
        identity_file: Some(key.path),
        ..fixture.password_user()
    };
    connect(&target, &fixture.with_password(PASSWORD))
        .await
        .expect("login succeeds");
    match connect(&target, &fixture.desktop.ssh_options()).await {
        Err(SshError::AuthenticationFailed {
            password_possible: true,
            ..
        }) => {}
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn explicit_identity_file_must_exist_and_be_a_key() {
    let fixture = setup(&SshServerOptions::default());
    fixture
        .desktop
        .write_ssh_file("letter", "Dear machine, let me in.")
        .expect("text file is written");
    let with_identity = |name: &str| SshTarget {
        identity_file: Some(fixture.desktop.ssh_path(name)),
        ..fixture.target()
    };
    let options = fixture.desktop.ssh_options();
    let missing = connect(&with_identity("missing"), &options)
        .await
        .expect_err("missing file is reported");
    assert!(matches!(missing, SshError::ReadFile { .. }), "{missing:?}");
    let not_a_key = connect(&with_identity("letter"), &options)
        .await
        .expect_err("invalid key is reported");
    assert!(matches!(not_a_key, SshError::BadKey { .. }), "{not_a_key:?}");
}

#[tokio::test]
async fn jump_host_chain_verifies_every_host_key() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let jump_host = TestHost::new().expect("host is created");
    let jump_server = SshServer::start(ExecTarget::TestHost(&jump_host), &options).expect("sshd starts");
    // These servers listen on the jump host's loopback, so they are reachable only through it.
    let on_loopback = |port| SshServerOptions {
        port,
        listen: "127.0.0.1",
        ..options.clone()
    };
    let inner = SshServer::start(ExecTarget::TestHost(&jump_host), &on_loopback(2201)).expect("sshd starts");
    let innermost =
        SshServer::start(ExecTarget::TestHost(&jump_host), &on_loopback(2202)).expect("sshd starts");
    let config = format!(
        "Host gate\n HostName {}\nHost inner\n HostName 127.0.0.1\n Port 2201\n ProxyJump gate\n\
         Host innermost\n HostName 127.0.0.1\n Port 2202\n ProxyJump gate,inner\n",
        jump_host.address()
    );
    desktop
        .write_ssh_file("config", &config)
        .expect("SSH config is written");
    desktop
        .trust_host_keys(&jump_host.address().to_string(), &jump_server)
        .expect("host key is recorded");
    desktop
        .trust_host_keys("[127.0.0.1]:2201", &inner)
        .expect("host key is recorded");

    connect(&SshClientHome::target("inner"), &desktop.ssh_options())
        .await
        .expect("SSH connects through one jump host");
    match connect(&SshClientHome::target("innermost"), &desktop.ssh_options()).await {
        Err(SshError::HostKeyUnknown { address, .. }) => assert_eq!(address, "127.0.0.1:2202"),
        other => panic!("{other:?}"),
    }
    desktop
        .trust_host_keys("[127.0.0.1]:2202", &innermost)
        .expect("host key is recorded");
    let session = connect(&SshClientHome::target("innermost"), &desktop.ssh_options())
        .await
        .expect("SSH connects through two jump hosts");
    assert_eq!(session.address(), "127.0.0.1:2202");
}
