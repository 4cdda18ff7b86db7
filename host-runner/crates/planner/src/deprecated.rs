//! Former names of public items, kept so that programs written against earlier releases still compile.
//!
//! Enums and tuple structs are re-exported instead of aliased, because a type alias can neither import
//! variants nor act as a constructor. The compiler does not warn about the use of a deprecated re-export.

#![expect(
    missing_docs,
    reason = "each item's deprecation note names its documented replacement"
)]

use uuid::Uuid;

use crate::Pool;
use crate::inventory::{ClockSkew, Host, HostState, Requirements};
use crate::simulation::{Host as SimulatedHost, HostSpec};
use crate::state::{
    AffinityDependents, AllocatableResources, HostEntry, HostIndex, HostPoint, HostTreeNode, InstanceIndex,
    RequestSpec, ResolvedDisk, ResolvedTarget, Storages, Symbol, SymbolTables,
};

pub(crate) mod root {
    #[deprecated = "use `HypervisorKind`"]
    pub use crate::HypervisorKind as EngineKind;
    #[deprecated = "use `placement`"]
    pub use crate::placement as placing;
}

pub(crate) mod consolidation {
    #[deprecated = "use `Obstacle`"]
    pub use crate::consolidation::Obstacle as Left;
    #[deprecated = "use `HostResources`"]
    pub type Machine = crate::consolidation::HostResources;
    #[deprecated = "use `estimate_demand`"]
    pub use crate::consolidation::estimate_demand as expect;
}

pub(crate) mod forecast {
    #[deprecated = "use `concatenate_days`"]
    pub use crate::forecast::concatenate_days as days_in_a_row;
}

pub(crate) mod inventory {
    #[deprecated = "use `ClockSkew`"]
    pub type ClockOff = crate::inventory::ClockSkew;
    #[deprecated = "use `DiskRequirement`"]
    pub type DiskNeed = crate::inventory::DiskRequirement;
    #[deprecated = "use `HOSTS_MAX`"]
    pub use crate::inventory::HOSTS_MAX as MACHINES_MAX;
    #[deprecated = "use `Host`"]
    pub type Machine = crate::inventory::Host;
    #[deprecated = "use `HostState`"]
    pub use crate::inventory::HostState as MachineState;
    #[deprecated = "use `Requirements`"]
    pub type Needs = crate::inventory::Requirements;
    #[deprecated = "use `PORTABLE_TAG`"]
    pub use crate::inventory::PORTABLE_TAG as PORTABLE;
    #[deprecated = "use `ReportedCapacity`"]
    pub type Reported = crate::inventory::ReportedCapacity;
    #[deprecated = "use `ReservedResources`"]
    pub type Reserved = crate::inventory::ReservedResources;
}

pub(crate) mod placement {
    #[deprecated = "use `UnrecoverableFailure`"]
    pub type Broken = crate::placement::UnrecoverableFailure;
    #[deprecated = "use `HostChoice`"]
    pub type Choice = crate::placement::HostChoice;
    #[deprecated = "use `ComparedHost`"]
    pub type Compared = crate::placement::ComparedHost;
    #[deprecated = "use `RuleConflict`"]
    pub use crate::placement::RuleConflict as Contradiction;
    #[deprecated = "use `RecoveryAwareChoice`"]
    pub type Kept = crate::placement::RecoveryAwareChoice;
    #[deprecated = "use `NoValidHost`"]
    pub type NoPlace = crate::placement::NoValidHost;
    #[deprecated = "use `PlacementPreview`"]
    pub type Preview = crate::placement::PlacementPreview;
    #[deprecated = "use `HostCandidate`"]
    pub use crate::placement::HostCandidate as Question;
    #[deprecated = "use `RefusalCount`"]
    pub type RefusedBy = crate::placement::RefusalCount;
    #[deprecated = "use `PlacementRequest`"]
    pub use crate::placement::PlacementRequest as Subject;
    #[deprecated = "use `ScoreTerm`"]
    pub type Term = crate::placement::ScoreTerm;
    #[deprecated = "use `UnplacedInstance`"]
    pub type Unplaced = crate::placement::UnplacedInstance;
    #[deprecated = "use `PlacementResult`"]
    pub type Verdict = crate::placement::PlacementResult;
    #[deprecated = "use `best_hosts`"]
    pub use crate::placement::best_hosts as best_machines;
    #[deprecated = "use `choose_host`"]
    pub use crate::placement::choose_host as choose_machine;
    #[deprecated = "use `collect_refusals`"]
    pub use crate::placement::collect_refusals as unmet;
    #[deprecated = "use `diagnose_no_valid_host`"]
    pub use crate::placement::diagnose_no_valid_host as no_place;
    #[deprecated = "use `evaluate_hosts`"]
    pub use crate::placement::evaluate_hosts as verdicts;
    #[deprecated = "use `passes_filters`"]
    pub use crate::placement::passes_filters as passes;
}

