//! Underload phase of consolidation: drains hosts that are not needed, so that they can be suspended.

use super::trial::TentativePool;
use super::{Obstacle, Parameters, Reason};

/// Drains as many hosts as possible, one at a time, and returns them. Hosts flagged in `exempt` are not
/// drained.
pub(super) fn drain_spare_hosts(
    pool: &mut TentativePool<'_>,
    parameters: &Parameters,
    exempt: Vec<bool>,
    obstacles: &mut Vec<Obstacle>,
) -> Vec<usize> {
    let mut tried = exempt;
    let mut excluded = vec![false; pool.host_count()];
    let mut drained = Vec::new();
    while let Some(host) = next_drain_candidate(pool, &tried) {
        set_flag(&mut tried, host, true);
        set_flag(&mut excluded, host, true);
        match drain_host(pool, host, parameters, &excluded) {
            Ok(()) => drained.push(host),
            Err(obstacle) => {
                obstacles.push(obstacle);
                set_flag(&mut excluded, host, false);
            }
        }
    }
    drained
}

fn set_flag(flags: &mut [bool], host: usize, value: bool) {
    if let Some(flag) = flags.get_mut(host) {
        *flag = value;
    }
}

/// Returns the next host to drain: the least efficient, with ties broken by fewest instances and then lowest
/// utilization.
fn next_drain_candidate(pool: &TentativePool<'_>, tried: &[bool]) -> Option<usize> {
    let candidates = tried.iter().enumerate().filter(|(_, tried)| !**tried);
    candidates
        .filter_map(|(host, _)| Some((host, pool.host(host)?)))
        .filter(|(_, load)| !load.residents.is_empty())
        .min_by(|(_, a), (_, b)| {
            (b.watts_per_cpu().total_cmp(&a.watts_per_cpu()))
                .then_with(|| a.residents.len().cmp(&b.residents.len()))
                .then_with(|| a.utilization().total_cmp(&b.utilization()))
        })
        .map(|(host, _)| host)
}

/// Migrates all instances off a host, the busiest first. If one cannot be migrated, rolls back and returns
/// the obstacle.
fn drain_host(
    pool: &mut TentativePool<'_>,
    host: usize,
    parameters: &Parameters,
    excluded: &[bool],
) -> Result<(), Obstacle> {
    let mut residents = pool
        .host(host)
        .map(|load| load.residents.clone())
        .unwrap_or_default();
    let immovable = residents
        .iter()
        .find(|&&index| pool.instance(index).is_none_or(|instance| !instance.movable));
    if let Some(&instance) = immovable {
        return Err(Obstacle::HeldBy {
            machine: host,
            instance,
        });
    }
    let mean = |index: &usize| pool.instance(*index).map_or(0.0, |instance| instance.demand.mean);
    residents.sort_by(|a, b| mean(b).total_cmp(&mean(a)));
    for (migrated, &instance) in residents.iter().enumerate() {
        let Some(to) = pool.best_awake_host(instance, parameters.pack_z, excluded) else {
            pool.roll_back(residents.get(..migrated).unwrap_or_default(), host, Reason::Empty);
            return Err(Obstacle::NoRoomFor {
                machine: host,
                instance,
            });
        };
        pool.migrate(instance, to, Reason::Empty);
    }
    Ok(())
}
