//! The drives, firmware state and NICs of a Proxmox VE configuration.

use std::ops::RangeInclusive;

use api_types::{Firmware, ImportTopic, NicPciAddress, ScsiController};

use super::config::{Config, Properties};
use crate::draft::{Chipset, Controller, Disk, Draft, Network, Nic};
use crate::error::FormatError;
use crate::location::{DiskFormat, ForeignFile, Location};
use crate::notes::enumerate;
use crate::text;

/// A NIC's model is the name of the property that holds its MAC address.
const NIC_MODELS: &str = "virtio e1000 e1000e vmxnet3 rtl8139 e1000-82540em e1000-82544gc e1000-82545em i82551 \
                          i82557b i82559er ne2k_isa ne2k_pci pcnet";

pub(super) fn read_firmware_state(config: &mut Config, draft: &mut Draft) -> Result<(), FormatError> {
    let mut variables = config.take_properties("efidisk0", "file");
    if let Some(volume) = variables
        .take("file")
        .filter(|_| draft.firmware == Firmware::Uefi)
    {
        if variables.take_flag("pre-enrolled-keys")? {
            draft.firmware = Firmware::SecureBoot;
        }
        draft.uefi_variables = locate(&volume, &mut variables, draft);
    }
    let mut tpm = config.take_properties("tpmstate0", "file");
    if let Some(volume) = tpm.take("file") {
        draft.has_tpm = true;
        if tpm.take("version").as_deref() == Some("v2.0") {
            draft.tpm_state = locate(&volume, &mut tpm, draft);
        } else {
            draft
                .notes
                .tpm_state_lost("tpmstate0", "TPM 1.2 is not supported");
        }
    }
    Ok(())
}

pub(super) fn read_drives(config: &mut Config, draft: &mut Draft) -> Result<(), FormatError> {
    let scsi = match config.take("scsihw").as_deref().unwrap_or("lsi") {
        "virtio-scsi-pci" | "virtio-scsi-single" => Controller::Scsi(ScsiController::Virtio),
        "pvscsi" => Controller::Scsi(ScsiController::Pvscsi),
        "megasas" => Controller::Scsi(ScsiController::Megasas),
        // Both chips have the same driver.
        "lsi" | "lsi53c810" => Controller::Scsi(ScsiController::Lsi),
        other => Controller::Unavailable(other.to_owned()),
    };
    // On q35, the `ide` drives are ports of the chipset's SATA controller.
    let ide = if draft.chipset == Some(Chipset::Q35) {
        Controller::Sata
    } else {
        Controller::Ide
    };
    for (bus, controller) in [
        ("ide", ide),
        ("scsi", scsi),
        ("virtio", Controller::Virtio),
        ("sata", Controller::Sata),
    ] {
        for (_, drive) in config.take_numbered(bus, "file") {
            read_drive(drive, controller.clone(), draft)?;
        }
    }
    Ok(())
}

fn read_drive(mut drive: Properties, controller: Controller, draft: &mut Draft) -> Result<(), FormatError> {
    const IRRELEVANT: &str =
        "size cache aio iothread discard ssd backup replicate detect_zeroes queues werror rerror scsiblock";
    let key = drive.key.clone();
    let volume = drive.take("file").or_else(|| drive.take("volume"));
    let volume = volume.ok_or_else(|| FormatError::invalid(&key, "", "a volume"))?;
    if drive.take("media").as_deref() == Some("cdrom") || volume == "cdrom" {
        read_cd_drive(&key, &volume, draft);
        return Ok(());
    }
    let Some(file) = locate(&volume, &mut drive, draft) else {
        return Ok(());
    };
    if volume.starts_with("/dev/") {
        draft.notes.changed(
            ImportTopic::Disk,
            &key,
            "The disk is a device of the source host, and its content is copied to a virtual disk. To skip the copy, \
             detach it first.",
        );
    }
    let mut disk = Disk::new(&key, controller, Some(file));
    disk.scsi_number = key.strip_prefix("scsi").and_then(|number| number.parse().ok());
    disk.content.size_bytes = drive
        .take("size")
        .map(|size| parse_size(&key, &size))
        .transpose()?;
    let bytes_per_second = match drive.take("mbps") {
        Some(mib) => parse_size(&key, &format!("{mib}M"))?,
        None => drive.take_number("bps")?.unwrap_or(0),
    };
    disk.set_limit(bytes_per_second, drive.take_number("iops")?.unwrap_or(0));
    if [
        drive.take_flag("ro")?,
        drive.take_flag("shared")?,
        drive.take_flag("snapshot")?,
    ]
    .contains(&true)
    {
        draft.notes.shared_disk(&key);
    }
    if drive.take("serial").or(drive.take("wwn")).is_some() {
        draft.notes.disk_identity(&key);
    }
    drive.omit_rest(IRRELEVANT, draft);
    draft.disks.push(disk);
    Ok(())
}