pub(crate) mod plans {
    #[deprecated = "use `UnrecoverableHost`"]
    pub type AlsoFailing = crate::plans::UnrecoverableHost;
    #[deprecated = "use `StalePlanError`"]
    pub use crate::plans::StalePlanError as Changed;
    #[deprecated = "use `PlanDependencies`"]
    pub type DependsOn = crate::plans::PlanDependencies;
    #[deprecated = "use `SolverOptions`"]
    pub type How = crate::plans::SolverOptions;
    #[deprecated = "use `InstanceDependency`"]
    pub type InstanceThen = crate::plans::InstanceDependency;
    #[deprecated = "use `HostDisks`"]
    pub type MachineDisks = crate::plans::HostDisks;
    #[deprecated = "use `HostDependency`"]
    pub type MachineThen = crate::plans::HostDependency;
    #[deprecated = "use `RecoveryStatus`"]
    pub use crate::plans::RecoveryStatus as Recovery;
    #[deprecated = "use `StaysAwakeReason`"]
    pub use crate::plans::StaysAwakeReason as StaysAwake;
    #[deprecated = "use `StrandedInstance`"]
    pub type Stranded = crate::plans::StrandedInstance;
}

pub(crate) mod simulation {
    #[deprecated = "use `PowerCurveError`"]
    pub use crate::simulation::PowerCurveError as BadCurve;
    #[deprecated = "use `InstanceGroup`"]
    pub type Instances = crate::simulation::InstanceGroup;
    #[deprecated = "use `HOSTS_MAX`"]
    pub use crate::simulation::HOSTS_MAX as MACHINES_MAX;
    #[deprecated = "use `HostSpec`"]
    pub type MachineSpec = crate::simulation::HostSpec;
    #[deprecated = "use `HostGroup`"]
    pub type Machines = crate::simulation::HostGroup;
}

pub(crate) mod simulation_planetlab {
    #[deprecated = "use `HOST_COUNT`"]
    pub use crate::simulation::planetlab::HOST_COUNT as MACHINES;
}

pub(crate) mod simulation_tune {
    #[deprecated = "use `Baselines`"]
    pub type Yardstick = crate::simulation::tune::Baselines;
    #[deprecated = "use `evaluate_candidate`"]
    pub use crate::simulation::tune::evaluate_candidate as try_out;
}

