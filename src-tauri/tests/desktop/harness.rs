//! Test harness for the desktop app: runs the backend against mock agents and sends it commands the way the
//! UI does.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::client::{Client, LocalConnector};
use api::{ErrorCode, InstanceSpec, Mib};
use async_trait::async_trait;
use futures::FutureExt as _;
use millpond_backend::app::App;
use millpond_backend::commands::{Command, CommandRequest, dispatch};
use millpond_backend::contract::{
    ActivityEntry, ActivityKind, ActivityPage, AddHostOutcome, AddHostRequest, CommandError, ConnectionState,
    HostAddress, InstanceRequest, LoginCredentials, PlacedInstance, PoolHost, PoolSnapshot,
};
use millpond_backend::dial::local::LocalAgentError;
use millpond_backend::dial::{AgentConnection, ConnectionError, DialCredentials, Dialer};
use serde::de::DeserializeOwned;
use ssh_client::{AuthChallenge, LoginPrompt, SshError};
use tempfile::TempDir;
use uuid::Uuid;

use crate::mock_agent::{MockAgent, now};

/// How long a test waits for an expected state.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A dialer that connects to mock agents' Unix sockets instead of using SSH.
///
/// Sockets are keyed by SSH host name, or by `local` for the local host.
#[derive(Default, Clone)]
pub struct MockDialer {
    sockets: Arc<Mutex<HashMap<String, PathBuf>>>,
    failure_hooks: Arc<Mutex<HashMap<String, FailureHook>>>,
    verification_codes: Arc<Mutex<HashMap<String, &'static str>>>,
    pub attempts: Arc<Mutex<Vec<DialCredentials>>>,
}

/// Returns the SSH error for a login attempt, or `None` to accept it.
type FailureHook = fn(&DialCredentials) -> Option<SshError>;

impl MockDialer {
    /// Routes connections for `host` to `agent`.
    pub fn register(&self, host: &str, agent: &MockAgent) {
        let mut sockets = self.sockets.lock().expect("lock is not poisoned");
        sockets.insert(host.to_owned(), agent.socket.clone());
    }

    /// Makes the host prompt for a verification code on every subsequent login.
    pub fn require_code(&self, host: &str, code: &'static str) {
        self.verification_codes
            .lock()
            .expect("lock is not poisoned")
            .insert(host.to_owned(), code);
    }

    async fn verify_code(&self, host: &str, credentials: &DialCredentials) -> Result<(), SshError> {
        let code = self
            .verification_codes
            .lock()
            .expect("lock is not poisoned")
            .get(host)
            .copied();
        let Some(code) = code else { return Ok(()) };
        let prompt = LoginPrompt {
            text: "Verification code: ".into(),
            echo: false,
        };
        let challenge = AuthChallenge {
            login: format!("ada@{host}:22"),
            instructions: String::new(),
            prompts: vec![prompt],
        };
        let responses = match &credentials.prompter {
            Some(prompter) => prompter.answer(challenge).await,
            None => None,
        };
        if responses.is_some_and(|responses| responses[0].as_str() == code) {
            return Ok(());
        }
        Err(SshError::AuthenticationFailed {
            address: format!("{host}:22"),
            user: "ada".into(),
            tried: vec!["keyboard-interactive".into()],
            left: Vec::new(),
            password_possible: false,
            password_refused: false,
            person_needed: true,
        })
    }

    /// Makes `hook` decide the outcome of every subsequent login to the host.
    pub fn fail_with(&self, host: &str, hook: FailureHook) {
        self.failure_hooks
            .lock()
            .expect("lock is not poisoned")
            .insert(host.to_owned(), hook);
    }
}

#[async_trait]
impl Dialer for MockDialer {
    async fn dial(
        &self,
        address: &HostAddress,
        credentials: &DialCredentials,
    ) -> Result<AgentConnection, ConnectionError> {
        self.attempts
            .lock()
            .expect("lock is not poisoned")
            .push(DialCredentials {
                // Do not retain the prompter: the session detects the end of the attempt when it is dropped.
                prompter: None,
                ..credentials.clone()
            });
        let host = match address {
            HostAddress::Local | HostAddress::Member { .. } => "local",
            HostAddress::Ssh { host, .. } => host,
        };
        let hook = self
            .failure_hooks
            .lock()
            .expect("lock is not poisoned")
            .get(host)
            .copied();
        if let Some(error) = hook.and_then(|hook| hook(credentials)) {
            return Err(error.into());
        }
        self.verify_code(host, credentials).await?;
        let socket = self
            .sockets
            .lock()
            .expect("lock is not poisoned")
            .get(host)
            .cloned();
        let not_running = || LocalAgentError::NotRunning {
            tried: vec![PathBuf::from("/nowhere")],
        };
        let socket = socket.ok_or_else(not_running)?;
        Ok(AgentConnection {
            ssh_access: None,
            client: Client::new(Arc::new(LocalConnector { socket })),
            closed: futures::future::pending().boxed(),
        })
    }
}

