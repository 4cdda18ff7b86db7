//! Test pools, and a simulator that executes plans step by step and checks the rules at every point. The
//! simulator is independent of the planner.

use std::collections::{BTreeMap, BTreeSet};

use planner::inventory::{
    Activity, Affinity, AffinityKind, AffinityTarget, DiskRequirement, Host, Instance, Inventory, Mobility,
    Requirements, Storage, UsageSeries,
};
use planner::placement::RecoveryStatus;
use planner::plans::{BalanceOptions, Move, MoveReason, Plan, PowerChange};
use planner::{Mib, Pool};
use proptest::test_runner::Config as ProptestConfig;
use uuid::Uuid;

pub const NOW_S: i64 = 1_800_000_000;

/// Returns the property test configuration. `PROPTEST_CASES` overrides the number of cases. `PROPTEST_RNG_SEED`
/// selects other pools.
pub fn config_with_cases(default_cases: u32) -> ProptestConfig {
    let cases = std::env::var("PROPTEST_CASES").ok();
    ProptestConfig {
        cases: cases
            .and_then(|cases| cases.parse().ok())
            .unwrap_or(default_cases),
        // A failing pool is printed as JSON, to be turned into a regression test.
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

pub fn host_id(number: usize) -> Uuid {
    Uuid::from_u128(0x1000_0000 + number as u128)
}

pub fn instance_id(number: usize) -> Uuid {
    Uuid::from_u128(0x2000_0000 + number as u128)
}

pub fn host(number: usize, threads: u32, memory_gib: u32) -> Host {
    Host::new(
        host_id(number),
        format!("machine-{number}"),
        threads,
        Mib(memory_gib * 1024),
    )
}

/// Returns a running instance on host number `host_number` with constant CPU use.
pub fn instance(
    number: usize,
    host_number: usize,
    vcpus: u32,
    memory_gib: u32,
    threads_used: f64,
) -> Instance {
    Instance {
        id: instance_id(number),
        name: format!("instance-{number}"),
        machine: Some(host_id(host_number)),
        activity: Activity::Running,
        needs: Requirements::new(vcpus, Mib(memory_gib * 1024)),
        usage: Some(usage(threads_used)),
        moved_at_s: None,
    }
}

pub fn usage(threads_used: f64) -> UsageSeries {
    UsageSeries {
        last_at_s: NOW_S - 60,
        step_s: 300,
        values: vec![threads_used; 48],
    }
}

pub fn inventory(hosts: Vec<Host>, instances: Vec<Instance>) -> Inventory {
    Inventory {
        version: 7,
        taken_at_s: NOW_S,
        machines: hosts,
        instances,
        ..Inventory::empty()
    }
}

pub fn pool(inventory: &Inventory) -> Pool {
    Pool::new(inventory, NOW_S).expect("the inventory is valid")
}

/// Returns a disk requirement. With no `storage`, the host chooses the storage pool.
pub fn disk(size_gib: u32, storage: Option<&str>) -> DiskRequirement {
    DiskRequirement {
        size_mib: Mib(size_gib * 1024),
        storage: storage.map(str::to_owned),
        may_leave: false,
    }
}

pub fn apart_from_group(group: &str) -> Affinity {
    Affinity {
        kind: AffinityKind::Apart,
        target: AffinityTarget::Group { name: group.into() },
        hard: true,
    }
}

pub fn affinity_to(kind: AffinityKind, number: usize) -> Affinity {
    Affinity {
        kind,
        target: AffinityTarget::Instance {
            id: instance_id(number),
        },
        hard: true,
    }
}

/// Returns the inventory after executing a plan.
pub fn apply_plan(before: &Inventory, plan: &Plan) -> Inventory {
    let mut after = before.clone();
    for migration in plan.steps.iter().flat_map(|step| &step.moves) {
        let migrated = after
            .instances
            .iter_mut()
            .find(|instance| instance.id == migration.instance)
            .expect("the plan migrates only known instances");
        assert_eq!(
            migrated.machine, migration.from,
            "{} is not on the migration's source host",
            migration.name
        );
        migrated.machine = Some(migration.to);
    }
    for change in &plan.power {
        let (host, state) = match change {
            PowerChange::Wake { machine: host } => (host, planner::inventory::HostState::Ready),
            PowerChange::Sleep { machine: host } => (host, planner::inventory::HostState::Asleep),
        };
        for entry in after.machines.iter_mut().filter(|entry| entry.id == *host) {
            entry.state = state;
        }
    }
    after
}

pub fn migration_count(plan: &Plan) -> usize {
    plan.steps.iter().map(|step| step.moves.len()).sum()
}

/// The optional migrations of a balancing plan, including detours.
#[derive(Debug, Default)]
pub struct OptionalMigrations {
    pub count: u32,
    /// Reduction in imbalance due to these migrations.
    gain: f64,
    duration_s: f64,
    /// The rule that the mandatory migrations would violate without these, if any.
    violation_without: Option<String>,
}

impl OptionalMigrations {
    pub fn from_plan(inventory: &Inventory, plan: &Plan) -> Self {
        let mut optional = Self::default();
        let mut mandatory_only = pool(inventory);
        for migration in plan.steps.iter().flat_map(|step| &step.moves) {
            if is_optional(migration) {
                optional.count += 1;
                optional.duration_s += migration.duration_s;
            } else {
                let instance = mandatory_only.instance_by_id(migration.instance).unwrap();
                let to = mandatory_only.host_by_id(migration.to).unwrap();
                mandatory_only.assign(instance, to);
            }
        }
        optional.gain = mandatory_only.imbalance().value() - plan.after.imbalance;
        optional.violation_without = PlanSimulator::new(inventory, BalanceOptions::default().cpu.load_max)
            .execute_filtered(plan, |migration| !is_optional(migration))
            .err();
        optional
    }

    /// Returns whether the mandatory migrations depend on these, or these gain more than they cost.
    pub fn are_justified(&self, inventory: &Inventory, options: &BalanceOptions) -> bool {
        let hosts = u32::try_from(inventory.machines.len()).unwrap();
        let gain = self.gain * f64::from(hosts);
        let minutes = self.duration_s / 60.0;
        let cost = f64::from(self.count) * options.cost.per_move + minutes * options.cost.per_minute;
        self.count == 0 || self.violation_without.is_some() || gain > cost
    }
}

fn is_optional(migration: &Move) -> bool {
    matches!(
        migration.reason,
        MoveReason::Balance { .. } | MoveReason::Exchange { .. } | MoveReason::MakesRoom { .. }
    )
}

/// Returns an instance that leaves a host, other than to free capacity, and later returns to it.
pub fn find_round_trip(plan: &Plan) -> Option<Uuid> {
    let mut departures: BTreeSet<(Uuid, Uuid)> = BTreeSet::new();
    for migration in plan.steps.iter().flat_map(|step| &step.moves) {
        if departures.contains(&(migration.instance, migration.to)) {
            return Some(migration.instance);
        }
        if !matches!(migration.reason, MoveReason::MakesRoom { .. }) {
            departures.extend(migration.from.map(|from| (migration.instance, from)));
        }
    }
    None
}

/// Returns the number of hosts whose failure is unrecoverable.
pub fn unrecoverable_count(recovery: &RecoveryStatus) -> u32 {
    match recovery {
        RecoveryStatus::Recoverable => 0,
        RecoveryStatus::Stranding { failures, .. } => *failures,
        RecoveryStatus::NotJudged => u32::MAX,
    }
}

/// Tracks each host's instances during plan execution. A migrating instance uses capacity on both its source
/// and its destination.
pub struct PlanSimulator<'a> {
    inventory: &'a Inventory,
    /// Maximum share of a host's threads in use after it receives an instance; `None` for no limit.
    cpu_load_max: Option<f64>,
    instances_by_host: BTreeMap<Uuid, BTreeSet<Uuid>>,
}

impl<'a> PlanSimulator<'a> {
    pub fn new(inventory: &'a Inventory, cpu_load_max: Option<f64>) -> Self {
        let mut instances_by_host: BTreeMap<Uuid, BTreeSet<Uuid>> = BTreeMap::new();
        for instance in &inventory.instances {
            if let Some(host) = instance.machine {
                instances_by_host.entry(host).or_default().insert(instance.id);
            }
        }
        Self {
            inventory,
            cpu_load_max,
            instances_by_host,
        }
    }

    /// Executes the plan. Given a step's size, `order` returns the order in which its migrations start and
    /// the order in which they finish.
    pub fn execute(&mut self, plan: &Plan, mut order: impl FnMut(usize) -> (Vec<usize>, Vec<usize>)) {
        for step in &plan.steps {
            let (start_order, finish_order) = order(step.moves.len());
            let in_order =
                |numbers: Vec<usize>| numbers.into_iter().map(|number| &step.moves[number]).collect();
            self.execute_step(in_order(start_order), in_order(finish_order))
                .expect("the plan violates no rule at any point");
        }
    }

    /// Executes the selected migrations, concurrently within each step. Returns the first rule violation.
    fn execute_filtered(&mut self, plan: &Plan, is_selected: impl Fn(&Move) -> bool) -> Result<(), String> {
        for step in &plan.steps {
            let chosen: Vec<&Move> = step.moves.iter().filter(|chosen| is_selected(chosen)).collect();
            self.execute_step(chosen.clone(), chosen)?;
        }
        Ok(())
    }

    fn execute_step(&mut self, start_order: Vec<&Move>, finish_order: Vec<&Move>) -> Result<(), String> {
        for migration in start_order {
            self.instances_by_host
                .entry(migration.to)
                .or_default()
                .insert(migration.instance);
            self.check_host(migration.to)?;
        }
        for migration in finish_order {
            if let Some(from) = migration.from {
                self.instances_by_host
                    .entry(from)
                    .or_default()
                    .remove(&migration.instance);
            }
        }
        self.check_affinity()
    }

    fn instance(&self, id: Uuid) -> &Instance {
        self.inventory
            .instances
            .iter()
            .find(|instance| instance.id == id)
            .expect("the simulator tracks only instances of the inventory")
    }

    /// Checks a host that has just received an instance.
    fn check_host(&self, id: Uuid) -> Result<(), String> {
        let host = self
            .inventory
            .machines
            .iter()
            .find(|host| host.id == id)
            .expect("every destination is in the inventory");
        let instances: Vec<&Instance> = self.instances_by_host[&id]
            .iter()
            .map(|id| self.instance(*id))
            .collect();
        let running = || {
            instances
                .iter()
                .filter(|instance| instance.activity == Activity::Running)
        };
        let memory: u64 = running()
            .map(|instance| u64::from(instance.needs.memory_mib.0 + host.instance_overhead_mib.0))
            .sum();
        ensure(memory <= u64::from(host.memory_mib.0), || {
            format!("{} is over-allocated: {memory} MiB of memory", host.name)
        })?;
        if let Some(ratio) = host.overcommit.cpu {
            let vcpus: u32 = running().map(|instance| instance.needs.vcpus).sum();
            let capacity = f64::from(host.threads) * ratio;
            ensure(f64::from(vcpus) <= capacity, || {
                format!("{} is over-allocated: {vcpus} vCPUs", host.name)
            })?;
        }
        check_disks(host, &instances)?;
        self.check_cpu(host, &instances)?;
        for instance in &instances {
            for other in instances.iter().filter(|other| other.id != instance.id) {
                ensure(!has_anti_affinity_to(instance, other), || {
                    format!(
                        "{} violates its anti-affinity to {} on {}",
                        instance.name, other.name, host.name
                    )
                })?;
            }
        }
        Ok(())
    }

    /// Checks the CPU limit. It applies only to destinations; other hosts may stay above it.
    fn check_cpu(&self, host: &Host, instances: &[&Instance]) -> Result<(), String> {
        let Some(limit) = self.cpu_load_max else {
            return Ok(());
        };
        let used: f64 = instances
            .iter()
            .filter(|instance| instance.activity == Activity::Running)
            .map(|instance| instance.usage.as_ref().map_or(0.0, |usage| usage.values[0]))
            .sum();
        let capacity = (f64::from(host.threads) - host.reserved.threads) * limit;
        ensure(used <= capacity + 1e-6, || {
            format!("{} would use {used} of {capacity} threads", host.name)
        })
    }

    /// Checks that instances with an affinity rule that started on the same host share a host between steps.
    fn check_affinity(&self) -> Result<(), String> {
        let host_of = |id: Uuid| {
            self.instances_by_host
                .iter()
                .find(|(_, instances)| instances.contains(&id))
                .map(|(id, _)| *id)
        };
        for instance in &self.inventory.instances {
            for rule in &instance.needs.affinities {
                if let (AffinityKind::Together, AffinityTarget::Instance { id }, true) =
                    (rule.kind, &rule.target, rule.hard)
                    && self.instance(*id).machine == instance.machine
                {
                    ensure(host_of(*id) == host_of(instance.id), || {
                        format!("{} was separated from its affinity target", instance.name)
                    })?;
                }
            }
        }
        Ok(())
    }
}

/// Checks the capacity of each storage pool that a disk names, and the host's total disk capacity.
fn check_disks(host: &Host, instances: &[&Instance]) -> Result<(), String> {
    let disks = || instances.iter().flat_map(|instance| &instance.needs.disks);
    for storage in &host.storages {
        let named = disks().filter(|disk| disk.storage.as_ref() == Some(&storage.name));
        let allocated: u64 = named.map(|disk| u64::from(disk.size_mib.0)).sum();
        ensure(allocated <= u64::from(storage.capacity_mib.0), || {
            format!(
                "{} is over-allocated: {allocated} MiB in storage pool {}",
                host.name, storage.name
            )
        })?;
    }
    let named = disks().filter_map(|disk| disk.storage.as_ref());
    for name in named {
        let exists = host.storages.iter().any(|storage| storage.name == *name);
        ensure(exists, || format!("{} has no storage pool {name}", host.name))?;
    }
    let allocated: u64 = disks().map(|disk| u64::from(disk.size_mib.0)).sum();
    let capacity: u64 = host
        .storages
        .iter()
        .map(|storage| u64::from(storage.capacity_mib.0))
        .sum();
    ensure(allocated <= capacity, || {
        format!("{} is over-allocated: {allocated} MiB of disk", host.name)
    })
}

/// Returns an error with the given message unless the condition holds.
fn ensure(condition: bool, message: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(message()) }
}

