//! When an incident opens, how it progresses and when it is notified. Reads no clock and performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{
    AffectedInstance, AffectedState, FailedHostState, HaState, HaStatus, Incident, IncidentEvent,
    IncidentEventKind, IncidentNotification, Instance, NamedHost, Presence, RegisteredInstance,
    RemainingStep, RemainingStepKind, RunState, SyncState, Timestamp,
};
use planner::ha::{ClusterState, FAILOVER_DELAY, HaInstance, is_failover_suspended};
use pool_ops::inventory::deduplicate_instances;
use uuid::Uuid;

/// Limit on an instance's entries in a timeline, which one that keeps failing to start would otherwise fill.
const EVENTS_PER_INSTANCE_MAX: usize = 12;
/// How long after the countdown a start may take before the trouble of its host counts as the cause.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the summary waits for instances that are still failing over.
const SUMMARY_DEADLINE: Duration = Duration::from_secs(120);
/// A host that drops out briefly is notified at most once in this time.
const FLAPPING_PERIOD: Duration = Duration::from_secs(30 * 60);

/// The pool as the recording host sees it at one moment.
#[derive(Debug, Default)]
pub(super) struct Observation {
    pub(super) now: Timestamp,
    /// Names of the hosts on the cluster network.
    pub(super) members: BTreeMap<Uuid, String>,
    pub(super) voters: Vec<Uuid>,
    /// The witness container, if it votes.
    pub(super) voting_witness: Option<Uuid>,
    /// `None` without quorum.
    pub(super) store: Option<ClusterState<Timestamp>>,
    /// The hosts whose heartbeats have stopped.
    pub(super) outages: BTreeMap<Uuid, Outage>,
    /// The hosts that responded.
    pub(super) reports: BTreeMap<Uuid, HostReport>,
    /// The instance register, by ID.
    pub(super) register: BTreeMap<Uuid, RegisteredInstance>,
    /// When each host last backed up each instance, by instance and host.
    pub(super) last_backups: BTreeMap<(Uuid, Uuid), Timestamp>,
    /// The target host and the name of each backup job that has such a target.
    pub(super) backup_jobs: Vec<(Uuid, String)>,
}

/// One unbroken silence of a host.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    /// The same on every host that observes it, so that two recorders never open two incidents.
    pub(super) id: Uuid,
    pub(super) duration: Duration,
    pub(super) failover_delay: Duration,
}

#[derive(Debug, Default)]
pub(super) struct HostReport {
    pub(super) ha: Option<HaStatus>,
    pub(super) instances: Vec<Instance>,
}

/// Each instance of the responding hosts, with its host.
type Placements<'a> = BTreeMap<Uuid, (Uuid, &'a Instance)>;

impl Observation {
    fn placements(&self) -> Placements<'_> {
        let reported = (self.reports.iter())
            .flat_map(|(host, report)| report.instances.iter().map(|instance| (*host, instance)));
        deduplicate_instances(reported)
            .map(|(host, instance)| (instance.id, (host, instance)))
            .collect()
    }

    fn named(&self, id: Uuid) -> NamedHost {
        let name = self.members.get(&id).cloned().unwrap_or_else(|| id.to_string());
        NamedHost { id, name }
    }

    fn entry(&self, instance: Uuid) -> Option<&HaInstance<Timestamp>> {
        Some(&self.store.as_ref()?.instances.get(&instance)?.value)
    }

    /// Returns what has become of an instance that no host reports, and that was last seen on `host`.
    fn presence(&self, instance: Uuid, host: Uuid) -> Presence {
        match self.register.get(&instance) {
            Some(entry) => entry.presence,
            // The register lacks an instance that was deleted long ago, or whose host failed before the upgrade.
            None if self.reports.contains_key(&host) || !self.members.contains_key(&host) => {
                Presence::Deleted
            }
            None => Presence::Existing,
        }
    }

    /// Returns the time of the last backup on `failed_host`, if the failover went back behind it.
    fn newer_backup_at(&self, instance: &Instance, failed_host: Uuid) -> Option<Timestamp> {
        let failover = instance
            .recovered
            .filter(|failover| failover.from == failed_host && failover.lost_s != Some(0))?;

        // The failed host's clock dates both the backup and the replica.
        let backed_up_at = *self.last_backups.get(&(instance.id, failed_host))?;
        (backed_up_at > failover.copied_at).then_some(backed_up_at)
    }
}

