//! QEMU's arguments for the guest's NICs.
// Writing to a String cannot fail, so the results of `write!` are ignored.

use std::fmt::Write as _;

use api::{BootDeviceKind, NicModel};

use super::arguments::CommandLine;
use super::hardware::PinnedHardware;
use super::nic_placement::NicPlacement;
use super::pci_slots::PciDevice;
use super::{boot_order, guest_os, machine_type, user_network};
use crate::hypervisor::{GuestNic, LaunchConfig};
use crate::state::device_name::device_name;
use crate::sys::architecture::is_arm;

/// Each queue pair takes a vhost thread and two interrupt vectors, and more than this rarely helps.
const QUEUE_PAIRS_MAX: u32 = 8;
/// The first machine type, and the first QEMU, with `VIRTIO_F_RING_RESET`.
const QUEUE_RESET_VERSION: [u32; 2] = [7, 2];
/// The size of Ubuntu's iPXE ROMs. Debian's have half of it.
const ROM_BYTES: u32 = 512 << 10;

fn model(config: &LaunchConfig, index: usize) -> NicModel {
    match config.requested.nic(index).model {
        Some(model) => model,
        None if guest_os::lacks_virtio(config) => NicModel::E1000e,
        None => NicModel::Virtio,
    }
}

fn driver(model: NicModel) -> &'static str {
    match model {
        NicModel::Virtio => "virtio-net-pci",
        // Validation rejects unknown models.
        NicModel::E1000e | NicModel::Unknown => "e1000e",
        NicModel::E1000 => "e1000",
        NicModel::Vmxnet3 => "vmxnet3",
        NicModel::Rtl8139 => "rtl8139",
    }
}

/// Returns the number of queue pairs of the NIC at `index`. It does not depend on the host's CPUs or on
/// vhost-net, because both ends of a migration must agree on it.
pub fn queue_pairs(config: &LaunchConfig, hardware: &PinnedHardware, index: usize) -> u32 {
    let has_tap = config.nics.get(index).is_some_and(|nic| nic.tap.is_some());
    if hardware.is_tuned && has_tap && model(config, index) == NicModel::Virtio {
        config.vcpus_max().min(QUEUE_PAIRS_MAX)
    } else {
        1
    }
}

/// Returns the devices that need a slot on the root bus.
pub fn pci_devices(config: &LaunchConfig) -> Vec<PciDevice> {
    NicPlacement::new(config).pci_devices()
}

/// Adds all NICs.
pub fn add_nics(line: &mut CommandLine, config: &LaunchConfig) {
    let placement = NicPlacement::new(config);
    placement.add_bridges(line);
    for (index, nic) in config.nics.iter().enumerate() {
        let (name, model) = (device_name("net", index), model(config, index));
        let queue_pairs = queue_pairs(config, line.hardware, index);
        let backend = backend(config, line.hardware, nic, index);
        line.option("-netdev", backend);
        let boot = match boot_order::boot_index(config, BootDeviceKind::Nic, index) {
            // The firmware has a driver of its own.
            Some(position) if is_arm() => format!("bootindex={position},romfile="),
            Some(position) if line.hardware.has_padded_roms => {
                format!("bootindex={position},romsize={ROM_BYTES}")
            }
            Some(position) => format!("bootindex={position}"),
            // Only network boot needs the option ROM, which is in a separate package.
            None => "romfile=".to_owned(),
        };
        let mut device = format!("{},netdev={name},{boot},mac={}", driver(model), nic.mac);
        if let Some(tap) = nic.tap.as_ref().filter(|_| model == NicModel::Virtio) {
            // Advertise the MTU through the device, because not every guest requests it over DHCP.
            let _ = write!(device, ",host_mtu={}", tap.mtu);
            // The vhost-net of older kernels, such as Debian 12's, lacks this feature. A guest that has
            // negotiated it could not migrate there.
            if line.hardware.is_tuned
                && machine_type::is_at_least(&line.hardware.machine, QUEUE_RESET_VERSION)
            {
                device.push_str(",queue_reset=off");
            }
        }
        if queue_pairs > 1 {
            // One vector for each queue, one for the control queue and one for configuration changes.
            let _ = write!(device, ",mq=on,vectors={}", 2 * queue_pairs + 2);
        }
        placement.add_nic(line, index, &device);
    }
}

