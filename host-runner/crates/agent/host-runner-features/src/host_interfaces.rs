//! Runs a change of this host's bonds, bridges or addresses as a task.
//!
//! The [worker](crate::network::host_config::run_worker) applies the change and undoes it. The agent's part is to keep HA
//! out of it, and to confirm the change once the host reaches its neighbours and the pool's other hosts again.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use api::client::{RequestContext, Retry};
use api::{ApiError, ClusterConfig, InterfaceChange, PoolMember, SetLanNetwork, Task, TaskKind, TaskState};
use futures::future::join_all;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::view::PoolView;
use crate::compute::manager::InstanceManager;
use crate::ha::HaManager;
use crate::network::host_config::{self, ChangeError, Edit, Journal, Links, Plan, Reachability, Stage};
use crate::network::{SwitchPort, SwitchedNetwork, default_route_interface};
use crate::replication::ReplicationManager;
use crate::state::tasks::{TaskKey, TaskSpec};
use crate::sys::daemon::{detached_command, last_log_line};
use crate::sys::fs::file_error;
use crate::sys::spawn::SpawnBoxed as _;

const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// Well within the minute for which a release pauses HA.
const RELEASE_INTERVAL: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A link can work for a moment before the switch blocks it.
const GOOD_CHECKS_NEEDED: u32 = 3;
/// For about as long as the host takes to list a new interface.
const UPLINK_ATTEMPTS: u32 = 30;

