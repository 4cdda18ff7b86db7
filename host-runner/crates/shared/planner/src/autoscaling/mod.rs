//! Autoscaling and self-healing of stateless services.
//!
//! Derives a service's size from its CPU utilization and request rate, scales idle services to zero, and
//! decides which member to add or remove next. Also drives rolling updates and their rollback. Performs no
//! I/O: the caller supplies the observations and the time.

mod member_host;
mod scale;

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;

pub use self::member_host::{choose_member_host, soft_anti_affinity};
pub use self::scale::{SERVICE_IDLE_TIMEOUT_S_DEFAULT, ScalingReason, ServiceScale};
use crate::Backoff;

/// How long service members on an unreachable host may be missing before they are replaced. The host may
/// only have lost its connection briefly.
pub const MISSING_MEMBER_GRACE: Duration = Duration::from_secs(20);
/// How long the load must exceed the target before the service scales out.
const SCALE_OUT_DELAY: Duration = Duration::from_secs(20);
/// How long the load must stay low before the service scales in.
const SCALE_IN_DELAY: Duration = Duration::from_secs(300);
/// Minimum time between size changes. A new member needs a while before it takes load.
const COOLDOWN: Duration = Duration::from_secs(60);
/// How long a member of a new revision may take to become healthy. A guest that installs software at first
/// boot takes minutes.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a previously healthy member may fail its check before it is replaced. This allows for a restart
/// of its application.
const UNHEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
/// Initial and maximum delay after a member fails to start.
const START_BACKOFF: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));

/// Observed state of a service member.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ObservedMember {
    /// The instance's ID.
    pub id: Uuid,
    /// The host that has it.
    pub host: Uuid,
    /// Price of the member at its host's site.
    pub cost: u32,
    /// Creation time in milliseconds; only the order matters.
    pub created_at_ms: i64,
    /// Why the member is not running; `None` if it is running or starting.
    pub down: Option<DownReason>,
    /// Whether it passes its health check.
    pub is_healthy: bool,
    /// Whether the member belongs to an earlier revision.
    pub is_outdated: bool,
    /// CPU utilization averaged over its vCPUs, from 0 to 100; `None` until measured.
    pub cpu_percent: Option<f64>,
    /// Request rate summed over all hosts; `None` until a host has measured it.
    pub requests_per_s: Option<f64>,
}

/// Why a member is not running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DownReason {
    /// A user stopped it.
    Stopped,
    /// It failed to start, or crashed.
    Failed,
}

/// Limits and demand that apply to a service at one point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScalingInput {
    /// Effective size limits and autoscaling targets.
    pub scale: ServiceScale,
    /// What determined the minimum size: the spec, a schedule or a forecast.
    pub minimum_reason: ScalingReason,
    /// Number of requests waiting for a member, on all hosts.
    pub waiting: u32,
    /// Number of former members that are still being deleted.
    pub terminating: usize,
    /// Budget for all members together; `None` if no member has a cost.
    pub cost_max: Option<u32>,
    /// The current revision, if there is an earlier one to roll back to.
    pub revision: Option<u32>,
}

/// Whether the current revision is known to work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum RevisionStatus {
    /// No pass has run yet.
    #[default]
    Unknown,
    /// This revision has had a healthy member, or predates the first pass.
    Verified(Option<u32>),
    /// The new revision has not had a healthy member yet.
    Unverified,
}

/// A change of the desired size, with the metrics at the time of the decision.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SizeChange {
    /// The previous size.
    pub from: u32,
    /// The new size.
    pub to: u32,
    /// Why the size changed.
    pub reason: ScalingReason,
    /// Mean CPU utilization of the members, from 0 to 100.
    pub cpu_percent: Option<f64>,
    /// Total request rate of all members.
    pub requests_per_s: Option<f64>,
}

/// Per-service state that the autoscaler retains between passes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AutoscalerState {
    desired_size: Option<u32>,
    /// The latest size change, until the caller takes it.
    pending_change: Option<SizeChange>,
    /// Time of the last request. Tracked only if the service can scale to zero.
    last_request_at: Option<Duration>,
    resized_at: Option<Duration>,
    busy_since: Option<Duration>,
    idle_since: Option<Duration>,
    undersized_since: Option<Duration>,
    /// Since when a surplus member has been retained because another member is unhealthy.
    surplus_retained_since: Option<Duration>,
    /// Whether the service has reached its desired size before, so that missing members may only be
    /// unreachable.
    was_complete: bool,
    /// Since when the service has had exactly its desired size.
    complete_since: Option<Duration>,
    /// The time before which no member is started, and the delays after further failures.
    backoff: Option<(Duration, Backoff)>,
    /// The new member that must become healthy before a rolling update continues, and since when.
    awaited_member: Option<(Uuid, Duration)>,
    /// Whether the pool lacks the capacity for a surge member during a rolling update.
    lacks_surge_capacity: bool,
    /// When each member was last healthy, omitting those that never were; `None` before the first pass.
    last_healthy: Option<BTreeMap<Uuid, Duration>>,
    revision_status: RevisionStatus,
    /// The service's generation at the last pass.
    generation: Option<u32>,
}

