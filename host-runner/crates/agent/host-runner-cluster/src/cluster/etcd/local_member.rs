//! Keeps this host's etcd in line with the cluster configuration: starts, restarts, rejoins and defragments it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::{ClusterConfig, ClusterStoreConfig, STORE_HOSTS_MIN};
use futures::future::join_all;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::client::MemberStatus;
use super::members::{EtcdMember, JoinStep, join_step, removal_change, with_rejoined_member};
use super::server::{self, EtcdConfig, EtcdStatus, InitialCluster, RESTART_STAGGER};
use super::{
    ClusterStore, EtcdClient, StoreError, StoreHealth, StoreStatus, bootstrap_cluster, check_installed_etcd,
    elects_quickly, etcd_members, host_name, lock, trusted_certificates, version,
};
use crate::cluster::mesh::EtcdCredentials;
use crate::sys::periodic::{BackgroundTask, Periodic};

const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
/// How often the members are checked while all of them vote.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Exits of the local etcd, without a vote in between, after which its data is considered corrupt.
const EXITS_BEFORE_REJOIN: u32 = 3;
/// How long a member may be without a vote while others have one. It covers every member's restart.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
/// Delay before rejoining again, if the data was not the cause.
const REJOIN_INTERVAL: Duration = Duration::from_secs(600);
/// How long etcd keeps running after the store is disabled, so that every host receives that change first.
const DISABLE_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The least free space in etcd's database file that is worth a defragmentation.
const FRAGMENTED_BYTES_MIN: u64 = 16 << 20;
const DEFRAGMENTATION_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// What one pass remembers for the next.
#[derive(Debug, Default)]
struct PassHistory {
    is_version_checked: bool,
    disabled_at: Option<Instant>,
    /// Since when the local etcd has been due for a restart.
    outdated_since: Option<Instant>,
    started_at: Option<Instant>,
    exit_count: u32,
    /// Since when the local etcd has had no vote while others had one.
    voteless_since: Option<Instant>,
    rejoined_at: Option<Instant>,
    checked_at: Option<Instant>,
    defragmented_at: Option<Instant>,
}

fn is_older_than(event: Option<Instant>, age: Duration) -> bool {
    event.is_some_and(|at| at.elapsed() >= age)
}

fn is_due(last: Option<Instant>, interval: Duration) -> bool {
    last.is_none_or(|at| at.elapsed() >= interval)
}

/// One pass over the local etcd of a host that is a member.
struct LocalMember<'a> {
    store: &'a ClusterStore,
    pool: &'a ClusterConfig,
    wanted: &'a ClusterStoreConfig,
    client: &'a EtcdClient,
    member: &'a EtcdMember,
    config: EtcdConfig<'a>,
    history: &'a mut PassHistory,
}

