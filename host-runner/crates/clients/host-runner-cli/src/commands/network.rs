//! `network`: the pool's named LAN networks.

use std::process::ExitCode;

use api::{HostInfo, NamedLanNetwork, SetLanNetwork};

use super::client::{AgentClient, RequestError};
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, edit, interface, print, print_notice};
use crate::args::{CommonArgs, LanNetworkCommand, NONE, NetworkSetArgs};

/// Runs a `network` subcommand.
pub async fn run(common: &CommonArgs, command: LanNetworkCommand) -> Result<ExitCode, CommandError> {
    match command {
        LanNetworkCommand::List { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let networks = fetch_networks(&agent).await?;

            if output.json {
                print_json(&networks)?;
            } else {
                print(&format_table(&networks, &fetch_hosts(&agent).await?))?;
            }
        }
        LanNetworkCommand::Set(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            Box::pin(set(&agent, args)).await?;
        }
        LanNetworkCommand::Remove { target, name } => {
            let agent = AgentClient::connect(common, &target).await?;
            let removed = agent.client.remove_lan_network(&agent.context, &name).await;
            removed.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("the pool has no LAN network {name}"));
        }
        LanNetworkCommand::Interface { command } => Box::pin(interface::run(common, command)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn fetch_networks(agent: &AgentClient) -> Result<Vec<NamedLanNetwork>, RequestError> {
    let networks = agent.client.lan_networks(&agent.context).await;
    networks.map_err(|err| agent.wrap_error(err))
}

async fn fetch_hosts(agent: &AgentClient) -> Result<Vec<(AgentClient, HostInfo)>, RequestError> {
    let fetch = async |host: &AgentClient| host.client.host(&host.context).await;
    let mut hosts = Box::pin(agent.on_each_host(fetch)).await?;

    hosts.retain(|(_, info)| !info.witness);
    Ok(hosts)
}

async fn set(agent: &AgentClient, args: NetworkSetArgs) -> Result<(), RequestError> {
    let name = args.name;
    let networks = fetch_networks(agent).await?;
    let stored = networks.into_iter().find(|network| network.name == name);
    let stored = stored.map(|network| network.settings);
    let context = agent.editing("/settings", stored.as_ref());

    let mut settings = stored.unwrap_or_default();
    settings.vlan = edit::optional(args.vlan, settings.vlan);
    for choice in &args.interfaces {
        let (host, interface) = match choice.rsplit_once('=') {
            Some((host, interface)) => (Some(agent.find_host(host)?.host_id()), interface),
            None => (None, choice.as_str()),
        };
        let interface = (interface != NONE).then(|| interface.to_owned());

        match (host, interface) {
            (Some(host), Some(interface)) => _ = settings.hosts.insert(host, interface),
            (Some(host), None) => _ = settings.hosts.remove(&host),
            (None, interface) => settings.interface = interface,
        }
    }

    let request = SetLanNetwork {
        settings,
        force: args.force,
    };
    let saved = agent.client.set_lan_network(&context, &name, &request).await;
    saved.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("saved the LAN network {name}"));

    for (host, info) in fetch_hosts(agent).await? {
        if info.lan_network(&name).is_none() {
            print_notice(&format!(
                "{} lacks it, and runs none of its instances",
                host.host_name()
            ));
        }
    }
    Ok(())
}

/// Has a row for each host, and a column for each network.
fn format_table(networks: &[NamedLanNetwork], hosts: &[(AgentClient, HostInfo)]) -> String {
    let heading = |network: &NamedLanNetwork| match network.settings.vlan {
        Some(vlan) => format!("{} (VLAN {vlan})", network.name),
        None => network.name.clone(),
    };
    let mut table = Table::new(0, &vec![Align::Left; networks.len() + 2]);
    let fixed_headings = ["HOST", "INTERFACES"].map(str::to_owned);
    table.row(fixed_headings.into_iter().chain(networks.iter().map(heading)));

    for (host, info) in hosts {
        let cell = |network: &NamedLanNetwork| match network.settings.interface_on(info.id) {
            Some(interface) if info.lan_network(&network.name).is_some() => interface.to_owned(),
            Some(interface) => format!("{interface} (missing)"),
            None => "-".to_owned(),
        };
        let interfaces = info
            .hardware
            .as_deref()
            .map(|support| support.lan_interfaces.join(", "));

        let fixed_cells = [host.host_name().to_owned(), interfaces.unwrap_or_default()];
        table.row(fixed_cells.into_iter().chain(networks.iter().map(cell)));
    }
    table.to_string()
}
