//! The instance that runs a project.

use std::collections::BTreeMap;

use api::{
    AppResources, CloudInitSettings, DiskSpec, Hardware, HypervisorRequest, InstanceSpec, LanNetwork, Mib,
    NetworkSpec, PathLocation, PortForwardSpec, SPEC_BOUNDS, SharedFolderMount,
};
use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::review::{ComposePort, ComposeReview};

/// The first Debian release with Compose 2.
pub const DEFAULT_IMAGE: &str = "debian-13";
/// Marks an instance that was created for an app, even before it has its project.
pub const APP_TAG: &str = "compose-app";
pub const SYSTEM_DISK: Mib = Mib(6 * 1024);

/// The resources of a new app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct AppSize {
    pub vcpus: u32,
    pub memory_mib: Mib,
    /// Size of the disk for images, volumes and bind mounts.
    pub data_mib: Mib,
}

impl AppSize {
    #[doc(hidden)]
    pub const DEFAULT: Self = Self {
        vcpus: 2,
        memory_mib: Mib(2 * 1024),
        data_mib: Mib(20 * 1024),
    };
}

/// Where a new app's disks and network interfaces are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct AppPlacement {
    /// The storage of its disks. By default, the host chooses.
    pub storage: Option<String>,
    /// Whether it also gets an address of its own on the LAN.
    pub has_lan_address: bool,
}

impl AppPlacement {
    /// Completes the spec of a new app, so that it is placed on a host that has its devices and folders.
    pub fn apply(&self, spec: &mut InstanceSpec, resources: &AppResources) {
        for disk in &mut spec.disks {
            disk.storage.clone_from(&self.storage);
        }

        let mut config = spec.hardware_config();
        if self.has_lan_address {
            add_lan_interface(&mut config.networks);
        }
        fit_hardware(&mut config.hardware, resources, &AppResources::default());
        *spec = spec.with_hardware_config(config);
    }
}

pub(crate) fn add_lan_interface(networks: &mut Vec<NetworkSpec>) {
    if networks.iter().all(|network| network.lan.is_none()) {
        networks.push(NetworkSpec {
            lan: Some(LanNetwork::default()),
            ..NetworkSpec::default()
        });
    }
}

/// Adds the devices and shared folders of `resources`, and removes those that only `previous` used.
pub(crate) fn fit_hardware(hardware: &mut Hardware, resources: &AppResources, previous: &AppResources) {
    let has_device =
        |resources: &AppResources, device: &_| resources.devices.values().any(|used| used == device);
    hardware
        .devices
        .retain(|device| has_device(resources, device) || !has_device(previous, device));
    for device in resources.devices.values() {
        if !hardware.devices.contains(device) {
            hardware.devices.push(device.clone());
        }
    }

    let has_folder =
        |resources: &AppResources, name: &String| folder_names(resources).any(|used| used == name);
    let folders = &mut hardware.shared_folders;
    folders.retain(|folder| has_folder(resources, &folder.name) || !has_folder(previous, &folder.name));
    for name in folder_names(resources) {
        if folders.iter().all(|folder| folder.name != *name) {
            folders.push(SharedFolderMount {
                name: name.clone(),
                read_only: false,
            });
        }
    }
}

fn folder_names(resources: &AppResources) -> impl Iterator<Item = &String> {
    resources.paths.values().filter_map(|location| match location {
        PathLocation::SharedFolder { name, .. } => Some(name),
        PathLocation::Nfs { .. } | PathLocation::Smb { .. } => None,
    })
}

/// Returns the spec of a new app.
pub fn instance_spec(
    name: &str,
    review: &ComposeReview,
    size: AppSize,
    login: CloudInitSettings,
) -> InstanceSpec {
    let mut spec = InstanceSpec {
        first_boot: Some(login),
        ..sized_spec(name, size)
    };
    review.forward_ports(&mut spec, &ComposeReview::default());
    spec
}

pub(crate) fn sized_spec(name: &str, size: AppSize) -> InstanceSpec {
    InstanceSpec {
        disks: [SYSTEM_DISK, size.data_mib].map(DiskSpec::new).into(),
        // Only QEMU has the guest agent's channel.
        engine: HypervisorRequest::Qemu,
        tags: Some(vec![APP_TAG.to_owned()]),
        ..InstanceSpec::new(name, DEFAULT_IMAGE, size.vcpus, size.memory_mib)
    }
}

impl ComposeReview {
    /// Returns whether each published port is open to the LAN.
    fn published_ports(&self) -> BTreeMap<ComposePort, bool> {
        let private = self.services.values().flat_map(|service| &service.private_ports);
        let open = self.services.values().flat_map(|service| &service.ports);
        private
            .map(|port| (*port, false))
            .chain(open.map(|port| (*port, true)))
            .collect()
    }

    /// Gives a port forward to each port that `previous` did not publish in the same way. The user may have closed,
    /// opened or removed the others.
    pub(crate) fn forward_ports(&self, spec: &mut InstanceSpec, previous: &Self) {
        let before = previous.published_ports();
        let now = self.published_ports();

        // Otherwise a port range that changes would use up the instance's forwards.
        for (port, _) in before.iter().filter(|(port, _)| !now.contains_key(port)) {
            let forwards = if port.is_udp {
                spec.udp_ports.as_mut()
            } else {
                Some(&mut spec.ports)
            };
            if let Some(forwards) =
                forwards.filter(|forwards| forwards.len() + now.len() > SPEC_BOUNDS.ports.max as usize)
            {
                forwards.retain(|forward| forward.guest != port.number);
            }
        }

        for (port, open) in now {
            if before.get(&port) == Some(&open) {
                continue;
            }
            let forwards = if port.is_udp {
                spec.udp_ports.get_or_insert_default()
            } else {
                &mut spec.ports
            };

            match forwards.iter_mut().find(|forward| forward.guest == port.number) {
                Some(forward) => {
                    // A forward that is left from an earlier project must not expose a private port.
                    forward.open = open && (forward.open || before.contains_key(&port));
                    forward.public &= forward.open;
                }
                None => forwards.push(PortForwardSpec {
                    guest: port.number,
                    host: None,
                    open,
                    public: false,
                }),
            }
        }
    }
}
