//! Checks an order against the PC. Whatever can be refused is refused here, before a disk is changed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use api::{
    ApiError, DiskToErase, ErrorCode, HostInstallation, InstalledNetwork, STICK_DISK_SIZE_MIN, Timestamp,
};
use host_runner_base::state::validation::{
    ValidationError, check_fixed_address, check_label, check_ssh_keys, check_vlan,
};
use host_runner_base::storage::physical::{DiskError, DiskInventory, ErasableDisk, program};
use pairing::InstallOrder;

use crate::network::Uplink;
use crate::survey::{Survey, storages_in_use};

const BRIDGE: &str = "br0";
const NICS_MAX: usize = 8;
const PASSWORD_CHARS: std::ops::RangeInclusive<usize> = 8..=256;
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// An installation that nothing but a fault can stop.
pub struct Plan {
    pub name: String,
    /// One, or two for a mirror.
    pub disks: Vec<ErasableDisk>,
    pub uplink: Uplink,
    pub ssh_keys: Vec<String>,
    pub password: Option<String>,
    /// The sender's time, and when it has arrived.
    pub clock: (Timestamp, Instant),
}

impl Plan {
    /// `address` is the one at which the order has reached the PC.
    pub fn check(
        order: InstallOrder,
        medium: &Path,
        survey: &Survey,
        address: IpAddr,
    ) -> Result<Self, ApiError> {
        let clock = (order.now, Instant::now());
        let installation = order.installation;
        check_settings(&installation).map_err(|error| error.to_api())?;

        let uplink = choose_uplink(installation.network, survey, address).map_err(|error| error.to_api())?;
        let disks = check_disks(&installation.disks, medium).map_err(|error| error.to_api())?;
        check_address_is_free(&uplink, survey)?;

        Ok(Self {
            name: installation.name,
            disks,
            uplink,
            ssh_keys: installation.ssh_keys,
            password: installation.password,
            clock,
        })
    }
}

fn invalid(field: &'static str, given: &str, rule: &'static str) -> ValidationError {
    let given = given.to_owned();
    ValidationError::InvalidName { field, given, rule }
}

fn check_settings(installation: &HostInstallation) -> Result<(), ValidationError> {
    check_label("name", &installation.name)?;
    check_ssh_keys("ssh_keys", &installation.ssh_keys)?;

    let is_valid = |password: &str| {
        PASSWORD_CHARS.contains(&password.chars().count()) && !password.contains(char::is_control)
    };
    match &installation.password {
        Some(password) if !is_valid(password) => {
            return Err(invalid(
                "password",
                "…",
                "must have 8 to 256 characters, on one line",
            ));
        }
        None if installation.ssh_keys.is_empty() => {
            return Err(invalid(
                "password",
                "",
                "is needed without an SSH key, or nobody could log in",
            ));
        }
        _ => {}
    }

    check_vlan("network.vlan", installation.network.vlan)?;
    installation
        .network
        .fixed_address
        .as_ref()
        .map_or(Ok(()), check_fixed_address)
}

fn choose_uplink(
    network: InstalledNetwork,
    survey: &Survey,
    address: IpAddr,
) -> Result<Uplink, ValidationError> {
    const FIELD: &str = "network.nics";
    let in_use = survey.nic_with(address);

    let mut nics = Vec::new();
    for name in BTreeSet::from_iter(&network.nics) {
        let nic = survey.nics.iter().find(|nic| nic.interface.name == *name);
        nics.push(nic.ok_or_else(|| invalid(FIELD, name, "is not a wired NIC of this PC"))?);
    }
    if nics.is_empty() {
        nics.extend(in_use);
    }

    let names = network.nics.join(", ");
    if nics.len() > NICS_MAX {
        return Err(invalid(FIELD, &names, "must be at most eight"));
    }
    if !nics.iter().any(|nic| nic.has_carrier) {
        return Err(invalid(
            FIELD,
            &names,
            "must include one with a cable, or the host could not be reached",
        ));
    }

    // The DHCP server knows the PC by the MAC address of the NIC that is in use.
    nics.sort_by_key(|nic| !nic.addresses.contains(&address));
    Ok(Uplink {
        bridge: BRIDGE.to_owned(),
        nics: nics.into_iter().map(|nic| nic.interface.clone()).collect(),
        bond_mode: network.bond_mode,
        vlan: network.vlan,
        fixed_address: network.fixed_address,
    })
}

