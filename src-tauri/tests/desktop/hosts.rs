//! Tests of host management: adding and removing hosts, SSH login prompts, disconnection and reconnection.

use std::time::Duration;

use api::{ErrorCode, EventBody, Failure, Instance, PortForward, RunState};
use millpond_backend::contract::{
    ActivityKind, AddHostOutcome, AddHostRequest, ConnectionState, InstanceAction, LoginChallenge,
    LoginCredentials, PortTunnel,
};
use planner::Refusal;
use planner::placement::PlacementPreview;
use ssh_client::SshError;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use millpond_backend::commands::Command;
use millpond_backend::dial::local::{LocalAgent, LocalAgentError, LocalAgentPaths};

use crate::harness::{
    activity_kinds, add_host_command, create_command, find_instance, setup, ssh_address, tiny_request,
};
use crate::mock_agent::{MockAgent, now};

#[tokio::test]
async fn unreachable_host_keeps_last_state_and_catches_up() {
    let mut fixture = setup().await;
    let created: Instance = fixture
        .desktop
        .call(create_command(None))
        .await
        .expect("create instance");
    fixture.agent.boot(created.id);
    fixture
        .desktop
        .wait_for_activity("the instance is ready", |entry| {
            entry.kind == ActivityKind::InstanceReady
        })
        .await;
    fixture.agent.stop().await;
    let offline = fixture
        .desktop
        .wait_until("the host is unreachable", |snapshot| {
            matches!(snapshot.hosts[0].connection, ConnectionState::Unreachable { .. })
        })
        .await;
    assert_eq!(
        offline.instances[0].instance.state,
        RunState::Running,
        "the last known state must be kept"
    );
    assert!(offline.hosts[0].info.is_some());
    let preview: PlacementPreview = fixture
        .desktop
        .call(Command::PlacementPreview {
            request: tiny_request(),
            is_migration: false,
        })
        .await
        .expect("preview placement");
    assert_eq!(preview.verdicts[0].refusals, [Refusal::Unreachable]);
    assert_eq!(
        fixture
            .desktop
            .call_err(create_command(Some(offline.hosts[0].id)))
            .await,
        ErrorCode::Unreachable
    );

    fixture
        .agent
        .state()
        .instances
        .get_mut(&created.id)
        .expect("instance exists")
        .state = RunState::Failed;
    fixture
        .agent
        .state()
        .instances
        .get_mut(&created.id)
        .expect("instance exists")
        .failure = Some(Failure {
        code: ErrorCode::EngineFailed,
        message: "QEMU exited".into(),
        log: String::new(),
        at: now(),
    });
    fixture.agent.restart();
    let entries = fixture
        .desktop
        .wait_for_activity("the failure is logged", |entry| {
            entry.kind == ActivityKind::InstanceFailed
        })
        .await;
    let failed = entries
        .iter()
        .find(|entry| entry.kind == ActivityKind::InstanceFailed)
        .expect("failure entry exists");
    assert_eq!(
        failed.error.as_ref().map(|error| error.code),
        Some(ErrorCode::EngineFailed)
    );
    fixture.desktop.local_host().await;
    let outages: Vec<_> = entries
        .iter()
        .filter(|entry| entry.kind == ActivityKind::HostUnreachable)
        .collect();
    assert_eq!(
        outages.len(),
        1,
        "an outage must be logged once, regardless of retries"
    );
}

#[tokio::test]
async fn manual_reconnect_skips_backoff() {
    let mut fixture = setup().await;
    fixture.agent.stop().await;
    let has_long_backoff = |snapshot: &millpond_backend::contract::PoolSnapshot| match &snapshot.hosts[0]
        .connection
    {
        ConnectionState::Unreachable { retry_at, since, .. } => retry_at.unix_ms() - since.unix_ms() > 5_000,
        _ => false,
    };
    let offline = fixture
        .desktop
        .wait_until("the backoff exceeds five seconds", has_long_backoff)
        .await;
    fixture.agent.restart();
    let reconnect = Command::HostReconnect {
        host: offline.hosts[0].id,
        credentials: LoginCredentials::default(),
        accepted_agent: None,
    };
    let requested_at = tokio::time::Instant::now();
    fixture.desktop.call::<()>(reconnect).await.expect("reconnect");
    fixture.desktop.local_host().await;
    assert!(requested_at.elapsed() < Duration::from_secs(5));
}

