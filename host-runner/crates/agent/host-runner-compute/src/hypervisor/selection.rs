//! Selects the hypervisor for an instance and explains the choice.

use std::sync::Arc;

use api::{HardwareVirtualization, HypervisorChoice, HypervisorKind, InstanceSpec};
use uuid::Uuid;

use super::descriptor::{HYPERVISORS, HypervisorDescriptor, describe};
use super::qemu::{UEFI_INSTALL_HINT, has_uefi};
use super::{Guest, Hypervisor, HypervisorError};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::images::BootMethod;
use crate::storage::pools::StoragePools;

/// Reason a hypervisor cannot run an instance on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaunchBlocker {
    /// The cause, as a clause.
    pub reason: String,
    /// Suggested fix.
    pub remedy: &'static str,
    /// Suggested fix when no other hypervisor can run the instance either.
    pub remedy_without_fallback: &'static str,
    /// Whether the host CPU is the cause. Every selection reports the CPU's capabilities anyway.
    pub caused_by_cpu: bool,
}

impl LaunchBlocker {
    /// Returns the blocker for an image without a kernel: a hypervisor without firmware cannot run its boot
    /// loader.
    pub fn no_kernel() -> Self {
        Self {
            reason: "the image needs firmware to start the boot loader on its disk".to_owned(),
            remedy: "use QEMU",
            remedy_without_fallback: "import the image with --kernel",
            caused_by_cpu: false,
        }
    }

    /// Converts this into the error for an attempt to use the hypervisor anyway.
    pub fn into_error(self, hypervisor: HypervisorKind) -> HypervisorError {
        HypervisorError::Unavailable {
            hypervisor,
            reason: self.reason,
            remedy: self.remedy.to_owned(),
        }
    }

    /// Checks whether the instance needs a feature that the hypervisor lacks.
    fn missing_feature(
        hypervisor: &HypervisorDescriptor,
        spec: &InstanceSpec,
        started_by: BootMethod,
    ) -> Option<Self> {
        if started_by != BootMethod::DirectKernel && !hypervisor.has_firmware {
            return Some(Self::no_kernel());
        }
        if spec.needs_qemu_hardware() && hypervisor.kind != HypervisorKind::Qemu {
            const REMEDY: &str = "remove the instance's hardware settings";
            return Some(Self {
                reason: format!("{} has fixed hardware", hypervisor.name),
                remedy: REMEDY,
                remedy_without_fallback: REMEDY,
                caused_by_cpu: false,
            });
        }
        if spec.networks.len() > InstanceSpec::MICROVM_NICS_MAX && hypervisor.kind != HypervisorKind::Qemu {
            const REMEDY: &str = "remove the additional NICs";
            return Some(Self {
                reason: format!("{} supports at most two NICs", hypervisor.name),
                remedy: REMEDY,
                remedy_without_fallback: REMEDY,
                caused_by_cpu: false,
            });
        }
        if started_by == BootMethod::Uefi && !has_uefi() {
            return Some(Self {
                reason: "the guest boots with UEFI, and this host has no UEFI firmware".to_owned(),
                remedy: UEFI_INSTALL_HINT,
                remedy_without_fallback: UEFI_INSTALL_HINT,
                caused_by_cpu: false,
            });
        }
        (spec.limits_network() && !hypervisor.supports_network_limit).then(|| Self {
            reason: format!("{} does not support network rate limits", hypervisor.name),
            remedy: "remove the network rate limit",
            remedy_without_fallback: "remove the network rate limit",
            caused_by_cpu: false,
        })
    }
}

/// A hypervisor that passed selection but then failed to start the instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedHypervisor {
    /// Which hypervisor failed.
    pub kind: HypervisorKind,
    /// The cause, as a clause.
    pub reason: String,
}

impl FailedHypervisor {
    fn to_blocker(&self) -> LaunchBlocker {
        const REMEDY: &str = "run `millpondctl doctor` for details";
        LaunchBlocker {
            reason: self.reason.clone(),
            remedy: REMEDY,
            remedy_without_fallback: REMEDY,
            caused_by_cpu: false,
        }
    }
}

