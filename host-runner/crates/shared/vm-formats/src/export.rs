//! Writes the definitions and disks that other hypervisors import.

mod libvirt;
mod ovf;
mod vmdk;
mod xml_writer;

use api_types::{DiskBus, ExportCaveat, ExportFormat, Firmware, InstanceSpec, NicModel};

pub use self::libvirt::{DirectKernel, LibvirtFiles, TPM_STATE_FILE, libvirt_domain};
pub use self::ovf::{OvfDisk, ovf_descriptor, ovf_manifest};
pub use self::vmdk::{GRAIN_BYTES, VmdkWriter};

/// Returns what a format does not carry of a spec. Like the writers, it expects the hardware section to name the
/// firmware, buses and NIC models that the image or the host would otherwise choose.
pub fn caveats(spec: &InstanceSpec, format: ExportFormat) -> Vec<ExportCaveat> {
    let hardware = spec.hardware();
    let is_ova = format == ExportFormat::Ova;
    let has_limits = spec.limits_network() || spec.disks.iter().any(|disk| !disk.limit.is_none());
    let changes_bus = (0..spec.disks.len()).any(|index| !ovf::keeps_bus(disk_bus(spec, index)));
    let changes_model =
        (0..spec.networks.len()).any(|index| ovf::nic_subtype(nic_model(spec, index)).is_none());
    let caveats = [
        (
            ExportCaveat::UefiVariables,
            is_ova && firmware(spec) != Firmware::Bios,
        ),
        (ExportCaveat::TpmState, is_ova && hardware.tpm),
        (ExportCaveat::TpmInstallation, !is_ova && hardware.tpm),
        (ExportCaveat::DiskBus, is_ova && changes_bus),
        (ExportCaveat::NicModel, is_ova && changes_model),
        (ExportCaveat::Networks, true),
        (
            ExportCaveat::CdMedia,
            hardware
                .cd_drives
                .iter()
                .flatten()
                .any(|drive| drive.image.is_some()),
        ),
        (
            ExportCaveat::Devices,
            !hardware.devices.is_empty() || !hardware.shared_folders.is_empty(),
        ),
        (ExportCaveat::CloudInit, spec.first_boot.is_some()),
        (ExportCaveat::Limits, has_limits),
    ];
    caveats
        .into_iter()
        .filter_map(|(caveat, applies)| applies.then_some(caveat))
        .collect()
}

fn firmware(spec: &InstanceSpec) -> Firmware {
    spec.hardware().firmware.unwrap_or(Firmware::Bios)
}

fn disk_bus(spec: &InstanceSpec, index: usize) -> DiskBus {
    spec.hardware().disk(index).bus.unwrap_or(DiskBus::Virtio)
}

fn nic_model(spec: &InstanceSpec, index: usize) -> NicModel {
    spec.hardware().nic(index).model.unwrap_or(NicModel::Virtio)
}

fn cd_drive_count(spec: &InstanceSpec) -> usize {
    spec.hardware().cd_drives.as_ref().map_or(0, Vec::len)
}

/// Returns the numbers of sockets, cores per socket and threads per core.
fn topology(spec: &InstanceSpec) -> (u32, u32, u32) {
    let (sockets, threads) = spec
        .hardware()
        .cpu_topology
        // With hot-plug, the last socket may be incomplete.
        .filter(|cpu| {
            spec.vcpus
                .is_multiple_of(cpu.sockets.saturating_mul(cpu.threads_per_core))
        })
        .map_or((1, 1), |cpu| (cpu.sockets, cpu.threads_per_core));
    (
        sockets,
        spec.vcpus / sockets.saturating_mul(threads).max(1),
        threads,
    )
}
