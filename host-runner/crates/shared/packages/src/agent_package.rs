//! Reads an agent's Debian package that a user supplies, which may be of a later release than this program.

use std::io::{self, Read};

use flate2::read::GzDecoder;
use tar::{Archive, EntryType};

use crate::agent::relocate_unit;
use crate::debian::find_ar_member;
use crate::tree::FileTree;
use crate::{AGENT_PACKAGE, LibcVersion, PackageError, Platform};

/// Limits on the unpacked size of a package's two archives, several times that of a release.
const CONTROL_BYTES_MAX: u64 = 4 << 20;
const DATA_BYTES_MAX: u64 = 1 << 30;

/// Why a file cannot be installed as the agent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPackage {
    /// It is no Debian package as Millpond builds them, or is incomplete.
    #[error("the file is damaged or is not the agent's package; choose {AGENT_PACKAGE}_VERSION_amd64.deb")]
    Unreadable,
    /// It is another package, such as the desktop app.
    #[error("the file is the package {name}; choose that of {AGENT_PACKAGE}")]
    OtherPackage {
        /// The name in its control file.
        name: String,
    },
}

/// A file `millpond-agent_VERSION_ARCH.deb`.
pub struct AgentPackage {
    deb: Vec<u8>,
    version: String,
    platform: Platform,
    libc: LibcVersion,
}

impl AgentPackage {
    /// Reads a package's control file, and verifies that its data is complete.
    pub fn parse(deb: Vec<u8>) -> Result<Self, InvalidPackage> {
        let control = read_control(&deb).ok_or(InvalidPackage::Unreadable)?;
        let field = |name: &str| {
            let mut lines = control.lines();
            let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            value.map(str::trim).ok_or(InvalidPackage::Unreadable)
        };

        let name = field("Package")?;
        if name != AGENT_PACKAGE {
            let name = name.chars().filter(char::is_ascii_graphic).take(64).collect();
            return Err(InvalidPackage::OtherPackage { name });
        }

        let version = Some(field("Version")?).filter(|version| is_plain_version(version));
        let architecture = field("Architecture")?;
        let mut platforms = Platform::ALL.into_iter();
        let platform = platforms.find(|platform| platform.name() == architecture);
        let libc = minimum_libc(field("Depends")?);

        match (version, platform, libc) {
            (Some(version), Some(platform), Some(libc)) if has_whole_data(&deb) => Ok(Self {
                version: version.to_owned(),
                platform,
                libc,
                deb,
            }),
            _ => Err(InvalidPackage::Unreadable),
        }
    }

    /// Returns the agent's version.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Returns the platform that the agent runs on.
    pub fn platform(&self) -> Platform {
        self.platform
    }

    /// Returns the minimum glibc version that the agent needs.
    pub fn libc(&self) -> LibcVersion {
        self.libc
    }

    /// Returns the file as it was supplied.
    pub fn as_deb(&self) -> &[u8] {
        &self.deb
    }

    /// Converts the package to the tar archive for hosts without dpkg. Its files keep their release's contents.
    pub fn to_archive(&self) -> Result<Vec<u8>, PackageError> {
        let data = unpack(&self.deb, "data.tar.gz", DATA_BYTES_MAX);
        let mut data = Archive::new(data.ok_or(io::Error::from(io::ErrorKind::NotFound))?);

        let mut files = FileTree::default();
        for entry in data.entries()? {
            let mut entry = entry?;
            let Some(path) = archive_path(&entry.path()?.to_string_lossy()) else {
                continue;
            };

            match entry.header().entry_type() {
                EntryType::Symlink => {
                    let target = entry.link_name()?.unwrap_or_default();
                    files = files.link(&path, &target.to_string_lossy());
                }
                EntryType::Regular => {
                    let mut content = Vec::new();
                    entry.read_to_end(&mut content)?;
                    if path.ends_with(".service") {
                        content = relocate_unit(&String::from_utf8_lossy(&content)).into_bytes();
                    }
                    files = files.file(&path, entry.header().mode()?, content);
                }
                _ => {}
            }
        }
        Ok(files.to_tar_gz()?)
    }
}

fn unpack<'a>(deb: &'a [u8], member: &str, bytes_max: u64) -> Option<impl Read + use<'a>> {
    Some(GzDecoder::new(find_ar_member(deb, member)?).take(bytes_max))
}

