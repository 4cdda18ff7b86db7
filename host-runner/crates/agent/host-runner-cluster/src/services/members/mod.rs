//! Member reconciler: applies autoscaling decisions by creating and removing service members across the pool.
//!
//! It runs only on the cluster leader, the first host whose agent responds. Two concurrent leaders do no harm
//! to stateless members. For stateful ones, see [`stateful`].

mod image_version;
mod stateful;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::client::RequestContext;
use api::{
    ApiError, CreateInstance, ErrorCode, HostSnapshot, Instance, MergedByField as _, MigrationPhase,
    RunState, ScalingEvent, ScalingReason, Service, Timestamp,
};
use planner::autoscaling::{
    AutoscalerState, DownReason, ObservedMember, ScalingAction, ScalingInput, SizeChange, members_needed,
    next_action,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ServiceManager;
use super::autoscaling_forecast::DemandForecaster;
use super::autoscaling_schedule::scale_at;
use super::member_health::health_check_error;
use super::placement::{member_spec, place_member};
use super::stacks::roles::{inject_environment, pending_dependencies};
use crate::cluster::view::{Placer, site};
use crate::cluster::wake_on_lan::{self, is_capacity_error};
use crate::compute::error::InstanceError;
use crate::compute::manager::Precondition;
use crate::state::db::{InstanceRecord, UnixUser};
use crate::state::registry::InstanceRecords;
use crate::sys::clock::now;
use crate::sys::steady_clock::has_elapsed;

const RECONCILE_INTERVAL: Duration = Duration::from_secs(3);
/// Number of passes between cleanups of orphaned members and, if no service is left, of deleted services.
const CLEANUP_PERIOD_PASSES: u32 = 20;
/// How long a member continues to run after it leaves the load balancer, so that its requests can finish.
const DRAIN_PERIOD: Duration = Duration::from_secs(10);
/// How long a member is ignored after its removal was requested. If it still exists then, the request is
/// repeated.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum age of a member before it is removed because its service is unknown.
const ORPHAN_AGE_MIN: Duration = Duration::from_secs(120);
/// Minimum time between passes, however many requests arrive for a service that is scaled to zero.
const ACTIVATION_DEBOUNCE: Duration = Duration::from_millis(200);
/// How often demand is recorded for predictive autoscaling.
const DEMAND_SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// Number of scaling events retained per service.
const SCALING_EVENTS_MAX: usize = 5;
/// How long a host is excluded from placement after it has refused a member.
const HOST_REFUSAL_BACKOFF: Duration = Duration::from_secs(300);
/// How long to wait for a suspended host to wake before a member is placed on a rented host instead.
const HOST_WAKE_TIMEOUT: Duration = Duration::from_secs(120);

/// State that the member reconciler retains between passes.
#[derive(Debug)]
struct MemberReconcilerState {
    /// Epoch of all times in this state.
    started: Instant,
    autoscalers: BTreeMap<Uuid, AutoscalerState>,
    /// When the removal of each member was requested.
    terminating: BTreeMap<Uuid, Duration>,
    /// When each host last refused a member.
    host_refusals: BTreeMap<Uuid, Duration>,
    /// Since when a member has been waiting for a host to wake.
    wake_requested_at: Option<Duration>,
    forecaster: DemandForecaster,
    demand_sampled_at: Option<Duration>,
}

impl ServiceManager {
    /// Reconciles the members of all services until `cancel` is triggered.
    pub(super) async fn run_member_reconciler(&self, cancel: &CancellationToken) {
        let (mut changes, mut passes) = (self.registry.subscribe(), 0_u32);
        let mut state = MemberReconcilerState {
            started: Instant::now(),
            autoscalers: BTreeMap::new(),
            terminating: BTreeMap::new(),
            host_refusals: BTreeMap::new(),
            wake_requested_at: None,
            forecaster: DemandForecaster::open(&self.state_dir),
            demand_sampled_at: None,
        };
        let mut arrivals = self.activator.subscribe_arrivals();
        loop {
            let (services, debounce) = (self.registry.list(), tokio::time::sleep(ACTIVATION_DEBOUNCE));
            let is_due = services.iter().any(|service| !service.ended) || passes % CLEANUP_PERIOD_PASSES == 0;
            if is_due && !services.is_empty() {
                tokio::select! {
                    () = cancel.cancelled() => return,
                    () = self.reconcile_members(&services, &mut state) => {}
                }
            }
            if passes % CLEANUP_PERIOD_PASSES == CLEANUP_PERIOD_PASSES - 1 {
                self.remove_orphans(&services).await;
            }
            passes = passes.wrapping_add(1);
            tokio::select! {
                () = cancel.cancelled() => return,
                _ = changes.changed() => passes = 0,
                Ok(()) = arrivals.changed() => debounce.await,
                () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
            }
        }
    }

    /// Removes local members of unknown services. These remain after this host has left the peers that manage
    /// the services.
    async fn remove_orphans(&self, services: &[Service]) {
        let is_old = |created_at| has_elapsed(created_at, ORPHAN_AGE_MIN);
        let is_deleted = |service| self.registry.dropped_generation(service).is_some();
        let orphaned = |records: &InstanceRecords| orphaned_members(records, services, is_old, is_deleted);
        for id in self.instances.registry.read(orphaned).await {
            tracing::info!(instance = %id, "removing a member whose service is unknown on this host");
            self.remove_member(id).await;
        }
    }

    async fn reconcile_members(&self, services: &[Service], state: &mut MemberReconcilerState) {
        let (is_leader, now) = (self.view.is_leader().await, state.started.elapsed());
        let is_sample_fresh = state
            .demand_sampled_at
            .is_some_and(|at| now.saturating_sub(at) < DEMAND_SAMPLE_INTERVAL);
        if !is_leader {
            // If this host becomes the leader, members that it cannot see may only be unreachable for a
            // moment.
            state.autoscalers = services
                .iter()
                .map(|service| (service.id, AutoscalerState::after_takeover()))
                .collect();
            self.problems().clear();
            self.scaling_events().clear();
            if is_sample_fresh {
                return;
            }
        }
        let snapshots = self.view.snapshots().await;
        if !is_sample_fresh {
            state.demand_sampled_at = Some(now);
            sample_demand(&mut state.forecaster, services, &snapshots);
        }
        if !is_leader {
            return;
        }
        let host_info = self.host_info.current();
        let reported_members = host_info.services.iter().flat_map(|service| &service.members);
        let healthy = reported_members
            .filter(|member| member.answers)
            .map(|member| member.instance)
            .collect();
        state.wake_requested_at = state
            .wake_requested_at
            .filter(|_| wake_on_lan::is_any_host_waking(&self.host_info));
        state
            .terminating
            .retain(|_, at| now.saturating_sub(*at) < REMOVAL_TIMEOUT);
        state
            .host_refusals
            .retain(|_, at| now.saturating_sub(*at) < HOST_REFUSAL_BACKOFF);
        state
            .autoscalers
            .retain(|id, _| services.iter().any(|service| service.id == *id));
        for service in services {
            Box::pin(self.pin_image_versions(service, &snapshots)).await;

            let mut members = observe_members(service, &snapshots, &healthy);
            members.retain(|member| !state.terminating.contains_key(&member.id));
            if service.ended {
                for member in &members {
                    self.request_removal(member, state, now).await;
                }
                self.problems().remove(&service.id);
                continue;
            }
            if let Some(reason) = Box::pin(self.wait_for_restore(service, &snapshots)).await {
                self.set_problem(service, Some(reason));
                continue;
            }
            let autoscaler = state.autoscalers.entry(service.id).or_default();
            if autoscaler.record_generation(service.generation) {
                state.host_refusals.clear();
            }
            if members.is_empty() && !pending_dependencies(service, services, &host_info.services).is_empty()
            {
                continue;
            }
            if service.spec.keeps_data {
                self.reconcile_stateful(service, &members, &snapshots, state, now)
                    .await;
            } else {
                self.reconcile_stateless(service, &members, &snapshots, state, now)
                    .await;
            }
        }
    }

    /// Takes the next action for a stateless service.
    async fn reconcile_stateless(
        &self,
        service: &Service,
        members: &[ObservedMember],
        snapshots: &[HostSnapshot],
        state: &mut MemberReconcilerState,
        now: Duration,
    ) {
        let autoscaler = state.autoscalers.entry(service.id).or_default();
        let mut input = scaling_input(service, members, snapshots, &mut state.forecaster);
        // Requests that have just arrived are not in any snapshot yet.
        input.waiting = input.waiting.max(self.activator.waiting_count(service.id));
        let action = next_action(&input, members, autoscaler, now);
        if let Some(change) = autoscaler.take_change() {
            self.record_scaling_event(service, change);
        }
        match action {
            None if autoscaler.is_complete() => {
                self.set_problem(service, first_boot_error(members, snapshots));
            }
            None => {}
            Some(ScalingAction::Remove(id)) => {
                if let Some(failure) = member_failure(id, snapshots) {
                    autoscaler.record_start_failure(now);
                    self.problems().insert(service.id, failure);
                }
                if let Some(member) = members.iter().find(|member| member.id == id) {
                    self.request_removal(member, state, now).await;
                }
            }
            Some(ScalingAction::RollBack(id)) => {
                let failure =
                    member_failure(id, snapshots).unwrap_or_else(|| unhealthy_error(service, id, snapshots));
                autoscaler.record_start_failure(now);
                if !self.roll_back(service, &failure) {
                    self.problems().insert(service.id, failure);
                    if let Some(member) = members.iter().find(|member| member.id == id) {
                        self.request_removal(member, state, now).await;
                    }
                }
            }
            Some(ScalingAction::Add) => {
                if let Err(error) = self
                    .create_member(
                        service,
                        self.next_member_name(service, snapshots),
                        members,
                        snapshots,
                        state,
                        now,
                    )
                    .await
                {
                    let autoscaler = state.autoscalers.entry(service.id).or_default();
                    // If no outdated member is running, a lack of capacity or an unreachable host is no
                    // reason to roll back.
                    let is_transient = is_capacity_error(&error) || error.code == ErrorCode::Unreachable;
                    let is_updating = members.iter().any(|member| member.is_outdated)
                        || (autoscaler.is_updating(members) && !is_transient);
                    if is_updating && is_capacity_error(&error) && autoscaler.record_no_capacity(members) {
                        return;
                    }
                    tracing::warn!(service = service.spec.name, %error, "cannot add a service member");
                    autoscaler.record_start_failure(now);
                    // A host that is being woken may soon provide capacity.
                    let is_host_waking = wake_on_lan::wake_host_for(&self.host_info, &error).await;
                    if !is_updating || is_host_waking || !self.roll_back(service, &error) {
                        self.problems().insert(service.id, error);
                    }
                }
            }
        }
    }

    /// Returns the first member name that no instance has, including those on unreachable hosts.
    ///
    /// A stack role reuses the name of an unreachable member instead, because the other members refer to it
    /// by name.
    fn next_member_name(&self, service: &Service, snapshots: &[HostSnapshot]) -> String {
        let remote = self.mesh.remote_instances();
        let remote = remote.iter().filter(|_| service.spec.role.is_none());
        let names: BTreeSet<&str> = instances(snapshots)
            .map(|instance| instance.spec.name.as_str())
            .chain(remote.map(|(_, instance)| instance.name.as_str()))
            .collect();
        let mut candidates = (1_u32..).map(|number| service.spec.member_name(number));
        candidates
            .find(|name| !names.contains(name.as_str()))
            .unwrap_or_default()
    }

    fn set_problem(&self, service: &Service, problem: Option<ApiError>) {
        match problem {
            Some(problem) => self.problems().insert(service.id, problem),
            None => self.problems().remove(&service.id),
        };
    }

    /// Logs a size change and adds it to the service's scaling events.
    fn record_scaling_event(&self, service: &Service, change: SizeChange) {
        let SizeChange { from, to, reason, .. } = change;
        tracing::info!(service = service.spec.name, from, to, ?reason, "service scaled");
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "float-to-integer casts saturate"
        )]
        let round = |value: f64| value.round() as u32;
        let mut all_events = self.scaling_events();
        let events = all_events.entry(service.id).or_default();
        events.insert(
            0,
            ScalingEvent {
                at: now(),
                from,
                to,
                why: reason,
                cpu_percent: change.cpu_percent.map(round),
                requests_per_s: change.requests_per_s.map(round),
            },
        );
        events.truncate(SCALING_EVENTS_MAX);
    }

    /// Rolls a service back to its previous revision. Returns `false` if there is none, or the rollback
    /// cannot be persisted.
    fn roll_back(&self, service: &Service, reason: &ApiError) -> bool {
        let Some(previous) = service.before.clone() else {
            return false;
        };
        tracing::warn!(service = service.spec.name, %reason, "rolling the service back to its previous revision");
        let mut rolled_back = service.clone();
        rolled_back.generation = rolled_back.generation.saturating_add(1);
        (rolled_back.revision, rolled_back.spec.member) = (previous.revision, previous.member);
        (rolled_back.before, rolled_back.went_back) = (None, Some(reason.clone()));
        rolled_back.record_edit(service, self.host_info.automatic());
        self.registry.merge(vec![rolled_back]).is_ok()
    }

    /// Asks a member's host to remove it. A failed request is repeated on a later pass.
    async fn request_removal(
        &self,
        member: &ObservedMember,
        state: &mut MemberReconcilerState,
        now: Duration,
    ) {
        if member.host == self.host_info.current().id {
            self.remove_member(member.id).await;
        } else if let Some(client) = self.mesh.client(member.host) {
            let context = RequestContext::generate();
            if let Err(error) = client.remove_member(&context, member.id).await {
                tracing::warn!(instance = %member.id, error = &error as &dyn std::error::Error, "cannot remove the service member");
                return;
            }
        }
        state.terminating.insert(member.id, now);
    }

    /// Creates a member on the host that the planner chooses.
    ///
    /// Returns `None` instead of using a rented host while a suspended host is waking, which may take the
    /// member at no cost, and while the host is copying the version of the image that the other members run.
    async fn create_member(
        &self,
        service: &Service,
        name: String,
        siblings: &[ObservedMember],
        snapshots: &[HostSnapshot],
        state: &mut MemberReconcilerState,
        now: Duration,
    ) -> Result<Option<Uuid>, ApiError> {
        let siblings: Vec<Uuid> = siblings.iter().map(|member| member.id).collect();
        let (id, mut spec) = (Uuid::now_v7(), member_spec(service, name));
        inject_environment(&mut spec, service, &self.list());
        let is_eligible = |snapshot: &HostSnapshot| !state.host_refusals.contains_key(&snapshot.host.id);
        let mut placer = Placer::new(snapshots, is_eligible)?;
        let host = place_member(
            &mut placer,
            &service.spec,
            (id, &mut spec),
            &siblings,
            "a new member",
        )?;
        let host_snapshot = snapshots.iter().find(|snapshot| snapshot.host.id == host);
        if service.spec.price_at(host_snapshot.and_then(site)) > 0
            && self.wake_suspended_host(state, now).await
        {
            return Ok(None);
        }

        let digest = host_snapshot.and_then(|host| self.image_version(service, host, snapshots));
        let member = CreateInstance {
            generation: 1,
            spec,
            start: true,
        };
        let result = Box::pin(self.add_member_on(host, id, member, digest)).await;
        if let Err(error) = &result {
            state.host_refusals.insert(host, now);
            if error.code == ErrorCode::ImageNotFound {
                Box::pin(self.unpin_image_version(service)).await;
            }
        }
        result.map(|is_added| is_added.then_some(id))
    }

    /// Wakes a suspended host in preference to renting one. Returns whether to wait for it.
    async fn wake_suspended_host(&self, state: &mut MemberReconcilerState, now: Duration) -> bool {
        let is_waking = wake_on_lan::wake_any_host(&self.host_info).await;
        state.wake_requested_at = is_waking.then(|| state.wake_requested_at.unwrap_or(now));
        state
            .wake_requested_at
            .is_some_and(|at| now.saturating_sub(at) < HOST_WAKE_TIMEOUT)
    }

    /// Creates and starts a member on this host, from the version of its image with this digest if one is given.
    ///
    /// # Errors
    /// Fails if the instance is not a service member, or this host cannot take it.
    pub async fn add_member(
        &self,
        id: Uuid,
        member: CreateInstance,
        digest: Option<String>,
    ) -> Result<Instance, ApiError> {
        if member.spec.placement.service.is_none() {
            let message = "only service members can be created on behalf of another host";
            return Err(ApiError::new(ErrorCode::MalformedRequest, message));
        }
        let caller = UnixUser {
            uid: 0,
            name: Some("root".to_owned()),
        };
        let instances = Arc::clone(&self.instances);
        // Run in a separate task, so that a cancelled request cannot leave the instance half created.
        let created = tokio::spawn(async move {
            match digest {
                Some(digest) => Box::pin(instances.create_from_version(id, member, caller, digest)).await,
                None => Box::pin(instances.create(id, member, Precondition::Unconditional, caller)).await,
            }
        });
        let created = created.await;
        let created = created.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        created
            .map(|(_, instance)| instance)
            .map_err(|error| error.to_api())
    }

    /// Takes a member on this host out of the load balancer, and deletes it after the drain period. Does
    /// nothing if the member does not exist.
    pub async fn remove_member(&self, id: Uuid) {
        let record = self.instances.registry.get(id).await;
        let Some(member) = record
            .filter(|record| record.spec.placement.service.is_some() && !record.runtime.is_leaving_service)
        else {
            return;
        };
        // A member that is not running has nothing to drain, and its replacement is waiting for the slot.
        let drain = if member.to_api().state == RunState::Running {
            DRAIN_PERIOD
        } else {
            Duration::ZERO
        };
        let mark_leaving = |record: &mut InstanceRecord| record.runtime.is_leaving_service = true;
        self.instances.registry.record_observed(id, mark_leaving).await;
        let instances = Arc::clone(&self.instances);
        tokio::spawn(async move {
            tokio::time::sleep(drain).await;
            match instances.delete(id).await {
                Ok(_) | Err(InstanceError::NotFound { .. }) => {}
                Err(error) => {
                    tracing::warn!(instance = %id, %error, "cannot remove the service member");
                    let unmark_leaving =
                        |record: &mut InstanceRecord| record.runtime.is_leaving_service = false;
                    instances.registry.record_observed(id, unmark_leaving).await;
                }
            }
        });
    }
}