#[tokio::test]
async fn lost_events_trigger_new_snapshot() {
    let fixture = setup().await;
    let created: Instance = fixture
        .desktop
        .call(create_command(None))
        .await
        .expect("create instance");
    {
        // Change the state without an event and discard the event history, so that only a new snapshot
        // reveals the change.
        let mut state = fixture.agent.state();
        state
            .instances
            .get_mut(&created.id)
            .expect("instance exists")
            .state = RunState::Stopped;
        state.discard_events();
        state.epoch += 1;
    }
    fixture.agent.emit_usage(10.0);
    fixture
        .desktop
        .wait_until("the instance is stopped", |snapshot| {
            find_instance(&snapshot.instances, "tiny-1")
                .is_some_and(|placed| placed.instance.state == RunState::Stopped)
        })
        .await;
}

#[tokio::test]
async fn hosts_persist_and_local_host_comes_first() {
    let fixture = setup().await;
    let boreas = MockAgent::start(fixture.dir.path(), "boreas", 2);
    fixture.dialer.register("boreas", &boreas);
    let outcome: AddHostOutcome = fixture
        .desktop
        .call(add_host_command("boreas", None))
        .await
        .expect("add host");
    let AddHostOutcome::Added { host } = outcome else {
        panic!("expected the host to be added, got {outcome:?}")
    };
    assert_eq!(host.name, "boreas", "the name must default to the host name");
    assert!(matches!(host.connection, ConnectionState::Connected { .. }));
    assert_eq!(
        fixture.desktop.call_err(add_host_command("boreas", None)).await,
        ErrorCode::MachineKnown,
        "the address is already in the pool"
    );
    fixture.dialer.register("boreas.lan", &boreas);
    assert_eq!(
        fixture
            .desktop
            .call_err(add_host_command("boreas.lan", None))
            .await,
        ErrorCode::MachineKnown,
        "the host is already in the pool under another address"
    );

    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let restored = desktop.connected_host("boreas").await;
    assert_eq!(restored.id, host.id);
    let snapshot = desktop.snapshot().await;
    assert_eq!(snapshot.hosts.len(), 2);
    let local_id = snapshot.hosts[0].id;
    assert_ne!(local_id, host.id);

    let remove = |host| Command::HostRemove { host };
    desktop.call::<()>(remove(host.id)).await.expect("remove host");
    assert_eq!(
        desktop.call_err(remove(host.id)).await,
        ErrorCode::MachineNotFound
    );
    assert_eq!(desktop.call_err(remove(local_id)).await, ErrorCode::WrongState);
    assert!(
        boreas.state().host.hostname == "boreas",
        "removing a host must not modify it"
    );
    let desktop = desktop.restart(&fixture.dialer).await;
    assert_eq!(desktop.snapshot().await.hosts.len(), 1);
    assert!(activity_kinds(&desktop.activity().await).contains(&ActivityKind::HostRemoved));
}

