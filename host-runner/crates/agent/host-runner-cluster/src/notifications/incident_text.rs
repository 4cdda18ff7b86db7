//! Describes incidents in English, for notifications and the CLI.

use api::{
    AffectedInstance, AffectedState, DIVERGED_BACKUP_DAYS, FailedHostState, Incident, IncidentEvent,
    IncidentEventKind, RemainingStep, RemainingStepKind,
};

use super::names::{list_names, sanitize};

/// Returns one line that says what failed and how it has ended so far.
pub fn headline(incident: &Incident) -> String {
    let count = |is_counted: fn(AffectedState) -> bool, what: &str| {
        let counted = incident
            .instances
            .iter()
            .filter(|instance| is_counted(instance.state));
        match counted.count() {
            0 => None,
            1 => Some(format!("1 instance {what}")),
            count => Some(format!("{count} instances {what}")),
        }
    };
    let outcomes = [
        count(AffectedState::is_down, "down"),
        count(AffectedState::is_pending, "failing over"),
        count(|state| state == AffectedState::FailedOver, "failed over"),
    ];
    let outcomes: Vec<String> = outcomes.into_iter().flatten().collect();
    let since = match incident.host_state {
        FailedHostState::Returned => " and is back",
        FailedHostState::Removed => " and was removed",
        FailedHostState::Down | FailedHostState::Unknown => "",
    };
    let separator = if outcomes.is_empty() { "" } else { ": " };
    let host = sanitize(&incident.host.name);
    format!("{host} failed{since}{separator}{}", outcomes.join(", "))
}

/// Returns the time of the failure, the progress of at most `instances_max` instances and what is left to do.
pub fn summary_lines(incident: &Incident, instances_max: usize) -> Vec<String> {
    let (number, failed_at) = (incident.number, incident.failed_at.0);
    let mut lines = vec![format!(
        "Incident {number}. The last heartbeat was at {failed_at:.0}."
    )];
    lines.extend((incident.failover_in_s).map(|seconds| format!("Failover starts in {seconds} s.")));
    let mut instances: Vec<&AffectedInstance> = incident.instances.iter().collect();
    instances.sort_by_key(|instance| !instance.state.is_down());
    lines.extend(
        instances
            .iter()
            .copied()
            .take(instances_max)
            .map(describe_instance),
    );
    if instances.len() > instances_max {
        lines.push(format!("And {} more instances.", instances.len() - instances_max));
    }
    lines.extend((incident.remaining.iter()).map(|step| format!("To do: {}", describe_step(step))));
    lines.extend((incident.resolved_at).map(|at| format!("Resolved at {:.0}.", at.0)));
    lines
}

/// Describes an entry of the timeline, without its time.
pub fn describe_event(incident: &Incident, event: &IncidentEvent) -> String {
    let host = sanitize(&incident.host.name);
    match (event.kind, &event.instance) {
        (IncidentEventKind::HostFailed, _) => format!("{host} sent its last heartbeat."),
        (IncidentEventKind::Detected, _) => format!("The pool noticed that {host} is unreachable."),
        (IncidentEventKind::InstanceChanged, Some(instance)) => describe_instance(instance),
        (IncidentEventKind::InstanceProtected, Some(instance)) => {
            format!("{} is as protected as before.", sanitize(&instance.name))
        }
        (IncidentEventKind::Notified, _) => "The summary was sent to the notification target.".to_owned(),
        (IncidentEventKind::HostReturned, _) => format!("{host} is back."),
        (IncidentEventKind::HostRemoved, _) => format!("{host} was removed from the pool."),
        (IncidentEventKind::Resolved, _) => "Resolved: nothing is left to do.".to_owned(),
        _ => "An event of a newer version.".to_owned(),
    }
}

fn describe_instance(instance: &AffectedInstance) -> String {
    let host = sanitize(&instance.host.name);
    let progress = match (instance.state, instance.lost_s) {
        (AffectedState::Waiting, _) => format!("is waiting to fail over to {host}"),
        (AffectedState::Starting, _) => format!("is starting on {host}"),
        (AffectedState::FailedOver, None) => format!("was recovered on {host}"),
        (AffectedState::FailedOver, Some(0)) => format!("failed over to {host} and lost no writes"),
        (AffectedState::FailedOver, Some(seconds)) => {
            format!("failed over to {host} and lost the last {seconds} s of writes")
        }
        (AffectedState::Resumed, _) => format!("stayed on {host} and lost no writes"),
        (AffectedState::ReplicaLost, _) => "was not interrupted, but lost its replica".to_owned(),
        (AffectedState::NotProtected, _) => "is down: HA does not protect it".to_owned(),
        (AffectedState::ReplicaStale, _) => "is down: its synchronous replica lacks writes".to_owned(),
        (AffectedState::ReplicaUnreachable, _) => {
            format!("is down: {host}, which has its replica, is unreachable")
        }
        (AffectedState::FailoverSuspended, _) => {
            "is down: HA is disabled, or too many hosts are unreachable".to_owned()
        }
        (AffectedState::StartFailed, _) => {
            let cause = sanitize(instance.error.as_deref().unwrap_or("unknown cause"));
            format!("is down: it did not start on {host} ({cause})")
        }
        (AffectedState::Lost, _) => "was lost with its host: restore it, or give it up".to_owned(),
        (AffectedState::Gone, _) => "is no longer in the pool".to_owned(),
        (AffectedState::Unknown, _) => "is in a state of a newer version".to_owned(),
    };

    let newer_backup = instance.newer_backup_at.map(|at| {
        format!(
            " Its backup of {:.0} has newer data, and is kept for at least {DIVERGED_BACKUP_DAYS} days.",
            at.0
        )
    });
    format!(
        "{} {progress}.{}",
        sanitize(&instance.name),
        newer_backup.unwrap_or_default()
    )
}

fn describe_step(step: &RemainingStep) -> String {
    let names = list_names(&step.names);
    match step.kind {
        RemainingStepKind::RecoverInstances => format!("fail over or restore {names}."),
        RemainingStepKind::RestoreHost => format!("bring {names} back, or replace it."),
        RemainingStepKind::RestoreVoters => {
            "get another voting host, because HA would not survive one more failure.".to_owned()
        }
        RemainingStepKind::RestoreReplicas => {
            format!("wait for a new replica of {names}, or choose another host for it.")
        }
        RemainingStepKind::MoveBackups => format!("choose another backup target for {names}."),
        RemainingStepKind::Unknown => "see Tasks > Incidents.".to_owned(),
    }
}