/// Changes this host's interfaces, one change at a time.
#[derive(Debug)]
pub struct InterfaceChanger {
    state_dir: PathBuf,
    journal: Journal,
    replication: Arc<ReplicationManager>,
    ha: Arc<HaManager>,
    instances: Arc<InstanceManager>,
    pool_view: Arc<PoolView>,
    turn: Arc<Semaphore>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl InterfaceChanger {
    /// Also resumes a change that the previous agent has left, which is undone unless it was confirmed.
    pub fn open(
        state_dir: &Path,
        replication: &Arc<ReplicationManager>,
        ha: &Arc<HaManager>,
        pool_view: &Arc<PoolView>,
        (tasks, stop): (&TaskTracker, &CancellationToken),
    ) -> Arc<Self> {
        let changer = Arc::new(Self {
            state_dir: state_dir.to_owned(),
            journal: Journal::new(state_dir),
            replication: Arc::clone(replication),
            ha: Arc::clone(ha),
            instances: Arc::clone(replication.instances()),
            pool_view: Arc::clone(pool_view),
            turn: Arc::new(Semaphore::new(1)),
            tasks: tasks.clone(),
            stop: stop.clone(),
        });

        if changer.journal.stage().is_some()
            && let Ok(turn) = Arc::clone(&changer.turn).try_acquire_owned()
        {
            match changer.journal.plan() {
                Ok(plan) => changer.spawn(turn, plan, None),
                Err(error) => tracing::error!(%error, "cannot undo the change of an interface"),
            }
        }
        changer
    }

    /// Plans a change, and starts its task.
    pub async fn start(self: &Arc<Self>, change: &InterfaceChange) -> Result<Task, ChangeError> {
        let busy = || ChangeError::NotNow("another change has not ended; wait for its task".to_owned());
        if !rustix::process::geteuid().is_root() {
            let reason = "the agent does not run as root; install the package millpond-agent";
            return Err(ChangeError::Unsupported(reason.to_owned()));
        }
        let turn = Arc::clone(&self.turn).try_acquire_owned().map_err(|_| busy())?;
        if self.journal.stage().is_some() {
            let reason = "the previous change could not be undone; restart the agent to try that again";
            return Err(ChangeError::NotNow(reason.to_owned()));
        }

        let links = Links::read().await?;
        let edit = links.resolve(change, &self.guest_uplinks().await)?;
        let plan = Box::pin(host_config::plan(&edit, &links)).await?;

        self.spawn(turn, plan, Some((edit, links)));
        self.instances.task_log.latest(&self.task_key()).ok_or_else(busy)
    }

    /// Without a `request`, only ends the change in the journal.
    fn spawn(self: &Arc<Self>, turn: OwnedSemaphorePermit, plan: Plan, request: Option<(Edit, Links)>) {
        self.instances
            .task_log
            .start(TaskSpec::new(self.task_key(), &plan.name));

        let changer = Arc::clone(self);
        self.tasks.spawn_boxed(async move {
            let work = async {
                if let Some((edit, links)) = &request {
                    Box::pin(changer.try_out(&plan, edit, links)).await?;
                }
                Box::pin(changer.settle()).await
            };
            let reported = async {
                work.await.map_err(|error| error.to_api(&plan.name))?;
                Box::pin(changer.move_lan_networks(&plan)).await
            };

            // If the agent exits, the worker undoes the change, and the next agent reports that.
            if let Some(result) = changer.stop.run_until_cancelled(Box::pin(reported)).await {
                changer
                    .instances
                    .task_log
                    .finish(&changer.task_key(), result.into());
            }
            drop(turn);
        });
    }

    async fn try_out(&self, plan: &Plan, edit: &Edit, links: &Links) -> Result<(), ChangeError> {
        let pool = self.mesh().host_info().cluster_config().ok();
        let virtual_ip = pool.as_ref().and_then(|pool| pool.upkeep.as_ref()?.address);
        let reachability = Reachability::record(links, edit, virtual_ip).await?;
        let peers = match &pool {
            Some(pool) => self.find_peers(pool).await?,
            None => Vec::new(),
        };

        // The leases would run out while the host is away, and its guests would be fenced.
        self.release_instances().await;
        let registry = &self.instances.registry;
        if registry
            .read(|records| records.values().any(|record| record.intent.ha_protected))
            .await
        {
            let reason = "HA could not release the host's instances; check `millpondctl ha status`";
            return Err(ChangeError::NotNow(reason.to_owned()));
        }

        self.journal.begin(plan)?;
        tokio::select! {
            () = self.run_worker() => Ok(()),
            never = self.confirm(&reachability, &peers) => match never {},
        }
    }

    /// Returns the other hosts that answer, unless the pool cannot do without this one for a while.
    async fn find_peers(&self, pool: &ClusterConfig) -> Result<Vec<PoolMember>, ChangeError> {
        let others: Vec<&PoolMember> = pool
            .active_members()
            .filter(|member| member.machine != self.host())
            .collect();
        let answers = join_all(others.iter().map(|member| self.tasks_of(member.machine))).await;

        // This host's task runs already, so of two hosts that start at once, at least one sees the other.
        let is_change =
            |task: &Task| task.kind == TaskKind::InterfaceChange && task.state == TaskState::Running;
        let mut peers = Vec::new();
        for (member, tasks) in others.into_iter().zip(answers) {
            let Some(tasks) = tasks else { continue };
            if tasks.iter().any(is_change) {
                let reason = format!("{} is changing an interface; wait for its task", member.name);
                return Err(ChangeError::NotNow(reason));
            }
            peers.push(member.clone());
        }

        let voters = pool.store.as_ref().map_or(&[][..], |store| &store.machines);
        let voting = self.ha.store().health().voting.unwrap_or_default();
        let witness = pool.joined_witness().filter(|witness| voting.contains(witness));
        let answering = peers.iter().map(|peer| peer.machine).chain(witness);

        let votes_left = answering.filter(|voter| voters.contains(voter)).count();
        if voters.contains(&self.host()) && votes_left * 2 <= voters.len() {
            let reason =
                "the pool would lose its quorum without this host; bring the other voting hosts back first";
            return Err(ChangeError::NotNow(reason.to_owned()));
        }
        Ok(peers)
    }

    /// Returns `None` if the host does not answer.
    async fn tasks_of(&self, host: Uuid) -> Option<Vec<Task>> {
        let client = self.mesh().admin_client(host).ok()?;
        let context = RequestContext::generate();
        timeout(PEER_TIMEOUT, client.tasks(&context)).await.ok()?.ok()
    }

    /// Keeps the change once the host has all that it had before. Until then, the journal says what it lacks.
    async fn confirm(&self, reachability: &Reachability, peers: &[PoolMember]) -> Infallible {
        let mut good_checks = 0;
        loop {
            sleep(POLL_INTERVAL).await;
            if self.journal.stage() != Some(Stage::Testing) {
                continue;
            }

            let loss = self.find_loss(reachability, peers).await;
            good_checks = if loss.is_none() { good_checks + 1 } else { 0 };
            // What is lost while the worker undoes the change is not the reason for that.
            if let Some(loss) = loss.filter(|_| self.journal.stage() == Some(Stage::Testing)) {
                self.journal.set_reason(&loss);
            }
            if good_checks >= GOOD_CHECKS_NEEDED
                && let Err(error) = self.journal.advance(Stage::Testing, Stage::Kept)
            {
                self.journal.set_reason(&error.to_api().message);
            }
        }
    }

    async fn find_loss(&self, reachability: &Reachability, peers: &[PoolMember]) -> Option<String> {
        let local = reachability
            .find_loss()
            .await
            .unwrap_or_else(|error| Some(error.to_string()));
        if local.is_some() {
            return local;
        }

        let answers = join_all(peers.iter().map(|peer| self.tasks_of(peer.machine))).await;
        let (silent, _) = peers.iter().zip(answers).find(|(_, answer)| answer.is_none())?;
        Some(format!("the host no longer reached {}", silent.name))
    }

    /// Has a change undone whose worker is gone, and returns how the change has ended.
    async fn settle(&self) -> Result<(), ChangeError> {
        self.journal.advance(Stage::Planned, Stage::Undone)?;
        if !matches!(self.journal.stage(), Some(Stage::Kept | Stage::Undone)) {
            self.run_worker().await;
        }

        let outcome = match self.journal.stage() {
            Some(Stage::Kept) => Ok(()),
            Some(Stage::Undone) => Err(ChangeError::Undone(self.journal.reason())),
            _ => {
                let log = self.journal.log_path();
                let cause = std::io::Error::other(last_log_line(&log).unwrap_or_default());
                return Err(file_error("undo the change that is logged in", &log)(cause).into());
            }
        };
        self.journal.clear()?;
        outcome
    }

    /// Runs a worker to its end, and keeps HA paused meanwhile. The journal has the result.
    async fn run_worker(&self) {
        let worker = async {
            let mut command = detached_command(&self.journal.log_path()).map_err(|error| error.err)?;
            command
                .arg(std::env::current_exe()?)
                .arg("interface-worker")
                .arg(&self.state_dir);
            command.stdin(Stdio::null()).stdout(Stdio::null()).status().await
        };

        tokio::select! {
            status = worker => {
                if let Err(error) = status {
                    self.journal.set_reason(&format!("its process could not be started: {error}"));
                }
            }
            never = self.keep_instances_released() => match never {},
        }
    }

    async fn keep_instances_released(&self) -> Infallible {
        loop {
            self.release_instances().await;
            sleep(RELEASE_INTERVAL).await;
        }
    }

    /// Pauses HA on this host even if the cluster store is out of reach.
    async fn release_instances(&self) {
        let _in_time = timeout(RELEASE_TIMEOUT, Box::pin(self.ha.release_instances())).await;
    }

    /// Lets the LAN networks follow their uplinks, so that the host does not lose them.
    async fn move_lan_networks(&self, plan: &Plan) -> Result<(), ApiError> {
        let attempts = Retry::attempts(UPLINK_ATTEMPTS, Duration::from_secs(1));
        for network in self.mesh().lan_networks() {
            let uplink = network.settings.interface_on(self.host());
            if let Some(successor) = uplink.and_then(|uplink| plan.successors.get(uplink)) {
                attempts
                    .run(|| self.set_uplink(&network.name, successor), |_: &ApiError| true)
                    .await?;
            }
        }
        Ok(())
    }

    async fn set_uplink(&self, network: &str, interface: &str) -> Result<(), ApiError> {
        let snapshots = Box::pin(self.pool_view.prompt_snapshots()).await;
        let Some(mut settings) = self.mesh().lan_network_settings(network) else {
            return Ok(());
        };

        settings.hosts.insert(self.host(), interface.to_owned());
        let request = SetLanNetwork {
            settings,
            force: true,
        };
        Box::pin(self.mesh().set_lan_network(network, request, &snapshots)).await
    }

    /// Returns the instance's name and the uplink for each NIC of a running guest on a LAN.
    async fn guest_uplinks(&self) -> Vec<(String, String)> {
        let default = default_route_interface();
        let mut uplinks = Vec::new();

        let registry = &self.instances.registry;
        registry
            .read(|records| {
                for record in records.values() {
                    for port in SwitchPort::of_running_guest(record) {
                        if let SwitchedNetwork::Lan { uplink, .. } = port.network {
                            let uplink = uplink.or_else(|| default.clone());
                            uplinks.extend(uplink.map(|uplink| (record.spec.name.clone(), uplink)));
                        }
                    }
                }
            })
            .await;
        uplinks
    }

    fn mesh(&self) -> &ClusterNetwork {
        self.replication.cluster_network()
    }

    fn host(&self) -> Uuid {
        self.mesh().host_info().current().id
    }

    fn task_key(&self) -> TaskKey {
        TaskKey::for_id(TaskKind::InterfaceChange, self.host())
    }
}