fn has_anti_affinity_to(instance: &Instance, other: &Instance) -> bool {
    instance.needs.affinities.iter().any(|rule| {
        rule.hard
            && rule.kind == AffinityKind::Apart
            && match &rule.target {
                AffinityTarget::Group { name } => other.needs.group.as_deref() == Some(name),
                AffinityTarget::Instance { id } => *id == other.id,
                AffinityTarget::Tag { .. } | AffinityTarget::Site { .. } | AffinityTarget::Unknown => false,
            }
    })
}

/// Strategies for random pools: a few partly filled hosts, with anti-affinity groups and fixed and pinned
/// instances.
pub mod random {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    struct InstanceParams {
        memory_gib: u32,
        vcpus: u32,
        used: f64,
        group: Option<u8>,
        kind: u8,
        first_host: usize,
        disk: Option<(u32, Option<&'static str>)>,
    }

    fn instance_params(with_disks: bool) -> impl Strategy<Value = InstanceParams> {
        (
            1..=12_u32,
            1..=4_u32,
            0.0..1.0_f64,
            proptest::option::weighted(0.2, 0..3_u8),
            0..24_u8,
            any::<prop::sample::Index>(),
            proptest::option::weighted(0.6, disk()),
        )
            .prop_map(move |(memory_gib, vcpus, share, group, kind, first_host, disk)| {
                InstanceParams {
                    memory_gib,
                    vcpus,
                    used: share * f64::from(vcpus),
                    group,
                    kind,
                    first_host: first_host.index(64),
                    disk: disk.filter(|_| with_disks),
                }
            })
    }

