//! The agent's Debian package, and the equivalent tar archive for hosts without dpkg.

use std::path::Path;

use crate::debian::DebianPackage;
use crate::html_manual::HtmlManual;
use crate::libc::inspect;
use crate::manual::Manual;
use crate::tree::FileTree;
use crate::{LibcVersion, PackageError, Platform, required_libc};

/// Name of the agent's Debian package.
pub const AGENT_PACKAGE: &str = "millpond-agent";

/// Installation directory of the tar archive. It has one subdirectory per version and a `current` symlink to
/// the active one.
pub const INSTALL_DIR: &str = "/opt/millpond";

/// The script that installs either format on a host, restarts the agent, and rolls back if the new one does not
/// respond. Its header documents the arguments.
pub const INSTALL_SCRIPT: &str = include_str!("../agent/install.sh");

const LICENSE: &str = include_str!("../../../../../LICENSE");
/// File with the third-party licences, installed next to the binaries.
pub(crate) const NOTICES: &str = "third-party.txt";
const UNIT: &str = include_str!("../../../../host-runner.service");
const GUESTS_UNIT: &str = include_str!("../../../../host-runner-guests.service");
const MAINTAINER_SCRIPTS: [(&str, &str); 3] = [
    ("postinst", include_str!("../agent/postinst")),
    ("prerm", include_str!("../agent/prerm")),
    ("postrm", include_str!("../agent/postrm")),
];

/// An external program that the agent uses, and the package that provides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuntimeDependency {
    /// Debian package name.
    pub package: &'static str,
    /// Name on Fedora and related distributions, or `None` if the agent has no use for it there.
    pub rpm_package: Option<&'static str>,
    /// A file of the package. If it exists, the dependency counts as installed, regardless of its origin.
    pub file: &'static str,
}

/// The agent's runtime dependencies on x86-64. They are only recommended: without one, functionality is reduced or the
/// agent reports what is missing.
pub const RUNTIME_DEPENDENCIES: [RuntimeDependency; 12] = [
    dependency("qemu-system-x86", "/usr/bin/qemu-system-x86_64").or_rpm("qemu-system-x86"),
    dependency("qemu-utils", "/usr/bin/qemu-img").or_rpm("qemu-img"),
    dependency("ovmf", "/usr/share/OVMF").or_rpm("edk2-ovmf"),
    dependency("swtpm", "/usr/bin/swtpm").or_rpm("swtpm"),
    dependency("passt", "/usr/bin/passt").or_rpm("passt"),
    // Instance addresses, DNS and firewall.
    dependency("nftables", "/usr/sbin/nft").or_rpm("nftables"),
    dependency("dnsmasq-base", "/usr/sbin/dnsmasq").or_rpm("dnsmasq"),
    dependency("iproute2", "/sbin/ip").or_rpm("iproute"),
    // Backups.
    dependency("restic", "/usr/bin/restic").or_rpm("restic"),
    // Building the Tiny Linux image, which needs apt.
    dependency("busybox-static", "/bin/busybox"),
    dependency("xz-utils", "/usr/bin/xz"),
    dependency("zstd", "/usr/bin/zstd"),
];

pub(crate) const fn dependency(package: &'static str, file: &'static str) -> RuntimeDependency {
    RuntimeDependency {
        package,
        rpm_package: None,
        file,
    }
}

impl RuntimeDependency {
    pub(crate) const fn or_rpm(mut self, name: &'static str) -> Self {
        self.rpm_package = Some(name);
        self
    }
}

/// Returns the runtime dependencies as the value of a `Recommends` field.
pub(crate) fn recommends_field(platform: Platform) -> String {
    let packages: Vec<&str> = platform
        .dependencies()
        .map(|dependency| dependency.package)
        .collect();
    packages.join(", ")
}

/// The web console's server. It is installed with the agent, which starts it only if the pool enables it.
pub const WEB_CONSOLE_PROGRAM: &str = "millpond-web";
/// Earlier releases and partial builds lack these.
const OPTIONAL_PROGRAMS: [&str; 2] = ["millpond-init", WEB_CONSOLE_PROGRAM];

/// `host-runner` and the programs that it starts.
pub struct AgentBinaries {
    programs: Vec<(&'static str, Vec<u8>)>,
    platform: Platform,
    /// Third-party licences. Empty for a plain build directory.
    notices: Vec<u8>,
    pub(crate) manual: Manual,
    pub(crate) html_manual: HtmlManual,
    libc: LibcVersion,
}

impl AgentBinaries {
    /// Reads the binaries from a directory.
    ///
    /// # Errors
    /// Fails if a binary is missing or is not a Linux executable.
    pub fn read(dir: &Path) -> Result<Self, PackageError> {
        Self::read_with_documents(dir, dir)
    }

    /// Reads the binaries for a platform. Those for another than the directory's own are in a subdirectory, such as
    /// `arm64`.
    pub fn read_for(dir: &Path, platform: Platform) -> Result<Self, PackageError> {
        match Self::read(dir)? {
            own if own.platform == platform => Ok(own),
            _ => Self::read_with_documents(&dir.join(platform.name()), dir),
        }
    }

