//! The background job with which a host follows the power schedule, and wakes the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, ErrorCode, PowerSchedule, Problem, Timestamp, magic_packet};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::rules::PowerRequest;
use super::{HOSTS_PREFIX, HostTimes, PowerManager, PowerReport, REQUEST_KEY, needed_for_quorum, rules};
use crate::cluster::mesh::PoolStanding;
use crate::sys::clock::now;
use crate::sys::magic_wake::enable_wake_on_lan;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::power::set_wake_alarm;
use crate::sys::steady_clock::untrusted_jump_ms;

const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a voter stays on after the shutdown time, which each host reads from its own clock. It is the difference
/// from which the hosts report a skew.
const VOTER_DELAY: Duration = Duration::from_secs(30);
/// An alarm that was too far ahead for the hardware may be near enough by then.
const ALARM_RETRY_DELAY: Duration = Duration::from_mins(10);
const SHUTDOWN_RETRY_DELAY: Duration = Duration::from_mins(1);
/// For how long a host that is kept from shutting down, as by an update, tries again.
const SHUTDOWN_RETRY_LIMIT: Duration = Duration::from_hours(1);

/// The alarm that this agent has last tried to set. It leaves any other alone.
#[derive(Debug)]
struct Alarm {
    time: Timestamp,
    problem: Option<String>,
    tried_at: Instant,
}

#[derive(Debug)]
struct PendingShutdown {
    schedule: PowerSchedule,
    since: Instant,
    next_attempt_at: Instant,
    /// The hosts that needed this one's vote at the last attempt.
    dependants: BTreeSet<Uuid>,
}

impl PendingShutdown {
    fn new(schedule: PowerSchedule) -> Self {
        Self {
            schedule,
            since: Instant::now(),
            next_attempt_at: Instant::now(),
            dependants: BTreeSet::new(),
        }
    }
}

