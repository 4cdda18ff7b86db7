//! Where the agent that is installed on a host comes from.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_install::{InstallMethod, InstallPlan};
use packages::{AgentBinaries, AgentPackage, LibcVersion, PackageError, Platform};

use super::{BUNDLED_AGENT_VERSION, ProvisionError};

/// Where an installed agent has its manual and its licences.
const DOCUMENT_DIRS: [&str; 2] = ["/usr/share/doc/millpond-agent", "/opt/millpond/current"];

#[derive(Clone)]
pub(crate) enum AgentSource {
    /// The programs that come with the desktop app.
    Bundled,
    /// The installation of the host that serves the web console.
    ServingHost,
    /// A package that an administrator has uploaded to the web console.
    Uploaded(Arc<AgentPackage>),
}

impl AgentSource {
    /// The web console reaches a host only over the cluster network, which an unprivileged agent cannot join.
    pub(super) fn needs_root(&self) -> bool {
        !matches!(self, Self::Bundled)
    }

    /// Returns the agent for `platform`. Blocks while it reads the programs in `binaries_dir`.
    pub(super) fn load(self, binaries_dir: &Path, platform: Platform) -> Result<LoadedAgent, ProvisionError> {
        let wrong_platform = || ProvisionError::WrongPlatform {
            needed: platform.name(),
        };

        match self {
            Self::Bundled => Ok(LoadedAgent::Binaries(AgentBinaries::read_for(
                binaries_dir,
                platform,
            )?)),
            Self::ServingHost => {
                let own = AgentBinaries::read(binaries_dir)?;
                if own.platform() != platform {
                    return Err(wrong_platform());
                }

                let documents = DOCUMENT_DIRS
                    .map(PathBuf::from)
                    .into_iter()
                    .find(|dir| dir.is_dir());
                Ok(LoadedAgent::Binaries(match documents {
                    Some(dir) => own.with_notices_from(&dir),
                    None => own,
                }))
            }
            Self::Uploaded(package) if package.platform() == platform => Ok(LoadedAgent::Package(package)),
            Self::Uploaded(_) => Err(wrong_platform()),
        }
    }
}

/// An agent that a probed host can run.
pub(super) enum LoadedAgent {
    Binaries(AgentBinaries),
    Package(Arc<AgentPackage>),
}

impl LoadedAgent {
    pub(super) fn version(&self) -> &str {
        match self {
            Self::Binaries(_) => BUNDLED_AGENT_VERSION,
            Self::Package(package) => package.version(),
        }
    }

    pub(super) fn libc(&self) -> LibcVersion {
        match self {
            Self::Binaries(binaries) => binaries.libc(),
            Self::Package(package) => package.libc(),
        }
    }

    /// Returns the file that `plan` installs, which is empty if the agent is already there. Blocks while it compresses.
    pub(super) fn pack(&self, plan: &InstallPlan) -> Result<Vec<u8>, PackageError> {
        match (self, plan.method) {
            (Self::Binaries(binaries), _) => agent_install::build_package(binaries, plan),
            (Self::Package(package), InstallMethod::Package) => Ok(package.as_deb().to_vec()),
            (Self::Package(package), InstallMethod::Directory | InstallMethod::Home) => package.to_archive(),
            (Self::Package(_), InstallMethod::StartExisting) => Ok(Vec::new()),
        }
    }
}
