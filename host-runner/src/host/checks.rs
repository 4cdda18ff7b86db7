//! From what was seen to findings: pure, one function for each thing that `doctor` looks at.

use api::{Capability, CapabilityName, CapabilityState, HardwareVirtualization, HostFacts, Mib};

use super::limits::limits;
use super::proc::CpuVirtualization;
use super::seen::{FolderFound, KvmDevice, Seen, SshDoor, TinyFound};
use crate::network::Standing;

/// Below this a disk fills with the first instance.
const SPACE_COMFORTABLE: Mib = Mib(2_048);
/// A Unix socket's path has at most 107 bytes; below the runtime folder comes `/instances/UUID/console.sock`.
const RUNTIME_PATH_BYTES_MAX: usize = 107 - 60;

/// Everything that `doctor` reports, the most important first.
pub(super) fn capabilities(seen: &Seen) -> Vec<Capability> {
    let mut found = vec![hardware_virtualization(seen)];
    let engines = seen.engines.iter();
    found.extend(engines.map(|(engine, found)| {
        capability(engine.capability, found.state, found.said.as_str(), found.remedy)
    }));
    found.extend([
        state_folder(&seen.state),
        runtime_folder(&seen.runtime),
        tiny_linux(&seen.tiny),
        network(&seen.network),
        limits(&seen.limits, seen.disk_shares, seen.privileged),
        ssh(seen.ssh),
    ]);
    if seen.agents.len() > 1 {
        found.push(other_agent(&seen.agents));
    }
    if seen.privileged {
        found.push(group(seen.group));
        found.push(guest_user(seen.guest_user));
    } else {
        found.extend(seen.lingers.map(linger));
    }
    found
}

pub(super) fn capability(
    name: CapabilityName,
    state: CapabilityState,
    finding: impl Into<String>,
    remedy: Option<&str>,
) -> Capability {
    Capability {
        name,
        state,
        finding: finding.into(),
        remedy: remedy.map(str::to_owned),
    }
}

impl Seen {
    /// Whether guests run on the CPU itself, and why not.
    pub(super) fn hardware_virtualization(&self) -> HardwareVirtualization {
        let (available, finding, remedy) = self.virtualization();
        HardwareVirtualization {
            available,
            reason: match remedy {
                Some(remedy) => format!("{finding}; {remedy}"),
                None => finding,
            },
        }
    }

    fn virtualization(&self) -> (bool, String, Option<&'static str>) {
        let cpu = match self.cpu.virtualization {
            Some(CpuVirtualization::Vmx) => "Intel VT-x",
            Some(CpuVirtualization::Svm) => "AMD-V",
            // ARM's CPUs do not show it among their flags: the device is the proof.
            None if self.arch == "aarch64" => "ARM virtualization",
            None => return self.no_virtualization(),
        };
        match &self.kvm {
            KvmDevice::Opens => (true, format!("{cpu} through KVM"), None),
            KvmDevice::Absent => (
                false,
                format!("the CPU has {cpu}, but /dev/kvm is missing"),
                Some("load the module: `sudo modprobe kvm_intel` or `sudo modprobe kvm_amd`"),
            ),
            KvmDevice::Denied => (
                false,
                format!("the CPU has {cpu}, but this user may not open /dev/kvm"),
                Some("join its group, `sudo usermod -aG kvm \"$USER\"`, and log in again"),
            ),
            KvmDevice::Fails(said) => (
                false,
                format!("the CPU has {cpu}, but /dev/kvm does not open: {said}"),
                None,
            ),
        }
    }

    fn no_virtualization(&self) -> (bool, String, Option<&'static str>) {
        let also = match self.kvm {
            KvmDevice::Opens => " (its /dev/kvm interprets guests in software)",
            _ => "",
        };
        let remedy = if self.cpu.is_guest {
            "this machine is a virtual one: switch nested virtualization on in the one that runs it"
        } else {
            "switch virtualization on in the firmware's set-up, where the CPU has it"
        };
        (
            false,
            format!("the CPU shows neither VT-x nor AMD-V{also}; guests are emulated, which is slower"),
            Some(remedy),
        )
    }
}

