//! Compares the local search with the MILP solver's optimum.
//!
//! Each test prints the optimality gap: `cargo nextest run -p planner --features optimal optimum
//! --no-capture`.

use planner::inventory::{HostState, Inventory};
use planner::plans::{
    BalanceOptions, ConsolidateOptions, CpuLimit, DrainOptions, MoveCost, Plan, PlanError, PowerChange,
    RecoverOptions, Solver, SolverOptions, balance, consolidate, drain, recover,
};
use planner::state::Imbalance;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::support::{
    PlanSimulator, apart_from_group, apply_plan, host, host_id, instance, inventory, migration_count, pool,
};

const SEEDS: u64 = 12;

fn optimal() -> SolverOptions {
    SolverOptions {
        solver: Solver::Optimal,
        solver_seconds_max: 10.0,
        ..SolverOptions::default()
    }
}

/// Returns five hosts of two sizes with the share `filled` of their memory allocated, mostly on the first
/// hosts.
fn small_pool(seed: u64, filled: f64) -> Inventory {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let sizes: Vec<u32> = (0..5).map(|_| [24, 32][rng.random_range(0..2)]).collect();
    let hosts = sizes
        .iter()
        .enumerate()
        .map(|(number, gib)| host(number, 16, *gib))
        .collect();
    let mut budget = f64::from(sizes.iter().sum::<u32>()) * filled;
    let mut free_gib: Vec<u32> = sizes;
    let mut instances = Vec::new();
    for number in 0..60 {
        let gib = [2, 3, 4, 6, 8, 10][rng.random_range(0..6)];
        let first = rng.random_range(0..5).min(rng.random_range(0..5));
        let mut from_first = (0..5).map(|step| (first + step) % 5);
        let Some(host_number) = from_first.find(|host_number| free_gib[*host_number] >= gib) else {
            continue;
        };
        budget -= f64::from(gib);
        if budget < 0.0 {
            break;
        }
        free_gib[host_number] -= gib;
        let mut generated = instance(number, host_number, 2, gib, rng.random_range(0.0..2.0));
        if number % 7 == 0 {
            generated.needs.group = Some("replicas".into());
            generated.needs.affinities = vec![apart_from_group("replicas")];
        }
        instances.push(generated);
    }
    let mut generated = inventory(hosts, instances);
    // Keep at most one replica per host.
    let mut seen = std::collections::BTreeSet::new();
    generated
        .instances
        .retain(|instance| instance.needs.group.is_none() || seen.insert(instance.machine));
    generated
}

/// Simulates the plan's execution and returns whether it is proven optimal. On a slow computer the time limit
/// may expire first.
fn execute_and_check_optimal(inventory: &Inventory, plan: &Plan, cpu: CpuLimit) -> bool {
    assert_ne!(plan.found_by.proven_optimal, plan.found_by.stopped_by_limit);
    PlanSimulator::new(inventory, cpu.load_max)
        .execute(plan, |count| ((0..count).rev().collect(), (0..count).collect()));
    plan.found_by.proven_optimal
}

/// Returns the total cost of the plan's migrations.
fn total_cost(plan: &Plan, cost: &MoveCost) -> f64 {
    plan.steps
        .iter()
        .flat_map(|step| &step.moves)
        .map(|migration| cost.of(migration))
        .sum()
}

struct OptimalityGap {
    name: &'static str,
    heuristic: f64,
    best: f64,
}

impl OptimalityGap {
    fn new(name: &'static str) -> Self {
        Self {
            name,
            heuristic: 0.0,
            best: 0.0,
        }
    }

    fn add(&mut self, heuristic: f64, best: f64) {
        assert!(
            best <= heuristic + 1e-4,
            "{}: the optimum {best} is worse than the heuristic's {heuristic}",
            self.name
        );
        self.heuristic += heuristic;
        self.best += best;
    }

    /// Prints and returns the local search's relative gap to the optimum, over all pools.
    fn relative_gap(&self) -> f64 {
        let gap = self.heuristic / self.best.max(f64::MIN_POSITIVE) - 1.0;
        println!(
            "plan_gap_{} {:.4} ratio ({:.4} to {:.4})",
            self.name, gap, self.heuristic, self.best
        );
        gap
    }
}

