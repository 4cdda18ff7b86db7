//! What a project's text files cannot tell about its folder: modes, owners, directories, and the files in its archive.
//!
//! The index is one of the project's files, so every client and agent keeps it together with the others.

use std::collections::{BTreeMap, BTreeSet};

use api::{ApiError, AppProject, ErrorCode};
use serde::{Deserialize, Serialize};

use crate::paths::is_within;

pub(crate) const INDEX_FILE: &str = ".millpond-folder.json";
/// The permissions, the sticky bit and the set-group-ID bit.
pub(crate) const MODE_MASK: u32 = 0o3777;

/// The index of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderIndex {
    /// Of the files that containers get, and of their directories, whose paths end in a slash.
    pub attributes: BTreeMap<String, Attributes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveReference>,
}

/// The mode and the owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

/// The tar archive with the rest of the folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveReference {
    /// SHA-256, in hex.
    pub digest: String,
    /// The files and directories that the Compose files name, and that it has.
    pub paths: BTreeSet<String>,
}

impl ArchiveReference {
    /// Returns its name in the host's upload, whose ID is that of the instance.
    pub fn file_name(&self) -> String {
        format!("{}.tar", self.digest)
    }
}

impl FolderIndex {
    /// Returns a project's index, which is empty if it has none.
    pub fn of(project: &AppProject) -> Self {
        Self::parse(project).unwrap_or_default()
    }

    fn parse(project: &AppProject) -> serde_json::Result<Self> {
        serde_json::from_str(project.files.get(INDEX_FILE).map_or("{}", String::as_str))
    }

    pub(crate) fn validate(project: &AppProject) -> Result<(), ApiError> {
        if Self::parse(project).is_ok_and(|index| index.is_valid()) {
            return Ok(());
        }
        let message = format!("{INDEX_FILE} is damaged; apply the project from its folder again");
        Err(ApiError::new(ErrorCode::MalformedRequest, message))
    }

    fn is_valid(&self) -> bool {
        let is_relative = |path: &str| {
            let mut names = path.strip_suffix('/').unwrap_or(path).split('/');
            !path.contains(char::is_control) && names.all(|name| !matches!(name, "" | "." | ".."))
        };
        let is_digest = |text: &str| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());

        let mut entries = self.attributes.iter();
        entries.all(|(path, attributes)| is_relative(path) && attributes.mode & !MODE_MASK == 0)
            && self
                .archive
                .as_ref()
                .is_none_or(|archive| is_digest(&archive.digest))
    }

    pub(crate) fn store(&self, project: &mut AppProject) {
        if *self != Self::default() {
            let text = serde_json::to_string(self).unwrap_or_default();
            project.files.insert(INDEX_FILE.to_owned(), text);
        }
    }

    /// Returns whether the project has a file or a directory at `path`.
    pub(crate) fn has(&self, project: &AppProject, path: &str) -> bool {
        self.has_files(project, path) || self.attributes.contains_key(&format!("{path}/"))
    }

    /// Returns whether the project has a file at `path` or below it.
    pub(crate) fn has_files(&self, project: &AppProject, path: &str) -> bool {
        let dir = format!("{path}/");
        let first_below = project.files.range(dir.clone()..).next();
        let mut archived = self.archive.iter().flat_map(|archive| &archive.paths);

        path.is_empty()
            || project.files.contains_key(path)
            || first_below.is_some_and(|(file, _)| file.starts_with(&dir))
            || archived.any(|archived| is_within(archived, path))
    }
}
