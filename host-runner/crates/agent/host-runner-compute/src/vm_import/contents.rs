//! Opens the disks and firmware state that a VM's definition refers to.

use std::collections::{BTreeMap, BTreeSet};

use api::{CHECKPOINT_REFUSAL, ImportEffect, ImportNote, ImportTopic, Mib, SourceVm, is_checkpoint_of};
use sha2::{Digest as _, Sha256};
use vm_formats::{BackingChain, Compression, DiskFormat, ForeignDisk, ForeignFile, ForeignVm, Location};

use super::digests::hex;
use super::error::VmImportError;
use super::folder::{choose_by_name, file_name, names_beside, parent};
use super::host::{FileInfo, FileKind, SourceHost};
use super::inventory::{DiskPlace, FoundVm, ListedVm, note};
use super::volumes::Volumes;
use crate::images::{
    DeclaredBacking, DeclaredFormat, FileSlice, VirtualDisk, chunk_name, find_writer, join_chunks,
    parse_chunk_name,
};

/// Limit on the extents and backing files of all disks of a VM. On this host, each takes a file descriptor.
const OPEN_FILES_MAX: usize = 2_500;

/// Why a VM's files are opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Nothing on the source is changed, and slow lookups are avoided.
    Scan,
    Copy,
}

/// The content of a disk, or of a file with firmware state.
#[derive(Debug)]
pub enum Content {
    Disk(VirtualDisk),
    /// A disk that has to be decompressed before it can be opened.
    Compressed(FileSlice, DeclaredFormat),
    VmaDevice(u8),
    /// A volume, or a member of a packed OVA, that a scan has left unopened.
    Unopened,
}

/// What an import copies.
#[derive(Debug)]
pub struct VmContents {
    /// In the order of the spec's disks. `None` for a blank disk.
    pub disks: Vec<Option<Content>>,
    pub uefi_variables: Option<Content>,
    pub tpm_state: Option<Content>,
}

/// Opens the files of one VM, and remembers them in order to detect changes.
pub struct VmFiles<'a> {
    host: &'a dyn SourceHost,
    place: DiskPlace,
    purpose: Purpose,
    /// By path.
    opened: BTreeMap<String, FileInfo>,
    /// Counts a file each time that it is opened.
    open_count: usize,
    volumes: Volumes<'a>,
}

/// Describes a listed VM for the API, after checking that its files are there.
pub fn describe(host: &dyn SourceHost, listed: ListedVm) -> Result<SourceVm, VmImportError> {
    let mut found = match listed {
        ListedVm::Found(found) => *found,
        ListedVm::Unreadable(vm) => return Ok(*vm),
    };
    let mut files = VmFiles::new(host, &found, Purpose::Scan);
    files.open_all(&mut found)?;
    Ok(found
        .vm
        .into_source_vm(found.id, files.data_bytes().map(Mib::ceil_from_bytes)))
}

/// Gives a VM whose definition does not state the firmware the one that its boot disk needs. Returns whether that changed
/// the proposed hardware.
pub fn match_firmware(vm: &mut ForeignVm, disks: &[Option<Content>]) -> bool {
    let (Some(_), Some(Some(Content::Disk(disk)))) = (&vm.with_other_firmware, disks.get(vm.boot_disk()))
    else {
        return false;
    };
    // The copy reports a disk that cannot be read.
    let firmware = disk.detect_firmware().ok().flatten();
    firmware.is_some_and(|firmware| vm.adopt_firmware(firmware))
}

impl<'a> VmFiles<'a> {
    pub fn new(host: &'a dyn SourceHost, found: &FoundVm, purpose: Purpose) -> Self {
        Self {
            host,
            place: found.place.clone(),
            purpose,
            opened: BTreeMap::new(),
            open_count: 0,
            volumes: Volumes::new(host),
        }
    }

