//! The host on which a web console runs. The console reaches every member through this one's agent. It uses SSH only
//! to add or upgrade a host, and keeps nothing of that login.

use std::path::PathBuf;
use std::sync::Arc;

use api::WebConsoleSettings;
use api::client::{Client, RequestContext};
use async_trait::async_trait;
use futures::FutureExt as _;
use ssh_client::{SshOptions, SshTarget};
use tokio::sync::watch;

use super::dial::{default_binaries_dir, dial_ssh};
use super::{AgentConnection, ConnectionError, DialCredentials, Dialer};
use crate::app::App;
use crate::contract::HostAddress;
use crate::error::AppError;
use crate::history::SavedHost;

pub struct ServingHost {
    #[doc(hidden)]
    pub agent: Client,
    #[doc(hidden)]
    pub settings: watch::Sender<WebConsoleSettings>,
}

impl ServingHost {
    /// Makes the app's hosts those of the pool. Each has its agent's ID, so a link works in every host's console.
    pub async fn follow_members(&self, app: &App) -> Result<(), AppError> {
        let pool = self
            .agent
            .pool(&RequestContext::generate())
            .await
            .map_err(ConnectionError::from)?;
        let known = app.history().hosts().await?;
        for host in known
            .iter()
            .filter(|host| pool.member(host.id).is_none_or(|member| member.name != host.name))
        {
            super::remove(app.hosts(), app.history(), host.id, &host.name).await?;
        }
        for member in pool
            .active_members()
            .filter(|member| known.iter().all(|host| host.id != member.machine))
        {
            let host = SavedHost {
                id: member.machine,
                name: member.name.clone(),
                address: HostAddress::Member { id: member.machine },
                draining: false,
            };
            app.history().add_host(&host, crate::clock::now()).await?;
            app.hosts().start_session(host, DialCredentials::default(), None);
        }
        Ok(())
    }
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
