//! `instance port`: lists, adds and removes an instance's port forwards.

use api::{ErrorCode, Instance, InstanceSpec};

use super::settings::update;
use crate::args::{CommonArgs, PortCommand};
use crate::commands::client::RequestError;
use crate::commands::instances::{Located, locate};
use crate::commands::output::print_json;
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print, print_notice, refusal};

pub(super) async fn run(common: &CommonArgs, command: PortCommand) -> Result<(), CommandError> {
    match command {
        PortCommand::List { instance, output } => {
            let located = locate(common, &instance).await?;
            let ports = port_rows(&located.instance, is_unfiltered(&located).await?);
            if output.json {
                return print_json(&ports);
            }
            print(&format_ports(&ports))?;
        }
        PortCommand::Add {
            instance,
            port,
            access,
            no_open,
        } => {
            let located = locate(common, &instance).await?;
            let change = |spec: &mut InstanceSpec| {
                let forwards = port.forwards_in(spec);
                let given = port.to_spec(access);
                match forwards.iter_mut().find(|other| other.guest == port.guest) {
                    Some(existing) => {
                        existing.host = given.host.or(existing.host);
                        if given.open || no_open {
                            (existing.open, existing.public) = (given.open, given.public);
                        }
                    }
                    None => forwards.push(given),
                }
                Ok(())
            };
            let is_unfiltered = is_unfiltered(&located).await?;
            let mut spec = Box::pin(update(&located, None, change)).await?.spec;

            // An existing forward keeps its access unless the arguments change it.
            let forwards = port.forwards_in(&mut spec);
            let forward = forwards.iter().find(|other| other.guest == port.guest);
            let clients = match forward.map(|forward| (forward.open, forward.public || is_unfiltered)) {
                Some((true, true)) => "the Internet",
                Some((true, false)) => "the LAN",
                Some((false, _)) | None => "its host only",
            };
            print_notice(&format!(
                "forwarded port {} of {} for clients on {clients}",
                port.guest,
                located.name()
            ));
        }
        PortCommand::Remove { instance, port } => {
            let located = locate(common, &instance).await?;
            let change = |spec: &mut InstanceSpec| {
                let forwards = port.forwards_in(spec);
                let Some(index) = forwards.iter().position(|other| other.guest == port.guest) else {
                    let message = format!("guest port {} of {} is not forwarded", port.guest, located.name());
                    return Err(refusal(ErrorCode::OutOfRange, message));
                };
                forwards.remove(index);
                Ok(())
            };
            Box::pin(update(&located, None, change)).await?;
            print_notice(&format!(
                "removed the forward of port {} of {}",
                port.guest,
                located.name()
            ));
        }
    }
    Ok(())
}

/// Returns whether an agent admits the Internet to all open ports of the instance, and then warns of it. That is the
/// agent of its own host, or of one that can hold the virtual IP.
async fn is_unfiltered(Located { agent, instance }: &Located) -> Result<bool, RequestError> {
    let own = agent.fetch_info().await?;
    let mut unfiltered = (!own.limits_ports_to_lan()).then(|| agent.name_of(own.id));

    if unfiltered.is_none() && own.pool_address.is_some() {
        let entry = agent.entry_host();
        let hosts = Box::pin(entry.try_each_host(async |host| host.client.host(&host.context).await)).await?;
        let mut infos = hosts.into_iter().filter_map(|(_, info)| info.ok());
        let holder = infos.find(|info| info.pool_address.is_some() && !info.limits_ports_to_lan());
        unfiltered = holder.map(|info| agent.name_of(info.id));
    }

    if let Some(host) = &unfiltered {
        print_notice(&format!(
            "warning: {host} cannot limit the open ports of {} to the LAN; upgrade the agent on {host}",
            instance.spec.name
        ));
    }
    Ok(unfiltered.is_some())
}

/// A configured port forward, with the ports that it has while the instance runs.
#[derive(Debug, serde::Serialize)]
struct PortRow {
    protocol: &'static str,
    guest: u16,
    host: Option<u16>,
    open: bool,
    public: bool,
    pool: Option<u16>,
}

fn port_rows(instance: &Instance, is_unfiltered: bool) -> Vec<PortRow> {
    let protocols = [
        ("tcp", instance.spec.ports.as_slice(), &instance.ports),
        ("udp", instance.spec.udp_ports(), &instance.udp_ports),
    ];
    let mut rows = Vec::new();
    for (protocol, configured, active) in protocols {
        for port in configured {
            let active = active.iter().find(|active| active.guest == port.guest);
            let open = active.map_or(port.open, |active| active.open);
            rows.push(PortRow {
                protocol,
                guest: port.guest,
                host: active.map(|active| active.host).or(port.host),
                open,
                public: port.public || (open && is_unfiltered),
                pool: active.and_then(|active| active.pool),
            });
        }
    }
    rows
}

fn format_ports(ports: &[PortRow]) -> String {
    if ports.is_empty() {
        return "no port forwards; create one with `millpondctl instance port add`".to_owned();
    }
    let number = |port: Option<u16>| port.map_or_else(|| "-".to_owned(), |port| port.to_string());
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["GUEST", "HOST", "VIRTUAL IP", "ACCESS"]);
    for port in ports {
        let access = match (port.open, port.public) {
            (false, _) => "127.0.0.1 (host)",
            (true, false) => "network (LAN)",
            (true, true) => "Internet",
        };
        table.row([
            format!("{}/{}", port.guest, port.protocol),
            number(port.host),
            number(port.pool),
            access.to_owned(),
        ]);
    }
    table.to_string()
}