pub(crate) mod state {
    #[deprecated = "use `RequestSpec`"]
    pub type Asked = crate::state::RequestSpec;
    #[deprecated = "use `ResolvedAffinity`"]
    pub type AskedAffinity = crate::state::ResolvedAffinity;
    #[deprecated = "use `ResolvedDisk`"]
    pub type AskedDisk = crate::state::ResolvedDisk;
    #[deprecated = "use `DiskFitError`"]
    pub use crate::state::DiskFitError as DiskMisfit;
    #[deprecated = "use `PROJECTION_AXES`"]
    pub use crate::state::PROJECTION_AXES as DIRECTIONS;
    #[deprecated = "use `ReleasedDisks`"]
    pub use crate::state::ReleasedDisks as GivenBack;
    #[deprecated = "use `ResolvedTarget`"]
    pub use crate::state::ResolvedTarget as AskedTarget;
    #[deprecated = "use `HostTree`"]
    pub type Index = crate::state::HostTree;
    #[deprecated = "use `InstanceEntry`"]
    pub type InstanceSeat = crate::state::InstanceEntry;
    #[deprecated = "use `HostIndex`"]
    pub use crate::state::HostIndex as MachineIndex;
    #[deprecated = "use `HostEntry`"]
    pub type MachineSeat = crate::state::HostEntry;
    #[deprecated = "use `HostFlags`"]
    pub use crate::state::HostFlags as Marks;
    #[deprecated = "use `Symbol`"]
    pub use crate::state::Symbol as Name;
    #[deprecated = "use `SymbolTable`"]
    pub use crate::state::SymbolTable as Names;
    #[deprecated = "use `HostTreeNode`"]
    pub type Node = crate::state::HostTreeNode;
    #[deprecated = "use `AllocatableResources`"]
    pub type Offered = crate::state::AllocatableResources;
    #[deprecated = "use `HostPoint`"]
    pub type Point = crate::state::HostPoint;
    #[deprecated = "use `PlacementSet`"]
    pub type Presence = crate::state::PlacementSet;
    #[deprecated = "use `BoundingBox`"]
    pub type Reach = crate::state::BoundingBox;
    #[deprecated = "use `StorageCapacity`"]
    pub type StorageRoom = crate::state::StorageCapacity;
    #[deprecated = "use `SymbolTables`"]
    pub type Vocabularies = crate::state::SymbolTables;
    #[deprecated = "use `AffinityDependents`"]
    pub type Watchers = crate::state::AffinityDependents;
    #[deprecated = "use `project_load`"]
    pub use crate::state::project_load as weighed;
}

#[doc(hidden)]
impl crate::inventory::Inventory {
    #[deprecated = "use `clock_skews`"]
    pub fn clocks_off(&self) -> Vec<ClockSkew> {
        self.clock_skews()
    }
}

#[doc(hidden)]
impl crate::placement::NoValidHost {
    #[deprecated = "use `checked_all_hosts`"]
    pub fn has_asked_all(&self) -> bool {
        self.checked_all_hosts()
    }

    #[deprecated = "use `detailed_report`"]
    pub fn at_length(&self) -> String {
        self.detailed_report()
    }
}

#[doc(hidden)]
impl crate::placement::Recoverability {
    #[deprecated = "use `assign`"]
    pub fn seat(&mut self, pool: &Pool, instance: InstanceIndex, host: HostIndex) {
        self.assign(pool, instance, host);
    }

    #[deprecated = "use `unassign`"]
    pub fn unseat(&mut self, instance: InstanceIndex) {
        self.unassign(instance);
    }
}

#[doc(hidden)]
impl crate::placement::Weights {
    #[deprecated = "use `MAX`"]
    pub const MOST: f64 = Self::MAX;
}

#[doc(hidden)]
impl crate::simulation::World {
    #[deprecated = "use `hosts`"]
    pub fn machines(&self) -> impl ExactSizeIterator<Item = (&HostSpec, &SimulatedHost)> {
        self.hosts()
    }

    #[deprecated = "use `host`"]
    pub fn machine(&self, index: usize) -> Option<(&HostSpec, &SimulatedHost)> {
        self.host(index)
    }

    #[deprecated = "use `admits_by_nominal_size`"]
    pub fn admits_first(&self, host_index: usize, instance: usize) -> bool {
        self.admits_by_nominal_size(host_index, instance)
    }
}

#[doc(hidden)]
impl crate::state::Demand {
    #[deprecated = "use `sanitized`"]
    #[must_use]
    pub fn sound(self) -> Self {
        self.sanitized()
    }
}

#[doc(hidden)]
impl HostEntry {
    #[deprecated = "use `select_storages`"]
    pub fn disk_places(&self, disks: &[ResolvedDisk]) -> Box<[Option<u32>]> {
        self.select_storages(disks)
    }

    #[deprecated = "use `required_storage`"]
    pub fn bound_to(&self, disk: &ResolvedDisk) -> Option<Symbol<Storages>> {
        self.required_storage(disk)
    }

    #[deprecated = "use `counts_for_balance`"]
    pub fn is_balanced(&self) -> bool {
        self.counts_for_balance()
    }
}

#[doc(hidden)]
impl crate::state::HostTree {
    #[deprecated = "use `hosts`"]
    pub fn machines(&self, node: &HostTreeNode) -> &[(HostIndex, HostPoint)] {
        self.hosts(node)
    }

    #[deprecated = "use `hosts_count`"]
    pub fn machines_count(&self) -> usize {
        self.hosts_count()
    }

