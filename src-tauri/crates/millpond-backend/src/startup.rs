//! Starts the backend, with the background tasks of every domain.

use std::path::Path;
use std::sync::Arc;

use ssh_client::SshOptions;

use crate::app::App;
use crate::app::pools::{FIRST_POOL, Pools};
use crate::cluster::shared_records;
use crate::contract::{InitialState, Settings};
use crate::dial::local::LocalAgent;
use crate::dial::serving_host::ServingHost;
use crate::dial::{Dialer, SystemDialer};
use crate::error_chain::error_chain;
use crate::history::HistoryError;
use crate::ssh::ssh_aliases;
use crate::storage::{images, templates};
use crate::{provisioning, sync_loop};

impl App {
    /// Starts the backend with this computer's agent and the user's SSH configuration.
    pub async fn start_on_system(data_dir: &Path) -> Result<Arc<Self>, HistoryError> {
        let local_agent = LocalAgent::from_environment(data_dir.join("host-runner.log"));
        let dialer = SystemDialer::new(local_agent, SshOptions::from_environment());
        Self::start(data_dir, Arc::new(dialer)).await
    }

    /// Starts the backends of all pools in `data_dir`, and returns that of the first, which leads to the others.
    pub async fn start(data_dir: &Path, dial: Arc<dyn Dialer>) -> Result<Arc<Self>, HistoryError> {
        Box::pin(Pools::start(data_dir, dial, None, spawn_background)).await
    }

    /// Starts the backend of a web console.
    pub async fn start_on_host(data_dir: &Path, host: &Arc<ServingHost>) -> Result<Arc<Self>, HistoryError> {
        Box::pin(Pools::start(
            data_dir,
            Arc::<ServingHost>::clone(host),
            Some(Arc::clone(host)),
            spawn_background,
        ))
        .await
    }

    /// Returns the state that the UI renders first. Falls back to the default settings if the stored ones
    /// cannot be read.
    pub async fn initial_state(&self) -> InitialState {
        let settings = shared_records::settings(self).await.unwrap_or_else(|error| {
            tracing::warn!(
                error = error_chain(&error),
                "cannot read settings; using defaults"
            );
            Settings::default()
        });
        InitialState {
            settings,
            templates: templates::list(self).await,
            pool: self.pool().snapshot(),
            version: provisioning::BUNDLED_AGENT_VERSION.to_owned(),
        }
    }
}

/// Spawns the loops of one pool, which end at its shutdown.
fn spawn_background(app: &Arc<App>) {
    let stop = app.shutdown_token();

    let stopped = stop.clone().cancelled_owned();
    let pool = Arc::clone(app.pool());
    let sharing = shared_records::run_sync_loop(Arc::downgrade(app));
    app.spawn(async move {
        tokio::select! {
            () = stopped => {}
            () = pool.push_changes() => {}
            () = sharing => {}
        }
    });

    // The hosts that a web console reaches are all on the cluster network, and need no relay.
    if app.serving_host().is_some() {
        return;
    }
    app.spawn(images::run_relay_loop(Arc::downgrade(app), stop.clone()));
    app.spawn(sync_loop::run_sync_loop(Arc::downgrade(app), stop.clone()));

    // Instance names are unique only within a pool.
    if app.pool_id() == FIRST_POOL {
        app.spawn(ssh_aliases::run_sync_loop(Arc::downgrade(app), stop.clone()));
    }
}
