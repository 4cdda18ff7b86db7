//! Tests that consolidation relieves overloaded hosts, suspends spare ones, and migrates nothing else.

use planner::consolidation::{
    Constraints, Demand, DemandParameters, HostResources, Instance, Move, Obstacle, Outcome, Parameters,
    Reason, consolidate, estimate_demand,
};
use proptest::prelude::*;

const PARAMETERS: Parameters = Parameters {
    hot: 0.9,
    relief_z: 1.0,
    pack_z: 1.5,
};

/// Allows every instance on every host.
struct Unconstrained;
impl Constraints for Unconstrained {
    fn allows(&self, _: usize, _: usize) -> bool {
        true
    }
}

fn host() -> HostResources {
    HostResources {
        cpu: 100.0,
        memory: 64.0,
        full_watts: 200.0,
        awake: true,
        open: true,
    }
}

fn instance(host: usize, mean: f64) -> Instance {
    let demand = Demand {
        mean,
        deviation: mean / 10.0,
    };
    Instance {
        machine: host,
        demand,
        memory: 8.0,
        movable: true,
    }
}

fn plan(hosts: &[HostResources], instances: &[Instance]) -> Outcome {
    consolidate(hosts, instances, &PARAMETERS, &mut Unconstrained)
}

#[test]
fn overload_is_relieved_by_one_sufficient_migration() {
    let busy = [
        instance(0, 40.0),
        instance(0, 40.0),
        instance(0, 15.0),
        instance(1, 80.0),
    ];
    let outcome = plan(
        &[host(), host(), host()],
        &[busy.as_slice(), &[instance(2, 60.0)]].concat(),
    );
    // Host 0 is at 95 of 100. Without the instance at 15, the remaining 80 plus one deviation fit. Host 2 has
    // more headroom than host 1.
    assert_eq!(
        outcome.moves,
        [Move {
            instance: 2,
            from: 0,
            to: 2,
            reason: Reason::Relieve
        }]
    );
    assert!(outcome.wake.is_empty() && outcome.sleep.is_empty());
}

#[test]
fn host_is_suspended_if_its_instances_fit_on_others() {
    let outcome = plan(
        &[host(), host()],
        &[instance(0, 50.0), instance(0, 10.0), instance(1, 20.0)],
    );
    assert_eq!(
        outcome.moves,
        [Move {
            instance: 2,
            from: 1,
            to: 0,
            reason: Reason::Empty
        }]
    );
    assert_eq!(outcome.sleep, [1]);
}

#[test]
fn least_efficient_host_is_suspended_first() {
    let inefficient = HostResources {
        full_watts: 300.0,
        ..host()
    };
    let outcome = plan(
        &[host(), inefficient],
        &[instance(0, 20.0), instance(1, 10.0), instance(1, 10.0)],
    );
    assert_eq!(outcome.sleep, [1]);
}

#[test]
fn packing_keeps_headroom() {
    // 45 + 45 = 90, plus 1.5 deviations of the sum (6.4 each) is 99.5, which fits in 100.
    let outcome = plan(&[host(), host()], &[instance(0, 45.0), instance(1, 45.0)]);
    assert_eq!(outcome.moves.len(), 1);
    // 46 + 46 = 92, plus 9.8 of headroom, does not fit.
    let outcome = plan(&[host(), host()], &[instance(0, 46.0), instance(1, 46.0)]);
    assert!(outcome.moves.is_empty());
    assert_eq!(
        outcome.left[0],
        Obstacle::NoRoomFor {
            machine: 0,
            instance: 0
        }
    );
}

#[test]
fn only_overload_wakes_the_most_efficient_host() {
    let suspended = HostResources {
        awake: false,
        ..host()
    };
    let efficient = HostResources {
        full_watts: 150.0,
        ..suspended
    };
    let hosts = [host(), suspended, efficient];
    let outcome = plan(&hosts, &[instance(0, 60.0), instance(0, 38.0)]);
    assert_eq!(
        outcome.moves,
        [Move {
            instance: 1,
            from: 0,
            to: 2,
            reason: Reason::Relieve
        }]
    );
    assert_eq!(outcome.wake, [2]);
    let outcome = plan(&hosts, &[instance(0, 50.0), instance(0, 38.0)]);
    assert!(outcome.wake.is_empty());
}

#[test]
fn immovable_instances_are_reported_as_obstacles() {
    let pinned = Instance {
        movable: false,
        ..instance(1, 20.0)
    };
    let outcome = plan(&[host(), host()], &[instance(0, 85.0), pinned]);
    assert!(
        outcome.left.contains(&Obstacle::HeldBy {
            machine: 1,
            instance: 1
        }),
        "{outcome:?}"
    );
    let pinned = [Instance {
        movable: false,
        ..instance(0, 95.0)
    }];
    assert_eq!(
        plan(&[host(), host()], &pinned).left[0],
        Obstacle::TooBusy { machine: 0 }
    );
}

/// Anti-affinity between instances 0 and 1. Tracks every reported migration.
#[derive(Default)]
struct AntiAffinity {
    host_of: Vec<usize>,
}
impl Constraints for AntiAffinity {
    fn allows(&self, instance: usize, host: usize) -> bool {
        instance > 1 || self.host_of[1 - instance] != host
    }
    fn moved(&mut self, instance: usize, from: usize, to: usize) {
        assert_eq!(self.host_of[instance], from);
        self.host_of[instance] = to;
    }
}

