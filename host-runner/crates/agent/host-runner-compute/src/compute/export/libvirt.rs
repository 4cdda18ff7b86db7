//! Writes an instance as qcow2 files with a libvirt domain XML.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use api::{EXPORT_CHUNK_BYTES, Firmware, StartExport};
use vm_formats::export::{DirectKernel, LibvirtFiles, TPM_STATE_FILE, libvirt_domain};

use super::error::ExportError;
use super::output::Content;
use super::source::{ExportSource, ProgressFn};
use crate::hypervisor::firmware_state::ARM_FLASH_BYTES;
use crate::images::check_free_space;
use crate::storage::disks::Qcow2View;
use crate::sys::architecture::{is_arm, with_serial_port};
use crate::sys::fs::{FileError, file_error};

const DEFAULT_LIBVIRT_DIR: &str = "/var/lib/libvirt/images";
/// Share of a disk's progress for finding its data, if the disk is also written.
const SCAN_SHARE_PERCENT: u64 = 20;

/// The files so far.
struct Output<'a> {
    dir: &'a Path,
    libvirt_dir: &'a str,
    contents: Vec<(String, Content)>,
}

impl Output<'_> {
    /// Records a file, and returns its path on the libvirt host.
    fn add(&mut self, name: &str, content: Content) -> String {
        self.contents.push((name.to_owned(), content));
        format!("{}/{name}", self.libvirt_dir.trim_end_matches('/'))
    }

    fn write(&mut self, name: &str, bytes: &[u8]) -> Result<String, FileError> {
        let path = self.dir.join(name);
        fs::write(&path, bytes).map_err(file_error("write", &path))?;
        Ok(self.add(name, Content::Written))
    }

    fn copy(&mut self, name: &str, from: &Path) -> Result<String, FileError> {
        let path = self.dir.join(name);
        fs::copy(from, &path).map_err(file_error("write", &path))?;
        Ok(self.add(name, Content::Written))
    }
}

/// Writes the files to `dir`, except for the disks of a direct export, and returns them by name.
pub(super) fn write(
    source: &ExportSource,
    dir: &Path,
    request: &StartExport,
    on_progress: ProgressFn<'_>,
) -> Result<Vec<(String, Content)>, ExportError> {
    let (name, hardware) = (&source.spec.name, source.spec.hardware());
    let mut output = Output {
        dir,
        libvirt_dir: request.libvirt_dir.as_deref().unwrap_or(DEFAULT_LIBVIRT_DIR),
        contents: Vec::new(),
    };
    let mut files = LibvirtFiles::default();
    if let Some(kernel) = &source.kernel {
        let initrd = kernel
            .initrd
            .as_ref()
            .map(|initrd| output.copy(&format!("{name}.initrd"), initrd));
        files.kernel = Some(DirectKernel {
            path: output.copy(&format!("{name}.kernel"), &kernel.path)?,
            initrd: initrd.transpose()?,
            command_line: format!("{} millpond.name={name}", with_serial_port(&kernel.command_line)),
        });
    }

    let scan_share = if request.direct { 100 } else { SCAN_SHARE_PERCENT };
    for index in 0..source.disk_sizes().count() {
        let file_name = source.disk_file_name(index, "qcow2");
        let mut report = |percent| {
            source.check_unchanged()?;
            on_progress(source.overall_percent(index, percent))
        };

        let disk = source.as_qcow2(index, |percent| report(percent * scan_share / 100))?;
        let content = if request.direct {
            Content::Disk(Box::new(disk))
        } else {
            write_disk(&disk, &dir.join(&file_name), |percent| {
                report(scan_share + percent * (100 - scan_share) / 100)
            })?;
            Content::Written
        };
        files.disks.push(output.add(&file_name, content));
    }
    // The domain does not refer to the files of detached disks.
    files.disks.truncate(source.spec.disks.len());

    let state = &source.firmware_state;
    if let Some(variables) = state
        .uefi_variables
        .as_ref()
        .filter(|_| hardware.firmware != Some(Firmware::Bios))
    {
        let mut flash = variables.clone();
        if is_arm() {
            flash.resize(ARM_FLASH_BYTES.try_into().unwrap_or(flash.len()), 0);
        }
        files.uefi_variables = Some(output.write(&format!("{name}-vars.fd"), &flash)?);
    }
    if let Some(tpm) = state.tpm.as_ref().filter(|_| hardware.tpm) {
        output.write(TPM_STATE_FILE, tpm)?;
    }
    output.write(
        &format!("{name}.xml"),
        libvirt_domain(&source.spec, &files).as_bytes(),
    )?;
    Ok(output.contents)
}

fn write_disk(
    disk: &Qcow2View,
    path: &Path,
    mut on_percent: impl FnMut(u64) -> Result<(), ExportError>,
) -> Result<(), ExportError> {
    let mut file = File::create_new(path).map_err(file_error("create", path))?;

    for offset in (0..disk.size()).step_by(EXPORT_CHUNK_BYTES) {
        on_percent(offset * 100 / disk.size())?;
        let chunk = (disk.read(offset, EXPORT_CHUNK_BYTES)).map_err(file_error("read the disk for", path))?;

        check_free_space(path, disk.size() - offset)
            .and_then(|()| file.write_all(&chunk))
            .map_err(file_error("write", path))?;
    }
    Ok(())
}
