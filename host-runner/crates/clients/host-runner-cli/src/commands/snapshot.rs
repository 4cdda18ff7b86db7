//! `snapshot`: lists, takes, rolls back to and deletes an instance's snapshots.

use std::process::ExitCode;

use api::{ApiError, DiskSnapshot, ErrorCode, Instance, RollBack, SAFETY_SNAPSHOT_DAYS, TakeSnapshot};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::wire_name;
use super::instances::Located;
use super::lookup::find_by_name_or_id;
use super::output::{confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print, print_notice, refusal};
use crate::args::{CommonArgs, ConfirmArgs, SnapshotArgs, SnapshotCommand};

/// Runs a `snapshot` subcommand.
pub async fn run(common: &CommonArgs, command: SnapshotCommand) -> Result<ExitCode, CommandError> {
    match command {
        SnapshotCommand::List { instance, output } => {
            let snapshots = super::instances::locate(common, &instance)
                .await?
                .instance
                .snapshots;
            if output.json {
                print_json(&snapshots)?;
            } else {
                print(&format_table(snapshots))?;
            }
        }
        SnapshotCommand::Create {
            snapshot,
            memory,
            limit,
            output,
        } => {
            let agent = AgentClient::connect(common, &snapshot.target).await?;
            let located = agent.find_instance(&snapshot.instance).await?;
            let taken = take(&located, &snapshot.name, memory, &Waiter::new(limit.timeout)).await?;
            if output.json {
                print_json(&taken)?;
            }
        }
        SnapshotCommand::Rollback {
            snapshot,
            save_as,
            discard,
            confirmation,
            limit,
        } => {
            let waiter = Waiter::new(limit.timeout);
            let options = RollBack { save_as, discard };
            Box::pin(roll_back(common, &snapshot, &options, confirmation, &waiter)).await?;
        }
        SnapshotCommand::Delete {
            snapshot,
            confirmation,
        } => {
            let (located, snapshot) = Box::pin(locate(common, &snapshot)).await?;
            let what = format!("snapshot {} of {}", snapshot.name, located.name());
            confirm(confirmation, &format!("delete {what}"))?;
            delete(&located, snapshot.id).await?;
            print_notice(&format!("deleted {what}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn locate(common: &CommonArgs, args: &SnapshotArgs) -> Result<(Located, DiskSnapshot), CommandError> {
    let located = super::instances::locate_strict(common, &args.target, &args.instance).await?;
    let snapshot = find(&located.instance, &args.name)?.clone();
    Ok((located, snapshot))
}

/// Finds one of an instance's snapshots by name or ID.
pub(super) fn find<'a>(instance: &'a Instance, name: &str) -> Result<&'a DiskSnapshot, RequestError> {
    let candidates =
        (instance.snapshots.iter()).map(|snapshot| (snapshot.id, snapshot.name.as_str(), snapshot));
    Ok(find_by_name_or_id(
        "snapshot",
        "for this instance",
        candidates,
        name,
    )?)
}

/// Takes a snapshot and waits until it is complete.
pub(super) async fn take(
    located: &Located,
    name: &str,
    memory: bool,
    waiter: &Waiter,
) -> Result<DiskSnapshot, RequestError> {
    let request = TakeSnapshot {
        name: name.to_owned(),
        without_identity: false,
        memory,
    };
    take_with_id(located, Uuid::now_v7(), &request, waiter).await
}

/// Like [`take`], for a caller that deletes the snapshot even if it does not complete.
pub(super) async fn take_with_id(
    located: &Located,
    id: Uuid,
    request: &TakeSnapshot,
    waiter: &Waiter,
) -> Result<DiskSnapshot, RequestError> {
    let (Located { agent, instance }, name) = (located, request.name.as_str());
    let requested = (agent.client).take_snapshot(&agent.context, instance.id, id, request);
    requested.await.map_err(|err| agent.wrap_error(err))?;

    let snapshot = wait_until_taken(located, id, name, waiter).await?;
    print_notice(&format!("took snapshot {name} of {}", located.name()));
    Ok(snapshot)
}

async fn wait_until_taken(
    located: &Located,
    id: Uuid,
    name: &str,
    waiter: &Waiter,
) -> Result<DiskSnapshot, RequestError> {
    let poll = async || {
        let snapshots = located.fetch().await?.snapshots;
        let Some(snapshot) = snapshots.into_iter().find(|snapshot| snapshot.id == id) else {
            let message = format!("snapshot {name} was deleted before it was complete");
            return Err(refusal(ErrorCode::SnapshotNotFound, message));
        };
        if let Some(failure) = snapshot.failure {
            return Err(RequestError::Failed(ApiError::new(failure.code, failure.message)));
        }
        Ok(snapshot.consistency.is_some().then_some(snapshot))
    };
    waiter.until(&format!("snapshot {name}"), poll).await
}

/// Waits for the snapshots that `after` has gained by a request, and says what they keep.
pub(super) async fn report_kept_state(
    before: &Located,
    after: &Instance,
    waiter: &Waiter,
) -> Result<(), RequestError> {
    let is_new = |snapshot: &&DiskSnapshot| {
        !snapshot.scheduled
            && before
                .instance
                .snapshots
                .iter()
                .all(|known| known.id != snapshot.id)
    };

    for snapshot in after.snapshots.iter().filter(is_new) {
        wait_until_taken(before, snapshot.id, &snapshot.name, waiter).await?;

        let period = if snapshot.safety {
            format!(" for {SAFETY_SNAPSHOT_DAYS} days")
        } else {
            String::new()
        };
        print_notice(&format!(
            "snapshot {} keeps the previous state{period}",
            snapshot.name
        ));
    }
    Ok(())
}

pub(super) async fn delete(
    Located { agent, instance }: &Located,
    snapshot: Uuid,
) -> Result<(), RequestError> {
    let deleted = (agent.client).delete_snapshot(&agent.context, instance.id, snapshot);
    deleted.await.map(drop).map_err(|err| agent.wrap_error(err))
}

async fn roll_back(
    common: &CommonArgs,
    args: &SnapshotArgs,
    options: &RollBack,
    confirmation: ConfirmArgs,
    waiter: &Waiter,
) -> Result<(), CommandError> {
    let (located, snapshot) = locate(common, args).await?;
    let (agent, name) = (&located.agent, located.name());
    if snapshot.without_identity {
        let message = format!(
            "cannot roll {name} back to snapshot {}: it was taken for an image and lacks the instance's keys",
            snapshot.name
        );
        return Err(refusal(ErrorCode::WrongState, message).into());
    }
    let host = agent.fetch_info().await?;
    host.check_rollback(agent.host_name(), options)
        .map_err(RequestError::Failed)?;
    for index in &snapshot.added_disks {
        print_notice(&format!(
            "warning: the disk with the index {index} is newer than the snapshot, and keeps its data"
        ));
    }
    if options.discard {
        let question = format!(
            "discard all that {name} has written since snapshot {}",
            snapshot.name
        );
        confirm(confirmation, &question)?;
    }

    let requested =
        (agent.client).revert_with_options(&agent.context, located.instance.id, snapshot.id, options);
    let requested = requested.await.map_err(|err| agent.wrap_error(err))?;

    // If the present state cannot be kept, the host calls the rollback off.
    report_kept_state(&located, &requested, waiter).await?;
    if requested.wanted_running {
        located.wait_until_running(waiter).await?;
    }
    print_notice(&format!("rolled {name} back to snapshot {}", snapshot.name));
    Ok(())
}

fn format_table(snapshots: Vec<DiskSnapshot>) -> String {
    if snapshots.is_empty() {
        return "no snapshots; take one with `millpondctl snapshot create`".to_owned();
    }
    let mut table = Table::new(
        0,
        &[Align::Left, Align::Left, Align::Right, Align::Left, Align::Left],
    );
    let has_expiry = snapshots.iter().any(|snapshot| snapshot.safety);
    let expires = if has_expiry { "EXPIRES" } else { "" };
    table.row(["NAME", "TAKEN", "MEMORY", "CONSISTENCY", expires]);
    for snapshot in snapshots {
        let expiry = describe_expiry(&snapshot);
        table.row([
            snapshot.name,
            format!("{:.0}", snapshot.taken_at.0),
            (snapshot.memory_mib).map_or_else(|| "-".to_owned(), |size| size.to_string()),
            match (snapshot.failure, snapshot.consistency) {
                (Some(failure), _) => format!("failed: {}", failure.message),
                (None, Some(consistency)) => wire_name(consistency),
                (None, None) => "pending".to_owned(),
            },
            expiry,
        ]);
    }
    table.to_string()
}

/// Words when a safety snapshot expires. Empty for any other snapshot.
fn describe_expiry(snapshot: &DiskSnapshot) -> String {
    if !snapshot.safety {
        return String::new();
    }

    let lifetime = jiff::SignedDuration::from_hours(i64::from(SAFETY_SNAPSHOT_DAYS) * 24);
    let expires_at = snapshot
        .taken_at
        .0
        .checked_add(lifetime)
        .unwrap_or(jiff::Timestamp::MAX);
    format!("{expires_at:.0} (safety snapshot)")
}
