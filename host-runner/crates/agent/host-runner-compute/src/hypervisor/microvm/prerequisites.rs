//! Checks the prerequisites for microVMs: hardware virtualization, x86-64, the VMM binary and passt.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use api::{CapabilityState, HardwareVirtualization, HypervisorKind};

use crate::hypervisor::{HypervisorDiagnosis, HypervisorError, LaunchBlocker};
use crate::sys::architecture::is_arm;
use crate::sys::packages::install_remedy;
use crate::sys::which::{find_in_path, is_executable};

/// The VMM binary, looked up next to the agent's and then in `PATH`.
pub const VMM_BINARY: &str = "microvm";
/// The user-mode network backend, looked up in `PATH`.
pub const PASST: &str = "passt";
/// Unless empty, hides the VMM, so that a test gets QEMU also on a computer with KVM.
const HIDE_VMM_VAR: &str = "HOST_RUNNER_TEST_HIDE_VMM";

/// Paths of the binaries needed to run a microVM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MicrovmBinaries {
    pub vmm: PathBuf,
    pub passt: PathBuf,
}

/// Reason this host cannot run microVMs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MissingPrerequisite {
    /// Hardware virtualization is unavailable.
    #[error("{reason}")]
    HardwareVirtualization {
        /// Why it is unavailable.
        reason: String,
    },
    /// The VMM does not support this CPU architecture.
    #[error("microVMs require an x86-64 host")]
    Architecture,
    /// The VMM binary was not found.
    #[error("the microvm binary was not found next to host-runner or in PATH")]
    Vmm,
    /// passt was not found.
    #[error("passt is not installed")]
    Passt,
}

impl MissingPrerequisite {
    /// Returns a suggested fix.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::HardwareVirtualization { .. } => "set the hypervisor to auto to use QEMU",
            Self::Architecture => "use QEMU",
            Self::Vmm => "install the microvm binary next to host-runner (`cargo build -p microvm`)",
            Self::Passt => install_remedy!("install it:", "passt"),
        }
    }
}

impl From<MissingPrerequisite> for LaunchBlocker {
    fn from(missing: MissingPrerequisite) -> Self {
        Self {
            reason: missing.to_string(),
            remedy: missing.remedy(),
            remedy_without_fallback: match missing {
                MissingPrerequisite::HardwareVirtualization { .. } | MissingPrerequisite::Architecture => {
                    "choose a host that supports microVMs"
                }
                MissingPrerequisite::Vmm | MissingPrerequisite::Passt => missing.remedy(),
            },
            caused_by_cpu: matches!(missing, MissingPrerequisite::HardwareVirtualization { .. }),
        }
    }
}

impl From<MissingPrerequisite> for HypervisorError {
    fn from(missing: MissingPrerequisite) -> Self {
        LaunchBlocker::from(missing).into_error(HypervisorKind::Microvm)
    }
}

/// Returns the binaries to use, or the first missing prerequisite.
pub fn check_prerequisites(
    hardware: &HardwareVirtualization,
) -> Result<MicrovmBinaries, MissingPrerequisite> {
    if hardware.available {
        return find_binaries();
    }
    Err(MissingPrerequisite::HardwareVirtualization {
        reason: hardware.reason.clone(),
    })
}

/// Builds the `doctor` result for microVMs.
pub fn diagnose(
    hardware: &HardwareVirtualization,
    binaries: Result<MicrovmBinaries, MissingPrerequisite>,
) -> HypervisorDiagnosis {
    let limited = |message: String, remedy| HypervisorDiagnosis {
        state: CapabilityState::Limited,
        message,
        remedy: Some(remedy),
    };
    match binaries {
        _ if !hardware.available => limited(
            "microVMs need hardware virtualization; instances run on QEMU".to_owned(),
            "see the hardware virtualization check above",
        ),
        Ok(found) => HypervisorDiagnosis {
            state: CapabilityState::Ok,
            message: format!(
                "instances run as microVMs, with {} and passt",
                found.vmm.display()
            ),
            remedy: None,
        },
        Err(missing) => limited(format!("{missing}; instances run on QEMU"), missing.remedy()),
    }
}

