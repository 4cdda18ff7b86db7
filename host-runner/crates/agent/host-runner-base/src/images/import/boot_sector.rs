//! Inspects the MBR and GPT of a disk to detect its boot firmware (BIOS or UEFI) and whether it contains
//! Windows.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use crate::sys::partition_table::{
    GPT_HEADER_BYTES, GPT_HEADER_OFFSET, GptEntry, GptHeader, MBR_PROTECTIVE, parse_mbr,
};

/// Kind of boot loader found on a disk or CD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BootLoader {
    /// Boots with BIOS, and possibly with UEFI too.
    Bios,
    /// Boots only with UEFI.
    Uefi,
    None,
}

const SECTOR_BYTES: usize = 512;
/// End of the MBR boot code. The disk signature and the partition table follow.
const BOOT_CODE_END: usize = 440;
/// MBR type of an EFI system partition.
const MBR_EFI_SYSTEM: u8 = 0xef;
/// Type GUIDs of GRUB's and FreeBSD's BIOS boot partitions, in on-disk byte order.
const GPT_BIOS_BOOT: [[u8; 16]; 2] = [
    *b"Hah!IdontNeedEFI",
    *b"\x9d\x6b\xbd\x83\x41\x7f\xdc\x11\xbe\x0b\x00\x15\x60\xb8\x4f\x0f",
];
/// The Microsoft Reserved partition, which Windows creates on every GPT disk:
/// E3C9E316-0B5C-4DB8-817D-F92DF00215AE.
const GPT_MICROSOFT_RESERVED: [u8; 16] = *b"\x16\xe3\xc9\xe3\x5c\x0b\xb8\x4d\x81\x7d\xf9\x2d\xf0\x02\x15\xae";
/// An MBR disk with Windows has this partition type, and the error message below in its boot code.
const MBR_NTFS: u8 = 0x07;
const WINDOWS_MBR_MESSAGE: &[u8] = b"Missing operating system";
/// Attribute of the partition that a BIOS boot loader starts from. Source: UEFI 2.10, table 5.8, "Legacy BIOS
/// Bootable".
const GPT_LEGACY_BOOTABLE: u64 = 1 << 2;

/// Detects the kind of boot loader on a disk.
pub(super) fn detect_boot_loader(disk: &File) -> io::Result<BootLoader> {
    let mbr = read_up_to(disk, 0, SECTOR_BYTES)?;
    let Some(partitions) = parse_mbr(&mbr) else {
        return Ok(BootLoader::None);
    };
    let has_type = |kind: u8| partitions.iter().any(|entry| entry.kind == kind);
    let has_code = mbr.iter().take(BOOT_CODE_END).any(|byte| *byte != 0);
    // A protective MBR often has boot code that cannot boot anything, as on Windows disks.
    if has_code && (!has_type(MBR_PROTECTIVE) || has_bios_boot_partition(disk)?) {
        return Ok(BootLoader::Bios);
    }
    let is_partitioned = partitions.iter().any(|entry| entry.kind != 0);
    Ok(if has_type(MBR_PROTECTIVE) || has_type(MBR_EFI_SYSTEM) {
        BootLoader::Uefi
    } else if is_partitioned {
        BootLoader::None
    } else {
        // For compatibility, the boot signature alone counts as a boot loader.
        BootLoader::Bios
    })
}

/// Returns whether the GPT has a partition for a BIOS boot loader.
fn has_bios_boot_partition(disk: &File) -> io::Result<bool> {
    Ok(gpt_entries(disk)?
        .iter()
        .any(|entry| entry.attributes & GPT_LEGACY_BOOTABLE != 0 || GPT_BIOS_BOOT.contains(&entry.kind)))
}

/// Detects Windows by its reserved GPT partition or by its MBR boot code.
pub(super) fn is_windows(disk: &File) -> io::Result<bool> {
    let mut mbr = [0; SECTOR_BYTES];
    disk.read_exact_at(&mut mbr, 0)?;
    let contains = |text: &[u8]| mbr.windows(text.len()).any(|bytes| bytes == text);
    let is_ntfs = mbr.get(450) == Some(&MBR_NTFS);
    Ok((is_ntfs && contains(WINDOWS_MBR_MESSAGE))
        || gpt_entries(disk)?
            .iter()
            .any(|entry| entry.kind == GPT_MICROSOFT_RESERVED))
}

fn gpt_entries(disk: &File) -> io::Result<Vec<GptEntry>> {
    let Some(gpt) = GptHeader::parse(&read_up_to(disk, GPT_HEADER_OFFSET, GPT_HEADER_BYTES)?) else {
        return Ok(Vec::new());
    };
    Ok(gpt.parse_entries(&read_up_to(disk, gpt.table_offset, gpt.table_bytes)?))
}

