//! Maps the source's NICs and networks to those of an instance.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use api_types::{
    Hardware, ImportTopic, InstanceSpec, LanNetwork, NetworkSpec, NicHardware, NicModel, NicPciAddress,
    SPEC_BOUNDS,
};

use crate::name::label;
use crate::notes::{Notes, excerpt};

const VLANS: RangeInclusive<u16> = 1..=4094;
const TRUNK_VLANS_MAX: usize = 64;

#[derive(Debug, Clone)]
pub(crate) struct Nic {
    pub subject: String,
    /// The model, or the name of one that instances cannot have.
    pub model: Result<NicModel, String>,
    /// The MAC address in any notation.
    pub mac: Option<String>,
    pub network: Network,
    pub is_disconnected: bool,
    pub pci_address: Option<NicPciAddress>,
}

/// The network that a NIC has on the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Network {
    /// A bridge or port group, which is assumed to lead to the LAN.
    Bridge {
        name: String,
        vlan: Option<u64>,
        trunk: Vec<RangeInclusive<u64>>,
    },
    /// A network behind the source's NAT.
    Nat(String),
    /// A host-only or internal network.
    Private(String),
}

impl Network {
    pub fn bridge(name: &str) -> Self {
        Self::Bridge {
            name: name.to_owned(),
            vlan: None,
            trunk: Vec::new(),
        }
    }
}

impl Nic {
    pub fn new(subject: &str, model: NicModel, network: Network) -> Self {
        Self {
            subject: excerpt(subject),
            model: Ok(model),
            mac: None,
            network,
            is_disconnected: false,
            pci_address: None,
        }
    }

    /// Creates a NIC whose model has one of the names that the formats use.
    pub fn with_model_name(subject: &str, model: &str, network: Network) -> Self {
        let model = match model.to_ascii_lowercase().as_str() {
            "virtio" | "virtio-net" | "virtio-transitional" | "virtio-non-transitional" => {
                Ok(NicModel::Virtio)
            }
            "e1000e" => Ok(NicModel::E1000e),
            "e1000" | "e1000-82540em" | "e1000-82544gc" | "e1000-82545em" | "82540em" | "82543gc"
            | "82545em" => Ok(NicModel::E1000),
            "vmxnet3" => Ok(NicModel::Vmxnet3),
            "rtl8139" => Ok(NicModel::Rtl8139),
            _ => Err(excerpt(model)),
        };
        Self {
            model,
            ..Self::new(subject, NicModel::E1000, network)
        }
    }
}

/// Adds the NICs to `spec`, whose machine type is set.
pub(super) fn propose(nics: &[Nic], spec: &mut InstanceSpec, notes: &mut Notes) {
    let max = SPEC_BOUNDS.networks.max as usize;
    if nics.len() > max {
        let message = format!(
            "The VM has {} NICs, but an instance has at most {max}. Remove some.",
            nics.len()
        );
        notes.blocked(ImportTopic::Network, "", &message);
    }
    spec.networks.clear();
    for (index, nic) in nics.iter().take(max).enumerate() {
        let mut settings = NicHardware {
            model: Some(model(nic, notes)),
            mac: mac(nic, spec.hardware(), notes),
            disconnected: nic.is_disconnected,
            pci_address: pci_address(nic, spec.hardware(), notes),
            ..NicHardware::default()
        };
        let lan = attach(nic, &nics[..index], &mut settings, notes);
        spec.networks.push(NetworkSpec {
            lan,
            ..NetworkSpec::default()
        });
        spec.hardware_mut().nics.push(settings);
    }
    if nics.is_empty() {
        spec.networks.push(NetworkSpec::default());
        spec.hardware_mut().nics.push(NicHardware {
            disconnected: true,
            ..NicHardware::default()
        });
        notes.changed(
            ImportTopic::Network,
            "",
            "The VM has no NIC, but an instance needs one. It is disconnected until you connect it on the Hardware tab.",
        );
    }
}

fn model(nic: &Nic, notes: &mut Notes) -> NicModel {
    nic.model.clone().unwrap_or_else(|name| {
        let message = format!(
            "The NIC model {name} is not available, so it becomes an Intel e1000. Check the guest's network \
             settings after the first start."
        );
        notes.changed(ImportTopic::Network, &nic.subject, &message);
        NicModel::E1000
    })
}

