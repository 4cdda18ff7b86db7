//! Runs the desktop app's backend without a window, and sends it the same commands as the UI.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millpond_backend::app::App;
use millpond_backend::commands::{Command, CommandRequest, dispatch};
use millpond_backend::contract::{CommandError, ConnectionState, HostAddress, PoolHost, PoolSnapshot};
use millpond_backend::dial::SystemDialer;
use millpond_backend::dial::local::{LocalAgent, LocalAgentPaths};
use serde::de::DeserializeOwned;
use ssh_client::SshOptions;
use support::{AgentProcess, SshClientHome, wait_until_async};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// One user's copy of the desktop app.
pub struct DesktopUser {
    pub app: Arc<App>,
    _data_dir: tempfile::TempDir,
}

impl DesktopUser {
    /// Starts the app with an empty data directory. `socket` is the path of the local agent's socket, which
    /// need not exist.
    pub async fn start(socket: PathBuf, ssh: SshOptions) -> Self {
        Self::with_agent_binaries(socket, ssh, PathBuf::new()).await
    }

    /// Like [`Self::start`], with the directory of agent binaries that the app installs on new hosts.
    pub async fn with_agent_binaries(socket: PathBuf, ssh: SshOptions, binaries_dir: PathBuf) -> Self {
        let data_dir = tempfile::tempdir().expect("temporary directory is created");
        let paths = LocalAgentPaths {
            socket: Some(socket),
            ..LocalAgentPaths::default()
        };
        let local = LocalAgent::new(paths, data_dir.path().join("host-runner.log"));
        let app = App::start(
            data_dir.path(),
            Arc::new(SystemDialer::new(local, ssh).with_binaries_dir(binaries_dir)),
        )
        .await
        .expect("app starts");
        Self {
            app,
            _data_dir: data_dir,
        }
    }

    /// Starts the app with `agent` as its local agent.
    pub async fn with_local_agent(agent: &AgentProcess) -> Self {
        let desktop = SshClientHome::new().expect("desktop home is created");
        Self::start(agent.socket(), desktop.ssh_options()).await
    }

    /// Dispatches a command and deserializes the response.
    pub async fn invoke<T: DeserializeOwned>(
        &self,
        request_id: &str,
        command: Command,
    ) -> Result<T, CommandError> {
        let request = CommandRequest {
            request_id: request_id.into(),
            command,
        };
        let response = dispatch(&self.app, request).await?;
        Ok(serde_json::from_value(response).expect("response matches the contract"))
    }

    pub async fn pool_view(&self) -> PoolSnapshot {
        self.invoke("look", Command::PoolGet {})
            .await
            .expect("pool view is returned")
    }

    /// Polls the pool view until `condition` returns a value.
    pub async fn wait_for_view<T>(
        &self,
        description: &str,
        timeout: Duration,
        condition: impl Fn(&PoolSnapshot) -> Option<T>,
    ) -> T {
        let result =
            wait_until_async(description, timeout, async || condition(&self.pool_view().await)).await;
        match result {
            Ok(result) => result,
            Err(err) => panic!("{err}; pool view: {:#?}", self.pool_view().await),
        }
    }

    /// Waits until the local host is connected, and returns it.
    pub async fn local_host(&self) -> PoolHost {
        self.wait_for_view("the local host is connected", CONNECT_TIMEOUT, |view| {
            let mut hosts = view.hosts.iter();
            hosts
                .find(|host| host.address == HostAddress::Local && is_connected(host))
                .cloned()
        })
        .await
    }
}

pub fn is_connected(host: &PoolHost) -> bool {
    matches!(host.connection, ConnectionState::Connected { .. })
}
