//! Watches the containers and shares of running apps, so that a dead one shows in lists and is notified.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::{AppContainer, AppFault, AppFaultKind, Problem, Timestamp};
use futures::StreamExt as _;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::guest::AppGuest;
use super::rules;
use crate::compute::manager::InstanceManager;
use crate::hypervisor::guest_agent::GuestAgentError;
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;
use crate::sys::periodic::Periodic;

const INTERVAL: Duration = Duration::from_secs(30);
const CONCURRENT_GUESTS_MAX: usize = 8;
/// A container is in a crash loop if it has restarted in this many of the last [`HISTORY_PASSES`] passes, and in one of
/// the last [`RECENT_PASSES`]. Fewer restarts are usual while a database starts.
const LOOP_RESTARTS_MIN: usize = 3;
const HISTORY_PASSES: usize = 20;
const RECENT_PASSES: usize = 6;
/// Each fault travels with the instance's status, and the guest chooses how many there are.
const FAULTS_MAX: usize = 10;

/// Records the faults of this host's apps until `stop` is cancelled.
pub async fn run(instances: Arc<InstanceManager>, stop: CancellationToken) {
    let mut watches: HashMap<(Uuid, Subject), FaultWatch> = HashMap::new();
    let mut passes = Periodic::fixed_delay(INTERVAL, &stop);

    while passes.next_pass().await {
        let list_apps = |records: &InstanceRecords| -> Vec<_> {
            let apps = records.values().filter(|record| record.intent.app.is_some());
            apps.map(|record| (record.id, Subject::of(record))).collect()
        };
        let apps = instances.registry.read(list_apps).await;
        watches.retain(|(id, subject), _| apps.contains(&(*id, Some(*subject))));

        let observations = futures::stream::iter(apps).map(|(id, subject)| {
            let instances = Arc::clone(&instances);
            async move { (id, subject, observe(&instances, id, subject).await) }
        });
        let mut observations = observations.buffer_unordered(CONCURRENT_GUESTS_MAX);

        while let Some((id, subject, observation)) = observations.next().await {
            let faults = match (subject, observation) {
                (None, _) => Vec::new(),
                (Some(subject), Some(observation)) => {
                    watches.entry((id, subject)).or_default().judge(observation)
                }
                // A guest that is frozen for a snapshot, or busy, has not recovered by being silent.
                (Some(_), None) => continue,
            };

            let store = |record: &mut InstanceRecord| {
                if Subject::of(record) == subject {
                    record.runtime.app_faults = faults;
                }
            };
            instances.registry.record_observed(id, store).await;
        }
    }
}

/// Returns the host's health problems that concern its apps.
pub fn problems(records: &InstanceRecords) -> Vec<Problem> {
    let mut problems = Vec::new();
    for record in records
        .values()
        .filter(|record| !record.is_incoming() && record.intent.superseded_by.is_none())
    {
        let Some(app) = &record.intent.app else { continue };
        let id = record.id;

        if app.deployment.is_none() && !record.app_faults().is_empty() {
            problems.push(Problem::AppFailing {
                id,
                name: record.spec.name.clone(),
                faults: record.app_faults().to_vec(),
            });
        }

        // Removing the schedule is how the user accepts staying at these images.
        let failed = app
            .last_deployment
            .as_ref()
            .filter(|report| report.is_unattended_failure());
        if let Some(report) = failed.filter(|_| app.settings.schedule.is_some()) {
            problems.push(Problem::AppUpdateFailed {
                id,
                name: record.spec.name.clone(),
                was_rolled_back: report.rolled_back_to.is_some(),
            });
        }
    }
    problems
}

/// One deployment in one run of a guest. What was seen of another says nothing about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Subject {
    run: (u32, u32),
    deployed_at: i64,
    has_shares: bool,
    /// After a failed deployment, the app may never have had containers.
    expects_containers: bool,
}

impl Subject {
    fn of(record: &InstanceRecord) -> Option<Self> {
        let app = record.intent.app.as_ref()?;
        let last = app.last_deployment.as_ref();

        (app.deployment.is_none() && rules::can_proceed(record)).then(|| Self {
            run: rules::current_run(record),
            deployed_at: last.map(|report| report.at).map_or(0, Timestamp::unix_ms),
            // After a failed deployment, the guest runs an earlier project than the record has.
            has_shares: !app.resources.paths.is_empty() || last.is_none_or(|report| report.error.is_some()),
            expects_containers: last.is_some_and(|report| report.error.is_none()),
        })
    }
}

#[derive(Debug, Default)]
struct Observation {
    containers: Vec<AppContainer>,
    /// Those that are not a single container's.
    faults: Vec<AppFault>,
}