impl ClusterStore {
    /// Reconciles this host's etcd and its link to the witness container until `cancel` fires. The etcd process
    /// outlives the agent.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            tokio::join!(self.maintain_member(&cancel), self.maintain_witness_link(&cancel));
        })
    }

    async fn maintain_member(&self, cancel: &CancellationToken) {
        let mut history = PassHistory::default();
        let mut schedule = Periodic::fixed_delay(RECONCILE_INTERVAL, cancel);
        while schedule.next_pass_or(self.wake.notified()).await
            && let Some(result) = cancel
                .run_until_cancelled(Box::pin(self.reconcile(&mut history)))
                .await
        {
            if let Err(error) = result {
                let reason = error.to_api().message;
                tracing::debug!(reason, "cluster store is not available yet");
                *lock(&self.status) = StoreStatus::Unknown(Some(reason));
            }
        }
    }

    async fn reconcile(&self, history: &mut PassHistory) -> Result<(), StoreError> {
        let (local_host, pool) = (self.host_info.current().id, self.host_info.cluster_config()?);
        let Some(wanted) = pool.store.as_ref().filter(|store| !store.machines.is_empty()) else {
            *history = PassHistory {
                disabled_at: history.disabled_at.or_else(|| Some(Instant::now())),
                ..PassHistory::default()
            };
            self.is_too_old.store(false, Ordering::Relaxed);
            *lock(&self.health) = StoreHealth::default();
            *lock(&self.status) = StoreStatus::None;
            // A host that has not received the change yet would lose its quorum and fence its instances.
            if pool.is_alone(local_host) || is_older_than(history.disabled_at, DISABLE_GRACE_PERIOD) {
                server::remove(&self.dir).await?;
            }
            return Ok(());
        };
        history.disabled_at = None;
        let credentials = (self.cluster_network.etcd_credentials()).ok_or_else(|| StoreError::NotJoined {
            host: host_name(&pool, local_host),
        })?;
        let members = etcd_members(&pool, wanted);
        let client = self.connect(&credentials, &members, history)?;
        let local = members.iter().find(|member| member.host == local_host);
        let mut error = None;
        if let Some(member) = local {
            let config = EtcdConfig {
                generation: wanted.initial_generation(),
                pool_id: pool.id.to_string(),
                credentials: &credentials,
                number: member.number,
                trusted_certificates: trusted_certificates(&pool),
                elects_quickly: elects_quickly(&pool),
                proxy: None,
            };
            let (store, pool, client, history) = (self, &pool, &*client, &mut *history);
            let pass = LocalMember {
                store,
                pool,
                wanted,
                client,
                member,
                config,
                history,
            };
            // A local failure is only recorded, because the other members may still respond.
            error = pass
                .ensure_running()
                .await
                .err()
                .map(|error| error.to_api().message);
        } else if !wanted.machines.contains(&local_host) {
            (history.started_at, history.exit_count) = (None, 0);
            server::remove(&self.dir).await?;
        }
        lock(&self.health).error = error;
        self.check_members(&client, &members, local, history).await;
        Ok(())
    }

    /// Publishes a client for these members, reusing the current one if members and credentials are unchanged.
    fn connect(
        &self,
        credentials: &EtcdCredentials,
        members: &[EtcdMember],
        history: &mut PassHistory,
    ) -> Result<Arc<EtcdClient>, StoreError> {
        if let StoreStatus::Enabled(client) = self.current_status()
            && client.matches(credentials, members)
        {
            return Ok(client);
        }
        let client = Arc::new(EtcdClient::new(credentials, members.to_vec())?);
        *lock(&self.status) = StoreStatus::Enabled(Arc::clone(&client));
        history.checked_at = None;
        Ok(client)
    }

    /// Finds out which members vote, and defragments the local one if it needs that.
    async fn check_members(
        &self,
        client: &EtcdClient,
        members: &[EtcdMember],
        local: Option<&EtcdMember>,
        history: &mut PassHistory,
    ) {
        if !is_due(history.checked_at, CHECK_INTERVAL) {
            return;
        }
        let statuses = join_all(members.iter().map(|member| client.member_status(member))).await;
        let statuses = members
            .iter()
            .zip(statuses)
            .filter_map(|(member, status)| Some((member, status?)));
        let voting: Vec<(&EtcdMember, MemberStatus)> =
            statuses.filter(|(_, status)| status.is_voting()).collect();
        let own = voting.iter().find(|(member, _)| Some(*member) == local);
        // A member that is cut off from the leader has no vote either, but rejoining would not give it one.
        let reaches_leader = voting.iter().any(|(_, status)| status.is_leader());
        let is_voteless = local.is_some() && own.is_none() && reaches_leader;
        history.voteless_since = is_voteless.then(|| history.voteless_since.unwrap_or_else(Instant::now));
        history.checked_at = (voting.len() == members.len()).then(Instant::now);
        {
            let mut health = lock(&self.health);
            health.voting = Some(voting.iter().map(|(member, _)| member.host).collect());
            health.is_failing = is_older_than(history.voteless_since, JOIN_TIMEOUT);
        }
        let Some((member, status)) = own else { return };
        history.exit_count = 0;
        // Compaction frees pages within the file, but never shrinks it.
        let is_fragmented =
            |(size, in_use): (u64, u64)| size.saturating_sub(in_use) >= FRAGMENTED_BYTES_MIN.max(in_use);
        if status.database_bytes().is_some_and(is_fragmented)
            && is_due(history.defragmented_at, DEFRAGMENTATION_INTERVAL)
        {
            history.defragmented_at = Some(Instant::now());
            match client.defragment(member).await {
                Ok(()) => tracing::info!("defragmented etcd"),
                Err(error) => tracing::warn!(%error, "cannot defragment etcd"),
            }
        }
    }
}