fn mac(nic: &Nic, hardware: &Hardware, notes: &mut Notes) -> Option<String> {
    let given = nic.mac.as_deref()?;
    let is_free = |mac: &String| hardware.nics.iter().all(|other| other.mac.as_ref() != Some(mac));
    let mac = unicast_mac(given).filter(is_free);
    if mac.is_none() {
        let message = format!(
            "The MAC address {} is invalid or used twice, so a new one is generated. Update DHCP reservations that \
             name it.",
            excerpt(given)
        );
        notes.changed(ImportTopic::Network, &nic.subject, &message);
    }
    mac
}

/// Returns a unicast MAC address in lower case with colons.
fn unicast_mac(text: &str) -> Option<String> {
    let digits = text.replace([':', '-', '.'], "");
    if digits.len() != 12 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let [_, _, octets @ ..] = u64::from_str_radix(&digits, 16).ok()?.to_be_bytes();
    let is_unicast = octets[0] & 1 == 0 && octets != [0; 6];
    is_unicast.then(|| octets.map(|octet| format!("{octet:02x}")).join(":"))
}

fn pci_address(nic: &Nic, hardware: &Hardware, notes: &mut Notes) -> Option<NicPciAddress> {
    let address = nic.pci_address?;
    let is_possible = match address.physical_slot {
        Some(slot) => (1..=8191).contains(&slot) && !hardware.is_i440fx(),
        None => matches!((address.bus, address.slot), (0, 3..=30) | (1..=16, 0..=31)),
    };
    if is_possible
        && hardware
            .nics
            .iter()
            .all(|other| other.pci_address != Some(address))
    {
        return Some(address);
    }
    notes.changed(
        ImportTopic::Network,
        &nic.subject,
        "The NIC cannot keep its PCI address, so the guest may give it another name. Check the guest's network \
         settings after the first start.",
    );
    None
}

/// Completes `settings` for the NIC's network, and returns the LAN attachment if it has one.
fn attach(nic: &Nic, earlier: &[Nic], settings: &mut NicHardware, notes: &mut Notes) -> Option<LanNetwork> {
    let message = match &nic.network {
        Network::Bridge { name, vlan, trunk } => {
            let vlan_id = vlan.and_then(vlan_id);
            let trunk_ids = trunk_ids(trunk, vlan_id);
            // Two bridges are two networks. Joining them could put a router's DHCP server on the wrong one.
            let joins_networks = earlier.iter().any(|other| {
                matches!(&other.network, Network::Bridge { name: other_name, vlan: other_vlan, .. }
                    if other_name != name && other_vlan == vlan)
            });
            let obstacle = if vlan.is_some() != vlan_id.is_some() || trunk_ids.is_none() {
                Some(format!(
                    "A NIC carries at most {TRUNK_VLANS_MAX} VLANs, numbered 1 to 4094"
                ))
            } else {
                joins_networks.then(|| {
                    format!(
                        "The network {} would be joined with that of another NIC",
                        excerpt(name)
                    )
                })
            };
            if let Some(cause) = obstacle {
                settings.disconnected = true;
                let message = format!(
                    "{cause}, so this NIC is disconnected. Choose its VLAN or an isolated network, and connect it."
                );
                notes.changed(ImportTopic::Network, &nic.subject, &message);
            }
            settings.trunk = trunk_ids.unwrap_or_default();
            return Some(LanNetwork {
                vlan: vlan_id,
                ..LanNetwork::default()
            });
        }
        Network::Nat(name) if earlier.is_empty() => format!(
            "The network {} exists only on the source, so the NIC joins the pool network and gets a new address by \
             DHCP. If the guest has a static address, change it or choose the LAN.",
            excerpt(name)
        ),
        Network::Nat(name) | Network::Private(name) => {
            let isolated = label(name).unwrap_or_else(|| "isolated".to_owned());
            let message = format!(
                "The network {} becomes the isolated network {isolated}, which has no router or DHCP server. If the \
                 guest needs those, choose the LAN.",
                excerpt(name)
            );
            settings.isolated_network = Some(isolated);
            message
        }
    };
    notes.changed(ImportTopic::Network, &nic.subject, &message);
    None
}

fn vlan_id(number: u64) -> Option<u16> {
    u16::try_from(number).ok().filter(|id| VLANS.contains(id))
}

/// Returns the tagged VLANs, or `None` if one is invalid or there are too many.
fn trunk_ids(ranges: &[RangeInclusive<u64>], untagged: Option<u16>) -> Option<Vec<u16>> {
    let mut ids = BTreeSet::new();
    for number in ranges.iter().cloned().flatten() {
        ids.extend(Some(vlan_id(number)?).filter(|id| Some(*id) != untagged));
        if ids.len() > TRUNK_VLANS_MAX {
            return None;
        }
    }
    Some(ids.into_iter().collect())
}