/// Reads `length` bytes of a regular file, or fewer at its end.
fn read_up_to(disk: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let remaining = disk.metadata()?.len().saturating_sub(offset);
    let mut bytes = vec![0; length.min(usize::try_from(remaining).unwrap_or(usize::MAX))];
    disk.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates an MBR disk with partitions of these types, with or without boot code.
    fn disk(has_code: bool, types: &[u8]) -> File {
        let file = tempfile::tempfile().unwrap();
        let mut mbr = [0; SECTOR_BYTES];
        mbr[0] = u8::from(has_code);
        for (index, kind) in types.iter().enumerate() {
            mbr[446 + index * 16 + 4] = *kind;
        }
        mbr[510..].copy_from_slice(&[0x55, 0xaa]);
        file.write_all_at(&mbr, 0).unwrap();
        file.set_len(1 << 20).unwrap();
        file
    }

    fn write_gpt(disk: &File, kind: [u8; 16], attributes: u8) {
        let mut header = [0; 92];
        header[..8].copy_from_slice(b"EFI PART");
        (header[72], header[80], header[84]) = (2, 4, 128);
        disk.write_all_at(&header, 512).unwrap();
        // Use the second entry: partition numbers may have gaps.
        disk.write_all_at(&kind, 1024 + 128).unwrap();
        disk.write_all_at(&[attributes], 1024 + 128 + 48).unwrap();
    }

    const OTHER_TYPE_GUID: [u8; 16] = [7; 16];

    #[test]
    fn detects_boot_loader_from_mbr() {
        for (expected, has_code, types) in [
            (BootLoader::Bios, true, &[0x83][..]),
            (BootLoader::Bios, true, &[]),
            (BootLoader::None, false, &[0x83]),
            (BootLoader::Bios, false, &[]),
            (BootLoader::Uefi, false, &[0xef]),
            (BootLoader::Bios, true, &[0xef, 0x83]),
            (BootLoader::Uefi, false, &[0xee]),
            (BootLoader::Uefi, true, &[0xee]),
        ] {
            assert_eq!(
                detect_boot_loader(&disk(has_code, types)).unwrap(),
                expected,
                "{has_code} {types:x?}"
            );
        }
        assert_eq!(
            detect_boot_loader(&tempfile::tempfile().unwrap()).unwrap(),
            BootLoader::None
        );
    }

    #[test]
    fn gpt_disk_needs_boot_partition_for_bios() {
        for (expected, kind, attributes) in [
            (BootLoader::Uefi, OTHER_TYPE_GUID, 0),
            (BootLoader::Bios, GPT_BIOS_BOOT[0], 0),
            (BootLoader::Bios, GPT_BIOS_BOOT[1], 0),
            (BootLoader::Bios, OTHER_TYPE_GUID, 4),
        ] {
            let disk = disk(true, &[0xee]);
            write_gpt(&disk, kind, attributes);
            assert_eq!(
                detect_boot_loader(&disk).unwrap(),
                expected,
                "{kind:x?} {attributes}"
            );
        }
    }

    #[test]
    fn detects_windows_on_mbr_and_gpt() {
        let mbr_disk = |kind, text: &[u8]| {
            let disk = disk(true, &[kind]);
            disk.write_all_at(text, 0x160).unwrap();
            disk
        };
        assert!(is_windows(&mbr_disk(MBR_NTFS, WINDOWS_MBR_MESSAGE)).unwrap());
        // Neither the boot code nor the partition type is enough on its own.
        assert!(!is_windows(&mbr_disk(0x83, WINDOWS_MBR_MESSAGE)).unwrap());
        assert!(!is_windows(&mbr_disk(MBR_NTFS, b"GRUB")).unwrap());
        let gpt_disk = |kind| {
            let disk = disk(true, &[MBR_PROTECTIVE]);
            write_gpt(&disk, kind, 0);
            disk
        };
        assert!(is_windows(&gpt_disk(GPT_MICROSOFT_RESERVED)).unwrap());
        assert!(!is_windows(&gpt_disk(OTHER_TYPE_GUID)).unwrap());
    }

    #[test]
    fn hostile_gpt_header_values_are_bounded() {
        let disk = disk(true, &[0xee]);
        let mut header = [0xff; 92];
        header[..8].copy_from_slice(b"EFI PART");
        for size in [128_u32, 0, u32::MAX] {
            header[84..88].copy_from_slice(&size.to_le_bytes());
            disk.write_all_at(&header, 512).unwrap();
            assert_eq!(detect_boot_loader(&disk).unwrap(), BootLoader::Uefi);
        }
    }
}
