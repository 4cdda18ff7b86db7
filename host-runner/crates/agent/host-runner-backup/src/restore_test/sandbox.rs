//! Runs the guest of a restore test with the host's hypervisor drivers, apart from the instances.

use std::fs;
use std::path::Path;
use std::time::Duration;

use api::{ApiError, Hardware, HypervisorChoice, HypervisorRequest};
use tokio::time::Instant;
use uuid::Uuid;

use super::boot::BootWatcher;
use crate::BackupError;
use crate::compute::error::InstanceError;
use crate::compute::manager::InstanceManager;
use crate::hypervisor::cgroups::{CgroupLimits, CgroupManager};
use crate::hypervisor::cloud_init::{SEED_DISK_FILE, SeedDisk};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::passthrough::GuestPassthrough;
use crate::hypervisor::{
    FailedHypervisor, Guest, GuestDisk, Hypervisor, HypervisorError, Hypervisors, LaunchConfig,
    ServiceMembership, firmware_state,
};
use crate::images::{BootFiles, ImageRef, ImageStore, direct_boot};
use crate::reading::unless_stalled;
use crate::restore::parse_manifest;
use crate::scratch::UnpackedBackup;
use crate::state::manifest::InstanceManifest;
use crate::state::port_forwards::PortForwards;
use crate::storage::disks::Disk;
use crate::storage::nbd::NbdServer;
use crate::storage::volume::DiskBackend;
use crate::stream::{open_disks, received_in};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{create_private_dir, remove_dir_if_exists, write_private};

const DIR: &str = "backups-sandbox";
/// A read that takes longer fails the test.
const READ_DEADLINE: Duration = Duration::from_secs(120);
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The place for one guest that is not an instance.
#[derive(Debug)]
pub struct Sandbox {
    files: InstanceFiles,
    hypervisors: Hypervisors,
    cgroups: CgroupManager,
    host_images: ImageStore,
}

/// A backup that is ready to boot. Dropping it removes its disks.
pub struct RestoredGuest {
    /// Differs from the ID of the instance.
    id: Uuid,
    pub manifest: InstanceManifest,
    boot: BootFiles,
    /// Each has a writable layer on top.
    disks: Vec<DiskBackend>,
    /// Serves the layers that are read on demand.
    _server: Option<NbdServer>,
    pub unpacked: UnpackedBackup,
}

impl Sandbox {
    pub fn new(state_dir: &Path, instances: &InstanceManager) -> Self {
        let files = instances.files.sandbox(state_dir.join(DIR));
        let host = instances.admission.facts.current();
        Self {
            hypervisors: Hypervisors::new(&files, &host.hardware_virtualization),
            files,
            cgroups: CgroupManager::detect(),
            host_images: ImageStore::clone(&instances.admission.images),
        }
    }

    /// Makes an unpacked backup bootable.
    ///
    /// The kernel and the base layers come from the backup's own copy of the image, as they would on a new host.
    pub async fn install(&self, unpacked: UnpackedBackup) -> Result<RestoredGuest, ApiError> {
        let id = Uuid::now_v7();
        let files = self.files.clone();
        // The thread owns the backup, so that a cancelled test removes it only after the last write.
        let installed = spawn_blocking_thread(move || {
            install_firmware(&files, id, &unpacked)?;
            let manifest = parse_manifest(&unpacked.offer)?;
            let (disks, images) = (create_top_layers(&unpacked)?, import_image(&unpacked, &manifest)?);
            Ok::<_, BackupError>((unpacked, manifest, disks, images))
        });
        let installed = installed
            .await
            .map_err(BackupError::from)
            .and_then(|result| result);
        let (unpacked, mut manifest, disks, images) = installed.map_err(|error| error.to_api())?;

        let server = self.serve(id, &unpacked).await.map_err(|error| error.to_api())?;
        if server.is_some() {
            manifest.spec.engine = HypervisorRequest::Qemu;
        }

        let images = images.as_ref().unwrap_or(&self.host_images);
        let boot = images.resolve(ImageRef::from(&manifest).for_start()).await;
        let boot = boot.map_err(|error| error.to_api())?;
        let restored = RestoredGuest {
            id,
            boot: boot.with_firmware(manifest.spec.hardware().firmware),
            manifest,
            disks,
            _server: server,
            unpacked,
        };
        let restored = spawn_blocking_thread(move || restored.with_kernel_from_disk()).await;
        let restored = restored.map_err(BackupError::from).and_then(|result| result);
        restored.map_err(|error| error.to_api())
    }

    async fn serve(&self, id: Uuid, unpacked: &UnpackedBackup) -> Result<Option<NbdServer>, BackupError> {
        let Some(unpacking) = unpacked.on_demand.clone() else {
            return Ok(None);
        };

        let (sealed, dir) = (unpacked.offer.sealed.clone(), unpacked.dir().to_owned());
        let open = move || open_disks(sealed.iter().map(|layer| (layer, &dir)), &unpacking);
        let disks = unless_stalled(open).await?;
        Ok(Some(NbdServer::start(
            &self.files.restore_socket_dir(id),
            disks,
            READ_DEADLINE,
        )?))
    }

