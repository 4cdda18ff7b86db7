//! The manual pages and shell completions of `millpondctl` and `host-runner`.

use std::io::{self, Write as _};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::PackageError;
use crate::tree::FileTree;

/// Directory next to the binaries that holds the output of `host-runner man`. The packages are also built where
/// the agent cannot run, so they cannot generate the pages themselves.
const PAGES_DIR: &str = "man";
const BASH_COMPLETION: &str = include_str!("../agent/completion.bash");
const ZSH_COMPLETION: &str = include_str!("../agent/completion.zsh");
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash-completion/completions/host-runner", BASH_COMPLETION),
    (
        "fish/vendor_completions.d/host-runner.fish",
        include_str!("../agent/completion.fish"),
    ),
    ("zsh/vendor-completions/_host-runner", ZSH_COMPLETION),
];
/// Other paths that the shells search, because two packages cannot own the same file.
const APP_COMPLETIONS: [(&str, &str); 2] = [
    ("bash-completion/completions/millpondctl.bash", BASH_COMPLETION),
    ("zsh/vendor-functions/_millpondctl", ZSH_COMPLETION),
];

/// The manual pages, by file name. Empty for a plain build directory.
pub(crate) struct Manual(Vec<(String, Vec<u8>)>);

impl Manual {
    /// Reads the pages next to the binaries in `dir`.
    pub(crate) fn read(dir: &Path) -> Result<Self, PackageError> {
        let path = dir.join(PAGES_DIR);
        // Beside an installed agent, this is the program `/usr/bin/man`.
        if !path.is_dir() {
            return Ok(Self(Vec::new()));
        }

        let read_page = |entry: io::Result<std::fs::DirEntry>| -> io::Result<_> {
            let entry = entry?;
            Ok((
                entry.file_name().to_string_lossy().into_owned(),
                std::fs::read(entry.path())?,
            ))
        };
        let pages: io::Result<_> =
            std::fs::read_dir(&path).and_then(|entries| entries.map(read_page).collect());
        pages.map(Self).map_err(|err| PackageError::Read { path, err })
    }

    /// Adds the pages next to the binaries in `dir`, where [`read`](Self::read) finds them again.
    pub(crate) fn add_sources<'a>(&'a self, files: FileTree<'a>, dir: &str) -> FileTree<'a> {
        self.0.iter().fold(files, |files, (name, page)| {
            files.file(&format!("{dir}/{PAGES_DIR}/{name}"), 0o644, page)
        })
    }

    /// Installs the pages and the completions below `share`, such as `usr/share`.
    pub(crate) fn install<'a>(&self, mut files: FileTree<'a>, share: &str) -> io::Result<FileTree<'a>> {
        for (path, script) in COMPLETIONS {
            for program in ["host-runner", "millpondctl"] {
                let [path, script] = [path, script].map(|text| text.replace("host-runner", program));
                files = files.file(&format!("{share}/{path}"), 0o644, script.into_bytes());
            }
        }
        for (name, page) in &self.0 {
            files = files.file(&format!("{share}/man/man1/{name}.gz"), 0o644, compress(page)?);
        }
        Ok(files)
    }

    /// Installs the pages and completions of `millpondctl` alone, under names that the agent's package does not have.
    pub(crate) fn install_for_app<'a>(&self, mut files: FileTree<'a>) -> io::Result<FileTree<'a>> {
        for (path, script) in APP_COMPLETIONS {
            let script = script.replace("host-runner", "millpondctl");
            files = files.file(&format!("usr/share/{path}"), 0o644, script.into_bytes());
        }

        // `man` also finds a page whose section has a suffix, as in `openssl.1ssl`.
        for (name, page) in self.0.iter().filter(|(name, _)| name.starts_with("millpondctl")) {
            files = files.file(
                &format!("usr/share/man/man1/{name}app.gz"),
                0o644,
                compress(page)?,
            );
        }
        Ok(files)
    }
}

fn compress(page: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressed = GzEncoder::new(Vec::new(), Compression::best());
    compressed.write_all(page)?;
    compressed.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_next_to_the_binaries_are_installed_with_the_completions() {
        let dir = tempfile::tempdir().unwrap();
        let installed = || {
            let manual = Manual::read(dir.path()).unwrap();
            manual
                .install(FileTree::default(), "usr/share")
                .unwrap()
                .md5_sums()
        };
        assert!(installed().contains("usr/share/bash-completion/completions/host-runner\n"));
        assert!(installed().contains("usr/share/zsh/vendor-completions/_millpondctl\n"));
        std::fs::create_dir(dir.path().join(PAGES_DIR)).unwrap();
        std::fs::write(dir.path().join("man/host-runner.1"), ".TH host-runner 1").unwrap();
        assert!(installed().contains("usr/share/man/man1/host-runner.1.gz\n"));
    }
}
