//! The pool self-test: proves with throwaway instances that each host can do what the pool claims.
//!
//! ```text
//! STATE/self-test.json    the latest test that this host has run
//! ```
//!
//! The test uses the hosts' API as a client would. What it creates has a [marked ID](api::is_throwaway), so the
//! [cleanup] needs no record and never touches anything else, and the next test removes what a lost host has left.

mod cleanup;
mod guest;
mod host_checks;
pub mod link_probe;
mod pool_checks;
mod recorder;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::{Client, LocalConnector};
use api::{
    ApiError, CheckOutcome, ErrorCode, SelfTest, SelfTestHost, StartSelfTest, TaskKind, TaskState,
    TaskStepKind,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::guest::{Agent, context};
use self::recorder::Recorder;
use crate::replication::ReplicationManager;
use crate::state::tasks::{TaskKey, TaskLog, TaskOutcome, TaskSpec};
use crate::sys::clock::now;
use crate::sys::paths::AgentPaths;
use crate::sys::periodic::Periodic;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FORMAT_VERSION: u32 = 1;
const CLEANUP_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Contents of the state file.
#[derive(Debug, Serialize, Deserialize)]
struct StoredTest {
    version: u32,
    test: SelfTest,
}

/// Runs one self-test at a time.
#[derive(Debug)]
pub struct SelfTester {
    /// A client for this host's own socket, so that a check treats all hosts alike.
    local_client: Client,
    replication: Arc<ReplicationManager>,
    file: StateFile<StoredTest>,
    recorder: Recorder,
    /// The test that has been accepted and has not begun.
    request: Mutex<Option<StartSelfTest>>,
    wakeup: Notify,
}

impl SelfTester {
    /// Loads the latest test. One that was running is not resumed, but [`run`](Self::run) cleans up after it.
    pub fn open(paths: &AgentPaths, replication: &Arc<ReplicationManager>) -> Arc<Self> {
        let file = StateFile::declare(
            paths.state_dir.join("self-test.json"),
            FORMAT_VERSION,
            OnCorruption::Discard,
            BackupClass::Operation,
        );
        let mut latest = file.load_or_log().map(|stored: StoredTest| stored.test);
        if let Some(test) = latest.as_mut().filter(|test| test.state == TaskState::Running) {
            test.state = TaskState::Interrupted;
        }
        let socket = paths.socket.clone();
        Arc::new(Self {
            local_client: Client::new(Arc::new(LocalConnector { socket })),
            replication: Arc::clone(replication),
            file,
            recorder: Recorder::new(latest),
            request: Mutex::default(),
            wakeup: Notify::new(),
        })
    }

    pub fn latest(&self) -> Option<SelfTest> {
        self.recorder.test()
    }

    fn request(&self) -> MutexGuard<'_, Option<StartSelfTest>> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn task_log(&self) -> &TaskLog {
        &self.replication.instances().task_log
    }

    fn task_spec(&self) -> TaskSpec {
        let pool = self.replication.host_info().cluster_config();
        let key = TaskKey::for_id(TaskKind::SelfTest, self.replication.host_id());
        TaskSpec::new(key, &pool.map(|pool| pool.name).unwrap_or_default())
    }

    fn save(&self) -> Result<(), ApiError> {
        let Some(test) = self.latest() else { return Ok(()) };
        let version = FORMAT_VERSION;
        self.file
            .save(&StoredTest { version, test })
            .map_err(|error| error.to_api())
    }

    /// Returns the hosts of the pool, by name.
    fn agents(&self) -> Result<Vec<Agent>, ApiError> {
        let pool = self.replication.host_info().cluster_config();
        let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        let agents = pool.active_members().map(|member| Agent {
            id: member.machine,
            name: member.name.clone(),
            is_suspended: member.asleep.is_some(),
            client: if member.machine == self.replication.host_id() {
                Some(self.local_client.clone())
            } else {
                self.replication
                    .cluster_network()
                    .admin_client(member.machine)
                    .ok()
            },
        });
        let mut agents: Vec<Agent> = agents.collect();
        agents.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(agents)
    }

    /// Starts a test.
    ///
    /// # Errors
    /// Fails if one is running in the pool, or if the requested drill would affect another instance.
    pub async fn start(&self, request: StartSelfTest) -> Result<SelfTest, ApiError> {
        let agents = self.agents()?;
        if let Some(host) = find_testing_host(&agents).await {
            return Err(busy(host));
        }
        if let Some(host) = request.drill_host {
            let unknown = || ApiError::new(ErrorCode::MachineNotFound, format!("no host has the ID {host}"));
            let agent = agents.iter().find(|agent| agent.id == host).ok_or_else(unknown)?;
            check_drill(agent.client()?, &agent.name).await?;
        }
        let mut pending = self.request();
        if self.latest().is_some_and(|test| test.state == TaskState::Running) {
            return Err(busy(&self.replication.host_name(self.replication.host_id())));
        }
        let spec = self.task_spec();
        self.task_log().start(spec.clone());
        let hosts = agents.into_iter().map(|Agent { id, name, .. }| SelfTestHost {
            id,
            name,
            system: None,
        });
        let test = SelfTest {
            task: self
                .task_log()
                .latest(&spec.key)
                .map_or(Uuid::nil(), |task| task.id),
            state: TaskState::Running,
            started_at: now(),
            hosts: hosts.collect(),
            checks: Vec::new(),
            needs_cleanup: true,
        };
        self.recorder.begin(test.clone());
        *pending = Some(request);
        self.wakeup.notify_one();
        Ok(test)
    }

    /// Returns the error with which this host refuses a drill, if it does.
    pub async fn check_local_drill(&self) -> Result<(), ApiError> {
        check_drill(
            &self.local_client,
            &self.replication.host_name(self.replication.host_id()),
        )
        .await
    }

    /// Carries out tests and their cleanup until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut schedule = Periodic::fixed_delay(CLEANUP_RETRY_INTERVAL, &stop);
        let work = async {
            while schedule.next_pass_or(self.wakeup.notified()).await {
                let request = self.request().take();
                match request {
                    Some(request) => self.carry_out(request).await,
                    None if self.latest().is_some_and(|test| test.needs_cleanup) => {
                        self.retry_cleanup().await;
                    }
                    None => {}
                }
            }
        };
        stop.run_until_cancelled(Box::pin(work)).await;
    }

    async fn carry_out(&self, request: StartSelfTest) {
        let spec = self.task_spec();
        let cancel = self.task_log().start(spec.clone());
        let report_step = |step, percent| self.task_log().progress(&spec.key, step, percent, None);
        let checks = async {
            // Before anything is created, so that the next agent cleans up after a crash.
            self.save()?;
            let agents = self.agents()?;
            let on_progress = |percent| report_step(TaskStepKind::Verify, Some(percent));
            pool_checks::run(&self.recorder, &agents, request.drill_host, &on_progress).await;
            self.verdict()
        };
        let outcome = cancel.run_until_cancelled(Box::pin(checks)).await;
        let outcome = outcome.map_or(TaskOutcome::Cancelled, TaskOutcome::from);
        self.recorder
            .update(|test| test.checks.retain(|check| check.outcome != CheckOutcome::Running));
        report_step(TaskStepKind::CleanUp, None);
        let is_clean = self.clean_up().await;
        self.task_log().finish(&spec.key, outcome.clone());
        self.recorder.update(|test| {
            test.needs_cleanup = !is_clean;
            test.state = match outcome {
                TaskOutcome::Succeeded => TaskState::Succeeded,
                TaskOutcome::Failed(_) => TaskState::Failed,
                TaskOutcome::Cancelled => TaskState::Cancelled,
            };
        });
        self.save_or_log();
    }

    fn verdict(&self) -> Result<(), ApiError> {
        let checks = self.latest().into_iter().flat_map(|test| test.checks);
        match checks
            .filter(|check| check.outcome == CheckOutcome::Failed)
            .count()
        {
            0 => Ok(()),
            count => {
                let message = format!("{count} of the checks failed; the report has the causes and remedies");
                Err(ApiError::new(ErrorCode::SelfTestFailed, message))
            }
        }
    }

    /// Returns whether all hosts that have taken part are clean. One that never responded has nothing.
    async fn clean_up(&self) -> bool {
        let (Ok(mut agents), Some(test)) = (self.agents(), self.latest()) else {
            return false;
        };
        // After a crash, the file does not tell which hosts have responded.
        if test.state != TaskState::Interrupted {
            agents.retain(|agent| {
                test.hosts
                    .iter()
                    .any(|host| host.id == agent.id && host.system.is_some())
            });
        }
        cleanup::remove_throwaways(agents.iter().collect()).await
    }

    async fn retry_cleanup(&self) {
        // The instances of another host's test look the same.
        let Ok(agents) = self.agents() else { return };
        if find_testing_host(&agents).await.is_none() && self.clean_up().await {
            self.recorder
                .update(|test| test.needs_cleanup = test.state == TaskState::Running);
            self.save_or_log();
        }
    }

    fn save_or_log(&self) {
        if let Err(error) = self.save() {
            tracing::warn!(%error, "cannot save the result of the self-test");
        }
    }
}

