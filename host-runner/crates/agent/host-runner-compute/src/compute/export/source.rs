//! A stable view of the instance to export: its hardware, firmware state and pinned disks.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use api::{BootDeviceKind, CdDrive, DiskBus, DiskSpec, Firmware, GuestOs, InstanceSpec, NicModel, RunState};
use uuid::Uuid;
use vm_formats::export::GRAIN_BYTES;

use super::error::ExportError;
use crate::compute::error::InstanceError;
use crate::compute::manager::{InstanceManager, snapshot_layers, wrong_state};
use crate::hypervisor::firmware_state::FirmwareState;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::images::{BootFiles, ImageStore, KernelFiles, check_free_space};
use crate::state::db::{InstanceRecord, SnapshotRecord};
use crate::storage::disks::{DiskReader, HoleFinder, Qcow2View};
use crate::storage::volume::PinnedVolume;
use crate::sys::architecture::is_arm;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::file_error;

/// Number of bytes read between checks for cancellation, changes and free space.
const STEP_BYTES: usize = 64 * GRAIN_BYTES;
/// Number of bytes of a hole that are skipped between those checks.
const HOLE_SEARCH_BYTES: u64 = 1 << 30;
/// Share of the progress for fetching disks that are not local files.
const FETCH_SHARE_PERCENT: u8 = 50;

/// Receives the progress in percent, and fails to stop the export.
pub(super) type ProgressFn<'a> = &'a mut dyn FnMut(u8) -> Result<(), ExportError>;

#[derive(Debug)]
pub(super) struct ExportSource {
    /// The spec without its detached disks, and with the hardware that the image and the host chose filled in.
    pub spec: InstanceSpec,
    pub kernel: Option<KernelFiles>,
    pub firmware_state: FirmwareState,
    pub has_snapshots: bool,
    /// The spec's disks, followed by the detached ones.
    disks: Vec<PinnedVolume>,
    /// The index that each of `disks` has in the instance.
    disk_indexes: Vec<usize>,
    /// The writable layers and their modification times. Pinning does not keep a started guest from writing to them.
    top_layers: Vec<(PathBuf, SystemTime)>,
}

impl ExportSource {
    /// Pins a snapshot, or else the disks of the stopped instance.
    pub async fn pin(
        instances: &InstanceManager,
        images: &ImageStore,
        id: Uuid,
        snapshot: Option<Uuid>,
    ) -> Result<Self, ExportError> {
        let record = exportable_record(instances, id, snapshot).await?;
        if record.spec.is_container() {
            return Err(ExportError::Container);
        }
        let boot = images
            .describe(instances.admission.image_of(&record).await)
            .await?;
        let files = instances.files.clone();
        let source = spawn_blocking_thread(move || Self::open(&files, &record, boot, snapshot)).await??;
        // A guest that started meanwhile would not be noticed unless it wrote again.
        exportable_record(instances, id, snapshot).await?;
        Ok(source)
    }

    fn open(
        files: &InstanceFiles,
        record: &InstanceRecord,
        boot: BootFiles,
        snapshot: Option<Uuid>,
    ) -> Result<Self, ExportError> {
        let dir = files.state_dir(record.id);
        let all_disks = files.volumes(record.id, &record.spec.disks)?;
        let mut disks = Vec::new();
        let firmware_state = if let Some(snapshot) = snapshot {
            for (disk, layer) in all_disks.iter().zip(snapshot_layers(record, snapshot)?) {
                disks.push(disk.pin(Some(layer))?);
            }
            FirmwareState::read_for_snapshot(&dir, snapshot)?
        } else {
            // A disk that was added to the spec is created at the next start.
            for disk in all_disks.iter().take_while(|disk| disk.exists()) {
                disks.push(disk.pin(None)?);
            }
            FirmwareState::read(&dir)?
        };

        let mut spec = effective_spec(record, &boot, disks.len());
        let mut disks: Vec<_> = disks.into_iter().enumerate().collect();
        // A real disk can have the size of a placeholder.
        disks.retain(|(index, disk)| !(spec.is_disk_placeholder(*index) && is_blank(disk)));
        disks.sort_by_key(|(index, _)| spec.hardware().disk(*index).detached);
        let (disk_indexes, disks): (Vec<usize>, Vec<PinnedVolume>) = disks.into_iter().unzip();
        remove_detached_disks(&mut spec);

        let mut top_layers = Vec::new();
        let writable = disks.iter().filter(|disk| snapshot.is_none() && !disk.is_copy());
        for top in writable.filter_map(|disk| disk.files.first()) {
            top_layers.push((top.path.clone(), modified(&top.path)?));
        }

        Ok(Self {
            spec,
            disk_indexes,
            kernel: boot.kernel,
            firmware_state,
            has_snapshots: record.snapshots.iter().any(SnapshotRecord::is_user_snapshot),
            disks,
            top_layers,
        })
    }