/// Returns the incidents that `seen` opens or changes.
pub(super) fn advance_all(known: &[Incident], seen: &Observation) -> Vec<Incident> {
    let placements = seen.placements();
    let mut changed = Vec::new();
    for incident in known.iter().filter(|incident| incident.is_open()) {
        let mut next = incident.clone();
        advance(&mut next, seen, &placements);
        if next != *incident {
            next.revision = next.revision.saturating_add(1);
            changed.push(next);
        }
    }
    let mut number = known.iter().map(|incident| incident.number).max().unwrap_or(0);
    for (host, outage) in &seen.outages {
        let covers = |incident: &Incident| {
            incident.id == outage.id
                || (incident.host.id == *host && incident.host_state == FailedHostState::Down)
        };
        if !known.iter().any(covers) {
            number = number.saturating_add(1);
            changed.push(open(number, *host, outage, seen, &placements));
        }
    }
    changed
}

fn open(number: u32, host: Uuid, outage: &Outage, seen: &Observation, placements: &Placements) -> Incident {
    let failed_at = seen
        .now
        .0
        .checked_sub(outage.duration)
        .map_or(seen.now, Timestamp);
    let affected = |id, name: &str, state, host| AffectedInstance {
        id,
        name: name.to_owned(),
        state,
        host: seen.named(host),
        lost_s: None,
        newer_backup_at: None,
        error: None,
        is_protected: false,
    };
    let mut instances = BTreeMap::new();
    for (id, (owner, instance)) in placements {
        if instance.copy.as_ref().is_some_and(|copy| copy.machine == host) {
            let state = AffectedState::ReplicaLost;
            instances.insert(*id, affected(*id, &instance.spec.name, state, *owner));
        }
    }
    for (id, entry) in &seen.register {
        let was_on_host = entry.host == host && entry.presence == Presence::Existing;
        if was_on_host && !entry.is_disposable && !placements.contains_key(id) {
            instances.insert(*id, affected(*id, &entry.name, AffectedState::NotProtected, host));
        }
    }
    for (id, entry) in seen.store.iter().flat_map(|store| &store.instances) {
        if entry.value.owner.host == host || entry.value.failed_host == Some(host) {
            instances.insert(
                *id,
                affected(*id, &entry.value.name, AffectedState::Waiting, host),
            );
        }
    }
    let mut instances: Vec<AffectedInstance> = instances.into_values().collect();
    instances.sort_by_key(|instance| {
        (
            instance.state == AffectedState::ReplicaLost,
            instance.name.clone(),
        )
    });
    let mut incident = Incident {
        id: outage.id,
        number,
        revision: 1,
        host: seen.named(host),
        host_state: FailedHostState::Down,
        failed_at,
        resolved_at: None,
        failover_in_s: None,
        instances,
        remaining: Vec::new(),
        timeline: vec![
            event(failed_at, IncidentEventKind::HostFailed),
            event(seen.now, IncidentEventKind::Detected),
        ],
        notification: IncidentNotification::Pending,
    };
    advance(&mut incident, seen, placements);
    incident
}

pub(super) fn event(at: Timestamp, kind: IncidentEventKind) -> IncidentEvent {
    IncidentEvent {
        at,
        kind,
        instance: None,
    }
}

fn advance(incident: &mut Incident, seen: &Observation, placements: &Placements) {
    let host = incident.host.id;
    if incident.host_state == FailedHostState::Down {
        // A response alone is not enough: a host that cannot reach the cluster store stays fenced.
        let is_back = |report: &HostReport| report.ha.as_ref().is_none_or(|ha| ha.state == HaState::Ready);
        if !seen.members.contains_key(&host) {
            incident.host_state = FailedHostState::Removed;
            (incident.timeline).push(event(seen.now, IncidentEventKind::HostRemoved));
        } else if seen.reports.get(&host).is_some_and(is_back) {
            incident.host_state = FailedHostState::Returned;
            (incident.timeline).push(event(seen.now, IncidentEventKind::HostReturned));
        }
    }
    for instance in &mut incident.instances {
        let is_final = instance.is_protected || instance.state == AffectedState::Gone;
        if !is_final {
            advance_instance(instance, host, seen, placements.get(&instance.id).copied());
            record_progress(&mut incident.timeline, instance, seen.now);
        }
    }
    let is_waiting = |instance: &AffectedInstance| instance.state == AffectedState::Waiting;
    let outage = (seen.outages.get(&host)).filter(|_| incident.instances.iter().any(is_waiting));
    incident.failover_in_s = outage.map(|outage| {
        let left = outage.failover_delay.saturating_sub(outage.duration);
        u32::try_from(left.as_millis().div_ceil(1000)).unwrap_or(u32::MAX)
    });
    incident.remaining = remaining_steps(incident, seen);
    let is_pending = |instance: &AffectedInstance| instance.state.is_pending();
    if incident.remaining.is_empty() && !incident.instances.iter().any(is_pending) {
        incident.resolved_at = Some(seen.now);
        (incident.timeline).push(event(seen.now, IncidentEventKind::Resolved));
    }
}

