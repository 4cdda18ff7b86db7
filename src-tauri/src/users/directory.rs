//! Copies the pool's users between the connected hosts.
//!
//! Hosts on the cluster network exchange the users themselves. The app makes a change take effect at once, and is
//! the only path to the other hosts. It stores no users, and never copies them from one pool to another.

use api::client::{Client, RequestContext};
use api::{User, UserSet};
use futures::future::join_all;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::pool_sync::managed_hosts;
use crate::error::AppError;

/// The latest users of the pool, and a host that has them.
pub(super) struct Directory {
    pub(super) users: Vec<User>,
    pub(super) host: Uuid,
    pub(super) client: Client,
    hosts: Vec<Uuid>,
}

impl Directory {
    /// Synchronizes the connected hosts and returns their users. Fails if no host responds and supports users.
    pub(super) async fn open(app: &App, context: &RequestContext) -> Result<Self, AppError> {
        let hosts = managed_hosts(app);
        let (host, set) = sync(app, context, &hosts).await?;
        Ok(Self {
            users: set.users.into_iter().map(|record| record.user).collect(),
            host,
            client: app.hosts().client(host)?,
            hosts,
        })
    }

    /// Copies a change to the other hosts. A host that misses it is updated by the periodic synchronization.
    pub(super) async fn propagate(&self, app: &App, context: &RequestContext) {
        if self.hosts.len() > 1 {
            sync_quietly(app, context, &self.hosts).await;
        }
    }

    pub(super) fn members<'a>(&'a self, class: &'a str) -> impl Iterator<Item = &'a User> {
        self.users
            .iter()
            .filter(move |user| user.spec.class.as_deref() == Some(class))
    }
}

/// Updates the hosts whose users are out of date, and only logs a failure.
pub(crate) async fn sync_quietly(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    if let Err(error) = sync(app, context, hosts).await {
        tracing::debug!(%error, "cannot synchronize the pool's users");
    }
}

/// Merges the copies of `hosts` and updates those that differ. Returns the first host that is up to date, and
/// the merged users.
async fn sync(app: &App, context: &RequestContext, hosts: &[Uuid]) -> Result<(Uuid, UserSet), AppError> {
    let copies = join_all(hosts.iter().map(|host| fetch(app, context, *host))).await;
    let mut merged = UserSet::default();
    for copy in copies.iter().flatten() {
        merged.merge(copy.clone());
    }
    let updates: Vec<_> = hosts
        .iter()
        .zip(copies)
        .map(|(host, copy)| update(app, context, *host, copy, &merged))
        .collect();
    let first_success = join_all(updates).await.into_iter().min_by_key(Result::is_err);
    Ok((first_success.ok_or(AppError::NoConnectedHost)??, merged))
}

async fn fetch(app: &App, context: &RequestContext, host: Uuid) -> Result<UserSet, AppError> {
    let result = app.hosts().client(host)?.user_set(context).await;
    result.map_err(|err| app.agent_error(host, err))
}

async fn update(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    copy: Result<UserSet, AppError>,
    merged: &UserSet,
) -> Result<Uuid, AppError> {
    if copy? != *merged {
        let result = app.hosts().client(host)?.merge_users(context, merged).await;
        result
            .inspect_err(|error| tracing::warn!(%host, %error, "cannot update the host's users"))
            .map_err(|err| app.agent_error(host, err))?;
    }
    Ok(host)
}
