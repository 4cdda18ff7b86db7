//! Inputs to filters and weighers: a placement request, and its pairing with one candidate host.

use uuid::Uuid;

use crate::Mib;
use crate::inventory::Activity;
use crate::state::{
    AffinityDependents, Demand, HostEntry, HostIndex, InstanceIndex, Pool, RequestSpec, ResolvedTarget,
};

/// A request to place one instance in a pool.
#[derive(Debug, Clone, Copy)]
pub struct PlacementRequest<'a> {
    pub(super) pool: &'a Pool,
    pub(super) spec: &'a RequestSpec,
    pub(super) activity: Activity,
    pub(super) demand: Demand,
    pub(super) instance: Option<InstanceIndex>,
    pub(super) may_wake: bool,
    check_cpu: bool,
    /// Placed instances with a hard rule that targets this instance.
    pub(super) dependents: Option<&'a AffinityDependents>,
    /// Placed instances with a hard rule that targets this instance's group.
    pub(super) group_dependents: Option<&'a AffinityDependents>,
}

impl<'a> PlacementRequest<'a> {
    /// Creates a request for a new, running instance.
    pub fn new(pool: &'a Pool, spec: &'a RequestSpec) -> Self {
        Self {
            pool,
            spec,
            activity: Activity::Running,
            demand: Demand::assumed(spec.vcpus),
            instance: None,
            may_wake: false,
            check_cpu: false,
            dependents: None,
            group_dependents: spec
                .group
                .and_then(|group| pool.affinity_dependents(ResolvedTarget::Group(group))),
        }
    }

    /// Creates a request for an existing instance, placed or not. Its own allocation does not count against
    /// its current host.
    ///
    /// # Panics
    /// Panics if the index belongs to another pool.
    pub fn of(pool: &'a Pool, instance: InstanceIndex) -> Self {
        let entry = pool.instance(instance);
        Self {
            activity: entry.activity,
            demand: entry.demand,
            instance: Some(instance),
            ..Self::new(pool, &entry.asked).with_id(entry.id)
        }
    }

    /// Sets the instance ID, so that other instances' rules that target it apply.
    #[must_use]
    pub fn with_id(self, id: Uuid) -> Self {
        Self {
            dependents: self.pool.affinity_dependents(ResolvedTarget::Instance(id)),
            ..self
        }
    }

    /// Sets whether the instance needs CPU and memory, or only disk space.
    #[must_use]
    pub fn with_activity(self, activity: Activity) -> Self {
        Self { activity, ..self }
    }

    /// Sets the predicted CPU demand.
    #[must_use]
    pub fn with_demand(self, demand: Demand) -> Self {
        Self {
            demand: demand.sanitized(),
            ..self
        }
    }

    /// Sets whether suspended hosts may be woken.
    #[must_use]
    pub fn allow_wake(self, may_wake: bool) -> Self {
        Self { may_wake, ..self }
    }

    /// Sets whether a host must have enough idle CPU for the instance's predicted demand. Has no effect if
    /// the demand is only assumed.
    #[must_use]
    pub fn with_cpu_check(self, check_cpu: bool) -> Self {
        Self { check_cpu, ..self }
    }

    /// Returns whether the CPU filter applies.
    pub(super) fn needs_idle_cpu(&self) -> bool {
        self.check_cpu && self.is_running() && self.demand.measured && self.demand.mean > 0.0
    }

    pub(super) fn is_running(&self) -> bool {
        self.activity == Activity::Running
    }

    /// Pairs the request with one host.
    ///
    /// # Panics
    /// Panics if the index belongs to another pool.
    pub fn on(&self, host: HostIndex) -> HostCandidate<'_> {
        let entry = self.pool.host(host);
        let is_current_host = self
            .instance
            .is_some_and(|instance| self.pool.instance(instance).machine == Some(host));
        HostCandidate {
            request: self,
            host,
            entry,
            is_current_host,
            detailed: true,
        }
    }
}

/// One host under consideration for a placement request.
#[derive(Debug, Clone, Copy)]
pub struct HostCandidate<'a> {
    pub(super) request: &'a PlacementRequest<'a>,
    pub(super) host: HostIndex,
    pub(super) entry: &'a HostEntry,
    /// Whether the instance is already on this host.
    pub(super) is_current_host: bool,
    /// Whether refusals should include names. False if only pass or fail matters.
    detailed: bool,
}

impl HostCandidate<'_> {
    /// Returns the same candidate with names omitted from refusals.
    pub(super) fn without_details(self) -> Self {
        Self {
            detailed: false,
            ..self
        }
    }

    /// Copies a name for a refusal. Returns an empty string if details are off, so that filtering does not
    /// allocate.
    pub(super) fn detail(&self, name: &str) -> String {
        if self.detailed {
            name.to_owned()
        } else {
            String::new()
        }
    }

    /// Returns an instance's name for a refusal.
    pub(super) fn instance_name(&self, instance: InstanceIndex) -> String {
        self.detail(&self.request.pool.instance(instance).name)
    }

    pub(super) fn is_running(&self) -> bool {
        self.request.is_running()
    }

    /// Returns the instance's spec if it already has CPU and memory allocated on this host.
    pub(super) fn own_allocation(&self) -> Option<&RequestSpec> {
        let instance = self.request.instance.filter(|_| self.is_current_host)?;
        let entry = self.request.pool.instance(instance);
        (entry.activity == Activity::Running).then_some(&entry.asked)
    }
}

pub(super) fn saturating_mib(size: u64) -> Mib {
    Mib(u32::try_from(size).unwrap_or(u32::MAX))
}

pub(super) fn saturating_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