#[test]
fn drain_cost_is_close_to_optimal() {
    let mut gap = OptimalityGap::new("drain");
    let mut stranding_drains = (0, 0);
    for seed in 0..SEEDS {
        let inventory = small_pool(seed, 0.82);
        let before = pool(&inventory);
        let options = DrainOptions::default();
        let heuristic = drain(&before, host_id(4), &options).unwrap();
        let best = drain(
            &before,
            host_id(4),
            &DrainOptions {
                how: optimal(),
                ..options
            },
        )
        .unwrap();
        if !execute_and_check_optimal(&inventory, &best, options.cpu) {
            continue;
        }
        stranding_drains.0 += usize::from(!heuristic.stranded.is_empty());
        stranding_drains.1 += usize::from(!best.stranded.is_empty());
        if heuristic.stranded.is_empty() && best.stranded.is_empty() {
            gap.add(
                total_cost(&heuristic, &options.cost),
                total_cost(&best, &options.cost),
            );
        }
    }
    println!(
        "drains that strand an instance: {} of {SEEDS} with local search, {} with the solver",
        stranding_drains.0, stranding_drains.1
    );
    assert!(stranding_drains.0 <= stranding_drains.1 + 1);
    assert!(gap.best > 0.0, "at least one pool can be drained");
    assert!(gap.relative_gap() < 0.15);
}

/// Returns the solver's balancing objective: the weighted mean absolute deviation of the loads plus the
/// migration cost.
fn balance_objective(inventory: &Inventory, plan: &Plan, migration_cost: &MoveCost) -> f64 {
    let after = pool(&apply_plan(inventory, plan));
    let loads: Vec<[f64; 3]> = after
        .hosts()
        .map(|(_, entry)| entry.load().dimensions())
        .collect();
    let count: f64 = loads.iter().map(|_| 1.0).sum();
    let deviation: f64 = (0..3)
        .map(|dimension| {
            let mean = loads.iter().map(|load| load[dimension]).sum::<f64>() / count;
            let total_offset: f64 = loads.iter().map(|load| (load[dimension] - mean).abs()).sum();
            Imbalance::WEIGHTS[dimension] * total_offset / count
        })
        .sum();
    deviation + total_cost(plan, migration_cost) / count
}

#[test]
fn balance_objective_is_close_to_optimal() {
    let mut gap = OptimalityGap::new("balance");
    let options = BalanceOptions {
        end: 0.0,
        ..BalanceOptions::default()
    };
    let (mut imbalance, mut migration_counts) = ((0.0, 0.0), (0, 0));
    for seed in 0..SEEDS {
        let inventory = small_pool(seed, 0.6);
        let before = pool(&inventory);
        let heuristic = balance(&before, &options).unwrap();
        let best = BalanceOptions {
            how: optimal(),
            ..options
        };
        let best = balance(&before, &best).unwrap();
        if !execute_and_check_optimal(&inventory, &best, options.cpu) {
            continue;
        }
        imbalance.0 += heuristic.after.imbalance;
        imbalance.1 += best.after.imbalance;
        migration_counts.0 += migration_count(&heuristic);
        migration_counts.1 += migration_count(&best);
        gap.add(
            balance_objective(&inventory, &heuristic, &options.cost),
            balance_objective(&inventory, &best, &options.cost),
        );
    }
    println!(
        "plan_imbalance {:.4} after {} migrations with local search, {:.4} after {} with the solver (absolute deviation)",
        imbalance.0, migration_counts.0, imbalance.1, migration_counts.1
    );
    assert!(gap.best > 0.0, "at least one plan is proven optimal");
    assert!(gap.relative_gap() < 0.2);
}

