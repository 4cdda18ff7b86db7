//! The `doctor` checks: one pure function per capability, from inspection results to a finding.

use api::{Capability, CapabilityName, CapabilityState, HardwareVirtualization, Mib};

use super::capability::capability;
use super::inspection::{DirStatus, HostInspection, KvmDevice, SshAccess, TinyImageStatus};
use super::limits::{check_limits, with_kernel_gaps};
use super::proc::CpuVirtualization;
use super::volume_group::ExtensibleVolume;
use crate::network::NetworkStatus;
use crate::sys::architecture::host_architecture;
use crate::sys::packages::install_remedy;

/// Free space below which the first instance may fill the disk.
const LOW_SPACE_THRESHOLD: Mib = Mib(2_048);
/// A Unix socket path is limited to 107 bytes, and `/instances/UUID/console.sock` is appended to the runtime
/// directory.
const MAX_RUNTIME_PATH_BYTES: usize = 107 - 60;

/// Runs all checks and returns the findings, most important first.
pub(super) fn check_capabilities(inspection: &HostInspection) -> Vec<Capability> {
    let mut result = vec![check_hardware_virtualization(inspection)];
    let hypervisors = inspection.hypervisors.iter();
    result.extend(hypervisors.map(|(hypervisor, result)| {
        capability(
            hypervisor.capability,
            result.state,
            result.message.as_str(),
            result.remedy,
        )
    }));
    result.extend([
        with_unused_space(
            check_state_dir(&inspection.state_dir),
            inspection.state_volume.as_ref(),
        ),
        check_runtime_dir(&inspection.runtime_dir),
        check_tiny_linux(&inspection.tiny_image),
        check_network(&inspection.network),
        with_kernel_gaps(
            check_limits(&inspection.limits, inspection.disk_shares, inspection.privileged),
            inspection.kernel_gaps,
        ),
        check_ssh(inspection.ssh),
    ]);
    if inspection.agents.len() > 1 {
        result.push(check_other_agents(&inspection.agents));
    }
    if inspection.privileged {
        result.push(check_admin_group(inspection.has_admin_group));
        result.push(check_guest_user(inspection.has_guest_user));
    } else {
        result.extend(inspection.lingers.map(check_linger));
    }
    result
}

impl HostInspection {
    /// Reports whether hardware virtualization is available, and why.
    pub(super) fn hardware_virtualization(&self) -> HardwareVirtualization {
        let (available, finding, remedy) = self.diagnose_virtualization();
        HardwareVirtualization {
            available,
            reason: match remedy {
                Some(remedy) => format!("{finding}; {remedy}"),
                None => finding,
            },
        }
    }

    /// Returns whether KVM acceleration is available, the finding, and the remedy.
    fn diagnose_virtualization(&self) -> (bool, String, Option<&'static str>) {
        if host_architecture().name() != std::env::consts::ARCH {
            return (
                false,
                "guests of another architecture are emulated".to_owned(),
                None,
            );
        }
        let cpu = match self.cpu.virtualization {
            Some(CpuVirtualization::Vmx) => "Intel VT-x",
            Some(CpuVirtualization::Svm) => "AMD-V",
            // ARM has no CPU flag for virtualization, so only `/dev/kvm` can confirm it.
            None if self.arch == "aarch64" => "ARM virtualization",
            None => return self.diagnose_missing_cpu_support(),
        };
        match &self.kvm {
            KvmDevice::Usable => (true, format!("{cpu} through KVM"), None),
            KvmDevice::Absent => (
                false,
                format!("the CPU supports {cpu}, but /dev/kvm is missing"),
                Some(match self.cpu.virtualization {
                    Some(_) => "load the module: `sudo modprobe kvm_intel` or `sudo modprobe kvm_amd`",
                    None => "use a kernel with KVM, and firmware that starts it at EL2",
                }),
            ),
            KvmDevice::Denied => (
                false,
                format!("the CPU supports {cpu}, but this user has no permission to open /dev/kvm"),
                Some("add the user to the kvm group with `sudo usermod -aG kvm \"$USER\"`, and log in again"),
            ),
            KvmDevice::Failed(cause) => (
                false,
                format!("the CPU supports {cpu}, but /dev/kvm cannot be opened: {cause}"),
                None,
            ),
        }
    }

