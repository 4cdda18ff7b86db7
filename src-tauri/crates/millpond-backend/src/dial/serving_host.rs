//! The host on which a web console runs. The console reaches every member through this one's agent. It uses SSH only
//! to add or upgrade a host, and keeps nothing of that login.

use std::path::PathBuf;
use std::sync::Arc;

use api::WebConsoleSettings;
use api::client::Client;
use async_trait::async_trait;
use futures::FutureExt as _;
use ssh_client::{SshOptions, SshTarget};
use tokio::sync::watch;

use super::{AgentConnection, ConnectionError, DialCredentials, Dialer, default_binaries_dir, dial_ssh};
use crate::contract::HostAddress;

pub struct ServingHost {
    #[doc(hidden)]
    pub agent: Client,
    #[doc(hidden)]
    pub settings: watch::Sender<WebConsoleSettings>,
}

#[async_trait]
impl Dialer for ServingHost {
    async fn dial(
        &self,
        address: &HostAddress,
        credentials: &DialCredentials,
    ) -> Result<AgentConnection, ConnectionError> {
        match address {
            HostAddress::Local => Err(ConnectionError::UnusableAddress),
            HostAddress::Member { id } => Ok(AgentConnection {
                client: self.agent.for_host(*id),
                closed: futures::future::pending().boxed(),
                ssh_access: None,
            }),
            HostAddress::Ssh {
                host,
                user,
                port,
                identity_file,
            } => {
                // A browser sends its key, and must not name one of this host's files.
                let is_supplied = |name: &String| {
                    !name.contains(['/', '~']) && credentials.secrets.identity(name).is_some()
                };
                if !identity_file.iter().all(is_supplied) {
                    return Err(ConnectionError::UnusableAddress);
                }

                let target = SshTarget {
                    host: host.clone(),
                    user: Some(user.as_deref().unwrap_or("root").to_owned()),
                    port: *port,
                    identity_file: identity_file.as_ref().map(PathBuf::from),
                };
                // No host key is remembered: another host may serve the next page, and a browser could not forget the key
                // of a reinstalled host.
                let options = Arc::new(SshOptions::isolated());
                dial_ssh(&target, &options, credentials, default_binaries_dir()).await
            }
        }
    }
}