#[test]
fn constraints_see_every_migration_and_can_veto_it() {
    let hosts = [host(), host(), host()];
    let instances = [instance(0, 10.0), instance(1, 10.0), instance(2, 10.0)];
    let mut anti_affinity = AntiAffinity {
        host_of: vec![0, 1, 2],
    };
    let outcome = consolidate(&hosts, &instances, &PARAMETERS, &mut anti_affinity);
    assert_eq!(outcome.sleep.len(), 1, "two hosts must stay awake: {outcome:?}");
    assert_ne!(anti_affinity.host_of[0], anti_affinity.host_of[1]);
    for migration in &outcome.moves {
        assert_eq!(anti_affinity.host_of[migration.instance], migration.to);
    }
}

#[test]
fn demand_estimate_blends_history_with_prior() {
    let parameters = DemandParameters {
        fast_half_life: 2.0,
        slow_half_life: 20.0,
        fast_share: 0.5,
        prior_deviation: 0.1,
        prior_samples: 2.0,
    };
    assert_eq!(
        estimate_demand(&[], 1000.0, &parameters),
        Demand {
            mean: 1000.0,
            deviation: 0.0
        }
    );
    let one_sample = estimate_demand(&[200.0], 1000.0, &parameters);
    assert!((one_sample.mean - 200.0).abs() < 1e-9);
    // One sample says nothing about the variance, so two thirds of the prior variance remain.
    assert!((one_sample.deviation - 100.0 * (2.0_f64 / 3.0).sqrt()).abs() < 1e-9);

    let steady = estimate_demand(&[200.0; 100], 1000.0, &parameters);
    assert!((steady.mean - 200.0).abs() < 1e-9 && steady.deviation < 30.0);
    let mut risen = [200.0; 100];
    risen[98..].fill(600.0);
    let risen = estimate_demand(&risen, 1000.0, &parameters);
    assert!(
        risen.mean > 300.0 && risen.mean < 500.0,
        "only the fast half of the mean should follow immediately: {risen:?}"
    );
    assert!(risen.deviation > 80.0, "{risen:?}");
}

fn any_pool() -> impl Strategy<Value = (Vec<HostResources>, Vec<Instance>)> {
    let host = (
        50.0..200.0,
        16.0..64.0,
        100.0..300.0,
        any::<bool>(),
        prop::bool::weighted(0.9),
    )
        .prop_map(|(cpu, memory, full_watts, awake, open)| HostResources {
            cpu,
            memory,
            full_watts,
            awake,
            open,
        });
    prop::collection::vec(host, 1..12).prop_flat_map(|hosts| {
        let instance = (
            0..hosts.len(),
            0.0..40.0,
            0.0..10.0,
            1.0..8.0,
            prop::bool::weighted(0.8),
        )
            .prop_map(|(host, mean, deviation, memory, movable)| {
                let demand = Demand { mean, deviation };
                Instance {
                    machine: host,
                    demand,
                    memory,
                    movable,
                }
            });
        prop::collection::vec(instance, 0..40).prop_map(move |instances| {
            let mut hosts = hosts.clone();
            for instance in &instances {
                hosts[instance.machine].awake = true;
            }
            (hosts, instances)
        })
    })
}

fn apply_migrations(instances: &[Instance], outcome: &Outcome) -> Vec<Instance> {
    let mut instances = instances.to_vec();
    for migration in &outcome.moves {
        instances[migration.instance].machine = migration.to;
    }
    instances
}

fn instances_on(instances: &[Instance], host: usize) -> impl Iterator<Item = &Instance> {
    instances.iter().filter(move |instance| instance.machine == host)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn outcome_is_deterministic_and_feasible((hosts, instances) in any_pool()) {
        let outcome = plan(&hosts, &instances);
        prop_assert_eq!(&outcome, &plan(&hosts, &instances));
        let mut migrated: Vec<usize> = outcome.moves.iter().map(|migration| migration.instance).collect();
        migrated.sort_unstable();
        migrated.dedup();
        prop_assert_eq!(migrated.len(), outcome.moves.len(), "an instance was migrated more than once");
        for migration in &outcome.moves {
            prop_assert!(instances[migration.instance].movable);
            prop_assert_eq!(instances[migration.instance].machine, migration.from);
            prop_assert_ne!(migration.from, migration.to);
            prop_assert!(hosts[migration.to].open);
            prop_assert!(hosts[migration.to].awake || outcome.wake.contains(&migration.to));
        }
        let after = apply_migrations(&instances, &outcome);
        for host in &outcome.sleep {
            prop_assert_eq!(instances_on(&after, *host).count(), 0);
        }
    }

    #[test]
    fn destinations_never_exceed_cpu_or_memory((hosts, instances) in any_pool()) {
        let outcome = plan(&hosts, &instances);
        let after = apply_migrations(&instances, &outcome);
        for destination in outcome.moves.iter().map(|migration| migration.to) {
            let mean: f64 = instances_on(&after, destination).map(|instance| instance.demand.mean).sum();
            let variance: f64 = instances_on(&after, destination).map(|instance| instance.demand.deviation * instance.demand.deviation).sum();
            let memory: f64 = instances_on(&after, destination).map(|instance| instance.memory).sum();
            prop_assert!(mean + PARAMETERS.relief_z * variance.sqrt() <= hosts[destination].cpu + 1e-6);
            prop_assert!(memory <= hosts[destination].memory + 1e-6);
        }
    }

    /// Even without a cooldown, repeated passes must converge instead of flapping.
    #[test]
    fn repeated_consolidation_converges((mut hosts, mut instances) in any_pool()) {
        for _ in 0..=2 * hosts.len() {
            let outcome = plan(&hosts, &instances);
            if outcome.moves.is_empty() {
                return Ok(());
            }
            instances = apply_migrations(&instances, &outcome);
            for (index, host) in hosts.iter_mut().enumerate() {
                host.awake = instances_on(&instances, index).count() > 0;
            }
        }
        prop_assert!(false, "still migrating: {:?}", plan(&hosts, &instances).moves);
    }
}
