//! Instance lifecycle on a remote host, with a real agent and guest reached through a real `sshd`.

use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, GuestStream, RequestContext};
use api::{
    BootProgress, CreateInstance, ErrorCode, EventBody, Instance, InstanceSpec, Mib, PortForwardSpec,
    RunState, StopInstance,
};
use futures::StreamExt;
use ssh_client::{CloseReason, SshSession, SshTarget, connect};
use support::{
    AgentOptions, AgentProcess, ExecTarget, KeyKind, Process, SshClientHome, SshKey, SshServer,
    SshServerOptions, TestHost, USER, wait_until_async,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use uuid::Uuid;

use crate::guest_console::{log_in, read_until, run_in_guest};

/// Generous, because emulated guests share two cores with all other tests.
const BOOT_TIMEOUT: Duration = Duration::from_secs(180);
/// Logged by `sshd` when a session runs a command.
const COMMAND_SESSION_LOG: &str = "Starting session: command";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

struct Fixture {
    client: Client,
    context: RequestContext,
    session: SshSession,
    // Drop order matters: dropping the host after its services kills any process that is left on it.
    server: SshServer,
    agent: AgentProcess,
    host: TestHost,
    desktop: SshClientHome,
}

async fn setup(sshd_config: &str) -> Fixture {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let host = TestHost::new().expect("host is created");
    let place = ExecTarget::TestHost(&host);
    host.install_binary(&support::host_runner().expect("agent binary is built"))
        .expect("agent binary is installed");
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    let agent = AgentProcess::start(place, options).expect("agent starts");
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        config: sshd_config.into(),
        ..SshServerOptions::default()
    };
    let server = SshServer::start(place, &options).expect("sshd starts");
    desktop
        .trust_host_keys(&host.address().to_string(), &server)
        .expect("host key is recorded");
    let (session, client) = connect_client(&desktop, &host).await;
    Fixture {
        client,
        context: RequestContext::new("integration"),
        session,
        server,
        agent,
        host,
        desktop,
    }
}

async fn connect_client(desktop: &SshClientHome, host: &TestHost) -> (SshSession, Client) {
    let target = SshClientHome::target(host.address().to_string());
    let session = connect(&target, &desktop.ssh_options())
        .await
        .expect("SSH connects");
    let client = Client::new(Arc::new(session.clone()));
    (session, client)
}

impl Fixture {
    async fn instance(&self, id: Uuid) -> Option<Instance> {
        self.client.instance(&self.context, id).await.ok()
    }

    async fn wait_for(
        &self,
        id: Uuid,
        description: &str,
        timeout: Duration,
        condition: impl Fn(&Instance) -> bool,
    ) -> Instance {
        let mut last = None;
        let wait = wait_until_async(description, timeout, async || {
            last = self.instance(id).await;
            last.clone().filter(&condition)
        });
        let outcome = wait.await;
        outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\nagent log:\n{}", self.agent.log()))
    }

    async fn boot(&self, name: &str) -> Uuid {
        let id = Uuid::now_v7();
        let created = self
            .client
            .create(&self.context, id, &tiny_linux_request(name, true))
            .await;
        created.unwrap_or_else(|err| panic!("{err:?}\n{}", self.agent.log()));
        self.wait_for(id, "the guest shows its login prompt", BOOT_TIMEOUT, |instance| {
            assert_ne!(instance.state, RunState::Failed, "{:?}", instance.failure);
            instance.progress == Some(BootProgress::Ready)
        })
        .await;
        id
    }
}

fn tiny_linux_request(name: &str, start: bool) -> CreateInstance {
    CreateInstance {
        generation: 1,
        spec: InstanceSpec {
            ports: vec![PortForwardSpec {
                guest: 80,
                host: None,
                open: false,
                public: false,
            }],
            ..InstanceSpec::new(name, "tiny-linux", 1, Mib(128))
        },
        start,
    }
}

async fn assert_shell_works(console: &mut GuestStream) {
    log_in(console).await;
    let output = run_in_guest(console, "echo mill-$((6*7))-pond").await;
    assert!(output.contains("mill-42-pond"), "{output}");
}

/// Creates, boots, uses, stops and deletes an instance, and checks the events that the UI relies on.
async fn check_instance_lifecycle(fixture: &Fixture) {
    let snapshot = fixture
        .client
        .snapshot(&fixture.context)
        .await
        .expect("snapshot is returned");
    assert!(snapshot.instances.is_empty());
    let mut events = fixture
        .client
        .events(&fixture.context, snapshot.cursor)
        .await
        .expect("event stream opens");

    let id = fixture.boot("tiny-1").await;
    let mut console = fixture
        .client
        .console(&fixture.context, id)
        .await
        .expect("console opens");
    let replay = read_until(&mut console, "login:").await;
    assert!(!replay.is_empty(), "a new console client receives the scrollback");
    assert_shell_works(&mut console).await;
    let host_port = fixture.instance(id).await.expect("instance exists").ports[0].host;
    let mut port = fixture
        .client
        .port(host_port)
        .await
        .expect("forwarded port accepts a connection");
    port.write_all(b"GET / HTTP/1.0\r\n\r\n")
        .await
        .expect("request is sent");
    let mut page = String::new();
    port.read_to_string(&mut page).await.expect("response is read");
    assert!(page.contains("<h1>tiny-1</h1>"), "{page}");

    let stopping = fixture
        .client
        .stop(&fixture.context, id, &StopInstance::graceful())
        .await;
    stopping.expect("stop is accepted");
    fixture
        .wait_for(id, "the guest has powered off", BOOT_TIMEOUT, |instance| {
            instance.state == RunState::Stopped
        })
        .await;
    fixture
        .client
        .delete(&fixture.context, id)
        .await
        .expect("delete is accepted");
    let gone = wait_until_async("the instance is deleted", REQUEST_TIMEOUT, async || {
        let instances = fixture.client.instances(&fixture.context).await.ok()?;
        instances.is_empty().then_some(())
    });
    gone.await.expect("instance list becomes empty");

    let log = fixture.agent.log();
    assert!(
        log.contains(fixture.context.request_id()),
        "the request ID is missing from the agent log:\n{log}"
    );

    let mut states = Vec::new();
    let reading = async {
        while let Some(event) = events.next().await {
            match event.expect("event is valid").body {
                EventBody::InstanceChanged { instance } if instance.id == id => states.push(instance.state),
                EventBody::InstanceDeleted { id: deleted } if deleted == id => return,
                _ => {}
            }
        }
        panic!("the event stream ended before the deletion event");
    };
    tokio::time::timeout(REQUEST_TIMEOUT, reading)
        .await
        .expect("deletion event arrives");
    for state in [RunState::Running, RunState::Stopping, RunState::Stopped] {
        assert!(
            states.contains(&state),
            "no event for state {state:?}: {states:?}"
        );
    }
}

