//! Has a waiting PC install itself, follows it through its restart, and adds it to the pool.
//!
//! The task has no record, because that would hold the words. The PC goes on without it, and waits with the same words
//! until it has joined, so whoever repeats the request continues where the task has ended.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::client::RequestContext;
use api::{
    ApiError, ApiRevision, EnterPool, ErrorCode, OnboardHost, STICK_LOGIN, Task, TaskKind, TaskStepKind,
    WaitingHost, WaitingHostDetails, WaitingStage,
};
use pairing::{InstallOrder, PairedPc, describe, discovery};
use pool_ops::batch::Hosts as _;
use pool_ops::membership::{AdmissionError, HostAdmission, join_cluster_network};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{Environment, context_for};
use crate::host::local_addresses;
use crate::state::tasks::{TaskKey, TaskSpec, requester};
use crate::sys::clock::now;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A server's firmware can take ten minutes.
const SILENCE_MAX: Duration = Duration::from_secs(15 * 60);

/// Searches this host's LANs.
pub async fn find_waiting_hosts() -> Result<Vec<WaitingHost>, ApiError> {
    let addresses: Vec<IpAddr> = local_addresses().iter().map(|local| local.address).collect();

    let found = discovery::search(&addresses).await;
    found.map_err(|error| ApiError::new(ErrorCode::NoNetwork, format!("cannot search the LAN: {error}")))
}

#[derive(Debug)]
pub struct Onboarding {
    /// Where the stick's installer has left the stick's image, if it has installed this host.
    pub stick_dir: PathBuf,
    environment: Environment,
    /// The name that each PC gets whose task is running, by its ID.
    running: Mutex<BTreeMap<Uuid, String>>,
}

/// A PC that is on its way into the pool.
struct Newcomer {
    pc: PairedPc,
    /// As it was when the task started.
    summary: WaitingHost,
    fixed_address: Option<IpAddr>,
    key: TaskKey,
}

impl Onboarding {
    pub fn new(state_dir: &Path, environment: Environment) -> Arc<Self> {
        Arc::new(Self {
            stick_dir: state_dir.join("stick"),
            environment,
            running: Mutex::default(),
        })
    }

    /// Returns the task once the PC has accepted its installation. Must run to its end.
    pub async fn start(self: &Arc<Self>, request: OnboardHost) -> Result<Task, ApiError> {
        let pc = PairedPc::new(&request.access)?;
        let summary = pc.details().await?.host;
        check_request(&request, &summary)?;

        let key = TaskKey::for_id(TaskKind::HostOnboarding, summary.id);
        let installation = request.installation;
        let is_followed = self.running().contains_key(&summary.id);
        if is_followed && installation.is_none() {
            return self.task(&key);
        }

        let name = installation
            .as_ref()
            .map_or(&summary.name, |installation| &installation.name)
            .clone();
        if installation.is_some() {
            self.check_name_is_free(&name)?;
        }
        self.reserve(summary.id, &name)?;

        let fixed_address = installation
            .as_ref()
            .and_then(|installation| installation.network.fixed_address.as_ref());
        let fixed_address = fixed_address.map(|fixed| fixed.address.into());
        if let Some(installation) = installation
            && let Err(refusal) = pc
                .install(&InstallOrder {
                    installation,
                    now: now(),
                })
                .await
        {
            self.running().remove(&summary.id);
            return Err(refusal.into());
        }

        self.environment.task_log.start(TaskSpec::new(key.clone(), &name));
        self.spawn(Newcomer {
            pc,
            summary,
            fixed_address,
            key: key.clone(),
        });
        self.task(&key)
    }

    /// A host that does not respond may pass its name on to its replacement.
    fn check_name_is_free(&self, name: &str) -> Result<(), ApiError> {
        let pool = self.environment.mesh.host_info().cluster_config();
        let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;

        let mut namesakes = pool.active_members().filter(|member| member.name == name);
        if namesakes.any(|member| member.link.is_none() || self.environment.client(member.machine).is_ok()) {
            return Err(name_taken(name));
        }
        Ok(())
    }

    fn reserve(&self, id: Uuid, name: &str) -> Result<(), ApiError> {
        let mut running = self.running();
        if running.contains_key(&id) {
            return Err(failure(
                "wrong_stage",
                "the PC is already being installed; follow its task",
            ));
        }
        if running.values().any(|other| other == name) {
            return Err(name_taken(name));
        }

        running.insert(id, name.to_owned());
        Ok(())
    }

    fn spawn(self: &Arc<Self>, mut newcomer: Newcomer) {
        let context = context_for(requester::current().as_deref());

        let onboarding = Arc::clone(self);
        self.environment.spawn(async move {
            let result = async {
                let installed = Box::pin(onboarding.follow(&mut newcomer)).await?;
                onboarding.report(&newcomer, TaskStepKind::JoinPool);
                Box::pin(onboarding.admit(&newcomer.pc, &installed.name, &context)).await
            };
            let result = result.await;

            // Together, or the next request could take this task for its own.
            let mut running = onboarding.running();
            onboarding
                .environment
                .task_log
                .finish(&newcomer.key, result.into());
            running.remove(&newcomer.summary.id);
        });
    }

