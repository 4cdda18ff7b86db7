//! `backup pin`, `unpin`, `delete` and `expiry`: decide how long backups are kept.

use api::{BackupExpiry, BackupInfo, BackupLocation, ErrorCode, RetentionReason};

use super::backup_restore::find;
use super::client::{AgentClient, RequestError};
use super::formatting::{SHORT_ID_CHARS, pluralize};
use super::output::confirm;
use super::{CommandError, print, print_notice, refusal};
use crate::args::{BackupChoiceArgs, BackupExpiryArgs, CommonArgs, ConfirmArgs};

pub(super) async fn pin(
    common: &CommonArgs,
    args: &BackupChoiceArgs,
    is_pinned: bool,
) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let (host, point) = Box::pin(find(&agent, &BackupLocation::default(), &args.name)).await?;
    let backup = point.info;
    let changed = host
        .client
        .pin_restore_point(&host.context, &backup.backup, is_pinned)
        .await;
    changed.map_err(|err| host.wrap_error(err))?;
    let verb = if is_pinned { "pinned" } else { "unpinned" };
    print_notice(&format!(
        "{verb} the backup of {} taken at {:.0}",
        backup.name, backup.taken_at.0
    ));
    Ok(())
}

pub(super) async fn delete(
    agent: &AgentClient,
    id: &str,
    confirmation: ConfirmArgs,
) -> Result<(), CommandError> {
    let (host, point) = Box::pin(find(agent, &BackupLocation::default(), id)).await?;
    let backup = point.info;
    // A name would select the newest backup, which is the last one that anybody means to delete.
    if id.len() < SHORT_ID_CHARS || !backup.backup.starts_with(id) {
        let message = format!("cannot delete a backup by the name {id}; give a backup ID from `backup list`");
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    }

    let what = format!("the backup of {} taken at {:.0}", backup.name, backup.taken_at.0);
    let consequence = if Box::pin(is_newest_of_lost_instance(agent, &backup)).await? {
        ", the newest one of an instance that is lost with its host"
    } else {
        ""
    };
    confirm(confirmation, &format!("delete {what}{consequence}"))?;

    let deleted = host
        .client
        .delete_restore_point(&host.context, &backup.backup)
        .await;
    deleted.map_err(|err| host.wrap_error(err))?;
    print_notice(&format!("deleted {what}"));
    Ok(())
}

/// Returns whether the backup may be the last copy of an instance's data.
async fn is_newest_of_lost_instance(agent: &AgentClient, backup: &BackupInfo) -> Result<bool, RequestError> {
    let lost = agent.client.lost_instances(&agent.context).await;
    let lost = lost.map_err(|err| agent.wrap_error(err))?;

    let mut newest = lost.iter().filter_map(|instance| instance.last_backup.as_ref());
    Ok(newest.any(|point| point.info.backup == backup.backup))
}

pub(super) async fn expiry(common: &CommonArgs, args: &BackupExpiryArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let list = agent.client.restore_points(&agent.context).await;
    let list = list.map_err(|err| agent.wrap_error(err))?;
    let unconfirmed = (list.points.iter())
        .filter(|point| point.retention == RetentionReason::Unconfirmed)
        .count();
    let older = format!(
        "{} from before the upgrade or the pool's restore",
        pluralize(unconfirmed, "backup")
    );
    let expiry = BackupExpiry {
        manual_days: args.manual_days.unwrap_or(list.expiry.manual_days),
        deleted_days: args.deleted_days.unwrap_or(list.expiry.deleted_days),
    };
    if args.confirm || args.manual_days.is_some() || args.deleted_days.is_some() {
        if unconfirmed > 0 {
            confirm(args.confirmation, &format!("let {older} expire"))?;
        }
        let context = agent.editing("", Some(&list.expiry));
        let changed = agent.client.set_backup_expiry(&context, expiry).await;
        changed.map_err(|err| agent.wrap_error(err))?;
    } else if unconfirmed > 0 {
        print_notice(&format!(
            "{older} will not expire until you run this command with --confirm"
        ));
    }
    Ok(print(&format!(
        "Manual backups are kept for {} days.\nThe backups of a deleted instance or job are kept for {} days.\n\
         Pinned backups, and the newest backup of each instance, never expire.",
        expiry.manual_days, expiry.deleted_days
    ))?)
}