/// Returns the members of unknown services. Spares new members, which may have arrived before their service
/// was gossiped, and stateful ones unless a user has deleted their service.
fn orphaned_members(
    records: &InstanceRecords,
    services: &[Service],
    is_old: impl Fn(Timestamp) -> bool,
    is_deleted: impl Fn(Uuid) -> bool,
) -> Vec<Uuid> {
    let is_unknown = |id: &Uuid| services.iter().all(|service| service.id != *id);
    let orphaned = records.values().filter(|record| {
        let service = record.spec.placement.service.filter(is_unknown);
        service.is_some_and(|id| !record.spec.placement.keeps_data || is_deleted(id))
            && is_old(record.created_at)
    });
    orphaned.map(|record| record.id).collect()
}

/// A member that is shut down for an offline migration is not down: it starts again by itself.
fn down_reason(member: &Instance) -> Option<DownReason> {
    let is_migrating =
        (member.moving.as_ref()).is_some_and(|migration| migration.step != MigrationPhase::Failed);
    match member.state {
        RunState::Failed => Some(DownReason::Failed),
        _ => (!member.wanted_running && !is_migrating).then_some(DownReason::Stopped),
    }
}

fn instances(snapshots: &[HostSnapshot]) -> impl Iterator<Item = &Instance> {
    snapshots.iter().flat_map(|snapshot| &snapshot.instances)
}

