//! Tests of the migration budget: with any budget, balancing does at least as well as a greedy baseline, and
//! the first migrations gain the most.

use planner::Pool;
use planner::inventory::{Instance, Inventory, Mobility};
use planner::plans::{BalanceOptions, Plan, balance};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::support::{host, host_id, instance, inventory, migration_count, pool};

/// Returns hosts of three sizes with about ten unmeasured instances each, placed at random where memory
/// allows.
fn scattered(hosts: usize, seed: u64) -> Inventory {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let sizes = [(32, 128), (32, 128), (64, 256), (96, 512)];
    let shapes: Vec<(u32, u32)> = (0..hosts)
        .map(|_| sizes[rng.random_range(0..sizes.len())])
        .collect();
    let mut free_gib: Vec<u32> = shapes.iter().map(|(_, memory_gib)| *memory_gib).collect();
    let mut instances: Vec<Instance> = Vec::new();
    for number in 0..hosts * 10 {
        let scale = if rng.random_bool(0.2) { 4 } else { 1 };
        let (vcpus, memory_gib) = (rng.random_range(1..=7) * scale, rng.random_range(1..=14) * scale);
        let host_index = rng.random_range(0..hosts);
        if free_gib[host_index] >= memory_gib {
            free_gib[host_index] -= memory_gib;
            let mut placed = instance(number, host_index, vcpus, memory_gib, 0.0);
            placed.usage = None;
            placed.needs.mobility = Mobility::Live;
            instances.push(placed);
        }
    }
    let hosts = shapes.iter().enumerate();
    let hosts = hosts.map(|(number, (threads, memory_gib))| host(number, *threads, *memory_gib));
    inventory(hosts.collect(), instances)
}

/// A host's capacity and allocation of CPU and memory.
#[derive(Clone, Copy)]
struct HostAllocation {
    threads: f64,
    memory_gib: f64,
    allocated_vcpus: f64,
    allocated_memory_gib: f64,
}

impl HostAllocation {
    fn shares(self) -> [f64; 2] {
        [
            self.allocated_vcpus / self.threads,
            self.allocated_memory_gib / self.memory_gib,
        ]
    }

    fn with(self, instance: &Instance, sign: f64) -> Self {
        Self {
            allocated_vcpus: self.allocated_vcpus + sign * f64::from(instance.needs.vcpus),
            allocated_memory_gib: self.allocated_memory_gib
                + sign * f64::from(instance.needs.memory_mib.0) / 1024.0,
            ..self
        }
    }

    /// Checks the balancing rules that matter here: memory must fit, and the expected CPU use (half of the
    /// vCPUs) must be within 85 % of the threads.
    fn is_allowed(self) -> bool {
        let [vcpus, memory] = self.shares();
        memory <= 1.0 && vcpus / 2.0 <= 0.85
    }
}

/// Returns the sum of the standard deviations of vCPUs per thread and of the share of memory in use.
fn load_deviation(hosts: &[HostAllocation]) -> f64 {
    let count = f64::from(u32::try_from(hosts.len()).unwrap());
    let deviation = |dimension: usize| {
        let mean = hosts.iter().map(|host| host.shares()[dimension]).sum::<f64>() / count;
        let squares = hosts.iter().map(|host| (host.shares()[dimension] - mean).powi(2));
        (squares.sum::<f64>() / count).sqrt()
    };
    deviation(0) + deviation(1)
}

/// Greedy baseline, implemented independently of the planner.
struct GreedyBaseline {
    inventory: Inventory,
    hosts: Vec<HostAllocation>,
    assignments: Vec<usize>,
}

impl GreedyBaseline {
    fn new(inventory: &Inventory) -> Self {
        let mut hosts: Vec<HostAllocation> = inventory
            .machines
            .iter()
            .map(|host| HostAllocation {
                threads: f64::from(host.threads),
                memory_gib: f64::from(host.memory_mib.0) / 1024.0,
                allocated_vcpus: 0.0,
                allocated_memory_gib: 0.0,
            })
            .collect();
        let host_of = |instance: &Instance| {
            let mut ids = (0..hosts.len()).map(host_id);
            ids.position(|id| Some(id) == instance.machine).unwrap()
        };
        let assigned: Vec<usize> = inventory.instances.iter().map(host_of).collect();
        for (instance, assigned) in inventory.instances.iter().zip(&assigned) {
            hosts[*assigned] = hosts[*assigned].with(instance, 1.0);
        }
        Self {
            inventory: inventory.clone(),
            hosts,
            assignments: assigned,
        }
    }

