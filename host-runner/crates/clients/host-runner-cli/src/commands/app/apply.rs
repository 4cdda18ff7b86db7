//! `app check` and `app apply`: read a Compose project, review it, and deploy it.

use std::sync::Mutex;

use api::{AppDefinition, AppResources, DomainSettings, ErrorCode};
use compose::{
    AppPlacement, AppSize, ComposePort, ComposeReview, DeploymentRequest, LocalProject, NamedProject,
    ProjectIdentity,
};
use planner::placement::PolicyName;
use ssh_client::{SshOptions, default_login};

use super::resources::{self, stored_definition};
use super::status::follow_deployment;
use crate::args::{AppApplyArgs, CommonArgs, ProjectArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instance::{USER_DATA_BYTES_MAX, candidate_hosts, create_one};
use crate::commands::instances::Located;
use crate::commands::output::{confirm, print_json};
use crate::commands::progress::Progress;
use crate::commands::table::{Align, Table};
use crate::commands::wait::KnownTasks;
use crate::commands::{CommandError, domain, print, print_notice, refusal, text_file};
use crate::hypervisor::cloud_init::generate_password;

/// A project with the options applied, and its review.
struct Loaded {
    local: LocalProject,
    resources: AppResources,
    review: ComposeReview,
}

pub(super) fn check(args: &ProjectArgs, is_json: bool) -> Result<(), CommandError> {
    let Loaded {
        review, resources, ..
    } = load(args, &AppDefinition::default())?;
    if is_json {
        print_json(&review)?;
    } else if !review.services.is_empty() {
        print(&format_services(&review))?;
        if let Some(table) = resources::format_table(&review, &resources) {
            print(&format!("\n{table}"))?;
        }
        if review.vcpus_min > AppSize::DEFAULT.vcpus {
            let vcpus = review.vcpus_min;
            print(&format!(
                "\nThe CPU limits need {vcpus} vCPUs, which a new app gets.\n"
            ))?;
        }
    }
    Ok(accept(args, &review, &resources)?)
}

fn format_services(review: &ComposeReview) -> String {
    let format_port =
        |port: &ComposePort| format!("{}{}", port.number, if port.is_udp { "/udp" } else { "" });

    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row(["SERVICE", "IMAGE", "PORTS"]);
    for (name, service) in &review.services {
        let private = service
            .private_ports
            .iter()
            .map(|port| format!("{} (private)", format_port(port)));
        let ports: Vec<_> = service.ports.iter().map(format_port).chain(private).collect();
        table.row([name.clone(), service.image.clone(), ports.join(", ")]);
    }
    table.to_string()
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
        [found] if found.instance.app.is_some() || found.instance.spec.has_tag(compose::APP_TAG) => {
            stored_definition(found).await?
        }
        _ => {
            let message = format!("another instance is named {name}; choose a name with --name");
            return Err(refusal(ErrorCode::NameTaken, message).into());
        }
    };
    let previous = previous.unwrap_or_default();

    let Loaded {
        local,
        mut resources,
        review,
    } = load(&args.project, &previous)?;
    accept(&args.project, &review, &resources)?;
    confirm_replacement(&args, &name, &local.app, &previous)?;

    let domain = if args.publish {
        Some(check_publishable(&entry, &review).await?)
    } else {
        None
    };

    resources::complete(&args, &review, &previous, &mut resources)?;
    compose::validate_resources(&resources).map_err(RequestError::Failed)?;
    if let Some(table) = resources::format_table(&review, &resources) {
        eprintln!("{table}");
    }

    let (NamedProject { project, .. }, archive) = local.pack().map_err(RequestError::Failed)?;
    let progress = Mutex::new(Progress::new());
    let request = DeploymentRequest {
        definition: &AppDefinition { project, resources },
        archive: archive.as_ref(),
        adds_lan_address: args.lan,
        is_published: args.publish,
        health_timeout_s: args.health_timeout,
        on_upload: &|percent| {
            if let Ok(mut progress) = progress.lock() {
                progress.show("upload the project's files", Some(percent));
            }
        },
    };

    let (located, known) = if let Some(existing) = instances.pop() {
        let known = KnownTasks::fetch(&existing.agent).await?;
        Box::pin(deploy(&existing, &request)).await?;
        drop(progress);
        (existing, known)
    } else {
        let created = Box::pin(launch(&entry, &args, &name, &review, &request)).await?;
        drop(progress);
        print_notice(&format!("created {name} on {}", created.agent.host_name()));
        (created, KnownTasks::default())
    };
    drop(archive);

    if let Some(domain) = domain {
        print_notice(&format!("published {}", domain.url(&name.to_ascii_lowercase())));
    }
    if args.project.generate_passwords {
        print_notice(&format!(
            "`millpondctl app secrets {}` prints the passwords",
            located.name()
        ));
    }
    Box::pin(follow_deployment(located, &known, args.limit)).await
}

