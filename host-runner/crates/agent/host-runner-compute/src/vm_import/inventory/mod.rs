//! Lists the VMs of a source and reads their definitions, without changing anything there.

mod esxi;
mod files;
mod libvirt;
mod proxmox;

use api::{ImportEffect, ImportNote, ImportSourceKind, ImportTopic, SourceVm, VmFormat};
use vm_formats::{DEFINITION_BYTES_MAX, ForeignVm};

use super::error::VmImportError;
use super::folder::Folder;
use super::host::SourceHost;
use crate::images::FileSlice;

/// Where the disks of a VM are.
#[derive(Debug, Clone)]
pub enum DiskPlace {
    /// Anywhere on a hypervisor, which is trusted with its own definitions. Relative paths start at `folder`.
    Hypervisor { folder: String },
    /// In the definition's folder, possibly with an OVF manifest of this name.
    Folder {
        folder: Folder,
        manifest: Option<String>,
    },
    /// Among the members of an OVA.
    Ova { members: Vec<FileSlice> },
    /// In an OVA that has to be unpacked first.
    PackedOva { archive: FileSlice },
    /// In a vzdump backup.
    Vma { archive: FileSlice },
}

/// A VM whose definition has been read.
#[derive(Debug, Clone)]
pub struct FoundVm {
    pub id: String,
    pub vm: ForeignVm,
    pub place: DiskPlace,
    /// Changes with the file that the definition was read from.
    pub stamp: String,
    /// Changes when the hypervisor starts the VM. Only known if the VM was listed by its ID.
    pub last_start: String,
}

/// An entry of a source's inventory.
#[derive(Debug)]
pub enum ListedVm {
    Found(Box<FoundVm>),
    /// The definition cannot be read, as the note explains.
    Unreadable(Box<SourceVm>),
}

impl ListedVm {
    fn unreadable(id: &str, name: &str, format: VmFormat, cause: &str) -> Self {
        Self::Unreadable(Box::new(SourceVm {
            id: id.to_owned(),
            name: name.to_owned(),
            format,
            spec: None,
            data_mib: None,
            notes: vec![note(ImportEffect::Blocked, ImportTopic::Definition, "", cause)],
        }))
    }

    /// Describes a VM that a hypervisor manages. `state` is `None` if it is shut down.
    fn on_hypervisor(
        id: &str,
        mut vm: ForeignVm,
        state: Option<&str>,
        folder: &str,
        last_start: &[u8],
    ) -> Self {
        if let Some(state) = state {
            let message = format!("The VM is {state}. Shut it down, so that its disks are consistent.");
            vm.notes.insert(
                0,
                note(ImportEffect::Blocked, ImportTopic::PowerState, "", &message),
            );
        }
        Self::Found(Box::new(FoundVm {
            id: id.to_owned(),
            vm,
            place: DiskPlace::Hypervisor {
                folder: folder.to_owned(),
            },
            stamp: String::new(),
            last_start: String::from_utf8_lossy(last_start).into_owned(),
        }))
    }

    fn id(&self) -> &str {
        match self {
            Self::Found(found) => &found.id,
            Self::Unreadable(vm) => &vm.id,
        }
    }
}

pub fn note(effect: ImportEffect, topic: ImportTopic, subject: &str, message: &str) -> ImportNote {
    ImportNote {
        effect,
        topic,
        subject: subject.to_owned(),
        message: message.to_owned(),
    }
}

/// A source that is ready to be read.
pub struct OpenSource {
    pub kind: ImportSourceKind,
    /// The file or folder, for sources that are files.
    pub path: String,
    pub host: Box<dyn SourceHost>,
}

impl OpenSource {
    /// Lists all VMs.
    pub fn list(&self) -> Result<Vec<ListedVm>, VmImportError> {
        self.list_matching(None)
    }

    /// Returns the VM with this ID.
    pub fn find(&self, id: &str) -> Result<ListedVm, VmImportError> {
        let found = self
            .list_matching(Some(id))?
            .into_iter()
            .find(|listed| listed.id() == id);
        found.ok_or_else(|| {
            VmImportError::Source(format!(
                "the source has no VM with the ID {id:?}; list its VMs again"
            ))
        })
    }

    fn list_matching(&self, only: Option<&str>) -> Result<Vec<ListedVm>, VmImportError> {
        let host = self.host.as_ref();
        let listed = match self.kind {
            ImportSourceKind::Proxmox => proxmox::list(host, only),
            ImportSourceKind::Libvirt => libvirt::list(host, only),
            ImportSourceKind::Esxi => esxi::list(host, only),
            _ => files::list(host, &self.path, only),
        };
        // Otherwise a lost connection would appear as unreadable definitions.
        host.check_connection()?;
        listed
    }
}

/// Reads a definition, or enough of an oversized one for its reader to refuse it.
pub fn read_definition(file: &FileSlice) -> Result<Vec<u8>, VmImportError> {
    let length = usize::try_from(file.length()).unwrap_or(usize::MAX);
    Ok(file.read_vec(0, length.min(DEFINITION_BYTES_MAX + 1))?)
}

/// The output of a script that calls `section NAME` before each part. One script serves a whole inventory,
/// since a command for each VM would take too long.
struct Report(Vec<(String, Vec<u8>)>);

impl Report {
    /// Runs a script that needs `tool`. It finds the requested ID in `$only`, which is empty for all VMs, and the word
    /// that starts a section in `$boundary`.
    fn run(
        host: &dyn SourceHost,
        tool: &str,
        only: Option<&str>,
        script: &str,
    ) -> Result<Self, VmImportError> {
        // Random, because a definition can contain any text.
        let boundary = format!("{:032x} ", rand::random::<u128>());
        let only = api::shell_quote(only.unwrap_or_default());
        // The shell of ESXi has `type`, but no `command`.
        let output = host.run(&format!(
            "only={only} boundary={boundary}
            section() {{ printf '\\n{boundary}%s\\n' \"$*\"; }}
            type {tool} >/dev/null 2>&1 || {{ echo '{tool} is not installed; check the kind of source' >&2; exit 1; }}
            {script}"
        ))?;
        let mut sections: Vec<(String, Vec<u8>)> = Vec::new();
        for line in output.split_inclusive(|byte| *byte == b'\n') {
            if let Some(name) = line.strip_prefix(boundary.as_bytes()) {
                sections.push((String::from_utf8_lossy(name).trim().to_owned(), Vec::new()));
            } else if let Some((_, content)) = sections.last_mut() {
                content.extend_from_slice(line);
            }
        }
        Ok(Self(sections))
    }

    /// Returns a section, which is empty if it is missing.
    fn bytes(&self, name: &str) -> &[u8] {
        let section = self.0.iter().find(|(other, _)| other == name);
        section.map_or(&[], |(_, content)| content.trim_ascii())
    }

    fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.bytes(name)).into_owned()
    }
}
