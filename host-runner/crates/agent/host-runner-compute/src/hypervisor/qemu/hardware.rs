//! Pins a guest's machine type, CPU model and PCI slots, so that its ABI is stable across starts. No I/O.
//!
//! QEMU's default machine type changes between releases, and PCI slots follow command-line order. Such
//! changes rename the guest's NICs, make Windows demand reactivation and break live migration. The agent
//! therefore requests a versioned machine type and explicit slots, and persists both.

use api::Hardware;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::accelerator::Accelerator;
use super::cpu_model::{self, HOST_MODEL};
use super::hardware_error::HardwareError;
use super::machine_type::{self, Chipset};
use super::pci_slots::{self, PciDevice, PciSlots};

/// What this host and its pool have to choose from.
#[derive(Debug, Clone, Copy)]
pub struct AvailableHardware<'a> {
    pub accelerator: Accelerator,
    pub machine_types: &'a [String],
    pub cpu_models: &'a [String],
    /// The CPU models of each other host of the pool.
    pub peer_cpu_models: &'a [Vec<String>],
}

/// A guest's virtual hardware, as persisted in the instance database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedHardware {
    /// Versioned machine type.
    pub machine: String,
    /// The version that the spec asks for, if any. `machine` differs from it if it was not available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    requested_machine: Option<String>,
    /// The accelerator's own default CPU, in the syntax of `-cpu`. Earlier releases read only this and pass it
    /// to QEMU unchecked, so it is never a named model, which their host may lack.
    cpu: String,
    /// The CPU model with any added features. `None` for the accelerator's own default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_model: Option<String>,
    /// Whether the spec names the CPU model.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_cpu_requested: bool,
    /// PCI slot of each device, by device name.
    pub slots: PciSlots,
    /// Whether the guest gets the performance features that it can detect, such as multiqueue. Guests that
    /// first started under an earlier release do not, so that their hardware stays the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tuned: bool,
    /// Whether network boot ROMs have one size on all distributions, without which a live migration between them fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_padded_roms: bool,
    /// The VM generation ID, if the guest has that device. An agent that does not add it drops this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_generation_id: Option<Uuid>,
    /// The spec's `revision` at the last start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revision: Option<u32>,
}

impl PinnedHardware {
    /// Returns the hardware for the next start, based on `previous` if given. Also describes how it differs
    /// from `previous`, or at the first start from `requested`.
    pub fn resolve(
        previous: Option<Self>,
        requested: &Hardware,
        available: AvailableHardware<'_>,
        devices: &[PciDevice],
    ) -> Result<(Self, Option<String>), HardwareError> {
        let is_chosen_anew = (previous.as_ref()).is_none_or(|pinned| requested.revision > pinned.revision);
        let mut hardware = previous.unwrap_or_default();
        hardware.revision = requested.revision;
        hardware.is_tuned |= is_chosen_anew;
        hardware.has_padded_roms |= is_chosen_anew;
        let changes = [
            hardware.pin_machine_type(requested, available.machine_types)?,
            hardware.pin_cpu(requested.cpu_model.as_deref(), available, is_chosen_anew)?,
        ];
        pci_slots::assign(&mut hardware.slots, Chipset::requested(requested), devices)?;
        let changes = changes.into_iter().flatten();
        Ok((
            hardware,
            changes.reduce(|first, second| format!("{first}; {second}")),
        ))
    }

    fn pin_machine_type(
        &mut self,
        requested: &Hardware,
        available: &[String],
    ) -> Result<Option<String>, HardwareError> {
        let chipset = Chipset::requested(requested);
        let version = (requested.machine_type.clone()).filter(|machine| machine_type::is_versioned(machine));
        let previous = Some(self.machine.as_str()).filter(|machine| !machine.is_empty());
        let target = match &version {
            Some(machine) if version != self.requested_machine => Some(machine.as_str()),
            _ => previous.filter(|machine| Chipset::from_machine_type(machine) == chipset),
        };
        let machine = match target {
            Some(target) => machine_type::nearest(target, available),
            None => chipset.default_machine_type(available),
        };
        let machine = machine.ok_or(HardwareError::NoMachineType(chipset))?;
        let change = match (target, previous) {
            (Some(target), _) if target != machine => Some(format!(
                "this QEMU does not support machine type {target}; switching to {machine}"
            )),
            (_, Some(previous)) if previous != machine => {
                Some(format!("the machine type changes from {previous} to {machine}"))
            }
            _ => None,
        };
        self.machine.clone_from(machine);
        self.requested_machine = version;
        Ok(change)
    }