    fn diagnose_missing_cpu_support(&self) -> (bool, String, Option<&'static str>) {
        let kvm_note = match self.kvm {
            KvmDevice::Usable => " (/dev/kvm interprets guests in software)",
            _ => "",
        };
        let remedy = if self.cpu.is_guest {
            "this host is itself a VM: enable nested virtualization in its hypervisor"
        } else {
            "enable virtualization in the firmware settings, if the CPU supports it"
        };
        (
            false,
            format!("the CPU reports neither VT-x nor AMD-V{kvm_note}; guests are emulated, which is slower"),
            Some(remedy),
        )
    }
}

fn check_hardware_virtualization(inspection: &HostInspection) -> Capability {
    let (available, finding, remedy) = inspection.diagnose_virtualization();
    let state = if available {
        CapabilityState::Ok
    } else {
        CapabilityState::Limited
    };
    capability(CapabilityName::HardwareVirtualization, state, finding, remedy)
}

fn check_state_dir(status: &DirStatus) -> Capability {
    let path = status.path.display();
    let (state, finding, remedy) = match (&status.write_error, status.available) {
        (Some(write_error), _) => (
            CapabilityState::Missing,
            format!("cannot write to {path}: {write_error}"),
            Some("give this user write access, or choose another directory with --state-dir"),
        ),
        (None, Some(available)) if available < LOW_SPACE_THRESHOLD => (
            CapabilityState::Limited,
            format!("{path} has only {available} free, which a few instances will fill"),
            Some("free some space, or choose another directory with --state-dir"),
        ),
        (None, Some(available)) if is_on_memory_card(&status.path) => (
            CapabilityState::Limited,
            format!("{path}, {available} free, is on an SD card or eMMC, which HA and instances wear out"),
            Some("use a high-endurance card for a witness, and an SSD for a host with instances or backups"),
        ),
        (None, Some(available)) => (CapabilityState::Ok, format!("{path}, {available} free"), None),
        (None, None) => (
            CapabilityState::Limited,
            format!("{path}, free space unknown"),
            None,
        ),
    };
    capability(CapabilityName::StateFolder, state, finding, remedy)
}

/// Adds the space that the state directory's file system could grow into.
fn with_unused_space(checked: Capability, volume: Option<&ExtensibleVolume>) -> Capability {
    let Some(ExtensibleVolume { name, unused }) =
        volume.filter(|_| checked.state != CapabilityState::Missing)
    else {
        return checked;
    };

    Capability {
        finding: format!(
            "{}; its LVM volume group has about {unused} more that no volume uses",
            checked.finding
        ),
        remedy: Some(format!(
            "to use that space, run `sudo lvextend -r -l +100%FREE /dev/mapper/{name}`"
        )),
        ..checked
    }
}

fn is_on_memory_card(path: &std::path::Path) -> bool {
    /// Source: Linux, `MMC_BLOCK_MAJOR`.
    const MAJOR: u32 = 179;
    rustix::fs::stat(path).is_ok_and(|status| rustix::fs::major(status.st_dev) == MAJOR)
}

fn check_runtime_dir(status: &DirStatus) -> Capability {
    let path = status.path.display();
    let (state, finding, remedy) = match &status.write_error {
        Some(write_error) => (
            CapabilityState::Missing,
            format!("cannot write to {path}: {write_error}"),
            Some("give this user write access, or choose another directory with --runtime-dir"),
        ),
        None if status.path.as_os_str().len() > MAX_RUNTIME_PATH_BYTES => (
            CapabilityState::Missing,
            format!("{path} is too long to hold Unix sockets (at most {MAX_RUNTIME_PATH_BYTES} bytes)"),
            Some("choose a shorter path with --runtime-dir"),
        ),
        None => (CapabilityState::Ok, path.to_string(), None),
    };
    capability(CapabilityName::RuntimeFolder, state, finding, remedy)
}