/// Returns a NIC's `-netdev` value: its tap device, a private user-mode network, or an empty hub.
fn backend(config: &LaunchConfig, hardware: &PinnedHardware, nic: &GuestNic, index: usize) -> String {
    let name = device_name("net", index);
    let Some(tap) = &nic.tap else {
        return if nic.is_on_pool_network {
            user_network::backend(&config.ports)
        } else {
            format!("hubport,id={name},hubid={index}")
        };
    };
    let mut backend = format!("tap,id={name},ifname={},script=no,downscript=no", tap.name);
    // The state of a guest from an earlier release may use VirtIO features that this kernel's vhost-net lacks.
    let may_lose_features = config.restores_state && !hardware.is_tuned;
    if nic.can_use_vhost && model(config, index) == NicModel::Virtio && !may_lose_features {
        backend.push_str(",vhost=on");
    }
    let queue_pairs = queue_pairs(config, hardware, index);
    if queue_pairs > 1 {
        let _ = write!(backend, ",queues={queue_pairs}");
    }
    backend
}

#[cfg(test)]
mod tests {
    use api::{BootDevice, GuestOs, NicHardware};
    use serde_json::json;

    use super::*;
    use crate::hypervisor::TapDevice;
    use crate::hypervisor::tests::launch_config;

    fn config_with_tap() -> LaunchConfig {
        let mut config = launch_config();
        config.nics[0].can_use_vhost = true;
        config.nics[0].tap = Some(TapDevice {
            name: "pondt-1-0".to_owned(),
            mtu: 1_500,
        });
        config
    }

    /// Returns the values of `-netdev` and `-device`.
    fn arguments(config: &LaunchConfig, is_tuned: bool) -> [String; 2] {
        let pinned = json!({"machine": "pc-q35-7.2", "cpu": "host", "slots": {}, "is_tuned": is_tuned, "has_padded_roms": is_tuned});
        let hardware: PinnedHardware = serde_json::from_value(pinned).unwrap();
        let mut line = CommandLine {
            arguments: Vec::new(),
            hardware: &hardware,
        };
        add_nics(&mut line, config);
        [1, 3].map(|index| line.arguments[index].to_string_lossy().into_owned())
    }

    #[test]
    fn only_a_tuned_guest_gets_multiqueue() {
        let mut config = config_with_tap();
        config.vcpus = 32;
        let [backend, device] = arguments(&config, true);
        assert!(backend.ends_with(",vhost=on,queues=8"), "{backend}");
        assert!(device.ends_with(",queue_reset=off,mq=on,vectors=18"), "{device}");
        assert_eq!(
            arguments(&config, false),
            [
                "tap,id=net,ifname=pondt-1-0,script=no,downscript=no,vhost=on",
                "virtio-net-pci,netdev=net,romfile=,mac=52:00:00:00:00:01,host_mtu=1500"
            ]
        );
        config.restores_state = true;
        assert!(!arguments(&config, false)[0].contains("vhost"));
    }

    #[test]
    fn model_follows_the_os_and_emulated_ones_get_no_virtio_options() {
        let mut config = config_with_tap();
        config.requested.os = Some(GuestOs::Windows);
        assert!(arguments(&config, true)[1].starts_with("e1000e,"));
        config.requested.nics = vec![NicHardware {
            model: Some(NicModel::Vmxnet3),
            ..NicHardware::default()
        }];
        assert_eq!(
            arguments(&config, true),
            [
                "tap,id=net,ifname=pondt-1-0,script=no,downscript=no",
                "vmxnet3,netdev=net,romfile=,mac=52:00:00:00:00:01"
            ]
        );
    }

    #[test]
    fn nic_in_the_boot_order_keeps_its_option_rom() {
        let mut config = launch_config();
        config.boot.kernel = None;
        config.requested.boot_order = vec![BootDevice {
            kind: BootDeviceKind::Nic,
            index: 0,
        }];
        assert_eq!(
            arguments(&config, true)[1],
            "virtio-net-pci,netdev=net,bootindex=0,romsize=524288,mac=52:00:00:00:00:01"
        );
        assert!(!arguments(&config, false)[1].contains("romsize"));
    }

    #[test]
    fn lan_nic_without_a_tap_gets_no_user_mode_network() {
        let mut config = launch_config();
        config.nics[0].is_on_pool_network = false;
        assert_eq!(arguments(&config, true)[0], "hubport,id=net,hubid=0");
    }
}
