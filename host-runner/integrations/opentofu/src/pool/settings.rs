//! The settings of the `provider` block, and the connection that they describe.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::client::TransportError as _;
use api::client::{Client, LocalConnector};
use serde::Deserialize;
use ssh_client::{SshAddress, SshOptions, SshTarget};

use crate::error::{Error, Result};
use crate::plugin::{Attribute, Schema, Type};

const DEFAULT_TIMEOUT_S: u32 = 1800;
/// The agent's socket, relative to the user's or the system's runtime directory.
const SOCKET: &str = "host-runner/api.sock";

#[derive(Debug, Deserialize)]
pub struct Settings {
    host: Option<String>,
    socket: Option<String>,
    timeout_s: Option<u32>,
}

impl Settings {
    pub fn schema() -> Schema {
        Schema(vec![
            Attribute::new("host", Type::String, "SSH address of any host of the pool."),
            Attribute::new("socket", Type::String, "Path of the agent's socket on that host."),
            Attribute::new(
                "timeout_s",
                Type::Number,
                "How long to wait for each step of a change.",
            ),
        ])
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s.unwrap_or(DEFAULT_TIMEOUT_S).into())
    }

    /// Connects to the agent. Also returns the name of its host for error messages.
    pub(super) async fn connect(&self) -> Result<(Client, String)> {
        let socket = or_environment(self.socket.as_deref(), "HOST_RUNNER_SOCKET");
        let Some(host) = or_environment(self.host.as_deref(), "MILLPOND_HOST") else {
            let socket = socket.map_or_else(default_socket, PathBuf::from);
            return Ok((
                Client::new(Arc::new(LocalConnector { socket })),
                "local host".to_owned(),
            ));
        };
        let address: SshAddress = host.parse()?;
        let target = SshTarget {
            host: address.host,
            user: address.user,
            port: address.port,
            identity_file: None,
        };
        let options = SshOptions {
            socket_path: socket,
            ..SshOptions::from_environment()
        };
        let session = ssh_client::connect(&target, &options).await;
        let session = session.map_err(|error| Error::agent(&host, error.to_api()))?;
        Ok((Client::new(Arc::new(session)), host))
    }
}

fn or_environment(configured: Option<&str>, variable: &str) -> Option<String> {
    let value = configured
        .map(str::to_owned)
        .or_else(|| std::env::var(variable).ok());
    value.filter(|value| !value.is_empty())
}

/// Returns the socket of the user's own agent if there is one, or else that of the system service.
fn default_socket() -> PathBuf {
    let own = std::env::var_os("XDG_RUNTIME_DIR").map(|dir| PathBuf::from(dir).join(SOCKET));
    (own.filter(|path| path.is_absolute() && path.exists()))
        .unwrap_or_else(|| PathBuf::from("/run").join(SOCKET))
}