    /// Opens everything that the VM refers to. Adds the disk sizes and any problems to `found`.
    pub fn open_all(&mut self, found: &mut FoundVm) -> Result<VmContents, VmImportError> {
        let vm = &mut found.vm;
        // A running VM's files may be locked, which would only add confusing notes.
        let is_blocked = vm.is_blocked();
        let (mut disks, mut notes) = (Vec::new(), Vec::new());
        for (index, disk) in vm.disks.clone().into_iter().enumerate() {
            let opened = (disk.file.as_ref())
                .map(|file| self.open(file, &disk.backing, disk.size_bytes.is_some()))
                .transpose();
            let opened = self.unless_retryable(opened)?;
            match &opened {
                Ok(Some(Content::Disk(opened))) => {
                    notes.extend(self.short_disk_note(&disk, opened));
                    vm.set_disk_size(index, opened.size());
                }
                Err(error) if !is_blocked => {
                    let message = error.explanation();
                    notes.push(note(
                        ImportEffect::Blocked,
                        ImportTopic::Disk,
                        &disk.subject,
                        &message,
                    ));
                }
                _ => {}
            }
            disks.push(opened.ok().flatten());
        }
        if self.purpose == Purpose::Scan {
            match_firmware(vm, &disks);
        }
        vm.notes.append(&mut notes);
        let mut open_state = |file: Option<&ForeignFile>, topic, what: &str, consequence: &str| {
            let Some(file) = file else { return Ok(None) };
            let opened = self.open(file, &BackingChain::default(), true);
            let opened = self.unless_retryable(opened)?;
            // A scan has promised such a volume without opening it.
            let is_promised = matches!(
                (&self.place, &file.location),
                (DiskPlace::Hypervisor { .. }, Location::ProxmoxVolume(_))
            );
            vm.notes.push(match &opened {
                Ok(_) => note(ImportEffect::Kept, topic, "", &format!("The {what} is copied.")),
                Err(error) if is_promised => note(ImportEffect::Blocked, topic, "", &error.explanation()),
                Err(error) => {
                    let message = format!("The {what} is not copied: {}. {consequence}", error.explanation());
                    note(ImportEffect::Dropped, topic, "", &message)
                }
            });
            Ok::<_, VmImportError>(opened.ok())
        };
        let contents = VmContents {
            disks,
            uefi_variables: open_state(
                vm.uefi_variables.as_ref(),
                ImportTopic::UefiVariables,
                "UEFI variable store",
                "The firmware starts without the guest's boot entries.",
            )?,
            tpm_state: open_state(
                vm.tpm_state.as_ref(),
                ImportTopic::Tpm,
                "TPM state",
                "The guest gets an empty TPM, so have any BitLocker recovery key ready.",
            )?,
        };
        self.host.check_connection()?;
        Ok(contents)
    }

    /// Returns a note if a disk is smaller than its definition says. For a copied raw file, that is the only sign that the
    /// copy broke off.
    pub fn short_disk_note(&self, disk: &ForeignDisk, opened: &VirtualDisk) -> Option<ImportNote> {
        let (declared, actual) = (
            Mib::ceil_from_bytes(disk.size_bytes?),
            Mib::ceil_from_bytes(opened.size()),
        );
        let (effect, remedy) = if opened.is_raw() && !self.is_on_hypervisor() {
            (
                ImportEffect::Blocked,
                "The file seems truncated. Copy it again, or correct the size in the definition.",
            )
        } else {
            (ImportEffect::Changed, "Check that it is the right disk.")
        };
        let message =
            format!("The definition gives the disk a size of {declared}, but it has only {actual}. {remedy}");
        (actual < declared).then(|| note(effect, ImportTopic::Disk, &disk.subject, &message))
    }

    /// Passes a result on for the VM's notes, except that a failed command fails a copy, which can be retried.
    fn unless_retryable<T>(
        &self,
        result: Result<T, VmImportError>,
    ) -> Result<Result<T, VmImportError>, VmImportError> {
        match result {
            Err(error @ VmImportError::Command(_)) if self.purpose == Purpose::Copy => Err(error),
            other => Ok(other),
        }
    }

    fn is_on_hypervisor(&self) -> bool {
        matches!(self.place, DiskPlace::Hypervisor { .. })
    }

    /// Returns the path or file name of a location.
    fn reference_to(&mut self, location: &Location) -> Result<String, VmImportError> {
        match location {
            Location::Relative(path) | Location::Absolute(path) => Ok(path.clone()),
            Location::ProxmoxVolume(volume) if self.is_on_hypervisor() => {
                let path = match self.purpose {
                    Purpose::Copy => self.volumes.activate_proxmox(volume)?,
                    Purpose::Scan => self.volumes.proxmox_path(volume)?,
                };
                match path.split_once("://") {
                    Some((protocol, _)) if !path.starts_with('/') => Err(VmImportError::Source(format!(
                        "only QEMU can reach the volume {volume}, over {protocol}; move the disk to another storage in \
                         Proxmox VE, or import a vzdump backup of the VM"
                    ))),
                    _ => Ok(path),
                }
            }
            Location::LibvirtVolume { pool, volume } if self.is_on_hypervisor() => {
                self.volumes.libvirt_path(pool, volume)
            }
            other => Ok(other.file_name().unwrap_or_default().to_owned()),
        }
    }