impl PowerManager {
    /// Runs until `cancel` fires.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            cancel.run_until_cancelled(Box::pin(self.keep(&cancel))).await;
        })
    }

    async fn keep(&self, cancel: &CancellationToken) {
        let mut passes = Periodic::fixed_delay(PASS_INTERVAL, cancel);
        let mut previous = now();
        let mut alarm = None;
        let mut pending: Option<PendingShutdown> = None;
        let mut report = self.report_of(self.host()).unwrap_or_default();
        let mut has_enabled_wake_on_lan = false;

        if let Some(leaving) = self.take_interrupted_shutdown() {
            tracing::info!("completing the shutdown that the previous agent began");
            if let Err(error) = self.shut_down_with_pool(&leaving).await {
                tracing::warn!(%error, "cannot complete the shutdown");

                // Only the next scheduled shutdown would clear the cause.
                report.shutdown_problem = report.times.shutdown.is_some().then_some(error);
            }
        }

        while passes.next_pass_or(self.wake.notified()).await {
            let schedule = self.schedule();
            let times = match self.mesh.standing() {
                PoolStanding::Removed(_) => HostTimes::default(),
                _ => HostTimes::of(self.host(), &schedule),
            };
            let time = now();

            // Anyone may switch a PC off with its button, so it is always ready to be woken, once the pool uses that.
            let is_in_use =
                times.wake.is_some() || self.mesh.records.get::<PowerRequest>(REQUEST_KEY).is_some();
            if is_in_use && !std::mem::replace(&mut has_enabled_wake_on_lan, true) {
                enable_wake_on_lan().await;
            }
            update_alarm(
                &mut alarm,
                times.wake.as_ref().and_then(|wake| wake.next_after(time)),
            )
            .await;

            if report.times != times {
                report.shutdown_problem = None;
            }
            report.times = times;
            report.alarm_problem = alarm.as_ref().and_then(|alarm| alarm.problem.clone());
            self.publish_report(&mut report).await;
            self.wake_others(&schedule, time).await;

            // A changed schedule, which may no longer let this host go, ends the attempts under the former one.
            pending.take_if(|pending| pending.schedule != schedule);
            pending.take_if(|pending| pending.since.elapsed() >= SHUTDOWN_RETRY_LIMIT);
            if report.times.shutdown.is_some() && rules::is_shutdown_due(&schedule, previous, time) {
                report.shutdown_problem = None;
                if self.is_clock_in_doubt() {
                    tracing::warn!("skipping the scheduled shutdown, because this host's clock is in doubt");
                    report.shutdown_problem = Some(doubtful_clock());
                } else if !self.is_needed_for_quorum(&schedule) {
                    tracing::info!("shutting down, as the pool's power schedule says");
                    pending = Some(PendingShutdown::new(schedule));
                }
            }
            previous = time;

            if let Some(due) = pending.take_if(|pending| pending.next_attempt_at <= Instant::now()) {
                pending = self.attempt_shutdown(due, &mut report).await;
                self.publish_report(&mut report).await;
            }
        }
    }

    fn is_clock_in_doubt(&self) -> bool {
        let host = self.mesh.host_info().current();
        let mut problems = host.health.iter().flat_map(|health| &health.problems);

        // A clock that is ahead and that no peer contradicts is the usual state after the holidays.
        untrusted_jump_ms() < 0 || problems.any(|problem| matches!(problem, Problem::ClockSkew { .. }))
    }

    fn is_needed_for_quorum(&self, schedule: &PowerSchedule) -> bool {
        // Without the pool's configuration, staying on is the safe choice.
        self.pool().map_or(true, |pool| {
            needed_for_quorum(&schedule.hosts, &pool).contains(&self.host())
        })
    }

    /// Returns the next attempt, if this one fails.
    ///
    /// Withdrawing from HA costs a minute of protection, so a host that already knows that it stays on does not withdraw.
    async fn attempt_shutdown(
        &self,
        mut shutdown: PendingShutdown,
        report: &mut PowerReport,
    ) -> Option<PendingShutdown> {
        // The voters check on every pass, so that they all withdraw at the same time once a dependant has left.
        if !shutdown.dependants.is_empty() {
            let current = self.dependants(&shutdown.schedule.hosts).await;
            if shutdown.dependants.is_subset(&current) {
                return Some(shutdown);
            }
            shutdown.dependants.clear();
        }

        let result = async {
            self.check_not_updating()?;
            shutdown.dependants = self.withdraw_from_ha(&shutdown.schedule.hosts, VOTER_DELAY).await;
            self.check_no_dependants(&shutdown.dependants)?;

            // The report outlasts the night, and there may be no further pass.
            report.shutdown_problem = None;
            self.publish_report(report).await;
            self.power_off().await
        };
        let error = result.await.err()?;

        tracing::warn!(%error, "cannot shut down on schedule");
        report.shutdown_problem = Some(error);
        if shutdown.dependants.is_empty() {
            shutdown.next_attempt_at = Instant::now() + SHUTDOWN_RETRY_DELAY;
        }
        Some(shutdown)
    }

    async fn publish_report(&self, report: &mut PowerReport) {
        let host = self.mesh.host_info().current();
        report.macs.clone_from(&host.wakes_on);

        let stored = self.report_of(host.id);
        let is_of_use = host.links.is_some() || report.times != HostTimes::default() || stored.is_some();
        if is_of_use
            && stored.as_ref() != Some(report)
            && let Err(error) = self
                .store(
                    self.mesh
                        .records
                        .note(&format!("{HOSTS_PREFIX}{}", host.id), json!(report)),
                )
                .await
        {
            tracing::debug!(%error, "cannot tell the pool how this host is woken; retrying");
        }
    }

    async fn wake_others(&self, schedule: &PowerSchedule, time: Timestamp) {
        let awaited = self.awaited_hosts(schedule, time).into_iter();
        let macs: Vec<String> = awaited
            .filter_map(|host| self.report_of(host))
            .flat_map(|report| report.macs)
            .collect();

        if !macs.is_empty()
            && let Err(error) = magic_packet::wake(&macs).await
        {
            tracing::debug!(%error, "cannot send the Wake-on-LAN packets from this host");
        }
    }
}

fn doubtful_clock() -> ApiError {
    let message = "its clock was set back, or disagrees with the other hosts";
    ApiError::new(ErrorCode::WrongState, message).with("why", "power.clock")
}

async fn update_alarm(alarm: &mut Option<Alarm>, wanted: Option<Timestamp>) {
    let is_retry_due =
        |alarm: &Alarm| alarm.problem.is_some() && alarm.tried_at.elapsed() >= ALARM_RETRY_DELAY;
    if alarm.as_ref().map(|alarm| alarm.time) == wanted && !alarm.as_ref().is_some_and(is_retry_due) {
        return;
    }

    let problem = set_wake_alarm(wanted).await.err();
    *alarm = wanted.map(|time| Alarm {
        time,
        problem,
        tried_at: Instant::now(),
    });
}
