//! Overload phase of consolidation: migrates instances off hosts that are short of CPU.

use super::trial::{HostLoad, TentativePool};
use super::{Obstacle, Parameters, Reason};

/// Relieves all overloaded hosts, the busiest first.
///
/// Returns a flag per host that is set if the host received an instance. Those hosts must not be drained in
/// this pass.
pub(super) fn relieve_overloaded_hosts(
    pool: &mut TentativePool<'_>,
    parameters: &Parameters,
    obstacles: &mut Vec<Obstacle>,
) -> Vec<bool> {
    let utilization =
        |pool: &TentativePool<'_>, host: usize| pool.host(host).map_or(0.0, HostLoad::utilization);
    let mut overloaded: Vec<usize> = (0..pool.host_count())
        .filter(|&host| utilization(pool, host) > parameters.hot)
        .collect();
    overloaded.sort_by(|&a, &b| utilization(pool, b).total_cmp(&utilization(pool, a)));

    let mut excluded = vec![false; pool.host_count()];
    set_flags(&mut excluded, &overloaded);
    let mut received = vec![false; pool.host_count()];
    for host in overloaded {
        let mut destinations = Vec::new();
        while let Some(deficit) = cpu_deficit(pool, host, parameters.relief_z) {
            let Some((instance, to)) = choose_migration(pool, host, deficit, parameters, &excluded) else {
                obstacles.push(Obstacle::TooBusy { machine: host });
                break;
            };
            pool.migrate(instance, to, Reason::Relieve);
            destinations.push(to);
        }
        set_flags(&mut received, &destinations);
    }
    received
}

fn set_flags(flags: &mut [bool], hosts: &[usize]) {
    for &host in hosts {
        if let Some(flag) = flags.get_mut(host) {
            *flag = true;
        }
    }
}

/// Returns the CPU that the host lacks for `z` deviations of headroom, or `None` if it has enough.
fn cpu_deficit(pool: &TentativePool<'_>, host: usize, z: f64) -> Option<f64> {
    let headroom = pool.host(host)?.headroom(z);
    (headroom < 0.0).then_some(-headroom)
}

/// Chooses the next instance to migrate, and its destination.
///
/// To minimize the number of migrations, prefers the cheapest instance that removes the deficit alone, and
/// otherwise the one that reduces it most. The cost is memory × load, which is proportional to the CPU time
/// lost during the migration.
fn choose_migration(
    pool: &TentativePool<'_>,
    host: usize,
    deficit: f64,
    parameters: &Parameters,
    excluded: &[bool],
) -> Option<(usize, usize)> {
    let mut candidates: Vec<(usize, f64, f64)> = (pool.host(host)?.residents.iter())
        .filter_map(|&index| Some((index, pool.instance(index)?)))
        .filter(|(_, instance)| instance.movable && instance.demand.mean > 0.0)
        .map(|(index, instance)| {
            (
                index,
                instance.demand.mean,
                instance.memory * instance.demand.mean,
            )
        })
        .collect();
    candidates.sort_by(|&(_, a_mean, a_cost), &(_, b_mean, b_cost)| {
        let (a_suffices, b_suffices) = (a_mean >= deficit, b_mean >= deficit);
        b_suffices.cmp(&a_suffices).then(if a_suffices && b_suffices {
            a_cost.total_cmp(&b_cost)
        } else {
            b_mean.total_cmp(&a_mean)
        })
    });
    candidates.into_iter().find_map(|(instance, ..)| {
        let awake = pool.best_awake_host(instance, parameters.relief_z, excluded);
        let to = awake.or_else(|| pool.best_suspended_host(instance, parameters.relief_z))?;
        Some((instance, to))
    })
}
