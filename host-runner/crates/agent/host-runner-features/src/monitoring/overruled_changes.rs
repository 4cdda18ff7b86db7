//! Reports what simultaneous changes have done to any of the pool's stores: overruled changes, and duplicate names.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{ApiError, ChangedObject, ClusterConfig, NamedObject, OverruledChange, Presence, Problem};
use tokio::sync::watch;
use tokio::time::sleep;
use uuid::Uuid;

use super::duplicate_names::DuplicateNames;
use crate::backup::BackupManager;
use crate::cluster::mesh::ClusterNetwork;
use crate::sys::state_file::subscribe_to_saved_state;
use crate::users::UserManager;

/// Changes within this interval share one search.
const CHANGE_DEBOUNCE: Duration = Duration::from_secs(1);
/// While there are duplicates, one may become due, or another host may have to report them, without any change of state.
const DUPLICATES_CHECK_INTERVAL: Duration = Duration::from_secs(30);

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

    fn names(&self) -> Vec<(NamedObject, String)> {
        let instances = self.network.registered_instances().into_iter();
        let instances = instances
            .filter(|entry| entry.presence == Presence::Existing && !entry.is_disposable)
            .map(|entry| (NamedObject::Instance, entry.name));

        let users = self.users.registry.filter(|_| true).into_iter();
        let services = self.network.service_names().into_iter();
        let jobs = self.backups.jobs().jobs.into_iter();
        let targets = self.backups.remote_targets().targets.into_iter();

        instances
            .chain(users.map(|user| (NamedObject::User, user.spec.name)))
            .chain(services.map(|name| (NamedObject::Service, name)))
            .chain(jobs.map(|job| (NamedObject::BackupJob, job.spec.name)))
            .chain(targets.map(|target| (NamedObject::BackupTarget, target.spec.name)))
            .collect()
    }

    /// Keeps `problems` current. Never returns.
    pub(super) async fn report(self, problems: watch::Sender<Vec<Problem>>) {
        let mut saved_state = subscribe_to_saved_state();
        let mut duplicates = DuplicateNames::default();
        loop {
            let mut found = duplicates.update(self.names(), Instant::now());
            if !self.network.reports_for_pool() {
                found.clear();
            }
            found.extend(self.problem());
            if *problems.borrow() != found {
                problems.send_replace(found);
            }

            tokio::select! {
                _never_closed = saved_state.changed() => sleep(CHANGE_DEBOUNCE).await,
                () = sleep(DUPLICATES_CHECK_INTERVAL), if !duplicates.is_empty() => {}
            }
        }
    }
}

/// Every host knows of a change, and one reports it: that which has confirmed it, if that is a member of the pool.
fn reporter(pool: &ClusterConfig, change: &OverruledChange) -> Option<Uuid> {
    let member = pool.member(change.host).or_else(|| pool.active_members().next());
    member.map(|member| member.machine)
}