fn read_cd_drive(key: &str, volume: &str, draft: &mut Draft) {
    if volume.contains("-cloudinit") && !volume.contains(":iso/") {
        draft.notes.dropped(
            ImportTopic::Cd,
            key,
            "Proxmox VE generates the cloud-init drive, so its user, keys and addresses are no longer applied. To \
             keep the guest's present settings, create /etc/cloud/cloud-init.disabled in it first.",
        );
        return;
    }
    draft.cd_drives.push(key.to_owned());
    if !["none", "cdrom"].contains(&volume) {
        draft.notes.cd_medium(key, volume);
    }
}

/// Returns the file of a volume ID or path, or notes that it is unsafe.
fn locate(volume: &str, drive: &mut Properties, draft: &mut Draft) -> Option<ForeignFile> {
    let is_volume_id = volume.contains(':') && !volume.starts_with('/');
    let location = if is_volume_id {
        Location::proxmox_volume(volume)
    } else {
        Location::path(volume)
    };
    let Some(location) = location else {
        draft.notes.unsafe_location(&drive.key, volume);
        return None;
    };
    let format = drive.take("format").and_then(|name| DiskFormat::from_name(&name));
    Some(ForeignFile {
        location,
        format: format
            .or(DiskFormat::from_extension(volume))
            .or(Some(DiskFormat::Raw)),
    })
}

/// Parses a size such as `32G` or `1.5T`, where the units are powers of 1024.
fn parse_size(key: &str, size: &str) -> Result<u64, FormatError> {
    let parse = || {
        let number = size.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let unit = size.strip_prefix(number)?;
        let exponent = ["", "K", "M", "G", "T"]
            .iter()
            .position(|known| unit.eq_ignore_ascii_case(known))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        u64::try_from(digits.checked_mul(1_u128 << (10 * exponent))?.div_ceil(divisor)).ok()
    };
    parse().ok_or_else(|| FormatError::invalid(key, size, "a size such as 32G"))
}

pub(super) fn read_nics(
    config: &mut Config,
    may_have_firewall_rules: bool,
    draft: &mut Draft,
) -> Result<(), FormatError> {
    let mut filtered = Vec::new();
    for (number, mut properties) in config.take_numbered("net", "model") {
        let key = properties.key.clone();
        let mut models = NIC_MODELS.split_ascii_whitespace();
        let (model, mac) = match models.find_map(|model| Some((model, properties.take(model)?))) {
            Some((model, mac)) => (model.to_owned(), Some(mac)),
            None => (
                properties.take("model").unwrap_or_else(|| key.clone()),
                properties.take("macaddr"),
            ),
        };
        let network = match properties.take("bridge") {
            Some(name) => Network::Bridge {
                name,
                vlan: properties.take_number("tag")?,
                trunk: parse_trunks(&key, &properties.take("trunks").unwrap_or_default())?,
            },
            None => Network::Nat("NAT".to_owned()),
        };
        draft.nics.push(Nic {
            mac,
            is_disconnected: properties.take_flag("link_down")?,
            pci_address: Some(nic_address(number, draft.chipset)),
            ..Nic::with_model_name(&key, &model, network)
        });
        if properties.take_flag("firewall")? {
            filtered.push(key);
        }
        properties.omit_rest("queues", draft);
    }
    if may_have_firewall_rules && !filtered.is_empty() {
        draft.notes.dropped(
            ImportTopic::Network,
            &enumerate(filtered),
            "Rules of the Proxmox VE firewall are not imported. If the VM has any, set them up in the guest.",
        );
    }
    Ok(())
}

/// Parses VLANs such as `10;20-29`.
fn parse_trunks(key: &str, trunks: &str) -> Result<Vec<RangeInclusive<u64>>, FormatError> {
    let parse = |part: &str| -> Result<RangeInclusive<u64>, FormatError> {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Ok(text::number(key, first)?..=text::number(key, last)?)
    };
    trunks
        .split(';')
        .filter(|part| !part.is_empty())
        .map(parse)
        .collect()
}

/// Returns where Proxmox VE puts the NIC `netN`.
fn nic_address(number: u8, chipset: Option<Chipset>) -> NicPciAddress {
    let (bus, slot) = match (chipset, number) {
        (Some(Chipset::Q35), ..6) => (6, 18 + number),
        (_, ..6) => (0, 18 + number),
        (Some(Chipset::Q35), _) => (7, number - 5),
        (_, _) => (1, number - 5),
    };
    NicPciAddress {
        bus,
        slot,
        physical_slot: None,
    }
}