/// The hypervisor drivers of this host.
#[derive(Debug)]
pub struct Hypervisors {
    /// In order of preference.
    drivers: [Box<dyn Hypervisor>; HYPERVISORS.len()],
    hardware: HardwareVirtualization,
    storages: Arc<StoragePools>,
}

impl Hypervisors {
    /// Creates the drivers for a host with the given hardware virtualization support.
    pub fn new(files: &InstanceFiles, hardware: &HardwareVirtualization) -> Self {
        Self {
            drivers: HYPERVISORS.map(|hypervisor| (hypervisor.create)(files.clone(), hardware)),
            hardware: hardware.clone(),
            storages: Arc::clone(files.storages()),
        }
    }

    /// Returns the driver for `kind`, such as the one an instance was last launched on.
    pub fn get(&self, kind: HypervisorKind) -> &dyn Hypervisor {
        let kind = describe(kind).kind;
        let [first, ..] = &self.drivers;
        let found = self
            .drivers
            .iter()
            .find(|hypervisor| hypervisor.descriptor().kind == kind);
        found.unwrap_or(first).as_ref()
    }

    /// Finds the instance's running guest on any hypervisor. Returns `None` only if there is definitely no
    /// guest.
    pub async fn find(&self, id: Uuid) -> Result<Option<Box<dyn Guest>>, HypervisorError> {
        let mut result = Ok(None);
        for hypervisor in &self.drivers {
            match hypervisor.find(id).await {
                Ok(None) => {}
                Ok(guest) => return Ok(guest),
                // The guest may belong to another driver, so keep trying.
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Selects the hypervisor for an instance's next launch. Nothing is cached, so newly installed programs
    /// take effect.
    ///
    /// # Errors
    /// `Unavailable` if the requested hypervisor, or every suitable one, cannot run the instance on this
    /// host.
    pub fn select(
        &self,
        spec: &InstanceSpec,
        started_by: BootMethod,
    ) -> Result<(&dyn Hypervisor, HypervisorChoice), HypervisorError> {
        self.select_excluding(&[], spec, started_by)
    }

    /// Like [`select`](Self::select), but skips the hypervisors that have just failed to start the instance.
    pub fn select_excluding(
        &self,
        failed: &[FailedHypervisor],
        spec: &InstanceSpec,
        started_by: BootMethod,
    ) -> Result<(&dyn Hypervisor, HypervisorChoice), HypervisorError> {
        let requested = spec.engine.kind();
        let mut rejected = Vec::new();
        for hypervisor in &self.drivers {
            let descriptor = hypervisor.descriptor();
            let is_acceptable = requested.is_none_or(|kind| kind == descriptor.kind);
            let missing_feature = || LaunchBlocker::missing_feature(descriptor, spec, started_by);
            let failure = failed.iter().find(|failed| failed.kind == descriptor.kind);
            let failure = failure.map(FailedHypervisor::to_blocker);
            match failure
                .or_else(|| self.storage_blocker(descriptor, spec))
                .or_else(|| hypervisor.launch_blocker())
                .or_else(missing_feature)
            {
                None if is_acceptable => {
                    // An explicit request needs no explanation.
                    let preferred = rejected.first().filter(|_| requested.is_none());
                    let reason = self.selection_reason(descriptor, preferred.map(|(_, blocker)| blocker));
                    let choice = HypervisorChoice {
                        kind: descriptor.kind,
                        accelerated: self.hardware.available,
                        reason,
                    };
                    return Ok((hypervisor.as_ref(), choice));
                }
                None => {}
                // Report the requested hypervisor first.
                Some(blocker) if requested == Some(descriptor.kind) => {
                    rejected.insert(0, (descriptor, blocker));
                }
                Some(blocker) => rejected.push((descriptor, blocker)),
            }
        }
        Err(unavailable_error(&rejected))
    }

    /// Checks whether a disk is on a storage that the hypervisor cannot access.
    fn storage_blocker(
        &self,
        hypervisor: &HypervisorDescriptor,
        spec: &InstanceSpec,
    ) -> Option<LaunchBlocker> {
        let mut storages = spec.disks.iter().filter_map(|disk| disk.storage.as_deref());
        let storage = storages.find(|storage| self.storages.is_ceph(storage))?;
        (hypervisor.kind != HypervisorKind::Qemu).then(|| LaunchBlocker {
            reason: format!("{} cannot use disks on Ceph (storage {storage})", hypervisor.name),
            remedy: "use QEMU, or put the disks on another storage",
            remedy_without_fallback: "put the disks on another storage",
            caused_by_cpu: false,
        })
    }

    /// Explains the acceleration mode and, if applicable, why the preferred hypervisor was rejected.
    fn selection_reason(
        &self,
        hypervisor: &HypervisorDescriptor,
        rejected: Option<&LaunchBlocker>,
    ) -> String {
        let reason = &self.hardware.reason;
        match rejected {
            Some(blocker) if !blocker.caused_by_cpu => {
                format!("{reason}; using {} because {}", hypervisor.name, blocker.reason)
            }
            Some(_) | None => reason.clone(),
        }
    }
}

/// Builds the error for an instance that no hypervisor can run, listing each rejection.
fn unavailable_error(rejected: &[(&HypervisorDescriptor, LaunchBlocker)]) -> HypervisorError {
    let reasons: Vec<&str> = rejected
        .iter()
        .map(|(_, blocker)| blocker.reason.as_str())
        .collect();
    let (hypervisor, remedy) = match rejected {
        [] => (HypervisorKind::Qemu, String::new()),
        [(hypervisor, only)] => (hypervisor.kind, only.remedy.to_owned()),
        [(hypervisor, first), .., (_, last)] => (
            hypervisor.kind,
            format!("{}, or {}", last.remedy, first.remedy_without_fallback),
        ),
    };
    HypervisorError::Unavailable {
        hypervisor,
        reason: reasons.join("; and "),
        remedy,
    }
}

#[cfg(test)]
mod tests {
    use api::HypervisorRequest;

    use super::*;

    fn spec_requesting(hypervisor: HypervisorRequest) -> InstanceSpec {
        InstanceSpec {
            engine: hypervisor,
            ..crate::state::testing::record(0, 0).spec
        }
    }

    fn new_hypervisors(dir: &std::path::Path, available: bool) -> Hypervisors {
        let files = InstanceFiles::open(&dir.join("state"), &dir.join("run")).unwrap();
        let reason = if available {
            "AMD-V through KVM"
        } else {
            "no vmx or svm"
        };
        Hypervisors::new(
            &files,
            &HardwareVirtualization {
                available,
                reason: reason.into(),
            },
        )
    }

    #[test]
    fn selects_qemu_without_hardware_virtualization() {
        let dir = tempfile::tempdir().unwrap();
        let hypervisors = new_hypervisors(dir.path(), false);
        let (_, choice) = hypervisors
            .select(
                &spec_requesting(HypervisorRequest::Auto),
                BootMethod::DirectKernel,
            )
            .unwrap();
        assert_eq!((choice.kind, choice.accelerated), (HypervisorKind::Qemu, false));
        assert_eq!(choice.reason, "no vmx or svm");
    }

    #[test]
    fn unavailable_requested_hypervisor_is_rejected_with_reason() {
        let dir = tempfile::tempdir().unwrap();
        let hypervisors = new_hypervisors(dir.path(), false);
        let error = hypervisors
            .select(
                &spec_requesting(HypervisorRequest::Microvm),
                BootMethod::DirectKernel,
            )
            .unwrap_err()
            .to_api();
        assert_eq!(error.code, api::ErrorCode::NoEngine);
        assert!(error.message.contains("no vmx or svm"), "{error}");
        assert_eq!(
            error.details["remedy"],
            "set the hypervisor to auto to use QEMU".into()
        );
    }

    #[test]
    fn reason_names_what_preferred_hypervisor_lacks() {
        let dir = tempfile::tempdir().unwrap();
        let hypervisors = new_hypervisors(dir.path(), true);
        let blocker = LaunchBlocker {
            reason: "passt is not installed".to_owned(),
            remedy: "install it",
            remedy_without_fallback: "install it",
            caused_by_cpu: false,
        };
        assert_eq!(
            hypervisors.selection_reason(describe(HypervisorKind::Qemu), Some(&blocker)),
            "AMD-V through KVM; using QEMU because passt is not installed"
        );
    }

    #[test]
    fn failed_launch_falls_back_unless_explicitly_requested() {
        let dir = tempfile::tempdir().unwrap();
        let hypervisors = new_hypervisors(dir.path(), true);
        let failed = [FailedHypervisor {
            kind: HypervisorKind::Microvm,
            reason: "the microVM hypervisor exited during startup (exit code 1): no memory".to_owned(),
        }];
        let fall_back = |hypervisor| {
            hypervisors.select_excluding(&failed, &spec_requesting(hypervisor), BootMethod::DirectKernel)
        };
        let (_, choice) = fall_back(HypervisorRequest::Auto).unwrap();
        assert_eq!(choice.kind, HypervisorKind::Qemu);
        assert_eq!(
            choice.reason,
            "AMD-V through KVM; using QEMU because the microVM hypervisor exited during startup (exit code 1): no memory"
        );
        assert!(fall_back(HypervisorRequest::Microvm).is_err());
    }

    #[test]
    fn third_nic_requires_qemu() {
        let mut spec = spec_requesting(HypervisorRequest::Auto);
        spec.networks = vec![api::NetworkSpec::default(); 3];
        let is_blocked =
            |kind| LaunchBlocker::missing_feature(describe(kind), &spec, BootMethod::DirectKernel).is_some();
        assert!(is_blocked(HypervisorKind::Microvm));
        assert!(!is_blocked(HypervisorKind::Qemu));
    }

    #[test]
    fn bios_image_requires_qemu() {
        let dir = tempfile::tempdir().unwrap();
        let hypervisors = new_hypervisors(dir.path(), true);
        let (hypervisor, choice) = hypervisors
            .select(&spec_requesting(HypervisorRequest::Auto), BootMethod::Bios)
            .unwrap();
        assert_eq!(
            (hypervisor.descriptor().kind, choice.kind),
            (HypervisorKind::Qemu, HypervisorKind::Qemu)
        );
        assert!(
            hypervisors
                .select(&spec_requesting(HypervisorRequest::Microvm), BootMethod::Bios)
                .is_err()
        );
    }

    #[test]
    fn explicit_qemu_request_is_honoured() {
        let dir = tempfile::tempdir().unwrap();
        let hypervisors = new_hypervisors(dir.path(), true);
        let (hypervisor, choice) = hypervisors
            .select(
                &spec_requesting(HypervisorRequest::Qemu),
                BootMethod::DirectKernel,
            )
            .unwrap();
        assert_eq!(
            (hypervisor.descriptor().kind, choice.kind),
            (HypervisorKind::Qemu, HypervisorKind::Qemu)
        );
        assert_eq!(choice.reason, "AMD-V through KVM");
    }

    #[test]
    fn network_limit_is_rejected_if_unenforceable() {
        let dir = tempfile::tempdir().unwrap();
        let mut spec = spec_requesting(HypervisorRequest::Auto);
        spec.networks[0].limit.mbit_per_second = Some(10);
        let hypervisors = new_hypervisors(dir.path(), false);
        for hypervisor in [HypervisorRequest::Auto, HypervisorRequest::Microvm] {
            spec.engine = hypervisor;
            let error = hypervisors
                .select(&spec, BootMethod::DirectKernel)
                .unwrap_err()
                .to_api();
            assert_eq!(error.code, api::ErrorCode::NoEngine);
            let expected = "the microVM hypervisor cannot run the instance on this host: no vmx or svm; and QEMU does not support network rate limits";
            assert_eq!(error.message, expected);
            let remedy = "remove the network rate limit, or choose a host that supports microVMs";
            assert_eq!(error.details["remedy"], remedy.into());
        }
        let error = hypervisors.select(&spec, BootMethod::Bios).unwrap_err().to_api();
        assert!(error.message.contains("no vmx or svm"), "{error}");
    }
}