#[tokio::test]
async fn password_is_never_written_to_disk() {
    let fixture = setup().await;
    let boreas = MockAgent::start(fixture.dir.path(), "boreas", 2);
    fixture.dialer.register("boreas", &boreas);
    let secret = "correct-horse-battery";
    fixture
        .desktop
        .call::<AddHostOutcome>(add_host_command("boreas", Some(secret)))
        .await
        .expect("add host");
    assert_eq!(
        fixture
            .desktop
            .call_err(add_host_command("nowhere", Some(secret)))
            .await,
        ErrorCode::AgentMissing
    );
    let was_used = fixture
        .dialer
        .attempts
        .lock()
        .expect("lock is not poisoned")
        .iter()
        .any(|credentials| {
            let password = credentials.secrets.get("ada@boreas:22");
            password.is_some_and(|password| password.as_str() == secret)
        });
    assert!(was_used, "the password must reach the dialer");
    fixture
        .desktop
        .wait_for_activity("the refusal is logged", |entry| {
            entry.kind == ActivityKind::CommandFailed
        })
        .await;
    fixture.desktop.app.shut_down().await;
    let mut files = 0;
    for file in std::fs::read_dir(fixture.desktop.dir.path().join("data")).expect("list data directory") {
        let bytes = std::fs::read(file.expect("read directory entry").path()).expect("read file");
        let found = bytes
            .windows(secret.len())
            .any(|window| window == secret.as_bytes());
        assert!(!found, "the password was written to a file");
        files += 1;
    }
    assert!(files > 0);
}

#[tokio::test]
async fn invalid_host_is_rejected_before_dialling() {
    let fixture = setup().await;
    let attempts_before = fixture
        .dialer
        .attempts
        .lock()
        .expect("lock is not poisoned")
        .len();
    for host in ["", "-oProxyCommand=x", "a b", "a\nb", &"x".repeat(256)] {
        assert_eq!(
            fixture.desktop.call_err(add_host_command(host, None)).await,
            ErrorCode::InvalidName,
            "{host:?}"
        );
    }
    let add_named = |name: &str| Command::HostAdd {
        request: AddHostRequest {
            address: ssh_address("boreas"),
            name: Some(name.into()),
            credentials: LoginCredentials::default(),
        },
    };
    assert_eq!(
        fixture.desktop.call_err(add_named(" ")).await,
        ErrorCode::InvalidName
    );
    assert_eq!(
        fixture.desktop.call_err(add_named("a\u{7}")).await,
        ErrorCode::InvalidName
    );
    assert_eq!(
        fixture
            .dialer
            .attempts
            .lock()
            .expect("lock is not poisoned")
            .len(),
        attempts_before
    );
}