fn read_control(deb: &[u8]) -> Option<String> {
    let mut archive = Archive::new(unpack(deb, "control.tar.gz", CONTROL_BYTES_MAX)?);
    let mut entries = archive.entries().ok()?.map_while(Result::ok);
    let control = entries.find(|entry| entry.path().is_ok_and(|path| path.ends_with("control")))?;
    io::read_to_string(control).ok()
}

/// Reads the data to its end, where gzip has its checksum.
fn has_whole_data(deb: &[u8]) -> bool {
    unpack(deb, "data.tar.gz", DATA_BYTES_MAX)
        .and_then(|mut data| io::copy(&mut data, &mut io::sink()).ok())
        .is_some_and(|bytes| bytes < DATA_BYTES_MAX)
}

/// The install script names a directory after the version, and deletes it as root.
fn is_plain_version(version: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".+-~".contains(&byte);
    version.len() <= 64 && crate::parse_version(version).is_some() && version.bytes().all(is_allowed)
}

fn minimum_libc(depends: &str) -> Option<LibcVersion> {
    let (_, rest) = depends.split_once("libc6 (>=")?;
    let (version, _) = rest.split_once(')')?;
    version.trim().parse().ok()
}

/// Returns where the tar archive has a file of the Debian package, if it has it.
fn archive_path(installed: &str) -> Option<String> {
    const MOVES: [(&str, &str); 5] = [
        ("usr/bin/", "bin/"),
        ("usr/lib/systemd/system/", ""),
        ("usr/share/doc/millpond-agent/copyright", "LICENSE"),
        ("usr/share/doc/millpond-agent/", ""),
        ("usr/share/", "share/"),
    ];

    let installed = installed.trim_start_matches("./");
    let mut moves = MOVES.into_iter();
    moves.find_map(|(from, to)| Some(format!("{to}{}", installed.strip_prefix(from)?)))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use crate::AgentBinaries;
    use crate::debian::DebianPackage;

    fn binaries() -> AgentBinaries {
        let dir = tempfile::tempdir().unwrap();
        for name in ["host-runner", "microvm", "millpond-web"] {
            std::fs::copy("/bin/sh", dir.path().join(name)).unwrap();
        }
        for path in ["third-party.txt", "man/host-runner.1", "manual/api/index.html"] {
            let file = dir.path().join(path);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, path).unwrap();
        }
        AgentBinaries::read(dir.path()).unwrap()
    }

    fn refusal(deb: &[u8]) -> Option<InvalidPackage> {
        AgentPackage::parse(deb.to_vec()).err()
    }

    #[test]
    fn package_converts_to_the_archive_of_the_same_binaries() {
        let binaries = binaries();
        let package = AgentPackage::parse(binaries.build_deb("9.1.0").unwrap()).unwrap();

        assert_eq!(package.version(), "9.1.0");
        assert_eq!(package.platform(), binaries.platform());
        assert_eq!(package.libc(), binaries.libc());
        assert!(package.to_archive().unwrap() == binaries.build_archive().unwrap());
    }

    #[test]
    fn incomplete_and_damaged_files_are_refused() {
        let deb = binaries().build_deb("9.1.0").unwrap();

        for length in (0..deb.len() - 1).step_by(deb.len() / 50).chain(1..200) {
            assert_eq!(refusal(&deb[..length]), Some(InvalidPackage::Unreadable));
        }

        let mut damaged = deb.clone();
        damaged[deb.len() / 2] ^= 1;
        assert_eq!(refusal(&damaged), Some(InvalidPackage::Unreadable));
    }

    #[test]
    fn version_cannot_name_another_directory() {
        let binaries = binaries();
        for version in ["", "..", "1.0-/../..", "1.0-a b", "current"] {
            let deb = binaries.build_deb(version).unwrap();
            assert_eq!(refusal(&deb), Some(InvalidPackage::Unreadable), "{version}");
        }
    }

    #[test]
    fn another_package_is_refused_by_name() {
        let app = DebianPackage {
            name: "millpond",
            version: "9.1.0",
            platform: Platform::Amd64,
            control: String::new(),
            scripts: &[],
            files: FileTree::default(),
        };
        let name = "millpond".to_owned();
        assert_eq!(
            refusal(&app.to_bytes().unwrap()),
            Some(InvalidPackage::OtherPackage { name })
        );
    }
}
