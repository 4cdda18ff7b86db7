//! All-or-nothing batch placement.

use planner::Pool;
use planner::inventory::{AffinityKind, AffinityTarget, Instance, Inventory, Requirements};
use planner::placement::{
    BatchFailure, PlacementRequest, Policy, RuleConflict, choose_host, passes_filters, place_batch,
};
use planner::state::{HostIndex, InstanceIndex};
use proptest::prelude::*;

use super::fixtures::{
    any_inventory, gib, hard_rule, host, host_id, instance, instance_id, instance_index, pool_of,
};

fn all_instances(pool: &Pool) -> Vec<InstanceIndex> {
    pool.instances().map(|(index, _)| index).collect()
}

fn pool_with(hosts: usize, needs: Vec<Requirements>) -> Pool {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..hosts).map(host).collect();
    inventory.instances = needs
        .into_iter()
        .enumerate()
        .map(|(number, needs)| instance(number, needs))
        .collect();
    pool_of(&inventory)
}

fn anti_affinity_member(name: &str) -> Requirements {
    let mut needs = Requirements::new(1, gib(1));
    needs.group = Some(name.into());
    let target = AffinityTarget::Group { name: name.into() };
    needs.affinities = vec![hard_rule(AffinityKind::Apart, target)];
    needs
}

fn needs_with_rule(memory_gib: u32, kind: AffinityKind, other: usize) -> Requirements {
    let mut needs = Requirements::new(1, gib(memory_gib));
    let target = AffinityTarget::Instance {
        id: instance_id(other),
    };
    needs.affinities = vec![hard_rule(kind, target)];
    needs
}

#[test]
fn anti_affinity_group_spreads_across_hosts() {
    let mut pool = pool_with(3, vec![anti_affinity_member("web"); 3]);
    let all = all_instances(&pool);
    let placed = place_batch(&mut pool, &all, &Policy::default()).expect("three hosts fit three members");
    let mut hosts: Vec<HostIndex> = placed.iter().map(|(_, host)| *host).collect();
    hosts.sort_unstable();
    assert_eq!(hosts, [HostIndex(0), HostIndex(1), HostIndex(2)]);
}

#[test]
fn oversized_anti_affinity_group_places_nothing() {
    let mut pool = pool_with(3, vec![anti_affinity_member("web"); 4]);
    let all = all_instances(&pool);
    let failure =
        *place_batch(&mut pool, &all, &Policy::default()).expect_err("three hosts cannot fit four members");
    assert_eq!(pool.placed(), 0);
    let BatchFailure::NoPlace {
        asked: requested,
        unplaced,
        ..
    } = failure
    else {
        panic!("{failure}")
    };
    assert_eq!((requested, unplaced.len()), (4, 1));
    assert_eq!(unplaced[0].why.machines, 3);
}

#[test]
fn batch_succeeds_where_sequential_placement_fails() {
    // With 16 GiB hosts, spreading the two 6 GiB instances leaves no host for the 14 GiB one.
    let needs = || {
        vec![
            Requirements::new(1, gib(6)),
            Requirements::new(1, gib(6)),
            Requirements::new(1, gib(14)),
        ]
    };
    let mut sequential = pool_with(2, needs());
    let mut placed = 0;
    for instance in all_instances(&sequential) {
        let host = choose_host(&PlacementRequest::of(&sequential, instance), &Policy::default());
        if let Some(host) = host {
            sequential.assign(instance, host);
            placed += 1;
        }
    }
    assert_eq!(placed, 2);
    let mut batch = pool_with(2, needs());
    let all = all_instances(&batch);
    assert_eq!(
        place_batch(&mut batch, &all, &Policy::default()).map(|placed| placed.len()),
        Ok(3)
    );
}

#[test]
fn tight_packing_is_found_by_backtracking() {
    // Only 10+6, 9+7 and 8+8 fit three 16 GiB hosts. Greedy spreading, largest first, misses that packing.
    let sizes = [10, 9, 8, 8, 7, 6];
    let mut pool = pool_with(3, sizes.map(|size| Requirements::new(1, gib(size))).to_vec());
    let all = all_instances(&pool);
    let placed = place_batch(&mut pool, &all, &Policy::default()).expect("a packing exists");
    assert_eq!(placed.len(), sizes.len());
}