#[tokio::test]
async fn instance_lifecycle_works_over_socket_forwarding() {
    let fixture = setup("").await;
    check_instance_lifecycle(&fixture).await;
    assert!(
        !fixture.server.log().contains(COMMAND_SESSION_LOG),
        "{}",
        fixture.server.log()
    );
}

#[tokio::test]
async fn instance_lifecycle_works_when_socket_forwarding_is_disabled() {
    let fixture = setup("AllowStreamLocalForwarding no").await;
    check_instance_lifecycle(&fixture).await;
    assert!(
        fixture.server.log().contains(COMMAND_SESSION_LOG),
        "{}",
        fixture.server.log()
    );
}

#[tokio::test]
async fn guest_keeps_running_through_a_network_outage() {
    let mut fixture = setup("").await;
    let id = fixture.boot("tiny-1").await;
    let before = fixture.instance(id).await.expect("instance exists");

    fixture.host.cut_link().expect("link goes down");
    let reason = tokio::time::timeout(Duration::from_secs(15), fixture.session.closed()).await;
    assert_eq!(
        reason.expect("outage is detected within 15 s"),
        CloseReason::Silent
    );
    let error = fixture
        .client
        .instance(&fixture.context, id)
        .await
        .expect_err("host is unreachable");
    assert!(error.is_connection_error(), "{error:?}");

    fixture.host.restore_link().expect("link comes back up");
    (fixture.session, fixture.client) = connect_client(&fixture.desktop, &fixture.host).await;
    let after = fixture.instance(id).await.expect("instance still exists");
    assert_eq!(after.state, RunState::Running);
    assert_eq!(after.started_at, before.started_at, "the guest must not restart");
    let mut console = fixture
        .client
        .console(&fixture.context, id)
        .await
        .expect("console opens");
    assert_shell_works(&mut console).await;
}

#[tokio::test]
async fn guest_survives_an_agent_crash_and_is_adopted() {
    let mut fixture = setup("").await;
    let id = fixture.boot("tiny-1").await;
    let before = fixture.instance(id).await.expect("instance exists");
    fixture.agent.kill();
    let error = fixture
        .client
        .instance(&fixture.context, id)
        .await
        .expect_err("agent is down");
    assert!(error.is_connection_error(), "{error:?}");

    fixture
        .agent
        .restart(ExecTarget::TestHost(&fixture.host))
        .expect("agent restarts");
    let after = fixture
        .wait_for(id, "the guest is adopted", REQUEST_TIMEOUT, |instance| {
            instance.state == RunState::Running
        })
        .await;
    assert_eq!(after.started_at, before.started_at, "the guest must not restart");
    let mut console = fixture
        .client
        .console(&fixture.context, id)
        .await
        .expect("console opens");
    assert_shell_works(&mut console).await;
}

#[tokio::test]
async fn unprivileged_agent_is_reached_through_an_ssh_command() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let host = TestHost::new().expect("host is created");
    let program = support::host_runner().expect("agent binary is built");
    host.install_binary(&program).expect("agent binary is installed");
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts");
    desktop
        .trust_host_keys(&host.address().to_string(), &server)
        .expect("host key is recorded");
    let target = SshTarget {
        user: Some(USER.into()),
        ..SshClientHome::target(host.address().to_string())
    };
    let session = connect(&target, &desktop.ssh_options())
        .await
        .expect("SSH connects");
    let client = Client::new(Arc::new(session));
    let context = RequestContext::new("integration");

    let error = client.host(&context).await.expect_err("agent is not running yet");
    assert_eq!(error.to_api().code, ErrorCode::AgentMissing, "{error}");

    let mut command = host.command("su");
    command.args(["-", USER, "-c", "exec host-runner serve"]);
    let log = host.dir().join("agent.log");
    let mut agent = Process::start("host-runner", &mut command, &log).expect("agent starts");
    let responding = wait_until_async("the agent responds", REQUEST_TIMEOUT, async || {
        client.host(&context).await.ok()
    });
    let info = responding
        .await
        .unwrap_or_else(|err| panic!("{err}\n{}\n{}", agent.log(), server.log()));
    assert!(!info.privileged);
    agent.kill();
}