    fn pin_cpu(
        &mut self,
        requested: Option<&str>,
        available: AvailableHardware<'_>,
        is_chosen_anew: bool,
    ) -> Result<Option<String>, HardwareError> {
        let accelerator = available.accelerator;
        let is_usable =
            |model: &str| api::cpu_compatibility::missing_part(model, available.cpu_models).is_none();
        let is_first_start = self.cpu.is_empty();
        let is_pinned_usable = match &self.cpu_model {
            Some(model) => is_usable(model),
            None => !is_first_start && accelerator.supports_cpu(&self.cpu),
        };
        let model = match requested {
            Some(HOST_MODEL) => None,
            Some(model) if is_usable(model) => Some(model.to_owned()),
            Some(model) => return Err(HardwareError::UnsupportedCpuModel(model.to_owned())),
            None if is_pinned_usable && !self.is_cpu_requested && !is_chosen_anew => return Ok(None),
            None if self.is_tuned && accelerator == Accelerator::Kvm => {
                cpu_model::pool_model(available.cpu_models, available.peer_cpu_models)
            }
            None => None,
        };
        let before = if is_first_start {
            requested.map(str::to_owned)
        } else {
            Some(self.cpu_name().to_owned())
        };
        accelerator.default_cpu().clone_into(&mut self.cpu);
        self.cpu_model = model;
        self.is_cpu_requested = requested.is_some();
        let after = self.cpu_name();
        let before = before.filter(|before| before != after);
        Ok(before.map(|before| {
            let (before, after) = (cpu_model::describe(&before), cpu_model::describe(after));
            format!("the CPU model changes from {before} to {after}")
        }))
    }

    /// Returns the CPU in the syntax of `-cpu`, including extra feature flags.
    pub fn cpu_argument(&self) -> String {
        (self.cpu_model.as_deref()).map_or_else(|| self.cpu.clone(), cpu_model::qemu_syntax)
    }

    fn cpu_name(&self) -> &str {
        self.cpu_model.as_deref().unwrap_or(&self.cpu)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Resolved = Result<(PinnedHardware, Option<String>), HardwareError>;

    /// A host, described by lists of names.
    #[derive(Clone, Copy)]
    struct Host {
        accelerator: Accelerator,
        machine_types: &'static str,
        cpu_models: &'static str,
        peers: &'static [&'static str],
    }

    const ROME: Host = Host {
        accelerator: Accelerator::Kvm,
        machine_types: "q35 pc-q35-6.2 pc-q35-7.2 pc-i440fx-7.2",
        cpu_models: "host EPYC-v3 EPYC-Rome-v2 x86-64-v3",
        peers: &[],
    };
    const HASWELL: Host = Host {
        cpu_models: "host Haswell-v4 x86-64-v3",
        ..ROME
    };
    const EMULATED: Host = Host {
        accelerator: Accelerator::Tcg,
        cpu_models: "x86-64-v3",
        ..ROME
    };

    impl Host {
        fn start(self, previous: Option<&PinnedHardware>, requested: &Hardware) -> Resolved {
            let strings = |names: &str| names.split(' ').map(str::to_owned).collect::<Vec<_>>();
            let peers: Vec<_> = self.peers.iter().copied().map(strings).collect();
            let available = AvailableHardware {
                accelerator: self.accelerator,
                machine_types: &strings(self.machine_types),
                cpu_models: &strings(self.cpu_models),
                peer_cpu_models: &peers,
            };
            PinnedHardware::resolve(previous.cloned(), requested, available, &[PciDevice::new("net")])
        }

        /// Asserts that a start changes nothing, which a live migration requires.
        fn assert_keeps(self, pinned: &PinnedHardware, requested: &Hardware) {
            assert_eq!(self.start(Some(pinned), requested), Ok((pinned.clone(), None)));
        }
    }

    fn with_machine(machine: &str) -> Hardware {
        Hardware {
            machine_type: Some(machine.to_owned()),
            ..Hardware::default()
        }
    }

    fn with_cpu(model: &str) -> Hardware {
        Hardware {
            cpu_model: Some(model.to_owned()),
            ..Hardware::default()
        }
    }

    #[test]
    fn pinned_hardware_outlasts_changes_of_the_host_and_the_pool() {
        let (pinned, change) = ROME.start(None, &Hardware::default()).unwrap();
        assert_eq!(
            (pinned.machine.as_str(), pinned.cpu_name()),
            ("pc-q35-7.2", "EPYC-Rome-v2")
        );
        assert_eq!(change, None);
        let later = Host {
            machine_types: "pc-q35-7.2 pc-q35-12.0",
            peers: &[HASWELL.cpu_models],
            ..ROME
        };
        later.assert_keeps(&pinned, &Hardware::default());
        later.assert_keeps(&pinned, &with_machine("q35"));
        let (new, _) = later.start(None, &Hardware::default()).unwrap();
        assert_eq!(new.cpu_name(), "x86-64-v3");
        HASWELL.assert_keeps(&new, &Hardware::default());
    }

