//! One attempt to copy a VM's disks and firmware state into the directory of its future instance.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::{Firmware, ImportEffect, ImportNote, InstanceSpec, Mib, NOTE_CHARS_MAX, TaskStepKind};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use vm_formats::vma;

use super::checkpoint::Checkpoint;
use super::contents::{Content, Purpose, VmContents, VmFiles, match_firmware};
use super::digests;
use super::error::VmImportError;
use super::inventory::{DiskPlace, FoundVm, ListedVm, OpenSource, read_definition};
use crate::hypervisor::firmware_state::{self, FirmwareStateError, IMPORT_BYTES_MAX};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::images::{
    DeclaredBacking, DiskCopier, FileSlice, ImportProgress, StagingFile, VirtualDisk, decompress_to,
    decompressed, unpack_members,
};
use crate::storage::file_volume::raw_disk_path;
use crate::sys::fs::{create_private_dir, sync_dir};

/// How often a copy checks that the VM is still shut down. The check at the end is what makes the copy safe;
/// these only save time.
const SOURCE_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Fails with the first note that prevents an import.
pub fn check_not_blocked(name: &str, notes: &[ImportNote]) -> Result<(), VmImportError> {
    match blocking_note(notes) {
        Some(note) => Err(VmImportError::Source(format!(
            "cannot import {name}: {}",
            note.message
        ))),
        None => Ok(()),
    }
}

fn blocking_note(notes: &[ImportNote]) -> Option<&ImportNote> {
    notes.iter().find(|note| note.effect == ImportEffect::Blocked)
}

/// The parameters of a copy.
pub struct Transfer<'a> {
    pub source: &'a OpenSource,
    /// The VM's ID on the source.
    pub vm: &'a str,
    pub instance: Uuid,
    pub files: &'a InstanceFiles,
    /// The future instance directory.
    pub dir: &'a Path,
    pub cancel: &'a CancellationToken,
    /// Receives the current step, and the bytes done and in total.
    pub on_progress: &'a dyn Fn(TaskStepKind, u64, u64),
}

/// The firmware state of a VM, in temporary files.
struct StagedState {
    uefi_variables: Option<StagingFile>,
    tpm_state: Option<StagingFile>,
}

