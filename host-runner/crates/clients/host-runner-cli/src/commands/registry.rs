//! `registry`: the pool's logins, CAs and mirrors for container registries.

use std::process::ExitCode;

use api::Registry;

use super::client::AgentClient;
use super::hosts::flatten;
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::{CommandError, edit, print, print_notice, text_file};
use crate::args::{CommonArgs, RegistryCommand, RegistrySetArgs};

const FILE_BYTES_MAX: u64 = 64 << 10;

/// Runs a `registry` subcommand.
pub async fn run(common: &CommonArgs, command: RegistryCommand) -> Result<ExitCode, CommandError> {
    match command {
        RegistryCommand::List { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let fetch = async |host: &AgentClient| host.client.registries(&host.context).await;
            print_registries(&flatten(agent.on_each_host(fetch).await?), output.json)?;
        }
        RegistryCommand::Set(args) => {
            let agent = AgentClient::connect(common, &args.registry.target).await?;
            let stored = agent.client.registries(&agent.context).await;
            let mut stored = stored.map_err(|err| agent.wrap_error(err))?.into_iter();
            let stored = stored.find(|registry| registry.name == args.registry.name);
            let context = agent.editing("", stored.as_ref());
            let registry = edit_registry(&args, stored.unwrap_or_default())?;

            let saved = agent.client.set_registry(&context, &registry.name, &registry);
            saved.await.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("saved the pool's settings for {}", registry.name));
        }
        RegistryCommand::Remove(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let removed = agent.client.remove_registry(&agent.context, &args.name).await;
            removed.map_err(|err| agent.wrap_error(err))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn edit_registry(args: &RegistrySetArgs, stored: Registry) -> Result<Registry, CommandError> {
    let password = (args.password_file.as_ref()).map(|file| text_file::read(file, FILE_BYTES_MAX));
    let password = password.transpose()?;
    let user = edit::optional(args.user.clone(), stored.user);
    edit::check_login(user.is_some(), password.is_some())?;

    // Whoever names a CA expects TLS.
    let names_ca = args.ca_file.as_ref().is_some_and(|file| file.0.is_some());
    Ok(Registry {
        name: args.registry.name.clone(),
        user,
        password: password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()),
        ca_certificate: edit::file_contents(args.ca_file.as_ref(), stored.ca_certificate, FILE_BYTES_MAX)?,
        plain_http: edit::switch(args.plain_http, args.no_plain_http || names_ca, stored.plain_http),
        mirrors: edit::items(&args.mirrors).unwrap_or(stored.mirrors),
    })
}

fn print_registries(registries: &[(AgentClient, Registry)], is_json: bool) -> Result<(), CommandError> {
    if is_json {
        return print_json(
            &registries
                .iter()
                .map(|(host, registry)| OnHost::new(host, registry))
                .collect::<Vec<_>>(),
        );
    }
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["HOST", "REGISTRY", "USER", "TLS", "MIRRORS"]);
    for (host, registry) in registries {
        let tls = match (registry.plain_http, &registry.ca_certificate) {
            (true, _) => "no",
            (false, Some(_)) => "private CA",
            (false, None) => "yes",
        };
        table.row([
            host.host_name(),
            &registry.name,
            registry.user.as_deref().unwrap_or("-"),
            tls,
            &registry.mirrors.join(", "),
        ]);
    }
    Ok(print(&table.to_string())?)
}
