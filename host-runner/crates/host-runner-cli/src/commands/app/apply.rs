//! `app check` and `app apply`: read a Compose project, review it, and deploy it.

use std::collections::BTreeMap;

use api::client::ssh::{SshOptions, default_login};
use api::{CreateInstance, ErrorCode};
use compose::{AppSize, ComposeReview, NamedProject};
use planner::placement::PolicyName;

use super::status::{app_of, follow_deployment};
use crate::args::{AppApplyArgs, CommonArgs, ProjectArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instance::{USER_DATA_BYTES_MAX, candidate_hosts, create_on_best};
use crate::commands::instances::Located;
use crate::commands::output::print_json;
use crate::commands::table::{Align, Table};
use crate::commands::wait::KnownTasks;
use crate::commands::{CommandError, print, print_notice, refusal, text_file};
use crate::hypervisor::cloud_init::generate_password;

pub(super) fn check(args: &ProjectArgs, is_json: bool) -> Result<(), CommandError> {
    let (_, review) = load(args, BTreeMap::new())?;
    if is_json {
        print_json(&review)?;
    } else if !review.services.is_empty() {
        let mut table = Table::new(0, &[Align::Left; 3]);
        table.row(["SERVICE", "IMAGE", "PORTS"]);
        for (name, service) in &review.services {
            let ports = service
                .ports
                .iter()
                .map(|port| format!("{}{}", port.number, if port.is_udp { "/udp" } else { "" }));
            table.row([
                name.clone(),
                service.image.clone(),
                ports.collect::<Vec<_>>().join(", "),
            ]);
        }
        print(&table.to_string())?;
    }
    Ok(accept(&review)?)
}

pub(super) async fn apply(common: &CommonArgs, args: AppApplyArgs) -> Result<(), CommandError> {
    let name = args
        .name
        .clone()
        .unwrap_or(load(&args.project, BTreeMap::new())?.0.name);
    let entry = AgentClient::connect(common, &args.target).await?;
    let mut named = entry.all_instances_strict().await?;
    named.retain(|found| found.name() == name);
    let secrets = match named.as_slice() {
        [] => BTreeMap::new(),
        [Located { agent, instance }] if instance.app.is_some() => {
            let project = agent.client.app_project(&agent.context, instance.id).await;
            project.map_err(|err| agent.wrap_error(err))?.secrets
        }
        [found] if found.instance.spec.has_tag(compose::APP_TAG) => BTreeMap::new(),
        _ => {
            return Err(refusal(
                ErrorCode::NameTaken,
                format!("another instance is named {name}; choose a name with --name"),
            )
            .into());
        }
    };
    let (NamedProject { project, .. }, review) = load(&args.project, secrets)?;
    accept(&review)?;
    let located = match named.pop() {
        Some(existing) => existing,
        None => Box::pin(create(&entry, &args, name, &review)).await?,
    };
    let Located { agent, instance } = &located;
    let known = KnownTasks::fetch(agent).await?;
    let deployed = Box::pin(compose::deploy(&agent.client, &agent.context, instance, &project)).await;
    let deployed = deployed.map_err(|err| agent.wrap_error(err))?;
    if let Some(seconds) = args.health_timeout {
        let mut settings = app_of(&deployed)?.settings.clone();
        settings.health_timeout_s = seconds;
        let configured = agent
            .client
            .configure_app(&agent.context, instance.id, &settings)
            .await;
        configured.map_err(|err| agent.wrap_error(err))?;
    }
    if args.project.generate_passwords {
        print_notice(&format!(
            "`millpondctl app secrets {}` prints the passwords",
            located.name()
        ));
    }
    Box::pin(follow_deployment(located, &known, args.limit)).await
}

async fn create(
    entry: &AgentClient,
    args: &AppApplyArgs,
    name: String,
    review: &ComposeReview,
) -> Result<Located, RequestError> {
    let options = SshOptions::from_environment();
    let mut login = default_login(&options.home.clone().unwrap_or_default(), &options).await?;
    login.user_data = args
        .user_data
        .as_deref()
        .map(|path| text_file::read(path, USER_DATA_BYTES_MAX))
        .transpose()?;
    let size = AppSize {
        vcpus: args.vcpus,
        memory_mib: args.memory,
        data_mib: args.data_disk,
    };
    let mut spec = compose::instance_spec(&name, review, size, login);
    spec.image.clone_from(&args.image);
    for disk in &mut spec.disks {
        disk.storage.clone_from(&args.storage);
    }
    let hosts = candidate_hosts(entry, !entry.is_pinned(), &[name]).await?;
    let policy = (hosts.len() > 1).then(|| PolicyName::Spread.into());
    let created = create_on_best(
        hosts,
        policy,
        &CreateInstance {
            generation: 1,
            spec,
            start: true,
        },
    )
    .await?;
    print_notice(&format!(
        "created {} on {}",
        created.name(),
        created.agent.host_name()
    ));
    Ok(created)
}

/// Reads and reviews a project. `secrets` are those of its last deployment.
fn load(
    args: &ProjectArgs,
    mut secrets: BTreeMap<String, String>,
) -> Result<(NamedProject, ComposeReview), RequestError> {
    secrets.retain(|name, _| !args.unset.contains(name));
    secrets.extend(args.set.iter().cloned());
    let built_in = compose::built_in_apps()
        .into_iter()
        .find(|app| args.source.as_os_str() == app.name.as_str());
    let mut app = match built_in.filter(|_| !args.source.exists()) {
        Some(app) => app,
        None => compose::read_project(&args.source, secrets.clone()).map_err(RequestError::Failed)?,
    };
    app.project.secrets = secrets;
    if args.generate_passwords {
        let missing = compose::review(&app.project)
            .map_err(RequestError::Failed)?
            .missing_variables;
        let passwords = missing.into_iter().filter(|variable| variable.is_password);
        // Some programs require 32 characters of a secret key.
        let generate = || std::iter::repeat_with(generate_password).take(3).collect();
        app.project
            .secrets
            .extend(passwords.map(|variable| (variable.name, generate())));
    }
    let review = compose::review(&app.project).map_err(RequestError::Failed)?;
    Ok((app, review))
}

/// Prints the warnings, and fails unless the project can be deployed.
fn accept(review: &ComposeReview) -> Result<(), RequestError> {
    for warning in review.problems.iter().filter(|problem| problem.is_warning) {
        print_notice(&format!("warning: {warning}"));
    }
    review.check().map_err(|mut error| {
        if !review.missing_variables.is_empty() {
            error.message += "\ngive values in .env, with --set NAME=VALUE, or with --generate-passwords";
        }
        RequestError::Failed(error)
    })
}
