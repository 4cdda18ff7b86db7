//! The VMs in a file, or in a folder and its immediate subfolders.
//!
//! A VM's ID is the path of its definition within the folder. The second and later VMs of one OVF descriptor
//! have `#2` and so on appended.

use api::shell_quote;
use api::{ImportEffect, ImportTopic, VmFormat};
use vm_formats::vhdx::Generation;
use vm_formats::{DEFINITION_BYTES_MAX, ForeignVm, Location, vma};

use super::{DiskPlace, FoundVm, ListedVm, note, read_definition};
use crate::images::{FileSlice, decompressed, members_in_place, read_member};
use crate::vm_import::error::VmImportError;
use crate::vm_import::folder::{Folder, file_name, names_beside};
use crate::vm_import::host::{FileInfo, FileKind, SourceHost};

/// Limit on the files in a folder, which guards against choosing one such as `/usr`.
const FILES_MAX: usize = 20_000;
/// Number of leading bytes that tell a definition from other `.xml` and `.conf` files.
const HEAD_BYTES: usize = 16 << 10;
const SUPPORTED: &str = "an .ova, .ovf, .vmx, .vma, .vhdx, Proxmox .conf or libvirt .xml file";

pub(super) fn list(
    host: &dyn SourceHost,
    path: &str,
    only: Option<&str>,
) -> Result<Vec<ListedVm>, VmImportError> {
    let chosen = host.stat(path)?;
    match chosen.kind {
        FileKind::Folder => {}
        FileKind::File => {
            let name = file_name(path);
            let format = detect(name, || host.open(&chosen))?;
            let format = format.ok_or_else(|| VmImportError::Source(format!("{path} is not {SUPPORTED}")))?;
            let (file, folder) = (host.open(&chosen)?, Folder::containing(host, path)?);
            return Ok(entries(
                name,
                format,
                read_vms(host, &chosen, file, format, folder),
            ));
        }
        _ => {
            return Err(VmImportError::Source(format!(
                "{path} is neither a file nor a folder"
            )));
        }
    }
    let mut listed = Vec::new();
    for id in file_names(host, &chosen.real_path)? {
        if only.is_some_and(|only| !only.starts_with(&id)) {
            continue;
        }
        let (path, name) = (format!("{}/{id}", chosen.real_path), file_name(&id));
        let locate = || {
            let folder = Folder::containing(host, &path)?;
            let info = folder.find(host, None, name)?;
            Ok::<_, VmImportError>((host.open(&info)?, info, folder))
        };
        if let Ok(Some(format)) = detect(name, || Ok(locate()?.0)) {
            let vms = locate().and_then(|(file, info, folder)| read_vms(host, &info, file, format, folder));
            listed.extend(entries(&id, format, vms));
        }
    }
    Ok(listed)
}

fn file_names(host: &dyn SourceHost, folder: &str) -> Result<Vec<String>, VmImportError> {
    let (quoted, limit) = (shell_quote(folder), FILES_MAX + 1);
    let output = host.run(&format!(
        "cd {quoted} && find . -maxdepth 2 ! -type d 2>/dev/null | head -n {limit}"
    ))?;
    let output = String::from_utf8_lossy(&output);
    if output.lines().count() > FILES_MAX {
        let reason = format!("{folder} has more than {FILES_MAX} files; choose the folder of the VM");
        return Err(VmImportError::Source(reason));
    }
    let names = output.lines().filter_map(|line| line.strip_prefix("./"));
    // This leaves out hidden files, such as the `._NAME` that macOS adds, and anything with `..`.
    let visible = names.filter(|name| name.split('/').all(|part| !part.starts_with('.')));
    let mut names: Vec<String> = visible.map(str::to_owned).collect();
    names.sort();
    Ok(names)
}

fn has_extension(name: &str, extension: &str) -> bool {
    name.rsplit_once('.')
        .is_some_and(|(_, actual)| actual.eq_ignore_ascii_case(extension))
}

/// Returns the format of a definition. Opens the file only if its name does not tell.
fn detect(
    name: &str,
    open: impl FnOnce() -> Result<FileSlice, VmImportError>,
) -> Result<Option<VmFormat>, VmImportError> {
    let is_ambiguous = has_extension(name, "xml") || has_extension(name, "conf");
    let head = if is_ambiguous {
        open()?.read_vec(0, HEAD_BYTES)?
    } else {
        Vec::new()
    };
    Ok(vm_formats::detect(name, &head))
}

fn entries(id: &str, format: VmFormat, vms: Result<Vec<FoundVm>, VmImportError>) -> Vec<ListedVm> {
    let with_id = |(number, found): (u32, FoundVm)| {
        let id = if number == 1 {
            id.to_owned()
        } else {
            format!("{id}#{number}")
        };
        ListedVm::Found(Box::new(FoundVm { id, ..found }))
    };
    match vms {
        Ok(vms) => (1..).zip(vms).map(with_id).collect(),
        Err(error) => vec![ListedVm::unreadable(
            id,
            file_name(id),
            format,
            &error.explanation(),
        )],
    }
}