impl LocalMember<'_> {
    /// Starts or restarts the local etcd as needed. Fails if it has exited since the last pass.
    async fn ensure_running(mut self) -> Result<(), StoreError> {
        self.require_supported_etcd().await?;
        let dir = &self.store.dir;
        let status = server::status(dir, &self.config);
        let has_exited = status == EtcdStatus::Stopped && self.history.started_at.take().is_some();
        let exit = has_exited.then(|| StoreError::Exited {
            output: server::explain_exit(dir),
        });
        self.history.exit_count = self.history.exit_count.saturating_add(u32::from(has_exited));
        if self.should_rejoin() && self.client.transact(&[], &[]).await.is_ok() {
            self.rejoin().await?;
        } else if self.should_start(status) {
            let initial_cluster = self.initial_cluster().await?;
            tracing::info!(dir = %dir.display(), "starting etcd");
            server::start(dir, &self.config, initial_cluster.as_ref()).await?;
            let history = &mut *self.history;
            (history.started_at, history.outdated_since, history.checked_at) =
                (Some(Instant::now()), None, None);
        }
        exit.map_or(Ok(()), Err)
    }

    /// Installs etcd and rejects an unsupported version before this host bootstraps or joins the store.
    async fn require_supported_etcd(&mut self) -> Result<(), StoreError> {
        if self.history.is_version_checked {
            return Ok(());
        }
        server::install().await?;
        let checked = check_installed_etcd(&host_name(self.pool, self.member.host)).await;
        self.history.is_version_checked = checked.is_ok();
        self.store.is_too_old.store(checked.is_err(), Ordering::Relaxed);
        checked
    }

    fn has_data(&self) -> bool {
        server::has_data(&self.store.dir, self.config.generation)
    }

    fn should_start(&mut self, status: EtcdStatus) -> bool {
        let voting = self.store.health().voting.map_or(0, |voting| voting.len());
        let is_outdated = match status {
            EtcdStatus::Stopped => return true,
            // It belongs to an earlier store.
            EtcdStatus::Outdated if !self.has_data() => return true,
            EtcdStatus::Outdated => true,
            // The firewall keeps those hosts out anyway, so this is not worth an interruption of the quorum.
            EtcdStatus::TrustsFormerHosts => voting >= STORE_HOSTS_MIN.max(self.wanted.machines.len()),
            EtcdStatus::UpToDate => false,
        };
        let since = &mut self.history.outdated_since;
        *since = is_outdated.then(|| since.unwrap_or_else(Instant::now));
        let members = etcd_members(self.pool, self.wanted);
        let position = members.iter().position(|member| member == self.member);
        is_older_than(
            *since,
            RESTART_STAGGER * u32::try_from(position.unwrap_or_default()).unwrap_or_default(),
        )
    }

    fn should_rejoin(&self) -> bool {
        let history = &self.history;
        let is_stuck = is_older_than(history.voteless_since, JOIN_TIMEOUT)
            && is_due(history.started_at, JOIN_TIMEOUT)
            && self.has_data();
        (is_stuck || history.exit_count >= EXITS_BEFORE_REJOIN)
            && is_due(history.rejoined_at, REJOIN_INTERVAL)
    }

    /// Leaves the store, so that the HA leader adds this host again.
    ///
    /// The local data is deleted only after a quorum has agreed, and that quorum holds everything this member
    /// had.
    async fn rejoin(&mut self) -> Result<(), StoreError> {
        tracing::warn!(
            output = server::log_tail(&self.store.dir),
            "etcd does not vote; rejoining the cluster store to copy its data from the other members"
        );
        if let Some(change) = removal_change(self.member, &self.client.list_members().await?) {
            self.client.change_members(&change).await?;
        }
        self.store
            .update_config(|before| with_rejoined_member(before, self.member.host))?;
        server::remove(&self.store.dir).await?;
        let history = &mut *self.history;
        (history.rejoined_at, history.started_at, history.exit_count) = (Some(Instant::now()), None, 0);
        Ok(())
    }

    /// Returns the members to start with, or `None` if etcd knows them from its data. Fails until the other
    /// members have added this host.
    async fn initial_cluster(&self) -> Result<Option<InitialCluster>, StoreError> {
        if self.has_data() {
            return Ok(None);
        }
        // Once members have changed, even an initial one can only join: it would bootstrap another cluster.
        if self.wanted.since.is_none() {
            // A new store takes the version of its oldest member.
            self.store.is_too_old.store(false, Ordering::Relaxed);
            return Ok(Some(bootstrap_cluster(self.pool, self.wanted)));
        }
        let versions = version::installed()
            .await
            .zip(self.client.cluster_version().await?);
        let outdated = versions.filter(|(local, cluster)| local < cluster);
        self.store.is_too_old.store(outdated.is_some(), Ordering::Relaxed);
        if let Some((local, cluster)) = outdated {
            return Err(StoreError::OlderThanCluster { local, cluster });
        }
        match join_step(self.member, &self.client.list_members().await?) {
            JoinStep::Start(entries) => return Ok(Some(InitialCluster::Existing(entries))),
            JoinStep::Leave(change) => self.client.change_members(&change).await?,
            JoinStep::Wait => {}
        }
        Err(StoreError::NotAdded)
    }
}