    fn declared_format(&self, file: &ForeignFile) -> DeclaredFormat {
        match file.format {
            Some(DiskFormat::Raw) => DeclaredFormat::Raw,
            Some(_) => DeclaredFormat::Container,
            // As on the hypervisor itself. Otherwise a guest could name a backing file in its own first sector.
            None if self.is_on_hypervisor() => DeclaredFormat::Raw,
            None => DeclaredFormat::Unknown,
        }
    }

    fn open(
        &mut self,
        file: &ForeignFile,
        backing: &BackingChain,
        is_size_known: bool,
    ) -> Result<Content, VmImportError> {
        // Finding the path of a Proxmox VE volume takes a second.
        let can_skip = self.purpose == Purpose::Scan && is_size_known && self.is_on_hypervisor();
        let reference = match &file.location {
            Location::VmaDevice(device) => return Ok(Content::VmaDevice(*device)),
            _ if matches!(self.place, DiskPlace::PackedOva { .. }) => return Ok(Content::Unopened),
            Location::ProxmoxVolume(_) if can_skip => return Ok(Content::Unopened),
            location => self.reference_to(location)?,
        };
        let count = self.opened.len();
        let slice = match self.open_file(None, &reference) {
            Err(error) if error.is_not_found() && matches!(file.location, Location::OvfFile { .. }) => {
                self.open_chunks(&reference)?.ok_or(error)?
            }
            opened => opened?,
        };
        if matches!(self.place, DiskPlace::Folder { .. }) && self.opened.len() == count {
            let reason = format!(
                "two disks have the file name {}; rename one of them",
                file_name(&reference)
            );
            return Err(VmImportError::Source(reason));
        }
        if matches!(file.format, Some(DiskFormat::Vhdx | DiskFormat::Vhd)) {
            self.check_no_checkpoint(slice.name())?;
        }
        let declared = self.declared_format(file);
        if let Location::OvfFile {
            compression: Compression::Gzip,
            ..
        } = file.location
        {
            return Ok(Content::Compressed(slice, declared));
        }
        let backing = self.open_backing(&slice, backing)?;
        self.open_disk(slice, declared, backing).map(Content::Disk)
    }

    /// Opens a file that exists only as chunks, if there are any.
    fn open_chunks(&mut self, name: &str) -> Result<Option<FileSlice>, VmImportError> {
        let mut chunks = Vec::new();
        loop {
            match self.open_file(None, &chunk_name(name, chunks.len())) {
                Err(error) if error.is_not_found() => {
                    return Ok((!chunks.is_empty()).then(|| join_chunks(name, chunks)));
                }
                opened => chunks.push(opened?),
            }
        }
    }

    /// Opens the backing files that the definition names for the disk `top`.
    fn open_backing(
        &mut self,
        top: &FileSlice,
        chain: &BackingChain,
    ) -> Result<DeclaredBacking, VmImportError> {
        let mut backing = if chain.is_complete {
            DeclaredBacking::Absent
        } else {
            DeclaredBacking::Unknown
        };
        let mut paths = BTreeSet::from([top.name().to_owned()]);
        for file in chain.files.iter().rev() {
            let reference = self.reference_to(&file.location)?;
            let slice = self.open_file(None, &reference)?;
            if !paths.insert(slice.name().to_owned()) {
                let name = file_name(&reference);
                let reason = format!("two files of a backing chain have the name {name}; rename one of them");
                return Err(VmImportError::Source(reason));
            }
            backing = DeclaredBacking::File(slice, self.declared_format(file), Box::new(backing));
        }
        Ok(backing)
    }

    fn check_no_checkpoint(&self, path: &str) -> Result<(), VmImportError> {
        // A member of an archive has no path on the source.
        let Some(disk) = self.opened.get(path) else {
            return Ok(());
        };
        let checkpoints = names_beside(self.host, &disk.real_path, "avhdx?")?;
        if checkpoints
            .iter()
            .any(|name| is_checkpoint_of(name, file_name(&disk.real_path)))
        {
            return Err(VmImportError::Source(CHECKPOINT_REFUSAL.to_owned()));
        }
        Ok(())
    }

    /// Opens a disk, with the files that it refers to.
    pub fn open_disk(
        &mut self,
        slice: FileSlice,
        declared: DeclaredFormat,
        backing: DeclaredBacking,
    ) -> Result<VirtualDisk, VmImportError> {
        VirtualDisk::open(slice, declared, backing, &mut |referrer, name| {
            self.open_file(Some(referrer.name()), name)
        })
    }