fn hardware_virtualization(seen: &Seen) -> Capability {
    let (available, finding, remedy) = seen.virtualization();
    let state = if available {
        CapabilityState::Ok
    } else {
        CapabilityState::Limited
    };
    capability(CapabilityName::HardwareVirtualization, state, finding, remedy)
}

fn state_folder(found: &FolderFound) -> Capability {
    let path = found.path.display();
    let (state, finding, remedy) = match (&found.refusal, found.available) {
        (Some(refusal), _) => (
            CapabilityState::Missing,
            format!("nothing can be written to {path}: {refusal}"),
            Some("give this user the folder, or choose another with --state-dir"),
        ),
        (None, Some(available)) if available < SPACE_COMFORTABLE => (
            CapabilityState::Limited,
            format!("{path} has {available} free, which a few instances fill"),
            Some("free some space, or choose another folder with --state-dir"),
        ),
        (None, Some(available)) => (CapabilityState::Ok, format!("{path}, {available} free"), None),
        (None, None) => (
            CapabilityState::Limited,
            format!("{path}, whose free space cannot be measured"),
            None,
        ),
    };
    capability(CapabilityName::StateFolder, state, finding, remedy)
}

fn runtime_folder(found: &FolderFound) -> Capability {
    let path = found.path.display();
    let (state, finding, remedy) = match &found.refusal {
        Some(refusal) => (
            CapabilityState::Missing,
            format!("nothing can be written to {path}: {refusal}"),
            Some("give this user the folder, or choose another with --runtime-dir"),
        ),
        None if found.path.as_os_str().len() > RUNTIME_PATH_BYTES_MAX => (
            CapabilityState::Missing,
            format!("{path} is too long for the sockets in it (at most {RUNTIME_PATH_BYTES_MAX} bytes)"),
            Some("choose a shorter folder with --runtime-dir"),
        ),
        None => (CapabilityState::Ok, path.to_string(), None),
    };
    capability(CapabilityName::RuntimeFolder, state, finding, remedy)
}

fn tiny_linux(found: &TinyFound) -> Capability {
    const REMEDY: Option<&str> = Some("create it: `host-runner image build-tiny`");
    let (state, finding, remedy) = match found {
        TinyFound::Ready => (CapabilityState::Ok, "the image is ready".to_owned(), None),
        TinyFound::MadeWhenNeeded => (
            CapabilityState::Ok,
            "the image is made from this distribution's packages when an instance needs it".to_owned(),
            None,
        ),
        TinyFound::Absent => (
            CapabilityState::Limited,
            "the image is not made yet".to_owned(),
            REMEDY,
        ),
        TinyFound::Corrupt(problem) => (
            CapabilityState::Limited,
            format!("the image is damaged: {problem}"),
            REMEDY,
        ),
    };
    capability(CapabilityName::TinyLinux, state, finding, remedy)
}

/// Introduces the cause in the finding of a host that cannot use pool networking.
const NETWORK_OBSTACLE: &str = "They could have addresses of their own, but ";

/// The cause and the remedy, if the host is meant to use pool networking and cannot.
pub fn network_obstacle(facts: &HostFacts) -> Option<(&str, &str)> {
    let mut capabilities = facts.capabilities.iter();
    let network = capabilities.find(|capability| capability.name == CapabilityName::Network)?;
    let (_, cause) = network.finding.split_once(NETWORK_OBSTACLE)?;
    Some((cause, network.remedy.as_deref()?))
}

fn network(found: &Standing) -> Capability {
    const SHARED: &str = "instances share this machine's address: they reach out to anywhere, this machine's own 127.0.0.1 included (as \
                          10.0.2.2), and are reached through published ports on 127.0.0.1";
    let (state, finding, remedy) = match found {
        Standing::Pool => (
            CapabilityState::Ok,
            "each instance has an address of its own, which this machine and the others of its group reach"
                .to_owned(),
            None,
        ),
        Standing::User => (CapabilityState::Ok, SHARED.to_owned(), None),
        Standing::Hindered { reason, remedy } => (
            CapabilityState::Limited,
            format!("{SHARED}. {NETWORK_OBSTACLE}{reason}"),
            Some(remedy.as_str()),
        ),
    };
    capability(CapabilityName::Network, state, finding, remedy)
}