fn find_instance(id: Uuid, snapshots: &[HostSnapshot]) -> Option<&Instance> {
    instances(snapshots).find(|instance| instance.id == id)
}

/// Returns the member's failure, if it has failed.
fn member_failure(id: Uuid, snapshots: &[HostSnapshot]) -> Option<ApiError> {
    let failure = find_instance(id, snapshots)?.failure.as_ref()?;
    Some(ApiError::new(failure.code, &failure.message))
}

/// Returns an error for the first unhealthy member whose cloud-init run failed.
fn first_boot_error(members: &[ObservedMember], snapshots: &[HostSnapshot]) -> Option<ApiError> {
    let unhealthy = members.iter().filter(|member| !member.is_healthy);
    unhealthy
        .filter_map(|member| find_instance(member.id, snapshots))
        .find_map(|instance| {
            let (name, first_error) = (&instance.spec.name, instance.first_boot.as_ref()?.errors.first()?);
            let message = format!(
                "{name} is unhealthy and its first boot failed; see its console for details: {first_error}"
            );
            let error = ApiError::new(ErrorCode::WrongState, message);
            Some(error.with("name", name.as_str()).with("why", "first_boot"))
        })
}

/// Returns the error for a running member that did not become healthy in time.
fn unhealthy_error(service: &Service, id: Uuid, snapshots: &[HostSnapshot]) -> ApiError {
    let name = find_instance(id, snapshots).map_or("a member", |instance| &instance.spec.name);
    // The load balancers determine the cause, and have usually reported it by now.
    let states = snapshots.iter().flat_map(|snapshot| &snapshot.host.services);
    let mut problems = states.filter_map(|state| state.problem.as_ref().filter(|_| state.id == service.id));
    let reported = problems.find(|problem| problem.details.get("member") == Some(&name.into()));
    reported
        .cloned()
        .unwrap_or_else(|| health_check_error(service, name, None))
}