/// Returns `None` if the guest does not answer.
async fn observe(instances: &InstanceManager, id: Uuid, subject: Option<Subject>) -> Option<Observation> {
    let subject = subject?;
    let guest = AppGuest(instances.guest_agent(id).await.ok()?);
    let mut observation = Observation::default();

    if subject.has_shares {
        let shares = guest.unavailable_shares().await.ok()?;
        observation.faults.extend(
            shares
                .iter()
                .map(|share| fault(AppFaultKind::ShareUnavailable, share)),
        );
    }

    let whole_app = match guest.containers().await {
        Ok(containers) => {
            observation.containers = containers;
            (observation.containers.is_empty() && subject.expects_containers)
                .then(|| fault(AppFaultKind::Stopped, "Compose"))
        }
        Err(GuestAgentError::Refused(_)) => Some(fault(AppFaultKind::DockerDown, "Docker")),
        Err(_) => return None,
    };

    let looks_bad = whole_app.is_some()
        || observation
            .containers
            .iter()
            .any(|container| state_fault(container).is_some());
    if looks_bad && guest.is_booting().await.ok()? {
        observation.containers.clear();
    } else {
        observation.faults.extend(whole_app);
    }
    Some(observation)
}

/// Follows the observations of one app. Performs no I/O.
#[derive(Debug, Default)]
struct FaultWatch {
    /// The subjects that had a fault in the last pass.
    suspects: Vec<String>,
    /// For each container, its count of restarts, and whether that rose in each of the last passes, newest first.
    restarts: BTreeMap<String, (u32, VecDeque<bool>)>,
}

impl FaultWatch {
    /// Returns the faults whose subjects had one in the last pass too. A single pass may catch a restart by the user.
    fn judge(
        &mut self,
        Observation {
            containers,
            mut faults,
        }: Observation,
    ) -> Vec<AppFault> {
        self.restarts
            .retain(|name, _| containers.iter().any(|container| container.name == *name));

        for container in &containers {
            let kind = if self.is_in_crash_loop(container) {
                Some(AppFaultKind::Restarting)
            } else {
                state_fault(container)
            };
            let found = kind.map(|kind| fault(kind, &container.service));
            faults.extend(found.filter(|found| !faults.contains(found)));
        }

        let subjects = faults.iter().map(|fault| fault.subject.clone()).collect();
        let suspects = std::mem::replace(&mut self.suspects, subjects);
        faults.retain(|fault| suspects.contains(&fault.subject));
        faults.truncate(FAULTS_MAX);
        faults
    }

    fn is_in_crash_loop(&mut self, container: &AppContainer) -> bool {
        let entry = self.restarts.entry(container.name.clone());
        let (count, history) = entry.or_insert_with(|| (container.restarts, VecDeque::new()));

        history.push_front(container.restarts > *count);
        history.truncate(HISTORY_PASSES);
        *count = container.restarts;

        let is_frequent = history.iter().filter(|has_restarted| **has_restarted).count() >= LOOP_RESTARTS_MIN;
        is_frequent
            && history
                .iter()
                .take(RECENT_PASSES)
                .any(|has_restarted| *has_restarted)
    }
}

fn state_fault(container: &AppContainer) -> Option<AppFaultKind> {
    match container.state.as_str() {
        "running" => (container.health.as_deref() == Some("unhealthy")).then_some(AppFaultKind::Unhealthy),
        "restarting" => Some(AppFaultKind::Restarting),
        // One has done its job, and the user has paused the other.
        "exited" if container.exit_code == 0 => None,
        "paused" => None,
        _ => Some(AppFaultKind::Stopped),
    }
}

fn fault(kind: AppFaultKind, subject: &str) -> AppFault {
    let subject = subject.to_owned();
    AppFault { kind, subject }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a letter for the fault after each of 16 passes, of a container that `change` describes.
    fn faults(change: impl Fn(&mut AppContainer, u32)) -> String {
        let mut watch = FaultWatch::default();
        let judge = |pass| {
            let mut container = AppContainer {
                name: "app-web-1".into(),
                service: "web".into(),
                image: "nginx".into(),
                state: "running".into(),
                health: None,
                exit_code: 0,
                restarts: 0,
                ports: Vec::new(),
            };
            change(&mut container, pass);

            let containers = vec![container];
            match watch
                .judge(Observation {
                    containers,
                    faults: Vec::new(),
                })
                .first()
                .map(|fault| fault.kind)
            {
                None => '.',
                Some(AppFaultKind::Stopped) => 's',
                Some(AppFaultKind::Restarting) => 'r',
                Some(_) => 'u',
            }
        };
        (0..16).map(judge).collect()
    }

    #[test]
    fn fault_shows_in_its_second_pass_and_ends_at_once() {
        let dead = faults(|web, pass| {
            if (2..6).contains(&pass) || pass == 9 {
                (web.state, web.exit_code) = ("exited".into(), 3);
            }
        });
        assert_eq!(dead, "...sss..........");

        let unhealthy =
            faults(|web, pass| web.health = Some(if pass < 3 { "starting" } else { "unhealthy" }.into()));
        assert_eq!(unhealthy, "....uuuuuuuuuuuu");
    }

    #[test]
    fn finished_job_and_bad_start_are_no_faults() {
        assert_eq!(faults(|job, _| job.state = "exited".into()), "................");
        assert_eq!(
            faults(|web, pass| web.restarts = 4 * pass.min(2)),
            "................"
        );
    }

    #[test]
    fn crash_loop_shows_even_if_the_container_is_always_seen_running() {
        assert_eq!(faults(|web, pass| web.restarts = pass / 3), "..........rrrrrr");
        assert_eq!(faults(|web, pass| web.restarts = pass.min(4)), "....rrrrrr......");
    }
}
