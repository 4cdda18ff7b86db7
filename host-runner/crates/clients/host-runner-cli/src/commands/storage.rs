//! `storage`: lists, adds and removes the storages of a host.

use std::path::Path;
use std::process::ExitCode;

use api::planner_input::DEFAULT_STORAGE;
use api::{
    AddStorage, AttachCeph, CephHealthStatus, DiskSpec, HostUsage, MountShare, ReplaceCephKey,
    SetDefaultStorage, ShareProtocol, Storage, StorageKind,
};

use super::client::{AgentClient, RequestError};
use super::output::{OnHost, print_json};
use super::storage_names::{describe, list};
use super::table::{Align, Table};
use super::{CommandError, TextFileError, print_notice, text_file};
use crate::args::{CommonArgs, DiskStorageArgs, PoolQueryArgs, ShareArgs, StorageAddCommand, StorageCommand};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Runs a `storage` subcommand.
pub async fn run(common: &CommonArgs, command: StorageCommand) -> Result<ExitCode, CommandError> {
    match command {
        StorageCommand::List { query, all_hosts } => Box::pin(print_list(common, &query, all_hosts)).await?,
        StorageCommand::Add { command } => {
            let requested = requested_name(&command).map(str::to_owned);
            let name = add(common, command).await?.name;
            print_notice(&format!("added storage {name}"));

            if let Some(requested) = requested.filter(|requested| *requested != name) {
                print_notice(&format!(
                    "it is not called {requested}: a storage keeps its first name, and a host uses each name once"
                ));
            }
        }
        StorageCommand::ReplaceKey { storage, keyring } => {
            let body = ReplaceCephKey { key: read(&keyring)? };
            let agent = AgentClient::connect(common, &storage.target).await?;
            let request = agent
                .client
                .replace_ceph_key(&agent.context, &storage.name, &body);
            request.await.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("replaced the key of storage {}", storage.name));
        }
        StorageCommand::Remove(storage) => {
            let agent = AgentClient::connect(common, &storage.target).await?;
            // The agent accepts the removal of an unknown storage, which would hide a typing error.
            let known = agent.client.storages(&agent.context).await;
            let known = known.map_err(|err| agent.wrap_error(err))?;
            if !known.iter().any(|candidate| candidate.name == storage.name) {
                return Err(CommandError::NoSuchStorage { name: storage.name });
            }
            let request = agent.client.remove_storage(&agent.context, &storage.name);
            request.await.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!(
                "removed storage {}; its data is unchanged",
                storage.name
            ));
        }
        StorageCommand::SetDefault(storage) => {
            let agent = AgentClient::connect(common, &storage.target).await?;
            let body = SetDefaultStorage {
                storage: storage.name,
            };
            let request = agent.client.set_default_storage(&agent.context, &body);
            request.await.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!(
                "new data on {} goes to {}",
                agent.host_name(),
                describe(&body.storage)
            ));
        }
        StorageCommand::Evacuate {
            storage,
            dry_run,
            confirm,
            wait,
        } => {
            let agent = AgentClient::connect(common, &storage.target).await?;
            Box::pin(super::evacuation::run(
                &agent,
                &storage.name,
                (!dry_run).then_some(confirm),
                wait,
            ))
            .await?;
        }
        StorageCommand::Reopen(storage) => {
            let agent = AgentClient::connect(common, &storage.target).await?;
            let request = agent.client.reopen_storage(&agent.context, &storage.name);
            request.await.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("storage {} takes new data again", storage.name));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Names the storages after their host, as in `kvm-02 (ssd, hdd)`. Empty without any.
pub(super) fn suffix(storages: &[String]) -> String {
    if storages.is_empty() {
        return String::new();
    }
    format!(" ({})", list(storages))
}

/// Gives new disks the storages that the options name.
pub(super) fn assign(
    disks: &mut [DiskSpec],
    for_all: Option<&str>,
    args: &DiskStorageArgs,
) -> Result<(), RequestError> {
    let chosen = args.by_index(disks.len(), for_all);
    if chosen.len() > disks.len() {
        let index = chosen.len() - 1;
        let message = format!(
            "--disk-storage names disk {index}, which the instance does not have; the first disk is 0"
        );
        return Err(super::refusal(api::ErrorCode::OutOfRange, message));
    }

    for (disk, storage) in disks.iter_mut().zip(chosen) {
        disk.storage = storage.or(disk.storage.take());
    }
    Ok(())
}

fn requested_name(command: &StorageAddCommand) -> Option<&str> {
    let storage = match command {
        StorageAddCommand::Folder { storage, .. } => storage,
        StorageAddCommand::Nfs(share) | StorageAddCommand::Smb { share, .. } => &share.storage,
        StorageAddCommand::Ceph(args) => &args.storage,
    };
    storage.name.as_deref()
}