    /// Opens the file that the definition, or else the file `referrer`, calls `reference`.
    pub fn open_file(&mut self, referrer: Option<&str>, reference: &str) -> Result<FileSlice, VmImportError> {
        let not_found = || VmImportError::unreadable(reference, rustix::io::Errno::NOENT);
        let info = match &self.place {
            DiskPlace::Ova { members } => {
                let member = choose_by_name(members, FileSlice::name, file_name(reference));
                return member.cloned().ok_or_else(not_found);
            }
            DiskPlace::Vma { .. } | DiskPlace::PackedOva { .. } => return Err(not_found()),
            DiskPlace::Folder { folder, .. } => folder.find(self.host, referrer, reference)?,
            DiskPlace::Hypervisor { .. } if reference.starts_with('/') => self.host.stat(reference)?,
            DiskPlace::Hypervisor { folder } => self.host.stat(&format!(
                "{}/{reference}",
                referrer.map_or(folder.as_str(), parent)
            ))?,
        };
        if !matches!(info.kind, FileKind::File | FileKind::BlockDevice) {
            return Err(VmImportError::Source(format!(
                "{} is neither a file nor a block device",
                info.path
            )));
        }
        self.open_count += 1;
        if self.open_count > OPEN_FILES_MAX {
            let reason = format!(
                "the VM's disks consist of more than {OPEN_FILES_MAX} files; convert each disk to a single file"
            );
            return Err(VmImportError::Source(reason));
        }
        let slice = self.host.open(&info)?;
        // Looking through all processes is slow, and a hypervisor has told the scan what is running.
        let is_known_idle = self.purpose == Purpose::Scan && self.is_on_hypervisor();
        if let Some(writer) = slice
            .local_file()
            .filter(|_| !is_known_idle)
            .and_then(find_writer)
        {
            let reason = format!(
                "{} is in use: {writer} has it open for writing; stop that first",
                info.path
            );
            return Err(VmImportError::Source(reason));
        }
        self.opened.insert(info.path.clone(), info);
        Ok(slice)
    }

    /// Opens the OVF manifest, if there is one.
    pub fn open_manifest(&mut self) -> Result<Option<FileSlice>, VmImportError> {
        let name = match &self.place {
            DiskPlace::Folder { manifest, .. } => manifest.clone(),
            DiskPlace::Ova { members } => (members.iter().map(FileSlice::name))
                .find(|name| {
                    !name.starts_with('.') && matches!(name.rsplit_once('.'), Some((_, "mf" | "MF")))
                })
                .map(str::to_owned),
            _ => None,
        };
        match name.map(|name| self.open_file(None, &name)).transpose() {
            Err(error) if error.is_not_found() => Ok(None),
            opened => opened,
        }
    }

    fn has_block_device(&self) -> bool {
        self.opened
            .values()
            .any(|file| file.kind == FileKind::BlockDevice)
    }

    /// Returns the amount of data that the source stores, if known.
    fn data_bytes(&self) -> Option<u64> {
        match &self.place {
            DiskPlace::Ova { members } => {
                let whole = members
                    .iter()
                    .filter(|member| parse_chunk_name(member.name()).is_none());
                Some(whole.map(FileSlice::length).sum())
            }
            DiskPlace::Vma { archive } | DiskPlace::PackedOva { archive } => Some(archive.length()),
            _ if self.opened.is_empty() || self.has_block_device() => None,
            _ => Some(
                self.opened
                    .values()
                    .map(|file| file.allocated)
                    .fold(0, u64::saturating_add),
            ),
        }
    }

    /// Returns a value that changes with the VM's data. A block device has no modification time, so the VM's
    /// last start stands in for it.
    pub fn fingerprint(&self, found: &FoundVm) -> String {
        let regular = |file: &FileInfo| {
            if file.kind == FileKind::File {
                file.stamp.clone()
            } else {
                String::new()
            }
        };
        let stamps = self
            .opened
            .values()
            .flat_map(|file| [file.path.clone(), regular(file)]);
        let last_start = self.has_block_device().then(|| found.last_start.clone());
        let parts: Vec<String> = stamps.chain([found.stamp.clone()]).chain(last_start).collect();
        hex(&Sha256::digest(parts.join("\0")))
    }

    /// Fails if a file has been written to since it was opened.
    pub fn check_unchanged(&self) -> Result<(), VmImportError> {
        for file in self.opened.values().filter(|file| file.kind == FileKind::File) {
            if self.host.stat(&file.path)?.stamp != file.stamp {
                return Err(VmImportError::Changed(format!("{} was written to", file.path)));
            }
        }
        Ok(())
    }
}
