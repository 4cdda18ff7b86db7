//! `backup target` and `backup offsite`: manage S3 and SFTP targets, and the off-site copies of jobs.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use api::{
    BackupDestination, BackupJob, BackupRetention, OffsiteCopy, OffsiteCopyStatus, RemoteTarget,
    RemoteTargetFailure, RemoteTargetSpec, S3Bucket, SetRemoteTarget, SftpFolder,
};
use uuid::Uuid;

use super::backup_targets::{choose_target, find_target, list_targets};
use super::client::{AgentClient, RequestError};
use super::formatting::sanitize_line;
use super::lookup::find_by_name_or_id;
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, backup_lock, edit, print, print_notice, text_file};
use crate::args::{
    BackupTargetCommand, CommonArgs, OffsiteCommand, SetOffsiteArgs, SetS3TargetArgs, SetSftpTargetArgs,
};

const FILE_BYTES_MAX: u64 = 1 << 20;
const SSH_PORT: u16 = 22;

/// Runs a `backup target` subcommand.
pub async fn run_target(common: &CommonArgs, command: BackupTargetCommand) -> Result<ExitCode, CommandError> {
    match command {
        BackupTargetCommand::List(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let targets = list_targets(&agent).await?;
            if args.output.json {
                print_json(&targets)?;
            } else {
                let locks = Box::pin(backup_lock::describe_locks(&agent)).await;
                print(&format_targets(targets, &locks))?;
            }
        }
        BackupTargetCommand::SetS3(args) => Box::pin(set_s3(common, args)).await?,
        BackupTargetCommand::SetSftp(args) => return Box::pin(set_sftp(common, args)).await,
        BackupTargetCommand::Test(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let target = find_target(&agent, &args.name).await?;
            if let Some(failure) = test(&agent, target.id, target.spec).await? {
                return Ok(report(&failure));
            }
            print_notice("the host can list, write, read and delete");
        }
        BackupTargetCommand::Lock(args) => Box::pin(backup_lock::lock(common, args)).await?,
        BackupTargetCommand::Unlock(args) => Box::pin(backup_lock::unlock(common, args)).await?,
        BackupTargetCommand::LockPoints(args) => Box::pin(backup_lock::list_points(common, args)).await?,
        BackupTargetCommand::Delete(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let target = find_target(&agent, &args.name).await?;
            let deleted = agent.client.delete_remote_target(&agent.context, target.id).await;
            deleted.map_err(|err| agent.wrap_error(err))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set_s3(common: &CommonArgs, args: SetS3TargetArgs) -> Result<(), CommandError> {
    let read = |path: &Path| text_file::read(path, FILE_BYTES_MAX);
    let secret = args.secret_file.as_deref().map(read).transpose()?;

    let agent = AgentClient::connect(common, &args.named.target).await?;
    let (id, current) = stored_target(&agent, &args.named.name).await?;
    let stored = current.as_ref().and_then(|spec| spec.s3.as_ref());

    let object = format!("S3 target {}", args.named.name);
    let required = |given, setting: fn(&S3Bucket) -> &String, option: &str| {
        edit::required(given, stored.map(setting).cloned(), option, &object)
    };
    let is_dns_style = stored.is_some_and(|s3| s3.is_dns_style);
    let ca_certificate = stored.and_then(|s3| s3.ca_certificate.clone());
    let bucket = S3Bucket {
        endpoint: required(args.endpoint, |s3| &s3.endpoint, "--endpoint")?,
        bucket: required(args.bucket, |s3| &s3.bucket, "--bucket")?,
        prefix: (args.prefix.or(stored.map(|s3| s3.prefix.clone()))).unwrap_or_default(),
        region: (args.region.or(stored.map(|s3| s3.region.clone()))).unwrap_or_default(),
        access_key_id: required(args.access_key_id, |s3| &s3.access_key_id, "--access-key-id")?,
        is_dns_style: edit::switch(args.dns_style, args.no_dns_style, is_dns_style),
        ca_certificate: edit::file_contents(args.ca_file.as_ref(), ca_certificate, FILE_BYTES_MAX)?,
    };

    let request = SetRemoteTarget {
        spec: RemoteTargetSpec {
            name: args.named.name,
            s3: Some(bucket),
            sftp: None,
        },
        secret_access_key: secret.map(|secret| secret.trim().to_owned()),
    };
    Ok(save(&agent, id, &request, current.as_ref()).await?)
}

async fn set_sftp(common: &CommonArgs, args: SetSftpTargetArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.named.target).await?;
    let (id, current) = stored_target(&agent, &args.named.name).await?;
    let stored = current.as_ref().and_then(|spec| spec.sftp.as_ref());

    let object = format!("SFTP target {}", args.named.name);
    let required = |given, setting: fn(&SftpFolder) -> &String, option: &str| {
        edit::required(given, stored.map(setting).cloned(), option, &object)
    };
    let folder = SftpFolder {
        host: required(args.server, |sftp| &sftp.host, "--server")?,
        port: args.port.or(stored.map(|sftp| sftp.port)).unwrap_or(SSH_PORT),
        user: required(args.user, |sftp| &sftp.user, "--user")?,
        path: required(args.path, |sftp| &sftp.path, "--path")?,
        host_key: None,
    };
    let spec = |host_key| RemoteTargetSpec {
        name: args.named.name.clone(),
        s3: None,
        sftp: Some(SftpFolder {
            host_key,
            ..folder.clone()
        }),
    };

    // Without a host key, the test ends as soon as the server has presented one.
    let failure = test(&agent, id, spec(None)).await?;
    let Some(presented) = failure.as_ref().and_then(|failure| failure.host_key.clone()) else {
        return Ok(failure.as_ref().map_or(ExitCode::FAILURE, report));
    };
    let is_trusted = match &args.fingerprint {
        Some(fingerprint) => *fingerprint == presented.fingerprint,
        None => stored.is_some_and(|sftp| sftp.host_key.as_ref() == Some(&presented.key)),
    };
    if !is_trusted {
        print_notice(&sanitize_line(&format!(
            "nothing was saved: the server's host key is {}; if `ssh-keygen -lf` on the server prints the same, pass it as --fingerprint",
            presented.fingerprint
        )));
        return Ok(ExitCode::FAILURE);
    }
    let request = SetRemoteTarget {
        spec: spec(Some(presented.key)),
        secret_access_key: None,
    };
    save(&agent, id, &request, current.as_ref()).await?;
    let key = agent.client.remote_target_key(&agent.context, id).await;
    print(&sanitize_line(
        &key.map_err(|err| agent.wrap_error(err))?.public_key,
    ))?;
    Ok(ExitCode::SUCCESS)
}

async fn save(
    agent: &AgentClient,
    id: Uuid,
    request: &SetRemoteTarget,
    stored: Option<&RemoteTargetSpec>,
) -> Result<(), RequestError> {
    let context = agent.editing("/spec", stored);
    let saved = agent.client.set_remote_target(&context, id, request).await;
    saved.map_err(|err| agent.wrap_error(err))?;
    print_notice("saved; check the connection with `millpondctl backup target test`");
    Ok(())
}

async fn test(
    agent: &AgentClient,
    id: Uuid,
    spec: RemoteTargetSpec,
) -> Result<Option<RemoteTargetFailure>, RequestError> {
    let request = SetRemoteTarget {
        spec,
        secret_access_key: None,
    };
    let test = agent
        .client
        .test_remote_target(&agent.context, id, &request)
        .await;
    Ok(test.map_err(|err| agent.wrap_error(err))?.failure)
}

fn report(failure: &RemoteTargetFailure) -> ExitCode {
    print_notice(&sanitize_line(&format!("{}; {}", failure.cause, failure.remedy)));
    ExitCode::FAILURE
}

/// Returns the ID and the settings of the target with exactly this name, or else a new ID.
async fn stored_target(
    agent: &AgentClient,
    name: &str,
) -> Result<(Uuid, Option<RemoteTargetSpec>), RequestError> {
    let targets = list_targets(agent).await?;
    if targets.iter().all(|target| target.spec.name != name) {
        return Ok((Uuid::now_v7(), None));
    }
    let target = choose_target(&targets, name)?;
    Ok((target.id, Some(target.spec)))
}

fn format_targets(targets: Vec<RemoteTarget>, locks: &BTreeMap<Uuid, String>) -> String {
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["NAME", "LOCATION", "ID", "LOCK"]);
    for RemoteTarget { id, spec, .. } in targets {
        let s3 = (spec.s3).map(|s3| {
            format!(
                "{}/{}/{}",
                s3.endpoint.trim_end_matches('/'),
                s3.bucket,
                s3.prefix
            )
        });
        let sftp = (spec.sftp).map(|sftp| format!("{}@{}:{}", sftp.user, sftp.host, sftp.path));
        table.row([
            spec.name,
            s3.or(sftp).unwrap_or_default(),
            id.to_string(),
            locks.get(&id).cloned().unwrap_or_else(|| "none".to_owned()),
        ]);
    }
    table.to_string()
}

/// Runs a `backup offsite` subcommand.
pub async fn run_offsite(common: &CommonArgs, command: OffsiteCommand) -> Result<ExitCode, CommandError> {
    let (job, settings) = match &command {
        OffsiteCommand::List(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let status = agent.client.backups(&agent.context).await;
            let status = status.map_err(|err| agent.wrap_error(err))?;
            if args.output.json {
                let jobs = status.jobs.into_iter().flatten();
                print_json(&jobs.filter(|job| job.offsite.is_some()).collect::<Vec<_>>())?;
            } else {
                print(&format_copies(status))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        OffsiteCommand::Set(args) => (&args.job, Some(args)),
        OffsiteCommand::Disable(job) => (job, None),
    };
    let agent = AgentClient::connect(common, &job.target).await?;
    let jobs = agent.client.backup_jobs(&agent.context).await;
    let jobs = jobs.map_err(|err| agent.wrap_error(err))?.jobs;
    let candidates = jobs.iter().map(|job| (job.id, job.spec.name.as_str(), job));
    let job = find_by_name_or_id("backup job", "in this pool", candidates, &job.name)
        .map_err(RequestError::from)?;
    let stored = stored_offsite_copy(&agent, job).await?;
    let copy = match settings {
        Some(args) => Some(offsite_copy(&agent, job, stored.as_ref(), args).await?),
        None => None,
    };
    let context = agent.editing("", stored.as_ref());
    let changed = agent
        .client
        .set_offsite_copy(&context, job.id, copy.as_ref())
        .await;
    print(&format_copies(changed.map_err(|err| agent.wrap_error(err))?))?;
    Ok(ExitCode::SUCCESS)
}

async fn stored_offsite_copy(
    agent: &AgentClient,
    job: &BackupJob,
) -> Result<Option<OffsiteCopy>, RequestError> {
    let status = agent.client.backups(&agent.context).await;
    let jobs = status.map_err(|err| agent.wrap_error(err))?.jobs;
    let listed = jobs.into_iter().flatten().find(|status| status.job.id == job.id);
    Ok(listed.and_then(|status| Some(status.offsite?.copy)))
}

async fn offsite_copy(
    agent: &AgentClient,
    job: &BackupJob,
    stored: Option<&OffsiteCopy>,
    args: &SetOffsiteArgs,
) -> Result<OffsiteCopy, RequestError> {
    let given_target = match &args.to {
        Some(folder) if folder.starts_with('/') => Some(BackupDestination {
            folder: folder.clone(),
            machine: None,
        }),
        Some(name) => Some(BackupDestination::remote(find_target(agent, name).await?.id)),
        None => None,
    };
    let object = format!("the off-site copy of {}", job.spec.name);
    let retention = stored.map_or(job.spec.retention, |copy| copy.retention);
    Ok(OffsiteCopy {
        target: edit::required(
            given_target,
            stored.map(|copy| copy.target.clone()),
            "--to",
            &object,
        )?,
        retention: BackupRetention {
            last: args.last.or(retention.last),
            hourly: args.hourly.or(retention.hourly),
            daily: args.daily.unwrap_or(retention.daily),
            weekly: args.weekly.unwrap_or(retention.weekly),
            monthly: args.monthly.unwrap_or(retention.monthly),
        },
        upload_mbit_per_s: edit::optional(args.upload_limit, stored.and_then(|copy| copy.upload_mbit_per_s)),
    })
}

fn format_copies(status: api::BackupStatus) -> String {
    let targets = status.remote_targets.unwrap_or_default();
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["JOB", "TARGET", "COPIED", "STATE"]);
    for job in status.jobs.into_iter().flatten() {
        let Some(offsite) = job.offsite else {
            continue;
        };
        let destination = &offsite.copy.target;
        let remote = targets
            .iter()
            .find(|target| Some(target.id) == destination.remote_target());
        let name = remote.map(|target| target.spec.name.clone());
        let name = name.or(destination.machine.map(|host| format!("host {host}")));
        table.row([
            job.job.spec.name,
            name.unwrap_or_else(|| destination.folder.clone()),
            offsite
                .copied_at
                .map(|at| format!("{:.0}", at.0))
                .unwrap_or_default(),
            describe_state(&offsite),
        ]);
    }
    table.to_string()
}

fn describe_state(status: &OffsiteCopyStatus) -> String {
    match &status.problem {
        Some(problem) => format!("failed: {}", problem.message),
        None if status.is_late => "late".to_owned(),
        None if status.pending_since.is_some() => "copying".to_owned(),
        None if status.copied_at.is_some() => "up to date".to_owned(),
        None => "not run yet".to_owned(),
    }
}
