//! Finds, creates and replaces the pool's recovery key.
//!
//! A new private key is in the user's hands before any host gets its public half, so that no failure can leave
//! backups that nobody can decrypt.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use age::x25519::Identity;
use api::{BackupConfig, BackupJobSet, ErrorCode};

use super::backup_jobs::{fetch_jobs, publish_jobs};
use super::client::{AgentClient, RequestError};
use super::output::confirm;
use super::{CommandError, print_notice, refusal, text_file};
use crate::args::ConfirmArgs;
use crate::sys::fs::{file_error, write_atomic};

const FILE_BYTES_MAX: u64 = 64 * 1024;
/// How long `replace-key` waits for the hosts to store the new key beside all backups.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(20);
const NEW_KEY_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Reads the private key from a file, which may have comments like those of `age-keygen`.
pub(super) fn read_private(path: &Path) -> Result<String, RequestError> {
    let text = text_file::read(path, FILE_BYTES_MAX)?;
    let key = (text.lines().map(str::trim)).find(|line| line.parse::<Identity>().is_ok());
    key.map(str::to_owned).ok_or_else(|| no_key_in(path))
}

fn read_public(path: &Path) -> Result<String, RequestError> {
    let identity: Identity = read_private(path)?.parse().map_err(|_| no_key_in(path))?;
    Ok(identity.to_public().to_string())
}

fn no_key_in(path: &Path) -> RequestError {
    let file = text_file::InputName(path);
    let message = format!("{file} contains no recovery key; a key starts with AGE-SECRET-KEY-1");
    refusal(ErrorCode::MalformedRequest, message)
}

/// Returns the public key in `file`, or `None` if there is no such file yet.
fn public_key_in(file: Option<&Path>) -> Result<Option<String>, RequestError> {
    let file = file.filter(|path| path.as_os_str() == "-" || path.symlink_metadata().is_ok());
    file.map(read_public).transpose()
}

/// Generates a key, saves it in `file` or prints it, and returns its public half.
async fn generate(agent: &AgentClient, file: Option<&Path>) -> Result<String, CommandError> {
    let key = agent.client.recovery_key(&agent.context).await;
    let key = key.map_err(|err| agent.wrap_error(err))?;
    if let Some(file) = file {
        let path = std::path::absolute(file).map_err(file_error("write", file))?;
        write_atomic(&path, format!("{}\n", key.private).as_bytes())?;
        print_notice(&format!("saved the recovery key in {}", file.display()));
    } else {
        // Unlike `print`, this fails if nobody reads the output.
        super::write_stdout(&key.private)?;
    }
    print_notice("store the recovery key outside the pool: only it decrypts the backups of a failed host");
    Ok(key.public)
}

/// Returns the public key for new backup settings: `preferred`, or else the one that the pool uses, or else a
/// new one. `may_print` permits printing a new key if there is no file for it.
pub(super) async fn public_key(
    agent: &AgentClient,
    preferred: Option<&str>,
    jobs: &BackupJobSet,
    file: Option<&Path>,
    may_print: bool,
) -> Result<String, CommandError> {
    let mut in_use = preferred.map(str::to_owned);
    in_use = in_use.or_else(|| jobs.pool_recovery_key().map(str::to_owned));
    if in_use.is_none() {
        let settings = settings_outside_jobs(agent).await.into_iter().next();
        in_use = settings.map(|(_, config)| config.recovery_key);
    }
    match (in_use, public_key_in(file)?) {
        (Some(in_use), Some(in_file)) if in_use != in_file => {
            let message = "the pool uses another recovery key than the one in --key-file; leave the option \
                           out, or run `millpondctl backup replace-key`";
            Err(refusal(ErrorCode::ConflictingSpec, message).into())
        }
        (Some(in_use), None) if file.is_some() => {
            let message = format!(
                "cannot save the recovery key: the pool already uses {in_use}, whose private half no host \
                 has; leave --key-file out, or run `millpondctl backup replace-key`"
            );
            Err(refusal(ErrorCode::ConflictingSpec, message).into())
        }
        (Some(key), _) | (None, Some(key)) => Ok(key),
        (None, None) if file.is_none() && !may_print => {
            let message = "the pool has no recovery key yet; with --json, name a file for it with --key-file";
            Err(refusal(ErrorCode::MalformedRequest, message).into())
        }
        (None, None) => generate(agent, file).await,
    }
}

