//! Wakes and shuts down many hosts together, such as the PCs of a computer room, on request or on a schedule.
//!
//! The schedule is a pool record, and each host follows it by itself, so it works whichever hosts are on.

mod keeper;
mod rules;
mod shutdown;
mod withdrawal;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, ClusterConfig, ErrorCode, EventBody, HostPowerStatus, PeerState, PoolPowerStatus, PowerAction,
    PowerSchedule, Schedule, TaskState,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use self::rules::PowerRequest;
use crate::cluster::mesh::ClusterNetwork;
use crate::ha::HaManager;
use crate::state::events::EventLog;
use crate::sys::clock::now;
use crate::sys::power::request_action;
use crate::updates::UpdateCoordinator;

const SCHEDULE_KEY: &str = "power/schedule";
const REQUEST_KEY: &str = "power/request";
/// Followed by a host's ID.
const HOSTS_PREFIX: &str = "power/hosts/";
/// A little more than one pass of the other hosts' keepers.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(7);
const CONFIRM_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What a host tells the pool about its power, which the others must know while it is off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct PowerReport {
    macs: Vec<String>,
    /// The part of the schedule that the host follows.
    times: HostTimes,
    alarm_problem: Option<String>,
    shutdown_problem: Option<ApiError>,
}

/// When one host wakes and shuts down.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct HostTimes {
    wake: Option<Schedule>,
    shutdown: Option<Schedule>,
}

impl HostTimes {
    fn of(host: Uuid, schedule: &PowerSchedule) -> Self {
        if !schedule.hosts.contains(&host) {
            return Self::default();
        }
        Self {
            wake: schedule.wake.clone(),
            shutdown: schedule.shutdown.clone(),
        }
    }
}

/// Switches this host and the others on and off.
#[derive(Debug)]
pub struct PowerManager {
    mesh: Arc<ClusterNetwork>,
    ha: Arc<HaManager>,
    updates: Arc<UpdateCoordinator>,
    events: Arc<EventLog>,
    /// Exists while this host prepares to shut down.
    shutdown_file: PathBuf,
    /// Starts a pass of the keeper.
    wake: Notify,
}

fn member_ids(pool: &ClusterConfig) -> Vec<Uuid> {
    pool.active_members().map(|member| member.machine).collect()
}

fn needed_for_quorum(leaving: &[Uuid], pool: &ClusterConfig) -> BTreeSet<Uuid> {
    rules::needed_for_quorum(leaving, &member_ids(pool), rules::voters(pool))
}

fn busy_with_update() -> ApiError {
    let message = "the host is busy with an update; try again once that has ended";
    ApiError::new(ErrorCode::WrongState, message).with("why", "power.updating")
}

impl PowerManager {
    pub fn new(
        runtime_dir: &Path,
        mesh: &Arc<ClusterNetwork>,
        ha: &Arc<HaManager>,
        updates: &Arc<UpdateCoordinator>,
        events: &Arc<EventLog>,
    ) -> Arc<Self> {
        Arc::new(Self {
            mesh: Arc::clone(mesh),
            ha: Arc::clone(ha),
            updates: Arc::clone(updates),
            events: Arc::clone(events),
            shutdown_file: runtime_dir.join("shutdown.json"),
            wake: Notify::new(),
        })
    }

    /// Powers off, suspends or reboots this host alone.
    pub async fn set_power(&self, action: PowerAction) -> Result<(), ApiError> {
        self.check_not_installing()?;

        // Instances must pause with a suspended host, not fail over. On power-off, the agent's shutdown releases
        // them too.
        self.ha.release_instances().await;
        self.switch(action).await
    }

    /// An interrupted package manager can leave a host that does not boot.
    fn check_not_installing(&self) -> Result<(), ApiError> {
        let operation = self.updates.host_status().operation;
        if operation.is_some_and(|operation| operation.state == TaskState::Running) {
            return Err(busy_with_update());
        }
        Ok(())
    }

    /// Asks systemd for a power action, and tells the connected apps that the downtime is planned.
    async fn switch(&self, action: PowerAction) -> Result<(), ApiError> {
        let announce = |action| self.events.publish(&EventBody::HostSwitching { action });

        // Announce first: connections can drop before systemd replies.
        announce(Some(action));
        request_action(action).await.map_err(|error| {
            announce(None);
            error.to_api()
        })
    }

