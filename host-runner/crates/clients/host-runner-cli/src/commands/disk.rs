//! `disk`: lists a host's physical disks, and turns them into storages.

use std::process::ExitCode;

use api::client::ClientError;
use api::{
    AttachDiskStorage, CreateDiskStorage, DetailValue, DiskToErase, ErrorCode, MirrorMemberState,
    PhysicalDisk, PhysicalDiskState, PhysicalDiskUse, ReplaceMirrorDisk,
};

use super::client::{AgentClient, RequestError};
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, print, print_notice, refusal};
use crate::args::{CommonArgs, DiskCommand, EraseArgs, PoolQueryArgs};

/// Runs a `disk` subcommand.
pub async fn run(common: &CommonArgs, command: DiskCommand) -> Result<ExitCode, CommandError> {
    let (DiskCommand::List(PoolQueryArgs { target, .. })
    | DiskCommand::Use { target, .. }
    | DiskCommand::Attach { target, .. }
    | DiskCommand::Replace { target, .. }) = &command;
    let agent = AgentClient::connect(common, target).await?;
    let (client, context) = (&agent.client, &agent.context);
    let failed = |err| agent.wrap_error(with_erase_option(err));
    let known = client.physical_disks(context).await.map_err(failed)?;

    match command {
        DiskCommand::List(args) if args.output.json => print_json(&known)?,
        DiskCommand::List(_) => print(&format_table(&known))?,
        DiskCommand::Use {
            disks,
            name,
            default,
            erase,
            ..
        } => {
            if default {
                let supported = agent
                    .fetch_info()
                    .await?
                    .check_new_default_storage(agent.host_name());
                supported.map_err(RequestError::Failed)?;
            }

            let disks = disks.iter().map(|disk| to_erase(&known, disk, &erase)).collect();
            let request = CreateDiskStorage {
                name,
                disks,
                make_default: default,
            };
            let storage = client
                .create_disk_storage(context, &request)
                .await
                .map_err(failed)?;
            print_notice(&format!(
                "added storage {} with {}",
                storage.name, storage.total_mib
            ));

            if default && !storage.is_default {
                let message = "the host has not made it the default; run `millpondctl storage set-default`";
                return Err(refusal(ErrorCode::WrongState, message).into());
            }
        }
        DiskCommand::Attach { disk, .. } => {
            let request = AttachDiskStorage {
                disk: id_of(&known, &disk),
            };
            let storage = client
                .attach_disk_storage(context, &request)
                .await
                .map_err(failed)?;
            print_notice(&format!("added storage {}", storage.name));
        }
        DiskCommand::Replace {
            storage,
            by,
            old,
            erase,
            ..
        } => {
            let request = ReplaceMirrorDisk {
                disk: to_erase(&known, &by, &erase),
                replaces: old.map(|old| id_of(&known, &old)),
            };
            client
                .replace_mirror_disk(context, &storage, &request)
                .await
                .map_err(failed)?;
            print_notice(&format!(
                "rebuilding {storage}; `millpondctl disk list` shows the progress"
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the ID of the disk that the user means. The agent refuses an unknown one.
fn id_of(known: &[PhysicalDisk], given: &str) -> String {
    let device = given.strip_prefix("/dev/").unwrap_or(given);
    let by_id = known.iter().find(|disk| disk.id.eq_ignore_ascii_case(given));
    let found = by_id.or_else(|| known.iter().find(|disk| disk.device == device));
    found.map_or(given, |disk| &disk.id).to_owned()
}

fn to_erase(known: &[PhysicalDisk], given: &str, args: &EraseArgs) -> DiskToErase {
    let id = id_of(known, given);
    let confirmation = args
        .erase
        .iter()
        .find(|typed| typed.trim().eq_ignore_ascii_case(&id));
    DiskToErase {
        confirmation: confirmation.cloned(),
        id,
    }
}

/// Names the option that gives the confirmation which the agent asks for.
fn with_erase_option(mut err: ClientError) -> ClientError {
    if let ClientError::Refused { error, .. } = &mut err
        && matches!(error.details.get("why"), Some(DetailValue::Text(why)) if why == "disk_has_data")
    {
        error.message = error.message.replace("confirm with ", "add --erase ");
    }
    err
}

fn format_table(disks: &[PhysicalDisk]) -> String {
    if disks.is_empty() {
        return "the host has no physical disks".to_owned();
    }

    let mut table = Table::new(
        0,
        &[
            Align::Left,
            Align::Left,
            Align::Left,
            Align::Right,
            Align::Left,
            Align::Left,
        ],
    );
    table.row(["DEVICE", "MODEL", "SERIAL", "SIZE", "USE", "HEALTH"]);
    for disk in disks {
        table.row([
            disk.device.clone(),
            disk.model.clone().unwrap_or_else(|| "-".to_owned()),
            disk.serial.clone().unwrap_or_else(|| "-".to_owned()),
            disk.size_mib.to_string(),
            format_use(disk),
            format_health(disk),
        ]);
    }
    table.to_string()
}

fn format_use(disk: &PhysicalDisk) -> String {
    if let Some(half) = &disk.mirror {
        let state = match (half.state, half.sync_percent) {
            (MirrorMemberState::Failed, _) => ", failed".to_owned(),
            (MirrorMemberState::Rebuilding, percent) => format!(", rebuilding {}%", percent.unwrap_or(0)),
            _ if half.is_degraded => ", the only complete half".to_owned(),
            _ => String::new(),
        };
        return format!("mirror {}{state}", half.storage);
    }

    match disk.usage {
        PhysicalDiskUse::Empty => "empty".to_owned(),
        PhysicalDiskUse::HasData => format!("unused, has data ({})", disk.signatures.join(", ")),
        PhysicalDiskUse::FormerStorage => "unused, has a storage".to_owned(),
        PhysicalDiskUse::Storage => format!("storage {}", disk.storages.join(", ")),
        PhysicalDiskUse::System => "system".to_owned(),
        _ if !disk.mount_points.is_empty() => format!("mounted at {}", disk.mount_points.join(", ")),
        PhysicalDiskUse::Other | PhysicalDiskUse::Unknown => "in use".to_owned(),
    }
}

fn format_health(disk: &PhysicalDisk) -> String {
    let health = &disk.health;
    let findings: Vec<String> = health.findings.iter().map(ToString::to_string).collect();

    let state = match (health.state, &health.problem) {
        (PhysicalDiskState::Healthy, _) => "healthy".to_owned(),
        (PhysicalDiskState::Warning, _) => format!("warning: {}", findings.join("; ")),
        (PhysicalDiskState::Failing, _) => format!("FAILING: {}", findings.join("; ")),
        (PhysicalDiskState::Unknown, Some(problem)) => format!("unknown: {problem}"),
        (PhysicalDiskState::Unknown, None) => "unknown".to_owned(),
    };
    if health.is_asleep {
        format!("{state} (asleep)")
    } else {
        state
    }
}