    #[test]
    fn guest_of_an_earlier_release_keeps_the_host_cpu() {
        let record = serde_json::json!({ "machine": "pc-q35-7.2", "cpu": "host", "slots": { "net": 1 } });
        let pinned: PinnedHardware = serde_json::from_value(record.clone()).unwrap();
        ROME.assert_keeps(&pinned, &Hardware::default());
        let (emulated, change) = EMULATED.start(Some(&pinned), &Hardware::default()).unwrap();
        assert_eq!(emulated.cpu, Accelerator::Tcg.default_cpu());
        assert!(change.unwrap().starts_with("the CPU model changes from host"));
        let (back, _) = ROME.start(Some(&emulated), &Hardware::default()).unwrap();
        assert_eq!(serde_json::json!(back), record);
    }

    #[test]
    fn missing_default_cpu_model_is_replaced_but_a_requested_one_is_an_error() {
        let (pinned, _) = ROME.start(None, &Hardware::default()).unwrap();
        let (_, change) = HASWELL.start(Some(&pinned), &Hardware::default()).unwrap();
        assert_eq!(
            change.unwrap(),
            "the CPU model changes from EPYC-Rome-v2 to Haswell-v4"
        );
        assert_eq!(
            HASWELL.start(Some(&pinned), &with_cpu("EPYC-Rome-v2")),
            Err(HardwareError::UnsupportedCpuModel("EPYC-Rome-v2".into()))
        );
    }

    #[test]
    fn cleared_cpu_model_returns_to_the_default() {
        let (pinned, change) = ROME.start(None, &with_cpu("host")).unwrap();
        assert_eq!((pinned.cpu_name(), change), ("host", None));
        let (cleared, _) = ROME.start(Some(&pinned), &Hardware::default()).unwrap();
        assert_eq!(cleared.cpu_name(), "EPYC-Rome-v2");
    }

    #[test]
    fn earlier_release_that_takes_over_a_guest_reads_the_host_cpu() {
        let (pinned, _) = ROME.start(None, &Hardware::default()).unwrap();
        assert_eq!(pinned.cpu_argument(), "EPYC-Rome-v2");
        assert_eq!(serde_json::json!(pinned)["cpu"], "host");
    }

    #[test]
    fn substitutes_are_reported_once() {
        let requested = Hardware {
            cpu_model: Some("host".into()),
            ..with_machine("pc-q35-9.2")
        };
        let (pinned, change) = EMULATED.start(None, &requested).unwrap();
        let change = change.unwrap();
        assert!(change.contains("pc-q35-9.2; switching to pc-q35-7.2"), "{change}");
        assert!(change.contains("changes from host to qemu64"), "{change}");
        let upgraded = Host {
            machine_types: "pc-q35-7.2 pc-q35-9.2",
            ..EMULATED
        };
        upgraded.assert_keeps(&pinned, &requested);
    }

    #[test]
    fn changed_machine_type_is_pinned_again() {
        let (mut pinned, _) = ROME.start(None, &Hardware::default()).unwrap();
        for (requested, machine, slot) in [
            (with_machine("pc-q35-6.2"), "pc-q35-6.2", 1),
            (with_machine("i440fx"), "pc-i440fx-7.2", 2),
            (Hardware::default(), "pc-q35-7.2", 2),
        ] {
            let (next, change) = ROME.start(Some(&pinned), &requested).unwrap();
            assert_eq!((next.machine.as_str(), next.slots["net"]), (machine, slot));
            assert!(change.unwrap().starts_with("the machine type changes"));
            pinned = next;
        }
    }

    #[test]
    fn existing_guest_gets_added_features_only_with_a_higher_revision() {
        let (pinned, _) = HASWELL.start(None, &Hardware::default()).unwrap();
        let upgraded = Host {
            cpu_models: "+md-clear +ssbd host Haswell-v4",
            ..HASWELL
        };
        upgraded.assert_keeps(&pinned, &Hardware::default());

        let revised = Hardware {
            revision: Some(1),
            ..Hardware::default()
        };
        let (updated, change) = upgraded.start(Some(&pinned), &revised).unwrap();
        assert_eq!(updated.cpu_argument(), "Haswell-v4,+md-clear,+ssbd");
        assert!(change.unwrap().ends_with("Haswell-v4 (added features: 2)"));
        assert_eq!(
            (&updated.machine, &updated.slots),
            (&pinned.machine, &pinned.slots)
        );
        upgraded.assert_keeps(&updated, &revised);

        // A failover to a host without them still starts the guest.
        let (failed_over, _) = HASWELL.start(Some(&updated), &revised).unwrap();
        assert_eq!(failed_over.cpu_argument(), "Haswell-v4");
    }
}