/// The next action for a stateless service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScalingAction {
    /// Create a member.
    Add,
    /// Remove this member.
    Remove(Uuid),
    /// Roll back to the previous revision, because this member of the new one has failed or is unhealthy.
    RollBack(Uuid),
}

impl AutoscalerState {
    /// Creates the state for a service that another host has managed until now.
    pub fn after_takeover() -> Self {
        Self {
            was_complete: true,
            ..Self::default()
        }
    }

    /// Returns whether the service has exactly its desired size.
    pub fn is_complete(&self) -> bool {
        self.complete_since.is_some()
    }

    /// Returns whether the service has been complete for long enough to disregard earlier failures.
    fn is_stable(&self, now: Duration) -> bool {
        self.complete_since
            .is_some_and(|since| now.saturating_sub(since) >= COOLDOWN)
    }

    /// Returns whether a rolling update is in progress. This can be true without outdated members, since a
    /// service that is scaled to zero has none.
    pub fn is_updating(&self, members: &[ObservedMember]) -> bool {
        self.revision_status == RevisionStatus::Unverified || members.iter().any(|member| member.is_outdated)
    }

    fn update_revision_status(&mut self, revision: Option<u32>, members: &[ObservedMember]) {
        let is_verified = revision.is_none()
            || [RevisionStatus::Unknown, RevisionStatus::Verified(revision)].contains(&self.revision_status)
            || members
                .iter()
                .any(|member| member.is_healthy && !member.is_outdated);
        self.revision_status = if is_verified {
            RevisionStatus::Verified(revision)
        } else {
            RevisionStatus::Unverified
        };
    }

    /// Records the service's generation and returns whether it changed. A change resets the backoff, because
    /// it may have fixed the cause of the failures.
    pub fn record_generation(&mut self, generation: u32) -> bool {
        let is_changed = self
            .generation
            .replace(generation)
            .is_some_and(|previous| previous != generation);
        self.backoff.take_if(|_| is_changed);
        is_changed
    }

    /// Records that a member failed to start, and doubles the backoff.
    pub fn record_start_failure(&mut self, now: Duration) {
        let initial = || (now, Backoff::new(START_BACKOFF.0, START_BACKOFF.1));
        let (retry_at, backoff) = self.backoff.get_or_insert_with(initial);
        *retry_at = now + backoff.after_failure(Backoff::NO_JITTER);
    }

    /// Records that no host has capacity for a member of the new revision. Returns whether the update can
    /// continue by removing a member first.
    pub fn record_no_capacity(&mut self, members: &[ObservedMember]) -> bool {
        let can_continue = !self.lacks_surge_capacity && members.len() > 1;
        self.lacks_surge_capacity = true;
        can_continue
    }

    /// Replaces outdated members one at a time. Each new member must be healthy before the next one is
    /// created.
    fn rolling_update_action(
        &mut self,
        scale: ServiceScale,
        members: &[ObservedMember],
        desired: usize,
        now: Duration,
    ) -> Option<ScalingAction> {
        let mut new_members = members.iter().filter(|member| !member.is_outdated);
        if let Some(new_member) = new_members.find(|member| !member.is_healthy) {
            let since = match self.awaited_member {
                Some((id, since)) if id == new_member.id => since,
                _ => now,
            };
            self.awaited_member = Some((new_member.id, since));
            let is_overdue = now.saturating_sub(since) >= STARTUP_TIMEOUT;
            return is_overdue.then_some(ScalingAction::RollBack(new_member.id));
        }
        self.awaited_member = None;
        // Surge by one member if the maximum allows it; otherwise remove one first. A single-member service
        // briefly has two.
        let members_max = usize::try_from(scale.members_max).unwrap_or(usize::MAX);
        let can_surge = !self.lacks_surge_capacity && (desired < members_max || desired == 1);
        if members.len() < desired + usize::from(can_surge) {
            return (!self.is_backing_off(now)).then_some(ScalingAction::Add);
        }
        let outdated: Vec<ObservedMember> = members
            .iter()
            .filter(|member| member.is_outdated)
            .copied()
            .collect();
        let unhealthy: Vec<ObservedMember> = outdated
            .iter()
            .filter(|member| !member.is_healthy)
            .copied()
            .collect();
        most_expendable(&unhealthy)
            .or_else(|| most_expendable(&outdated))
            .map(ScalingAction::Remove)
    }