    /// Returns the PC once it runs from its disk.
    async fn follow(&self, newcomer: &mut Newcomer) -> Result<WaitingHost, ApiError> {
        let mut heard_at = Instant::now();
        while heard_at.elapsed() < SILENCE_MAX {
            if let Some(details) = Box::pin(newcomer.find()).await? {
                heard_at = Instant::now();

                let step = match details.host.stage {
                    WaitingStage::Installed => return Ok(details.host),
                    WaitingStage::Ready | WaitingStage::Checking => {
                        return Err(details.failure.unwrap_or_else(not_installed));
                    }
                    WaitingStage::Erasing => TaskStepKind::EraseDisks,
                    WaitingStage::Copying => TaskStepKind::CopySystem,
                    WaitingStage::Configuring => TaskStepKind::ConfigureSystem,
                    WaitingStage::Restarting | WaitingStage::Unknown => TaskStepKind::RestartHost,
                };
                self.report(newcomer, step);
            }
            sleep(POLL_INTERVAL).await;
        }

        Err(failure(
            "not_restarted",
            "the PC has not answered for 15 minutes; look at its screen, and add it again with the address and words there",
        ))
    }

    async fn admit(&self, pc: &PairedPc, name: &str, context: &RequestContext) -> Result<(), ApiError> {
        let member = &self.environment.local_client;
        let mut pool = member.pool(context).await.map_err(|error| error.to_api())?;

        // The agent of a desktop's user has no cluster network, and its app reaches the new host over SSH.
        let joins_network = rustix::process::geteuid().is_root();
        if joins_network
            && pool
                .member(self.environment.local_id())
                .is_some_and(|own| own.link.is_none())
        {
            pool = join_cluster_network(member, context, Vec::new())
                .await
                .map_err(|error| error.to_api())?;
        }

        let request = EnterPool {
            name: Some(name.to_owned()),
            address: Some(format!("{STICK_LOGIN}@{}", pc.address)),
            cluster_network: Some(joins_network),
            ..EnterPool::new(pool)
        };
        let joiner = &pc.agent();
        let admission = HostAdmission {
            member,
            joiner,
            context,
        };
        let to_api = |(AdmissionError::Member(error) | AdmissionError::Joiner(error))| error.to_api();

        let new = admission.enter(&request).await.map_err(to_api)?;
        admission.admit(&new).await.map_err(to_api)?;
        Ok(pc.finish().await?)
    }

    fn report(&self, newcomer: &Newcomer, step: TaskStepKind) {
        self.environment
            .task_log
            .progress(&newcomer.key, step, None, None);
    }

    fn task(&self, key: &TaskKey) -> Result<Task, ApiError> {
        let task = self.environment.task_log.latest(key);
        task.ok_or_else(|| failure("wrong_stage", "the PC's installation is just starting; try again"))
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<Uuid, String>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Newcomer {
    /// Returns the PC's details if it answers, at its address or a new one.
    async fn find(&mut self) -> Result<Option<WaitingHostDetails>, ApiError> {
        // Each is asked for its ID first, because the words would count as a wrong guess on another PC.
        let mut answers = Vec::new();
        for address in [self.pc.address].into_iter().chain(self.fixed_address) {
            answers.extend(describe(address).await);
            if answers.iter().any(|answer| answer.id == self.summary.id) {
                break;
            }
        }
        if answers.iter().all(|answer| answer.id != self.summary.id) {
            answers.extend(find_waiting_hosts().await.unwrap_or_default());
        }

        let Some(own) = answers.iter().find(|answer| answer.id == self.summary.id) else {
            // The stick gives a PC the same name at every boot, and a new ID.
            let has_started_over = |answer: &WaitingHost| {
                answer.name == self.summary.name
                    && answer.address == self.summary.address
                    && answer.stage == WaitingStage::Ready
            };
            return if answers.iter().any(has_started_over) {
                Err(not_installed())
            } else {
                Ok(None)
            };
        };

        let mut pc = self.pc;
        pc.address = pairing::parse_address(&own.address)?;
        let details = pc.details().await.ok();
        if details.is_some() {
            self.pc = pc;
        }
        Ok(details)
    }
}

fn check_request(request: &OnboardHost, pc: &WaitingHost) -> Result<(), ApiError> {
    if pc.api_revision < ApiRevision::OLDEST_SUPPORTED {
        let message = format!(
            "the stick has agent {}, which is too old for this pool; build a new one with `make stick`",
            pc.agent_version
        );
        return Err(ApiError::new(ErrorCode::VersionMismatch, message).with("why", "stick"));
    }

    if request.installation.is_none() && matches!(pc.stage, WaitingStage::Ready | WaitingStage::Checking) {
        return Err(failure(
            "wrong_stage",
            "the PC is not installed; choose a disk for it",
        ));
    }
    Ok(())
}

fn not_installed() -> ApiError {
    failure(
        "not_restarted",
        "the PC has started from the stick again, as after a power cut; install it again with the new words on its screen",
    )
}

fn name_taken(name: &str) -> ApiError {
    let message = format!("the pool has a host called {name}; choose another name");
    ApiError::new(ErrorCode::NameTaken, message)
        .with("name", name)
        .with("why", "host")
}

fn failure(why: &str, message: &str) -> ApiError {
    ApiError::new(ErrorCode::OnboardingFailed, message).with("why", why)
}