#[test]
fn affine_instances_get_a_host_that_fits_all() {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..90).map(host).collect();
    for (number, host) in inventory.machines.iter_mut().enumerate() {
        host.memory_mib = gib(if number == 87 { 16 } else { 9 });
    }
    inventory.instances = vec![
        instance(0, needs_with_rule(8, AffinityKind::Together, 1)),
        instance(1, Requirements::new(1, gib(8))),
    ];
    let mut pool = pool_of(&inventory);
    let all = all_instances(&pool);
    let placed = place_batch(&mut pool, &all, &Policy::default()).expect("one host fits both instances");
    assert_eq!(
        placed,
        [
            (InstanceIndex(0), HostIndex(87)),
            (InstanceIndex(1), HostIndex(87))
        ]
    );
}

#[test]
fn affinity_with_anti_affinity_is_a_conflict() {
    let mut pool = pool_with(
        2,
        vec![
            needs_with_rule(1, AffinityKind::Together, 1),
            needs_with_rule(1, AffinityKind::Apart, 0),
        ],
    );
    let all = all_instances(&pool);
    let failure = *place_batch(&mut pool, &all, &Policy::default()).expect_err("the rules conflict");
    assert_eq!(
        failure,
        BatchFailure::Contradiction {
            contradiction: RuleConflict::TogetherAndApart {
                one: "i1".into(),
                other: "i0".into()
            }
        }
    );
}

#[test]
fn conflict_is_detected_through_long_affinity_chain() {
    // Each instance has affinity with the next; the last has anti-affinity with the first.
    let mut needs: Vec<Requirements> = (0..50)
        .map(|number| needs_with_rule(1, AffinityKind::Together, number + 1))
        .collect();
    needs.push(needs_with_rule(1, AffinityKind::Apart, 0));
    let mut pool = pool_with(3, needs);
    let all = all_instances(&pool);
    let failure = *place_batch(&mut pool, &all, &Policy::default()).expect_err("the rules conflict");
    assert!(matches!(failure, BatchFailure::Contradiction { .. }), "{failure}");
}

#[test]
fn affinity_with_different_pins_is_a_conflict() {
    let mut pinned = needs_with_rule(1, AffinityKind::Together, 1);
    pinned.pin = Some(host_id(0));
    let mut other = Requirements::new(1, gib(1));
    other.pin = Some(host_id(1));
    let mut pool = pool_with(2, vec![pinned, other]);
    let all = all_instances(&pool);
    let failure = *place_batch(&mut pool, &all, &Policy::default()).expect_err("the rules conflict");
    assert!(
        failure.to_string().contains("pinned to different hosts"),
        "{failure}"
    );
}

#[test]
fn affinity_to_excluded_host_fails_with_reasons() {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..2).map(host).collect();
    inventory.machines[0].tags = vec!["noisy".into()];
    let mut needs = needs_with_rule(1, AffinityKind::Together, 1);
    needs.affinities.push(hard_rule(
        AffinityKind::Apart,
        AffinityTarget::Tag { name: "noisy".into() },
    ));
    inventory.instances = vec![
        instance(0, needs),
        Instance {
            machine: Some(host_id(0)),
            ..instance(1, Requirements::new(1, gib(1)))
        },
    ];
    let mut pool = pool_of(&inventory);
    let failure = *place_batch(&mut pool, &[instance_index(0)], &Policy::default())
        .expect_err("the only possible host has an excluded tag");
    let BatchFailure::NoPlace { unplaced, proven, .. } = failure else {
        panic!("{failure}")
    };
    assert!(proven);
    assert_eq!(
        unplaced[0]
            .why
            .refused_by
            .iter()
            .map(|count| count.machines)
            .sum::<u32>(),
        2
    );
}

#[test]
fn oversized_affinity_unit_reports_the_excess_instance() {
    let needs = vec![
        needs_with_rule(12, AffinityKind::Together, 1),
        Requirements::new(1, gib(6)),
    ];
    let mut pool = pool_with(3, needs);
    let all = all_instances(&pool);
    let failure =
        *place_batch(&mut pool, &all, &Policy::default()).expect_err("18 GiB do not fit on a 16 GiB host");
    assert_eq!(pool.placed(), 0);
    let BatchFailure::NoPlace { unplaced, proven, .. } = failure else {
        panic!("{failure}")
    };
    assert!(proven);
    let [excess] = unplaced.as_slice() else {
        panic!("{unplaced:?}")
    };
    assert_eq!(excess.name, "i1", "the larger instance is placed first");
    assert_eq!(
        excess
            .why
            .refused_by
            .iter()
            .map(|count| count.machines)
            .sum::<u32>(),
        3,
        "every host has a refusal: {}",
        excess.why
    );
    assert!(
        excess
            .why
            .to_string()
            .contains("needs 6 GiB of memory, 4 GiB free"),
        "{}",
        excess.why
    );
}

