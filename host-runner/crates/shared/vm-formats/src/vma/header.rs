//! The header of an archive: the VM's configuration and the list of devices.

use std::io::Read;

use api_types::{ImportTopic, Mib, SPEC_BOUNDS, VmFormat};

use super::error::VmaError;
use super::layout::{self, field, size_field};
use crate::draft::Draft;
use crate::error::FormatError;
use crate::location::{DiskFormat, ForeignFile, Location};
use crate::notes::excerpt;
use crate::proxmox;
use crate::vm::ForeignVm;

/// `vzdump` writes two configuration files of at most 64 KiB each.
const HEADER_BYTES_MAX: usize = 4 << 20;

/// The header of a VMA archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The devices whose data follows.
    pub devices: Vec<Device>,
    /// The configuration files.
    pub configs: Vec<Config>,
    /// Repeated by each extent.
    pub(super) uuid: [u8; 16],
}

/// A disk or other block of state in an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// ID within the archive.
    pub id: u8,
    /// Name, such as `drive-scsi0`.
    pub name: String,
    /// Size.
    pub size_bytes: u64,
}

/// A configuration file in an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// File name.
    pub name: String,
    /// Content.
    pub data: Vec<u8>,
}

impl Header {
    pub(super) fn read(input: &mut impl Read) -> Result<Self, VmaError> {
        let mut magic = [0; 4];
        input.read_exact(&mut magic)?;
        if magic != layout::MAGIC {
            return Err(VmaError::NotVma);
        }
        let mut bytes = magic.to_vec();
        extend_to(input, &mut bytes, layout::FIXED_HEADER_BYTES)?;
        let version = u32::from_be_bytes(field(&bytes, layout::VERSION_AT));
        if version != layout::VERSION {
            return Err(VmaError::Version(version));
        }
        let size = size_field(&bytes, layout::HEADER_SIZE_AT);
        if !(layout::FIXED_HEADER_BYTES..=HEADER_BYTES_MAX).contains(&size) {
            return Err(VmaError::Damaged("the header has an impossible size"));
        }
        extend_to(input, &mut bytes, size)?;
        if !layout::has_valid_checksum(&bytes, layout::HEADER_SUM_AT) {
            return Err(VmaError::Damaged("the header's checksum is wrong"));
        }
        let blobs = bytes
            .get(size_field(&bytes, layout::BLOBS_OFFSET_AT)..)
            .and_then(|rest| rest.get(..size_field(&bytes, layout::BLOBS_SIZE_AT)))
            .ok_or(VmaError::Damaged("the names are outside the header"))?;
        Ok(Self {
            devices: read_devices(&bytes, blobs)?,
            configs: read_configs(&bytes, blobs)?,
            uuid: field(&bytes, layout::UUID_AT),
        })
    }

    /// Returns the VM in the archive. `fallback_name` is used if its configuration has no name.
    pub fn vm(&self, fallback_name: &str) -> Result<ForeignVm, FormatError> {
        let config = self
            .config(layout::VM_CONFIG)
            .ok_or(FormatError::Missing(layout::VM_CONFIG))?;
        let has_firewall_rules = self.config("qemu-server.fw").is_some();
        let mut draft = proxmox::describe(&config.data, fallback_name, has_firewall_rules)?;
        draft.format = VmFormat::Vma;
        self.locate_disks(&mut draft);
        draft.uefi_variables = draft
            .uefi_variables
            .take()
            .and(self.drive("efidisk0").map(Device::file));
        if draft.tpm_state.is_some() {
            draft.tpm_state = self
                .drive("tpmstate0-backup")
                .or(self.drive("tpmstate0"))
                .map(Device::file);
            if draft.tpm_state.is_none() {
                draft
                    .notes
                    .tpm_state_lost("tpmstate0", "The backup does not contain the TPM's state");
            }
        }
        if self.devices.iter().any(Device::is_memory) {
            draft.notes.dropped(
                ImportTopic::PowerState,
                "vmstate",
                "The saved memory cannot be restored, so the guest boots as after a power failure. To avoid that, \
                 back up the VM while it is shut down.",
            );
        }
        Ok(draft.finish())
    }

    /// Replaces the volumes of the configuration by the archive's devices.
    fn locate_disks(&self, draft: &mut Draft) {
        draft.disks.retain_mut(|disk| {
            let Some(device) = self.drive(&disk.content.subject) else {
                draft.notes.dropped(
                    ImportTopic::Disk,
                    &disk.content.subject,
                    "The disk was excluded from the backup. If the guest needs it, enable its Backup option and \
                     make a new backup.",
                );
                return false;
            };
            disk.content.file = Some(device.file());
            disk.content.size_bytes = Some(device.size_bytes);
            true
        });
    }

    fn config(&self, name: &str) -> Option<&Config> {
        self.configs.iter().find(|config| config.name == name)
    }

    fn drive(&self, key: &str) -> Option<&Device> {
        self.devices
            .iter()
            .find(|device| device.name.strip_prefix("drive-") == Some(key))
    }
}

impl Device {
    /// Returns whether this is the guest's saved memory, whose declared size means nothing.
    pub(super) fn is_memory(&self) -> bool {
        self.name == "vmstate"
    }

    fn file(&self) -> ForeignFile {
        ForeignFile {
            location: Location::VmaDevice(self.id),
            format: Some(DiskFormat::Raw),
        }
    }
}

fn extend_to(input: &mut impl Read, bytes: &mut Vec<u8>, size: usize) -> Result<(), VmaError> {
    let start = bytes.len();
    bytes.resize(size, 0);
    Ok(input.read_exact(&mut bytes[start..])?)
}

fn read_devices(header: &[u8], blobs: &[u8]) -> Result<Vec<Device>, VmaError> {
    let mut devices = Vec::new();
    for id in 1..=u8::MAX {
        let entry = layout::DEVICES_AT + usize::from(id) * layout::DEVICE_ENTRY_BYTES;
        let name_at = size_field(header, entry);
        let size_bytes = u64::from_be_bytes(field(header, entry + layout::DEVICE_SIZE_AT));
        if size_bytes > Mib(SPEC_BOUNDS.disk_mib.max).bytes() {
            return Err(VmaError::Damaged("a device is larger than any supported disk"));
        }
        if name_at != 0 && size_bytes != 0 {
            let name = read_name(blobs, name_at)?;
            devices.push(Device { id, name, size_bytes });
        }
    }
    Ok(devices)
}

fn read_configs(header: &[u8], blobs: &[u8]) -> Result<Vec<Config>, VmaError> {
    let mut configs = Vec::new();
    for index in 0..layout::CONFIG_COUNT {
        let name_at = size_field(header, layout::CONFIG_NAMES_AT + index * size_of::<u32>());
        let data_at = size_field(header, layout::CONFIG_DATA_AT + index * size_of::<u32>());
        if name_at != 0 && data_at != 0 {
            configs.push(Config {
                name: read_name(blobs, name_at)?,
                data: read_blob(blobs, data_at)?.to_vec(),
            });
        }
    }
    Ok(configs)
}

fn read_blob(blobs: &[u8], offset: usize) -> Result<&[u8], VmaError> {
    blobs
        .get(offset..)
        .and_then(<[u8]>::split_first_chunk::<2>)
        .and_then(|(length, rest)| rest.get(..usize::from(u16::from_le_bytes(*length))))
        .ok_or(VmaError::Damaged("a name or configuration is outside the header"))
}

fn read_name(blobs: &[u8], offset: usize) -> Result<String, VmaError> {
    Ok(excerpt(
        String::from_utf8_lossy(read_blob(blobs, offset)?).trim_end_matches('\0'),
    ))
}