fn record_progress(timeline: &mut Vec<IncidentEvent>, instance: &AffectedInstance, now: Timestamp) {
    let earlier = timeline.iter().filter_map(|event| event.instance.as_ref());
    let states: Vec<AffectedState> = earlier
        .filter(|earlier| earlier.id == instance.id)
        .map(|earlier| earlier.state)
        .collect();
    let has_room = is_available(instance.state) || states.len() < EVENTS_PER_INSTANCE_MAX;
    let has_changed = states.last() != Some(&instance.state) && has_room;
    for (kind, is_due) in [
        (IncidentEventKind::InstanceChanged, has_changed),
        (IncidentEventKind::InstanceProtected, instance.is_protected),
    ] {
        if is_due {
            timeline.push(IncidentEvent {
                instance: Some(instance.clone()),
                ..event(now, kind)
            });
        }
    }
}

fn is_available(state: AffectedState) -> bool {
    matches!(
        state,
        AffectedState::FailedOver | AffectedState::Resumed | AffectedState::ReplicaLost
    )
}

fn advance_instance(
    affected: &mut AffectedInstance,
    failed_host: Uuid,
    seen: &Observation,
    placement: Option<(Uuid, &Instance)>,
) {
    let entry = seen.entry(affected.id);
    // A returning host reports its instances until it learns that others have taken them over.
    let is_stale = |host| host == failed_host && entry.is_some_and(|entry| entry.owner.host != host);
    let Some((host, instance)) = placement.filter(|(host, _)| !is_stale(*host)) else {
        return advance_missing_instance(affected, failed_host, seen);
    };
    affected.host = seen.named(host);
    if !is_available(affected.state) {
        affected.error = None;
        affected.state = match instance.state {
            _ if host == failed_host => AffectedState::Resumed,
            RunState::Failed => {
                affected.error = instance.failure.as_ref().map(|failure| failure.message.clone());
                AffectedState::StartFailed
            }
            RunState::Running | RunState::Paused => AffectedState::FailedOver,
            _ if instance.wanted_running => AffectedState::Starting,
            _ => AffectedState::FailedOver,
        };
        let failover = instance.recovered.filter(|failover| failover.from == failed_host);
        affected.lost_s = failover.and_then(|failover| failover.lost_s);
    }
    // Also in later passes, because the pool may learn of the backup only after the failover.
    affected.newer_backup_at = seen.newer_backup_at(instance, failed_host);

    // The new owner has no replication settings until HA has settled the failover.
    let is_settled = entry.is_none_or(|entry| entry.owner.host == host && entry.failed_host.is_none());
    affected.is_protected = is_available(affected.state) && is_settled && is_protected(instance, seen);
}

/// Advances an instance that no responding host has.
fn advance_missing_instance(affected: &mut AffectedInstance, failed_host: Uuid, seen: &Observation) {
    let entry = seen.entry(affected.id);
    let Some((entry, store)) = entry.zip(seen.store.as_ref()) else {
        let is_assigned = matches!(
            affected.state,
            AffectedState::Starting | AffectedState::StartFailed
        );
        let is_taken_over = is_available(affected.state) || (is_assigned && seen.store.is_some());
        let last_host = if is_taken_over {
            affected.host.id
        } else {
            failed_host
        };

        affected.state = match seen.presence(affected.id, last_host) {
            Presence::Deleted => AffectedState::Gone,
            Presence::Lost => AffectedState::Lost,
            _ if affected.state.is_pending() && !is_taken_over => AffectedState::FailoverSuspended,
            _ => affected.state,
        };
        return;
    };
    if is_available(affected.state) {
        // Its new host has failed too, which is another incident.
        return;
    }
    let is_up = |host: &Uuid| store.heartbeats.contains_key(host) && !seen.outages.contains_key(host);
    let candidates = std::iter::once(&entry.replica_host).chain(&entry.shared_hosts);
    let next_host = candidates.copied().find(is_up);

    let (owner, replica) = (entry.owner.host, next_host.unwrap_or(entry.replica_host));
    let reachable = store.heartbeats.len().saturating_sub(seen.outages.len());
    affected.host = seen.named(if owner == failed_host { replica } else { owner });
    affected.error = None;
    affected.state = if owner != failed_host {
        let is_overdue = |outage: &Outage| outage.duration > outage.failover_delay + START_TIMEOUT;
        let is_overdue = seen.outages.get(&failed_host).is_some_and(is_overdue);
        let status = seen.reports.get(&owner).and_then(|report| report.ha.as_ref());
        affected.error = status.and_then(|status| {
            let general_trouble = status.trouble.as_ref().filter(|_| is_overdue);
            status
                .start_failures
                .get(&affected.id)
                .or(general_trouble)
                .cloned()
        });
        match affected.error {
            Some(_) => AffectedState::StartFailed,
            None if seen.outages.contains_key(&owner) => AffectedState::ReplicaUnreachable,
            None => AffectedState::Starting,
        }
    } else if entry.is_replica_stale() {
        AffectedState::ReplicaStale
    } else if is_failover_suspended(seen.outages.len(), reachable) {
        AffectedState::FailoverSuspended
    } else if next_host.is_some() {
        AffectedState::Waiting
    } else {
        AffectedState::ReplicaUnreachable
    };
}