fn check_disks(requests: &[DiskToErase], medium: &Path) -> Result<Vec<ErasableDisk>, DiskError> {
    match requests {
        [_] => {}
        [first, second] if first.id != second.id => {}
        _ => return Err(DiskError::WrongCount),
    }

    let (inventory, in_use) = (DiskInventory::read()?, storages_in_use(medium));
    let check = |request| {
        let disk = ErasableDisk::check(&inventory, &in_use, request)?;
        disk.check_size(STICK_DISK_SIZE_MIN)?;
        Ok(disk)
    };
    requests.iter().map(check).collect()
}

/// Asks the LAN by ARP. The stick has no interface in a VLAN, so it cannot ask there.
fn check_address_is_free(uplink: &Uplink, survey: &Survey) -> Result<(), ApiError> {
    let wanted = uplink
        .fixed_address
        .as_ref()
        .map(|fixed| IpAddr::from(fixed.address));
    let wanted = wanted.filter(|wanted| uplink.vlan.is_none() && !survey.addresses.contains(wanted));
    let (Some(wanted), Some(nic)) = (wanted, uplink.nics.first()) else {
        return Ok(());
    };

    let (bridge, wanted) = (Uplink::while_waiting(nic).bridge, wanted.to_string());
    let arguments = ["arping", "-D", "-c", "2", "-w", "2", "-I", &bridge, &wanted];
    let probe = program::output("busybox", &arguments, "", PROBE_TIMEOUT);
    if !probe.is_ok_and(|probe| String::from_utf8_lossy(&probe.stdout).contains("reply from")) {
        return Ok(());
    }

    let message = format!("another device on the LAN has the address {wanted}; choose a free one");
    Err(ApiError::new(ErrorCode::AddressTaken, message)
        .with("address", wanted)
        .with("why", "device"))
}

#[cfg(test)]
mod tests {
    use host_runner_base::sys::ethtool::WiredInterface;
    use serde_json::{Value, json};

    use super::*;
    use crate::survey::Nic;

    const REACHED_AT: [u8; 4] = [192, 0, 2, 7];

    #[test]
    fn settings_that_would_end_up_in_system_files_are_refused() {
        let refused_field = |changes: Value| {
            let mut installation = json!({ "name": "atlas", "disks": [], "password": "correct horse" });
            installation
                .as_object_mut()
                .unwrap()
                .extend(changes.as_object().unwrap().clone());

            let error = check_settings(&serde_json::from_value(installation).unwrap())
                .err()?
                .to_api();
            assert!(!error.message.contains("hunter"), "{error}");
            Some(json!(error.details["field"]))
        };

        assert_eq!(refused_field(json!({})), None);
        assert_eq!(
            refused_field(json!({ "password": null, "ssh_keys": ["ssh-ed25519 AAAAC3"] })),
            None
        );
        for (changes, field) in [
            (json!({ "name": "atlas\n127.0.0.1 other" }), "name"),
            (json!({ "password": null }), "password"),
            (json!({ "password": "hunter2" }), "password"),
            (json!({ "password": "hunter22\nroot:hunter22" }), "password"),
            (
                json!({ "ssh_keys": ["ssh-ed25519 AAAAC3\nssh-ed25519 AAAAC4"] }),
                "ssh_keys",
            ),
            (json!({ "network": { "vlan": 4095 } }), "network.vlan"),
        ] {
            assert_eq!(refused_field(changes), Some(json!(field)));
        }
    }

    #[test]
    fn uplink_starts_with_the_nic_in_use_and_needs_a_cable() {
        let nic = |name: &str, has_carrier, addresses| Nic {
            interface: WiredInterface {
                name: name.to_owned(),
                ..WiredInterface::default()
            },
            has_carrier,
            addresses,
        };
        let survey = Survey {
            nics: vec![
                nic("eno1", false, Vec::new()),
                nic("eno2", true, vec![REACHED_AT.into()]),
            ],
            ..Survey::default()
        };
        let chosen = |nics: &[&str]| {
            let network = serde_json::from_value(json!({ "nics": nics })).unwrap();
            let uplink = choose_uplink(network, &survey, REACHED_AT.into()).ok()?;
            Some(
                uplink
                    .nics
                    .into_iter()
                    .map(|nic| nic.name)
                    .collect::<Vec<_>>()
                    .join(" "),
            )
        };

        assert_eq!(chosen(&[]).unwrap(), "eno2");
        assert_eq!(chosen(&["eno1", "eno2", "eno1"]).unwrap(), "eno2 eno1");
        assert_eq!(chosen(&["eno1"]), None);
        assert_eq!(chosen(&["eno2", "eth9"]), None);
    }
}
