//! Selects the disk among the members of an archive.

use std::io::{BufReader, Read as _};

use super::decompress::decoder_for;
use super::disk_input::DiskInput;
use super::error::invalid_input;
use super::file_slice::FileSlice;
use super::formats::{ContainerFormat, DetectedFormat, detect_format, detect_from_header};
use super::vmdk::VmdkDescriptor;
use super::{ImportError, base_name};

/// Suffixes of files that accompany a disk: descriptors, checksums, signatures, firmware and logs.
const METADATA_SUFFIXES: [&str; 13] = [
    ".ovf",
    ".mf",
    ".cert",
    ".nvram",
    ".fd",
    ".xml",
    ".json",
    ".yaml",
    ".txt",
    ".md",
    ".log",
    ".vmx",
    "vagrantfile",
];
/// Minimum size at which raw data without a boot signature counts as a disk.
const RAW_BYTES_MIN: u64 = 1 << 20;

pub(super) fn is_metadata(name: &str) -> bool {
    let name = name.to_lowercase();
    // macOS stores extended attributes in `._NAME`.
    name.starts_with("._") || METADATA_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// Returns the only disk among the members, or else the only CD.
///
/// A blank data disk counts as a disk: an archive with two is rejected, so that neither is dropped silently.
pub(super) fn select(archive: &FileSlice, members: Vec<DiskInput>) -> Result<DiskInput, ImportError> {
    let has = |name| members.iter().any(|member| member.slice().name() == name);
    if has("oci-layout") || (has("manifest.json") && has("repositories")) {
        return Err(invalid_input(
            archive.name(),
            "a container image",
            "upload it under a name with a tag, such as localhost/shop:1",
        ));
    }
    let (mut disks, mut cds, mut referenced) = (Vec::new(), Vec::new(), Vec::new());
    for member in members {
        let slice = member.slice();
        if is_metadata(slice.name()) || super::chunks::parse_chunk_name(slice.name()).is_some() {
            continue;
        }
        let kind = detect_format(slice)?;
        referenced.extend(referenced_files(slice, kind)?);
        if kind == DetectedFormat::Cd {
            cds.push(member);
        } else if is_disk(slice, kind)? {
            disks.push(member);
        }
    }
    disks.retain(|disk| {
        !referenced
            .iter()
            .any(|name| base_name(name) == disk.slice().name())
    });
    let mut candidates = if disks.is_empty() { cds } else { disks };
    if candidates.len() > 1 {
        return Err(ImportError::MultipleDisks {
            archive: archive.name().to_owned(),
            disks: candidates
                .iter()
                .map(|disk| disk.slice().name().to_owned())
                .collect(),
        });
    }
    candidates.pop().ok_or_else(|| {
        invalid_input(
            archive.name(),
            "an archive without a disk",
            "specify the disk that contains the operating system",
        )
    })
}

fn is_disk(slice: &FileSlice, kind: DetectedFormat) -> Result<bool, ImportError> {
    Ok(match kind {
        DetectedFormat::Disk(ContainerFormat::Raw) => {
            slice.length().is_multiple_of(512) && is_raw_disk(&slice.read_vec(0, 1024)?, slice.length())
        }
        DetectedFormat::Disk(_) | DetectedFormat::Tar => true,
        DetectedFormat::Compressed(compression) => {
            let mut head = Vec::new();
            let read = decoder_for(BufReader::new(slice.reader()), compression)
                .take(RAW_BYTES_MIN)
                .read_to_end(&mut head);
            // A corrupt member stays a candidate, so that decompressing it reports the error.
            read.is_err()
                || match detect_from_header(&head) {
                    Some(kind) => matches!(
                        kind,
                        DetectedFormat::Disk(_) | DetectedFormat::Tar | DetectedFormat::Cd
                    ),
                    None => is_raw_disk(&head, head.len() as u64),
                }
        }
        DetectedFormat::Zip | DetectedFormat::Cd | DetectedFormat::Unsupported { .. } => false,
    })
}

/// Distinguishes a raw disk from the other large files that ship with one: kernels, initramfs archives,
/// programs and text.
fn is_raw_disk(head: &[u8], length: u64) -> bool {
    let has = |offset: usize, magic: &[u8]| head.get(offset..offset + magic.len()) == Some(magic);
    let is_other = has(0x202, b"HdrS") || has(0, b"\x7fELF") || has(0, b"070701") || has(0, b"%PDF");
    let is_text = head
        .iter()
        .take(1024)
        .all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
    !is_other && (has(510, &[0x55, 0xaa]) || (length >= RAW_BYTES_MIN && !is_text))
}

/// Returns the extent files of a VMDK descriptor, or the backing file of a qcow2 disk.
fn referenced_files(slice: &FileSlice, kind: DetectedFormat) -> Result<Vec<String>, ImportError> {
    const BACKING_NAME_BYTES_MAX: usize = 1023;
    Ok(match kind {
        DetectedFormat::Disk(ContainerFormat::VmdkDescriptor) => {
            let descriptor = VmdkDescriptor::read(slice)?;
            descriptor
                .iter()
                .flat_map(VmdkDescriptor::files)
                .map(str::to_owned)
                .collect()
        }
        DetectedFormat::Disk(ContainerFormat::Qcow2) => {
            let header = slice.read_vec(8, 12)?;
            let (Some(offset), Some(length)) = (header.first_chunk(), header.last_chunk()) else {
                return Ok(Vec::new());
            };
            let length = (u32::from_be_bytes(*length) as usize).min(BACKING_NAME_BYTES_MAX);
            let name = slice.read_vec(u64::from_be_bytes(*offset), length)?;
            vec![String::from_utf8_lossy(&name).into_owned()]
        }
        _ => Vec::new(),
    })
}
