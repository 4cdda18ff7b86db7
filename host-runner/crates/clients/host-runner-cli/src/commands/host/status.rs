//! `host list` and `host show`, and the remedies for problems that they show.

use api::storage_choice::StorageChooser;
use api::{ApiError, HostInfo, HostSnapshot, HostUsage, PoolMember};
use serde::Serialize;
use uuid::Uuid;

use crate::args::JsonArgs;
use crate::commands::client::AgentClient;
use crate::commands::formatting::{format_duration, format_percent, wire_name};
use crate::commands::output::print_json;
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print, print_notice};
use crate::notifications::describe_problem;

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum HostState {
    Up,
    Draining,
    Suspended,
    Unreachable,
    /// It or the connected host is not on the cluster network.
    NotConnected,
    /// Its agent is no longer supported.
    TooOld,
}

/// A host as `--json` prints it.
#[derive(Debug, Serialize)]
struct HostReport {
    id: Uuid,
    name: String,
    site: Option<String>,
    state: HostState,
    instances: Option<usize>,
    host: Option<HostInfo>,
    usage: Option<HostUsage>,
    error: Option<ApiError>,
}

impl HostReport {
    fn responding(agent: &AgentClient, snapshot: HostSnapshot) -> Self {
        Self {
            id: agent.host_id(),
            name: agent.host_name().to_owned(),
            site: snapshot.host.pool.as_ref().and_then(|pool| pool.site.clone()),
            state: if !snapshot.host.is_supported() {
                HostState::TooOld
            } else if snapshot.host.draining == Some(true) {
                HostState::Draining
            } else {
                HostState::Up
            },
            instances: Some(snapshot.instances.len()),
            host: Some(snapshot.host),
            usage: Some(snapshot.usage),
            error: None,
        }
    }

    fn failing(member: &PoolMember, error: ApiError) -> Self {
        let state = if member.asleep.is_some() {
            HostState::Suspended
        } else if error.details.get("why") == Some(&"not_on_cluster_network".into()) {
            HostState::NotConnected
        } else {
            HostState::Unreachable
        };
        Self {
            id: member.machine,
            name: member.name.clone(),
            site: member.site.clone(),
            state,
            instances: None,
            host: None,
            usage: None,
            error: Some(error),
        }
    }

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![
            self.name.clone(),
            wire_name(self.state).replace('_', " "),
            self.site.clone().unwrap_or_else(|| "-".to_owned()),
        ];
        if let (Some(host), Some(usage), Some(instances)) = (&self.host, &self.usage, self.instances) {
            cells.extend([
                instances.to_string(),
                format_percent(usage.cpu_percent / 100.0),
                usage.memory_free_mib.to_string(),
                StorageChooser::of_host(usage).largest_fit().to_string(),
                host.health
                    .as_ref()
                    .map_or(0, |health| health.problems.len())
                    .to_string(),
                host.agent_version.clone(),
            ]);
        }
        cells
    }
}

pub(super) async fn list(agent: &AgentClient, output: JsonArgs) -> Result<(), CommandError> {
    let pool = agent.fetch_pool().await?;
    let members: Vec<_> = (pool.active_members())
        .filter(|member| !agent.is_pinned() || member.machine == agent.host_id())
        .collect();
    let hosts: Vec<AgentClient> = members
        .iter()
        .map(|member| agent.for_host(member.machine))
        .collect();

    let read = async |host: &AgentClient| host.client.snapshot(&host.context).await;
    let snapshots = agent.read_hosts(&hosts, read).await;

    let report = |((member, host), snapshot): ((_, _), Result<_, api::client::ClientError>)| match snapshot {
        Ok(snapshot) => HostReport::responding(host, snapshot),
        Err(err) => HostReport::failing(member, err.to_api()),
    };
    let mut reports: Vec<HostReport> = members
        .into_iter()
        .zip(&hosts)
        .zip(snapshots)
        .map(report)
        .collect();
    reports.sort_by(|left, right| left.name.cmp(&right.name));
    if output.json {
        return print_json(&reports);
    }
    let mut table = Table::new(
        0,
        &[&[Align::Left; 3][..], &[Align::Right; 5], &[Align::Left]].concat(),
    );
    table.row([
        "NAME",
        "STATE",
        "SITE",
        "INSTANCES",
        "CPU",
        "FREE MEMORY",
        "FREE DISK",
        "PROBLEMS",
        "AGENT",
    ]);
    for report in &reports {
        table.row(report.cells());
    }
    Ok(print(&table.to_string())?)
}

pub(super) async fn show(agent: &AgentClient, output: JsonArgs) -> Result<(), CommandError> {
    let snapshot = agent.client.snapshot(&agent.context).await;
    let report = HostReport::responding(agent, snapshot.map_err(|err| agent.wrap_error(err))?);
    let (false, Some(host), Some(usage)) = (output.json, &report.host, &report.usage) else {
        return print_json(&report);
    };
    let addresses: Vec<String> = host.addresses.iter().map(ToString::to_string).collect();
    let network = host.links.as_ref().map_or_else(
        || "not joined".to_owned(),
        |status| {
            status
                .trouble
                .clone()
                .unwrap_or_else(|| status.address.to_string())
        },
    );
    let load = format_percent(usage.cpu_percent / 100.0);
    let mut table = Table::new(0, &[Align::Left; 2]);
    for (label, value) in [
        ("Name", report.name.clone()),
        ("ID", report.id.to_string()),
        ("State", wire_name(report.state)),
        ("Site", report.site.clone().unwrap_or_default()),
        ("System", format!("{}, Linux {}", host.os, host.kernel)),
        ("Agent", host.agent_version.clone()),
        ("Uptime", format_duration(usage.uptime_s.into())),
        (
            "CPU",
            format!("{}, {} threads, {load} busy", host.cpu_model, host.threads),
        ),
        (
            "Memory",
            format!("{} free of {}", usage.memory_free_mib, host.memory_offered_mib),
        ),
        (
            "Local disk",
            format!("{} free of {}", usage.disk_free_mib, usage.disk_total_mib),
        ),
        ("Instances", report.instances.unwrap_or_default().to_string()),
        ("Addresses", addresses.join(", ")),
        ("Cluster network", network),
        ("Wake-on-LAN", host.wakes_on.join(", ")),
    ] {
        if !value.is_empty() {
            table.row([label, value.as_str()]);
        }
    }
    for problem in host.health.iter().flat_map(|health| &health.problems) {
        table.row(["Problem".to_owned(), describe_problem(problem)]);
    }
    Ok(print(&table.to_string())?)
}

/// Dismisses the upgrade notice of each host that answers.
pub(super) async fn dismiss_notice(agent: &AgentClient) -> Result<(), CommandError> {
    let dismiss = async |host: &AgentClient| host.client.dismiss_upgrade_notice(&host.context).await;
    agent.on_each_host(dismiss).await?;
    Ok(())
}

pub(super) async fn allow_guest_traffic(host: &AgentClient) -> Result<(), CommandError> {
    let allowed = host.client.allow_guest_traffic(&host.context).await;
    allowed.map_err(|err| host.wrap_error(err))?;
    print_notice(&format!(
        "no firewall blocks the instances of host {}",
        host.host_name()
    ));
    Ok(())
}
