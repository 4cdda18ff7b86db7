//! `pool status`, `pool set` and `pool network`.

use api::{ApiError, ErrorCode, PeerLink, PeerState, SetPoolAutomation};

use crate::args::{CommonArgs, ConfirmArgs, NetworkCommand, PoolQueryArgs, PoolSetArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::ha::describe_state;
use crate::commands::output::{confirm, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print, print_notice};

pub(super) async fn status(common: &CommonArgs, args: &PoolQueryArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let pool = agent.fetch_pool().await?;
    if args.output.json {
        return print_json(&pool);
    }
    // The problems and the virtual IP are those of the pool, whichever host `--on` names.
    let entry = agent.entry_host();
    let hosts = entry
        .on_each_host(async |host| host.client.host(&host.context).await)
        .await?;
    let info = agent.fetch_info().await?;
    let network = info.links.as_ref().map_or_else(
        || format!("{} has not joined it", agent.host_name()),
        |status| {
            let up = status
                .machines
                .iter()
                .filter(|peer| peer.state == PeerState::Up)
                .count();
            let connected = format!("{} of {} hosts connected", up + 1, status.machines.len() + 1);
            status.trouble.clone().unwrap_or(connected)
        },
    );
    let automation = pool.upkeep.clone().unwrap_or_default();
    let holder =
        (hosts.iter()).find(|(_, info)| info.pool_address.as_ref().is_some_and(|status| status.is_here));
    let virtual_ip = match (automation.address, holder) {
        (None, _) => "none".to_owned(),
        (Some(address), Some((host, _))) => format!("{address}, on {}", host.host_name()),
        (Some(address), None) => format!("{address}, on no host"),
    };
    let on_or_off = |is_on| if is_on { "on" } else { "off" };
    let problems = match super::problems::of_hosts(&hosts).len() {
        0 => "0".to_owned(),
        count => format!("{count}; see `millpondctl pool problems`"),
    };
    let mut table = Table::new(0, &[Align::Left; 2]);
    table.row(["Name", pool.name.as_str()]);
    table.row(["ID".to_owned(), pool.id.to_string()]);
    table.row(["Hosts".to_owned(), pool.active_members().count().to_string()]);
    table.row(["Problems".to_owned(), problems]);
    table.row(["Subnets".to_owned(), format!("{}, {}", pool.ipv4, pool.ipv6)]);
    table.row(["Cluster network", network.as_str()]);
    for peer in info.links.iter().flat_map(|status| &status.machines) {
        for link in &peer.links {
            table.row([format!("Link to {}", peer.name), describe_link(link)]);
        }
    }
    table.row([
        "HA",
        info.failover
            .as_ref()
            .map_or("disabled", |ha| describe_state(ha.state)),
    ]);
    table.row(["Fast failover", on_or_off(automation.fast_failover)]);
    table.row(["Automatic rebalancing", on_or_off(automation.balance)]);
    table.row(["Power saving", on_or_off(automation.save_power)]);
    table.row(["Virtual IP", virtual_ip.as_str()]);
    for gateway in pool.enabled_gateways() {
        table.row(["Ingress gateway", gateway.name.as_str()]);
    }
    Ok(print(&table.to_string())?)
}

fn describe_link(link: &PeerLink) -> String {
    let state = match link.state {
        _ if link.is_active => "in use",
        PeerState::Up => "standby",
        PeerState::Silent => "down",
        PeerState::Connecting | PeerState::Unknown => "no answer yet",
    };
    let speed = link.mbit_per_s.map(|speed| format!(", {speed} Mbit/s"));
    format!(
        "{} to {}{}: {state}",
        link.interface,
        link.address,
        speed.unwrap_or_default()
    )
}

pub(super) async fn set(common: &CommonArgs, args: PoolSetArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let settings = SetPoolAutomation {
        balance: args.auto_rebalance,
        save_power: args.power_saving,
        fast_failover: args.fast_failover,
        address: (args.virtual_ip).map(|address| if address == "none" { String::new() } else { address }),
    };
    let changed = agent.client.set_pool_automation(&agent.context, &settings).await;
    let pool = changed.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("changed the settings of pool {}", pool.name));

    if settings.address.is_some()
        && let Ok(status) = agent.client.domain(&agent.context).await
        && let Some(domain) = status.settings
        && !domain.dns.as_ref().is_some_and(|dns| dns.sets_address)
    {
        let address = status
            .address
            .map_or_else(|| "a host".to_owned(), |address| address.to_string());
        print_notice(&format!(
            "warning: point {} at {address}, or the pool's names will not answer",
            domain.host_name("*")
        ));
    }
    Ok(())
}

pub(super) async fn network(common: &CommonArgs, command: NetworkCommand) -> Result<(), CommandError> {
    match command {
        NetworkCommand::Join { target, endpoints } => {
            let agent = AgentClient::connect(common, &target).await?;
            let was_joined = agent.fetch_info().await?.links.is_some();
            let pool = agent.join_cluster_network(endpoints).await?;
            print_notice(&format!("host {} is on the cluster network", agent.host_name()));
            if !was_joined && !pool.is_alone(agent.host_id()) {
                print_notice(
                    "the other hosts do not have its keys yet; `millpondctl host add` exchanges them",
                );
            }
        }
        NetworkCommand::Leave {
            target,
            name,
            confirm,
        } => {
            let host = AgentClient::connect(common, &target).await?.find_host(&name)?;
            leave_network(&host, confirm).await?;
        }
    }
    Ok(())
}

/// A host that leaves can no longer tell its peers, so the connected host records it for them.
async fn leave_network(host: &AgentClient, confirmation: ConfirmArgs) -> Result<(), RequestError> {
    let (entry, name) = (host.entry_host(), host.host_name());
    let pool = entry.fetch_pool().await?;
    let (own, others): (Vec<_>, Vec<_>) = (pool.active_members())
        .filter(|member| member.link.is_some())
        .partition(|member| member.machine == host.host_id());
    if let Some(other) = others.first().filter(|_| host.is_entry_host() && !own.is_empty()) {
        let message = format!(
            "host {name} could not tell the others that it has left; connect to another host, such as {}",
            other.name
        );
        return Err(RequestError::Failed(ApiError::new(
            ErrorCode::WrongState,
            message,
        )));
    }
    if !own.is_empty() {
        confirm(
            confirmation,
            &format!("cut host {name} and its instances off from the other hosts"),
        )?;
        host.fetch_info().await?;
        let left = host.client.leave_cluster_network(&host.context).await;
        match left.map_err(|err| host.wrap_error(err)) {
            Ok(pool) => entry.push_pool(pool).await.map(drop)?,
            // The response is lost with the network that would have carried it.
            Err(error) if error.is_outage() && !host.is_entry_host() && host.fetch_info().await.is_err() => {
                entry
                    .update_member(host.host_id(), |member| member.link = None)
                    .await?;
            }
            Err(error) => return Err(error),
        }
    }
    print_notice(&format!("host {name} is not on the cluster network"));
    Ok(())
}
