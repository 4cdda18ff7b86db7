//! `name`: publishes, exposes and withdraws the names under the pool's domain.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::process::ExitCode;

use api::{DomainStatus, ErrorCode, Instance, NameStatus, NameTarget, POOL_DOMAIN_ID, PublishedName};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::domain::fetch;
use super::lookup::find_by_name_or_id;
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, edit, print, print_notice, refusal};
use crate::args::{CommonArgs, NameArgs, NameCommand, NamePublishArgs};

/// Where a guest or a container usually has its SSH server.
const SSH_PORTS: [u16; 2] = [22, 2222];

/// Runs a `name` subcommand.
pub async fn run(common: &CommonArgs, command: NameCommand) -> Result<ExitCode, CommandError> {
    match command {
        NameCommand::List(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            list(&agent, args.output.json).await?;
        }
        NameCommand::Publish(args) => {
            let agent = AgentClient::connect(common, &args.name.target).await?;
            let target = find_target(&agent, &args).await?;
            print(&publish(&agent, &args.name.name, target).await?)?;
        }
        NameCommand::Unpublish(args) => {
            let (agent, name) = find_name(common, &args).await?;
            let withdrawn = agent.client.unpublish_name(&agent.context, &name.name).await;
            withdrawn.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("withdrew {}", name.url));
        }
        NameCommand::Expose(args) => set_public(common, &args, true).await?,
        NameCommand::Unexpose(args) => set_public(common, &args, false).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(agent: &AgentClient, is_json: bool) -> Result<(), CommandError> {
    let names = fetch(agent).await?.names;
    if is_json {
        return print_json(&names);
    }
    if names.is_empty() {
        return Ok(print("no names; publish one with `millpondctl name publish`")?);
    }

    let services = agent
        .services()
        .await?
        .into_iter()
        .map(|service| (service.id, service.spec.name));
    let instances = agent
        .entry_host()
        .all_instances()
        .await?
        .into_iter()
        .map(|found| (found.instance.id, found.instance.spec.name));
    let known: BTreeMap<Uuid, String> = services.chain(instances).collect();
    let name_of = |id: Uuid| known.get(&id).map_or("(deleted or unreachable)", String::as_str);

    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["URL", "TARGET", "ACCESS", "STATE"]);
    for name in names {
        let target = match name.target {
            NameTarget::Instance { id, port, uses_tls } => {
                format!("{}:{port}{}", name_of(id), if uses_tls { " (TLS)" } else { "" })
            }
            NameTarget::Service { id } => format!("service {}", name_of(id)),
            NameTarget::WebConsole => "web console".to_owned(),
            NameTarget::Unknown => "unknown".to_owned(),
        };
        let access = if name.is_public { "Internet" } else { "LAN" };
        let state = if name.answers { "answers" } else { "no answer" };
        table.row([name.url.as_str(), &target, access, state]);
    }
    Ok(print(&table.to_string())?)
}

async fn find_target(agent: &AgentClient, args: &NamePublishArgs) -> Result<NameTarget, RequestError> {
    if args.web_console {
        return Ok(NameTarget::WebConsole);
    }

    if let Some(name) = &args.service {
        let services = agent.services().await?;
        let candidates = services
            .iter()
            .map(|service| (service.id, service.spec.name.as_str(), service.id));
        let id =
            find_by_name_or_id("service", "in this pool", candidates, name).map_err(RequestError::Name)?;
        return Ok(NameTarget::Service { id });
    }

    let status = fetch(agent).await?;
    let label = label_of(&status, &args.name.name);
    let stored = status.names.iter().find(|name| name.name == label);
    let stored = stored.map(|name| name.target);

    // A name keeps its receiver for as long as that exists.
    let names_instance = args.instance.is_some() || args.port.is_some() || args.tls || args.no_tls;
    let mut query = args.instance.as_ref().unwrap_or(&args.name.name).clone();
    match stored {
        Some(NameTarget::WebConsole) if !names_instance => return Ok(NameTarget::WebConsole),
        Some(NameTarget::Service { id }) if !names_instance => {
            let services = agent.services().await?;
            if services.iter().any(|service| service.id == id) {
                return Ok(NameTarget::Service { id });
            }
        }
        Some(NameTarget::Instance { id, .. }) if args.instance.is_none() => {
            let instances = agent.all_instances_strict().await?;
            if instances.iter().any(|found| found.instance.id == id) {
                query = id.to_string();
            }
        }
        _ => {}
    }

    // The wrong instance must not get the name.
    let instance = agent.find_instance_strict(&query).await?.instance;
    let (port, uses_tls) = match stored {
        Some(NameTarget::Instance { id, port, uses_tls }) if id == instance.id => (Some(port), uses_tls),
        _ => (None, false),
    };
    let port = args.port.map(NonZeroU16::get).or(port);
    Ok(NameTarget::Instance {
        id: instance.id,
        port: port.map_or_else(|| only_port(&instance), Ok)?,
        uses_tls: edit::switch(args.tls, args.no_tls, uses_tls),
    })
}