/// Gathers the autoscaler's input from the spec, the schedules, the forecast and the waiting requests.
fn scaling_input(
    service: &Service,
    members: &[ObservedMember],
    snapshots: &[HostSnapshot],
    forecaster: &mut DemandForecaster,
) -> ScalingInput {
    let now = jiff::Timestamp::now();
    let (mut scale, is_scheduled) = scale_at(&service.spec, now);
    let mut minimum_reason = if is_scheduled {
        ScalingReason::Hours
    } else {
        ScalingReason::Set
    };
    let forecast = forecaster.forecast(service.id, now.as_second());
    let forecast = forecast.map(|forecast| forecast.min(scale.members_max));
    // A service that scales to zero is activated by requests, not by a forecast.
    if let Some(forecast) = forecast.filter(|forecast| scale.members_min > 0 && *forecast > scale.members_min)
    {
        (scale.members_min, minimum_reason) = (forecast, ScalingReason::Foreseen);
    }
    let status = snapshots.iter().flat_map(|snapshot| &snapshot.host.services);
    let waiting = status
        .filter(|status| status.id == service.id)
        .map(|status| status.waiting)
        .sum();
    let service_instances =
        instances(snapshots).filter(|instance| instance.spec.placement.service == Some(service.id));
    let is_member = |id: Uuid| members.iter().any(|member| member.id == id);
    ScalingInput {
        terminating: service_instances
            .filter(|instance| !is_member(instance.id))
            .count(),
        scale,
        minimum_reason,
        waiting,
        cost_max: service.spec.rent.as_ref().map(|rent| rent.cost_max),
        revision: service.before.is_some().then_some(service.revision),
    }
}

