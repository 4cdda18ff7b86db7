//! `host replace`.

use api::{ClusterConfig, ReplaceHost, ReplacementPreview};
use uuid::Uuid;

use crate::args::{CommonArgs, HostReplaceArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::lookup::find_by_name_or_id;
use crate::commands::output::confirm;
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, lost_instance, print, print_notice};

pub(super) async fn replace(common: &CommonArgs, args: HostReplaceArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.host.target).await?;
    let pool = agent.fetch_pool().await?;
    // New hardware often gets the name of the old.
    let namesakes = pool
        .active_members()
        .filter(|member| member.name == args.new_host && member.name == args.host.name);
    let new = match namesakes.max_by_key(|member| member.joined_at) {
        Some(newest) => agent.for_host(newest.machine),
        None => agent.find_host(&args.new_host)?,
    };
    let old = find_old_host(&pool, &args.host.name, new.host_id())?;
    let request = ReplaceHost {
        host: old,
        force: args.force,
    };
    let preview = new.client.preview_host_replacement(&new.context, request).await;
    let preview = preview.map_err(|err| new.wrap_error(err))?;
    let (old_name, new_name) = (agent.name_of(old), new.host_name());
    print(&describe(&preview, &old_name, new_name))?;
    if let Some(obstacle) = preview.obstacle {
        if obstacle.details.get("why") == Some(&"unreachable".into()) {
            print_notice(&format!(
                "if {old_name} is powered off for good, repeat the command with --force"
            ));
        }
        return Err(RequestError::Failed(obstacle).into());
    }
    if args.dry_run {
        return Ok(());
    }
    confirm(args.confirm, &format!("replace host {old_name} with {new_name}"))?;
    let task = new.client.replace_host(&new.context, request).await;
    let task = task.map_err(|err| new.wrap_error(err))?;
    let Some(waiter) = Waiter::if_requested(args.wait) else {
        print_notice(&format!("replacing host {old_name} as task {}", task.id));
        return Ok(());
    };
    waiter.task(&new, task.id).await?;
    print_notice(&format!("replaced host {old_name} with {new_name}"));
    lost_instance::warn_if_any(&new).await;
    Ok(())
}

/// Finds a member other than the new host, or else a former member that has not been replaced.
fn find_old_host(pool: &ClusterConfig, query: &str, new: Uuid) -> Result<Uuid, RequestError> {
    let find = |has_left: bool| {
        let members = pool.members.iter().filter(|member| {
            member.left == has_left && member.machine != new && !(has_left && member.replaced_at.is_some())
        });
        let members: Vec<_> = members
            .map(|member| (member.machine, member.name.as_str(), member.machine))
            .collect();
        find_by_name_or_id("host", "in this pool", members.into_iter(), query)
    };
    Ok(find(false).or_else(|error| find(true).map_err(|_| error))?)
}

fn describe(preview: &ReplacementPreview, old: &str, new: &str) -> String {
    let mut lines = Vec::new();
    if !preview.migrations.is_empty() {
        lines.push(format!("migrate {}", preview.migrations.join(", ")));
    }
    for failover in &preview.failovers {
        let name = &failover.name;
        lines.push(format!(
            "fail over {name} to its replica of {}",
            failover.taken_at
        ));
        lines.extend(
            failover
                .newer_backup_at
                .map(|at| format!("warning: the backup of {name} from {:.0} has newer data", at.0)),
        );
    }
    if preview.moves_vote {
        lines.push(format!("make {new} a voting host"));
    }
    if !preview.replicas.is_empty() {
        lines.push(format!("move the replicas of {}", preview.replicas.join(", ")));
    }
    if !preview.backup_jobs.is_empty() {
        let backups = if preview.is_reachable {
            "copying the backups"
        } else {
            "without the backups"
        };
        let jobs = preview.backup_jobs.join(", ");
        lines.push(format!(
            "make {new} the target of the backup jobs {jobs}, {backups} on {old}"
        ));
    }
    lines.push(format!("remove {old} from the pool"));
    lines.extend(preview.losses.iter().map(|loss| format!("warning: {loss}")));
    lines.join("\n")
}
