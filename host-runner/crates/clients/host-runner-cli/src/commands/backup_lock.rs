//! `backup target lock`, `unlock` and `lock-points`: backups that the pool cannot delete.

use std::collections::BTreeMap;

use api::{SetTargetLock, TargetLockStatus};
use uuid::Uuid;

use super::backup_targets::find_target;
use super::client::AgentClient;
use super::formatting::pluralize;
use super::hosts::partition;
use super::output::{confirm, print_json};
use super::table::{Align, Table};
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, LockPointsArgs, LockTargetArgs, UnlockTargetArgs};

pub(super) async fn lock(common: &CommonArgs, args: LockTargetArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.named.target).await?;
    let target = find_target(&agent, &args.named.name).await?;

    let period = pluralize(usize::from(args.days), "day");
    print_notice("nobody can undo a lock, and the storage charges for pruned backups until their lock ends");
    confirm(
        args.confirmation,
        &format!("lock the backups on {} for {period}", target.spec.name),
    )?;

    let request = SetTargetLock { days: args.days };
    let locked = agent
        .client
        .lock_remote_target(&agent.context, target.id, &request)
        .await;
    locked.map_err(|error| agent.wrap_error(error))?;

    print_notice(
        "the storage has refused to delete a probe; the hosts now lock their backups, as `ha report` shows",
    );
    Ok(())
}

pub(super) async fn unlock(common: &CommonArgs, args: UnlockTargetArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.named.target).await?;
    let target = find_target(&agent, &args.named.name).await?;
    confirm(
        args.confirmation,
        &format!("stop locking the backups on {}", target.spec.name),
    )?;

    let unlocked = agent.client.unlock_remote_target(&agent.context, target.id).await;
    unlocked.map_err(|error| agent.wrap_error(error))?;

    print_notice("new backups on this target are not locked; any existing locks run out");
    Ok(())
}

pub(super) async fn list_points(common: &CommonArgs, args: LockPointsArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.named.target).await?;
    let target = find_target(&agent, &args.named.name).await?;
    let list = agent.client.lock_points(&agent.context, target.id).await;
    let points = list.map_err(|error| agent.wrap_error(error))?.points;

    if args.output.json {
        return print_json(&points);
    }
    if points.is_empty() {
        return Ok(print(
            "no lock points: the target was never locked, has no backups yet, or has another prefix",
        )?);
    }

    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["AS OF", "HOST", "LOCKED UNTIL", "DATE"]);
    for point in points {
        table.row([
            // With its fraction, so that `--as-of` finds this very lock point.
            point.taken_at.to_string(),
            agent.name_of(point.host),
            format!("{:.0}", point.locked_until.0),
            if point.is_date_confirmed {
                "confirmed"
            } else {
                "may be forged"
            }
            .to_owned(),
        ]);
    }
    Ok(print(&table.to_string())?)
}

/// Describes the lock of each locked target, as the host with the worst news reports it.
pub(super) async fn describe_locks(agent: &AgentClient) -> BTreeMap<Uuid, String> {
    let statuses = agent.try_each_host(async |host| host.client.backups(&host.context).await);
    let (statuses, _unreachable) = partition(statuses.await.unwrap_or_default());

    let mut locks: Vec<(String, TargetLockStatus)> = Vec::new();
    for (host, status) in statuses {
        let name = agent.name_of(host.host_id());
        locks.extend(
            status
                .target_locks
                .into_iter()
                .flatten()
                .map(|lock| (name.clone(), lock)),
        );
    }
    locks.sort_by_key(|(_, lock)| (lock.problem.is_some(), lock.proven_at));

    let describe = |(host, lock): (String, TargetLockStatus)| {
        let state = match (lock.problem, lock.proven_at) {
            (Some(problem), _) => format!("failing on {host}: {}", problem.message),
            (None, Some(at)) => format!("proven {:.0}", at.0),
            (None, None) => "not proven yet".to_owned(),
        };
        (
            lock.target,
            format!("{}, {state}", pluralize(usize::from(lock.days), "day")),
        )
    };
    locks.into_iter().map(describe).collect()
}