/// Records the current demand of each service that has autoscaling targets.
fn sample_demand(forecaster: &mut DemandForecaster, services: &[Service], snapshots: &[HostSnapshot]) {
    let now_s = jiff::Timestamp::now().as_second();
    forecaster.retain(services);
    for service in services.iter().filter(|service| !service.ended) {
        let members = observe_members(service, snapshots, &BTreeSet::new());
        let count = f64::from(u32::try_from(members.len()).unwrap_or(u32::MAX));
        if let Some(needed) = members_needed(service.spec.scale, &members, count) {
            forecaster.record(service.id, service.spec.scale, needed, now_s);
        }
    }
    if let Err(error) = forecaster.save_if_due(now_s) {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot persist the demand history for predictive autoscaling"
        );
    }
}

/// Collects a service's members from the host snapshots.
fn observe_members(
    service: &Service,
    snapshots: &[HostSnapshot],
    healthy: &BTreeSet<Uuid>,
) -> Vec<ObservedMember> {
    let all_instances = snapshots.iter().flat_map(|snapshot| {
        snapshot
            .instances
            .iter()
            .map(move |instance| (snapshot, instance))
    });
    let members = all_instances.filter(|(_, instance)| {
        instance.spec.placement.service == Some(service.id) && instance.state != RunState::Deleting
    });
    members
        .map(|(snapshot, instance)| ObservedMember {
            id: instance.id,
            host: snapshot.host.id,
            cost: service.spec.price_at(site(snapshot)),
            created_at_ms: instance.created_at.unix_ms(),
            down: down_reason(instance),
            is_healthy: healthy.contains(&instance.id),
            is_outdated: instance.spec.placement.revision != service.revision,
            cpu_percent: (instance.usage.as_ref())
                .map(|usage| usage.cpu_percent / f64::from(instance.spec.vcpus.max(1))),
            requests_per_s: request_rate(instance.id, snapshots),
        })
        .collect()
}