#[tokio::test]
async fn login_prompts_are_presented_one_at_a_time() {
    let fixture = setup().await;
    let boreas = MockAgent::start(fixture.dir.path(), "boreas", 2);
    fixture.dialer.register("boreas", &boreas);
    fixture.dialer.fail_with("boreas", |credentials| {
        if !credentials
            .accepted_fingerprints
            .contains(&"SHA256:good".to_owned())
        {
            return Some(SshError::HostKeyUnknown {
                address: "boreas:22".into(),
                key_type: "ssh-ed25519".into(),
                fingerprint: "SHA256:good".into(),
            });
        }
        let passphrase = credentials.secrets.get("/home/a/.ssh/id");
        if passphrase.is_none_or(|passphrase| passphrase.as_str() != "open") {
            return Some(SshError::PassphraseNeeded {
                path: "/home/a/.ssh/id".into(),
                refused: passphrase.is_some(),
            });
        }
        let password = credentials.secrets.get("ada@boreas:22");
        let rejected = password.is_some();
        password
            .is_none_or(|password| password.as_str() != "horse")
            .then(|| SshError::AuthenticationFailed {
                address: "boreas:22".into(),
                user: "ada".into(),
                tried: vec!["key /home/a/.ssh/id".into()],
                left: Vec::new(),
                person_needed: false,
                password_possible: true,
                password_refused: rejected,
            })
    });
    let request =
        |fingerprint: Option<&str>, passphrase: Option<&str>, password: Option<&str>| Command::HostAdd {
            request: AddHostRequest {
                address: ssh_address("boreas"),
                name: None,
                credentials: LoginCredentials {
                    accepted_fingerprints: fingerprint.map(str::to_owned).into_iter().collect(),
                    secrets: [("/home/a/.ssh/id", passphrase), ("ada@boreas:22", password)]
                        .into_iter()
                        .filter_map(|(key, secret)| Some((key.to_owned(), secret?.to_owned())))
                        .collect(),
                },
            },
        };
    let trusted = Some("SHA256:good");
    let steps = [
        (request(None, None, None), "confirm_host_key"),
        (request(Some("SHA256:other"), None, None), "confirm_host_key"),
        (request(trusted, None, None), "passphrase_needed"),
        (request(trusted, Some("shut"), None), "passphrase_needed refused"),
        (request(trusted, Some("open"), None), "password_needed"),
        (
            request(trusted, Some("open"), Some("cow")),
            "password_needed refused",
        ),
        (request(trusted, Some("open"), Some("horse")), "added"),
    ];
    for (command, expected) in steps {
        let outcome: AddHostOutcome = fixture.desktop.call(command).await.expect("get add-host outcome");
        let actual = match &outcome {
            AddHostOutcome::Added { .. } => "added",
            AddHostOutcome::ConfirmHostKey { host_key } => {
                assert_eq!(host_key.fingerprint, "SHA256:good");
                "confirm_host_key"
            }
            AddHostOutcome::PasswordNeeded { login, rejected, .. } => {
                assert_eq!(login, "ada@boreas:22");
                if *rejected {
                    "password_needed refused"
                } else {
                    "password_needed"
                }
            }
            AddHostOutcome::PassphraseNeeded { rejected: true, .. } => "passphrase_needed refused",
            AddHostOutcome::PassphraseNeeded { rejected: false, .. } => "passphrase_needed",
            AddHostOutcome::ChallengeReceived { .. } => "questions_asked",
            AddHostOutcome::InstallNeeded { .. } => "install_needed",
        };
        assert_eq!(actual, expected);
        let host_count = fixture.desktop.snapshot().await.hosts.len();
        assert_eq!(
            host_count,
            if actual == "added" { 2 } else { 1 },
            "unexpected host count after {actual}"
        );
    }
}

#[tokio::test]
async fn password_must_be_entered_again_after_restart() {
    let fixture = setup().await;
    let boreas = MockAgent::start(fixture.dir.path(), "boreas", 2);
    fixture.dialer.register("boreas", &boreas);
    fixture
        .desktop
        .call::<AddHostOutcome>(add_host_command("boreas", Some("horse")))
        .await
        .expect("add host");
    fixture.dialer.fail_with("boreas", |credentials| {
        let password = credentials.secrets.get("ada@boreas:22");
        password.is_none().then(|| SshError::AuthenticationFailed {
            address: "boreas:22".into(),
            user: "ada".into(),
            tried: Vec::new(),
            left: Vec::new(),
            person_needed: false,
            password_possible: true,
            password_refused: false,
        })
    });
    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let is_refused = |snapshot: &millpond_backend::contract::PoolSnapshot| {
        matches!(snapshot.hosts[1].connection, ConnectionState::Refused { .. })
    };
    let snapshot = desktop.wait_until("the login is refused", is_refused).await;
    let reconnect = Command::HostReconnect {
        host: snapshot.hosts[1].id,
        credentials: LoginCredentials {
            secrets: [("ada@boreas:22".to_owned(), "horse".to_owned())].into(),
            ..LoginCredentials::default()
        },
        accepted_agent: None,
    };
    desktop.call::<()>(reconnect).await.expect("reconnect");
    desktop.connected_host("boreas").await;
}

