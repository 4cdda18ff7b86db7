//! N+1 redundancy: detecting unrecoverable failures, and placing instances without creating any.

use planner::inventory::{AffinityKind, AffinityTarget, Inventory, Mobility, Requirements, UsageSeries};
use planner::placement::{
    PlacementRequest, Policy, Recoverability, RecoveryRule, RecoveryStatus, choose, n_plus_one,
};
use planner::state::HostIndex;
use planner::{Pool, Refusal};
use proptest::prelude::*;

use super::accounting::{PoolChange, any_change, apply_change};
use super::fixtures::{any_inventory, gib, hard_rule, host, host_id, instance, instance_index, pool_of};

/// Builds a pool of 16 GiB hosts, each with instances of the given memory sizes in GiB.
fn pool_with_sizes(sizes_per_host: &[&[u32]]) -> (Inventory, Pool) {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..sizes_per_host.len()).map(host).collect();
    for (number, sizes) in sizes_per_host.iter().enumerate() {
        for size in *sizes {
            let mut member = instance(inventory.instances.len(), Requirements::new(1, gib(*size)));
            member.machine = Some(host_id(number));
            inventory.instances.push(member);
        }
    }
    let pool = pool_of(&inventory);
    (inventory, pool)
}

#[test]
fn pool_without_instances_is_recoverable() {
    assert_eq!(
        n_plus_one(&pool_of(&Inventory::empty()), &Policy::default()),
        RecoveryStatus::Recoverable
    );
    assert_eq!(
        n_plus_one(&pool_with_sizes(&[&[]]).1, &Policy::default()),
        RecoveryStatus::Recoverable
    );
}

#[test]
fn failover_plans_share_spare_capacity() {
    let (_, pool) = pool_with_sizes(&[&[8], &[8], &[8]]);
    assert_eq!(n_plus_one(&pool, &Policy::default()), RecoveryStatus::Recoverable);
}

#[test]
fn disposable_instance_takes_room_but_needs_none_elsewhere() {
    let is_recoverable = |sizes: &[&[u32]], disposable: usize| {
        let (mut inventory, _) = pool_with_sizes(sizes);
        inventory.instances[disposable].needs.is_disposable = true;
        n_plus_one(&pool_of(&inventory), &Policy::default()) == RecoveryStatus::Recoverable
    };
    assert!(is_recoverable(&[&[12], &[6], &[6]], 0));
    assert!(!is_recoverable(&[&[12], &[6]], 1));
}

#[test]
fn unrecoverable_failure_reports_stranded_instance() {
    let (_, pool) = pool_with_sizes(&[&[12], &[6], &[6]]);
    let RecoveryStatus::Stranding {
        name,
        stranded,
        failures,
        ..
    } = n_plus_one(&pool, &Policy::default())
    else {
        panic!("12 GiB cannot fit on hosts with 10 GiB free")
    };
    assert_eq!((name.as_str(), failures), ("m0", 1));
    assert_eq!(stranded[0].name, "i0");
    assert_eq!(
        stranded[0].refusals,
        [Refusal::InsufficientMemory {
            needed_mib: gib(12),
            free_mib: gib(10)
        }]
    );
}

#[test]
fn batch_search_recovers_where_greedy_placement_fails() {
    // If the first host fails, greedy placement puts the 6 in 10 GiB free and one 5 in 6 GiB free, stranding
    // the other 5. The opposite assignment fits.
    let (_, pool) = pool_with_sizes(&[&[6, 5, 5], &[6], &[9, 1]]);
    assert_eq!(n_plus_one(&pool, &Policy::default()), RecoveryStatus::Recoverable);
}

/// Returns one hour of constant CPU usage.
fn constant_usage(threads: f64) -> UsageSeries {
    UsageSeries {
        last_at_s: Inventory::empty().taken_at_s,
        step_s: 300,
        values: vec![threads; 12],
    }
}

/// Builds a pool of hosts with 16 GiB and 8 threads, each with one instance of 1 GiB and 8 vCPUs.
fn pool_with_usage(threads: &[Option<f64>]) -> Pool {
    let mut inventory = Inventory::empty();
    inventory.machines = (0..threads.len()).map(host).collect();
    for (number, threads) in threads.iter().enumerate() {
        let mut member = instance(number, Requirements::new(8, gib(1)));
        member.machine = Some(host_id(number));
        member.usage = threads.map(constant_usage);
        inventory.instances.push(member);
    }
    for host in &mut inventory.machines {
        host.threads = 8;
    }
    pool_of(&inventory)
}

