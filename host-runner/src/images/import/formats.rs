//! What a file is, by its content: names lie, and a wrong guess would be a disk that does not boot.
//!
//! What is found is for people's own files, once, at their import. A disk that a guest writes to is raw from then on, and never looked at again.

use super::ImportError;
use super::part::Part;

/// How much of a file's beginning tells what it is: the label of a CD is in its seventeenth sector of 2 KiB.
const HEAD: usize = 17 * 2048;
/// Some formats have their header at the end.
const TAIL: u64 = 512;

/// The formats of disks that are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// The bytes themselves.
    Raw,
    Qcow,
    Qcow2,
    Qed,
    Vmdk,
    /// A text that names the files that hold the disk.
    VmdkDescriptor,
    Vdi,
    Vhd,
    Vhdx,
    Parallels,
    Dmg,
    Bochs,
    Cloop,
}

impl Format {
    /// What QEMU calls it.
    pub(super) fn driver(self) -> &'static str {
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

    /// What people call it, after "is".
    pub(super) fn in_words(self) -> &'static str {
        match self {
            Self::Raw => "a raw disk",
            Self::Qcow => "a disk in QEMU's first format, qcow",
            Self::Qcow2 => "a qcow2 disk",
            Self::Qed => "a QED disk",
            Self::Vmdk | Self::VmdkDescriptor => "a VMDK disk, as VMware makes them",
            Self::Vdi => "a VDI disk, as VirtualBox makes them",
            Self::Vhd => "a VHD disk, as Hyper-V and Azure make them",
            Self::Vhdx => "a VHDX disk, as Hyper-V makes them",
            Self::Parallels => "a disk of Parallels",
            Self::Dmg => "a disk image of macOS",
            Self::Bochs => "a disk of Bochs",
            Self::Cloop => "a cloop disk",
        }
    }
}

/// How a file is packed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Packing {
    Gzip,
    Xz,
    Zstd,
    Bzip2,
}

/// What a file was found to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Disk(Format),
    Packed(Packing),
    /// An archive, as an OVA is one.
    Tar,
    Zip,
    /// A CD or DVD.
    Cd,
    /// Something that is known, and cannot be read.
    Other {
        is: &'static str,
        remedy: &'static str,
    },
}

pub(super) const UNPACK_FIRST: &str = "unpack it, and import the disk that was in it";

impl Found {
    /// What it is, after "is".
    pub(super) fn in_words(self) -> &'static str {
        match self {
            Self::Disk(format) => format.in_words(),
            Self::Packed(Packing::Gzip) => "packed with gzip",
            Self::Packed(Packing::Xz) => "packed with xz",
            Self::Packed(Packing::Zstd) => "packed with zstd",
            Self::Packed(Packing::Bzip2) => "packed with bzip2",
            Self::Tar => "an archive made by tar",
            Self::Zip => "a ZIP archive",
            Self::Cd => "a CD or DVD",
            Self::Other { is, .. } => is,
        }
    }
}

/// What begins or ends a file of each kind, at which place from the start.
const BEGINNINGS: &[(usize, &[u8], Found)] = &[
    (0, b"QFI\xfb\0\0\0\x01", Found::Disk(Format::Qcow)),
    (0, b"QFI\xfb", Found::Disk(Format::Qcow2)),
    (0, b"QED\0", Found::Disk(Format::Qed)),
    (0, b"KDMV", Found::Disk(Format::Vmdk)),
    (0, b"COWD", Found::Disk(Format::Vmdk)),
    (0x40, &[0x7f, 0x10, 0xda, 0xbe], Found::Disk(Format::Vdi)),
    (0, b"conectix", Found::Disk(Format::Vhd)),
    (0, b"vhdxfile", Found::Disk(Format::Vhdx)),
    (0, b"WithoutFreeSpace", Found::Disk(Format::Parallels)),
    (0, b"WithouFreSpacExt", Found::Disk(Format::Parallels)),
    (0, b"Bochs Virtual HD Image", Found::Disk(Format::Bochs)),
    (0, b"#!/bin/sh\n#V2.0 Format\n", Found::Disk(Format::Cloop)),
    (0, b"\x1f\x8b\x08", Found::Packed(Packing::Gzip)),
    (0, b"\xfd7zXZ\0", Found::Packed(Packing::Xz)),
    (0, b"\x28\xb5\x2f\xfd", Found::Packed(Packing::Zstd)),
    (4, b"\x31\x41\x59\x26\x53\x59", Found::Packed(Packing::Bzip2)),
    (257, b"ustar", Found::Tar),
    (0x8001, b"CD001", Found::Cd),
    // A DVD may have UDF alone.
    (0x8001, b"BEA01", Found::Cd),
    (0, b"PK\x03\x04", Found::Zip),
    (
        0,
        b"7z\xbc\xaf\x27\x1c",
        Found::Other {
            is: "a 7-Zip archive",
            remedy: UNPACK_FIRST,
        },
    ),
    (
        0,
        b"Rar!",
        Found::Other {
            is: "a RAR archive",
            remedy: UNPACK_FIRST,
        },
    ),
    (
        0,
        b"\x04\x22\x4d\x18",
        Found::Other {
            is: "packed with lz4",
            remedy: UNPACK_FIRST,
        },
    ),
    (
        0,
        b"\x1f\x9d",
        Found::Other {
            is: "packed with compress",
            remedy: UNPACK_FIRST,
        },
    ),
    (
        0,
        b"MSWIM\0\0\0",
        Found::Other {
            is: "a Windows image (WIM), which holds files and no disk",
            remedy: "install it on a disk first",
        },
    ),
];
const ENDINGS: &[(&[u8], Found)] = &[
    // A VHD of fixed size is a raw disk with a sector more.
    (b"conectix", Found::Disk(Format::Vhd)),
    (b"koly", Found::Disk(Format::Dmg)),
];

/// Says what a file is; raw where nothing tells.
pub(super) fn recognize(part: &Part) -> Result<Found, ImportError> {
    let head = part.bytes(0, HEAD)?;
    if let Some(found) = by_beginning(&head) {
        return Ok(found);
    }
    if part.length() > TAIL {
        let tail = part.bytes(part.length() - TAIL, 8)?;
        if let Some((_, found)) = ENDINGS.iter().find(|(magic, _)| tail.starts_with(magic)) {
            return Ok(*found);
        }
    }
    Ok(Found::Disk(Format::Raw))
}

/// What the first bytes tell.
pub(super) fn by_beginning(head: &[u8]) -> Option<Found> {
    let magic =
        |(at, magic, _): &&(usize, &[u8], Found)| head.get(*at..).is_some_and(|from| from.starts_with(magic));
    if let Some((_, _, found)) = BEGINNINGS.iter().find(magic) {
        return Some(*found);
    }
    // Files that are put between others' frames, as by pzstd.
    if let [first, 0x2a, 0x4d, 0x18, ..] = head
        && first & 0xf0 == 0x50
    {
        return Some(Found::Packed(Packing::Zstd));
    }
    let text = String::from_utf8_lossy(head.get(..256.min(head.len())).unwrap_or_default()).to_lowercase();
    let text = text.trim_start_matches('\u{feff}').trim_start();
    if text.starts_with("# disk descriptorfile") {
        return Some(Found::Disk(Format::VmdkDescriptor));
    }
    if text.starts_with("<!doctype") || text.starts_with("<html") {
        return Some(Found::Other {
            is: "a web page, and no disk",
            remedy: "download it again, from the link that leads to the file itself",
        });
    }
    None
}