    #[deprecated = "use `rebuild_if_degraded`"]
    pub fn settle(&mut self) {
        self.rebuild_if_degraded();
    }
}

#[doc(hidden)]
impl crate::state::Imbalance {
    #[deprecated = "use `hosts`"]
    pub fn machines(&self) -> u32 {
        self.hosts()
    }
}

#[doc(hidden)]
impl crate::state::InstanceEntry {
    #[deprecated = "use `disk_allocations`"]
    pub fn disks_there(&self) -> impl Iterator<Item = (u32, u64)> {
        self.disk_allocations()
    }
}

#[doc(hidden)]
impl crate::state::PlacementSet {
    #[deprecated = "use `placements`"]
    pub fn seats(&self) -> impl Iterator<Item = (HostIndex, InstanceIndex)> {
        self.placements()
    }
}

#[doc(hidden)]
impl Pool {
    #[deprecated = "use `resolve`"]
    pub fn ask(&mut self, needs: &Requirements) -> RequestSpec {
        self.resolve(needs)
    }

    #[deprecated = "use `symbols`"]
    pub fn words(&self) -> &SymbolTables {
        self.symbols()
    }

    #[deprecated = "use `hosts`"]
    pub fn machines(&self) -> impl ExactSizeIterator<Item = (HostIndex, &HostEntry)> {
        self.hosts()
    }

    #[deprecated = "use `host`"]
    pub fn machine(&self, host: HostIndex) -> &HostEntry {
        self.host(host)
    }

    #[deprecated = "use `host_by_id`"]
    pub fn machine_of_id(&self, id: Uuid) -> Option<HostIndex> {
        self.host_by_id(id)
    }

    #[deprecated = "use `instance_by_id`"]
    pub fn instance_of_id(&self, id: Uuid) -> Option<InstanceIndex> {
        self.instance_by_id(id)
    }

    #[deprecated = "use `allocatable`"]
    pub fn offered(&self) -> AllocatableResources {
        self.allocatable()
    }

    #[deprecated = "use `affinity_dependents`"]
    pub fn watchers(&self, target: ResolvedTarget) -> Option<&AffinityDependents> {
        self.affinity_dependents(target)
    }

    #[deprecated = "use `assign`"]
    pub fn seat(&mut self, instance: InstanceIndex, host: HostIndex) {
        self.assign(instance, host);
    }

    #[deprecated = "use `unassign`"]
    pub fn unseat(&mut self, instance: InstanceIndex) {
        self.unassign(instance);
    }

    #[deprecated = "use `add_host`"]
    pub fn add_machine(&mut self, host: &Host) -> HostIndex {
        self.add_host(host)
    }

    #[deprecated = "use `add_placeholder`"]
    pub fn add_double(&mut self, original: InstanceIndex) -> InstanceIndex {
        self.add_placeholder(original)
    }

    #[deprecated = "use `sync_instances_from`"]
    pub fn learn_from(&mut self, later: &Self) {
        self.sync_instances_from(later);
    }

    #[deprecated = "use `set_host_state`"]
    pub fn set_machine_state(&mut self, host: HostIndex, state: HostState) {
        self.set_host_state(host, state);
    }
}

#[doc(hidden)]
impl crate::placement::PlacementRequest<'_> {
    #[deprecated = "use `with_id`"]
    #[must_use]
    pub fn known_as(self, id: Uuid) -> Self {
        self.with_id(id)
    }

    #[deprecated = "use `allow_wake`"]
    #[must_use]
    pub fn waking(self, may_wake: bool) -> Self {
        self.allow_wake(may_wake)
    }

    #[deprecated = "use `with_cpu_check`"]
    #[must_use]
    pub fn within_cpu(self, check_cpu: bool) -> Self {
        self.with_cpu_check(check_cpu)
    }
}

#[doc(hidden)]
impl<V> crate::state::SymbolTable<V> {
    #[deprecated = "use `intern`"]
    pub fn learn(&mut self, name: &str) -> Symbol<V> {
        self.intern(name)
    }

    #[deprecated = "use `resolve`"]
    pub fn word(&self, symbol: Symbol<V>) -> &str {
        self.resolve(symbol)
    }
}
