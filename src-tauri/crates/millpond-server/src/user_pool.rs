//! The pool as one user sees it.
//!
//! Every client that leaves this module carries the user's key, so the agents decide what the user may do. The
//! portal's handlers have no other way to reach a host.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::client::{Client, ClientError, GuestStream, RequestContext};
use api::{ApiError, ErrorCode, Mib, PeerState, PoolImage, QuotaUsage, RunState, StudentLab, User};
use futures::future::join_all;
use millpond_backend::app::App;
use millpond_backend::connected_memberships;
use millpond_backend::contract::{ConnectionState, PlacedInstance, PortalImage, PortalOverview};
use millpond_backend::hosts::streams::{self, ConsoleStream};
use uuid::Uuid;
use zeroize::Zeroizing;

/// Why a request in a user's name failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum UserError {
    #[error("the access key is unknown or has been replaced")]
    UnknownKey,
    #[error("the user's access has ended")]
    Expired,
    /// The cause is only logged, because it names hosts and their addresses.
    #[error("the pool is unreachable; try again in a minute")]
    Unreachable,
    #[error("{0}")]
    Refused(ApiError),
}

impl From<ClientError> for UserError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused {
                status: 401, error, ..
            } => {
                if error.details.get("why") == Some(&"expired".into()) {
                    Self::Expired
                } else {
                    Self::UnknownKey
                }
            }
            ClientError::Refused { error, .. } => Self::Refused(error),
            error => {
                tracing::debug!(%error, "a user's request did not reach an agent");
                Self::Unreachable
            }
        }
    }
}

impl UserError {
    pub(super) fn into_api(self) -> ApiError {
        let code = match self {
            Self::Refused(error) => return error,
            Self::UnknownKey | Self::Expired => ErrorCode::NotAllowed,
            Self::Unreachable => ErrorCode::Unreachable,
        };
        ApiError::new(code, self.to_string())
    }

    /// Returns whether an agent has rejected the key itself.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self, Self::UnknownKey | Self::Expired)
    }

    /// Ranks the errors of several hosts. Those that do not have the instance, or do not have the user yet, say
    /// the least.
    fn relevance(&self) -> u8 {
        match self {
            Self::UnknownKey => 1,
            Self::Refused(error) if error.code == ErrorCode::InstanceNotFound => 2,
            Self::Unreachable => 3,
            Self::Expired => 4,
            Self::Refused(_) => 5,
        }
    }
}

/// The connected hosts of one cluster network, each of which answers for all, or a host outside such a network.
#[derive(Debug, Clone)]
pub(super) struct HostGroup(Vec<Uuid>);

impl HostGroup {
    /// Groups the connected hosts. Ingress gateways are not trusted with keys.
    pub(super) fn all(app: &App) -> Vec<Self> {
        let members = connected_memberships(app);
        let mut groups: Vec<(BTreeSet<Uuid>, Self)> = Vec::new();
        app.pool().read(|view| {
            for (host, _) in members {
                let Some(info) = view.host(host).and_then(|host| host.info.as_ref()) else {
                    continue;
                };
                if let Some((_, group)) = groups.iter_mut().find(|(peers, _)| peers.contains(&info.id)) {
                    group.0.push(host);
                    continue;
                }
                let peers = info.links.iter().flat_map(|network| &network.machines);
                let peers = peers.filter(|peer| peer.state == PeerState::Up);
                groups.push((peers.map(|peer| peer.machine).collect(), Self(vec![host])));
            }
        });
        groups.into_iter().map(|(_, group)| group).collect()
    }

    pub(super) fn hosts(&self) -> &[Uuid] {
        &self.0
    }

    pub(super) fn retain(&mut self, hosts: &BTreeSet<Uuid>) {
        self.0.retain(|host| hosts.contains(host));
    }
}

/// Sends requests to the agents in one user's name.
#[derive(Clone)]
pub(super) struct UserPool {
    app: Arc<App>,
    key: Arc<Zeroizing<String>>,
}

impl UserPool {
    pub(super) fn new(app: Arc<App>, key: &str) -> Self {
        let key = Arc::new(Zeroizing::new(key.to_owned()));
        Self { app, key }
    }

    /// Asks each of `groups` whose key this is.
    pub(super) async fn identify(&self, groups: &[HostGroup]) -> Vec<Result<User, UserError>> {
        let context = &RequestContext::generate();
        let me = |client: Client| async move { Ok(client.me(context).await?.user) };
        self.ask(groups, me).await
    }

    /// Merges what all hosts report about the user.
    pub(super) async fn overview(&self, context: &RequestContext) -> Result<PortalOverview, UserError> {
        let read = |client: Client| async move {
            let status = client.me(context).await?;
            Ok((status, client.pool_instances(context).await?))
        };
        let answers = self.ask(&HostGroup::all(&self.app), read).await;
        let (status, _) = first_success(&answers)?;
        let mut overview = PortalOverview {
            user: status.user.clone(),
            usage: QuotaUsage::default(),
            instances: Vec::new(),
            is_partial: self.has_disconnected_host()
                || (answers.iter()).any(|answer| matches!(answer, Err(UserError::Unreachable))),
        };
        let mut listed = Vec::new();
        for (status, instances) in answers.into_iter().flatten() {
            add_usage(&mut overview.usage, status.usage);
            listed.extend(instances);
        }

        // One group may reach an instance that another cannot.
        listed.sort_by_key(|pooled| pooled.instance.state == RunState::Unreachable);
        let mut seen = BTreeSet::new();
        let unseen = listed
            .into_iter()
            .filter(|pooled| seen.insert(pooled.instance.id));
        overview.instances.extend(unseen.map(|pooled| PlacedInstance {
            host: pooled.machine,
            instance: pooled.instance,
        }));
        (overview.instances).sort_by_key(|placed| (placed.instance.created_at, placed.instance.id));
        Ok(overview)
    }

