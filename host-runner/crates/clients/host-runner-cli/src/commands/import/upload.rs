//! Uploads the files of local VMs to another host.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use api::{CHECKPOINT_REFUSAL, VmFormat, is_checkpoint_of};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use vm_formats::export::TPM_STATE_FILE;
use vm_formats::{DEFINITION_BYTES_MAX, ForeignVm};

use super::ImportCommandError;
use crate::commands::client::AgentClient;
use crate::commands::{CommandError, print_notice};
use crate::sys::fs::{FileError, file_error};

/// Uploads a folder's files, or a file and those that it refers to. Returns the upload's ID, which is derived
/// from the files, so that a repeated command continues the same upload.
pub(super) async fn upload(agent: &AgentClient, path: &Path) -> Result<Uuid, CommandError> {
    let files = select_files(path)?;
    let mut hasher = Sha256::new();
    for file in &files {
        let metadata = fs::metadata(file).map_err(file_error("read", file))?;
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        hasher.update(format!("{} {} {modified:?}\n", file.display(), metadata.len()));
    }
    let id = Uuid::from_slice(&hasher.finalize()[..16]).unwrap_or_default();
    for file in &files {
        let mut shown = None;
        let uploaded = agent
            .client
            .upload_import_file(&agent.context, id, file, |progress| {
                let percent = progress.received * 10 / progress.total.max(1) * 10;
                if shown.replace(percent) != Some(percent) {
                    print_notice(&format!("uploading {}: {percent} %", progress.name));
                }
            });
        uploaded.await.map_err(ImportCommandError::Upload)?;
    }
    Ok(id)
}

fn select_files(path: &Path) -> Result<BTreeSet<PathBuf>, FileError> {
    let name_of = |path: &Path| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let files_in = |folder: &Path| {
        let entries = fs::read_dir(folder).map_err(file_error("read", folder))?;
        // Symbolic links are left out: in a stranger's folder, one could lead to any file of this user.
        let regular = entries
            .flatten()
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
        let visible = regular
            .map(|entry| entry.path())
            .filter(|file| !name_of(file).starts_with('.'));
        Ok::<BTreeSet<PathBuf>, FileError>(visible.collect())
    };
    if path.is_dir() {
        return files_in(path);
    }
    let referenced_by = |file: &Path| {
        let mut head = Vec::new();
        let read =
            File::open(file).and_then(|file| file.take(DEFINITION_BYTES_MAX as u64).read_to_end(&mut head));
        read.map_err(file_error("read", file))?;
        Ok::<_, FileError>(referenced_names(&name_of(file), &head))
    };
    let mut referenced = referenced_by(path)?;
    let neighbours = files_in(path.parent().unwrap_or(path))?;
    // Every libvirt domain calls its TPM state the same, and the host cannot see the domains that stay here.
    let is_rival = |other: &PathBuf| {
        other.extension() == path.extension()
            && other.file_name() != path.file_name()
            && referenced_by(other).is_ok_and(|names| names.contains(TPM_STATE_FILE))
    };
    if referenced.contains(TPM_STATE_FILE) && neighbours.iter().any(is_rival) {
        referenced.remove(TPM_STATE_FILE);
    }
    let is_needed = |name: String| {
        // The extents of `disk.vmdk` are `disk-flat.vmdk`, `disk-s001.vmdk` and so on.
        let descriptor = name.strip_suffix(".vmdk").and_then(|stem| stem.rsplit_once('-'));
        let is_referenced = |name: &str| {
            referenced
                .iter()
                .any(|other| vm_formats::is_same_file_name(other, name))
        };
        is_referenced(crate::images::parse_chunk_name(&name).map_or(&name, |(whole, _)| whole))
            || descriptor.is_some_and(|(stem, _)| is_referenced(&format!("{stem}.vmdk")))
    };
    let mut files = neighbours.clone();
    files.retain(|file| {
        is_needed(name_of(file))
            || (!referenced.is_empty()
                && ["mf", "permall"]
                    .iter()
                    .any(|extension| *file == path.with_extension(extension)))
    });
    files.insert(path.to_owned());
    // The host cannot see a checkpoint that stays here.
    let has_checkpoint = |disk: &&PathBuf| {
        neighbours
            .iter()
            .any(|other| is_checkpoint_of(&name_of(other), &name_of(disk)))
    };
    if let Some(disk) = files.iter().find(has_checkpoint) {
        return Err(file_error("upload", disk)(std::io::Error::other(
            CHECKPOINT_REFUSAL,
        )));
    }
    Ok(files)
}

/// Returns the names of the files that a definition refers to. An archive has none.
fn referenced_names(name: &str, definition: &[u8]) -> BTreeSet<String> {
    let vms: Vec<ForeignVm> = match vm_formats::detect(name, definition) {
        Some(VmFormat::Ovf) => vm_formats::ovf::read(definition, name).unwrap_or_default(),
        Some(VmFormat::Vmx) => vm_formats::vmx::read(definition, name).into_iter().collect(),
        Some(VmFormat::Libvirt) => vm_formats::libvirt::read(definition, name).into_iter().collect(),
        Some(VmFormat::Proxmox) => vm_formats::proxmox::read(definition, name).into_iter().collect(),
        _ => Vec::new(),
    };
    let files = vms.iter().flat_map(|vm| {
        let disks = vm.disks.iter().map(|disk| &disk.file);
        let backing = vm.disks.iter().flat_map(|disk| &disk.backing.files);
        disks
            .chain([&vm.uefi_variables, &vm.tpm_state])
            .flatten()
            .chain(backing)
    });
    files
        .filter_map(|file| file.location.file_name().map(str::to_owned))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_with_a_checkpoint_is_not_uploaded() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            "dc.vhdx",
            "dc_2.vhdx",
            "dc_2_0A1B2C3D-0000-4000-8000-0123456789AB.avhdx",
        ] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let is_selected = |name| select_files(&dir.path().join(name)).is_ok();
        assert_eq!(["dc.vhdx", "dc_2.vhdx"].map(is_selected), [true, false]);
    }

    #[test]
    fn selects_a_definition_with_its_disks_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["web.vmdk", "web-flat.vmdk", "other.vmdk", "taxes.pdf"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        std::os::unix::fs::symlink("taxes.pdf", dir.path().join("web-s001.vmdk")).unwrap();
        let definition = "config.version = \"8\"\nmemSize = \"64\"\nsata0.present = \"TRUE\"\n\
            sata0:0.present = \"TRUE\"\nsata0:0.fileName = \"web.vmdk\"\n";
        fs::write(dir.path().join("web.vmx"), definition).unwrap();
        let expected = ["web.vmx", "web.vmdk", "web-flat.vmdk"].map(|name| dir.path().join(name));
        assert_eq!(select_files(&expected[0]).unwrap(), BTreeSet::from(expected));
    }
}