fn ssh(found: SshDoor) -> Capability {
    let (state, finding, remedy) = match found {
        SshDoor::Open => (CapabilityState::Ok, "an SSH server lets desktops in", None),
        SshDoor::StreamsForbidden => (
            CapabilityState::Ok,
            "an SSH server lets desktops in; it forbids socket forwarding, so they use `host-runner connect`",
            None,
        ),
        SshDoor::NoneListens => (
            CapabilityState::Limited,
            "an SSH server is installed, but none is running; only a desktop on this machine can manage it",
            Some(
                "to manage it from elsewhere, start it: `sudo systemctl enable --now ssh` (`sshd` on Fedora and its kin)",
            ),
        ),
        SshDoor::NoServer => (
            CapabilityState::Limited,
            "no SSH server is installed; only a desktop on this machine can manage it",
            Some("to manage it from elsewhere: `sudo apt-get install openssh-server`"),
        ),
    };
    capability(CapabilityName::Ssh, state, finding, remedy)
}

fn group(present: bool) -> Capability {
    if present {
        capability(
            CapabilityName::Group,
            CapabilityState::Ok,
            "members of the group millpond may manage this machine",
            None,
        )
    } else {
        capability(
            CapabilityName::Group,
            CapabilityState::Limited,
            "there is no group millpond; only root may manage this machine",
            Some("create it: `sudo groupadd --system millpond`, then `sudo usermod -aG millpond NAME`"),
        )
    }
}

fn other_agent(agents: &[String]) -> Capability {
    capability(
        CapabilityName::OtherAgent,
        CapabilityState::Limited,
        format!(
            "{} agents run on this machine, {}: each has instances of its own, and each offers all of the machine's memory",
            agents.len(),
            agents.join(" and ")
        ),
        Some(
            "keep one of them, and stop the other with `kill PROCESS`, or `sudo systemctl disable --now host-runner` where it is a service",
        ),
    )
}

fn linger(lingers: bool) -> Capability {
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
            "after this user's last logout systemd ends the agent and its guests; they start again with the next agent",
            Some("let them run on: `loginctl enable-linger`"),
        )
    }
}