fn check_tiny_linux(status: &TinyImageStatus) -> Capability {
    let (state, finding, remedy) = match status {
        TinyImageStatus::Ready => (CapabilityState::Ok, "the image is ready".to_owned(), None),
        TinyImageStatus::BuiltOnDemand => (
            CapabilityState::Ok,
            "the image is built on demand from this distribution's packages".to_owned(),
            None,
        ),
        TinyImageStatus::Absent => (
            CapabilityState::Limited,
            "the image is missing, and this host cannot build it or run containers, because both need apt"
                .to_owned(),
            Some("use an image from the catalogue, or run such instances on a host with Debian or Ubuntu"),
        ),
        TinyImageStatus::Corrupt(problem) => (
            CapabilityState::Limited,
            format!("the image is corrupt: {problem}"),
            Some("build it: `millpondctl image build-tiny`"),
        ),
    };
    capability(CapabilityName::TinyLinux, state, finding, remedy)
}

fn check_network(status: &NetworkStatus) -> Capability {
    const USER_MODE_FINDING: &str = "instances share this host's address: they can connect to any destination except this host's \
        127.0.0.1, and are reachable through port forwards on 127.0.0.1";
    let (state, finding, remedy) = match status {
        NetworkStatus::Pool => (
            CapabilityState::Ok,
            "each instance has its own address, reachable from this host and from the instances in its group"
                .to_owned(),
            None,
        ),
        NetworkStatus::User => (CapabilityState::Ok, USER_MODE_FINDING.to_owned(), None),
        NetworkStatus::Blocked { reason, remedy, .. } => (
            CapabilityState::Missing,
            format!("pool networking is unavailable, because {reason}"),
            Some(remedy.as_str()),
        ),
    };
    capability(CapabilityName::Network, state, finding, remedy)
}

fn check_ssh(status: SshAccess) -> Capability {
    let (state, finding, remedy) = match status {
        SshAccess::Available => (CapabilityState::Ok, "the desktop app can connect over SSH", None),
        SshAccess::SocketForwardingDisabled => (
            CapabilityState::Ok,
            "the desktop app can connect over SSH; socket forwarding is disabled, so it uses `host-runner connect`",
            None,
        ),
        SshAccess::NotListening => (
            CapabilityState::Limited,
            "an SSH server is installed but not running; this host can only be managed locally",
            Some(
                "for remote management, start it: `sudo systemctl enable --now ssh` (`sshd` on Fedora and related distributions)",
            ),
        ),
        SshAccess::NoServer => (
            CapabilityState::Limited,
            "no SSH server is installed; this host can only be managed locally",
            Some(install_remedy!(
                "for remote management, install one:",
                "openssh-server"
            )),
        ),
    };
    capability(CapabilityName::Ssh, state, finding, remedy)
}

fn check_admin_group(exists: bool) -> Capability {
    if exists {
        capability(
            CapabilityName::Group,
            CapabilityState::Ok,
            "members of the millpond group can manage this host",
            None,
        )
    } else {
        capability(
            CapabilityName::Group,
            CapabilityState::Limited,
            "the millpond group does not exist; only root can manage this host",
            Some("create it: `sudo groupadd --system millpond`, then `sudo usermod -aG millpond NAME`"),
        )
    }
}

fn check_other_agents(agents: &[String]) -> Capability {
    capability(
        CapabilityName::OtherAgent,
        CapabilityState::Limited,
        format!(
            "{} agents are running on this host, {}: each has its own instances, and each treats all of the host's memory as allocatable",
            agents.len(),
            agents.join(" and ")
        ),
        Some(
            "stop all but one with `kill PROCESS`, or with `sudo systemctl disable --now host-runner` if it is a service",
        ),
    )
}