    /// Generates a disk size in GiB and an optional storage pool name.
    fn disk() -> impl Strategy<Value = (u32, Option<&'static str>)> {
        (
            1..=60_u32,
            prop_oneof![Just(Some("fast")), Just(Some("large")), Just(None)],
        )
    }

    /// An inventory whose `Debug` output is JSON, so that a failing case can be saved.
    #[derive(Clone)]
    pub struct JsonInventory(pub Inventory);

    impl std::fmt::Debug for JsonInventory {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str(&serde_json::to_string(&self.0).expect("an inventory is serializable"))
        }
    }

    /// Generates pools in which every placement is valid.
    pub fn inventories() -> impl Strategy<Value = JsonInventory> {
        inventory_strategy(false)
    }

    /// Like [`inventories`], but most instances have a disk in one of two storage pools.
    pub fn inventories_with_disks() -> impl Strategy<Value = JsonInventory> {
        inventory_strategy(true)
    }

    fn inventory_strategy(with_disks: bool) -> impl Strategy<Value = JsonInventory> {
        (
            prop::collection::vec((prop_oneof![Just(8_u32), Just(16), Just(24)], 16..=48_u32), 2..=7),
            prop::collection::vec(instance_params(with_disks), 0..=40),
        )
            .prop_map(|(hosts, params)| JsonInventory(build(&hosts, &params)))
    }

