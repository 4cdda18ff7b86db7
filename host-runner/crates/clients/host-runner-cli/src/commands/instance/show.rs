//! `instance show`, and the wording of an instance's addresses.

use api::{ContainerState, Instance, PortForward, RunState};

use super::container_start::container_failure;
use crate::commands::client::AgentClient;
use crate::commands::formatting::wire_name;
use crate::commands::instances::Located;
use crate::commands::table::{Align, Table};

/// Returns an instance's state for a list. That of its container or app takes its place if only the guest works.
pub(super) fn format_state(instance: &Instance) -> String {
    let has_failure = instance.state == RunState::Running && container_failure(instance).is_some();
    match instance.container.as_ref().map(|container| container.state) {
        Some(ContainerState::Unhealthy) if has_failure => wire_name(ContainerState::Unhealthy),
        Some(_) if has_failure => wire_name(ContainerState::Restarting),
        _ if instance.app.as_ref().is_some_and(|app| !app.faults.is_empty()) => "degraded".to_owned(),
        _ => wire_name(instance.state),
    }
}

/// Lists an instance's IPv4 addresses and active port forwards on one line.
pub(super) fn format_addresses(instance: &Instance) -> String {
    let addresses = instance.address.iter().chain(&instance.lan_address);
    let addresses = addresses.map(ToString::to_string);
    let tcp_ports = instance.ports.iter().map(format_port);
    let udp_ports = instance.udp_ports.iter().map(|port| format_port(port) + "/udp");
    addresses
        .chain(tcp_ports)
        .chain(udp_ports)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Returns an instance's addresses for a list, which also says if its NICs are disconnected.
pub(super) fn format_listed_addresses(instance: &Instance) -> String {
    if let Some(copy) = &instance.rehearsal {
        return format!("(sealed copy of {})", copy.original_name);
    }

    let addresses = format_addresses(instance);
    if !instance.spec.is_disconnected() {
        return addresses;
    }

    let separator = if addresses.is_empty() { "" } else { " " };
    format!("{addresses}{separator}(disconnected)")
}

fn format_port(port: &PortForward) -> String {
    let bind_address = if port.open { "*" } else { "127.0.0.1" };
    let pool = port
        .pool
        .map(|port| format!(" and pool:{port}"))
        .unwrap_or_default();
    format!("{bind_address}:{}{pool} → {}", port.host, port.guest)
}

/// Lists an instance's settings and state, leaving out what it does not have.
pub(super) fn format_details(Located { agent, instance }: &Located) -> String {
    let spec = &instance.spec;
    let mut table = Table::new(0, &[Align::Left; 2]);
    let mut row = |label: &str, value: String| {
        if !value.is_empty() {
            table.row([label.to_owned(), value]);
        }
    };
    row("NAME", spec.name.clone());
    row("ID", instance.id.to_string());
    row("HOST", agent.host_name().to_owned());
    row("STATE", wire_name(instance.state));
    row("BOOT", instance.progress.map(wire_name).unwrap_or_default());
    if let Some(failure) = &instance.failure {
        row("ERROR", failure.message.clone());
    }
    row("IMAGE", spec.image.clone());
    if let Some(container) = &instance.container {
        row("DIGEST", container.image_digest.clone().unwrap_or_default());
        row("CONTAINER", wire_name(container.state));
        let exit_status = container.exit_status.map(|status| status.to_string());
        row("EXIT STATUS", exit_status.unwrap_or_default());
        row("RESTARTS", container.restarts.to_string());
    }
    if let Some(hypervisor) = &instance.engine {
        let mode = if hypervisor.accelerated { "KVM" } else { "emulated" };
        row("HYPERVISOR", format!("{} ({mode})", wire_name(hypervisor.kind)));
    }
    row("VCPUS", spec.vcpus.to_string());
    row("MEMORY", describe_memory(instance));
    for (index, disk) in spec.disks.iter().enumerate() {
        let storage = disk.storage.as_ref().map(|name| format!(" on {name}"));
        let detached = if spec.hardware().disk(index).detached {
            ", detached"
        } else {
            ""
        };
        let value = format!("{}{}{detached}", disk.size_mib, storage.unwrap_or_default());
        row(&format!("DISK {index}"), value);
    }
    row("ADDRESSES", format_addresses(instance));
    row(
        "LAN",
        spec.lans().map(describe_lan).collect::<Vec<_>>().join("; "),
    );
    row("NETWORK", describe_disconnection(instance));
    row("GROUP", spec.placement.group.clone().unwrap_or_default());
    row("NOTE", spec.note.clone().unwrap_or_default());
    row("TAGS", spec.tags().join(", "));
    for (number, line) in spec.description.iter().flat_map(|text| text.lines()).enumerate() {
        row(if number == 0 { "DESCRIPTION" } else { "" }, line.to_owned());
    }
    if let Some(id) = instance.vm_generation_id {
        row("GENERATION ID", id.to_string());
    }
    if instance.has_outdated_cpu {
        let revision = spec.hardware().revision.unwrap_or(0).saturating_add(1);
        row(
            "CPU",
            format!(
                "a faster model is available: `millpondctl hardware set {} revision={revision}`",
                spec.name
            ),
        );
    }
    for snapshot in &instance.snapshots {
        row("SNAPSHOT", describe_snapshot(snapshot));
    }
    if let Some(replication) = &instance.copy {
        let protection = if replication.is_guarded {
            ", HA-protected"
        } else {
            ""
        };
        let host = agent.name_of(replication.machine);
        row("REPLICATION", format!("to {host}{protection}"));
    }
    if let Some(migration) = &instance.moving {
        let problem = migration.problem.as_ref();
        let problem = problem.map(|problem| format!(": {}", problem.message));
        let host = agent.name_of(migration.machine);
        row("MIGRATION", format!("to {host}{}", problem.unwrap_or_default()));
    }
    if let Some(restore) = &instance.restoring {
        let done = restore.percent.map(|percent| format!(", {percent} %"));
        let problem = restore
            .problem
            .as_ref()
            .map(|problem| format!(": {}", problem.message));
        let (done, problem) = (done.unwrap_or_default(), problem.unwrap_or_default());
        row("RESTORING", format!("from {}{done}{problem}", restore.target));
    }
    row(
        "LAST FAILOVER",
        describe_failover(agent, instance).unwrap_or_default(),
    );
    row("ORPHAN OF", instance.left_of.clone().unwrap_or_default());
    row("CREATED", format!("{:.0}", instance.created_at.0));
    table.to_string()
}

fn describe_failover(agent: &AgentClient, instance: &Instance) -> Option<String> {
    let failover = instance.recovered?;
    let (host, at, taken_at) = (agent.name_of(failover.from), failover.at.0, failover.copied_at.0);
    let cause = if failover.has_storage_failed {
        ", whose storage had failed,"
    } else {
        ""
    };
    Some(format!(
        "from {host}{cause} at {at:.0}, with the replica of {taken_at:.0}"
    ))
}

/// Says how to connect an instance whose NICs are all disconnected. Empty for any other instance.
fn describe_disconnection(instance: &Instance) -> String {
    if !instance.spec.is_disconnected() {
        return String::new();
    }

    let name = &instance.spec.name;
    format!("all NICs are disconnected; connect them with `millpondctl instance connect {name}`")
}

fn describe_lan(lan: &api::LanNetwork) -> String {
    let mut parts = vec![lan.network.as_deref().unwrap_or(api::DEFAULT_LAN).to_owned()];
    parts.extend(lan.vlan.map(|vlan| format!("VLAN {vlan}")));

    if let Some(fixed) = &lan.fixed_address {
        parts.push(format!("{}/{}", fixed.address, fixed.prefix_len));
        parts.extend(fixed.gateway.map(|gateway| format!("gateway {gateway}")));
        parts.extend(fixed.dns.iter().map(|server| format!("DNS {server}")));
    }
    parts.join(", ")
}

fn describe_snapshot(snapshot: &api::DiskSnapshot) -> String {
    let name = &snapshot.name;
    match (&snapshot.failure, snapshot.consistency) {
        (Some(failure), _) => format!("{name} (failed: {})", failure.message),
        (None, None) => format!("{name} (pending)"),
        (None, Some(_)) if snapshot.safety => format!("{name} (safety snapshot)"),
        (None, Some(_)) => name.clone(),
    }
}

fn describe_memory(instance: &api::Instance) -> String {
    let (size, guaranteed) = (instance.spec.memory_mib, instance.spec.guaranteed_memory());
    match instance.loan() {
        _ if guaranteed == size => size.to_string(),
        Some(loan) if loan.lacks_balloon => format!("{size} (counts in full: the balloon does not respond)"),
        Some(loan) => format!("{size} ({guaranteed} guaranteed, {} granted)", loan.granted_mib),
        None => format!("{size} ({guaranteed} guaranteed)"),
    }
}
