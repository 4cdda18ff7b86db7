//! Detects file formats by magic numbers. File names are unreliable, and a wrong guess yields a disk that
//! does not boot.
//!
//! Detection runs once, at import, on files supplied by the user. A disk that a guest can write to is raw
//! from then on and is never probed again.

use super::ImportError;
use super::file_slice::FileSlice;

/// Number of leading bytes examined. A CD's first volume descriptor is in its seventeenth 2 KiB sector.
const HEADER_BYTES: usize = 17 * 2048;
/// Some formats are identified by a footer of this size.
const FOOTER_BYTES: u64 = 512;

/// Supported disk image formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ContainerFormat {
    Raw,
    Qcow,
    Qcow2,
    Qed,
    Vmdk,
    /// A text file that lists the disk's extent files.
    VmdkDescriptor,
    Vdi,
    Vhd,
    Vhdx,
    Parallels,
    Dmg,
    Bochs,
    Cloop,
}

impl ContainerFormat {
    /// Returns the name of QEMU's block driver.
    pub(super) fn qemu_driver(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Qcow => "qcow",
            Self::Qcow2 => "qcow2",
            Self::Qed => "qed",
            Self::Vmdk | Self::VmdkDescriptor => "vmdk",
            Self::Vdi => "vdi",
            Self::Vhd => "vpc",
            Self::Vhdx => "vhdx",
            Self::Parallels => "parallels",
            Self::Dmg => "dmg",
            Self::Bochs => "bochs",
            Self::Cloop => "cloop",
        }
    }

    /// Returns a description that completes "FILE is …".
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Raw => "a raw disk",
            Self::Qcow => "a qcow (version 1) disk",
            Self::Qcow2 => "a qcow2 disk",
            Self::Qed => "a QED disk",
            Self::Vmdk | Self::VmdkDescriptor => "a VMware VMDK disk",
            Self::Vdi => "a VirtualBox VDI disk",
            Self::Vhd => "a Hyper-V or Azure VHD disk",
            Self::Vhdx => "a Hyper-V VHDX disk",
            Self::Parallels => "a Parallels disk",
            Self::Dmg => "a macOS disk image",
            Self::Bochs => "a Bochs disk",
            Self::Cloop => "a cloop disk",
        }
    }
}

/// Supported compression formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompressionFormat {
    Gzip,
    Xz,
    Zstd,
    Bzip2,
    Lzop,
}

/// Result of format detection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DetectedFormat {
    Disk(ContainerFormat),
    Compressed(CompressionFormat),
    /// A tar archive, such as an OVA.
    Tar,
    Zip,
    /// A CD or DVD image.
    Cd,
    /// A format that is recognized but not supported.
    Unsupported {
        description: &'static str,
        remedy: &'static str,
    },
}

pub(super) const EXTRACT_FIRST_REMEDY: &str = "extract it and import the disk inside";

impl DetectedFormat {
    /// Returns a description that completes "FILE is …".
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Disk(format) => format.description(),
            Self::Compressed(CompressionFormat::Gzip) => "compressed with gzip",
            Self::Compressed(CompressionFormat::Xz) => "compressed with xz",
            Self::Compressed(CompressionFormat::Zstd) => "compressed with zstd",
            Self::Compressed(CompressionFormat::Bzip2) => "compressed with bzip2",
            Self::Compressed(CompressionFormat::Lzop) => "compressed with lzop",
            Self::Tar => "a tar archive",
            Self::Zip => "a ZIP archive",
            Self::Cd => "a CD or DVD image",
            Self::Unsupported { description, .. } => description,
        }
    }
}