/// Returns a member's requests per second, summed over the load balancers of all hosts.
fn request_rate(member: Uuid, snapshots: &[HostSnapshot]) -> Option<f64> {
    let services = snapshots.iter().flat_map(|snapshot| &snapshot.host.services);
    let reports = services.flat_map(|service| &service.members);
    let reports = reports.filter(|reports| reports.instance == member);
    let rates = reports.filter_map(|reports| reports.requests_per_min);
    let rates = rates.map(|requests| f64::from(requests) / 60.0);
    rates.reduce(std::ops::Add::add)
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib, ServiceScale, ServiceSpec};

    use super::*;
    use crate::state::testing::record;

    #[test]
    fn member_is_not_down_while_an_offline_migration_has_it_stopped() {
        let mut member = record(128, 1_000).to_api();
        (member.state, member.wanted_running) = (RunState::Stopped, false);
        for (step, expected) in [
            (None, Some(DownReason::Stopped)),
            (Some("stopping"), None),
            (Some("handing_over"), None),
            (Some("failed"), Some(DownReason::Stopped)),
        ] {
            let migration = step.map(|step| serde_json::json!({"machine": Uuid::nil(), "step": step}));
            member.moving = migration.map(|json| serde_json::from_value(json).unwrap());
            assert_eq!(down_reason(&member), expected, "{step:?}");
        }
    }

    #[test]
    fn stateless_member_of_unknown_service_is_orphaned_after_grace() {
        let template = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        let spec = ServiceSpec::new("web", template, 80, ServiceScale::of(1, 1));
        let service = Service::new(Uuid::from_u128(9), 1, spec);
        let (mut member, plain) = (record(128, 1_000), record(128, 1_000));
        member.spec.placement.service = Some(service.id);
        let id = member.id;
        let mut stateful = record(128, 1_000);
        (
            stateful.spec.placement.service,
            stateful.spec.placement.keeps_data,
        ) = (Some(service.id), true);
        let records = InstanceRecords::from([(id, member), (plain.id, plain), (stateful.id, stateful)]);
        let orphaned = |services: &[Service], is_old: bool, is_deleted: bool| {
            orphaned_members(&records, services, |_| is_old, |_| is_deleted)
        };
        assert!(orphaned(&[], false, true).is_empty());
        assert_eq!(orphaned(&[], true, false), [id]);
        assert_eq!(
            orphaned(&[], true, true).len(),
            2,
            "a deleted service takes its stateful members along"
        );
        assert!(orphaned(&[service], true, true).is_empty());
    }
}