async fn add(common: &CommonArgs, command: StorageAddCommand) -> Result<Storage, CommandError> {
    match command {
        StorageAddCommand::Folder { storage, path } => {
            let agent = AgentClient::connect(common, &storage.target).await?;
            let body = AddStorage {
                path,
                name: storage.name,
            };
            let added = agent.client.add_storage(&agent.context, &body).await;
            Ok(added.map_err(|err| agent.wrap_error(err))?)
        }
        StorageAddCommand::Nfs(share) => mount(common, ShareProtocol::Nfs, share, None, None).await,
        StorageAddCommand::Smb {
            share,
            user,
            password_file,
        } => {
            let password = password_file.as_deref().map(read).transpose()?;
            let password = password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
            mount(common, ShareProtocol::Smb, share, user, password).await
        }
        StorageAddCommand::Ceph(args) => {
            let body = AttachCeph {
                name: args.storage.name,
                monitors: args.monitors,
                pool: args.pool,
                user: args.user,
                // This field takes a keyring as well as a bare key.
                key: Some(read(&args.keyring)?),
                config: args.conf.as_deref().map(read).transpose()?,
                keyring: None,
            };
            let agent = AgentClient::connect(common, &args.storage.target).await?;
            let added = agent.client.attach_ceph(&agent.context, &body).await;
            Ok(added.map_err(|err| agent.wrap_error(err))?)
        }
    }
}

async fn mount(
    common: &CommonArgs,
    protocol: ShareProtocol,
    args: ShareArgs,
    user: Option<String>,
    password: Option<String>,
) -> Result<Storage, CommandError> {
    let agent = AgentClient::connect(common, &args.storage.target).await?;
    let body = MountShare {
        name: args.storage.name,
        protocol,
        server: args.server,
        share: args.share,
        version: args.protocol_version,
        user,
        password,
    };
    let added = agent.client.mount_share(&agent.context, &body).await;
    Ok(added.map_err(|err| agent.wrap_error(err))?)
}

fn read(path: &Path) -> Result<String, TextFileError> {
    text_file::read(path, FILE_BYTES_MAX)
}

async fn print_list(common: &CommonArgs, query: &PoolQueryArgs, all_hosts: bool) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &query.target).await?;
    let read = async |host: &AgentClient| {
        let storages = host.client.storages(&host.context).await?;
        Ok((host.client.snapshot(&host.context).await?.usage, storages))
    };

    let hosts = if all_hosts {
        agent.on_each_host(read).await?
    } else {
        let own = read(&agent).await.map_err(|err| agent.wrap_error(err))?;
        vec![(agent.clone(), own)]
    };
    if !all_hosts && !agent.is_pinned() && agent.hosts().len() > 1 {
        let host = agent.host_name();
        print_notice(&format!("showing only {host}; --all-hosts lists the whole pool"));
    }

    if query.output.json {
        let rows = (hosts.iter())
            .flat_map(|(host, (_, storages))| storages.iter().map(|storage| OnHost::new(host, storage)));
        return print_json(&rows.collect::<Vec<_>>());
    }

    let mut alignments = [Align::Left; 8];
    alignments[4..7].fill(Align::Right);
    let mut table = Table::new(0, &alignments);
    table.row([
        "NAME",
        "HOST",
        "TYPE",
        "LOCATION",
        "SIZE",
        "FREE",
        "ALLOCATED",
        "STATUS",
    ]);
    for (host, (usage, storages)) in &hosts {
        add_rows(&mut table, host.host_name(), usage, storages);
    }
    Ok(super::print(&table.to_string())?)
}

fn add_rows(table: &mut Table, host: &str, usage: &HostUsage, storages: &[Storage]) {
    let is_default = !storages.iter().any(|storage| storage.is_default);
    table.row([
        DEFAULT_STORAGE.to_owned(),
        host.to_owned(),
        "local".to_owned(),
        "-".to_owned(),
        usage.disk_total_mib.to_string(),
        usage
            .disk_available_mib
            .unwrap_or(usage.disk_free_mib)
            .to_string(),
        usage.disk_promised_mib.to_string(),
        if is_default { "online, default" } else { "online" }.to_owned(),
    ]);

    for storage in storages {
        let kind = match storage.kind {
            StorageKind::Directory => "folder",
            StorageKind::Nfs => "nfs",
            StorageKind::Smb => "smb",
            StorageKind::Ceph => "ceph",
            StorageKind::Unknown => "unknown",
        };
        table.row([
            storage.name.clone(),
            host.to_owned(),
            kind.to_owned(),
            storage.source.clone().unwrap_or_else(|| storage.path.clone()),
            storage.total_mib.to_string(),
            storage.available_mib.to_string(),
            storage.promised_mib.to_string(),
            format_status(storage) + format_role(storage),
        ]);
    }
}

fn format_role(storage: &Storage) -> &'static str {
    if storage.is_evacuated {
        ", takes no new data"
    } else if storage.is_default {
        ", default"
    } else {
        ""
    }
}

fn format_status(storage: &Storage) -> String {
    if let Some(problem) = &storage.problem {
        return format!("unavailable: {problem}");
    }
    let health = storage.ceph.as_ref().and_then(|ceph| ceph.health.as_ref());
    let Some(health) = health.filter(|health| health.status != CephHealthStatus::Ok) else {
        return "online".to_owned();
    };
    let severity = if health.status == CephHealthStatus::Error {
        "error"
    } else {
        "warning"
    };
    let checks: Vec<&str> = health.checks.iter().map(|check| check.summary.as_str()).collect();
    format!("{severity}: {}", checks.join("; "))
}