/// Returns whether the instance has all the protection that its settings ask for.
fn is_protected(instance: &Instance, seen: &Observation) -> bool {
    instance.copy.as_ref().is_none_or(|copy| {
        let needs_ha = copy.failover && instance.wanted_running && !seen.voters.is_empty();
        copy.taken_at.is_some()
            && copy.problem.is_none()
            && seen.reports.contains_key(&copy.machine)
            && copy.sync.is_none_or(|state| state == SyncState::InSync)
            && (copy.is_guarded || !needs_ha)
    })
}

fn remaining_steps(incident: &Incident, seen: &Observation) -> Vec<RemainingStep> {
    let instances = |is_included: fn(&AffectedInstance) -> bool| -> Vec<String> {
        let included = incident.instances.iter().filter(|instance| is_included(instance));
        included.map(|instance| instance.name.clone()).collect()
    };
    let host_if = |condition: bool| Vec::from_iter(condition.then(|| incident.host.name.clone()));
    let is_missing = incident.host_state != FailedHostState::Returned;
    let voters_up = (seen.voters.iter())
        .filter(|voter| seen.reports.contains_key(voter) || seen.voting_witness == Some(**voter));
    let has_no_spare_vote =
        !seen.voters.is_empty() && voters_up.count().saturating_sub(1) * 2 <= seen.voters.len();
    let jobs = (seen.backup_jobs.iter()).filter(|(target, _)| is_missing && *target == incident.host.id);
    [
        (
            RemainingStepKind::RecoverInstances,
            instances(|instance| instance.state.is_down()),
        ),
        (
            RemainingStepKind::RestoreHost,
            host_if(incident.host_state == FailedHostState::Down),
        ),
        (
            RemainingStepKind::RestoreVoters,
            host_if(is_missing && has_no_spare_vote),
        ),
        (
            RemainingStepKind::RestoreReplicas,
            instances(|instance| is_available(instance.state) && !instance.is_protected),
        ),
        (
            RemainingStepKind::MoveBackups,
            jobs.map(|(_, name)| name.clone()).collect(),
        ),
    ]
    .into_iter()
    .filter(|(_, names)| !names.is_empty())
    .map(|(kind, names)| RemainingStep { kind, names })
    .collect()
}

/// What to do about an incident's notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotificationAction {
    Wait,
    Send,
    Skip,
}

/// Holds the summary back until it can say how the failover ended, so that one message tells it all.
pub(super) fn notification_action(
    incident: &Incident,
    all: &[Incident],
    now: Timestamp,
) -> NotificationAction {
    let since_failure =
        |time: Timestamp| Duration::from_millis(time.unix_ms().abs_diff(incident.failed_at.unix_ms()));
    let states = || incident.instances.iter().map(|instance| instance.state);
    let is_repeat = |earlier: &Incident| {
        earlier.host.id == incident.host.id
            && earlier.number < incident.number
            && since_failure(earlier.failed_at) < FLAPPING_PERIOD
            && (earlier.timeline.iter()).any(|event| event.kind == IncidentEventKind::Notified)
    };
    let is_blip = incident.host_state == FailedHostState::Returned
        && !states().any(|state| state == AffectedState::FailedOver);
    let delay = if states().any(AffectedState::is_pending) || is_blip {
        SUMMARY_DEADLINE
    } else {
        FAILOVER_DELAY
    };
    match (incident.notification, incident.is_open()) {
        (IncidentNotification::Pending, false) if is_blip && all.iter().any(is_repeat) => {
            NotificationAction::Skip
        }
        (IncidentNotification::Pending, true) if since_failure(now) >= delay => NotificationAction::Send,
        (IncidentNotification::Pending | IncidentNotification::Sent, false) => NotificationAction::Send,
        _ => NotificationAction::Wait,
    }
}
