//! Writes an instance as qcow2 files with a libvirt domain XML.

use std::fs;
use std::path::Path;

use api::Firmware;
use vm_formats::export::{DirectKernel, LibvirtFiles, TPM_STATE_FILE, libvirt_domain};

use super::error::ExportError;
use super::source::{ExportSource, ProgressFn};
use crate::hypervisor::firmware_state::ARM_FLASH_BYTES;
use crate::storage::disks::Qcow2Writer;
use crate::sys::architecture::{is_arm, with_serial_port};
use crate::sys::fs::{FileError, file_error};

/// The files written so far.
struct Output<'a> {
    dir: &'a Path,
    libvirt_dir: &'a str,
    names: Vec<String>,
}

impl Output<'_> {
    /// Records a file, and returns its path on the libvirt host.
    fn add(&mut self, name: &str) -> String {
        self.names.push(name.to_owned());
        format!("{}/{name}", self.libvirt_dir.trim_end_matches('/'))
    }

    fn write(&mut self, name: &str, bytes: &[u8]) -> Result<String, FileError> {
        let path = self.dir.join(name);
        fs::write(&path, bytes).map_err(file_error("write", &path))?;
        Ok(self.add(name))
    }

    fn copy(&mut self, name: &str, from: &Path) -> Result<String, FileError> {
        let path = self.dir.join(name);
        fs::copy(from, &path).map_err(file_error("write", &path))?;
        Ok(self.add(name))
    }
}

/// Writes the files to `dir`, and returns their names. The XML expects them in `libvirt_dir`.
pub(super) fn write(
    source: &ExportSource,
    dir: &Path,
    libvirt_dir: &str,
    on_progress: ProgressFn<'_>,
) -> Result<Vec<String>, ExportError> {
    let (name, hardware) = (&source.spec.name, source.spec.hardware());
    let mut output = Output {
        dir,
        libvirt_dir,
        names: Vec::new(),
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
    for (index, size) in source.disk_sizes().enumerate() {
        let file_name = source.disk_file_name(index, "qcow2");
        let path = dir.join(&file_name);
        let disk = Qcow2Writer::create(&path, size).map_err(file_error("create", &path))?;
        source.copy_disk(index, &path, on_progress, |offset, data| {
            disk.write_at(data, offset)
        })?;
        disk.finish().map_err(file_error("write", &path))?;
        files.disks.push(output.add(&file_name));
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
    Ok(output.names)
}
