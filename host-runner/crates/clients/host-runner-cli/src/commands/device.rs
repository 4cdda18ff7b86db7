//! `device`: lists the devices that a host can pass through.

use std::process::ExitCode;

use api::{DeviceObstacle, HostDevice, Instance};

use super::CommandError;
use super::client::AgentClient;
use super::table::{Align, Table};
use crate::args::{CommonArgs, DeviceCommand};

/// Runs a `device` subcommand.
pub async fn run(common: &CommonArgs, command: DeviceCommand) -> Result<ExitCode, CommandError> {
    let DeviceCommand::List { target, json } = command;
    let agent = AgentClient::connect(common, &target).await?;
    let snapshot = agent.client.snapshot(&agent.context).await;
    let snapshot = snapshot.map_err(|err| agent.wrap_error(err))?;
    let devices = snapshot.host.hardware.unwrap_or_default().devices;
    let text = if json {
        serde_json::to_string_pretty(&devices)?
    } else if devices.is_empty() {
        "the host has no USB or PCI devices".to_owned()
    } else {
        format_table(&devices, &snapshot.instances)
    };
    super::print(&text)?;
    Ok(ExitCode::SUCCESS)
}

fn format_table(devices: &[HostDevice], instances: &[Instance]) -> String {
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["BUS", "ADDRESS", "MODEL", "GROUP", "STATUS", "NAME"]);
    for device in devices {
        table.row([
            device.bus.to_string(),
            device.address.clone(),
            device.model.clone(),
            device
                .iommu_group
                .map_or_else(|| "-".to_owned(), |group| group.to_string()),
            status(device, instances),
            device.name.clone(),
        ]);
    }
    table.to_string()
}

fn status(device: &HostDevice, instances: &[Instance]) -> String {
    if let Some(id) = device.used_by {
        let user = instances.iter().find(|instance| instance.id == id);
        let name = user.map_or_else(|| id.to_string(), |instance| instance.spec.name.clone());
        return format!("used by {name}");
    }
    let status = match device.obstacle {
        None => "free",
        Some(DeviceObstacle::NotPrivileged) => "agent is not root",
        Some(DeviceObstacle::NoIommu) => "no IOMMU",
        Some(DeviceObstacle::SharedIommuGroup) => "shares its IOMMU group",
        Some(DeviceObstacle::HostDisk) => "host disk",
        Some(DeviceObstacle::HostNetwork) => "host network",
        Some(DeviceObstacle::Unknown) => "unavailable",
    };
    status.to_owned()
}
