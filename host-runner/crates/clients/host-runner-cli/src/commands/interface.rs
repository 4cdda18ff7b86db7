//! `network interface`: a host's own NICs, bonds and bridges.

use api::{BondMode, HostLink, InterfaceChange};

use super::client::AgentClient;
use super::formatting::wire_name;
use super::output::print_json;
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, InterfaceCommand, NONE};

/// Runs a `network interface` subcommand.
pub async fn run(common: &CommonArgs, command: InterfaceCommand) -> Result<(), CommandError> {
    let (request, args) = match command {
        InterfaceCommand::List { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let links = agent.client.host_interfaces(&agent.context).await;
            let links = links.map_err(|err| agent.wrap_error(err))?;

            if output.json {
                print_json(&links)?;
            } else {
                print(&format_table(&links))?;
            }
            return Ok(());
        }
        InterfaceCommand::Bond { change, ports, lacp } => {
            let name = change.name.clone();
            let mode = if lacp {
                BondMode::Lacp
            } else {
                BondMode::ActiveBackup
            };
            (InterfaceChange::CreateBond { name, ports, mode }, change)
        }
        InterfaceCommand::Bridge { change, port } => {
            let name = change.name.clone();
            (InterfaceChange::CreateBridge { name, port }, change)
        }
        InterfaceCommand::Address { change, address } => {
            let name = change.name.clone();
            let address = (address != NONE).then_some(address);
            (InterfaceChange::SetAddress { name, address }, change)
        }
        InterfaceCommand::Remove(change) => {
            let name = change.name.clone();
            (InterfaceChange::Remove { name }, change)
        }
    };

    let agent = AgentClient::connect(common, &args.target).await?;
    let task = agent.client.change_host_interface(&agent.context, &request).await;
    let task = task.map_err(|err| agent.wrap_error(err))?;
    print_notice("the host is unreachable for a moment; `millpondctl task list` also shows the outcome");

    let waiter = Waiter::new(args.wait.timeout);
    Box::pin(waiter.task(&agent, task.id)).await?;
    print_notice(&format!("the change of {} is kept", args.name));
    Ok(())
}

fn format_table(links: &[HostLink]) -> String {
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["NAME", "KIND", "LINK", "PORT OF", "ADDRESSES"]);

    for link in links {
        table.row([
            link.name.clone(),
            wire_name(link.kind),
            if link.has_carrier { "up" } else { "down" }.to_owned(),
            link.port_of.as_deref().unwrap_or("-").to_owned(),
            link.addresses.join(", "),
        ]);
    }
    table.to_string()
}