/// The app's backend with a temporary data directory.
pub struct TestDesktop {
    pub app: Arc<App>,
    pub dir: TempDir,
}

impl TestDesktop {
    pub async fn start(dialer: &MockDialer) -> Self {
        let dir = tempfile::tempdir().expect("create temp dir");
        let app = App::start(&dir.path().join("data"), Arc::new(dialer.clone()))
            .await
            .expect("start app");
        Self { app, dir }
    }

    /// Shuts the app down and starts it again on the same data directory.
    pub async fn restart(self, dialer: &MockDialer) -> Self {
        self.app.shut_down().await;
        let app = App::start(&self.dir.path().join("data"), Arc::new(dialer.clone()))
            .await
            .expect("start app");
        Self { app, dir: self.dir }
    }

    pub async fn call<T: DeserializeOwned>(&self, command: Command) -> Result<T, CommandError> {
        self.call_with_id("test-1", command).await
    }

    pub async fn call_with_id<T: DeserializeOwned>(
        &self,
        request_id: &str,
        command: Command,
    ) -> Result<T, CommandError> {
        let request = CommandRequest {
            request_id: request_id.into(),
            command,
        };
        // Round-trip the request through JSON, as happens to a call from the UI.
        let request = serde_json::from_value(serde_json::to_value(request).expect("serialize request"))
            .expect("deserialize request");
        let response = dispatch(&self.app, request).await?;
        Ok(serde_json::from_value(response).expect("response has the type in the contract"))
    }

    /// Sends one of the API's operations to a host, as the UI does.
    pub async fn call_agent<T: DeserializeOwned>(
        &self,
        name: &str,
        args: serde_json::Value,
    ) -> Result<T, ErrorCode> {
        let request = serde_json::json!({"request_id": "test-1", "command": {"name": name, "args": args}});
        let request = serde_json::from_value(request).expect("deserialize request");
        let response = dispatch(&self.app, request)
            .await
            .map_err(|error| error.error.code)?;
        Ok(serde_json::from_value(response).expect("response has the type in the contract"))
    }

    /// Sends a command that must fail, and returns its error code.
    pub async fn call_err(&self, command: Command) -> ErrorCode {
        match self.call::<serde_json::Value>(command).await {
            Ok(response) => panic!("command unexpectedly succeeded: {response}"),
            Err(error) => error.error.code,
        }
    }

    pub async fn snapshot(&self) -> PoolSnapshot {
        self.call(Command::PoolGet {}).await.expect("get pool snapshot")
    }

    /// Waits until the pool snapshot satisfies `condition`, and returns it. `description` is used in the
    /// timeout message.
    pub async fn wait_until(
        &self,
        description: &str,
        mut condition: impl FnMut(&PoolSnapshot) -> bool,
    ) -> PoolSnapshot {
        let mut events = self.app.pool().subscribe();
        let wait = tokio::time::timeout(WAIT_TIMEOUT, async {
            loop {
                let snapshot = self.snapshot().await;
                if condition(&snapshot) {
                    return snapshot;
                }
                events.next().await;
            }
        });
        let Ok(snapshot) = wait.await else {
            panic!(
                "timed out waiting until {description}: {:#?}",
                self.snapshot().await
            )
        };
        snapshot
    }

    /// Waits until the named host is connected, and returns it.
    pub async fn connected_host(&self, name: &str) -> PoolHost {
        let is_match = |host: &PoolHost| {
            host.name == name && matches!(host.connection, ConnectionState::Connected { .. })
        };
        let snapshot = self
            .wait_until("the host is connected", |snapshot| {
                snapshot.hosts.iter().any(is_match)
            })
            .await;
        snapshot
            .hosts
            .into_iter()
            .find(is_match)
            .expect("host is in the snapshot")
    }

    /// Waits until the local host is connected, and returns it.
    pub async fn local_host(&self) -> PoolHost {
        let is_match = |host: &PoolHost| {
            host.address == HostAddress::Local && matches!(host.connection, ConnectionState::Connected { .. })
        };
        let snapshot = self
            .wait_until("the local host is connected", |snapshot| {
                snapshot.hosts.iter().any(is_match)
            })
            .await;
        snapshot
            .hosts
            .into_iter()
            .find(is_match)
            .expect("host is in the snapshot")
    }