    /// Chooses the member to remove from an oversized service.
    ///
    /// A healthy member stays while too few others are healthy, for example when a host has returned and its
    /// members are still starting. If those do not become healthy in time, one of them is removed instead.
    fn scale_in_candidate(
        &mut self,
        members: &[ObservedMember],
        desired: usize,
        now: Duration,
    ) -> Option<Uuid> {
        let (healthy, unhealthy): (Vec<ObservedMember>, Vec<ObservedMember>) =
            members.iter().partition(|member| member.is_healthy);
        let candidate = most_expendable(members)?;
        if healthy.len() > desired || unhealthy.iter().any(|member| member.id == candidate) {
            return Some(candidate);
        }
        let since = *self.surplus_retained_since.get_or_insert(now);
        most_expendable(&unhealthy).filter(|_| now.saturating_sub(since) >= UNHEALTHY_TIMEOUT)
    }

    /// Returns a member that has been unhealthy for too long.
    ///
    /// Returns `None` while another member has never been healthy. Members are thus replaced one at a time,
    /// and replacement stops if it does not help.
    fn find_hung_member(&mut self, members: &[ObservedMember], now: Duration) -> Option<Uuid> {
        let last_healthy_at = |member: &ObservedMember| {
            let at = match &self.last_healthy {
                _ if member.is_healthy => now,
                Some(last_healthy) => *last_healthy.get(&member.id)?,
                // On the first pass it is unknown whether the member was ever healthy, so allow it the full
                // startup time.
                None => now + STARTUP_TIMEOUT.saturating_sub(UNHEALTHY_TIMEOUT),
            };
            Some((member.id, at))
        };
        let last_healthy = members.iter().filter_map(last_healthy_at).collect();
        let last_healthy = self.last_healthy.insert(last_healthy);
        let (id, at) = last_healthy.iter().min_by_key(|(_, at)| **at)?;
        (last_healthy.len() == members.len() && now.saturating_sub(*at) >= UNHEALTHY_TIMEOUT).then_some(*id)
    }

    /// Returns whether starts are suspended after a failure.
    pub fn is_backing_off(&self, now: Duration) -> bool {
        matches!(self.backoff, Some((until, _)) if now < until)
    }

    /// Takes the latest size change that has not been reported yet.
    pub fn take_change(&mut self) -> Option<SizeChange> {
        self.pending_change.take()
    }

    /// Updates and returns the desired number of members.
    fn update_desired_size(
        &mut self,
        input: &ScalingInput,
        members: &[ObservedMember],
        now: Duration,
    ) -> u32 {
        let actual = u32::try_from(members.len()).unwrap_or(u32::MAX);
        let current = self.desired_size.unwrap_or(actual);
        let (target, reason) = if self.should_scale_to_zero(input, members, now) {
            (0, ScalingReason::Asleep)
        } else {
            self.track_targets(input, members, current, now)
        };
        if self.desired_size.is_some() && target != current {
            // The members now missing are new, not unreachable, so no grace period applies.
            self.was_complete = false;
            let (cpu_percent, requests_per_s) = aggregate_load(members);
            self.pending_change = Some(SizeChange {
                from: current,
                to: target,
                reason: if current == 0 && input.waiting > 0 {
                    ScalingReason::Woken
                } else {
                    reason
                },
                cpu_percent,
                requests_per_s,
            });
        }
        self.desired_size = Some(target);
        target
    }

    /// Returns whether the service has been idle for long enough to have no members.
    fn should_scale_to_zero(
        &mut self,
        input: &ScalingInput,
        members: &[ObservedMember],
        now: Duration,
    ) -> bool {
        if input.scale.members_min > 0 {
            self.last_request_at = None;
            return false;
        }
        // A member without request metrics may be busy.
        let may_be_busy =
            |member: &ObservedMember| member.requests_per_s.is_none_or(|requests| requests > 0.0);
        let has_demand = input.waiting > 0 || members.iter().any(may_be_busy);
        // A new service or revision must run once to show that it works. A service that was at zero when this
        // host took over stays at zero.
        let is_new = self.last_request_at.is_none() && !(members.is_empty() && self.was_complete);
        if has_demand || is_new || self.revision_status == RevisionStatus::Unverified {
            self.last_request_at = Some(now);
        }
        let idle_timeout = input
            .scale
            .sleeps_after_s
            .unwrap_or(SERVICE_IDLE_TIMEOUT_S_DEFAULT);
        let idle_timeout = Duration::from_secs(idle_timeout.into());
        self.last_request_at
            .is_none_or(|at| now.saturating_sub(at) >= idle_timeout)
    }

