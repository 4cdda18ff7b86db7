//! The manual as HTML files, for a reader who has no console open. The programs that serve the console embed their
//! own copy.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use crate::PackageError;
use crate::tree::FileTree;

/// Directory that holds the output of `make manual`. It is always beside the third-party licences.
pub(crate) const MANUAL_DIR: &str = "manual";

/// The manual's files, by their path within it. Empty for a plain build directory.
#[derive(Default)]
pub(crate) struct HtmlManual(BTreeMap<String, Vec<u8>>);

impl HtmlManual {
    /// Reads the manual in `dir`, if it has one.
    pub(crate) fn read(dir: &Path) -> Result<Self, PackageError> {
        let path = dir.join(MANUAL_DIR);
        let mut manual = Self::default();

        if path.is_dir() {
            manual
                .read_below(&path, "")
                .map_err(|err| PackageError::Read { path, err })?;
        }
        Ok(manual)
    }

    fn read_below(&mut self, dir: &Path, prefix: &str) -> io::Result<()> {
        for entry in dir.read_dir()? {
            let entry = entry?;
            // Not a `Path`, because the app also builds packages on Windows.
            let name = format!("{prefix}{}", entry.file_name().display());

            if entry.file_type()?.is_dir() {
                self.read_below(&entry.path(), &format!("{name}/"))?;
            } else {
                self.0.insert(name, std::fs::read(entry.path())?);
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the manual to a directory of a package, where [`read`](Self::read) finds it again. An empty `dir` is
    /// the package's root.
    pub(crate) fn add_to<'a>(&'a self, mut files: FileTree<'a>, dir: &str) -> FileTree<'a> {
        for (name, content) in &self.0 {
            let path = format!("{dir}/{MANUAL_DIR}/{name}");
            files = files.file(path.trim_start_matches('/'), 0o644, content);
        }
        files
    }
}