/// Returns the domain in which the app gets its name.
async fn check_publishable(
    agent: &AgentClient,
    review: &ComposeReview,
) -> Result<DomainSettings, RequestError> {
    let Some(settings) = domain::fetch(agent).await?.settings else {
        return Err(refusal(
            ErrorCode::WrongState,
            "the pool has no domain; run `millpondctl domain set` first",
        ));
    };

    if review.web_port.is_none() {
        let message = "the project has no single web port; name a published one in it, as in `x-millpond: {web_port: 8080}`, or run `millpondctl name publish` later";
        return Err(refusal(ErrorCode::MalformedRequest, message));
    }
    Ok(settings)
}

/// Asks before another project gets the app's volumes.
fn confirm_replacement(
    args: &AppApplyArgs,
    name: &str,
    app: &NamedProject,
    previous: &AppDefinition,
) -> Result<(), RequestError> {
    let previous = ProjectIdentity::of(&previous.project);
    if ProjectIdentity::of(&app.project).continues(&previous) {
        return Ok(());
    }

    let services = Vec::from_iter(previous.services).join(", ");
    print_notice(&format!(
        "{name} runs another project, with the services {services}; --name creates a separate app"
    ));
    confirm(
        args.confirm,
        &format!("replace the containers of {name}, and give its volumes to this project"),
    )
}

async fn deploy(located: &Located, request: &DeploymentRequest<'_>) -> Result<(), RequestError> {
    let Located { agent, instance } = located;
    if compose::needs_restart(instance, request) {
        print_notice(&format!("{} restarts to get its new hardware", located.name()));
    }

    let action = Box::pin(request.prepare(&agent.client, &agent.context, instance)).await;
    let action = action.map_err(|err| agent.wrap_error(err))?;
    agent.run_step(located.name(), action).await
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
        return Ok(load(args, &AppDefinition::default())?.local.app.name);
    };

    // The name can depend on the variables that the app has kept.
    let stored = stored_definition(namesake).await?.unwrap_or_default();
    let previous = ProjectIdentity::of(&stored.project);
    let NamedProject { name, project } = load(args, &stored)?.local.app;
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