/// Returns the 0.4.0 hosts that have backup settings of their own, and reports those that do not answer.
async fn settings_outside_jobs(agent: &AgentClient) -> Vec<(AgentClient, BackupConfig)> {
    let requests = agent.hosts().into_iter().map(async |host: AgentClient| {
        let status = host.client.backups(&host.context).await;
        match status {
            Ok(status) => status
                .settings_outside_jobs()
                .map(|config| (host, config.clone())),
            Err(err) => {
                print_notice(&format!(
                    "cannot read the backup settings of {}: {err}",
                    host.host_name()
                ));
                None
            }
        }
    });
    futures::future::join_all(requests)
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Replaces the key in the pool's jobs, and in the own settings of 0.4.0 hosts.
pub(super) async fn replace(
    agent: &AgentClient,
    file: Option<&Path>,
    confirmation: ConfirmArgs,
) -> Result<(), CommandError> {
    let (mut jobs, settings) = (fetch_jobs(agent).await?, settings_outside_jobs(agent).await);
    let of_jobs = jobs.jobs.iter().map(|job| job.recovery_key.clone());
    let of_hosts = settings.iter().map(|(_, config)| config.recovery_key.clone());
    let in_use: Vec<String> = of_jobs.chain(of_hosts).collect();
    if in_use.is_empty() {
        let message = "the pool has no recovery key; `millpondctl backup job set` creates one";
        return Err(refusal(ErrorCode::WrongState, message).into());
    }
    let in_file = public_key_in(file)?;
    if in_file
        .as_ref()
        .is_some_and(|key| in_use.iter().all(|used| used == key))
    {
        let message = "--key-file contains the current recovery key; name a new file";
        return Err(refusal(ErrorCode::ConflictingSpec, message).into());
    }
    confirm(confirmation, "replace the pool's recovery key")?;
    let key = match in_file {
        Some(key) => key,
        None => generate(agent, file).await?,
    };
    jobs.rotate_key(key.clone(), crate::sys::clock::now());
    publish_jobs(agent, &jobs).await?;
    for (host, mut config) in settings {
        let context = host.editing("", Some(&config));
        config.recovery_key.clone_from(&key);
        let enabled = host.client.enable_backups(&context, &config).await;
        enabled.map_err(|err| host.wrap_error(err))?;
    }
    print_notice("replaced the recovery key");

    let remaining = wait_for_new_key(agent).await?;
    if !remaining.is_empty() {
        print_notice(&format!(
            "warning: keep the old key, which some backups of {} still need; the hosts keep trying to reach them",
            remaining.join(", ")
        ));
    }
    Ok(())
}

/// Waits until the new key opens all restore points. Returns the instances of those that it does not open in time.
async fn wait_for_new_key(agent: &AgentClient) -> Result<Vec<String>, RequestError> {
    let deadline = Instant::now() + NEW_KEY_TIMEOUT;
    loop {
        let list = agent.client.restore_points(&agent.context).await;
        let points = list.map_err(|err| agent.wrap_error(err))?.points.into_iter();
        let remaining: BTreeSet<String> = points
            .filter(|point| point.needs_earlier_key)
            .map(|point| point.info.name)
            .collect();

        if remaining.is_empty() || Instant::now() >= deadline {
            return Ok(remaining.into_iter().collect());
        }
        tokio::time::sleep(NEW_KEY_POLL_INTERVAL).await;
    }
}