impl Transfer<'_> {
    /// Copies whatever earlier attempts have left to do. Returns `spec`, adjusted to what was found.
    pub fn run(&self, spec: InstanceSpec) -> Result<InstanceSpec, VmImportError> {
        let result = self.copy_vm(spec);
        if result.is_err() {
            self.source.host.check_connection()?;
        }
        result
    }

    fn find_vm(&self) -> Result<FoundVm, VmImportError> {
        match self.source.find(self.vm)? {
            ListedVm::Found(found) if found.vm.is_being_backed_up() => Err(VmImportError::BackupRunning),
            ListedVm::Found(found) => Ok(*found),
            ListedVm::Unreadable(vm) => {
                let cause = blocking_note(&vm.notes).map(|note| note.message.clone());
                Err(VmImportError::Source(cause.unwrap_or_default()))
            }
        }
    }

    fn copy_vm(&self, mut spec: InstanceSpec) -> Result<InstanceSpec, VmImportError> {
        let original = self.find_vm()?;
        check_not_blocked(&original.vm.name, &original.vm.notes)?;
        let is_resumed = Checkpoint::load(self.dir)?.is_some_and(|earlier| earlier.disks == spec.disks);
        if !is_resumed {
            self.files.remove_instance_dir(self.dir)?;
            create_private_dir(self.dir)?;
        }
        let mut found = original.clone();
        if let DiskPlace::PackedOva { archive } = &original.place {
            let storage = spec.disks.first().and_then(|disk| disk.storage.as_deref());
            let dir = self.files.ensure_disk_dir(self.instance, self.dir, storage)?;
            let members = unpack_members(archive, &dir, &mut |progress| self.on_unpacked(progress))?;
            found.place = DiskPlace::Ova { members };
        }
        let mut source_files = VmFiles::new(self.source.host.as_ref(), &found, Purpose::Copy);
        // Declared after `source_files`, so that the files are closed before their volumes are deactivated.
        let mut contents = source_files.open_all(&mut found)?;
        check_not_blocked(&found.vm.name, &found.vm.notes)?;
        if contents.disks.len() != spec.disks.len() {
            return Err(VmImportError::Changed("a disk was added or removed".to_owned()));
        }
        self.verify_digests(&mut source_files, is_resumed)?;
        let was_unreadable = matches!(original.place, DiskPlace::PackedOva { .. })
            || matches!(
                contents.disks.get(found.vm.boot_disk()),
                Some(Some(Content::Compressed(..)))
            );
        self.decompress(&mut source_files, &mut contents, &found.vm, &spec)?;
        // The scan could not look at such a disk. A firmware that the user has chosen stays.
        if was_unreadable
            && spec.hardware().firmware == found.vm.spec.hardware().firmware
            && match_firmware(&mut found.vm, &contents.disks)
        {
            let (hardware, matched) = (spec.hardware_mut(), found.vm.spec.hardware());
            (hardware.firmware, hardware.scsi_controller) = (matched.firmware, matched.scsi_controller);
            hardware.disks.clone_from(&matched.disks);
        }
        let mut checkpoint = self.checkpoint(source_files.fingerprint(&original), &spec)?;
        let targets = self.open_targets(&contents, &mut spec)?;
        let check_source = || self.check_source(&original, &source_files);
        let state = if let DiskPlace::Vma { archive } = &found.place {
            self.unpack_vma(archive, &contents, &targets)?
        } else {
            self.copy_disks(&contents, &targets, &mut checkpoint, &check_source)?;
            StagedState {
                uefi_variables: self.stage_state(contents.uefi_variables.as_ref())?,
                tpm_state: self.stage_state(contents.tpm_state.as_ref())?,
            }
        };
        check_source()?;
        for target in &targets {
            target.file().sync_all().map_err(|err| target.write_error(err))?;
        }
        self.files
            .pool_dirs(self.dir)
            .values()
            .try_for_each(|dir| sync_dir(dir))?;
        self.install_state(&state, &found, &mut spec)?;
        Checkpoint::remove(self.dir)?;
        Ok(spec)
    }

    fn check_cancelled(&self) -> Result<(), VmImportError> {
        if self.cancel.is_cancelled() {
            return Err(VmImportError::Cancelled);
        }
        Ok(())
    }

    /// Fails if the data may no longer be what it was when `original` was listed.
    fn check_source(&self, original: &FoundVm, files: &VmFiles<'_>) -> Result<(), VmImportError> {
        let current = self.find_vm()?;
        if blocking_note(&current.vm.notes).is_some() {
            return Err(VmImportError::Changed("it was started or locked".to_owned()));
        }
        files.check_unchanged()?;
        if current.vm.disks != original.vm.disks || files.fingerprint(&current) != files.fingerprint(original)
        {
            return Err(VmImportError::Changed(
                "it was started, or its definition was edited".to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns the checkpoint of an earlier attempt, or saves the first one.
    fn checkpoint(&self, fingerprint: String, spec: &InstanceSpec) -> Result<Checkpoint, VmImportError> {
        match Checkpoint::load(self.dir)? {
            Some(earlier) if earlier.fingerprint == fingerprint => Ok(earlier),
            Some(_) => Err(VmImportError::Changed(
                "its disks differ from the part that was copied".to_owned(),
            )),
            None => {
                let first = Checkpoint::new(fingerprint, spec.disks.clone());
                first.save(self.dir)?;
                Ok(first)
            }
        }
    }

    /// Verifies the files that an OVF manifest lists. A checkpoint exists only once that has succeeded, so a
    /// resumed copy just opens them, which makes them part of the fingerprint.
    fn verify_digests(&self, files: &mut VmFiles<'_>, is_resumed: bool) -> Result<(), VmImportError> {
        let Some(manifest) = files.open_manifest()? else {
            return Ok(());
        };
        let listed = vm_formats::ovf::read_manifest(&read_definition(&manifest)?)
            .map_err(|error| VmImportError::Source(format!("cannot read {}: {error}", manifest.name())))?;
        let mut present = Vec::new();
        for digest in listed {
            match files.open_file(None, &digest.name) {
                // A missing disk has been reported already; other files are not needed.
                Err(error) if error.is_not_found() => {}
                opened => present.push((opened?, digest)),
            }
        }
        if is_resumed {
            return Ok(());
        }
        let (mut done, total) = (
            0,
            present
                .iter()
                .map(|(file, _)| file.length())
                .fold(0, u64::saturating_add),
        );
        present.iter().try_for_each(|(file, digest)| {
            digests::verify(file, digest, &mut |bytes| {
                done += bytes;
                (self.on_progress)(TaskStepKind::Verify, done, total);
                self.check_cancelled()
            })
        })
    }

    /// Decompresses the disks that cannot be read in place, each on the storage that it is bound for.
    fn decompress(
        &self,
        files: &mut VmFiles<'_>,
        contents: &mut VmContents,
        vm: &vm_formats::ForeignVm,
        spec: &InstanceSpec,
    ) -> Result<(), VmImportError> {
        for ((content, disk), declaration) in contents.disks.iter_mut().zip(&spec.disks).zip(&vm.disks) {
            if let Some(Content::Compressed(slice, declared)) = content {
                let dir = self
                    .files
                    .ensure_disk_dir(self.instance, self.dir, disk.storage.as_deref())?;
                let target = StagingFile::temporary(&dir, 0)?;
                let unpacked = decompress_to(slice, target, &mut |progress| self.on_unpacked(progress))?;
                let opened = files.open_disk(unpacked, *declared, DeclaredBacking::Unknown)?;
                check_not_blocked(&vm.name, files.short_disk_note(declaration, &opened).as_slice())?;
                *content = Some(Content::Disk(opened));
            }
        }
        Ok(())
    }

    fn on_unpacked(&self, progress: ImportProgress) -> ControlFlow<()> {
        (self.on_progress)(
            TaskStepKind::Receive,
            progress.done,
            progress.total.unwrap_or_default(),
        );
        if self.cancel.is_cancelled() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Opens the instance's disks. Enlarges those in `spec` that are larger than their definition said.
    fn open_targets(
        &self,
        contents: &VmContents,
        spec: &mut InstanceSpec,
    ) -> Result<Vec<StagingFile>, VmImportError> {
        let mut targets = Vec::new();
        for (index, (content, disk)) in contents.disks.iter().zip(&mut spec.disks).enumerate() {
            if let Some(Content::Disk(source)) = content {
                disk.size_mib = disk.size_mib.max(Mib::ceil_from_bytes(source.size()));
            }
            let dir = self
                .files
                .ensure_disk_dir(self.instance, self.dir, disk.storage.as_deref())?;
            let path = raw_disk_path(&dir, index);
            targets.push(StagingFile::open(path, disk.size_mib.bytes())?);
            // A checkpoint must not outlive the file that it describes.
            sync_dir(&dir)?;
        }
        Ok(targets)
    }

    fn copy_disks(
        &self,
        contents: &VmContents,
        targets: &[StagingFile],
        checkpoint: &mut Checkpoint,
        check_source: &dyn Fn() -> Result<(), VmImportError>,
    ) -> Result<(), VmImportError> {
        let disks: Vec<(usize, &VirtualDisk)> = (contents.disks.iter().enumerate())
            .filter_map(|(index, content)| match content {
                Some(Content::Disk(disk)) => Some((index, disk)),
                _ => None,
            })
            .collect();
        let (mut done, total) = (0, disks.iter().map(|(_, disk)| disk.size()).sum());
        let (cancel, mut checked_at) = (self.cancel, Instant::now());
        let is_cancelled = || cancel.is_cancelled();
        for (index, disk) in disks {
            let start = checkpoint.copied[index];
            (self.on_progress)(TaskStepKind::CopyDisks, done + start, total);
            if start == 0 {
                disk.check_complete()?;
            }
            let mut copier = DiskCopier::new(disk, &targets[index], start, &is_cancelled);
            checkpoint.follow(self.dir, (index, &targets[index]), |on_reached| {
                while let Some(offset) = copier.next_batch()? {
                    on_reached(offset)?;
                    (self.on_progress)(TaskStepKind::CopyDisks, done + offset, total);
                    if checked_at.elapsed() > SOURCE_CHECK_INTERVAL {
                        check_source()?;
                        checked_at = Instant::now();
                    }
                }
                Ok(())
            })?;
            done += disk.size();
        }
        Ok(())
    }

    /// Unpacks a vzdump backup. It can only be read from its start, so every attempt does that.
    fn unpack_vma(
        &self,
        archive: &FileSlice,
        contents: &VmContents,
        targets: &[StagingFile],
    ) -> Result<StagedState, VmImportError> {
        let damaged = |error: vma::VmaError| VmImportError::Source(error.to_string());
        let stage = |content: &Option<Content>| {
            content
                .as_ref()
                .map(|_| StagingFile::temporary(self.dir, 0))
                .transpose()
        };
        let state = StagedState {
            uefi_variables: stage(&contents.uefi_variables)?,
            tpm_state: stage(&contents.tpm_state)?,
        };
        let (stream, bytes_read) = decompressed(archive)?;
        let mut reader = vma::Reader::new(stream).map_err(damaged)?;
        let mut devices = BTreeMap::new();
        for (content, target) in contents.disks.iter().zip(targets) {
            if let Some(Content::VmaDevice(device)) = content {
                devices.insert(*device, target);
            }
        }
        for pair in [
            (&contents.uefi_variables, &state.uefi_variables),
            (&contents.tpm_state, &state.tpm_state),
        ] {
            if let (Some(Content::VmaDevice(id)), Some(target)) = pair {
                let device = reader.header().devices.iter().find(|device| device.id == *id);
                let length = device.map_or(0, |device| device.size_bytes.min(IMPORT_BYTES_MAX));
                target
                    .file()
                    .set_len(length)
                    .map_err(|err| target.write_error(err))?;
                devices.insert(*id, target);
            }
        }
        while let Some(run) = reader.next_run().map_err(damaged)? {
            self.check_cancelled()?;
            if let Some(target) = devices.get(&run.device) {
                target
                    .write(run.data, run.offset)
                    .map_err(|err| target.write_error(err))?;
            }
            (self.on_progress)(
                TaskStepKind::CopyDisks,
                bytes_read.load(Ordering::Relaxed),
                archive.length(),
            );
        }
        Ok(state)
    }

    /// Copies the start of a volume with firmware state, whatever its format, to a raw temporary file.
    fn stage_state(&self, content: Option<&Content>) -> Result<Option<StagingFile>, VmImportError> {
        let Some(Content::Disk(disk)) = content else {
            return Ok(None);
        };
        let (target, cancel) = (StagingFile::temporary(self.dir, disk.size())?, self.cancel);
        let is_cancelled = || cancel.is_cancelled();
        let mut copier = DiskCopier::new(disk, &target, 0, &is_cancelled);
        while copier
            .next_batch()?
            .is_some_and(|offset| offset < IMPORT_BYTES_MAX)
        {}
        Ok(Some(target))
    }

    /// Installs the firmware state that `spec` has a use for. State that turns out to be unusable does not
    /// stop the import, and is reported in the instance's note.
    fn install_state(
        &self,
        state: &StagedState,
        found: &FoundVm,
        spec: &mut InstanceSpec,
    ) -> Result<(), VmImportError> {
        let (firmware, mut outcomes) = (spec.hardware().firmware, Vec::new());
        if let (Some(file), Some(Firmware::Uefi | Firmware::SecureBoot)) = (&state.uefi_variables, firmware) {
            let installed = firmware_state::install_uefi_variables(self.dir, &read_state(file)?);
            // The store knows best whether Secure Boot was on, unless the user has chosen.
            let is_proposed = firmware == found.vm.spec.hardware().firmware && !spec.hardware().is_i440fx();
            if let (Ok(actual), true) = (&installed, is_proposed) {
                spec.hardware_mut().firmware = Some(*actual);
            }
            outcomes.push(installed.map(drop));
        }
        if let (Some(file), true) = (&state.tpm_state, spec.hardware().tpm) {
            outcomes.push(firmware_state::install_tpm_state(self.dir, &read_state(file)?));
        }
        for error in outcomes.into_iter().filter_map(Result::err) {
            if let FirmwareStateError::File(error) = error {
                return Err(error.into());
            }
            tracing::warn!(instance = %self.instance, %error, "importing a VM without part of its firmware state");
            let note = match &spec.note {
                Some(earlier) => format!("Not imported: {error}. {earlier}"),
                None => format!("Not imported: {error}"),
            };
            let shortened: String = note.chars().take(NOTE_CHARS_MAX).collect();
            spec.note = Some(shortened.trim_end().to_owned());
        }
        Ok(())
    }
}

fn read_state(staged: &StagingFile) -> Result<Vec<u8>, VmImportError> {
    let read = || {
        let length = staged.file().metadata()?.len().min(IMPORT_BYTES_MAX);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        staged.file().read_exact_at(&mut bytes, 0).map(|()| bytes)
    };
    Ok(read().map_err(|err| staged.write_error(err))?)
}