#[test]
fn recovery_requires_idle_cpu() {
    let recovery = n_plus_one(
        &pool_with_usage(&[Some(5.0), Some(5.0), Some(6.0)]),
        &Policy::default(),
    );
    let RecoveryStatus::Stranding {
        name,
        stranded,
        failures,
        ..
    } = recovery
    else {
        panic!("5 threads cannot fit on hosts with 3 and 2 idle: {recovery:?}")
    };
    assert_eq!((name.as_str(), failures), ("m0", 3));
    assert_eq!(
        stranded[0].refusals,
        [Refusal::TooBusy {
            expected_percent: 125,
            limit_percent: 100
        }],
        "the less loaded host is the closest match"
    );
    let lightly_loaded = pool_with_usage(&[Some(4.0), Some(4.0), Some(4.0)]);
    assert_eq!(
        n_plus_one(&lightly_loaded, &Policy::default()),
        RecoveryStatus::Recoverable
    );
}

#[test]
fn assumed_demand_is_exempt_from_cpu_filter() {
    let unmeasured = pool_with_usage(&[None, Some(5.0), Some(2.0)]);
    assert_eq!(
        n_plus_one(&unmeasured, &Policy::default()),
        RecoveryStatus::Recoverable
    );
}

#[test]
fn fixed_instance_is_stranded_by_host_failure() {
    let (mut inventory, _) = pool_with_sizes(&[&[1], &[]]);
    inventory.instances[0].needs.mobility = Mobility::Fixed;
    let recovery = n_plus_one(&pool_of(&inventory), &Policy::default());
    let RecoveryStatus::Stranding { stranded, .. } = recovery else {
        panic!("{recovery:?}")
    };
    assert_eq!(
        stranded[0].refusals,
        [Refusal::PinnedElsewhere { machine: "m0".into() }]
    );
}

#[test]
fn recovery_respects_anti_affinity() {
    let (mut inventory, _) = pool_with_sizes(&[&[1], &[1]]);
    for member in &mut inventory.instances {
        member.needs.group = Some("web".into());
        let target = AffinityTarget::Group { name: "web".into() };
        member.needs.affinities = vec![hard_rule(AffinityKind::Apart, target)];
    }
    let recovery = n_plus_one(&pool_of(&inventory), &Policy::default());
    let RecoveryStatus::Stranding {
        failures, stranded, ..
    } = recovery
    else {
        panic!("{recovery:?}")
    };
    assert_eq!(failures, 2);
    assert_eq!(stranded[0].refusals, [Refusal::NotApart { from: "i1".into() }]);
}

#[test]
fn recovery_rule_ignores_warns_or_refuses() {
    let (mut inventory, _) = pool_with_sizes(&[&[8], &[8]]);
    inventory
        .instances
        .push(instance(2, Requirements::new(1, gib(4))));
    let pool = pool_of(&inventory);
    let new = instance_index(2);
    let mut recoverability = Recoverability::new(&pool, &Policy::default());
    let mut choose_under = |recovery| {
        let policy = Policy {
            recovery,
            ..Policy::default()
        };
        recoverability.choose(&pool, new, &policy)
    };
    assert_eq!(
        choose_under(RecoveryRule::Ignore).map(|chosen| chosen.broken),
        Ok(None)
    );
    let chosen = choose_under(RecoveryRule::Warn).expect("the instance fits");
    assert_eq!(chosen.broken.map(|failure| failure.stranded.len()), Some(1));
    let refused =
        choose_under(RecoveryRule::Refuse).expect_err("8 + 4 GiB cannot fail over to a host with 8 GiB free");
    assert!(
        matches!(
            refused.refusals[..],
            [Refusal::BreaksRecovery { stranded: 1, .. }]
        ),
        "{refused}"
    );
}

#[test]
fn refuse_rule_falls_back_to_next_best_host() {
    // The third host is the emptiest, but the first host's 11 GiB instance needs it for failover.
    let (mut inventory, _) = pool_with_sizes(&[&[11], &[3, 3], &[3]]);
    inventory
        .instances
        .push(instance(4, Requirements::new(1, gib(8))));
    let pool = pool_of(&inventory);
    let mut recoverability = Recoverability::new(&pool, &Policy::default());
    let policy = Policy {
        recovery: RecoveryRule::Refuse,
        ..Policy::default()
    };
    let chosen = recoverability
        .choose(&pool, instance_index(4), &policy)
        .expect("one host preserves N+1 redundancy");
    assert_eq!(chosen.broken, None);
    assert_eq!(chosen.passed_over.len(), 1);
    let mut placed = pool.clone();
    placed.assign(instance_index(4), chosen.choice.machine);
    assert_eq!(n_plus_one(&placed, &policy), RecoveryStatus::Recoverable);
}