/// A random sample of hosts is not an exhaustive search.
#[test]
fn sampling_does_not_hide_hosts_from_affinity_units() {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..40).map(host).collect();
    for (number, host) in inventory.machines.iter_mut().enumerate() {
        host.memory_mib = gib(if number == 31 { 16 } else { 9 });
    }
    inventory.instances = vec![
        instance(0, needs_with_rule(8, AffinityKind::Together, 1)),
        instance(1, Requirements::new(1, gib(8))),
    ];
    for seed in 0..20 {
        let policy = Policy {
            seed,
            candidates_max: std::num::NonZeroU32::new(1),
            ..Policy::default()
        };
        let mut pool = pool_of(&inventory);
        let all = all_instances(&pool);
        let placed = place_batch(&mut pool, &all, &policy).expect("one host fits both instances");
        assert!(
            placed.iter().all(|(_, host)| *host == HostIndex(31)),
            "{placed:?}"
        );
    }
}

#[test]
fn large_infeasible_batch_terminates() {
    // 1,000 mutually anti-affine instances on ten hosts: no solution, and a huge search space.
    let mut pool = pool_with(10, vec![anti_affinity_member("web"); 1_000]);
    let all = all_instances(&pool);
    let failure =
        *place_batch(&mut pool, &all, &Policy::default()).expect_err("ten hosts fit only ten members");
    assert!(matches!(failure, BatchFailure::NoPlace { unplaced, .. } if unplaced.len() == 990));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn batch_placement_is_atomic_and_deterministic(inventory in any_inventory(5, 8), seed in any::<u32>()) {
        let mut pool = pool_of(&inventory);
        let pending: Vec<_> = pool.instances().filter(|(_, member)| member.machine.is_none()).map(|(member, _)| member).collect();
        let policy = Policy { seed, ..Policy::default() };
        let before: Vec<_> = pool.instances().map(|(_, member)| member.machine).collect();
        let mut replay = pool.clone();
        let result = place_batch(&mut pool, &pending, &policy);
        prop_assert_eq!(&result, &place_batch(&mut replay, &pending, &policy));
        match result {
            Ok(placed) => {
                prop_assert_eq!(placed.len(), pending.len());
                for (instance, host) in placed {
                    prop_assert_eq!(pool.instance(instance).machine, Some(host));
                    // Every placement is valid with the rest of the batch in place.
                    prop_assert!(passes_filters(&PlacementRequest::of(&pool, instance).on(host)));
                }
            }
            Err(failure) => {
                let after: Vec<_> = pool.instances().map(|(_, member)| member.machine).collect();
                prop_assert_eq!(before, after, "{}", failure);
                prop_assert!(!failure.to_string().is_empty());
                if let BatchFailure::NoPlace { unplaced, .. } = *failure {
                    prop_assert!(!unplaced.is_empty());
                    for member in unplaced {
                        // Every host was rejected, and the closest one has reasons.
                        let refused: u32 = member.why.refused_by.iter().map(|count| count.machines).sum();
                        prop_assert_eq!(refused, member.why.machines, "{}: {}", member.name, member.why);
                        prop_assert!(!member.why.refusals.is_empty(), "{}: {}", member.name, member.why);
                    }
                }
            }
        }
    }

    #[test]
    fn batch_succeeds_whenever_sequential_placement_does(
        sizes in prop::collection::vec(1_u32..12, 1..8),
        hosts in 1_usize..4,
    ) {
        let needs: Vec<Requirements> = sizes.iter().map(|size| Requirements::new(1, gib(*size))).collect();
        let mut sequential = pool_with(hosts, needs.clone());
        let mut all_fit = true;
        for instance in all_instances(&sequential) {
            match choose_host(&PlacementRequest::of(&sequential, instance), &Policy::default()) {
                Some(host) => sequential.assign(instance, host),
                None => all_fit = false,
            }
        }
        let mut batch = pool_with(hosts, needs);
        let all = all_instances(&batch);
        if all_fit {
            prop_assert!(place_batch(&mut batch, &all, &Policy::default()).is_ok());
        }
    }
}