async fn launch(
    entry: &AgentClient,
    args: &AppApplyArgs,
    name: &str,
    review: &ComposeReview,
    request: &DeploymentRequest<'_>,
) -> Result<Located, RequestError> {
    let options = SshOptions::from_environment();
    let mut login = default_login(&options.home.clone().unwrap_or_default(), &options).await?;
    login.user_data = args
        .user_data
        .as_deref()
        .map(|path| text_file::read(path, USER_DATA_BYTES_MAX))
        .transpose()?;
    let source = &args.project.source;
    let built_in = compose::app_catalog()
        .into_iter()
        .find(|entry| source.as_os_str() == entry.app.name.as_str());
    let usual = built_in
        .filter(|_| !source.exists())
        .map_or(AppSize::DEFAULT, |entry| entry.size);
    let size = AppSize {
        vcpus: args.vcpus.unwrap_or(usual.vcpus.max(review.vcpus_min)),
        memory_mib: args.memory.unwrap_or(usual.memory_mib),
        data_mib: args.data_disk.unwrap_or(usual.data_mib),
    };
    review.check_vcpus(size.vcpus).map_err(RequestError::Failed)?;

    let mut spec = compose::instance_spec(name, review, size, login);
    spec.image.clone_from(&args.image);
    let placement = AppPlacement {
        storage: args.storage.clone(),
        has_lan_address: args.lan,
    };
    placement.apply(&mut spec, &request.definition.resources);

    let hosts = candidate_hosts(entry, !entry.is_pinned()).await?;
    let is_prepared: Vec<_> = hosts
        .iter()
        .filter(|(_, snapshot)| snapshot.host.door.is_none())
        .map(|(_, snapshot)| compose::find_prepared_image(|name| snapshot.find_image(name)).is_some())
        .collect();
    compose::prefer_prepared_image(&mut spec, &is_prepared);

    let policy = (hosts.len() > 1).then(|| PolicyName::Spread.into());
    let launch = |planned| request.launch(entry, &entry.context, planned);
    create_one(entry, &hosts, policy, spec, true, launch).await
}

/// Reads and reviews a project. It keeps the variables and the resources of its `previous` deployment.
fn load(args: &ProjectArgs, previous: &AppDefinition) -> Result<Loaded, RequestError> {
    let mut secrets = previous.project.secrets.clone();
    secrets.retain(|name, _| !args.unset.contains(name));
    secrets.extend(args.set.iter().cloned());
    let mut resources = resources::with_options(args, &previous.resources);

    let built_in = compose::built_in_apps()
        .into_iter()
        .find(|app| args.source.as_os_str() == app.name.as_str());
    let mut local = match built_in.filter(|_| !args.source.exists()) {
        Some(app) => LocalProject::from(app),
        None => {
            LocalProject::read(&args.source, secrets.clone(), &resources).map_err(RequestError::Failed)?
        }
    };

    let project = &mut local.app.project;
    project.secrets = secrets;
    if args.generate_passwords {
        let missing = compose::review(project)
            .map_err(RequestError::Failed)?
            .missing_variables;
        let passwords = missing.into_iter().filter(|variable| variable.is_password);
        // Some programs require 32 characters of a secret key.
        let generate = || std::iter::repeat_with(generate_password).take(3).collect();
        project
            .secrets
            .extend(passwords.map(|variable| (variable.name, generate())));
    }

    let review = compose::review(project).map_err(RequestError::Failed)?;
    review.prune(&mut resources);
    Ok(Loaded {
        local,
        resources,
        review,
    })
}

/// Prints the warnings, and fails unless the project can be deployed.
fn accept(args: &ProjectArgs, review: &ComposeReview, resources: &AppResources) -> Result<(), RequestError> {
    for warning in review.problems.iter().filter(|problem| problem.is_warning) {
        print_notice(&format!("warning: {warning}"));
    }

    let optional = review
        .missing_variables
        .iter()
        .filter(|variable| !variable.is_required);
    let (passwords, others): (Vec<_>, Vec<_>) = optional.partition(|variable| variable.is_password);
    for (variables, remedy) in [(passwords, "--set or --generate-passwords"), (others, "--set")] {
        let names: Vec<_> = variables.iter().map(|variable| variable.name.as_str()).collect();
        if !names.is_empty() {
            print_notice(&format!(
                "warning: left empty: {}; .env or {remedy} gives values",
                abbreviate(&names)
            ));
        }
    }

    review.check().map_err(|mut error| {
        if !review.missing_variables.is_empty() {
            error.message += "\ngive values in .env, with --set NAME=VALUE, or with --generate-passwords";
        }
        RequestError::Failed(error)
    })?;

    resources::check_options(args, review)?;
    compose::validate_resources(resources).map_err(RequestError::Failed)
}

fn abbreviate(names: &[&str]) -> String {
    const SHOWN_MAX: usize = 12;

    match names.split_at_checked(SHOWN_MAX) {
        Some((shown, others)) if !others.is_empty() => {
            format!("{} and {} more", shown.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}