    pub fn status(&self) -> Result<PoolPowerStatus, ApiError> {
        let pool = self.pool()?;
        let mut schedule = self.schedule();
        schedule.hosts.retain(|host| pool.member(*host).is_some());

        let up = self.mesh.peers_in_state(PeerState::Up);
        let needed = needed_for_quorum(&schedule.hosts, &pool);
        let describe = |member: &api::PoolMember| {
            let report = self.report_of(member.machine).unwrap_or_default();
            HostPowerStatus {
                host: member.machine,
                name: member.name.clone(),
                is_up: member.machine == self.host() || up.contains(&member.machine),
                has_wake_on_lan: !report.macs.is_empty(),
                alarm_problem: report.alarm_problem,
                shutdown_problem: report.shutdown_problem,
                is_schedule_pending: report.times != HostTimes::of(member.machine, &schedule),
                is_needed_for_quorum: schedule.shutdown.is_some() && needed.contains(&member.machine),
            }
        };
        let mut hosts: Vec<HostPowerStatus> = pool.active_members().map(describe).collect();
        hosts.sort_by(|left, right| left.name.cmp(&right.name));

        let next = |times: &Option<Schedule>| {
            let times = times.as_ref().filter(|_| !schedule.hosts.is_empty())?;
            times.next_after(now())
        };
        Ok(PoolPowerStatus {
            next_wake_at: next(&schedule.wake),
            next_shutdown_at: next(&schedule.shutdown),
            schedule,
            hosts,
        })
    }

    /// Replaces the schedule, and gives the hosts that are up time to confirm it.
    pub async fn set_schedule(&self, schedule: PowerSchedule) -> Result<(), ApiError> {
        self.store_schedule(schedule).await?;

        let is_awaited = |host: &HostPowerStatus| host.is_up && host.is_schedule_pending;
        let confirmed = async {
            while self
                .status()
                .is_ok_and(|status| status.hosts.iter().any(is_awaited))
            {
                sleep(CONFIRM_POLL_INTERVAL).await;
            }
        };
        // The status names any host that has not.
        let _ = timeout(CONFIRM_TIMEOUT, confirmed).await;
        Ok(())
    }

    async fn store_schedule(&self, mut schedule: PowerSchedule) -> Result<(), ApiError> {
        if schedule.wake.is_none() && schedule.shutdown.is_none() {
            return self
                .store(self.mesh.records.edit(SCHEDULE_KEY, serde_json::Value::Null))
                .await;
        }

        let pool = self.pool()?;
        schedule.hosts.sort_unstable();
        schedule.hosts.dedup();
        rules::validate(&schedule, &pool, now())?;

        // Such a host would stay on, and lose quorum when the voters shut down.
        let is_unprepared = |member: &&api::PoolMember| {
            let is_other = member.machine != self.host();
            is_other && schedule.hosts.contains(&member.machine) && self.report_of(member.machine).is_none()
        };
        if let Some(member) = pool.active_members().find(is_unprepared) {
            let message = format!(
                "host {} cannot follow a power schedule yet; start it, join it to the cluster network and update its agent, or leave it out",
                member.name
            );
            return Err(ApiError::new(ErrorCode::WrongState, message)
                .with("why", "power.unprepared")
                .with("host", member.name.as_str()));
        }

        self.store(self.mesh.records.edit(SCHEDULE_KEY, json!(schedule)))
            .await
    }

    /// Has every host that is up wake `hosts`, whichever network they are on.
    pub async fn wake_hosts(&self, mut hosts: Vec<Uuid>) -> Result<(), ApiError> {
        rules::check_members(&hosts, &self.pool()?)?;

        // Only the latest request counts, so it takes over the hosts that an earlier one is still waking.
        let at = now();
        hosts.extend(self.awaited_hosts(&self.schedule(), at));
        hosts.sort_unstable();
        hosts.dedup();

        self.store(
            self.mesh
                .records
                .note(REQUEST_KEY, json!(PowerRequest::Wake { at, hosts })),
        )
        .await
    }

    /// Returns the hosts that are being woken at `time`, and have not answered yet.
    fn awaited_hosts(&self, schedule: &PowerSchedule, time: api::Timestamp) -> Vec<Uuid> {
        let request = self.mesh.records.get(REQUEST_KEY);
        let Some(call) = rules::wake_call(schedule, request.as_ref(), time) else {
            return Vec::new();
        };

        // A host that has answered since is awake, or was switched off again on purpose.
        let is_awaited =
            |host: &Uuid| *host != self.host() && self.mesh.last_response(*host) < Some(call.since);
        call.hosts.iter().copied().filter(is_awaited).collect()
    }

    async fn store(&self, record: api::PoolRecord) -> Result<(), ApiError> {
        self.mesh.publish(vec![record]).await?;
        self.wake.notify_one();
        Ok(())
    }

    fn host(&self) -> Uuid {
        self.mesh.host_info().current().id
    }

    fn pool(&self) -> Result<ClusterConfig, ApiError> {
        let pool = self.mesh.host_info().cluster_config();
        pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))
    }

    fn schedule(&self) -> PowerSchedule {
        self.mesh.records.get(SCHEDULE_KEY).unwrap_or_default()
    }

    fn report_of(&self, host: Uuid) -> Option<PowerReport> {
        self.mesh.records.get(&format!("{HOSTS_PREFIX}{host}"))
    }
}