    fn build(hosts: &[(u32, u32)], params: &[InstanceParams]) -> Inventory {
        let hosts: Vec<Host> = hosts
            .iter()
            .enumerate()
            .map(|(number, (threads, memory_gib))| {
                let mut built = host(number, *threads, *memory_gib);
                built.overcommit.cpu = Some(2.0);
                built.instance_overhead_mib = Mib(64);
                // Every third host has only one storage pool.
                built.storages = [("fast", 100), ("large", 200)]
                    .into_iter()
                    .take(if number % 3 == 2 { 1 } else { 2 })
                    .map(|(name, capacity_gib)| Storage::new(name, Mib(capacity_gib * 1024)))
                    .collect();
                built
            })
            .collect();
        let instances = params
            .iter()
            .enumerate()
            .map(|(number, params)| build_instance(number, params))
            .collect();
        let mut inventory = inventory(hosts, instances);
        let mut pool = pool(&inventory);
        for (number, params) in params.iter().enumerate() {
            inventory.instances[number].machine = place_first_fit(&mut pool, number, params.first_host);
        }
        inventory.instances.retain(|instance| instance.machine.is_some());
        for instance in &mut inventory.instances {
            if instance.name.ends_with("-pinned") {
                instance.needs.pin = instance.machine;
            }
        }
        inventory
    }