    /// Returns the next desired size of a service that is not scaled to zero, and the reason.
    fn track_targets(
        &mut self,
        input: &ScalingInput,
        members: &[ObservedMember],
        current: u32,
        now: Duration,
    ) -> (u32, ScalingReason) {
        let scale = input.scale;
        if scale.cpu_percent.is_none() && scale.requests_per_s.is_none() {
            let size = match scale.members_min {
                0 => scale.members_max,
                members_min => members_min,
            };
            return (size, input.minimum_reason);
        }
        let members_min = scale.members_min.max(1);
        let current = current.clamp(members_min, scale.members_max.max(members_min));
        let count = f64::from(current);
        let needed = members_needed(scale, members, count);
        let is_overloaded = needed.is_some_and(|needed| needed > count);
        // Scale in only if the remaining members could take the load with 20% headroom.
        let is_idle = needed.is_some_and(|needed| current > 1 && needed < (count - 1.0) * 0.8);
        self.busy_since = is_overloaded.then(|| self.busy_since.unwrap_or(now));
        self.idle_since = is_idle.then(|| self.idle_since.unwrap_or(now));
        let is_cooled_down = self
            .resized_at
            .is_none_or(|at| now.saturating_sub(at) >= COOLDOWN);
        let has_lasted =
            |since: Option<Duration>, duration| since.is_some_and(|at| now.saturating_sub(at) >= duration);
        let target = if is_cooled_down && has_lasted(self.busy_since, SCALE_OUT_DELAY) {
            // The request rate gives the exact size needed. CPU utilization saturates, so with a CPU target
            // the size at most doubles.
            let limit = if scale.cpu_percent.is_none() {
                scale.members_max
            } else {
                current.saturating_mul(2).min(scale.members_max)
            };
            scaled_out_size(current, needed, limit)
        } else if is_cooled_down && has_lasted(self.idle_since, SCALE_IN_DELAY) {
            current.saturating_sub(1).max(scale.members_min)
        } else {
            current
        };
        if target != current {
            (self.resized_at, self.busy_since, self.idle_since) = (Some(now), None, None);
        }
        let reason = match target.cmp(&current) {
            std::cmp::Ordering::Greater => ScalingReason::Busy,
            std::cmp::Ordering::Less => ScalingReason::Idle,
            std::cmp::Ordering::Equal => input.minimum_reason,
        };
        (target, reason)
    }
}

/// Returns the members' mean CPU utilization and total request rate, each `None` if not measured.
fn aggregate_load(members: &[ObservedMember]) -> (Option<f64>, Option<f64>) {
    let cpu_samples: Vec<f64> = members.iter().filter_map(|member| member.cpu_percent).collect();
    #[expect(clippy::cast_precision_loss, reason = "a service has at most 50 members")]
    let mean_cpu =
        (!cpu_samples.is_empty()).then(|| cpu_samples.iter().sum::<f64>() / cpu_samples.len() as f64);
    let request_rates = members.iter().filter_map(|member| member.requests_per_s);
    (mean_cpu, request_rates.reduce(std::ops::Add::add))
}

/// Returns the fractional size at which the load would meet the autoscaling targets, given `count` members
/// now. Returns `None` without measurements.
pub fn members_needed(scale: ServiceScale, members: &[ObservedMember], count: f64) -> Option<f64> {
    let (mean_cpu, total_requests) = aggregate_load(members);
    let by_cpu = scale.cpu_percent.zip(mean_cpu);
    let by_cpu = by_cpu.map(|(target, mean_cpu)| count * mean_cpu / f64::from(target));
    let by_requests = scale.requests_per_s.zip(total_requests);
    let by_requests = by_requests.map(|(target, total_requests)| total_requests / f64::from(target));
    by_cpu.into_iter().chain(by_requests).reduce(f64::max)
}

