//! Host selection is deterministic, and the indexed search matches a linear scan.

use std::num::NonZeroU32;

use planner::Pool;
use planner::inventory::{Activity, DiskRequirement, Inventory, PORTABLE_TAG, Requirements};
use planner::placement::{
    PlacementRequest, Policy, PolicyName, TermName, Weights, WeightsError, best_first, choose, choose_host,
    evaluate_hosts, explain,
};
use planner::state::{Demand, HostIndex};
use proptest::prelude::*;

use super::accounting::{any_change, apply_change};
use super::fixtures::{
    any_inventory, any_needs, gib, host, host_id, host_index, instance, instance_index, pool_of,
};

fn any_policy() -> impl Strategy<Value = Policy> {
    let weights = prop::collection::vec(0.0..5.0_f64, 12).prop_map(|values| {
        let names = [
            TermName::CpuLeft,
            TermName::MemoryLeft,
            TermName::DiskLeft,
            TermName::Evenness,
            TermName::Packed,
            TermName::Headroom,
            TermName::Awake,
            TermName::Empties,
            TermName::Hint,
            TermName::Affinity,
            TermName::Stay,
            TermName::Stationary,
        ];
        Weights::new(names.into_iter().zip(values)).unwrap_or(Policy::default().weights)
    });
    prop_oneof![
        prop::sample::select(PolicyName::ALL.to_vec()).prop_map(Policy::from),
        (weights, any::<bool>()).prop_map(|(weights, may_wake)| Policy {
            weights,
            may_wake,
            ..Policy::default()
        }),
    ]
}