fn only_port(instance: &Instance) -> Result<u16, RequestError> {
    let ports = instance.spec.ports.iter().map(|forward| forward.guest);
    match ports.filter(|port| !SSH_PORTS.contains(port)).collect::<Vec<_>>()[..] {
        [port] => Ok(port),
        _ => Err(refusal(
            ErrorCode::MalformedRequest,
            format!("add --port with the port of {}'s web server", instance.spec.name),
        )),
    }
}

fn settings_of(name: &NameStatus) -> PublishedName {
    PublishedName {
        target: name.target,
        is_public: name.is_public,
    }
}

/// Publishes a name for the LAN, or keeps its access if it exists. Returns its URL.
async fn publish(agent: &AgentClient, label: &str, target: NameTarget) -> Result<String, RequestError> {
    let status = fetch(agent).await?;
    let label = label_of(&status, label);
    let stored = status
        .names
        .iter()
        .find(|name| name.name == label)
        .map(settings_of);

    // What takes over the name of a deleted instance has not been set up yet, and must not inherit its exposure.
    let is_public = stored.is_some_and(|name| name.is_public && name.target.has_same_receiver(target));

    let published = agent
        .client
        .publish_name(
            &agent.editing("", stored.as_ref()),
            &label,
            &PublishedName { target, is_public },
        )
        .await;
    let settings = published.map_err(|err| agent.wrap_error(err))?.settings;
    if is_public {
        print_notice(&format!("warning: {label} stays exposed to the Internet"));
    }
    Ok(settings.unwrap_or_default().url(&label))
}

/// Accepts a whole host name too.
fn label_of(status: &DomainStatus, given: &str) -> String {
    let given = given.to_ascii_lowercase();
    let suffix = status
        .settings
        .as_ref()
        .map(|settings| settings.host_name(""))
        .unwrap_or_default();
    given.strip_suffix(&suffix).unwrap_or(&given).to_owned()
}

async fn find_name(common: &CommonArgs, args: &NameArgs) -> Result<(AgentClient, NameStatus), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let status = fetch(&agent).await?;
    let label = label_of(&status, &args.name);

    let unknown = || {
        refusal(
            ErrorCode::InvalidName,
            format!("{label} is not published; see `millpondctl name list`"),
        )
    };
    let name = status
        .names
        .into_iter()
        .find(|name| name.name == label)
        .ok_or_else(unknown)?;
    Ok((agent, name))
}

async fn set_public(common: &CommonArgs, args: &NameArgs, is_public: bool) -> Result<(), CommandError> {
    let (agent, name) = find_name(common, args).await?;
    let request = PublishedName {
        target: name.target,
        is_public,
    };
    let stored = agent
        .client
        .publish_name(
            &agent.editing("", Some(&settings_of(&name))),
            &name.name,
            &request,
        )
        .await;
    stored.map_err(|err| agent.wrap_error(err))?;

    if !is_public {
        print_notice(&format!("{} is limited to the LAN", name.url));
        return Ok(());
    }

    let pool = agent.fetch_pool().await?;
    let gateway = pool
        .enabled_gateways()
        .find(|gateway| gateway.ports.iter().any(|port| port.leads_to == POOL_DOMAIN_ID));
    let next_step = match gateway.and_then(|gateway| gateway.hosts.first()) {
        Some(address) => format!("point its public DNS record at {address}"),
        None => {
            "run `millpondctl pool gateway expose GATEWAY 443 --names`, or forward the port in your router"
                .to_owned()
        }
    };
    print_notice(&format!(
        "{} now answers clients on the Internet; {next_step}",
        name.url
    ));
    Ok(())
}
