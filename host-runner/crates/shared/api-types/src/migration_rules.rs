//! Chooses the method of a migration. Previews and the source's agent both ask here, so that they agree.
//!
//! Some obstacles show only during the attempt, such as a guest that writes faster than the network. A migration
//! then fails, unless its request allows a restart.

use std::fmt;

use crate::cpu_compatibility::MigrationCpus;
use crate::{
    ApiError, ApiRevision, ErrorCode, HardwareSupport, HostInfo, HostSnapshot, HypervisorKind, Instance,
    MigrationBlocker, PlannedMigration,
};

/// The obstacle between a host that emulates its guests and one that does not.
pub const MIXED_ACCELERATION: &str = "only one of the two hosts has hardware virtualization";

/// How an instance gets to another host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MigrationMethod {
    /// The instance is stopped, so only its disks are copied.
    Offline,
    /// The guest keeps running.
    Live,
    /// The guest is paused while its memory is transferred.
    Suspend,
    /// The guest shuts down, and boots on the destination.
    Restart {
        /// Why it cannot keep running, as a clause.
        obstacle: String,
    },
}

impl MigrationMethod {
    /// Chooses the method. `hosts` are the source and the destination, if both are known.
    pub fn choose(instance: &Instance, hosts: Option<(&HostInfo, &HostInfo)>) -> Self {
        if !instance.wanted_running {
            return Self::Offline;
        }

        let obstacle = guest_obstacle(instance)
            .map(str::to_owned)
            .or_else(|| hosts.and_then(|(source, destination)| host_obstacle(instance, source, destination)));
        match obstacle {
            Some(obstacle) => Self::Restart { obstacle },
            None if runs_on(instance, HypervisorKind::Microvm) => Self::Suspend,
            None => Self::Live,
        }
    }

    /// Chooses the method of a plan's migration. Returns `None` if its source does not report the instance.
    pub fn of_planned(migration: &PlannedMigration, snapshots: &[HostSnapshot]) -> Option<Self> {
        let snapshot_of = |id| snapshots.iter().find(|snapshot| snapshot.host.id == id);
        let source = snapshot_of(migration.from)?;
        let instance = (source.instances.iter()).find(|instance| instance.id == migration.instance)?;

        let hosts = snapshot_of(migration.to).map(|destination| (&source.host, &destination.host));
        Some(Self::choose(instance, hosts))
    }

    /// Returns whether the guest loses its memory.
    pub fn is_restart(&self) -> bool {
        matches!(self, Self::Restart { .. })
    }
}

impl fmt::Display for MigrationMethod {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Offline => formatter.write_str("offline"),
            Self::Live => formatter.write_str("live"),
            Self::Suspend => formatter.write_str("suspend and resume"),
            Self::Restart { obstacle } => write!(formatter, "restart: {obstacle}"),
        }
    }
}

/// Builds the error for a migration that would have to restart a guest, although its request does not allow that.
pub fn restart_required(name: &str, obstacle: &str) -> ApiError {
    let message = format!(
        "cannot migrate {name} while it runs: {obstacle}; allow a restart (--allow-restart), or shut it down first"
    );
    ApiError::new(ErrorCode::RestartRequired, message)
        .with("name", name)
        .with("reason", obstacle)
}

/// Returns why a guest cannot keep running on any other host, if it cannot.
pub fn guest_obstacle(instance: &Instance) -> Option<&'static str> {
    let has_lan_nic = instance.spec.networks.iter().any(|nic| nic.lan.is_some());
    if instance.spec.hardware().has_passthrough() {
        Some("the guest uses a device or shared folder of its host")
    } else if has_lan_nic && runs_on(instance, HypervisorKind::Microvm) {
        Some("a microVM cannot announce its new location to the LAN")
    } else {
        instance.migration_blocker.map(MigrationBlocker::describe)
    }
}

/// Returns why the destination's agent cannot continue a guest, if it would not give it the same devices.
pub fn agent_obstacle(instance: &Instance, destination: &HostInfo) -> Option<String> {
    let lacks_device = instance.vm_generation_id.is_some() && destination.revision() < ApiRevision::V0_5;
    lacks_device.then(|| {
        format!(
            "the agent on {} must be upgraded to keep the guest's VM generation ID",
            destination.hostname
        )
    })
}

fn host_obstacle(instance: &Instance, source: &HostInfo, destination: &HostInfo) -> Option<String> {
    if let Some(obstacle) = agent_obstacle(instance, destination) {
        return Some(obstacle);
    }

    let is_accelerated = source.hardware_virtualization.available;
    if is_accelerated != destination.hardware_virtualization.available {
        return Some(MIXED_ACCELERATION.to_owned());
    }
    if !is_accelerated {
        return None;
    }

    let parts: Vec<&str> = (instance.cpu_model.iter().chain(&instance.cpu_features))
        .map(String::as_str)
        .collect();
    let guest_model = parts.join(",");
    let has_model = !parts.is_empty() && runs_on(instance, HypervisorKind::Qemu);
    let cpus = MigrationCpus {
        source: &source.cpu_model,
        destination: &destination.cpu_model,
        guest_model: has_model.then_some(guest_model.as_str()),
        destination_models: &(destination.hardware.as_deref())
            .map_or_else(Vec::new, HardwareSupport::cpu_models_and_features),
    };
    cpus.obstacle()
}

fn runs_on(instance: &Instance, kind: HypervisorKind) -> bool {
    instance.engine.as_ref().map(|hypervisor| hypervisor.kind) == Some(kind)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use planner::inventory::Mobility;
    use uuid::Uuid;

    use super::*;
    use crate::planner_input::placed_instance;

    fn running(hypervisor: &str) -> Instance {
        let instance = serde_json::json!({
            "id": Uuid::nil(), "generation": 1, "state": "running", "wanted_running": true,
            "created_at": "2026-01-01T00:00:00Z", "ports": [],
            "engine": {"kind": hypervisor, "accelerated": true, "reason": ""},
            "spec": {"name": "db", "image": "own", "vcpus": 1, "memory_mib": 128},
        });
        serde_json::from_value(instance).unwrap()
    }

    #[test]
    fn plans_announce_as_live_only_what_migrates_live() {
        let plugged = Instance {
            migration_blocker: Some(MigrationBlocker::HotpluggedDisk),
            ..running("qemu")
        };
        for (instance, expected) in [
            (running("qemu"), "live"),
            (running("microvm"), "suspend and resume"),
            (plugged, "restart: a disk was hot-plugged"),
        ] {
            let method = MigrationMethod::choose(&instance, None);
            assert!(method.to_string().starts_with(expected), "{method}");

            let planned = placed_instance(&instance, Uuid::nil(), &BTreeMap::new(), None);
            assert_eq!(planned.needs.mobility == Mobility::Live, expected == "live");
        }
    }

    #[test]
    fn stopped_instance_needs_no_restart() {
        let stopped = Instance {
            wanted_running: false,
            migration_blocker: Some(MigrationBlocker::HotpluggedDisk),
            ..running("qemu")
        };
        assert_eq!(MigrationMethod::choose(&stopped, None), MigrationMethod::Offline);
    }
}