/// Locates the binaries without checking for hardware virtualization.
pub fn find_binaries() -> Result<MicrovmBinaries, MissingPrerequisite> {
    if is_arm() {
        return Err(MissingPrerequisite::Architecture);
    }
    if std::env::var_os(HIDE_VMM_VAR).is_some_and(|value| !value.is_empty()) {
        return Err(MissingPrerequisite::Vmm);
    }

    // If the agent's binary was replaced while running, its path is marked as deleted, but the directory is
    // still correct.
    let agent_exe = std::env::current_exe().ok();
    let path = std::env::var_os("PATH").unwrap_or_default();
    find_binaries_in(agent_exe.as_deref().and_then(Path::parent), &path)
}

fn find_binaries_in(agent_dir: Option<&Path>, path: &OsStr) -> Result<MicrovmBinaries, MissingPrerequisite> {
    let sibling = agent_dir
        .map(|dir| dir.join(VMM_BINARY))
        .filter(|file| is_executable(file));
    Ok(MicrovmBinaries {
        vmm: sibling
            .or_else(|| find_in_path(VMM_BINARY, path))
            .ok_or(MissingPrerequisite::Vmm)?,
        passt: find_in_path(PASST, path).ok_or(MissingPrerequisite::Passt)?,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn create_executable(dir: &Path, name: &str) {
        let file = dir.join(name);
        std::fs::write(&file, "").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
    }

    #[test]
    fn vmm_next_to_agent_is_preferred_over_path() {
        let (agent_dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        create_executable(other.path(), PASST);
        create_executable(other.path(), VMM_BINARY);
        let path = other.path().as_os_str();
        let found = find_binaries_in(Some(agent_dir.path()), path).unwrap();
        assert_eq!(found.vmm, other.path().join(VMM_BINARY));
        create_executable(agent_dir.path(), VMM_BINARY);
        let found = find_binaries_in(Some(agent_dir.path()), path).unwrap();
        assert_eq!(found.vmm, agent_dir.path().join(VMM_BINARY));
        assert_eq!(found.passt, other.path().join(PASST));
    }

    #[test]
    fn missing_prerequisite_is_identified() {
        let agent_dir = tempfile::tempdir().unwrap();
        assert_eq!(
            find_binaries_in(Some(agent_dir.path()), OsStr::new("")),
            Err(MissingPrerequisite::Vmm)
        );
        create_executable(agent_dir.path(), VMM_BINARY);
        assert_eq!(
            find_binaries_in(Some(agent_dir.path()), OsStr::new("")),
            Err(MissingPrerequisite::Passt)
        );
        let without = HardwareVirtualization {
            available: false,
            reason: "no vmx or svm".into(),
        };
        assert_eq!(
            check_prerequisites(&without).unwrap_err().to_string(),
            "no vmx or svm"
        );
    }

    #[test]
    fn non_executable_file_is_ignored() {
        let agent_dir = tempfile::tempdir().unwrap();
        std::fs::write(agent_dir.path().join(VMM_BINARY), "").unwrap();
        assert_eq!(
            find_binaries_in(Some(agent_dir.path()), OsStr::new("")),
            Err(MissingPrerequisite::Vmm)
        );
    }
    #[test]
    fn diagnosis_names_missing_prerequisite_and_remedy() {
        let hardware = |available| HardwareVirtualization {
            available,
            reason: String::new(),
        };
        for (missing, message, remedy) in [
            (
                MissingPrerequisite::Vmm,
                "microvm binary",
                "cargo build -p microvm",
            ),
            (
                MissingPrerequisite::Passt,
                "passt is not installed",
                " install passt`",
            ),
        ] {
            let diagnosis = diagnose(&hardware(true), Err(missing));
            assert_eq!(diagnosis.state, CapabilityState::Limited);
            assert!(diagnosis.message.contains(message), "{}", diagnosis.message);
            assert!(diagnosis.remedy.unwrap().contains(remedy));
        }
        let without = diagnose(&hardware(false), Err(MissingPrerequisite::Passt));
        assert!(
            without.message.contains("hardware virtualization"),
            "{}",
            without.message
        );
    }
}