    fn migrate(&mut self, instance: usize, to: usize) {
        let migrated = &self.inventory.instances[instance];
        let from = self.assignments[instance];
        self.hosts[from] = self.hosts[from].with(migrated, -1.0);
        self.hosts[to] = self.hosts[to].with(migrated, 1.0);
        self.assignments[instance] = to;
    }

    /// Applies the single migration that leaves the pool most balanced.
    fn apply_best_migration(&mut self) {
        let mut best = (load_deviation(&self.hosts), None);
        for instance in 0..self.assignments.len() {
            let from = self.assignments[instance];
            for to in (0..self.hosts.len()).filter(|to| *to != from) {
                self.migrate(instance, to);
                let after = load_deviation(&self.hosts);
                if after < best.0 && self.hosts[to].is_allowed() {
                    best = (after, Some((instance, to)));
                }
                self.migrate(instance, from);
            }
        }
        if let (_, Some((instance, to))) = best {
            self.migrate(instance, to);
        }
    }

    /// Returns the imbalance as the planner measures it.
    fn imbalance(&self) -> f64 {
        let mut inventory = self.inventory.clone();
        for (instance, host_index) in inventory.instances.iter_mut().zip(&self.assignments) {
            instance.machine = Some(host_id(*host_index));
        }
        pool(&inventory).imbalance().value()
    }
}

fn balance_with_budget(pool: &Pool, budget: u32) -> Plan {
    let options = BalanceOptions {
        moves_max: budget,
        keep_recovery: false,
        ..BalanceOptions::default()
    };
    balance(pool, &options).unwrap()
}

/// Returns the load deviation before each migration and after the last.
fn deviation_history(inventory: &Inventory, plan: &Plan) -> Vec<f64> {
    let mut model = GreedyBaseline::new(inventory);
    let mut history = vec![load_deviation(&model.hosts)];
    for migration in plan.steps.iter().flat_map(|step| &step.moves) {
        let mut instances = inventory.instances.iter();
        let instance = instances
            .position(|instance| instance.id == migration.instance)
            .unwrap();
        let to = (0..model.hosts.len())
            .position(|to| host_id(to) == migration.to)
            .unwrap();
        model.migrate(instance, to);
        history.push(load_deviation(&model.hosts));
    }
    history
}

#[test]
fn any_budget_matches_or_beats_greedy_baseline() {
    // Balancing stops at this imbalance.
    let stop_threshold = BalanceOptions::default().end;
    for seed in 0..3 {
        let inventory = scattered(12, seed);
        let pool = pool(&inventory);
        let mut baseline = GreedyBaseline::new(&inventory);
        let mut applied = 0;
        for budget in [1, 2, 4, 8, 16, 32, 64] {
            while applied < budget && baseline.imbalance() > stop_threshold {
                baseline.apply_best_migration();
                applied += 1;
            }
            let plan = balance_with_budget(&pool, budget);
            assert!(migration_count(&plan) <= budget as usize);
            let after = deviation_history(&inventory, &plan).pop().unwrap();
            let greedy = load_deviation(&baseline.hosts);
            assert!(
                after <= greedy + 1e-9,
                "seed {seed}, budget {budget}: reached {after}, but the greedy baseline reaches {greedy}"
            );
            let greedy = baseline.imbalance().max(stop_threshold);
            assert!(
                plan.after.imbalance <= greedy + 1e-9,
                "seed {seed}, budget {budget}: reached {}, but the greedy baseline reaches {greedy}",
                plan.after.imbalance
            );
        }
    }
}

#[test]
fn first_half_of_plan_yields_most_of_the_gain() {
    for seed in 0..3 {
        let inventory = scattered(12, seed);
        let plan = balance_with_budget(&pool(&inventory), 10_000);
        let history = deviation_history(&inventory, &plan);
        let gained = |count: usize| history[0] - history[count];
        let total = migration_count(&plan);
        assert!(
            gained(total / 2) > 0.7 * gained(total) && gained(total / 3) > 0.5 * gained(total),
            "seed {seed}: {history:?}"
        );
    }
}