    /// Creates the guest without starting its vCPUs, on the hypervisor that a restored instance would get.
    pub async fn launch(&self, restored: &RestoredGuest) -> Result<BootWatcher, ApiError> {
        let (spec, method) = (&restored.manifest.spec, restored.boot.boot_method());
        let mut failed = Vec::new();
        let mut selected = self
            .hypervisors
            .select(spec, method)
            .map_err(|error| error.to_api())?;
        loop {
            let (hypervisor, choice) = selected;
            let error = match self.launch_on(hypervisor, &choice, restored).await {
                Ok(guest) => {
                    return Ok(BootWatcher::new(
                        guest,
                        hypervisor
                            .container_init(restored.id)
                            .filter(|_| spec.is_container()),
                    ));
                }
                Err(error) if error.allows_fallback() => error.to_api(),
                Err(error) => return Err(error.to_api()),
            };
            failed.push(FailedHypervisor {
                kind: choice.kind,
                reason: error.message.clone(),
            });
            let next = self.hypervisors.select_excluding(&failed, spec, method);
            selected = next.map_err(|_| error)?;
        }
    }

    async fn launch_on(
        &self,
        hypervisor: &dyn Hypervisor,
        choice: &HypervisorChoice,
        restored: &RestoredGuest,
    ) -> Result<Box<dyn Guest>, HypervisorError> {
        let (spec, descriptor) = (&restored.manifest.spec, hypervisor.descriptor());
        let overhead = (descriptor.memory_overhead)(choice.accelerated);
        let limits = CgroupLimits::new(spec.vcpus, spec.memory_mib, overhead);
        let recorded = restored.manifest.hardware.get(descriptor.wire_name);
        let mut config = LaunchConfig {
            id: restored.id,
            name: spec.name.clone(),
            // Like any restored guest, it must find that it has gone back in time.
            vm_generation_id: Uuid::now_v7(),
            vcpus: spec.vcpus,
            memory: spec.memory_mib,
            boot: restored.boot.clone(),
            disks: restored.disks(),
            cloud_init_disk: restored.seed_disk(),
            requested: isolated_hardware(spec.hardware(), restored.manifest.id),
            // A CD that boots would hide a disk that does not.
            cd_media: vec![None; restored.cd_drive_count()],
            hardware: recorded.cloned().unwrap_or_default(),
            cgroup: self.cgroups.create(restored.id, limits),
            // The guest has the original's identity and credentials, so it must reach nothing.
            nics: Vec::new(),
            ports: PortForwards::default(),
            passthrough: GuestPassthrough::default(),
            peer_cpu_models: Vec::new(),
            restores_state: false,
            memory_file: None,
            membership: ServiceMembership::None,
        };
        config.hardware = hypervisor.resolve_hardware(&config).await?.record;
        hypervisor.prepare(config.id)?;
        hypervisor.launch(&config).await
    }

    /// Kills the guest and removes its cgroup and directories, also those that an earlier agent has left.
    ///
    /// # Errors
    /// Fails if the guest does not exit. Its lock file then stays, so that the next call finds it.
    pub async fn clear(&self) -> Result<(), ApiError> {
        let entries = fs::read_dir(self.files.instances_dir())
            .into_iter()
            .flatten()
            .flatten();
        let ids: Vec<Uuid> = entries
            .filter_map(|entry| Uuid::parse_str(entry.file_name().to_str()?).ok())
            .collect();
        for id in ids {
            self.kill(id).await.map_err(|error| error.to_api())?;
            (self.files.remove_runtime(id))
                .and_then(|()| remove_dir_if_exists(&self.files.state_dir(id)))
                .map_err(|error| error.to_api())?;
        }
        Ok(())
    }

    pub async fn clear_or_log(&self) {
        if let Err(error) = self.clear().await {
            tracing::warn!(%error, "cannot remove the guest of a restore test");
        }
    }

