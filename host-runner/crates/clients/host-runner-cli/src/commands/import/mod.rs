//! `import`: lists and imports the VMs of other hypervisors and of files.

mod upload;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use api::client::ClientError;
use api::{
    AfterImport, ApiError, ErrorCode, ImportEffect, ImportNote, ImportSource, ImportSourceKind, InstanceSpec,
    SourceServer, SourceVm, StartImport, Task, TaskState, VmFormat,
};
use pool_ops::imports::{Import, start_all};
use uuid::Uuid;
use vm_formats::vhdx::{self, Generation};

use super::client::{AgentClient, RequestError};
use super::table::{Align, Table};
use super::task::wire_name;
use super::{CommandError, error_chain, print, print_notice, text_file};
use crate::args::{
    CommonArgs, ImportCommand, ImportNetwork, ImportSourceArgs, ImportStartArgs, SourceAddress,
};
use crate::sys::fs::file_error;

const PASSWORD_BYTES_MAX: u64 = 4096;
/// Tasks are polled at a hundredth of the time that they have run, within these limits.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Errors of `import`.
#[derive(Debug, thiserror::Error)]
pub enum ImportCommandError {
    #[error("{0}; if that is the server's key, repeat the command with --fingerprint")]
    UnknownHostKey(String),
    #[error(
        "{0}; use --password-file, or add the output of `millpondctl import key` to the server's authorized_keys"
    )]
    KeyRefused(String),
    #[error(transparent)]
    Upload(ApiError),
    #[error("the source has no VM that can be imported; `millpondctl import list` shows why")]
    NoVms,
    #[error("the source has no VM {0:?}; `millpondctl import list` shows its VMs")]
    VmNotFound(String),
    #[error("several VMs are called {0:?}; use the ID")]
    AmbiguousName(String),
    #[error("the source has {0} VMs; name those to import, or use --all")]
    NoSelection(usize),
    #[error("--name needs exactly one VM")]
    NameForSeveral,
}

