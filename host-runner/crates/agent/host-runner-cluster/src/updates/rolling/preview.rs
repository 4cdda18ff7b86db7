//! Decides what a rolling update does to each host, and whether it may start.

use api::{
    ApiError, ErrorCode, HostUpdatePreview, HostUpdateStatus, RollingUpdateOptions, UpdatePreview, UpdateStep,
};
use packages::{is_older, parse_version};
use pool_ops::drain::Drain;
use uuid::Uuid;

use super::drain::{is_restart, plan_drain};
use super::survey::{PoolSurvey, SurveyedHost, list_names};
use crate::updates::error::UpdateError;

/// Previews an update that `coordinator` runs. It comes last, so that a bad update cannot take it down before it
/// has reported the first failure.
///
/// # Errors
/// Fails if the options name a host that is not in the pool.
pub fn preview(
    survey: &PoolSurvey,
    options: &RollingUpdateOptions,
    coordinator: Uuid,
) -> Result<UpdatePreview, ApiError> {
    if let Some(id) = options.hosts.iter().find(|id| survey.host(**id).is_none()) {
        let message = format!("cannot update host {id}: it is not in the pool");
        return Err(ApiError::new(ErrorCode::MachineNotFound, message).with("id", id.to_string()));
    }

    // What such an agent reports is no basis for a plan.
    if let Err(obstacle) = survey.check_agents() {
        return Ok(UpdatePreview {
            hosts: Vec::new(),
            obstacles: vec![obstacle.into()],
        });
    }

    let is_selected = |host: &&SurveyedHost| options.hosts.is_empty() || options.hosts.contains(&host.id);
    let mut selected: Vec<&SurveyedHost> = survey.hosts.iter().filter(is_selected).collect();
    // Older agents go first: a newer one can continue any of their guests, but not the other way round.
    let revision_of = |id| survey.snapshot(id).map(|snapshot| snapshot.host.revision());
    selected.sort_by_key(|host| (host.id == coordinator, revision_of(host.id), host.name.clone()));

    let mut obstacles: Vec<UpdateError> = survey.check_all(None).err().into_iter().collect();
    let mut hosts = Vec::new();
    let mut expected = survey.clone();
    for host in selected {
        let (preview, obstacle) = preview_host(&expected, host, options)?;
        expect_new_agent(&mut expected, host);
        if let Some(obstacle) = obstacle.filter(|obstacle| !obstacles.contains(obstacle)) {
            obstacles.push(obstacle);
        }
        hosts.push(preview);
    }
    if obstacles.is_empty() && hosts.iter().all(|host| host.steps.is_empty()) {
        obstacles.push(UpdateError::NothingToDo);
    }
    let obstacles = obstacles.into_iter().map(ApiError::from).collect();
    Ok(UpdatePreview { hosts, obstacles })
}

/// Gives `host` the revision of the agent that it is to get, which the guests of the hosts after it will find there.
fn expect_new_agent(survey: &mut PoolSurvey, host: &SurveyedHost) {
    let source = host
        .status()
        .and_then(|status| agent_source(survey, host, status));
    let Some(source) = source.ok().flatten().and_then(|id| survey.snapshot(id)) else {
        return;
    };

    let revision = source.host.api_revision;
    let mut snapshots = survey.snapshots.iter_mut();
    if let Some(updated) = snapshots.find(|snapshot| snapshot.host.id == host.id) {
        updated.host.api_revision = revision;
    }
}

fn preview_host(
    survey: &PoolSurvey,
    host: &SurveyedHost,
    options: &RollingUpdateOptions,
) -> Result<(HostUpdatePreview, Option<UpdateError>), ApiError> {
    let version_of = |id| Some(survey.snapshot(id)?.host.agent_version.clone());
    let mut preview = HostUpdatePreview {
        host: host.id,
        name: host.name.clone(),
        steps: Vec::new(),
        agent_version: version_of(host.id),
        new_agent_version: None,
        agent_obstacle: None,
        live_migrated: Vec::new(),
        interrupted: Vec::new(),
        stranded: Vec::new(),
    };
    let status = match host.status() {
        Ok(status) => status,
        Err(obstacle) => return Ok((preview, Some(obstacle))),
    };
    if options.packages && !status.can_upgrade_packages {
        return Ok((
            preview,
            Some(UpdateError::NoPackageManager {
                host: host.name.clone(),
            }),
        ));
    }
    match agent_source(survey, host, status) {
        Ok(source) => preview.new_agent_version = source.and_then(version_of),
        Err(obstacle) => preview.agent_obstacle = Some(obstacle.into()),
    }
    preview.steps = steps(options, preview.new_agent_version.is_some());
    if !preview.steps.contains(&UpdateStep::Drain) {
        return Ok((preview, None));
    }
    let drain = plan_drain(survey, host.id)?;
    let obstacle = check_downtime(&host.name, &drain, &survey.snapshots, options).err();
    for migration in drain.steps.into_iter().flat_map(|step| step.moves) {
        if drain.not_live.contains(&migration.instance) || is_restart(&migration, &survey.snapshots) {
            preview.interrupted.push(migration.name);
        } else {
            preview.live_migrated.push(migration.name);
        }
    }
    preview.stranded = drain.stranded.into_iter().map(|(_, name)| name).collect();
    Ok((preview, obstacle))
}

