//! Checks import requests, and stores them so that a restarted agent can resume them.

use std::path::Path;

use api::{AfterImport, ImportSource, ImportSourceKind, InstanceSpec, SourceVm, StartImport};
use serde::{Deserialize, Serialize};

use super::error::VmImportError;
use crate::state::db::UnixUser;
use crate::sys::fs::{FileError, create_private_dir, remove_file_if_exists};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "import.json";
const FORMAT_VERSION: u32 = 1;

/// Checks that a source has exactly the fields that its kind needs.
pub fn check_source(source: &ImportSource) -> Result<(), VmImportError> {
    let (is_files, is_upload) = (
        source.kind == ImportSourceKind::Files,
        source.kind == ImportSourceKind::Upload,
    );
    let is_absolute = |path: &String| path.starts_with('/') && !path.contains(char::is_control);
    let (field, reason) = if source.kind == ImportSourceKind::Unknown {
        ("kind", "`kind` must be proxmox, libvirt, esxi, files or upload")
    } else if source.path.is_some() != is_files || !source.path.iter().all(is_absolute) {
        (
            "path",
            "a source of the kind `files`, and no other, needs an absolute `path`",
        )
    } else if source.upload.is_some() != is_upload {
        (
            "upload",
            "a source of the kind `upload`, and no other, needs `upload`",
        )
    } else if is_upload && source.server.is_some() {
        ("server", "an upload cannot be on a `server`")
    } else {
        return Ok(());
    };
    Err(VmImportError::invalid(field, reason))
}

/// An accepted import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRequest {
    version: u32,
    /// Has the password only in memory.
    pub source: ImportSource,
    uses_password: bool,
    pub vm: String,
    pub spec: InstanceSpec,
    pub then: AfterImport,
    /// The user with whose permissions this host's files are read.
    pub caller: UnixUser,
}

fn state_file(dir: &Path) -> StateFile<ImportRequest> {
    StateFile::declare(
        dir.join(FILE_NAME),
        FORMAT_VERSION,
        OnCorruption::Discard,
        BackupClass::Operation,
    )
}

fn without_password(source: &ImportSource) -> ImportSource {
    let mut source = source.clone();
    if let Some(server) = &mut source.server {
        server.password = None;
    }
    source
}

impl ImportRequest {
    /// Checks a request against the VM that it is for.
    pub fn new(request: StartImport, found: &SourceVm, caller: UnixUser) -> Result<Self, VmImportError> {
        let proposed = found
            .spec
            .as_ref()
            .map(|spec| spec.disks.as_slice())
            .unwrap_or_default();
        let spec = request.spec.or_else(|| found.spec.clone());
        let mut spec = spec.ok_or_else(|| VmImportError::invalid("spec", "the VM has no proposed spec"))?;
        let is_large_enough = spec
            .disks
            .iter()
            .zip(proposed)
            .all(|(disk, proposed)| disk.size_mib >= proposed.size_mib);
        if spec.disks.len() != proposed.len() || !is_large_enough {
            let reason = "the spec must have all of the VM's disks, in order and at no less than their size";
            return Err(VmImportError::invalid("spec.disks", reason));
        }
        if spec.image().is_some() || spec.hardware().disks.iter().any(|disk| disk.image.is_some()) {
            return Err(VmImportError::invalid(
                "spec.image",
                "an imported instance has its own disks and no image",
            ));
        }
        if request.then == AfterImport::TestBoot {
            let count = spec.networks.len();
            let nics = &mut spec.hardware_mut().nics;
            nics.resize_with(count.max(nics.len()), Default::default);
            for nic in nics {
                nic.disconnected = true;
            }
        }
        Ok(Self {
            version: FORMAT_VERSION,
            uses_password: request
                .source
                .server
                .as_ref()
                .is_some_and(|server| server.password.is_some()),
            source: request.source,
            vm: request.vm,
            spec,
            then: request.then,
            caller,
        })
    }

    /// Returns whether this imports the VM `vm` of `source`.
    pub fn is_for(&self, source: &ImportSource, vm: &str) -> bool {
        self.vm == vm && without_password(&self.source) == without_password(source)
    }

    /// Returns whether the password was lost with an earlier agent.
    pub fn lacks_password(&self) -> bool {
        self.uses_password && self.source == without_password(&self.source)
    }

    pub fn load(dir: &Path) -> Result<Option<Self>, FileError> {
        state_file(dir).load()
    }

    /// Stores the request without its password.
    pub fn save(&self, dir: &Path) -> Result<(), FileError> {
        create_private_dir(dir)?;
        state_file(dir).save(&Self {
            source: without_password(&self.source),
            ..self.clone()
        })
    }

    /// Keeps a restarted agent from resuming the import.
    pub fn remove(dir: &Path) -> Result<(), FileError> {
        remove_file_if_exists(state_file(dir).path())
    }
}