/// Returns the smallest size above `current` that covers `needed`, capped at `limit`.
fn scaled_out_size(current: u32, needed: Option<f64>, limit: u32) -> u32 {
    let mut sizes = current.saturating_add(1)..=limit;
    let enough = sizes.find(|count| needed.is_none_or(|needed| f64::from(*count) >= needed));
    enough.unwrap_or(limit).max(current)
}

/// Decides the next action for a service. It returns one action per pass, so that each effect is observed
/// before the next decision.
pub fn next_action(
    input: &ScalingInput,
    members: &[ObservedMember],
    state: &mut AutoscalerState,
    now: Duration,
) -> Option<ScalingAction> {
    // A single-member service may briefly have two, or a replacement would cause an outage.
    let members_max = usize::try_from(input.scale.members_max.max(2)).unwrap_or(usize::MAX);
    let is_at_maximum = members.len().saturating_add(input.terminating) >= members_max;
    required_action(input, members, state, now)
        .filter(|action| !(is_at_maximum && *action == ScalingAction::Add))
}

/// Decides the next action without regard to the limit on the total number of instances.
fn required_action(
    input: &ScalingInput,
    members: &[ObservedMember],
    state: &mut AutoscalerState,
    now: Duration,
) -> Option<ScalingAction> {
    state.update_revision_status(input.revision, members);
    let desired = usize::try_from(state.update_desired_size(input, members, now)).unwrap_or(usize::MAX);
    if members.len() != desired || members.iter().any(|member| member.down.is_some()) {
        state.complete_since = None;
    }
    let hung_member = state.find_hung_member(members, now);
    let is_updating = state.is_updating(members);
    if let Some(down) = members.iter().find(|member| member.down.is_some()) {
        // Another member of this revision would fail in the same way.
        let is_bad_revision = is_updating && down.down == Some(DownReason::Failed) && !down.is_outdated;
        return Some(if is_bad_revision {
            ScalingAction::RollBack(down.id)
        } else {
            ScalingAction::Remove(down.id)
        });
    }
    if is_updating {
        return state.rolling_update_action(input.scale, members, desired, now);
    }
    let budgeted = mark_over_budget(members, input.cost_max.unwrap_or(u32::MAX));
    if budgeted.iter().any(|member| member.is_outdated) {
        return state
            .rolling_update_action(input.scale, &budgeted, desired, now)
            .map(|action| match action {
                // The member spec has not changed, so there is nothing to roll back.
                ScalingAction::RollBack(unhealthy) => ScalingAction::Remove(unhealthy),
                other => other,
            });
    }
    (state.awaited_member, state.lacks_surge_capacity) = (None, false);
    if members.len() > desired {
        state.undersized_since = None;
        return state
            .scale_in_candidate(members, desired, now)
            .map(ScalingAction::Remove);
    }
    state.surplus_retained_since = None;
    if members.len() == desired {
        if let Some(id) = hung_member {
            // No host is unreachable, so the replacement needs no grace period.
            (state.was_complete, state.complete_since) = (false, None);
            return Some(ScalingAction::Remove(id));
        }
        (state.undersized_since, state.was_complete) = (None, true);
        state.complete_since.get_or_insert(now);
        if state.is_stable(now) {
            state.backoff = None;
        }
        return None;
    }
    let undersized_since = *state.undersized_since.get_or_insert(now);
    // The grace period does not apply to a new service or to scaling out.
    let is_in_grace = state.was_complete && now.saturating_sub(undersized_since) < MISSING_MEMBER_GRACE;
    (!is_in_grace && !state.is_backing_off(now)).then_some(ScalingAction::Add)
}

/// Returns the members, with those that exceed the budget marked as outdated. Cheaper and older members are
/// paid for first.
fn mark_over_budget(members: &[ObservedMember], cost_max: u32) -> Vec<ObservedMember> {
    let mut members = members.to_vec();
    members.sort_by_key(|member| (member.cost, member.created_at_ms, member.id));
    let mut remaining = cost_max;
    for member in &mut members {
        match remaining.checked_sub(member.cost) {
            Some(rest) => remaining = rest,
            None => member.is_outdated = true,
        }
    }
    members
}

/// Returns the most expendable member: the most expensive, then the one on the host with the most members,
/// then the youngest.
fn most_expendable(members: &[ObservedMember]) -> Option<Uuid> {
    let count_on = |host: Uuid| members.iter().filter(|other| other.host == host).count();
    let candidate = members.iter().max_by_key(|member| {
        (
            member.cost,
            count_on(member.host),
            member.created_at_ms,
            member.id,
        )
    });
    candidate.map(|member| member.id)
}

#[cfg(test)]
mod tests;