/// A fixed instance is stranded by its host's failure, so no placement preserves N+1 redundancy.
#[test]
fn error_reports_when_not_all_hosts_were_checked() {
    let refuse = Policy {
        recovery: RecoveryRule::Refuse,
        ..Policy::default()
    };
    let error_for = |hosts: usize| {
        let (mut inventory, _) = pool_with_sizes(&vec![&[] as &[u32]; hosts]);
        inventory.machines[0].engines.clear();
        let mut fixed = Requirements::new(1, gib(1));
        fixed.mobility = Mobility::Fixed;
        inventory.instances.push(instance(0, fixed));
        let pool = pool_of(&inventory);
        let mut tracker = Recoverability::new(&pool, &refuse);
        *tracker
            .choose(&pool, instance_index(0), &refuse)
            .expect_err("the instance would be stranded on any host")
    };
    let few = error_for(4);
    assert!(
        few.checked_all_hosts() && few.to_string().starts_with("no valid host (4 hosts checked)"),
        "{few}"
    );
    let many = error_for(20);
    assert!(!many.checked_all_hosts(), "{many}");
    assert!(
        many.to_string().starts_with(
            "no valid host (17 of 20 hosts checked); closest match is m1: would break N+1 redundancy"
        ),
        "{many}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn incremental_tracking_is_no_worse_than_recomputing(
        inventory in any_inventory(4, 8),
        changes in prop::collection::vec(any_change(), 0..12),
    ) {
        let mut pool = pool_of(&inventory);
        let policy = Policy::default();
        let mut tracker = Recoverability::new(&pool, &policy);
        for change in changes {
            let instances = pool.instances().len();
            match change {
                PoolChange::Assign(instance, host) => {
                    let instance = instance_index(instance % instances);
                    let host = HostIndex(u32::try_from(host % pool.hosts().len()).expect("the index fits in a u32"));
                    let before = tracker.verdict();
                    tracker.would_break(&pool, instance, host);
                    prop_assert_eq!(before, tracker.verdict(), "would_break must not change the tracked state");
                    tracker.assign(&pool, instance, host);
                    apply_change(&mut pool, change);
                }
                PoolChange::Unassign(instance) => {
                    tracker.unassign(instance_index(instance % instances));
                    apply_change(&mut pool, change);
                }
                PoolChange::SetState(..) | PoolChange::SetDemand(..) | PoolChange::AddHost => {}
            }
        }
        // Retained plans may succeed where a fresh search fails, but never the reverse.
        if n_plus_one(&pool, &policy) == RecoveryStatus::Recoverable {
            prop_assert_eq!(tracker.verdict(), RecoveryStatus::Recoverable);
        }
    }

    #[test]
    fn recoverable_pool_survives_each_simulated_failure(inventory in any_inventory(4, 8)) {
        let pool = pool_of(&inventory);
        if n_plus_one(&pool, &Policy::default()) != RecoveryStatus::Recoverable {
            return Ok(());
        }
        for (failure, entry) in pool.hosts() {
            let mut after = pool.clone();
            after.set_host_state(failure, planner::inventory::HostState::Unreachable);
            let displaced: Vec<_> = entry.instances.iter().copied()
                .filter(|member| pool.instance(*member).activity == planner::inventory::Activity::Running)
                .collect();
            if entry.state == planner::inventory::HostState::Unreachable || entry.state == planner::inventory::HostState::Asleep {
                continue;
            }
            for member in &displaced {
                after.unassign(*member);
            }
            let placed = planner::placement::place_batch(&mut after, &displaced, &Policy::default());
            // Sequential placement may find a solution that the batch search misses, and vice versa.
            let sequential = || {
                let mut scratch = after.clone();
                let mut order = displaced.clone();
                order.sort_by_key(|member| std::cmp::Reverse(pool.instance(*member).asked.memory_mib));
                order.into_iter().all(|member| match choose(&PlacementRequest::of(&scratch, member), &Policy::default()) {
                    Ok(choice) => {
                        scratch.assign(member, choice.machine);
                        true
                    }
                    Err(_) => false,
                })
            };
            prop_assert!(placed.is_ok() || sequential());
        }
    }
}