    /// Waits until an activity entry satisfies `condition`, and returns all entries, newest first.
    pub async fn wait_for_activity(
        &self,
        description: &str,
        condition: impl Fn(&ActivityEntry) -> bool,
    ) -> Vec<ActivityEntry> {
        let mut events = self.app.pool().subscribe();
        let wait = tokio::time::timeout(WAIT_TIMEOUT, async {
            loop {
                let entries = self.activity().await;
                if entries.iter().any(&condition) {
                    return entries;
                }
                events.next().await;
            }
        });
        let Ok(entries) = wait.await else {
            panic!(
                "timed out waiting until {description}: {:#?}",
                self.activity().await
            )
        };
        entries
    }

    pub async fn activity(&self) -> Vec<ActivityEntry> {
        let list = Command::ActivityList {
            before: None,
            limit: 200,
        };
        self.call::<ActivityPage>(list)
            .await
            .expect("list activity")
            .entries
    }
}

pub fn tiny_request() -> InstanceRequest {
    InstanceRequest {
        name_prefix: "tiny".into(),
        spec: InstanceSpec::new("", "tiny-linux", 1, Mib(128)),
    }
}

/// Returns [`tiny_request`] with a modified spec.
pub fn tiny_request_with(modify: impl FnOnce(&mut InstanceSpec)) -> InstanceRequest {
    let mut request = tiny_request();
    modify(&mut request.spec);
    request
}

pub fn create_command(host: Option<Uuid>) -> Command {
    Command::InstanceCreate {
        id: Uuid::now_v7(),
        host,
        request: tiny_request(),
    }
}

/// Returns a pool host that has never been connected.
pub fn new_pool_host(id: Uuid, name: &str) -> PoolHost {
    PoolHost {
        id,
        name: name.into(),
        address: HostAddress::Local,
        connection: ConnectionState::Connecting,
        info: None,
        usage: None,
        images: Vec::new(),
        on_demand_images: Vec::new(),
        peer_images: Vec::new(),
        downloads: Vec::new(),
        plans: Vec::new(),
        relays: Vec::new(),
        draining: false,
        asleep: false,
        restarting: false,
        duplicates: Vec::new(),
        latency_ms: None,
        clock_ahead_s: 0,
    }
}

pub fn connected_state() -> ConnectionState {
    ConnectionState::Connected { since: now() }
}

pub fn ssh_address(host: &str) -> HostAddress {
    HostAddress::Ssh {
        host: host.into(),
        user: None,
        port: None,
        identity_file: None,
    }
}

/// A desktop app and the mock agent of its local host.
pub struct Fixture {
    pub desktop: TestDesktop,
    pub dialer: MockDialer,
    pub agent: MockAgent,
    /// Directory for the agents' sockets.
    pub dir: TempDir,
}

impl Fixture {
    /// Adds a second host, boreas, and waits until it is connected. It is reachable until the returned agent
    /// is dropped.
    pub async fn add_boreas(&self) -> MockAgent {
        let agent = MockAgent::start(self.dir.path(), "boreas", 2);
        self.dialer.register("boreas", &agent);
        let outcome: AddHostOutcome = self
            .desktop
            .call(add_host_command("boreas", None))
            .await
            .expect("add host");
        assert!(matches!(outcome, AddHostOutcome::Added { .. }));
        self.desktop.connected_host("boreas").await;
        agent
    }
}

/// Starts a desktop app and waits until it is connected to the local host's agent.
pub async fn setup() -> Fixture {
    let dir = tempfile::tempdir().expect("create temp dir");
    let agent = MockAgent::start(dir.path(), "atlas", 1);
    let dialer = MockDialer::default();
    dialer.register("local", &agent);
    let desktop = TestDesktop::start(&dialer).await;
    desktop.local_host().await;
    Fixture {
        desktop,
        dialer,
        agent,
        dir,
    }
}

/// Returns a command that adds a host, optionally with a password for the user ada.
pub fn add_host_command(host: &str, password: Option<&str>) -> Command {
    Command::HostAdd {
        request: AddHostRequest {
            address: ssh_address(host),
            name: None,
            credentials: LoginCredentials {
                secrets: password
                    .map(|password| (format!("ada@{host}:22"), password.to_owned()))
                    .into_iter()
                    .collect(),
                ..LoginCredentials::default()
            },
        },
    }
}

/// Returns the kinds of the entries, oldest first.
pub fn activity_kinds(entries: &[ActivityEntry]) -> Vec<ActivityKind> {
    entries.iter().rev().map(|entry| entry.kind).collect()
}

pub fn find_instance<'a>(instances: &'a [PlacedInstance], name: &str) -> Option<&'a PlacedInstance> {
    instances.iter().find(|placed| placed.instance.spec.name == name)
}