    fn build_instance(number: usize, params: &InstanceParams) -> Instance {
        let mut built = instance(number, 0, params.vcpus, params.memory_gib, params.used);
        built.machine = None;
        let disk = params
            .disk
            .map(|(size_gib, storage)| super::disk(size_gib, storage));
        built.needs.disks.extend(disk);
        if let Some(group) = params.group {
            let group = format!("group-{group}");
            built.needs.affinities.push(apart_from_group(&group));
            built.needs.group = Some(group);
        }
        built.needs.mobility = match params.kind {
            0 => Mobility::Fixed,
            1 | 2 => Mobility::Cold,
            _ => Mobility::Live,
        };
        if params.kind == 3 {
            built.name.push_str("-pinned");
        }
        built.needs.priority = i32::from(params.kind % 3);
        built
    }

    /// Assigns the instance to the first host that accepts it, starting at index `first` and wrapping around.
    fn place_first_fit(pool: &mut Pool, number: usize, first: usize) -> Option<Uuid> {
        let index = pool.instance_by_id(instance_id(number))?;
        let hosts: Vec<_> = pool.hosts().map(|(index, entry)| (index, entry.id)).collect();
        let offset = first % hosts.len();
        let from_first = hosts.iter().cycle().skip(offset).take(hosts.len());
        for (host, id) in from_first {
            let request = planner::placement::PlacementRequest::of(pool, index);
            if planner::placement::passes_filters(&request.on(*host)) {
                pool.assign(index, *host);
                return Some(*id);
            }
        }
        None
    }
}