fn assert_index_matches_scan(pool: &Pool, policy: &Policy) -> Result<(), TestCaseError> {
    for number in 0..pool.instances().len().min(20) {
        let request = PlacementRequest::of(pool, instance_index(number));
        let preview = evaluate_hosts(&request, policy);
        let chosen = choose(&request, policy);
        let found = chosen.as_ref().ok().map(|chosen| pool.host(chosen.machine).id);
        prop_assert_eq!(found, preview.best);
        if let Ok(chosen) = chosen {
            let runner_up = best_first(&preview.verdicts).get(1).map(|result| result.score);
            let compared = chosen.explanation.compared_with.map(|other| other.score);
            prop_assert_eq!(compared, runner_up);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn indexed_search_matches_linear_scan(
        inventory in any_inventory(120, 60),
        changes in prop::collection::vec(any_change(), 0..100),
        policy in any_policy(),
    ) {
        let mut pool = pool_of(&inventory);
        pool.refresh_index();
        for change in changes {
            apply_change(&mut pool, change);
        }
        pool.refresh_index();
        assert_index_matches_scan(&pool, &policy)?;
    }

    /// With CPU overcommit, the mean load can exceed 1.
    #[test]
    fn indexed_search_matches_linear_scan_when_overloaded(
        inventory in any_inventory(120, 60),
        demands in prop::collection::vec(0.0..400.0_f64, 60),
        policy in any_policy(),
    ) {
        let mut pool = pool_of(&inventory);
        for (number, mean) in demands.into_iter().enumerate().take(inventory.instances.len()) {
            pool.set_demand(instance_index(number), Demand { mean, variance: 0.0, measured: true });
        }
        pool.refresh_index();
        assert_index_matches_scan(&pool, &policy)?;
    }

    #[test]
    fn scores_are_normalized_and_term_differences_add_up(
        inventory in any_inventory(6, 10),
        policy in any_policy(),
    ) {
        let pool = pool_of(&inventory);
        let request = PlacementRequest::of(&pool, instance_index(0));
        for host in 0..inventory.machines.len() {
            let explanation = explain(&request, &policy, host_index(host), Some(HostIndex(0)));
            prop_assert!((0.0..=1.0 + 1e-9).contains(&explanation.score), "{}", explanation);
            if let Some(other) = &explanation.compared_with {
                let differences: f64 = explanation.terms.iter().filter_map(|term| term.difference).sum();
                prop_assert!((differences - (explanation.score - other.score)).abs() < 1e-9);
            }
            for term in &explanation.terms {
                prop_assert!((0.0..=1.0).contains(&term.value), "{:?}", term);
            }
        }
    }

    #[test]
    fn adding_a_host_never_makes_placement_fail(
        inventory in any_inventory(5, 8),
        policy in any_policy(),
    ) {
        let mut larger = inventory.clone();
        larger.machines.push(host(inventory.machines.len()));
        let (before, after) = (pool_of(&inventory), pool_of(&larger));
        let mut grown = before.clone();
        grown.refresh_index();
        grown.add_host(&host(inventory.machines.len()));
        grown.refresh_index();
        for number in 0..inventory.instances.len() {
            let choose_in = |pool: &Pool| choose_host(&PlacementRequest::of(pool, instance_index(number)), &policy);
            prop_assert!(choose_in(&before).is_none() || choose_in(&after).is_some());
            prop_assert_eq!(choose_in(&grown).is_some(), choose_in(&after).is_some());
        }
    }

    #[test]
    fn same_seed_gives_same_choice(
        inventory in any_inventory(20, 10),
        seed in any::<u32>(),
        sample_size in 1_u32..5,
    ) {
        let policy = Policy { seed, candidates_max: NonZeroU32::new(sample_size), ..Policy::default() };
        let choices = || {
            let mut pool = pool_of(&inventory);
            pool.refresh_index();
            (0..inventory.instances.len())
                .map(|number| choose_host(&PlacementRequest::of(&pool, instance_index(number)), &policy))
                .collect::<Vec<_>>()
        };
        prop_assert_eq!(choices(), choices());
    }

    #[test]
    fn sampling_finds_a_host_whenever_one_fits(
        inventory in any_inventory(20, 10),
        needs in any_needs(20, 10),
        seed in any::<u32>(),
    ) {
        let mut pool = pool_of(&inventory);
        let mut needs = needs;
        needs.pin = None;
        let spec = pool.resolve(&needs);
        let exhaustive = Policy::default();
        let sampled = Policy { seed, candidates_max: NonZeroU32::new(1), ..Policy::default() };
        let request = PlacementRequest::new(&pool, &spec).with_activity(Activity::Running);
        prop_assert_eq!(choose_host(&request, &exhaustive).is_some(), choose_host(&request, &sampled).is_some());
    }
}

fn three_identical_hosts() -> Inventory {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..3).map(host).collect();
    inventory
}

#[test]
fn sampling_is_uniform_across_hosts() {
    let mut inventory = three_identical_hosts();
    inventory.machines.extend((3..10).map(host));
    let mut pool = pool_of(&inventory);
    let spec = pool.resolve(&Requirements::new(1, gib(1)));
    let mut chosen = [0_u32; 10];
    for seed in 0..2_000 {
        let policy = Policy {
            seed,
            candidates_max: NonZeroU32::new(1),
            ..Policy::default()
        };
        let host = choose_host(&PlacementRequest::new(&pool, &spec), &policy).expect("all hosts are empty");
        chosen[host.0 as usize] += 1;
    }
    // Expect 200 each, with a binomial standard deviation of 13.
    assert!(
        chosen.iter().all(|count| (140..=260).contains(count)),
        "{chosen:?}"
    );
}

#[test]
fn spread_prefers_emptier_host_and_pack_fuller() {
    let mut inventory = three_identical_hosts();
    let mut existing = instance(0, Requirements::new(2, gib(4)));
    existing.machine = Some(host_id(1));
    inventory.instances.push(existing);
    let mut pool = pool_of(&inventory);
    let spec = pool.resolve(&Requirements::new(1, gib(1)));
    let chosen = |name: PolicyName| choose_host(&PlacementRequest::new(&pool, &spec), &name.into());
    assert_eq!(chosen(PolicyName::Spread), Some(HostIndex(0)));
    assert_eq!(chosen(PolicyName::Pack), Some(HostIndex(1)));
    assert_eq!(chosen(PolicyName::SavePower), Some(HostIndex(1)));
}

#[test]
fn suspended_host_is_woken_only_as_last_resort() {
    let mut inventory = three_identical_hosts();
    for host in &mut inventory.machines[..2] {
        host.state = planner::inventory::HostState::Asleep;
    }
    let mut pool = pool_of(&inventory);
    let small = pool.resolve(&Requirements::new(1, gib(1)));
    let save_power = Policy::from(PolicyName::SavePower);
    assert_eq!(
        choose_host(&PlacementRequest::new(&pool, &small), &save_power),
        Some(HostIndex(2))
    );
    let filled = pool.add_instance(uuid::Uuid::from_u128(1), "full", small.clone());
    pool.assign(filled, HostIndex(2));
    let large = pool.resolve(&Requirements::new(1, gib(16)));
    assert_eq!(
        choose_host(&PlacementRequest::new(&pool, &large), &save_power),
        Some(HostIndex(0))
    );
    assert_eq!(
        choose_host(&PlacementRequest::new(&pool, &large), &Policy::default()),
        None
    );
}

#[test]
fn hint_breaks_ties_but_is_not_binding() {
    let mut inventory = three_identical_hosts();
    let mut needs = Requirements::new(1, gib(1));
    needs.hint = Some(host_id(2));
    let mut pool = pool_of(&inventory);
    let spec = pool.resolve(&needs);
    let chosen = choose_host(&PlacementRequest::new(&pool, &spec), &Policy::default());
    assert_eq!(chosen, Some(HostIndex(2)));
    inventory.machines[2].state = planner::inventory::HostState::Draining;
    let pool = pool_of(&inventory);
    let chosen = choose_host(&PlacementRequest::new(&pool, &spec), &Policy::default());
    assert_eq!(chosen, Some(HostIndex(0)));
}

/// Half the hosts have spare capacity, a quarter are overloaded and a quarter are heavily overloaded, so the
/// mean load exceeds 1. Hosts far enough below the mean tie at the clamped maximum and must still beat the
/// overloaded ones.
#[test]
fn overloaded_host_never_outranks_lightly_loaded_host() {
    const THREADS: f64 = 16.0;
    let mut inventory = Inventory::empty();
    let mut loads = Vec::new();
    for number in 0..64 {
        let mut target = host(number);
        (target.threads, target.memory_mib) = (16, gib(64));
        target.storages[0].capacity_mib = gib(1_000);
        inventory.machines.push(target);
        let (cpu, memory, disk) = match number {
            0..32 if number % 2 == 0 => (0.0, 40, 100),
            0..32 => (0.6, 2, 600),
            32..48 => (3.2, 20, 300),
            _ => (17.3, 20, 300),
        };
        let mut existing = instance(number, Requirements::new(1, gib(memory)));
        existing.needs.disks = vec![disk_of_size(disk)];
        existing.machine = Some(host_id(number));
        inventory.instances.push(existing);
        loads.push(cpu * THREADS);
    }
    let mut pool = pool_of(&inventory);
    for (number, mean) in loads.into_iter().enumerate() {
        let demand = Demand {
            mean,
            variance: 0.0,
            measured: true,
        };
        pool.set_demand(instance_index(number), demand);
    }
    pool.refresh_index();
    let mut needs = Requirements::new(2, gib(4));
    needs.disks = vec![disk_of_size(62)];
    let spec = pool.resolve(&needs);
    let policy = Policy {
        weights: Weights::new([(TermName::Evenness, 1.0)]).expect("the weight is valid"),
        ..Policy::default()
    };
    let chosen = choose_host(&PlacementRequest::new(&pool, &spec), &policy);
    assert_eq!(chosen, Some(HostIndex(0)));
}

fn disk_of_size(size_gib: u32) -> DiskRequirement {
    DiskRequirement {
        size_mib: gib(size_gib),
        storage: None,
        may_leave: false,
    }
}

#[test]
fn index_includes_newly_added_host() {
    let mut pool = pool_of(&three_identical_hosts());
    pool.refresh_index();
    let mut larger = host(3);
    larger.memory_mib = gib(64);
    let added = pool.add_host(&larger);
    pool.refresh_index();
    let spec = pool.resolve(&Requirements::new(1, gib(32)));
    let chosen = choose_host(&PlacementRequest::new(&pool, &spec), &Policy::default());
    assert_eq!(chosen, Some(added));
}

/// A host whose only instance is the one being placed would be empty if that instance were migrated.
#[test]
fn instance_does_not_count_towards_own_hosts_occupancy() {
    let mut inventory = three_identical_hosts();
    for number in [0, 1] {
        let mut existing = instance(number, Requirements::new(2, gib(4)));
        existing.machine = Some(host_id(number));
        inventory.instances.push(existing);
    }
    let pool = pool_of(&inventory);
    let request = PlacementRequest::of(&pool, instance_index(0));
    let save_power = Policy::from(PolicyName::SavePower);
    let occupancy = |host: usize| {
        let explanation = explain(&request, &save_power, host_index(host), None);
        let term = explanation
            .terms
            .iter()
            .find(|term| term.name == TermName::Empties);
        term.expect("the term applies").value
    };
    let stays_occupied = [0, 1, 2].map(|host| occupancy(host) > 0.5);
    assert_eq!(stays_occupied, [false, true, false]);
    assert_eq!(choose_host(&request, &save_power), Some(HostIndex(1)));
}

#[test]
fn portable_host_is_chosen_only_as_last_resort() {
    let mut inventory = three_identical_hosts();
    inventory.machines[0].tags = vec![PORTABLE_TAG.to_owned()];
    for number in [1, 2] {
        let mut existing = instance(number, Requirements::new(2, gib(4)));
        existing.machine = Some(host_id(number));
        inventory.instances.push(existing);
    }
    for policy in PolicyName::ALL.map(Policy::from) {
        let mut pool = pool_of(&inventory);
        let total_memory = inventory.machines[0].memory_mib;
        let [small, large] = [gib(1), total_memory].map(|memory| pool.resolve(&Requirements::new(1, memory)));
        let on_laptop = [small, large]
            .map(|spec| choose_host(&PlacementRequest::new(&pool, &spec), &policy) == Some(HostIndex(0)));
        assert_eq!(on_laptop, [false, true], "{policy:?}");
    }
}

#[test]
fn sampling_is_uniform_when_few_hosts_fit() {
    let mut inventory = three_identical_hosts();
    inventory.machines.extend((3..40).map(host));
    for small in inventory
        .machines
        .iter_mut()
        .filter(|host| !host.name.ends_with('7'))
    {
        small.memory_mib = gib(1);
    }
    let mut pool = pool_of(&inventory);
    let spec = pool.resolve(&Requirements::new(1, gib(8)));
    let mut chosen = [0_u32; 40];
    for seed in 0..1_600 {
        let policy = Policy {
            seed,
            candidates_max: NonZeroU32::new(1),
            ..Policy::default()
        };
        let host =
            choose_host(&PlacementRequest::new(&pool, &spec), &policy).expect("four hosts fit the instance");
        chosen[host.0 as usize] += 1;
    }
    // Expect 400 each, with a binomial standard deviation of 17.
    let fitting = [7, 17, 27, 37].map(|number: usize| chosen[number]);
    assert!(
        fitting.iter().all(|count| (320..=480).contains(count)),
        "{fitting:?}"
    );
    assert_eq!(fitting.iter().sum::<u32>(), 1_600);
}

#[test]
fn invalid_weights_are_rejected() {
    let negative = Weights::new([(TermName::Packed, -1.0)]);
    assert!(matches!(negative, Err(WeightsError::OutOfRange { .. })));
    let nan = Weights::new([(TermName::Packed, f64::NAN)]);
    assert!(matches!(nan, Err(WeightsError::OutOfRange { .. })));
    assert_eq!(Weights::new([]), Err(WeightsError::AllZero));
    assert!(serde_json::from_str::<Policy>(r#"{"weights": {"packed": -1}}"#).is_err());
    assert!(serde_json::from_str::<Policy>(r#"{"weights": {"luck": 1}}"#).is_err());
    let policy: Policy = serde_json::from_str(r#"{"weights": {"packed": 1}}"#).expect("a valid policy");
    let round_tripped: Policy =
        serde_json::from_str(&serde_json::to_string(&policy).expect("the policy serializes"))
            .expect("the policy deserializes");
    assert_eq!(round_tripped, policy);
}