    fn read_with_documents(bin_dir: &Path, dir: &Path) -> Result<Self, PackageError> {
        let agent = read_binary(bin_dir, "host-runner")?;
        let (platform, mut libc) = inspect("host-runner", &agent)?;
        let mut programs = vec![("host-runner", agent)];
        let optional = OPTIONAL_PROGRAMS
            .into_iter()
            .filter(|name| bin_dir.join(name).exists());
        for name in (platform == Platform::Amd64)
            .then_some("microvm")
            .into_iter()
            .chain(optional)
        {
            let program = read_binary(bin_dir, name)?;
            libc = libc.max(required_libc(name, &program)?);
            programs.push((name, program));
        }
        Ok(Self {
            programs,
            platform,
            notices: std::fs::read(dir.join(NOTICES)).unwrap_or_default(),
            manual: Manual::read(dir)?,
            html_manual: HtmlManual::read(dir)?,
            libc,
        })
    }

    /// Takes the third-party licences and the HTML manual from `dir`, if it has them. An installed agent keeps them
    /// apart from its binaries.
    #[must_use]
    pub fn with_notices_from(self, dir: &Path) -> Self {
        // An unreadable manual must not keep a host from being updated.
        let html_manual = HtmlManual::read(dir).ok().filter(|manual| !manual.is_empty());

        Self {
            notices: std::fs::read(dir.join(NOTICES)).unwrap_or(self.notices),
            html_manual: html_manual.unwrap_or(self.html_manual),
            ..self
        }
    }

    /// Returns the minimum glibc version that the binaries need.
    pub fn libc(&self) -> LibcVersion {
        self.libc
    }

    /// Returns the platform that the binaries run on.
    pub fn platform(&self) -> Platform {
        self.platform
    }

    /// Adds the binaries to a directory of a package.
    pub(crate) fn add_binaries<'a>(&'a self, files: FileTree<'a>, dir: &str) -> FileTree<'a> {
        let add = |files: FileTree<'a>, (name, program): &'a (&str, Vec<u8>)| {
            files.file(&format!("{dir}/{name}"), 0o755, program)
        };
        self.programs
            .iter()
            .fold(files, add)
            .link(&format!("{dir}/millpondctl"), "host-runner")
    }

    /// Adds the HTML manual and the third-party licences, if any, to a directory of a package.
    pub(crate) fn add_documents<'a>(&'a self, files: FileTree<'a>, dir: &str) -> FileTree<'a> {
        let files = self.html_manual.add_to(files, dir);

        if self.notices.is_empty() {
            return files;
        }
        let path = Path::new(dir).join(NOTICES);
        files.file(&path.display().to_string(), 0o644, &self.notices)
    }

    /// Builds the Debian package `millpond-agent`, which runs the agent as a system service.
    pub fn build_deb(&self, version: &str) -> Result<Vec<u8>, PackageError> {
        let files = self
            .add_binaries(FileTree::default(), "usr/bin")
            .file(
                "usr/lib/systemd/system/host-runner.service",
                0o644,
                UNIT.as_bytes(),
            )
            .file(
                "usr/lib/systemd/system/host-runner-guests.service",
                0o644,
                GUESTS_UNIT.as_bytes(),
            )
            .file(
                "usr/lib/systemd/network/05-millpond.network",
                0o644,
                include_bytes!("../agent/ports.network"),
            )
            .file(
                "usr/lib/NetworkManager/conf.d/millpond.conf",
                0o644,
                include_bytes!("../agent/ports.conf"),
            )
            .file(
                "usr/share/doc/millpond-agent/copyright",
                0o644,
                LICENSE.as_bytes(),
            );
        let files = self.add_documents(files, "usr/share/doc/millpond-agent");
        let files = self.manual.install(files, "usr/share")?;
        // virtiofsd is not a runtime dependency, because Debian 12 has no such package for provisioning to install.
        let control = format!(
            "Depends: libc6 (>= {}), passwd\nRecommends: {}\nSuggests: virtiofsd\n\
             Description: Millpond agent, which runs virtual machines on this host\n \
             Hosts with this agent form a pool (cluster) that the desktop app in\n the millpond package manages over SSH.\n",
            self.libc,
            recommends_field(self.platform)
        );
        let package = DebianPackage {
            name: AGENT_PACKAGE,
            platform: self.platform,
            version,
            control,
            scripts: &MAINTAINER_SCRIPTS,
            files,
        };
        Ok(package.to_bytes()?)
    }

    /// Builds a gzipped tar archive for hosts without dpkg. Its systemd units expect it to be extracted below
    /// [`INSTALL_DIR`].
    pub fn build_archive(&self) -> Result<Vec<u8>, PackageError> {
        let files = self
            .add_binaries(FileTree::default(), "bin")
            .file("host-runner.service", 0o644, relocate_unit(UNIT).into_bytes())
            .file(
                "host-runner-guests.service",
                0o644,
                relocate_unit(GUESTS_UNIT).into_bytes(),
            )
            .file("LICENSE", 0o644, LICENSE.as_bytes());
        let files = self.manual.install(files, "share")?;
        Ok(self.add_documents(files, "").to_tar_gz()?)
    }
}

/// Adapts a systemd unit of the Debian package to the tar archive.
pub(crate) fn relocate_unit(unit: &str) -> String {
    unit.replace(
        "/usr/bin/host-runner",
        &format!("{INSTALL_DIR}/current/bin/host-runner"),
    )
}

pub(crate) fn read_binary(dir: &Path, name: &str) -> Result<Vec<u8>, PackageError> {
    let path = dir.join(name);
    std::fs::read(&path).map_err(|err| PackageError::Read { path, err })
}
