//! The state of the waiting PC, and what can be done with it in each stage.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use api::client::{Client, LocalConnector, RequestContext};
use api::{
    ApiError, ApiRevision, ConsoleInvitation, ErrorCode, HardwareReport, WaitingHost, WaitingHostDetails,
    WaitingStage,
};
use bytes::Bytes;
use host_runner_base::storage::physical::program;
use pairing::InstallOrder;
use tokio::sync::{OnceCell, mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::guesses::Guesses;
use crate::identity::Identity;
use crate::installer::{self, Plan};
use crate::survey::{self, Survey};
use crate::{check, network};

pub struct Pc {
    pub identity: Identity,
    pub home: PathBuf,
    pub agent_socket: PathBuf,
    /// Cancelled once the PC is in a pool.
    pub finished: CancellationToken,
    /// `None` once the PC runs from its disk.
    medium: Option<PathBuf>,
    ssh_fingerprint: OnceCell<String>,
    guesses: Mutex<Guesses>,
    state: Mutex<State>,
}

#[derive(Clone)]
pub struct State {
    pub stage: WaitingStage,
    pub name: String,
    pub survey: Survey,
    pub failure: Option<ApiError>,
    report: Option<HardwareReport>,
    /// The NICs that `systemd-networkd` has been told of.
    connected_nics: Vec<String>,
}

impl Pc {
    pub fn new(identity: Identity, home: PathBuf, medium: Option<PathBuf>, agent_socket: PathBuf) -> Self {
        let state = State {
            stage: if medium.is_some() {
                WaitingStage::Ready
            } else {
                WaitingStage::Restarting
            },
            name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            survey: Survey::default(),
            failure: None,
            report: None,
            connected_nics: Vec::new(),
        };

        Self {
            identity,
            home,
            agent_socket,
            finished: CancellationToken::new(),
            medium,
            ssh_fingerprint: OnceCell::new(),
            guesses: Mutex::default(),
            state: Mutex::new(state),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn take_guess(&self, peer: IpAddr) -> bool {
        self.guesses().take(peer, Instant::now())
    }

    pub fn guesses(&self) -> MutexGuard<'_, Guesses> {
        self.guesses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notices a cable, an address, a disk or the agent that has come since the last call.
    pub async fn refresh(self: &Arc<Self>) {
        let stage = self.state().stage;
        if self.medium.is_some() && stage != WaitingStage::Ready {
            return;
        }

        let pc = Arc::clone(self);
        let _survey_stays = spawn_blocking(move || pc.take_survey()).await;

        if stage == WaitingStage::Restarting && self.agent().host(&RequestContext::generate()).await.is_ok() {
            self.state().stage = WaitingStage::Installed;
        }
    }

    fn take_survey(&self) {
        let survey = Survey::take(self.medium.as_deref());

        if self.medium.is_some() {
            let nics: Vec<_> = survey.nics.iter().map(|nic| nic.interface.clone()).collect();
            let names: Vec<String> = nics.iter().map(|nic| nic.name.clone()).collect();
            let has_changed = names != self.state().connected_nics;
            if has_changed && network::connect(&nics).is_ok() {
                self.state().connected_nics = names;
            }
            self.state().name = survey.default_name();
        }
        self.state().survey = survey;
    }

    pub fn summary(&self, address: IpAddr) -> WaitingHost {
        let state = self.state();
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);

        WaitingHost {
            id: self.identity.id,
            name: state.name.clone(),
            address: address.to_string(),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            api_revision: ApiRevision::CURRENT,
            stage: state.stage,
            cpus: cpus.try_into().unwrap_or(u32::MAX),
            memory_mib: survey::memory(),
            disks_mib: state
                .survey
                .disks
                .iter()
                .flatten()
                .map(|disk| disk.size_mib)
                .collect(),
            problems: state.survey.problems(),
        }
    }

    pub async fn details(&self, address: IpAddr) -> WaitingHostDetails {
        let read_fingerprint = async || spawn_blocking(installer::ssh_fingerprint).await.ok()?.ok();
        let ssh_fingerprint = self
            .ssh_fingerprint
            .get_or_try_init(async || read_fingerprint().await.ok_or(()));
        let ssh_fingerprint = ssh_fingerprint.await.cloned().unwrap_or_default();

        // Before the rest, so that a stage that has ended comes with its report or its failure.
        let host = self.summary(address);
        let state = self.state();
        WaitingHostDetails {
            host,
            disks: state.survey.disks.clone().unwrap_or_default(),
            nics: state.survey.nics.iter().map(survey::Nic::to_api).collect(),
            ssh_fingerprint,
            report: state.report.clone(),
            failure: state.failure.clone(),
        }
    }

    /// Starts the check, and returns the data with which it loads the NIC that has `address`.
    pub fn check(self: &Arc<Self>, address: IpAddr) -> Result<mpsc::Receiver<Bytes>, ApiError> {
        let (_, survey) = self.begin(WaitingStage::Checking)?;
        self.state().report = None;

        let (load, receiver) = mpsc::channel(1);
        let pc = Arc::clone(self);
        tokio::spawn(async move {
            let report = check::run(&survey, address, load).await;

            let mut state = pc.state();
            state.report = Some(report);
            state.stage = WaitingStage::Ready;
        });
        Ok(receiver)
    }

    /// Returns once the order is accepted or refused. The installation goes on whether or not anyone stays connected.
    pub async fn install(self: &Arc<Self>, order: InstallOrder, address: IpAddr) -> Result<(), ApiError> {
        let (medium, survey) = self.begin(WaitingStage::Erasing)?;

        let (verdict, received) = oneshot::channel();
        let pc = Arc::clone(self);
        spawn_blocking(move || match Plan::check(order, &medium, &survey, address) {
            Ok(plan) => {
                let _nobody_waits = verdict.send(Ok(()));
                pc.carry_out(&plan, &medium);
            }
            Err(refusal) => {
                pc.state().stage = WaitingStage::Ready;
                let _nobody_waits = verdict.send(Err(refusal));
            }
        });
        received.await.map_err(internal)?
    }

    fn carry_out(&self, plan: &Plan, medium: &Path) {
        self.state().failure = None;

        if let Err(error) = installer::install(plan, medium, &self.home, |stage| self.state().stage = stage) {
            let message = format!("the installation has failed: {error}");
            let failure = ApiError::new(ErrorCode::OnboardingFailed, message).with("why", "installation");

            // The disks are no longer what they were.
            self.take_survey();
            let mut state = self.state();
            state.failure = Some(failure);
            state.stage = WaitingStage::Ready;
        }
    }

    /// Enters a stage that only an idle PC on the stick can enter.
    fn begin(&self, stage: WaitingStage) -> Result<(PathBuf, Survey), ApiError> {
        let mut state = self.state();
        match self.medium.clone() {
            Some(medium) if state.stage == WaitingStage::Ready => {
                state.stage = stage;
                Ok((medium, state.survey.clone()))
            }
            Some(_) => Err(wrong_stage(
                "the PC is being checked or installed; wait for that to end",
            )),
            None => Err(wrong_stage(
                "the PC is installed; boot the stick's menu to start over",
            )),
        }
    }

    /// Makes the installed host the first of a pool, and returns the way into its web console.
    pub async fn start_pool(&self) -> Result<ConsoleInvitation, ApiError> {
        self.require_installed()?;

        // The words must not make their holder the administrator of a pool that the host has joined.
        let pool = self.agent().pool(&RequestContext::generate()).await;
        if pool.map_err(|error| error.to_api())?.active_members().count() > 1 {
            return Err(wrong_stage(
                "the PC has begun to join a pool; add it again in that pool's console",
            ));
        }

        let setup = spawn_blocking(|| program::run("millpondctl", &["setup", "--json"])).await;
        serde_json::from_str(&setup.map_err(internal)?.map_err(internal)?).map_err(internal)
    }

    pub fn finish(&self) -> Result<(), ApiError> {
        self.require_installed()?;
        self.finished.cancel();
        Ok(())
    }

    fn require_installed(&self) -> Result<(), ApiError> {
        match self.state().stage {
            WaitingStage::Installed => Ok(()),
            _ => Err(wrong_stage("the PC does not run from its disk yet")),
        }
    }

    fn agent(&self) -> Client {
        let socket = self.agent_socket.clone();
        Client::new(Arc::new(LocalConnector { socket }))
    }
}

fn wrong_stage(message: &str) -> ApiError {
    ApiError::new(ErrorCode::OnboardingFailed, message).with("why", "wrong_stage")
}

#[expect(clippy::needless_pass_by_value, reason = "the signature must fit `map_err`")]
fn internal(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Internal, error.to_string())
}
