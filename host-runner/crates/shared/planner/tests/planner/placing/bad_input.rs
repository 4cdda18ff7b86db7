//! Invalid requests and measurements must produce a result, never a panic.

use planner::inventory::{AffinityKind, AffinityTarget, Inventory, Requirements, UsageSeries};
use planner::placement::{PlacementRequest, Policy, choose, choose_host, evaluate_hosts, explain};
use planner::state::{Demand, HostIndex};
use planner::{Mib, Refusal};
use uuid::Uuid;

use super::fixtures::{gib, hard_rule, host, host_id, instance, instance_index, pool_of};

#[test]
fn empty_pool_has_no_valid_or_closest_host() {
    let mut pool = pool_of(&Inventory::empty());
    let spec = pool.resolve(&Requirements::new(1, gib(1)));
    pool.refresh_index();
    let request = PlacementRequest::new(&pool, &spec);
    let err = choose(&request, &Policy::default()).expect_err("the pool has no hosts");
    assert_eq!((err.machines, err.nearest), (0, None));
    assert!(evaluate_hosts(&request, &Policy::default()).verdicts.is_empty());
}

#[test]
fn pin_to_unknown_host_is_refused_with_its_id() {
    let mut inventory = Inventory::empty();
    inventory.machines = vec![host(0)];
    let mut pool = pool_of(&inventory);
    let mut needs = Requirements::new(1, gib(1));
    needs.pin = Some(Uuid::from_u128(99));
    let spec = pool.resolve(&needs);
    let err = choose(&PlacementRequest::new(&pool, &spec), &Policy::default())
        .expect_err("the pinned host is not in the pool");
    let host = Uuid::from_u128(99).to_string();
    assert_eq!(err.refusals, [Refusal::PinnedElsewhere { machine: host }]);
}

#[test]
fn conflicting_rules_are_all_reported() {
    let mut inventory = Inventory::empty();
    inventory.machines = vec![host(0)];
    inventory.machines[0].site = Some("north".into());
    let mut pool = pool_of(&inventory);
    let mut needs = Requirements::new(1, gib(1));
    let north = || AffinityTarget::Site { name: "north".into() };
    needs.affinities = vec![
        hard_rule(AffinityKind::Together, north()),
        hard_rule(AffinityKind::Apart, north()),
        hard_rule(AffinityKind::Together, AffinityTarget::Tag { name: "ssd".into() }),
    ];
    let spec = pool.resolve(&needs);
    let explanation = explain(
        &PlacementRequest::new(&pool, &spec),
        &Policy::default(),
        HostIndex(0),
        None,
    );
    let refusals: Vec<_> = explanation.refusals().into_iter().cloned().collect();
    assert_eq!(
        refusals,
        [
            Refusal::SiteForbidden { site: "north".into() },
            Refusal::TagMissing { tag: "ssd".into() }
        ]
    );
}

#[test]
fn rules_targeting_self_or_unknown_instance_are_ignored() {
    let mut inventory = Inventory::empty();
    inventory.machines = vec![host(0)];
    let mut needs = Requirements::new(1, gib(1));
    for id in [super::fixtures::instance_id(0), Uuid::from_u128(7)] {
        for kind in [AffinityKind::Together, AffinityKind::Apart] {
            needs
                .affinities
                .push(hard_rule(kind, AffinityTarget::Instance { id }));
        }
    }
    inventory.instances = vec![instance(0, needs)];
    let pool = pool_of(&inventory);
    let chosen = choose_host(
        &PlacementRequest::of(&pool, instance_index(0)),
        &Policy::default(),
    );
    assert_eq!(chosen, Some(HostIndex(0)));
}

#[test]
fn huge_requests_are_refused_without_overflow() {
    let mut inventory = Inventory::empty();
    inventory.machines = vec![host(0)];
    let mut pool = pool_of(&inventory);
    let mut needs = Requirements::new(u32::MAX, Mib(u32::MAX));
    needs.disks = vec![
        planner::inventory::DiskRequirement {
            size_mib: Mib(u32::MAX),
            storage: None,
            may_leave: false
        };
        100
    ];
    let spec = pool.resolve(&needs);
    let explanation = explain(
        &PlacementRequest::new(&pool, &spec),
        &Policy::default(),
        HostIndex(0),
        None,
    );
    assert_eq!(explanation.refusals().len(), 3);
    assert!((0.0..=1.0).contains(&explanation.score), "{explanation}");
}

#[test]
fn invalid_or_stale_usage_is_ignored() {
    let usage = |values: Vec<f64>, last_at_s: i64| UsageSeries {
        last_at_s,
        step_s: 300,
        values,
    };
    let mut inventory = Inventory::empty();
    inventory.taken_at_s = 1_000_000;
    inventory.machines = (0..4).map(host).collect();
    for (number, usage) in [
        usage(vec![f64::NAN, f64::INFINITY, -1.0], 1_000_000),
        // Extreme clock skew in both directions.
        usage(vec![3.0; 12], i64::MIN),
        usage(vec![2.0; 12], i64::MAX),
        usage(vec![2.0, f64::NAN, 2.0], 999_900),
    ]
    .into_iter()
    .enumerate()
    {
        let mut placed = instance(number, Requirements::new(4, gib(1)));
        placed.machine = Some(host_id(number));
        placed.usage = Some(usage);
        inventory.instances.push(placed);
    }
    let pool = pool_of(&inventory);
    let means: Vec<f64> = pool.instances().map(|(_, placed)| placed.demand.mean).collect();
    assert_eq!(
        means, [2.0; 4],
        "the assumed demand (half of four vCPUs) and the measured demand are both two threads"
    );
    let measured: Vec<bool> = pool
        .instances()
        .map(|(_, placed)| placed.demand.measured)
        .collect();
    assert_eq!(measured, [false, false, true, true]);
    assert!(pool.imbalance().value().is_finite());
}

#[test]
fn fault_count_is_capped_at_reporting_limit() {
    let summary = |faults: u128| {
        let mut inventory = Inventory::empty();
        inventory.machines = (0..faults)
            .map(|number| planner::inventory::Host::new(Uuid::from_u128(number), "m", 0, gib(1)))
            .collect();
        let message = inventory
            .check()
            .expect_err("a host with zero threads is invalid")
            .to_string();
        message.split(':').next().unwrap_or_default().to_owned()
    };
    assert_eq!(summary(1), "the inventory has 1 error");
    assert_eq!(summary(19), "the inventory has 19 errors");
    assert_eq!(summary(20), "the inventory has 20 or more errors");
    assert_eq!(summary(50), "the inventory has 20 or more errors");
}

#[test]
fn invalid_demand_does_not_corrupt_totals() {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..2).map(host).collect();
    let mut placed = instance(0, Requirements::new(1, gib(1)));
    placed.machine = Some(host_id(0));
    inventory.instances = vec![placed, instance(1, Requirements::new(1, gib(1)))];
    let mut pool = pool_of(&inventory);
    for mean in [f64::NAN, f64::INFINITY, -5.0] {
        let demand = Demand {
            mean,
            variance: f64::NAN,
            measured: true,
        };
        pool.set_demand(instance_index(0), demand);
        pool.set_demand(instance_index(1), demand);
        assert!(pool.imbalance().value().is_finite(), "{mean}");
        pool.refresh_index();
        let request = PlacementRequest::of(&pool, instance_index(1)).with_demand(demand);
        let choice = choose(&request, &Policy::default()).expect("the instance fits");
        assert!(
            (0.0..=1.0).contains(&choice.explanation.score),
            "{mean}: {}",
            choice.explanation
        );
    }
}