fn unreadable(error: impl std::error::Error) -> VmImportError {
    VmImportError::Source(error.to_string())
}

fn read_vms(
    host: &dyn SourceHost,
    info: &FileInfo,
    file: FileSlice,
    format: VmFormat,
    folder: Folder,
) -> Result<Vec<FoundVm>, VmImportError> {
    let name = file_name(&info.path);
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    let (vms, place) = if format == VmFormat::Vma {
        let reader = vma::Reader::new(decompressed(&file)?.0).map_err(unreadable)?;
        let vm = reader.header().vm(stem).map_err(unreadable)?;
        (vec![vm], DiskPlace::Vma { archive: file })
    } else if format == VmFormat::Ovf && !has_extension(name, "ovf") {
        let is_descriptor = |name: &str| has_extension(name, "ovf") && !name.starts_with('.');
        let (descriptor, place) = if let Some(members) = members_in_place(&file)? {
            let descriptor = members.iter().find(|member| is_descriptor(member.name()));
            (
                descriptor.map(read_definition).transpose()?,
                DiskPlace::Ova { members },
            )
        } else {
            let descriptor = read_member(&file, is_descriptor, DEFINITION_BYTES_MAX as u64 + 1)?;
            (descriptor, DiskPlace::PackedOva { archive: file })
        };
        let descriptor = descriptor.ok_or_else(|| {
            VmImportError::Source("the archive contains no .ovf descriptor; export the VM again".to_owned())
        })?;
        (
            vm_formats::ovf::read(&descriptor, stem).map_err(unreadable)?,
            place,
        )
    } else {
        let mut vms = read_plain(&file, format, name, stem)?;
        // VMware Workstation and Fusion keep this folder while the VM is open.
        if format == VmFormat::Vmx && host.stat(&format!("{}.lck", info.path)).is_ok() {
            let message = format!(
                "The VM is open in VMware. Shut it down and close it, or delete a leftover {name}.lck."
            );
            for vm in &mut vms {
                vm.notes.insert(
                    0,
                    note(ImportEffect::Blocked, ImportTopic::PowerState, "", &message),
                );
            }
        }
        if format == VmFormat::Libvirt {
            for vm in &mut vms {
                choose_tpm_state(host, &folder, &info.path, vm)?;
            }
        }
        let manifest = (format == VmFormat::Ovf).then(|| format!("{stem}.mf"));
        (vms, DiskPlace::Folder { folder, manifest })
    };
    let found = |vm| FoundVm {
        id: String::new(),
        vm,
        place: place.clone(),
        stamp: info.stamp.clone(),
        last_start: String::new(),
    };
    Ok(vms.into_iter().map(found).collect())
}

/// Finds the TPM state of the domain that is defined in `path`. libvirt gives every domain's state the same file
/// name, so that file counts only if no other domain in the folder could own it. `NAME.permall` beside
/// `NAME.xml` always counts.
fn choose_tpm_state(
    host: &dyn SourceHost,
    folder: &Folder,
    path: &str,
    vm: &mut ForeignVm,
) -> Result<(), VmImportError> {
    let Some(state) = &mut vm.tpm_state else {
        return Ok(());
    };
    let name = file_name(path);
    let own_name = format!("{}.permall", name.rsplit_once('.').map_or(name, |(stem, _)| stem));
    if folder.find(host, None, &own_name).is_ok() {
        state.location = Location::Relative(own_name);
        return Ok(());
    }
    let tpm_state_of = |name: &str| {
        let file = host.open(&folder.find(host, None, name).ok()?).ok()?;
        vm_formats::libvirt::read(&read_definition(&file).ok()?, name)
            .ok()?
            .tpm_state
    };
    let is_rival = |other: &String| tpm_state_of(other).is_some_and(|other| other != *state);
    if let Some(rival) = names_beside(host, path, "xml")?.into_iter().find(is_rival) {
        let message = format!(
            "The TPM state is not copied, because tpm2-00.permall could also belong to {rival}. Put this VM's state \
             into the folder as {own_name}, or have any BitLocker recovery key ready."
        );
        vm.tpm_state = None;
        vm.notes
            .push(note(ImportEffect::Dropped, ImportTopic::Tpm, "", &message));
    }
    Ok(())
}

/// Reads a definition that is not in an archive.
fn read_plain(
    file: &FileSlice,
    format: VmFormat,
    name: &str,
    stem: &str,
) -> Result<Vec<ForeignVm>, VmImportError> {
    let vm = match format {
        VmFormat::Ovf => return vm_formats::ovf::read(&read_definition(file)?, stem).map_err(unreadable),
        VmFormat::Vmx => vm_formats::vmx::read(&read_definition(file)?, stem),
        VmFormat::Libvirt => vm_formats::libvirt::read(&read_definition(file)?, stem),
        VmFormat::Proxmox => vm_formats::proxmox::read(&read_definition(file)?, stem),
        // Generation 2 cannot use the older VHD format.
        _ if has_extension(name, "vhd") => vm_formats::vhdx::propose(name, Generation::One),
        _ => vm_formats::vhdx::propose(name, Generation::Two),
    };
    Ok(vec![vm.map_err(unreadable)?])
}