#[tokio::test]
async fn verification_code_is_requested_on_add_and_reconnect() {
    let fixture = setup().await;
    let boreas = MockAgent::start(fixture.dir.path(), "boreas", 2);
    fixture.dialer.register("boreas", &boreas);
    fixture.dialer.require_code("boreas", "123456");
    let reply = |challenge, reply: &str| Command::LoginAnswer {
        challenge,
        answers: vec![reply.to_owned()],
    };
    let first_outcome: AddHostOutcome = fixture
        .desktop
        .call(add_host_command("boreas", None))
        .await
        .expect("get add-host outcome");
    let AddHostOutcome::ChallengeReceived { challenge } = first_outcome else {
        panic!("expected a login challenge, got {first_outcome:?}")
    };
    assert_eq!(challenge.login, "ada@boreas:22");
    assert_eq!(challenge.prompts[0].text, "Verification code: ");
    let outcome: Option<AddHostOutcome> = fixture
        .desktop
        .call(reply(challenge.id, "123456"))
        .await
        .expect("respond to challenge");
    assert!(
        matches!(outcome, Some(AddHostOutcome::Added { .. })),
        "{outcome:?}"
    );
    assert_eq!(
        fixture.desktop.call_err(reply(challenge.id, "123456")).await,
        ErrorCode::TimedOut,
        "a challenge can only be answered once"
    );

    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let is_refused = |snapshot: &millpond_backend::contract::PoolSnapshot| {
        matches!(snapshot.hosts[1].connection, ConnectionState::Refused { .. })
    };
    let host = desktop.wait_until("the login is refused", is_refused).await.hosts[1].id;
    let reconnect = Command::HostReconnect {
        host,
        credentials: LoginCredentials::default(),
        accepted_agent: None,
    };
    let challenge: Option<LoginChallenge> = desktop.call(reconnect).await.expect("reconnect");
    let challenge = challenge.expect("server sends a challenge");
    let outcome: Option<AddHostOutcome> = desktop
        .call(reply(challenge.id, "123456"))
        .await
        .expect("respond to challenge");
    assert_eq!(
        outcome, None,
        "a reconnect reports its result through the connection state"
    );
    desktop.connected_host("boreas").await;
}

#[tokio::test]
async fn host_names_are_unique() {
    let fixture = setup().await;
    // An IP address is not used as a name, so each host is named after the host name it reports.
    for (number, address) in [(2, "192.0.2.1"), (3, "192.0.2.2")] {
        let agent = MockAgent::start(fixture.dir.path(), address, number);
        agent.state().host.hostname = "debian".into();
        fixture.dialer.register(address, &agent);
        fixture
            .desktop
            .call::<AddHostOutcome>(add_host_command(address, None))
            .await
            .expect("add host");
    }
    let names: Vec<String> = fixture
        .desktop
        .snapshot()
        .await
        .hosts
        .into_iter()
        .map(|host| host.name)
        .collect();
    assert_eq!(names[1..], ["debian", "debian-2"]);
    let third = MockAgent::start(fixture.dir.path(), "b3", 4);
    fixture.dialer.register("b3", &third);
    let named = Command::HostAdd {
        request: AddHostRequest {
            address: ssh_address("b3"),
            name: Some("debian".into()),
            credentials: LoginCredentials::default(),
        },
    };
    assert_eq!(fixture.desktop.call_err(named).await, ErrorCode::NameTaken);
}

#[tokio::test]
async fn local_agent_errors_include_cause_and_remedy() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let log = dir.path().join("host-runner.log");
    let paths = |binary: Option<&str>| LocalAgentPaths {
        socket: Some(dir.path().join("api.sock")),
        runtime_dir: None,
        binary: binary.map(Into::into),
    };
    let not_running = LocalAgent::new(paths(None), log.clone())
        .connect()
        .await
        .expect_err("no agent is running");
    assert!(
        matches!(not_running, LocalAgentError::NotRunning { .. }),
        "{not_running:?}"
    );
    let error = not_running.to_api();
    assert_eq!(error.code, ErrorCode::AgentMissing);
    assert_eq!(error.details["remedy"], "host-runner serve".into());
    assert!(error.message.contains("api.sock"), "{}", error.message);

    let missing = LocalAgent::new(paths(Some("/nowhere/host-runner")), log.clone());
    let missing = missing.connect().await.expect_err("binary does not exist");
    assert!(matches!(missing, LocalAgentError::Start { .. }), "{missing:?}");

    let exiting_agent = LocalAgent::new(paths(Some("/bin/false")), log.clone());
    let exited = exiting_agent
        .connect()
        .await
        .expect_err("agent exits immediately");
    assert!(matches!(exited, LocalAgentError::Exited { .. }), "{exited:?}");
    let throttled = exiting_agent
        .connect()
        .await
        .expect_err("restart is rate-limited");
    assert!(
        matches!(throttled, LocalAgentError::NotRunning { .. }),
        "{throttled:?}"
    );
}

