//! Keeps the web console's list of hosts in step with the pool's members.

use api::client::RequestContext;

use crate::app::App;
use crate::contract::HostAddress;
use crate::dial::serving_host::ServingHost;
use crate::dial::{ConnectionError, DialCredentials};
use crate::error::AppError;
use crate::history::SavedHost;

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
            super::add::remove(app.hosts(), app.history(), host.id, &host.name).await?;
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
