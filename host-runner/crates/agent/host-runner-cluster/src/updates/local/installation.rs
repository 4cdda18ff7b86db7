//! The installation that the running agent came from, and its repackaging for other hosts.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use api::AgentPackageFormat;
use packages::{AGENT_PACKAGE, AgentBinaries, INSTALL_DIR, PackageError};

const RUNNING_BINARY: &str = "/proc/self/exe";
const GROUP_OR_OTHER_WRITE: u32 = 0o022;

/// An agent that root has installed, and that only root can modify.
#[derive(Debug, Clone)]
pub struct Installation {
    pub format: AgentPackageFormat,
    bin_dir: PathBuf,
}

impl Installation {
    /// Returns the running agent's installation. `None` for an unprivileged agent, a build directory, or a binary
    /// that has been replaced since it started, which may have another version.
    pub fn detect() -> Option<Self> {
        // The kernel appends " (deleted)" to the path of a replaced binary, so that path does not exist.
        let binary = std::fs::read_link(RUNNING_BINARY).ok()?;
        let bin_dir = binary.parent()?.to_owned();
        let format = format_in(&bin_dir)?;
        let programs = [
            "host-runner",
            "microvm",
            api::container_init::PROGRAM,
            packages::WEB_CONSOLE_PROGRAM,
        ]
        .map(|name| bin_dir.join(name));
        let is_protected = rustix::process::geteuid().is_root()
            && programs.contains(&binary)
            && programs
                .iter()
                .all(|program| !program.exists() || only_root_can_modify(program));
        is_protected.then_some(Self { format, bin_dir })
    }

    /// Builds a package of this agent. Blocks for seconds.
    pub fn build_package(&self, format: AgentPackageFormat) -> Result<Vec<u8>, PackageError> {
        let notices_dir = match self.format {
            AgentPackageFormat::Deb => Path::new("/usr/share/doc").join(AGENT_PACKAGE),
            _ => self.bin_dir.join(".."),
        };
        let binaries = AgentBinaries::read(&self.bin_dir)?.with_notices_from(&notices_dir);
        match format {
            AgentPackageFormat::Deb => binaries.build_deb(env!("CARGO_PKG_VERSION")),
            _ => binaries.build_archive(),
        }
    }
}

fn format_in(bin_dir: &Path) -> Option<AgentPackageFormat> {
    if bin_dir == Path::new("/usr/bin") {
        return Some(AgentPackageFormat::Deb);
    }
    bin_dir
        .starts_with(INSTALL_DIR)
        .then_some(AgentPackageFormat::Archive)
}

/// Returns whether the file and every directory above it belong to root and are writable by nobody else.
fn only_root_can_modify(file: &Path) -> bool {
    file.ancestors().all(|path| {
        let metadata = path.symlink_metadata();
        metadata.is_ok_and(|metadata| metadata.uid() == 0 && metadata.mode() & GROUP_OR_OTHER_WRITE == 0)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn format_follows_from_the_directory() {
        let format = |dir| format_in(Path::new(dir));
        assert_eq!(format("/usr/bin"), Some(AgentPackageFormat::Deb));
        assert_eq!(
            format("/opt/millpond/0.2.0/bin"),
            Some(AgentPackageFormat::Archive)
        );
        assert_eq!(format("/opt/millpond-build/bin"), None);
        assert_eq!(format("/home/ada/.local/share/host-runner/0.2.0/bin"), None);
    }

    #[test]
    fn file_in_a_writable_directory_is_not_protected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("host-runner");
        std::fs::write(&file, "").unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o775)).unwrap();
        assert!(!only_root_can_modify(&file));
        assert!(only_root_can_modify(Path::new("/usr/bin")));
    }
}
