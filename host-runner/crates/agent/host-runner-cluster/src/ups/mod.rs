//! Monitors the host's UPS through a NUT server, and powers the host off before the battery is empty.
//!
//! ```text
//! STATE/ups.json    the UPS and its password; exists while monitoring is enabled
//! ```
//!
//! The guests are shut down as in any other host shutdown, when systemd stops the agent.

mod nut;
mod rules;

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::{ApiError, ErrorCode, EventBody, PowerAction, Problem, SetUps, UpsState, UpsStatus};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::nut::{NutClient, NutError, UpsReading};
use crate::ha::HaManager;
use crate::state::events::EventLog;
use crate::sys::fs::remove_file_if_exists;
use crate::sys::periodic::BackgroundTask;
use crate::sys::power::force_power_off;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FORMAT_VERSION: u32 = 1;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time from the decision to the power-off. The other hosts on the same UPS notice within one poll, and need this
/// host's vote to withdraw their own instances from HA. The alert is sent in the meantime.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(6);

/// Contents of the state file.
#[derive(Debug, Serialize, Deserialize)]
struct StoredUps {
    version: u32,
    ups: SetUps,
}

/// Monitors at most one UPS.
#[derive(Debug)]
pub struct UpsMonitor {
    /// The lock orders changes of the configuration.
    file: Mutex<StateFile<StoredUps>>,
    ha: Arc<HaManager>,
    events: Arc<EventLog>,
    config: watch::Sender<Option<SetUps>>,
    status: watch::Sender<UpsStatus>,
    problems: watch::Sender<Vec<Problem>>,
}

impl UpsMonitor {
    /// Loads the settings. Nothing is polled until [`run`](Self::run) is called.
    pub fn open(state_dir: &Path, ha: &Arc<HaManager>, events: &Arc<EventLog>) -> Arc<Self> {
        let file = StateFile::declare(
            state_dir.join("ups.json"),
            FORMAT_VERSION,
            OnCorruption::SetAside,
            BackupClass::HostSpecific,
        );
        let stored: Option<StoredUps> = file.load_or_log();
        let config = stored.map(|stored| stored.ups);
        Arc::new(Self {
            file: Mutex::new(file),
            ha: Arc::clone(ha),
            events: Arc::clone(events),
            status: watch::Sender::new(UpsStatus {
                settings: config.as_ref().map(|ups| ups.settings.clone()),
                ..UpsStatus::default()
            }),
            config: watch::Sender::new(config),
            problems: watch::Sender::default(),
        })
    }

    pub fn status(&self) -> UpsStatus {
        self.status.borrow().clone()
    }

