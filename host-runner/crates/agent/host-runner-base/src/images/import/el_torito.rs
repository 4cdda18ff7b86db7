//! Detects how a CD or DVD boots by reading its El Torito boot catalogue, which every installer has.
//!
//! Source: "El Torito" Bootable CD-ROM Format Specification, version 1.0; UEFI 2.10, section 13.3.2.1, for
//! the EFI platform ID.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use super::boot_sector::BootLoader;

const SECTOR_BYTES: usize = 2048;
const FIRST_DESCRIPTOR_SECTOR: u64 = 16;
/// Maximum number of volume descriptors examined; there are usually three or four.
const DESCRIPTORS_MAX: u64 = 32;
/// Type of the descriptor that ends the set.
const DESCRIPTOR_TERMINATOR: u8 = 255;
const BOOT_RECORD: &[u8] = b"\0CD001\x01EL TORITO SPECIFICATION";
/// Platform IDs in the boot catalogue.
const PLATFORM_X86: u8 = 0;
const PLATFORM_EFI: u8 = 0xef;
/// First byte of a bootable entry.
const BOOTABLE: u8 = 0x88;
/// Possible first bytes of a section header.
const SECTION_HEADERS: [u8; 2] = [0x90, 0x91];
/// Prefix of the error messages embedded in Microsoft's CD boot loaders.
const WINDOWS_LOADER_MESSAGE: &[u8] = b"CDBOOT: ";

/// Returns the kind of boot loader on a CD, and whether the CD is a Windows installer.
pub(super) fn detect_boot_loader(cd: &File) -> io::Result<(BootLoader, bool)> {
    let Some(catalogue) = boot_catalogue(cd)? else {
        return Ok((BootLoader::None, false));
    };
    let mut platform = catalogue.get(1).copied().unwrap_or(PLATFORM_X86);
    let mut loader = BootLoader::None;
    for entry in catalogue.chunks_exact(32).skip(1) {
        match *entry {
            [kind, section_platform, ..] if SECTION_HEADERS.contains(&kind) => platform = section_platform,
            [BOOTABLE, ..] if platform == PLATFORM_X86 => {
                let lba = entry.get(8..12).and_then(|lba| lba.try_into().ok());
                let code = read_sectors(cd, lba.map_or(0, u32::from_le_bytes).into(), 2)?;
                let is_windows = code
                    .windows(WINDOWS_LOADER_MESSAGE.len())
                    .any(|bytes| bytes == WINDOWS_LOADER_MESSAGE);
                return Ok((BootLoader::Bios, is_windows));
            }
            [BOOTABLE, ..] if platform == PLATFORM_EFI => loader = BootLoader::Uefi,
            _ => {}
        }
    }
    Ok((loader, false))
}

fn boot_catalogue(cd: &File) -> io::Result<Option<Vec<u8>>> {
    for sector in FIRST_DESCRIPTOR_SECTOR..FIRST_DESCRIPTOR_SECTOR + DESCRIPTORS_MAX {
        let descriptor = read_sectors(cd, sector, 1)?;
        if descriptor.starts_with(BOOT_RECORD) {
            let lba = descriptor.get(71..75).and_then(|lba| lba.try_into().ok());
            let catalogue = read_sectors(cd, lba.map_or(0, u32::from_le_bytes).into(), 1)?;
            let is_valid = catalogue.first() == Some(&1) && catalogue.get(30..32) == Some(&[0x55, 0xaa]);
            return Ok(is_valid.then_some(catalogue));
        }
        if descriptor
            .first()
            .is_none_or(|kind| *kind == DESCRIPTOR_TERMINATOR)
        {
            break;
        }
    }
    Ok(None)
}

/// Reads up to `count` sectors, or fewer at the end of the file.
fn read_sectors(cd: &File, first_sector: u64, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; count * SECTOR_BYTES];
    let mut read = 0;
    while let Some(rest) = bytes.get_mut(read..).filter(|rest| !rest.is_empty()) {
        match cd.read_at(rest, first_sector * SECTOR_BYTES as u64 + read as u64) {
            Ok(0) => break,
            Ok(more) => read += more,
            Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
            Err(err) => return Err(err),
        }
    }
    bytes.truncate(read);
    Ok(bytes)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Builds a CD image with one boot catalogue entry per platform, and `code` as its BIOS boot code.
    pub(crate) fn cd_image(platforms: &[u8], code: &[u8]) -> Vec<u8> {
        let mut cd = vec![0; 24 * SECTOR_BYTES];
        let mut put = |offset: usize, bytes: &[u8]| cd[offset..offset + bytes.len()].copy_from_slice(bytes);
        put(16 * SECTOR_BYTES, b"\x01CD001\x01");
        put(17 * SECTOR_BYTES, BOOT_RECORD);
        put(17 * SECTOR_BYTES + 71, &20_u32.to_le_bytes());
        put(18 * SECTOR_BYTES, b"\xffCD001\x01");
        put(
            20 * SECTOR_BYTES,
            &[1, platforms.first().copied().unwrap_or(PLATFORM_X86)],
        );
        put(20 * SECTOR_BYTES + 30, &[0x55, 0xaa]);
        for (index, platform) in platforms.iter().enumerate() {
            let mut offset = 20 * SECTOR_BYTES + 32 + index * 64;
            if index > 0 {
                put(offset - 32, &[0x91, *platform, 1]);
            } else {
                offset = 20 * SECTOR_BYTES + 32;
            }
            put(offset, &[BOOTABLE]);
            put(offset + 8, &22_u32.to_le_bytes());
        }
        put(22 * SECTOR_BYTES, code);
        cd
    }

    fn detect(cd: &[u8]) -> (BootLoader, bool) {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(cd, 0).unwrap();
        detect_boot_loader(&file).unwrap()
    }

    #[test]
    fn bios_is_preferred_over_uefi() {
        for (platforms, expected) in [
            (&[PLATFORM_X86][..], BootLoader::Bios),
            (&[PLATFORM_EFI], BootLoader::Uefi),
            (&[PLATFORM_X86, PLATFORM_EFI], BootLoader::Bios),
            (&[PLATFORM_EFI, PLATFORM_X86], BootLoader::Bios),
            (&[], BootLoader::None),
        ] {
            assert_eq!(
                detect(&cd_image(platforms, b"isolinux")),
                (expected, false),
                "{platforms:x?}"
            );
        }
    }

    #[test]
    fn detects_windows_by_boot_loader() {
        let code = b"\xfa CDBOOT: Couldn't find BOOTMGR";
        assert_eq!(
            detect(&cd_image(&[PLATFORM_X86, PLATFORM_EFI], code)),
            (BootLoader::Bios, true)
        );
    }

    #[test]
    fn truncated_or_garbled_cd_is_not_bootable() {
        let complete = cd_image(&[PLATFORM_X86], b"");
        for length in [
            0,
            100,
            17 * SECTOR_BYTES,
            18 * SECTOR_BYTES,
            20 * SECTOR_BYTES + 31,
        ] {
            assert_eq!(detect(&complete[..length]), (BootLoader::None, false), "{length}");
        }
        let mut garbled = complete;
        garbled[17 * SECTOR_BYTES + 71..17 * SECTOR_BYTES + 75].fill(0xff);
        assert_eq!(detect(&garbled), (BootLoader::None, false));
    }
}
