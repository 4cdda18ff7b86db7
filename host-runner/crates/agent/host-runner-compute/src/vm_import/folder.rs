//! Confines the files that a definition refers to to the definition's own folder.
//!
//! A definition or disk from a stranger can name any path, directly, through a symbolic link or as a backing
//! file. The import would copy that file into a disk that the stranger's guest then reads.

use api::shell_quote;

use super::error::VmImportError;
use super::host::{FileInfo, FileKind, SourceHost};

/// Returns the folder part of a path.
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Returns the last component of a Unix or Windows path.
pub fn file_name(path: &str) -> &str {
    path.rsplit(['/', '\\']).next().unwrap_or(path)
}

/// Returns the names of the files beside `path` whose extension matches a regular expression, in any case.
pub fn names_beside(
    host: &dyn SourceHost,
    path: &str,
    extension: &str,
) -> Result<Vec<String>, VmImportError> {
    let folder = shell_quote(&format!("{}/", parent(path)));
    let output = host.run(&format!(
        "ls {folder} 2>/dev/null | grep -iE '[.]{extension}$'; exit 0"
    ))?;
    Ok(String::from_utf8_lossy(&output)
        .lines()
        .map(str::to_owned)
        .collect())
}

/// Returns the item that is called `wanted`, or else the only one whose name another system would take for that.
pub fn choose_by_name<'a, T>(items: &'a [T], name: fn(&T) -> &str, wanted: &str) -> Option<&'a T> {
    items.iter().find(|item| name(item) == wanted).or_else(|| {
        let mut similar = items
            .iter()
            .filter(|item| vm_formats::is_same_file_name(wanted, name(item)));
        similar.next().filter(|_| similar.next().is_none())
    })
}

/// A folder on a source.
#[derive(Debug, Clone)]
pub struct Folder {
    /// Without symbolic links or a trailing slash.
    real_path: String,
}

impl Folder {
    /// Returns the folder that contains `file`.
    pub fn containing(host: &dyn SourceHost, file: &str) -> Result<Self, VmImportError> {
        let folder = host.stat(&format!("{}/", parent(file)))?;
        Ok(Self {
            real_path: folder.real_path.trim_end_matches('/').to_owned(),
        })
    }

    fn contains(&self, path: &str) -> bool {
        path.strip_prefix(&self.real_path)
            .is_some_and(|rest| rest.starts_with('/'))
    }

    /// Returns the name of the file in this folder that `name` means, whichever way it is spelled.
    fn find_name(&self, host: &dyn SourceHost, name: &str) -> Result<Option<String>, VmImportError> {
        let names = names_beside(host, &format!("{}/", self.real_path), ".*")?;
        Ok(choose_by_name(&names, String::as_str, name).cloned())
    }

    /// Finds the file that `reference` names, relative to `referrer` if given. A reference that leads
    /// elsewhere was written on another host, and means the file of that name in this folder.
    pub fn find(
        &self,
        host: &dyn SourceHost,
        referrer: Option<&str>,
        reference: &str,
    ) -> Result<FileInfo, VmImportError> {
        let is_plain = !reference.contains('\\') && reference.split('/').all(|part| part != "..");
        let path = if is_plain && self.contains(reference) {
            reference.to_owned()
        } else if is_plain && !reference.starts_with('/') {
            format!("{}/{reference}", referrer.map_or(self.real_path.as_str(), parent))
        } else {
            format!("{}/{}", self.real_path, file_name(reference))
        };
        let file = match host.stat(&path) {
            Err(error) if error.is_not_found() => {
                let name = self.find_name(host, file_name(reference))?.ok_or(error)?;
                host.stat(&format!("{}/{name}", self.real_path))?
            }
            found => found?,
        };
        if !self.contains(&file.real_path) {
            let reason =
                format!("{path} is a link to a file outside the VM's folder; copy the file into the folder");
            return Err(VmImportError::Source(reason));
        }
        if file.kind != FileKind::File {
            return Err(VmImportError::Source(format!("{path} is not a regular file")));
        }
        Ok(file)
    }
}