#[tokio::test]
async fn host_unreachable_at_startup_shows_cached_state() {
    let fixture = setup().await;
    let mut boreas = fixture.add_boreas().await;
    let host_id = fixture.desktop.snapshot().await.hosts[1].id;
    let created: Instance = fixture
        .desktop
        .call(create_command(Some(host_id)))
        .await
        .expect("create instance");
    boreas.boot(created.id);
    fixture
        .desktop
        .wait_for_activity("the instance is ready", |entry| {
            entry.kind == ActivityKind::InstanceReady
        })
        .await;
    boreas.stop().await;
    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let offline = desktop
        .wait_until("the host is unreachable", |snapshot| {
            matches!(snapshot.hosts[1].connection, ConnectionState::Unreachable { .. })
        })
        .await;
    assert_eq!(
        offline.hosts[1].info.as_ref().map(|host| host.hostname.as_str()),
        Some("boreas")
    );
    let cached = find_instance(&offline.instances, "tiny-1").expect("cached instance is shown");
    assert_eq!((cached.host, cached.instance.state), (host_id, RunState::Running));
    boreas.state().instances.clear();
    boreas.restart();
    desktop.connected_host("boreas").await;
    assert!(
        desktop.snapshot().await.instances.is_empty(),
        "the current state must replace the cached state"
    );
}

#[tokio::test]
async fn changed_agent_identity_requires_confirmation_and_logs_no_deletions() {
    let mut fixture = setup().await;
    fixture
        .desktop
        .call::<Instance>(create_command(None))
        .await
        .expect("create instance");
    fixture.agent.stop().await;
    let other_agent = MockAgent::start(fixture.dir.path(), "roots", 77);
    fixture.dialer.register("local", &other_agent);
    let is_refused = |current: &millpond_backend::contract::PoolSnapshot| match &current.hosts[0].connection {
        ConnectionState::Refused { error } => error.code == ErrorCode::AnotherAgent,
        _ => false,
    };
    let current = fixture
        .desktop
        .wait_until("the connection is refused because the agent changed", is_refused)
        .await;
    assert!(find_instance(&current.instances, "tiny-1").is_some());

    let accept = Command::HostReconnect {
        host: current.hosts[0].id,
        credentials: LoginCredentials::default(),
        accepted_agent: Some(other_agent.state().host.id),
    };
    fixture.desktop.call::<()>(accept).await.expect("reconnect");
    let current = fixture.desktop.local_host().await;
    assert_eq!(current.info.map(|host| host.hostname), Some("roots".into()));
    assert!(fixture.desktop.snapshot().await.instances.is_empty());
    let entries = fixture
        .desktop
        .wait_for_activity("the connection is logged", |entry| {
            entry.kind == ActivityKind::HostConnected
        })
        .await;
    assert!(!activity_kinds(&entries).contains(&ActivityKind::InstanceDeleted));
}