#[test]
fn consolidation_power_is_close_to_optimal() {
    let (mut heuristic_awake, mut optimal_awake) = (0, 0);
    let mut gap = OptimalityGap::new("consolidate_w");
    for seed in 0..SEEDS {
        let inventory = small_pool(seed, 0.4);
        let before = pool(&inventory);
        let options = ConsolidateOptions {
            keep_recovery: false,
            ..ConsolidateOptions::default()
        };
        let heuristic = consolidate(&before, &options).unwrap();
        let best = ConsolidateOptions {
            how: optimal(),
            ..options
        };
        let best = consolidate(&before, &best).unwrap();
        if !execute_and_check_optimal(&inventory, &best, options.cpu) {
            continue;
        }
        heuristic_awake += heuristic.after.machines_awake;
        optimal_awake += best.after.machines_awake;
        let minutes = |plan: &Plan| {
            let seconds: f64 = plan
                .steps
                .iter()
                .flat_map(|step| &step.moves)
                .map(|migration| migration.duration_s)
                .sum();
            seconds / 60.0
        };
        gap.add(
            heuristic.after.power_w + minutes(&heuristic) * options.watts_per_minute,
            best.after.power_w + minutes(&best) * options.watts_per_minute,
        );
    }
    println!("plan_machines_awake {heuristic_awake} with local search, {optimal_awake} with the solver");
    assert!(heuristic_awake <= optimal_awake + 6);
    assert!(gap.relative_gap() < 0.15);
}

#[test]
fn recovery_strands_few_more_than_optimal() {
    let mut stranded = (0, 0);
    for seed in 0..SEEDS {
        let mut inventory = small_pool(seed, 0.9);
        for (number, instance) in inventory.instances.iter_mut().enumerate() {
            instance.needs.priority = i32::try_from(number % 3).unwrap();
        }
        inventory.machines[1].state = HostState::Unreachable;
        let before = pool(&inventory);
        let options = RecoverOptions::default();
        let heuristic = recover(&before, host_id(1), &options).unwrap();
        let best = RecoverOptions {
            how: optimal(),
            ..options
        };
        let best = recover(&before, host_id(1), &best).unwrap();
        if !execute_and_check_optimal(&inventory, &best, options.cpu) {
            continue;
        }
        stranded.0 += heuristic.stranded.len();
        stranded.1 += best.stranded.len();
    }
    println!(
        "plan_stranded {} with local search, {} with the solver",
        stranded.0, stranded.1
    );
    assert!(stranded.0 <= stranded.1 + 2);
}

#[test]
fn second_optimal_plan_is_empty() {
    let inventory = small_pool(3, 0.6);
    let options = BalanceOptions {
        how: optimal(),
        end: 0.0,
        ..BalanceOptions::default()
    };
    let plan = balance(&pool(&inventory), &options).unwrap();
    assert!(migration_count(&plan) > 0);
    let second_plan = balance(&pool(&apply_plan(&inventory, &plan)), &options).unwrap();
    assert_eq!(migration_count(&second_plan), 0);
}

#[test]
fn solver_wakes_fewest_hosts() {
    let mut inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 16), host(2, 8, 16), host(3, 8, 32)],
        vec![instance(0, 0, 1, 12, 0.1), instance(1, 0, 1, 12, 0.1)],
    );
    for number in 1..4 {
        inventory.machines[number].state = HostState::Asleep;
    }
    let options = DrainOptions {
        how: optimal(),
        ..DrainOptions::default()
    };
    let plan = drain(&pool(&inventory), host_id(0), &options).unwrap();
    assert_eq!(plan.power, [PowerChange::Wake { machine: host_id(3) }]);
}

#[test]
fn solver_rejects_large_pool_and_reports_limit() {
    let hosts = (0..100).map(|number| host(number, 16, 32)).collect();
    let instances = (0..100)
        .map(|number| instance(number, number % 7, 1, 1, 0.5))
        .collect();
    let options = BalanceOptions {
        how: optimal(),
        ..BalanceOptions::default()
    };
    let error = balance(&pool(&inventory(hosts, instances)), &options).unwrap_err();
    assert_eq!(
        error,
        PlanError::TooLarge {
            instances: 100,
            machines: 100,
            variables: 10_000,
            variables_max: 6_000
        }
    );
}