fn check_linger(lingers: bool) -> Capability {
    if lingers {
        capability(
            CapabilityName::Linger,
            CapabilityState::Ok,
            "guests keep running after this user's last logout",
            None,
        )
    } else {
        capability(
            CapabilityName::Linger,
            CapabilityState::Limited,
            "systemd stops the agent and its guests after this user's last logout; the guests restart with the agent",
            Some("keep them running: `loginctl enable-linger`"),
        )
    }
}

fn check_guest_user(exists: bool) -> Capability {
    if exists {
        capability(
            CapabilityName::GuestUser,
            CapabilityState::Ok,
            "each QEMU runs as an unprivileged user of its own, and each microVM as millpond-guest",
            None,
        )
    } else {
        capability(
            CapabilityName::GuestUser,
            CapabilityState::Limited,
            "the user millpond-guest does not exist, so microVMs run as root, as does QEMU in a container with few user IDs: a guest that escapes gains root on this host",
            Some(
                "create it: `sudo useradd --system --no-create-home --shell /usr/sbin/nologin millpond-guest`, then restart the guests",
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use api::HypervisorKind;

    use super::*;
    use crate::host::kernel_features::KernelGaps;
    use crate::host::proc::CpuInfo;
    use crate::hypervisor::cgroups::{
        CgroupController, CgroupManager, CgroupParent, CgroupVersion, DiskSharing,
    };
    use crate::hypervisor::{HypervisorDiagnosis, describe};

    fn working_qemu() -> HypervisorDiagnosis {
        HypervisorDiagnosis {
            state: CapabilityState::Ok,
            message: "QEMU 7.2".to_owned(),
            remedy: None,
        }
    }

    fn healthy_inspection() -> HostInspection {
        let writable_dir = |path: &str| DirStatus {
            path: PathBuf::from(path),
            write_error: None,
            available: Some(Mib(10_240)),
        };
        HostInspection {
            cpu: CpuInfo {
                virtualization: Some(CpuVirtualization::Svm),
                ..CpuInfo::default()
            },
            arch: "x86_64",
            kvm: KvmDevice::Usable,
            hypervisors: vec![(describe(HypervisorKind::Qemu), working_qemu())],
            state_dir: writable_dir("/var/lib/host-runner"),
            state_volume: None,
            runtime_dir: writable_dir("/run/host-runner"),
            tiny_image: TinyImageStatus::Ready,
            network: NetworkStatus::Pool,
            ssh: SshAccess::Available,
            disk_shares: DiskSharing::Equal,
            kernel_gaps: KernelGaps::default(),
            limits: CgroupManager::from(vec![CgroupParent {
                version: CgroupVersion::V2,
                dir: PathBuf::from("/sys/fs/cgroup"),
                controllers: CgroupController::ALL.to_vec(),
            }]),
            privileged: true,
            has_admin_group: true,
            has_guest_user: true,
            agents: vec!["root's (process 12)".to_owned()],
            lingers: None,
        }
    }

    fn find_capability(inspection: &HostInspection, name: CapabilityName) -> Capability {
        check_capabilities(inspection)
            .into_iter()
            .find(|capability| capability.name == name)
            .unwrap()
    }

    #[test]
    fn healthy_host_passes_all_checks() {
        for capability in check_capabilities(&healthy_inspection()) {
            assert_eq!(
                (capability.state, capability.remedy),
                (CapabilityState::Ok, None),
                "{:?}",
                capability.name
            );
        }
    }

    #[test]
    fn kvm_device_without_cpu_support_is_not_accelerated() {
        let software = HostInspection {
            cpu: CpuInfo {
                is_guest: true,
                ..CpuInfo::default()
            },
            ..healthy_inspection()
        };
        let result = software.hardware_virtualization();
        assert!(!result.available);
        assert!(
            result.reason.contains("interprets guests in software")
                && result.reason.contains("nested virtualization"),
            "{}",
            result.reason
        );
        assert_eq!(
            find_capability(&software, CapabilityName::HardwareVirtualization).state,
            CapabilityState::Limited
        );
    }

    #[test]
    fn cpu_support_without_kvm_device_is_not_accelerated() {
        for (kvm, remedy) in [
            (KvmDevice::Absent, "modprobe"),
            (KvmDevice::Denied, "usermod -aG kvm"),
        ] {
            let result = HostInspection {
                kvm,
                ..healthy_inspection()
            }
            .hardware_virtualization();
            assert!(
                !result.available && result.reason.contains(remedy),
                "{}",
                result.reason
            );
        }
        assert!(healthy_inspection().hardware_virtualization().available);
    }

    #[test]
    fn every_failed_check_has_a_remedy() {
        let read_only = DirStatus {
            path: PathBuf::from("/x"),
            write_error: Some("read-only file system".to_owned()),
            available: None,
        };
        let deficient = HostInspection {
            cpu: CpuInfo::default(),
            kvm: KvmDevice::Absent,
            hypervisors: vec![(
                describe(HypervisorKind::Qemu),
                HypervisorDiagnosis {
                    state: CapabilityState::Missing,
                    message: "it is not installed".to_owned(),
                    remedy: Some("install it"),
                },
            )],
            state_dir: read_only.clone(),
            runtime_dir: read_only,
            tiny_image: TinyImageStatus::Absent,
            network: NetworkStatus::Blocked {
                reason: "nft is not installed".to_owned(),
                remedy: "install it".to_owned(),
                firewall: None,
            },
            ssh: SshAccess::NoServer,
            has_admin_group: false,
            has_guest_user: false,
            agents: vec!["root's (process 12)".to_owned(), "ada's (process 40)".to_owned()],
            ..healthy_inspection()
        };
        for capability in check_capabilities(&deficient) {
            let is_ok = capability.state == CapabilityState::Ok;
            assert_eq!(is_ok, capability.remedy.is_none(), "{:?}", capability.name);
        }
    }

    #[test]
    fn overlong_runtime_dir_is_reported() {
        let mut long = healthy_inspection();
        long.runtime_dir.path = PathBuf::from(format!("/tmp/{}", "x".repeat(60)));
        assert_eq!(
            find_capability(&long, CapabilityName::RuntimeFolder).state,
            CapabilityState::Missing
        );
    }

    #[test]
    fn unprivileged_agent_skips_group_and_guest_user_checks() {
        let user = HostInspection {
            privileged: false,
            has_admin_group: false,
            has_guest_user: false,
            ..healthy_inspection()
        };
        assert!(check_capabilities(&user).iter().all(|capability| {
            ![CapabilityName::Group, CapabilityName::GuestUser].contains(&capability.name)
        }));
    }

    #[test]
    fn linger_is_checked_only_for_unprivileged_logins() {
        let user = |lingers| HostInspection {
            privileged: false,
            lingers,
            ..healthy_inspection()
        };
        let not_lingering = find_capability(&user(Some(false)), CapabilityName::Linger);
        assert_eq!(not_lingering.state, CapabilityState::Limited);
        assert!(not_lingering.remedy.unwrap().contains("loginctl enable-linger"));
        assert_eq!(
            find_capability(&user(Some(true)), CapabilityName::Linger).state,
            CapabilityState::Ok
        );
        let not_applicable = [
            user(None),
            HostInspection {
                lingers: Some(false),
                ..healthy_inspection()
            },
        ];
        for inspection in not_applicable {
            assert!(
                check_capabilities(&inspection)
                    .iter()
                    .all(|capability| capability.name != CapabilityName::Linger)
            );
        }
    }

    #[test]
    fn unused_space_of_the_volume_group_is_offered() {
        let inspection = HostInspection {
            state_volume: Some(ExtensibleVolume {
                name: "vg-root".to_owned(),
                unused: Mib(800 << 10),
            }),
            ..healthy_inspection()
        };

        let result = find_capability(&inspection, CapabilityName::StateFolder);
        assert_eq!(result.state, CapabilityState::Ok);
        assert!(result.finding.contains("800 GiB"), "{result:?}");
        assert!(
            result
                .remedy
                .unwrap()
                .contains("lvextend -r -l +100%FREE /dev/mapper/vg-root")
        );
    }
}