    /// Subscribes to the UPS's health problems.
    pub fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.problems.subscribe()
    }

    /// Starts monitoring a UPS.
    ///
    /// # Errors
    /// Fails if the UPS cannot be read now, or if its state would shut the host down at once.
    pub async fn set(&self, mut request: SetUps) -> Result<UpsStatus, ApiError> {
        rules::validate(&request)?;
        let login = |ups: &SetUps| {
            (
                ups.settings.server.clone(),
                ups.settings.port,
                ups.settings.user.clone(),
            )
        };
        // A stored password must not be sent to another server.
        let same_login = self
            .config
            .borrow()
            .clone()
            .filter(|stored| login(stored) == login(&request));
        request.password = request.password.or(same_login.and_then(|stored| stored.password));
        let mut client = NutClient::new(request.settings.clone(), request.password.clone());
        let reading = client.poll().await?;
        if client.is_login_rejected() {
            return Err(NutError::AccessDenied.into());
        }
        let status = describe(&request, Some(&reading), Duration::ZERO);
        if status.state == Some(UpsState::ShuttingDown) {
            let message =
                "this UPS reports a low battery or a forced shutdown, so the host would shut down at once";
            return Err(ApiError::new(ErrorCode::UpsFailed, message).with("why", "critical"));
        }
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let stored = StoredUps {
            version: FORMAT_VERSION,
            ups: request,
        };
        file.save(&stored).map_err(|error| error.to_api())?;
        self.config.send_replace(Some(stored.ups));
        self.publish(status.clone());
        Ok(status)
    }

    /// Stops monitoring, and forgets the password.
    pub fn disable(&self) -> Result<(), ApiError> {
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        remove_file_if_exists(file.path()).map_err(|error| error.to_api())?;
        self.config.send_replace(None);
        self.publish(UpsStatus::default());
        Ok(())
    }

    fn publish(&self, status: UpsStatus) {
        let known = status.state.zip(status.settings.as_ref());
        let problems: Vec<Problem> = known
            .and_then(|(state, ups)| rules::problem(state, &ups.name))
            .into_iter()
            .collect();
        self.problems.send_if_modified(|current| {
            let has_changed = *current != problems;
            *current = problems;
            has_changed
        });
        self.status.send_replace(status);
    }

    /// Monitors the configured UPS until `stop` is cancelled.
    pub fn run(self: Arc<Self>, stop: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut config = self.config.subscribe();
            loop {
                let ups = config.borrow_and_update().clone();
                let monitor = async {
                    match ups {
                        Some(ups) => self.monitor(&ups).await,
                        None => self.publish(UpsStatus::default()),
                    }
                    std::future::pending::<()>().await;
                };
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    _ = config.changed() => {}
                    () = monitor => {}
                }
            }
        })
    }

    /// Polls the UPS until the host is powering off.
    async fn monitor(&self, ups: &SetUps) {
        let mut client = NutClient::new(ups.settings.clone(), ups.password.clone());
        let (mut latest, mut read_at) = (None, Instant::now());
        let mut power_error: Option<ApiError> = None;
        loop {
            let error = match client.poll().await {
                Ok(reading) => {
                    (latest, read_at) = (Some(reading), Instant::now());
                    client.is_login_rejected().then_some(NutError::AccessDenied)
                }
                Err(error) => Some(error),
            };
            let status = describe(ups, latest.as_ref(), read_at.elapsed());
            let must_shut_down = status.state == Some(UpsState::ShuttingDown);
            self.publish(UpsStatus {
                error: power_error
                    .take()
                    .filter(|_| must_shut_down)
                    .or(error.map(ApiError::from)),
                ..status
            });
            if must_shut_down {
                match self.power_off(&ups.settings.name).await {
                    Ok(()) => return stay_logged_in(client),
                    Err(error) => power_error = Some(error),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn power_off(&self, ups: &str) -> Result<(), ApiError> {
        tracing::warn!(ups, "the UPS is about to cut the power; shutting down the host");
        // This also withdraws the host's heartbeat, so that nothing fails over to it.
        let release = timeout(SHUTDOWN_DELAY, self.ha.release_instances());
        let (released, ()) = tokio::join!(release, sleep(SHUTDOWN_DELAY));
        if released.is_err() {
            tracing::warn!("timed out releasing HA-protected instances");
        }
        let announce = |action| self.events.publish(&EventBody::HostSwitching { action });
        announce(Some(PowerAction::Off));
        force_power_off().await.map_err(|error| {
            announce(None);
            tracing::error!(%error, "cannot power off the host");
            error.to_api()
        })
    }
}

fn describe(ups: &SetUps, latest: Option<&UpsReading>, age: Duration) -> UpsStatus {
    let state = rules::assess(latest, age, ups.settings.shutdown_below_percent);
    let current = latest.filter(|_| state != Some(UpsState::Unreachable));
    UpsStatus {
        settings: Some(ups.settings.clone()),
        state,
        charge_percent: current.and_then(|reading| reading.charge_percent),
        runtime_s: current.and_then(|reading| reading.runtime_s),
        error: None,
    }
}

/// Keeps the login until the process exits, which is after its guests have shut down. NUT's primary waits for that,
/// and its server drops idle connections.
fn stay_logged_in(mut client: NutClient) {
    tokio::spawn(async move {
        while client.poll().await.is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    });
}