/// Returns the name of a host that runs a self-test.
async fn find_testing_host(agents: &[Agent]) -> Option<&str> {
    let is_testing = async |agent: &Agent| {
        let tasks = agent.client().ok()?.tasks(&context()).await.ok()?;
        (tasks.iter())
            .find(|task| (task.kind, task.state) == (TaskKind::SelfTest, TaskState::Running))
            .map(drop)
    };
    let answers = futures::future::join_all(agents.iter().map(is_testing)).await;
    (agents.iter().zip(answers)).find_map(|(agent, answer)| answer.map(|()| agent.name.as_str()))
}

fn busy(host: &str) -> ApiError {
    let message = format!("host {host} is running a self-test; wait for its task, or cancel it");
    ApiError::new(ErrorCode::SelfTestFailed, message)
        .with("why", "busy")
        .with("host", host)
}

/// Refuses a drill without HA, and one that would fail over any instance but the test's own.
async fn check_drill(client: &Client, host: &str) -> Result<(), ApiError> {
    let snapshot = client.snapshot(&context()).await?;
    let mut others = snapshot
        .instances
        .iter()
        .filter(|instance| !api::is_throwaway(instance.id));
    let protected = others.find(|instance| instance.copy.as_ref().is_some_and(|copy| copy.failover));
    let (why, reason) = match protected {
        Some(instance) => (
            "protected",
            format!(
                "HA protects its instance {}; migrate it, or choose another host",
                instance.spec.name
            ),
        ),
        None if snapshot.host.failover.is_none() => ("ha_disabled", "HA is disabled".to_owned()),
        None => return Ok(()),
    };
    let message = format!("cannot drill a failover on {host}: {reason}");
    Err(ApiError::new(ErrorCode::SelfTestFailed, message)
        .with("why", why)
        .with("host", host))
}
