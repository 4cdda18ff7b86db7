//! Copies the state that a pool's hosts share between the connected ones.
//!
//! Hosts on the cluster network exchange it themselves. The app makes a change take effect at once, and is the only
//! path to the other hosts. It stores none of it, and never copies it from one pool to another.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use api::client::{Client, ClientError, RequestContext};
use api::{
    BackupJobSet, GroupFirewall, MergedByField as _, PoolRecord, RestoreTestScheduleSet, UserSet,
    merge_copies,
};
use futures::future::{BoxFuture, join_all};
use uuid::Uuid;

use crate::app::App;
use crate::error::AppError;

type Response<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// One host's copy of some shared state.
pub(crate) trait Relayed: Clone + Default + PartialEq + Send + Sync {
    fn merge(&mut self, other: Self);
    fn fetch<'a>(agent: &'a Client, context: &'a RequestContext) -> Response<'a, Self>;
    /// Sends this state to a host that has `copy`.
    fn send<'a>(&'a self, copy: &'a Self, agent: &'a Client, context: &'a RequestContext)
    -> Response<'a, ()>;
}

pub(crate) struct Synced<T> {
    pub(crate) merged: T,
    /// The hosts that have it, in the order given.
    pub(crate) up_to_date: Vec<Uuid>,
}

/// Merges the copies of `hosts`, and updates those that differ. Fails if all of them fail.
pub(crate) async fn sync<T: Relayed>(
    app: &App,
    context: &RequestContext,
    hosts: &[Uuid],
) -> Result<Synced<T>, AppError> {
    let copies = fetch_all::<T>(app, context, hosts).await;
    let merged = merge_all(&copies);
    let updates = hosts.iter().zip(copies);
    let updates: Vec<_> = updates
        .map(|(host, copy)| update(app, context, *host, copy, &merged))
        .collect();
    let (mut up_to_date, mut failure) = (Vec::new(), None);
    for result in join_all(updates).await {
        match result {
            Ok(host) => up_to_date.push(host),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    match failure.filter(|_| up_to_date.is_empty()) {
        Some(error) => Err(error),
        None => Ok(Synced { merged, up_to_date }),
    }
}

/// Like [`sync`], for the background. A host may be down.
pub(crate) async fn sync_quietly<T: Relayed>(app: &App, context: &RequestContext, hosts: &[Uuid]) {
    if let Err(error) = sync::<T>(app, context, hosts).await {
        tracing::debug!(%error, state = std::any::type_name::<T>(), "cannot synchronize the hosts");
    }
}

/// Returns the latest state that any of `hosts` has.
pub(crate) async fn fetch_merged<T: Relayed>(app: &App, context: &RequestContext, hosts: &[Uuid]) -> T {
    merge_all(&fetch_all(app, context, hosts).await)
}

async fn fetch_all<T: Relayed>(
    app: &App,
    context: &RequestContext,
    hosts: &[Uuid],
) -> Vec<Result<T, AppError>> {
    let requests: Vec<_> = hosts.iter().map(|host| fetch(app, context, *host)).collect();
    join_all(requests).await
}

async fn fetch<T: Relayed>(app: &App, context: &RequestContext, host: Uuid) -> Result<T, AppError> {
    let copy = T::fetch(&app.hosts().client(host)?, context).await;
    copy.map_err(|err| app.agent_error(host, err))
}

fn merge_all<T: Relayed>(copies: &[Result<T, AppError>]) -> T {
    let mut merged = T::default();
    for copy in copies.iter().flatten() {
        merged.merge(copy.clone());
    }
    merged
}

async fn update<T: Relayed>(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    copy: Result<T, AppError>,
    merged: &T,
) -> Result<Uuid, AppError> {
    let copy = copy?;
    if copy != *merged {
        let sent = merged.send(&copy, &app.hosts().client(host)?, context).await;
        let sent = sent.inspect_err(|error| tracing::warn!(%host, %error, "cannot update the host's copy"));
        sent.map_err(|err| app.agent_error(host, err))?;
    }
    Ok(host)
}

/// For state that has its own merge rule, and is sent as a whole.
macro_rules! relayed {
    ($state:ty, $fetch:ident, $send:ident) => {
        impl Relayed for $state {
            fn merge(&mut self, other: Self) {
                Self::merge(self, other);
            }

            fn fetch<'a>(agent: &'a Client, context: &'a RequestContext) -> Response<'a, Self> {
                Box::pin(agent.$fetch(context))
            }

            fn send<'a>(
                &'a self,
                _: &'a Self,
                agent: &'a Client,
                context: &'a RequestContext,
            ) -> Response<'a, ()> {
                Box::pin(async move { agent.$send(context, self).await.map(drop) })
            }
        }
    };
}

relayed!(UserSet, user_set, merge_users);
relayed!(
    RestoreTestScheduleSet,
    restore_test_schedules,
    merge_restore_test_schedules
);

impl Relayed for BackupJobSet {
    fn merge(&mut self, other: Self) {
        Self::merge(self, other);
    }

    fn fetch<'a>(agent: &'a Client, context: &'a RequestContext) -> Response<'a, Self> {
        Box::pin(agent.backup_jobs(context))
    }

    fn send<'a>(
        &'a self,
        copy: &'a Self,
        agent: &'a Client,
        context: &'a RequestContext,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            let jobs = agent.mergeable_backup_jobs(context, self).await?;
            if jobs != *copy {
                agent.merge_backup_jobs(context, &jobs).await?;
            }
            Ok(())
        })
    }
}

impl Relayed for Vec<GroupFirewall> {
    fn merge(&mut self, other: Self) {
        let copies = self.drain(..).chain(other);
        *self = merge_copies(copies, |group| group.group.clone(), GroupFirewall::merged);
    }

    fn fetch<'a>(agent: &'a Client, context: &'a RequestContext) -> Response<'a, Self> {
        Box::pin(agent.group_firewalls(context))
    }

    fn send<'a>(
        &'a self,
        copy: &'a Self,
        agent: &'a Client,
        context: &'a RequestContext,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            for group in self {
                if !copy.contains(group) {
                    agent.merge_group_firewall(context, group).await?;
                }
            }
            Ok(())
        })
    }
}

/// Selects the pool records of one subject.
pub(crate) trait RecordPrefix: Clone + Default + PartialEq + Send + Sync {
    const PREFIX: &str;
}

/// The pool records that `P` selects, by key.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Records<P>(BTreeMap<String, PoolRecord>, PhantomData<P>);

impl<P: RecordPrefix> Relayed for Records<P> {
    fn merge(&mut self, other: Self) {
        for (key, record) in other.0 {
            let merged = match self.0.remove(&key) {
                Some(known) => known.merged(record),
                None => record,
            };
            self.0.insert(key, merged);
        }
    }

    fn fetch<'a>(agent: &'a Client, context: &'a RequestContext) -> Response<'a, Self> {
        Box::pin(async move {
            let records = agent.records(context, P::PREFIX, None).await?.records;
            let by_key = records.into_iter().map(|record| (record.key.clone(), record));
            Ok(Self(by_key.collect(), PhantomData))
        })
    }

    fn send<'a>(&'a self, _: &'a Self, agent: &'a Client, context: &'a RequestContext) -> Response<'a, ()> {
        Box::pin(async move {
            let records: Vec<PoolRecord> = self.0.values().cloned().collect();
            agent.merge_records(context, &records.into()).await
        })
    }
}