    pub fn has_detached_disks(&self) -> bool {
        self.disks.len() > self.spec.disks.len()
    }

    /// Returns the name of a disk's file, which has the disk's number in the instance.
    pub fn disk_file_name(&self, index: usize, extension: &str) -> String {
        let number = self.disk_indexes.get(index).unwrap_or(&index) + 1;
        format!("{}-disk{number}.{extension}", self.spec.name)
    }

    /// Returns the virtual size of each disk, in bytes: first the spec's, and then the detached ones.
    pub fn disk_sizes(&self) -> impl Iterator<Item = u64> {
        self.disks
            .iter()
            .map(|chain| chain.files.first().map_or(0, |top| top.virtual_size))
    }

    /// Copies the disks that are not local files to this host. Returns the share of the export's progress
    /// that this has taken, in percent.
    pub fn fetch_disks(&self, on_progress: ProgressFn<'_>) -> Result<u8, ExportError> {
        let copies: Vec<&PinnedVolume> = self.disks.iter().filter(|disk| disk.is_copy()).collect();
        for (index, disk) in copies.iter().enumerate() {
            let mut failure = None;
            let fetched = disk.fetch(&mut |percent| {
                let overall = (index * 100 + usize::from(percent)) / copies.len();
                let overall = overall * usize::from(FETCH_SHARE_PERCENT) / 100;
                let reported = on_progress(u8::try_from(overall).unwrap_or(FETCH_SHARE_PERCENT));
                failure = reported.err();
                failure
                    .as_ref()
                    .map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
            });
            failure.map_or(Ok(()), Err)?;
            fetched?;
        }
        Ok(if copies.is_empty() { 0 } else { FETCH_SHARE_PERCENT })
    }

    /// Converts the progress of one disk to that of all disks.
    pub fn overall_percent(&self, index: usize, percent: u64) -> u8 {
        let before: u64 = self.disk_sizes().take(index).sum();
        let size = self.disk_sizes().nth(index).unwrap_or(0);
        let total: u64 = self.disk_sizes().sum();
        u8::try_from((before * 100 + size * percent) / total.max(1)).unwrap_or(100)
    }

    /// Finds the data of a disk.
    pub fn as_qcow2(
        &self,
        index: usize,
        mut on_percent: impl FnMut(u64) -> Result<(), ExportError>,
    ) -> Result<Qcow2View, ExportError> {
        let Some(chain @ [top, ..]) = self.disks.get(index).map(|chain| chain.files.as_slice()) else {
            return Err(ExportError::NoSuchFile);
        };

        Qcow2View::scan(
            chain,
            |err| file_error("read", &top.path)(err).into(),
            |offset| on_percent(offset * 100 / top.virtual_size),
        )
    }

    /// Fails if a disk was written to since it was pinned, or is no longer pinned, as after a deletion or a migration.
    pub fn check_unchanged(&self) -> Result<(), ExportError> {
        let mut layers = self.disks.iter().flat_map(|disk| &disk.files);
        if layers.any(|layer| matches!(layer.path.try_exists(), Ok(false))) {
            return Err(ExportError::DiskChanged);
        }

        for (path, pinned_at) in &self.top_layers {
            if modified(path)? != *pinned_at {
                return Err(ExportError::DiskChanged);
            }
        }
        Ok(())
    }

    /// Passes each grain of a disk that is not all zeros to `write`, in order, with its offset. `output` is the file
    /// that `write` fills.
    pub fn copy_disk(
        &self,
        index: usize,
        output: &Path,
        on_progress: ProgressFn<'_>,
        mut write: impl FnMut(u64, &[u8]) -> std::io::Result<()>,
    ) -> Result<(), ExportError> {
        let Some(chain @ [top, ..]) = self.disks.get(index).map(|chain| chain.files.as_slice()) else {
            return Ok(());
        };
        let reader = DiskReader::open(chain).map_err(file_error("read", &top.path))?;
        let holes = HoleFinder::open(chain).map_err(file_error("read", &top.path))?;
        let (mut buffer, zeros) = (vec![0; STEP_BYTES], vec![0; GRAIN_BYTES]);
        let mut offset = 0;
        while offset < top.virtual_size {
            on_progress(self.overall_percent(index, offset * 100 / top.virtual_size))?;
            self.check_unchanged()?;
            let searched = offset..top.virtual_size.min(offset + HOLE_SEARCH_BYTES);
            let hole = holes.next_data(searched).map_err(file_error("read", &top.path))? - offset;
            if hole >= GRAIN_BYTES as u64 {
                offset += hole - hole % GRAIN_BYTES as u64;
                continue;
            }
            check_free_space(output, STEP_BYTES as u64).map_err(file_error("write", output))?;
            let step = &mut buffer[..usize::try_from(top.virtual_size - offset)
                .unwrap_or(STEP_BYTES)
                .min(STEP_BYTES)];
            reader
                .read_at(step, offset)
                .map_err(file_error("read", &top.path))?;
            for grain in step.chunks(GRAIN_BYTES) {
                if *grain != zeros[..grain.len()] {
                    write(offset, grain).map_err(file_error("write", output))?;
                }
                offset += grain.len() as u64;
            }
        }
        Ok(())
    }
}