fn guest_user(present: bool) -> Capability {
    if present {
        capability(
            CapabilityName::GuestUser,
            CapabilityState::Ok,
            "each guest's engine runs as the user millpond-guest, without any right of root's",
            None,
        )
    } else {
        capability(
            CapabilityName::GuestUser,
            CapabilityState::Limited,
            "there is no user millpond-guest, so each guest's engine runs as root: a guest that breaks out of it is root on this machine",
            Some(
                "create it: `sudo useradd --system --no-create-home --shell /usr/sbin/nologin millpond-guest`, then restart the guests",
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use api::EngineKind;

    use super::*;
    use crate::engines::cgroups::{Controller, DiskShares, Holder, Limits, Version};
    use crate::engines::{Finding, describe};
    use crate::host::proc::Cpu;

    fn runs() -> Finding {
        Finding {
            state: CapabilityState::Ok,
            said: "QEMU 7.2".to_owned(),
            remedy: None,
        }
    }

    fn seen() -> Seen {
        let folder = |path: &str| FolderFound {
            path: PathBuf::from(path),
            refusal: None,
            available: Some(Mib(10_240)),
        };
        Seen {
            cpu: Cpu {
                virtualization: Some(CpuVirtualization::Svm),
                ..Cpu::default()
            },
            arch: "x86_64",
            kvm: KvmDevice::Opens,
            engines: vec![(describe(EngineKind::Qemu), runs())],
            state: folder("/var/lib/host-runner"),
            runtime: folder("/run/host-runner"),
            tiny: TinyFound::Ready,
            network: Standing::Pool,
            ssh: SshDoor::Open,
            disk_shares: DiskShares::Equal,
            limits: Limits::from(vec![Holder {
                version: Version::Two,
                folder: PathBuf::from("/sys/fs/cgroup"),
                controllers: Controller::ALL.to_vec(),
            }]),
            privileged: true,
            group: true,
            guest_user: true,
            agents: vec!["root's (process 12)".to_owned()],
            lingers: None,
        }
    }

    fn found(seen: &Seen, name: CapabilityName) -> Capability {
        capabilities(seen)
            .into_iter()
            .find(|capability| capability.name == name)
            .unwrap()
    }

    #[test]
    fn a_machine_that_lacks_nothing_needs_no_remedy() {
        for capability in capabilities(&seen()) {
            assert_eq!(
                (capability.state, capability.remedy),
                (CapabilityState::Ok, None),
                "{:?}",
                capability.name
            );
        }
    }

    #[test]
    fn an_open_kvm_device_alone_is_not_hardware_virtualization() {
        let software = Seen {
            cpu: Cpu {
                is_guest: true,
                ..Cpu::default()
            },
            ..seen()
        };
        let verdict = software.hardware_virtualization();
        assert!(!verdict.available);
        assert!(
            verdict.reason.contains("interprets guests in software")
                && verdict.reason.contains("nested virtualization"),
            "{}",
            verdict.reason
        );
        assert_eq!(
            found(&software, CapabilityName::HardwareVirtualization).state,
            CapabilityState::Limited
        );
    }

    #[test]
    fn a_cpu_alone_is_not_hardware_virtualization_either() {
        for (kvm, remedy) in [
            (KvmDevice::Absent, "modprobe"),
            (KvmDevice::Denied, "usermod -aG kvm"),
        ] {
            let verdict = Seen { kvm, ..seen() }.hardware_virtualization();
            assert!(
                !verdict.available && verdict.reason.contains(remedy),
                "{}",
                verdict.reason
            );
        }
        assert!(seen().hardware_virtualization().available);
    }

    #[test]
    fn everything_that_is_missing_has_a_remedy() {
        let refused = FolderFound {
            path: PathBuf::from("/x"),
            refusal: Some("read-only file system".to_owned()),
            available: None,
        };
        let poor = Seen {
            cpu: Cpu::default(),
            kvm: KvmDevice::Absent,
            engines: vec![(
                describe(EngineKind::Qemu),
                Finding {
                    state: CapabilityState::Missing,
                    said: "it is not installed".to_owned(),
                    remedy: Some("install it"),
                },
            )],
            state: refused.clone(),
            runtime: refused,
            tiny: TinyFound::Absent,
            network: Standing::Hindered {
                reason: "nft is not installed".to_owned(),
                remedy: "install it".to_owned(),
            },
            ssh: SshDoor::NoServer,
            group: false,
            guest_user: false,
            agents: vec!["root's (process 12)".to_owned(), "ada's (process 40)".to_owned()],
            ..seen()
        };
        for capability in capabilities(&poor) {
            let is_ok = capability.state == CapabilityState::Ok;
            assert_eq!(is_ok, capability.remedy.is_none(), "{:?}", capability.name);
        }
    }

    #[test]
    fn a_runtime_folder_too_long_for_sockets_is_told_before_a_socket_fails() {
        let mut long = seen();
        long.runtime.path = PathBuf::from(format!("/tmp/{}", "x".repeat(60)));
        assert_eq!(
            found(&long, CapabilityName::RuntimeFolder).state,
            CapabilityState::Missing
        );
    }

    #[test]
    fn a_plain_user_needs_no_group_and_no_user_for_guests() {
        let user = Seen {
            privileged: false,
            group: false,
            guest_user: false,
            ..seen()
        };
        assert!(capabilities(&user).iter().all(|capability| {
            ![CapabilityName::Group, CapabilityName::GuestUser].contains(&capability.name)
        }));
    }

    #[test]
    fn a_plain_user_whose_guests_end_with_the_login_is_told_how_they_stay() {
        let user = |lingers| Seen {
            privileged: false,
            lingers,
            ..seen()
        };
        let ends = found(&user(Some(false)), CapabilityName::Linger);
        assert_eq!(ends.state, CapabilityState::Limited);
        assert!(ends.remedy.unwrap().contains("loginctl enable-linger"));
        assert_eq!(
            found(&user(Some(true)), CapabilityName::Linger).state,
            CapabilityState::Ok
        );
        let unasked = [
            user(None),
            Seen {
                lingers: Some(false),
                ..seen()
            },
        ];
        for seen in unasked {
            assert!(
                capabilities(&seen)
                    .iter()
                    .all(|capability| capability.name != CapabilityName::Linger)
            );
        }
    }
}