    /// Returns a client for an agent that shows `instance` to the user. Finding it with a read means that a
    /// change is sent only once.
    pub(super) async fn client_for(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Client, UserError> {
        let find = |client: Client| async move {
            client.instance(context, instance).await?;
            Ok(client)
        };
        first_success(&self.ask(&HostGroup::all(&self.app), find).await).cloned()
    }

    /// Refuses a rollback on a host that would not keep the instance's present state.
    pub(super) fn check_rollback(&self, instance: Uuid) -> Result<(), UserError> {
        let host = self.app.pool().read(|view| Some(view.instance(instance)?.host));
        let host = host.ok_or(UserError::Unreachable)?;

        let options = api::RollBack::default();
        let checked = self
            .app
            .check_agent(host, |info, name| info.check_rollback(name, &options));
        checked.map_err(|error| UserError::Refused(error.to_api()))
    }

    /// Returns the user, and a client for the largest group of hosts that knows them.
    pub(super) async fn any_client(&self) -> Result<(Client, User), UserError> {
        let mut groups = HostGroup::all(&self.app);
        groups.sort_by_key(|group| std::cmp::Reverse(group.0.len()));
        let me = |client: Client| async move {
            Ok((client.clone(), client.me(&RequestContext::generate()).await?.user))
        };
        first_success(&self.ask(&groups, me).await).cloned()
    }

    /// Returns the user's copy of their class's lab, and a client for the agent that has reported it.
    pub(super) async fn lab(
        &self,
        context: &RequestContext,
    ) -> Result<Option<(Client, StudentLab)>, UserError> {
        let mut groups = HostGroup::all(&self.app);
        groups.sort_by_key(|group| std::cmp::Reverse(group.0.len()));

        // Only the largest group is asked, as by the teacher's console. Each host outside it would build its own copy.
        let Some(group) = groups.into_iter().next() else {
            return Err(UserError::Unreachable);
        };

        let read =
            |client: Client| async move { Ok(client.own_lab(context).await?.map(|lab| (client, lab))) };
        first_success(&self.ask(&[group], read).await).cloned()
    }

    /// Lists the images that the agents let an owner use.
    pub(super) async fn images(&self, context: &RequestContext) -> Vec<PortalImage> {
        // A user's key cannot list images, so the console asks with its own access and passes on the shared ones.
        let mut requests = Vec::new();
        for group in HostGroup::all(&self.app) {
            let clients = (group.0.iter()).filter_map(|host| self.app.hosts().client(*host).ok());
            let attempts = clients.map(|client| async move { client.pool_images(context).await });
            requests.push(first_answer(attempts.collect()));
        }

        let versions: Vec<PoolImage> = join_all(requests).await.into_iter().flatten().flatten().collect();
        super::portal_images::list(self.app.pool(), &versions)
    }

    /// Buffers a console or screen that the user has opened.
    pub(super) fn relay(&self, stream: GuestStream) -> ConsoleStream {
        streams::relay(&self.app, Box::new(stream), None)
    }

    /// Sends a read to all groups at once, and within a group to one host after another until one answers.
    async fn ask<T, F>(&self, groups: &[HostGroup], read: impl Fn(Client) -> F) -> Vec<Result<T, UserError>>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut requests = Vec::new();
        for group in groups {
            let clients = (group.0.iter()).filter_map(|host| self.app.hosts().client(*host).ok());
            let attempts = clients.map(|client| read(client.as_user(&self.key))).collect();
            requests.push(first_answer(attempts));
        }
        join_all(requests).await
    }

    fn has_disconnected_host(&self) -> bool {
        self.app.pool().read(|view| {
            view.hosts().any(|host| {
                let is_member = host.info.as_ref().is_some_and(|info| info.door.is_none());
                is_member && !host.asleep && !matches!(host.connection, ConnectionState::Connected { .. })
            })
        })
    }
}

async fn first_answer<T>(
    attempts: Vec<impl Future<Output = Result<T, ClientError>>>,
) -> Result<T, UserError> {
    for attempt in attempts {
        match attempt.await.map_err(UserError::from) {
            Err(UserError::Unreachable) => {}
            answer => return answer,
        }
    }
    Err(UserError::Unreachable)
}

/// Returns the first successful answer, or else the most relevant error.
pub(super) fn first_success<T>(answers: &[Result<T, UserError>]) -> Result<&T, UserError> {
    answers.iter().flatten().next().ok_or_else(|| {
        let errors = answers.iter().filter_map(|answer| answer.as_ref().err());
        let error = errors.max_by_key(|error| error.relevance());
        error.cloned().unwrap_or(UserError::Unreachable)
    })
}

fn add_usage(total: &mut QuotaUsage, part: QuotaUsage) {
    total.instances = total.instances.saturating_add(part.instances);
    total.vcpus = total.vcpus.saturating_add(part.vcpus);
    total.memory_mib = Mib(total.memory_mib.0.saturating_add(part.memory_mib.0));
    total.disk_mib = Mib(total.disk_mib.0.saturating_add(part.disk_mib.0));
    total.snapshots = total.snapshots.saturating_add(part.snapshots);
}
