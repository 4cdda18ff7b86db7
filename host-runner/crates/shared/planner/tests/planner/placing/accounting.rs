//! The pool's incrementally maintained totals must match a full recomputation after any sequence of changes.

use planner::Pool;
use planner::inventory::{Activity, HostState};
use planner::state::{Demand, HostPoint, Imbalance, InstanceIndex};
use proptest::prelude::*;
use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use super::fixtures::{any_inventory, host, host_index, instance_index, pool_of};

#[derive(Debug, Clone, Copy)]
pub enum PoolChange {
    Assign(usize, usize),
    Unassign(usize),
    SetState(usize, HostState),
    SetDemand(usize, f64),
    AddHost,
}

pub fn any_change() -> impl Strategy<Value = PoolChange> {
    let states = vec![
        HostState::Ready,
        HostState::Draining,
        HostState::Unreachable,
        HostState::Asleep,
    ];
    prop_oneof![
        4 => (any::<usize>(), any::<usize>()).prop_map(|(instance, host)| PoolChange::Assign(instance, host)),
        2 => any::<usize>().prop_map(PoolChange::Unassign),
        1 => (any::<usize>(), prop::sample::select(states)).prop_map(|(host, state)| PoolChange::SetState(host, state)),
        1 => (any::<usize>(), 0.0..4.0_f64).prop_map(|(instance, mean)| PoolChange::SetDemand(instance, mean)),
        1 => Just(PoolChange::AddHost),
    ]
}

pub fn apply_change(pool: &mut Pool, change: PoolChange) {
    let instances = pool.instances().len();
    let hosts = pool.hosts().len();
    match change {
        PoolChange::Assign(instance, host_number) => {
            pool.assign(
                instance_index(instance % instances),
                host_index(host_number % hosts),
            );
        }
        PoolChange::Unassign(instance) => pool.unassign(instance_index(instance % instances)),
        PoolChange::SetState(host_number, state) => {
            pool.set_host_state(host_index(host_number % hosts), state);
        }
        PoolChange::SetDemand(instance, mean) => pool.set_demand(
            instance_index(instance % instances),
            Demand {
                mean,
                variance: 0.1,
                measured: true,
            },
        ),
        PoolChange::AddHost => {
            pool.add_host(&host(hosts));
        }
    }
}

proptest! {
    #[test]
    fn incremental_totals_match_recomputed_totals(
        inventory in any_inventory(5, 10),
        changes in prop::collection::vec(any_change(), 0..60),
    ) {
        let mut pool = pool_of(&inventory);
        for change in changes {
            apply_change(&mut pool, change);
        }
        let mut imbalance = Imbalance::default();
        let mut placed = 0;
        for (index, host) in pool.hosts() {
            let assigned: Vec<InstanceIndex> = pool.instances()
                .filter(|(_, instance)| instance.machine == Some(index))
                .map(|(instance, _)| instance)
                .collect();
            placed += assigned.len();
            let mut listed = host.instances.clone();
            listed.sort_unstable();
            prop_assert_eq!(&listed, &assigned);
            let running: Vec<_> = assigned.iter()
                .map(|instance| pool.instance(*instance))
                .filter(|instance| instance.activity == Activity::Running)
                .collect();
            let vcpus: u64 = running.iter().map(|instance| u64::from(instance.asked.vcpus)).sum();
            let memory: u64 = running.iter().map(|instance| instance.asked.memory_mib + host.overhead_mib).sum();
            let demand: f64 = running.iter().map(|instance| instance.demand.mean).sum();
            let disk: u64 = assigned.iter().flat_map(|instance| pool.instance(*instance).disk_allocations()).map(|(_, size)| size).sum();
            prop_assert_eq!(host.vcpus_promised, vcpus);
            prop_assert_eq!(host.memory_promised_mib, memory);
            prop_assert_eq!(host.storages.iter().map(|storage| storage.promised_mib).sum::<u64>(), disk);
            prop_assert!((host.demand.mean - demand).abs() < 1e-9);
            if host.state == HostState::Ready {
                imbalance.add(host.load());
            }
        }
        prop_assert_eq!(pool.placed() as usize, placed);
        prop_assert!((pool.imbalance().value() - imbalance.value()).abs() < 1e-6);
    }

    /// The inventory does not record the storage pool of an unconstrained disk, and instance order must not
    /// determine it.
    #[test]
    fn allocations_are_independent_of_instance_order(inventory in any_inventory(4, 12), seed in any::<u64>()) {
        let mut shuffled = inventory.clone();
        shuffled.instances.shuffle(&mut ChaCha8Rng::seed_from_u64(seed));
        let (original, shuffled) = (pool_of(&inventory), pool_of(&shuffled));
        for ((_, original), (_, shuffled)) in original.hosts().zip(shuffled.hosts()) {
            prop_assert_eq!(&original.storages, &shuffled.storages);
            prop_assert_eq!(original.memory_promised_mib, shuffled.memory_promised_mib);
        }
    }

    #[test]
    fn index_reflects_current_state_of_every_host(
        inventory in any_inventory(60, 20),
        changes in prop::collection::vec(any_change(), 0..200),
    ) {
        let mut pool = pool_of(&inventory);
        for (number, change) in changes.into_iter().enumerate() {
            if number % 7 == 0 {
                pool.refresh_index();
            }
            apply_change(&mut pool, change);
        }
        pool.refresh_index();
        let index = pool.index().expect("the index was just refreshed");
        let mut stack: Vec<_> = index.root().into_iter().collect();
        let mut visited = Vec::new();
        while let Some(node) = stack.pop() {
            match node.halves {
                Some(children) => stack.extend(children.iter().filter_map(|child| index.node(*child))),
                None => visited.extend_from_slice(index.hosts(node)),
            }
            for (host, point) in index.hosts(node) {
                prop_assert!(node.reach.first <= *host);
                for resource in 0..3 {
                    prop_assert!(node.reach.low.load[resource] <= point.load[resource]);
                    prop_assert!(point.load[resource] <= node.reach.high.load[resource]);
                }
                prop_assert!(point.memory_free_mib <= node.reach.low.memory_free_mib);
                prop_assert!(node.reach.low.marks.has(point.marks));
            }
        }
        visited.sort_by_key(|(host, _)| *host);
        prop_assert_eq!(visited.len(), pool.hosts().len());
        for ((host, point), (index, entry)) in visited.into_iter().zip(pool.hosts()) {
            prop_assert_eq!(host, index);
            prop_assert_eq!(point, HostPoint::of(entry));
        }
    }
}
