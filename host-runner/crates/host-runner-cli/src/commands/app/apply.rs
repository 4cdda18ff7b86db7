//! `app check` and `app apply`: read a Compose project, review it, and deploy it.

use std::collections::BTreeMap;

use api::client::ssh::{SshOptions, default_login};
use api::{AppProject, CreateInstance, ErrorCode};
use compose::{AppSize, ComposeReview, NamedProject, ProjectIdentity};
use planner::placement::PolicyName;

use super::status::{app_of, follow_deployment};
use crate::args::{AppApplyArgs, CommonArgs, ProjectArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instance::{USER_DATA_BYTES_MAX, candidate_hosts, create_on_best};
use crate::commands::instances::Located;
use crate::commands::output::{confirm, print_json};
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
    let entry = AgentClient::connect(common, &args.target).await?;
    let mut instances = entry.all_instances_strict().await?;
    let name = match &args.name {
        Some(name) => name.clone(),
        None => default_name(&args.project, &instances).await?,
    };

    instances.retain(|found| found.name() == name);
    let previous = match instances.as_slice() {
        [] => None,
        [found] if found.instance.app.is_some() => Some(stored_project(found).await?),
        [found] if found.instance.spec.has_tag(compose::APP_TAG) => None,
        _ => {
            let message = format!("another instance is named {name}; choose a name with --name");
            return Err(refusal(ErrorCode::NameTaken, message).into());
        }
    };

    let secrets = previous.as_ref().map(|previous| previous.secrets.clone());
    let (NamedProject { project, .. }, review) = load(&args.project, secrets.unwrap_or_default())?;
    accept(&review)?;

    if let Some(previous) = previous.as_ref().map(ProjectIdentity::of)
        && !ProjectIdentity::of(&project).continues(&previous)
    {
        let services = Vec::from_iter(previous.services).join(", ");
        print_notice(&format!(
            "{name} runs another project, with the services {services}; --name creates a separate app"
        ));
        confirm(
            args.confirm,
            &format!("replace the containers of {name}, and give its volumes to this project"),
        )?;
    }

    let located = match instances.pop() {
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

/// Returns the name of the instance that a project belongs in.
///
/// An app can be named after its folder although its project declares a name: version 0.3.0 named all apps so, and
/// a project can gain a name later. The same command must not leave such an app behind for an empty one.
async fn default_name(args: &ProjectArgs, instances: &[Located]) -> Result<String, RequestError> {
    let find_app = |name: &str| {
        instances
            .iter()
            .find(|found| found.name() == name && found.instance.app.is_some())
    };
    let folder = compose::name_from_path(&args.source);
    let Some(namesake) = find_app(&folder) else {
        return Ok(load(args, BTreeMap::new())?.0.name);
    };

    // The name can depend on the variables that the app has kept.
    let stored = stored_project(namesake).await?;
    let previous = ProjectIdentity::of(&stored);
    let (NamedProject { name, project }, _) = load(args, stored.secrets)?;
    let submitted = ProjectIdentity::of(&project);
    if submitted.name == previous.name {
        return Ok(folder);
    }

    // Unrelated projects share service names such as `db`, so only the user can tell.
    if submitted.continues(&previous) && find_app(&name).is_none() {
        let message = format!(
            "the app {folder} may be an earlier version of the project {name}; add `--name {folder}` to change it, or `--name {name}` to create another"
        );
        return Err(refusal(ErrorCode::NameTaken, message));
    }
    Ok(name)
}

async fn stored_project(Located { agent, instance }: &Located) -> Result<AppProject, RequestError> {
    let project = agent.client.app_project(&agent.context, instance.id).await;
    project.map_err(|err| agent.wrap_error(err))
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