/// Magic numbers and their offsets from the start of the file. The first match wins.
const HEADER_SIGNATURES: &[(usize, &[u8], DetectedFormat)] = &[
    (
        0,
        b"QFI\xfb\0\0\0\x01",
        DetectedFormat::Disk(ContainerFormat::Qcow),
    ),
    (0, b"QFI\xfb", DetectedFormat::Disk(ContainerFormat::Qcow2)),
    (0, b"QED\0", DetectedFormat::Disk(ContainerFormat::Qed)),
    (0, b"KDMV", DetectedFormat::Disk(ContainerFormat::Vmdk)),
    (0, b"COWD", DetectedFormat::Disk(ContainerFormat::Vmdk)),
    (
        0x40,
        &[0x7f, 0x10, 0xda, 0xbe],
        DetectedFormat::Disk(ContainerFormat::Vdi),
    ),
    (0, b"conectix", DetectedFormat::Disk(ContainerFormat::Vhd)),
    (0, b"vhdxfile", DetectedFormat::Disk(ContainerFormat::Vhdx)),
    (
        0,
        b"WithoutFreeSpace",
        DetectedFormat::Disk(ContainerFormat::Parallels),
    ),
    (
        0,
        b"WithouFreSpacExt",
        DetectedFormat::Disk(ContainerFormat::Parallels),
    ),
    (
        0,
        b"Bochs Virtual HD Image",
        DetectedFormat::Disk(ContainerFormat::Bochs),
    ),
    (
        0,
        b"#!/bin/sh\n#V2.0 Format\n",
        DetectedFormat::Disk(ContainerFormat::Cloop),
    ),
    (
        0,
        b"\x1f\x8b\x08",
        DetectedFormat::Compressed(CompressionFormat::Gzip),
    ),
    (
        0,
        b"\xfd7zXZ\0",
        DetectedFormat::Compressed(CompressionFormat::Xz),
    ),
    (
        0,
        b"\x28\xb5\x2f\xfd",
        DetectedFormat::Compressed(CompressionFormat::Zstd),
    ),
    (
        4,
        b"\x31\x41\x59\x26\x53\x59",
        DetectedFormat::Compressed(CompressionFormat::Bzip2),
    ),
    (
        0,
        super::lzop::MAGIC,
        DetectedFormat::Compressed(CompressionFormat::Lzop),
    ),
    (257, b"ustar", DetectedFormat::Tar),
    (0x8001, b"CD001", DetectedFormat::Cd),
    // A DVD may have only a UDF file system.
    (0x8001, b"BEA01", DetectedFormat::Cd),
    (0, b"PK\x03\x04", DetectedFormat::Zip),
    (
        0,
        b"7z\xbc\xaf\x27\x1c",
        DetectedFormat::Unsupported {
            description: "a 7-Zip archive",
            remedy: EXTRACT_FIRST_REMEDY,
        },
    ),
    (
        0,
        b"Rar!",
        DetectedFormat::Unsupported {
            description: "a RAR archive",
            remedy: EXTRACT_FIRST_REMEDY,
        },
    ),
    (
        0,
        b"\x04\x22\x4d\x18",
        DetectedFormat::Unsupported {
            description: "compressed with lz4",
            remedy: EXTRACT_FIRST_REMEDY,
        },
    ),
    (
        0,
        b"\x1f\x9d",
        DetectedFormat::Unsupported {
            description: "compressed with compress (.Z)",
            remedy: EXTRACT_FIRST_REMEDY,
        },
    ),
    (
        0,
        b"MSWIM\0\0\0",
        DetectedFormat::Unsupported {
            description: "a Windows image (WIM), which contains files and not a disk",
            remedy: "install it on a disk first",
        },
    ),
];
const FOOTER_SIGNATURES: &[(&[u8], DetectedFormat)] = &[
    // A fixed-size VHD is a raw disk followed by a one-sector footer.
    (b"conectix", DetectedFormat::Disk(ContainerFormat::Vhd)),
    (b"koly", DetectedFormat::Disk(ContainerFormat::Dmg)),
];

/// Detects the format of a file. A file without a known signature is raw.
pub(super) fn detect_format(slice: &FileSlice) -> Result<DetectedFormat, ImportError> {
    let head = slice.read_vec(0, HEADER_BYTES)?;
    if let Some(format) = detect_from_header(&head) {
        return Ok(format);
    }
    if slice.length() > FOOTER_BYTES {
        let tail = slice.read_vec(slice.length() - FOOTER_BYTES, 8)?;
        if let Some((_, format)) = FOOTER_SIGNATURES
            .iter()
            .find(|(magic, _)| tail.starts_with(magic))
        {
            return Ok(*format);
        }
    }
    Ok(DetectedFormat::Disk(ContainerFormat::Raw))
}

/// Detects a format from the leading bytes of a file.
pub(super) fn detect_from_header(head: &[u8]) -> Option<DetectedFormat> {
    let magic = |(offset, magic, _): &&(usize, &[u8], DetectedFormat)| {
        head.get(*offset..).is_some_and(|rest| rest.starts_with(magic))
    };
    if let Some((_, _, format)) = HEADER_SIGNATURES.iter().find(magic) {
        return Some(*format);
    }
    // A zstd skippable frame, as written by pzstd.
    if let [first, 0x2a, 0x4d, 0x18, ..] = head
        && first & 0xf0 == 0x50
    {
        return Some(DetectedFormat::Compressed(CompressionFormat::Zstd));
    }
    let text = String::from_utf8_lossy(head.get(..256.min(head.len())).unwrap_or_default()).to_lowercase();
    let text = text.trim_start_matches('\u{feff}').trim_start();
    if text.starts_with("# disk descriptorfile") {
        return Some(DetectedFormat::Disk(ContainerFormat::VmdkDescriptor));
    }
    if text.starts_with("<!doctype") || text.starts_with("<html") {
        return Some(DetectedFormat::Unsupported {
            description: "a web page, not a disk",
            remedy: "download it again, using a direct link to the file",
        });
    }
    None
}
