//! Writes an instance as an OVA: a tar archive of a descriptor, a manifest and streamOptimized VMDKs.
//!
//! The descriptor and the manifest must come first, but hold the disks' sizes and digests. Room is left for them,
//! so that the disks are written only once.

use std::fs::File;
use std::io::{self, BufWriter, Seek as _, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use sha2::{Digest as _, Sha256};
use vm_formats::export::{OvfDisk, VmdkWriter, ovf_descriptor, ovf_manifest};

use super::error::ExportError;
use super::source::{ExportSource, ProgressFn};
use crate::host::hex;
use crate::sys::fs::file_error;

const TAR_BLOCK_BYTES: u64 = 512;
const BUFFER_BYTES: usize = 1 << 20;

/// Writes the files to `dir`, and returns their names.
pub(super) fn write(
    source: &ExportSource,
    dir: &Path,
    on_progress: ProgressFn<'_>,
) -> Result<Vec<String>, ExportError> {
    let mut names = vec![write_archive(source, dir, on_progress)?];

    // Detached disks stay outside the archive, where an importer can neither attach nor drop them.
    for (index, size) in source.disk_sizes().enumerate().skip(source.spec.disks.len()) {
        let name = source.disk_file_name(index, "vmdk");
        let path = dir.join(&name);
        let write_error = |err| file_error("write", &path)(err);

        let file = File::create_new(&path).map_err(file_error("create", &path))?;
        let mut vmdk = VmdkWriter::new(BufWriter::new(file), size).map_err(write_error)?;
        source.copy_disk(index, &path, on_progress, |offset, data| {
            vmdk.write_grain(offset, data)
        })?;
        vmdk.finish()
            .and_then(|mut file| file.flush())
            .map_err(write_error)?;
        names.push(name);
    }
    Ok(names)
}

/// Writes the archive to `dir`, and returns its name.
fn write_archive(
    source: &ExportSource,
    dir: &Path,
    on_progress: ProgressFn<'_>,
) -> Result<String, ExportError> {
    let name = &source.spec.name;
    let (archive_name, descriptor_name) = (format!("{name}.ova"), format!("{name}.ovf"));
    let path = dir.join(&archive_name);
    let file = File::create_new(&path).map_err(file_error("create", &path))?;
    let write_error = |err| file_error("write", &path)(err);

    let placeholder = |(index, capacity_bytes): (usize, u64)| OvfDisk {
        name: source.disk_file_name(index, "vmdk"),
        file_bytes: u64::MAX,
        capacity_bytes,
    };
    let attached = source.disk_sizes().take(source.spec.disks.len());
    let mut disks: Vec<OvfDisk> = attached.enumerate().map(placeholder).collect();
    let names: Vec<String> = [descriptor_name.clone()]
        .into_iter()
        .chain(disks.iter().map(|disk| disk.name.clone()))
        .collect();
    let mut digests = vec![hex(&Sha256::digest(b"")); names.len()];
    let descriptor_length = ovf_descriptor(&source.spec, &disks).len();
    let manifest_at = member_end(0, descriptor_length as u64);
    let mut position = member_end(manifest_at, manifest(&names, &digests).len() as u64);

    for (index, disk) in disks.iter_mut().enumerate() {
        let member = MemberWriter::start(&file, position).map_err(write_error)?;
        let mut vmdk = VmdkWriter::new(member, disk.capacity_bytes).map_err(write_error)?;
        source.copy_disk(index, &path, on_progress, |offset, data| {
            vmdk.write_grain(offset, data)
        })?;
        let (length, digest) = vmdk
            .finish()
            .and_then(MemberWriter::finish)
            .map_err(write_error)?;
        write_header(&file, position, &disk.name, length).map_err(write_error)?;
        (disk.file_bytes, digests[index + 1]) = (length, digest);
        position = member_end(position, length);
    }

    // XML allows white space after its root element.
    let mut descriptor = ovf_descriptor(&source.spec, &disks).into_bytes();
    descriptor.resize(descriptor_length, b'\n');
    digests[0] = hex(&Sha256::digest(&descriptor));
    write_member(&file, 0, &descriptor_name, &descriptor).map_err(write_error)?;
    write_member(
        &file,
        manifest_at,
        &format!("{name}.mf"),
        manifest(&names, &digests).as_bytes(),
    )
    .map_err(write_error)?;
    // Two blocks of zeros end the archive.
    file.set_len(position + 2 * TAR_BLOCK_BYTES)
        .map_err(write_error)?;
    Ok(archive_name)
}

fn manifest(names: &[String], digests: &[String]) -> String {
    let entries: Vec<(&str, &str)> = names
        .iter()
        .zip(digests)
        .map(|(name, hex)| (name.as_str(), hex.as_str()))
        .collect();
    ovf_manifest(&entries)
}

/// Returns the offset after a member whose header is at `position`.
fn member_end(position: u64, length: u64) -> u64 {
    position + TAR_BLOCK_BYTES + length.next_multiple_of(TAR_BLOCK_BYTES)
}

fn write_member(file: &File, position: u64, name: &str, bytes: &[u8]) -> io::Result<()> {
    write_header(file, position, name, bytes.len() as u64)?;
    file.write_all_at(bytes, position + TAR_BLOCK_BYTES)
}

fn write_header(file: &File, position: u64, name: &str, length: u64) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name)?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(length);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or(0));
    header.set_cksum();
    file.write_all_at(header.as_bytes(), position)
}

/// Writes the content of a member, and measures its length and digest.
struct MemberWriter<'a> {
    output: BufWriter<&'a File>,
    length: u64,
    digest: Sha256,
}

impl<'a> MemberWriter<'a> {
    /// Starts after the header at `position`.
    fn start(mut file: &'a File, position: u64) -> io::Result<Self> {
        file.seek(SeekFrom::Start(position + TAR_BLOCK_BYTES))?;
        Ok(Self {
            output: BufWriter::with_capacity(BUFFER_BYTES, file),
            length: 0,
            digest: Sha256::new(),
        })
    }

    fn finish(mut self) -> io::Result<(u64, String)> {
        self.output.flush()?;
        Ok((self.length, hex(&self.digest.finalize())))
    }
}

impl Write for MemberWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.write_all(bytes)?;
        self.digest.update(bytes);
        self.length += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
