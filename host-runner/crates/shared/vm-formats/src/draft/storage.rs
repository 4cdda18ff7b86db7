//! Gives each disk a bus that the guest has a driver for and the firmware can boot from.

use std::collections::BTreeMap;

use api_types::{
    CdDrive, DiskBus, DiskHardware, DiskLimit, DiskSpec, Firmware, GuestOs, Hardware, ImportTopic,
    InstanceSpec, Mib, SPEC_BOUNDS, ScsiController,
};

use crate::location::ForeignFile;
use crate::notes::{Notes, enumerate, excerpt};
use crate::vm::{BackingChain, ForeignDisk};

/// Two channels with two devices each, which the CD drives share with the disks.
const IDE_DEVICES_MAX: usize = 4;

#[derive(Debug, Clone)]
pub(crate) struct Disk {
    pub content: ForeignDisk,
    pub controller: Controller,
    pub limit: DiskLimit,
    /// The N of the SCSI ID `drive-scsiN`, if the source gives the disk such an ID.
    pub scsi_number: Option<u8>,
}

/// The controller that a disk has on the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Controller {
    Virtio,
    Scsi(ScsiController),
    Sata,
    Ide,
    /// A controller, by name, that instances cannot have.
    Unavailable(String),
}

impl Disk {
    pub fn new(subject: &str, controller: Controller, file: Option<ForeignFile>) -> Self {
        Self {
            content: ForeignDisk {
                subject: excerpt(subject),
                file,
                size_bytes: None,
                backing: BackingChain::default(),
            },
            controller,
            limit: DiskLimit::default(),
            scsi_number: None,
        }
    }

    /// Sets the rate limits, where 0 means unlimited.
    pub fn set_limit(&mut self, bytes_per_second: u64, requests_per_second: u64) {
        let bounded =
            |value: u64, max: u32| (value > 0).then(|| u32::try_from(value).unwrap_or(max).min(max));
        self.limit = DiskLimit {
            mib_per_second: bounded(
                bytes_per_second.div_ceil(1 << 20),
                SPEC_BOUNDS.disk_mib_per_second.max,
            ),
            requests_per_second: bounded(requests_per_second, SPEC_BOUNDS.disk_requests_per_second.max),
        };
    }
}

/// Adds the disks and CD drives to `spec`, whose firmware and machine type are set. Removes the drives that do not
/// fit from `cd_drives`.
pub(super) fn propose(
    disks: &[Disk],
    cd_drives: &mut Vec<String>,
    spec: &mut InstanceSpec,
    notes: &mut Notes,
) {
    check_count(disks.len(), notes);
    spec.disks = disks.iter().map(|disk| disk_spec(disk, notes)).collect();
    let hardware = spec.hardware_mut();
    let mut moved: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (index, disk) in disks.iter().enumerate() {
        let bus = keep_bus(&disk.controller, hardware).unwrap_or_else(|cause| {
            moved.entry(cause).or_default().push(&disk.content.subject);
            DiskBus::Sata
        });
        hardware.disks.push(DiskHardware {
            bus: Some(bus),
            detached: false,
            scsi_number: (disk.scsi_number)
                .filter(|number| bus == DiskBus::Scsi && usize::from(*number) != index),
            ..DiskHardware::default()
        });
    }
    let remedy = if hardware.os == Some(GuestOs::Windows) {
        "If Windows stops with INACCESSIBLE_BOOT_DEVICE, start it once in safe mode."
    } else {
        "Nearly every system has that driver; check with a test boot."
    };
    for (cause, subjects) in moved {
        notes.changed(
            ImportTopic::Disk,
            &enumerate(subjects),
            &format!("{cause}, so SATA is used. {remedy}"),
        );
    }
    let drives_max = (IDE_DEVICES_MAX - ide_disk_count(hardware)).min(Hardware::CD_DRIVES.max as usize);
    if cd_drives.len() > drives_max {
        let message = format!(
            "There is room for only {drives_max} CD drives beside these disks. Change the CD in another drive instead."
        );
        notes.dropped(
            ImportTopic::Cd,
            &enumerate(cd_drives.drain(drives_max..)),
            &message,
        );
    }
    hardware.cd_drives = Some(vec![CdDrive::default(); cd_drives.len()]);
}

fn check_count(count: usize, notes: &mut Notes) {
    let max = SPEC_BOUNDS.disks.max;
    if count > max as usize {
        let message = format!(
            "The VM has {count} disks, but an instance has at most {max}. Detach some, or move their data to fewer \
             disks."
        );
        notes.blocked(ImportTopic::Disk, "", &message);
    } else if count == 0 && !notes.is_blocked() {
        notes.blocked(
            ImportTopic::Disk,
            "",
            "The VM has no disks, so there is nothing to copy. Attach its disks, or create a new instance instead.",
        );
    }
}

fn disk_spec(disk: &Disk, notes: &mut Notes) -> DiskSpec {
    let content = &disk.content;
    let size = content.size_bytes.map_or(Mib::ZERO, Mib::ceil_from_bytes);
    let is_probed_later = content.size_bytes.is_none() && content.file.is_some();
    if !is_probed_later && !SPEC_BOUNDS.disk_mib.contains(size.0) {
        let message = format!(
            "The disk's size is given as {size}, but must be between 1 MiB and {}. Correct the size, or detach the \
             disk.",
            Mib(SPEC_BOUNDS.disk_mib.max)
        );
        notes.blocked(ImportTopic::Disk, &content.subject, &message);
    }
    DiskSpec {
        limit: disk.limit,
        ..DiskSpec::new(size)
    }
}

/// Returns the bus that equals the source's controller, or why there is none.
fn keep_bus(controller: &Controller, hardware: &mut Hardware) -> Result<DiskBus, String> {
    let cause = match controller {
        Controller::Virtio => return Ok(DiskBus::Virtio),
        Controller::Sata => return Ok(DiskBus::Sata),
        Controller::Unavailable(name) => {
            return Err(format!("The {} controller cannot be kept", excerpt(name)));
        }
        Controller::Ide if !hardware.is_i440fx() => "The q35 machine type has no IDE controller",
        Controller::Ide if ide_disk_count(hardware) == IDE_DEVICES_MAX => "IDE holds only four disks",
        Controller::Ide => return Ok(DiskBus::Ide),
        // The distributions build OVMF without the drivers for LSI and PVSCSI.
        Controller::Scsi(model)
            if *model != ScsiController::Virtio && hardware.firmware != Some(Firmware::Bios) =>
        {
            "The UEFI firmware cannot boot from this SCSI controller"
        }
        Controller::Scsi(model) => {
            if *hardware.scsi_controller.get_or_insert(*model) == *model {
                return Ok(DiskBus::Scsi);
            }
            "An instance has only one model of SCSI controller"
        }
    };
    Err(cause.to_owned())
}

fn ide_disk_count(hardware: &Hardware) -> usize {
    hardware
        .disks
        .iter()
        .filter(|disk| disk.bus == Some(DiskBus::Ide))
        .count()
}