    async fn kill(&self, id: Uuid) -> Result<(), BackupError> {
        let deadline = Instant::now() + KILL_TIMEOUT;
        // The cgroup is empty once the TPM emulator has followed the hypervisor.
        while self.files.may_be_running(id) || !self.cgroups.find(id, None).remove() {
            if Instant::now() > deadline {
                return Err(BackupError::TestGuestRemains);
            }
            // A process that is exiting can no longer be found, but still holds its lock.
            if let Ok(Some(mut guest)) = self.hypervisors.find(id).await
                && let Err(error) = guest.kill()
            {
                tracing::warn!(%error, "cannot kill the guest of a restore test");
            }
            tokio::time::sleep(KILL_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl RestoredGuest {
    /// Returns whether the instance had a CD in a drive.
    pub fn had_cd(&self) -> bool {
        match &self.manifest.spec.hardware().cd_drives {
            Some(drives) => drives.iter().any(|drive| drive.image.is_some()),
            None => self.boot.cd.is_some(),
        }
    }

    fn cd_drive_count(&self) -> usize {
        let drives = self.manifest.spec.hardware().cd_drives.as_ref();
        drives.map_or(usize::from(self.boot.cd.is_some()), Vec::len)
    }

    fn disks(&self) -> Vec<GuestDisk> {
        let disks = self.disks.iter().zip(&self.manifest.spec.disks);
        disks
            .map(|(backend, disk)| GuestDisk {
                backend: backend.clone(),
                limit: disk.limit,
            })
            .collect()
    }

    fn seed_disk(&self) -> Option<SeedDisk> {
        let file = self.unpacked.offer.beside.get(SEED_DISK_FILE)?;
        Some(SeedDisk {
            path: self.unpacked.dir().join(Path::new(file).file_name()?),
            is_new: false,
        })
    }

    /// Extracts the kernel of a microVM that has it on its disk. Blocks.
    fn with_kernel_from_disk(mut self) -> Result<Self, BackupError> {
        let is_microvm = self.manifest.spec.hypervisor_needed() == HypervisorRequest::Microvm;
        if let Some(chain) = self
            .disks
            .first()
            .map(DiskBackend::files)
            .filter(|_| is_microvm && self.boot.may_have_kernel_on_disk())
        {
            let kernel = direct_boot::extract_kernel(chain, self.unpacked.dir());
            self.boot.kernel = Some(kernel.map_err(|error| BackupError::NoKernel {
                reason: error.to_string(),
            })?);
        }
        Ok(self)
    }
}

/// Returns an instance's hardware without anything that reaches outside the guest or installs a system.
fn isolated_hardware(hardware: &Hardware, instance: Uuid) -> Hardware {
    Hardware {
        // The guest would otherwise read the sandbox's ID, and take itself for another machine.
        smbios_uuid: hardware.smbios_uuid.or(Some(instance)),
        nics: Vec::new(),
        devices: Vec::new(),
        shared_folders: Vec::new(),
        windows_setup: None,
        // No worker would bring hot-plugged memory online.
        hotplug: None,
        cpu_topology: hardware.cpu_topology.filter(|_| hardware.hotplug.is_none()),
        ..hardware.clone()
    }
}

/// Creates the guest's directory, with its lock file and the backup's UEFI variables and TPM state.
fn install_firmware(files: &InstanceFiles, id: Uuid, unpacked: &UnpackedBackup) -> Result<(), BackupError> {
    let dir = files.state_dir(id);
    create_private_dir(&dir)?;
    write_private(&files.lock_path(id), b"")?;
    for (name, file) in &unpacked.offer.beside {
        if let Some(file) = Path::new(file)
            .file_name()
            .filter(|_| firmware_state::is_sidecar(name))
        {
            firmware_state::install_sidecar(&dir, name, &unpacked.dir().join(file))?;
        }
    }
    Ok(())
}

fn create_top_layers(unpacked: &UnpackedBackup) -> Result<Vec<DiskBackend>, BackupError> {
    let create = |(index, layer): (usize, &String)| {
        let disk = Disk::in_dir(unpacked.dir(), index);
        disk.reset_to_layer(layer)?;
        Ok(disk.outline()?.into())
    };
    unpacked.offer.sealed.iter().enumerate().map(create).collect()
}

/// Imports the backup's image into a store of its own. Returns `None` if the backup has no image.
fn import_image(
    unpacked: &UnpackedBackup,
    manifest: &InstanceManifest,
) -> Result<Option<ImageStore>, BackupError> {
    let Some(image) = &unpacked.offer.image else {
        return Ok(None);
    };

    let import = || {
        let (store, received) = (ImageStore::open(unpacked.dir())?, received_in(unpacked.dir()));
        if unpacked.on_demand.is_some() && ImageRef::from(manifest).is_bound() {
            store.import_for_start(&image.manifest, received)?;
        } else {
            store.import_bundle(&image.manifest, received)?;
        }
        Ok::<_, InstanceError>(Some(store))
    };
    import().map_err(|error| BackupError::Replication(error.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn guest_keeps_its_firmware_and_identity_but_gets_nothing_of_the_host() {
        let parse = |value| serde_json::from_value::<Hardware>(value).unwrap();
        let instance = Uuid::now_v7();
        let original = parse(json!({
            "firmware": "uefi", "tpm": true,
            "devices": [{ "bus": "pci", "model": "8086:1521" }],
            "shared_folders": [{ "name": "projects" }],
        }));
        let expected = parse(json!({ "firmware": "uefi", "tpm": true, "smbios_uuid": instance }));
        assert_eq!(isolated_hardware(&original, instance), expected);
    }
}