/// Runs an `import` subcommand.
pub async fn run(common: &CommonArgs, command: ImportCommand) -> Result<ExitCode, CommandError> {
    match command {
        ImportCommand::Start(args) => return Box::pin(start(common, &args)).await,
        ImportCommand::Key(target) => {
            let agent = AgentClient::connect(common, &target).await?;
            let key = agent.client.import_key(&agent.context).await;
            print(&key.map_err(|err| agent.wrap_error(err))?.public_key)?;
        }
        ImportCommand::List(args) => {
            let (_, _, vms) = Box::pin(scan(common, &args.source)).await?;
            if args.json {
                print(&serde_json::to_string_pretty(&vms)?)?;
            } else {
                print(&format_vms(&vms))?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn scan(
    common: &CommonArgs,
    args: &ImportSourceArgs,
) -> Result<(AgentClient, ImportSource, Vec<SourceVm>), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let source = resolve_source(&agent, args).await?;
    match agent.client.scan_import_source(&agent.context, &source).await {
        Ok(vms) => Ok((agent, source, vms)),
        Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::HostKeyUnknown => {
            Err(ImportCommandError::UnknownHostKey(error.message).into())
        }
        Err(ClientError::Refused { error, .. })
            if error.code == ErrorCode::AuthenticationFailed && args.password_file.is_none() =>
        {
            Err(ImportCommandError::KeyRefused(error.message).into())
        }
        Err(err) => Err(agent.wrap_error(err).into()),
    }
}

/// Turns the arguments into a source, uploading local files if the agent is on another host.
async fn resolve_source(agent: &AgentClient, args: &ImportSourceArgs) -> Result<ImportSource, CommandError> {
    let mut source = ImportSource {
        kind: ImportSourceKind::Files,
        server: None,
        path: None,
        upload: None,
    };
    match &args.source {
        SourceAddress::Local(path) => {
            let path = std::path::absolute(path).map_err(file_error("find", path))?;
            if agent.is_local() {
                source.path = Some(path.to_string_lossy().into_owned());
            } else {
                source.kind = ImportSourceKind::Upload;
                source.upload = Some(upload::upload(agent, &path).await?);
            }
        }
        SourceAddress::Reachable { kind, server, path } => {
            let password = args
                .password_file
                .as_deref()
                .map(|file| text_file::read(file, PASSWORD_BYTES_MAX));
            let password = password.transpose().map_err(RequestError::from)?;
            (source.kind, source.path) = (*kind, path.clone());
            source.server = server.as_ref().map(|server| SourceServer {
                address: server.host.clone(),
                port: server.port,
                user: server.user.clone().unwrap_or_else(|| "root".to_owned()),
                password: password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()),
                fingerprint: args.fingerprint.clone(),
            });
        }
    }
    Ok(source)
}

fn format_note(note: &ImportNote) -> String {
    let subject = if note.subject.is_empty() {
        wire_name(note.topic)
    } else {
        note.subject.clone()
    };
    format!("{} ({subject}): {}", wire_name(note.effect), note.message)
}

fn format_vms(vms: &[SourceVm]) -> String {
    if vms.is_empty() {
        return "the source has no VMs".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["ID", "NAME", "VCPUS", "MEMORY", "DISKS", "IMPORT"]);
    let mut notes = Table::new(0, &[Align::Left; 2]);
    for vm in vms {
        let describe =
            |field: fn(&InstanceSpec) -> String| vm.spec.as_ref().map_or_else(|| "-".to_owned(), field);
        table.row([
            vm.id.clone(),
            vm.name.clone(),
            describe(|spec| spec.vcpus.to_string()),
            describe(|spec| spec.memory_mib.to_string()),
            describe(|spec| {
                spec.disks
                    .iter()
                    .map(|disk| disk.size_mib.to_string())
                    .collect::<Vec<_>>()
                    .join(", ")
            }),
            (if vm.can_import() { "ready" } else { "blocked" }).to_owned(),
        ]);
        for note in &vm.notes {
            notes.row([vm.name.clone(), format_note(note)]);
        }
    }
    format!("{table}\n{notes}").trim_end().to_owned()
}

fn select<'a>(vms: &'a [SourceVm], args: &ImportStartArgs) -> Result<Vec<&'a SourceVm>, ImportCommandError> {
    let find = |wanted: &String| {
        let mut named = vms.iter().filter(|vm| vm.name == *wanted);
        match (vms.iter().find(|vm| vm.id == *wanted), named.next(), named.next()) {
            (Some(vm), ..) | (None, Some(vm), None) => Ok(vm),
            (None, Some(_), Some(_)) => Err(ImportCommandError::AmbiguousName(wanted.clone())),
            (None, None, _) => Err(ImportCommandError::VmNotFound(wanted.clone())),
        }
    };
    let selected: Vec<_> = if args.all {
        let (ready, blocked): (Vec<_>, Vec<_>) = vms.iter().partition(|vm| vm.can_import());
        for vm in blocked {
            let cause = vm.notes.iter().find(|note| note.effect == ImportEffect::Blocked);
            print_notice(&format!(
                "{}: skipped: {}",
                vm.name,
                cause.map_or("", |note| &note.message)
            ));
        }
        ready
    } else if !args.vms.is_empty() {
        args.vms.iter().map(find).collect::<Result<_, _>>()?
    } else if vms.len() <= 1 {
        vms.iter().collect()
    } else {
        return Err(ImportCommandError::NoSelection(vms.len()));
    };
    match selected.len() {
        0 => Err(ImportCommandError::NoVms),
        2.. if args.name.is_some() => Err(ImportCommandError::NameForSeveral),
        _ => Ok(selected),
    }
}

fn with_storages(mut spec: InstanceSpec, args: &ImportStartArgs) -> Result<InstanceSpec, CommandError> {
    super::storage::assign(&mut spec.disks, args.storage.as_deref(), &args.disk_storages)?;
    Ok(spec)
}