#[tokio::test]
async fn deleted_instance_name_is_not_reused() {
    let fixture = setup().await;
    let first: Instance = fixture
        .desktop
        .call(create_command(None))
        .await
        .expect("create instance");
    let delete = Command::InstanceAct {
        host: fixture.desktop.snapshot().await.hosts[0].id,
        instance: first.id,
        action: InstanceAction::Delete,
    };
    fixture
        .desktop
        .call::<Option<Instance>>(delete)
        .await
        .expect("delete instance");
    fixture
        .desktop
        .wait_until("the instance is deleted", |snapshot| {
            snapshot.instances.is_empty()
        })
        .await;
    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    desktop.local_host().await;
    let second: Instance = desktop.call(create_command(None)).await.expect("create instance");
    assert_eq!(
        (first.spec.name.as_str(), second.spec.name.as_str()),
        ("tiny-1", "tiny-2")
    );
}

#[tokio::test]
async fn remote_port_forward_is_tunnelled_to_local_host() {
    let fixture = setup().await;
    let boreas = fixture.add_boreas().await;
    let host = fixture.desktop.snapshot().await.hosts[1].id;
    let created: Instance = fixture
        .desktop
        .call(create_command(Some(host)))
        .await
        .expect("create instance");
    let open = || Command::PortTunnelOpen {
        instance: created.id,
        guest_port: 80,
    };
    assert_eq!(
        fixture.desktop.call_err(open()).await,
        ErrorCode::WrongState,
        "the instance has no port forward yet"
    );

    // Stand in for a guest service behind a port forward on its host.
    let guest = TcpListener::bind("127.0.0.1:0").await.expect("bind listener");
    let host_port = guest.local_addr().expect("get listener address").port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = guest.accept().await {
            let mut received = Vec::new();
            stream.read_to_end(&mut received).await.expect("read request");
            received.reverse();
            stream.write_all(&received).await.expect("write response");
        }
    });
    let mut running = created.clone();
    running.ports = vec![PortForward {
        guest: 80,
        host: host_port,
        open: false,
        pool: None,
    }];
    boreas.emit(EventBody::InstanceChanged { instance: running });
    fixture
        .desktop
        .wait_until("the port forward is reported", |snapshot| {
            !snapshot.instances[0].instance.ports.is_empty()
        })
        .await;

    let tunnel: PortTunnel = fixture.desktop.call(open()).await.expect("open tunnel");
    assert_eq!(
        fixture
            .desktop
            .call::<PortTunnel>(open())
            .await
            .expect("open tunnel again"),
        tunnel
    );
    let payload: Vec<u8> = (0..3_000_000_u32).map(|number| number.to_le_bytes()[0]).collect();
    for _ in 0..2 {
        let stream = TcpStream::connect(&tunnel.address)
            .await
            .expect("connect to tunnel");
        let (mut reader, mut writer) = stream.into_split();
        let send = async {
            writer.write_all(&payload).await.expect("write request");
            writer.shutdown().await.expect("shut down write half");
        };
        let mut response = Vec::new();
        let ((), read) = tokio::join!(send, reader.read_to_end(&mut response));
        read.expect("read response");
        assert!(
            response.iter().eq(payload.iter().rev()),
            "{} bytes",
            response.len()
        );
    }
}

#[tokio::test]
async fn reinstall_replaces_the_instance_on_its_host() {
    let fixture = setup().await;
    let first: Instance = fixture
        .desktop
        .call(create_command(None))
        .await
        .expect("create instance");
    let host = fixture.desktop.snapshot().await.hosts[0].id;
    let reinstall = Command::InstanceAct {
        host,
        instance: first.id,
        action: InstanceAction::Reinstall,
    };
    let second: Instance = fixture.desktop.call(reinstall).await.expect("reinstall instance");
    assert_ne!(second.id, first.id);
    assert_eq!(second.reset_of, Some(first.id));
    assert_eq!(second.spec, first.spec);
    let snapshot = fixture
        .desktop
        .wait_until("only the new instance remains", |snapshot| {
            snapshot.instances.len() == 1
        })
        .await;
    assert_eq!(
        (snapshot.instances[0].instance.id, snapshot.instances[0].host),
        (second.id, host)
    );
}