/// Refuses a drain that would shut down or restart instances without permission.
pub fn check_downtime(
    host: &str,
    drain: &Drain,
    snapshots: &[api::HostSnapshot],
    options: &RollingUpdateOptions,
) -> Result<(), UpdateError> {
    check_stranded(host, &drain.stranded, options)?;

    let migrations = drain.steps.iter().flat_map(|step| &step.moves);
    let restarted = migrations.filter(|migration| is_restart(migration, snapshots));
    match list_names(restarted.map(|migration| migration.name.as_str())) {
        Some(instances) if !options.allow_downtime => Err(UpdateError::NeedsRestart {
            host: host.to_owned(),
            instances,
        }),
        _ => Ok(()),
    }
}

/// Refuses a reboot that would shut down instances without permission.
fn check_stranded(
    host: &str,
    stranded: &[(Uuid, String)],
    options: &RollingUpdateOptions,
) -> Result<(), UpdateError> {
    match list_names(stranded.iter().map(|(_, name)| name.as_str())) {
        Some(instances) if options.reboot && !options.allow_downtime => Err(UpdateError::Stranded {
            host: host.to_owned(),
            instances,
        }),
        _ => Ok(()),
    }
}

/// Returns the host with the newest agent that `host` may install, or `None` if no host offers a newer one.
pub fn agent_source(
    survey: &PoolSurvey,
    host: &SurveyedHost,
    status: &HostUpdateStatus,
) -> Result<Option<Uuid>, UpdateError> {
    let Some(target) = survey.snapshot(host.id).map(|snapshot| &snapshot.host) else {
        return Err(UpdateError::Unreachable {
            host: host.name.clone(),
        });
    };
    let offers_agent = |id| {
        (survey.host(id))
            .is_some_and(|other| other.status().is_ok_and(|status| status.agent_format.is_some()))
    };
    let newer: Vec<_> = (survey.snapshots.iter())
        .map(|snapshot| &snapshot.host)
        .filter(|other| other.arch == target.arch && is_older(&target.agent_version, &other.agent_version))
        .filter(|other| offers_agent(other.id))
        .collect();
    if newer.is_empty() {
        return Ok(None);
    }
    if status.agent_format.is_none() {
        return Err(UpdateError::UnmanagedAgent {
            host: host.name.clone(),
        });
    }
    let trusted = newer
        .into_iter()
        .filter(|other| status.trusted_sources.contains(&other.id));
    let newest = trusted.max_by_key(|other| parse_version(&other.agent_version));
    newest
        .map(|source| Some(source.id))
        .ok_or_else(|| UpdateError::Untrusted {
            host: host.name.clone(),
        })
}

fn steps(options: &RollingUpdateOptions, has_newer_agent: bool) -> Vec<UpdateStep> {
    // Guests outlive a restart of the agent, so updating only the agent needs no drain.
    let drains = options.packages || options.reboot;
    let has_work = drains || has_newer_agent;
    let steps = [
        (UpdateStep::Check, has_work),
        (UpdateStep::Drain, drains),
        (UpdateStep::Packages, options.packages),
        (UpdateStep::Agent, has_newer_agent),
        (UpdateStep::Reboot, options.reboot),
        (UpdateStep::Rejoin, has_work),
        (UpdateStep::Refill, drains),
        (UpdateStep::Verify, has_work),
    ];
    steps
        .into_iter()
        .filter_map(|(step, is_needed)| is_needed.then_some(step))
        .collect()
}