/// Applies the options to a VM's proposed spec.
fn adjusted_spec(vm: &SourceVm, args: &ImportStartArgs) -> Option<InstanceSpec> {
    let mut spec = vm.spec.clone()?;
    if let (VmFormat::Vhdx, Some(generation)) = (vm.format, args.generation) {
        let generation = if generation == 1 {
            Generation::One
        } else {
            Generation::Two
        };
        spec.hardware = vhdx::propose("disk.vhdx", generation).ok()?.spec.hardware;
    }
    if let Some(name) = &args.name {
        spec.name.clone_from(name);
    }
    if let (Some(choice), Some(first)) = (args.network, spec.networks.first_mut()) {
        let is_lan = choice == ImportNetwork::Lan;
        first.lan = is_lan.then(|| first.lan.take().unwrap_or_default());
        if let Some(nic) = spec.hardware_mut().nics.first_mut() {
            nic.isolated_network = None;
            nic.trunk.retain(|_| is_lan);
        }
    }
    Some(spec)
}

async fn start(common: &CommonArgs, args: &ImportStartArgs) -> Result<ExitCode, CommandError> {
    let (agent, source, vms) = scan(common, &args.source).await?;
    let selected = select(&vms, args)?;
    let then = match (args.test_boot, args.start) {
        (true, _) => AfterImport::TestBoot,
        (_, true) => AfterImport::Start,
        _ => AfterImport::StayStopped,
    };

    // All of them first, so that an option which does not fit one VM starts none.
    let mut imports = Vec::new();
    for vm in &selected {
        let is_change =
            |note: &&ImportNote| matches!(note.effect, ImportEffect::Changed | ImportEffect::Dropped);
        for note in vm.notes.iter().filter(is_change) {
            print_notice(&format!("{}: {}", vm.name, format_note(note)));
        }
        let request = StartImport {
            source: source.clone(),
            vm: vm.id.clone(),
            spec: (adjusted_spec(vm, args).map(|spec| with_storages(spec, args))).transpose()?,
            then,
        };
        imports.push(Import {
            host: agent.host_id(),
            id: Uuid::now_v7(),
            request,
        });
    }

    let mut tasks = Vec::new();
    let started = Box::pin(start_all(&agent, &agent.context, &imports)).await;
    for (vm, result) in selected.iter().zip(started) {
        match result {
            Ok(task) => tasks.push(task),
            Err(err) => print_notice(&format!("{}: {}", vm.name, error_chain(&err))),
        }
    }
    if follow(&agent, tasks).await? < selected.len() {
        return Ok(ExitCode::FAILURE);
    }
    if let Some(upload) = source.upload {
        let deleted = agent.client.delete_upload(&agent.context, upload).await;
        deleted.map_err(|err| agent.wrap_error(err))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Reports the progress of tasks until all have ended. Returns how many succeeded.
async fn follow(agent: &AgentClient, mut running: Vec<Task>) -> Result<usize, CommandError> {
    let (started, mut shown, mut succeeded) = (tokio::time::Instant::now(), BTreeMap::new(), 0);
    while !running.is_empty() {
        tokio::time::sleep((started.elapsed() / 100).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        for previous in std::mem::take(&mut running) {
            let task = agent.client.task(&agent.context, previous.id).await;
            let task = task.map_err(|err| agent.wrap_error(err))?;
            let status = format!("{}: {}", task.target.name, describe_status(&task));
            if task.state == TaskState::Succeeded {
                print(&status)?;
                succeeded += 1;
            } else if shown.insert(task.id, status.clone()).as_ref() != Some(&status) {
                print_notice(&status);
            }
            if task.state == TaskState::Running {
                running.push(task);
            }
        }
    }
    Ok(succeeded)
}

fn describe_status(task: &Task) -> String {
    let step = task
        .steps
        .last()
        .map(|step| wire_name(step.kind).replace('_', " "))
        .unwrap_or_default();
    match (task.state, &task.error, task.percent) {
        (TaskState::Succeeded, ..) => "imported".to_owned(),
        (TaskState::Running, Some(error), _) => format!("reconnecting: {error}"),
        (TaskState::Running, None, Some(percent)) => format!("{step} {} %", percent / 10 * 10),
        (TaskState::Running, None, None) => step,
        (state, Some(error), _) => match error.details.get("remedy") {
            Some(api::DetailValue::Text(remedy)) => format!("{}: {error}; {remedy}", wire_name(state)),
            _ => format!("{}: {error}", wire_name(state)),
        },
        (state, None, _) => wire_name(state),
    }
}
