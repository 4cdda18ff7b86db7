//! Reports the confirmed changes that simultaneous ones have overruled, in any of the pool's stores.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ChangedObject, ClusterConfig, OverruledChange, Problem};
use tokio::sync::watch;
use tokio::time::sleep;
use uuid::Uuid;

use crate::backup::BackupManager;
use crate::cluster::mesh::ClusterNetwork;
use crate::sys::state_file::subscribe_to_saved_state;
use crate::users::UserManager;

/// Changes within this interval share one search.
const CHANGE_DEBOUNCE: Duration = Duration::from_secs(1);

/// The owners of the stores that people edit.
#[derive(Debug)]
pub struct EditedStores {
    pub network: Arc<ClusterNetwork>,
    pub users: Arc<UserManager>,
    pub backups: Arc<BackupManager>,
}

impl EditedStores {
    /// Dismisses the overruled changes that this host knows of. The gossip does so on the others.
    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.network.dismiss_overruled()?;
        self.users.registry.dismiss_overruled()?;
        self.backups.dismiss_overruled()
    }

    fn problem(&self) -> Option<Problem> {
        let host_info = self.network.host_info();
        let (pool, this_host) = (host_info.cluster_config().ok()?, host_info.current().id);

        let mut changes = self.network.overruled_changes();
        changes.extend(self.users.registry.overruled_changes());
        changes.extend(self.backups.overruled_changes());

        changes.retain(|change| reporter(&pool, change) == Some(this_host));
        changes.sort_by_key(|change| change.changed_at);

        // Credentials know only the ID of their user.
        for change in changes
            .iter_mut()
            .filter(|change| change.object == ChangedObject::Credentials)
        {
            if let Some(user) = self
                .users
                .registry
                .filter(|user| user.id.to_string() == change.name)
                .pop()
            {
                change.name = user.spec.name;
            }
        }
        (!changes.is_empty()).then_some(Problem::ChangesOverruled { changes })
    }

    /// Keeps `problems` current. Never returns.
    pub(super) async fn report(self, problems: watch::Sender<Vec<Problem>>) {
        let mut saved_state = subscribe_to_saved_state();
        loop {
            let found = Vec::from_iter(self.problem());
            if *problems.borrow() != found {
                problems.send_replace(found);
            }

            let _never_closed = saved_state.changed().await;
            sleep(CHANGE_DEBOUNCE).await;
        }
    }
}

/// Every host knows of a change, and one reports it: that which has confirmed it, if that is a member of the pool.
fn reporter(pool: &ClusterConfig, change: &OverruledChange) -> Option<Uuid> {
    let member = pool.member(change.host).or_else(|| pool.active_members().next());
    member.map(|member| member.machine)
}