async fn exportable_record(
    instances: &InstanceManager,
    id: Uuid,
    snapshot: Option<Uuid>,
) -> Result<InstanceRecord, InstanceError> {
    let record = instances
        .registry
        .get(id)
        .await
        .ok_or(InstanceError::NotFound { id })?;
    let is_stopped = matches!(record.status.state, RunState::Stopped | RunState::Failed)
        && !record.intent.wanted_running
        && !record.may_be_running()
        && record.intent.rollback_to.is_none();
    if record.intent.deleting || !instances.files.is_provisioned(id) || (snapshot.is_none() && !is_stopped) {
        return Err(wrong_state(&record, "export the current disks of"));
    }
    Ok(record)
}

/// Returns whether a disk of a placeholder's size is known to be all zeros.
fn is_blank(disk: &PinnedVolume) -> bool {
    let mut bytes = vec![0; (DiskSpec::PLACEHOLDER_SIZE.0 as usize) << 20];
    let read = DiskReader::open(&disk.files).and_then(|reader| reader.read_at(&mut bytes, 0));
    read.is_ok() && bytes.iter().all(|byte| *byte == 0)
}

/// Removes the detached disks from a spec, and renumbers the others in its boot order.
fn remove_detached_disks(spec: &mut InstanceSpec) {
    for index in (0..spec.disks.len()).rev() {
        if !spec.hardware().disk(index).detached {
            continue;
        }
        spec.disks.remove(index);

        let hardware = spec.hardware_mut();
        hardware.disks.remove(index);
        hardware
            .boot_order
            .retain(|device| device.kind != BootDeviceKind::Disk || usize::from(device.index) != index);
        for device in &mut hardware.boot_order {
            if device.kind == BootDeviceKind::Disk && usize::from(device.index) > index {
                device.index -= 1;
            }
        }
    }
}

fn modified(path: &Path) -> Result<SystemTime, ExportError> {
    Ok(path
        .metadata()
        .and_then(|metadata| metadata.modified())
        .map_err(file_error("read", path))?)
}

/// Returns the spec with its first `disk_count` disks, and with the hardware that the guest has where the spec
/// leaves the choice to the image or the host.
fn effective_spec(record: &InstanceRecord, boot: &BootFiles, disk_count: usize) -> InstanceSpec {
    let mut spec = record.spec.clone();
    spec.disks.truncate(disk_count);
    let nic_count = spec.networks.len();
    let image = spec.image().map(str::to_owned);
    let hardware = spec.hardware_mut();
    let lacks_virtio = hardware
        .os
        .map_or(boot.needs_emulated_devices, |os| os != GuestOs::Linux);
    let (bus, model) = if lacks_virtio {
        (DiskBus::Sata, NicModel::E1000e)
    } else {
        (DiskBus::Virtio, NicModel::Virtio)
    };
    if is_arm() {
        hardware.machine_type = Some("virt".to_owned());
    }
    hardware
        .firmware
        .get_or_insert(if boot.clone().with_firmware(None).needs_uefi {
            Firmware::Uefi
        } else {
            Firmware::Bios
        });
    hardware.smbios_uuid.get_or_insert(record.id);
    if boot.cd.is_some() {
        hardware.cd_drives.get_or_insert_with(|| vec![CdDrive { image }]);
    }
    hardware.disks.resize_with(disk_count, Default::default);
    for disk in &mut hardware.disks {
        disk.bus.get_or_insert(bus);
    }
    hardware.nics.resize_with(nic_count, Default::default);
    for (index, nic) in hardware.nics.iter_mut().enumerate() {
        nic.model.get_or_insert(model);
        nic.mac = record.macs.get(index).map(ToString::to_string);
    }
    spec
}
