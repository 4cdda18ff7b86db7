//! The files of `systemd-networkd`, for the stick and for the installed host. Both have the address on a bridge with the
//! NIC's MAC address, so the PC keeps its DHCP lease, and its check loads the NIC as guests will.
//!
//! Each file has one interface and the name that the agent would give it, so that the console can change them later.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

use api::{BondMode, FixedAddress};
use host_runner_base::network::host_config::mode_name;
use host_runner_base::storage::physical::program;
use host_runner_base::sys::ethtool::WiredInterface;

const BOND: &str = "bond0";
const DHCP: &str = "DHCP=ipv4\n\n[DHCPv4]\nClientIdentifier=mac\n";

/// The contents of files, by name.
pub type Files = BTreeMap<String, String>;

/// A bridge, and what lies between it and the LAN.
#[derive(Debug, Clone, Default)]
pub struct Uplink {
    pub bridge: String,
    /// At least one. The first lends its MAC address.
    pub nics: Vec<WiredInterface>,
    pub bond_mode: BondMode,
    pub vlan: Option<u16>,
    pub fixed_address: Option<FixedAddress>,
}

impl Uplink {
    /// Returns the stick's setup of one NIC. Each has its own bridge, because two cables to one switch would make a loop.
    pub fn while_waiting(nic: &WiredInterface) -> Self {
        Self {
            bridge: format!("br{}", nic.index),
            nics: vec![nic.clone()],
            ..Self::default()
        }
    }

    pub fn files(&self) -> Files {
        let mut files = Files::new();
        let Some(first) = self.nics.first() else {
            return files;
        };
        let mut netdev = |name: &str, kind: &str, settings: &str| {
            let text = format!(
                "[NetDev]\nName={name}\nKind={kind}\nMACAddress={}\n\n{settings}",
                first.mac
            );
            files.insert(format!("00-{name}.netdev"), text);
            name.to_owned()
        };

        // From the LAN upwards. Each layer attaches the one below it.
        let mut networks: Vec<(String, String)> = Vec::new();
        let mut top = first.name.clone();
        if self.nics.len() > 1 {
            let settings = format!(
                "[Bond]\nMode={}\nMIIMonitorSec=100ms\n",
                mode_name(self.bond_mode)
            );
            top = netdev(BOND, "bond", &settings);
            networks.extend(
                self.nics
                    .iter()
                    .map(|nic| (nic.name.clone(), format!("Bond={BOND}\n"))),
            );
        }
        if let Some(id) = self.vlan {
            let vlan = netdev(&format!("vlan{id}"), "vlan", &format!("[VLAN]\nId={id}\n"));
            networks.push((
                top,
                format!("VLAN={vlan}\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n"),
            ));
            top = vlan;
        }
        let bridge = netdev(&self.bridge, "bridge", "[Bridge]\nSTP=no\n");
        networks.push((top, format!("Bridge={bridge}\n")));
        networks.push((
            bridge,
            self.fixed_address.as_ref().map_or(DHCP.to_owned(), addressing),
        ));

        for (name, settings) in networks {
            let text = format!("[Match]\nName={name}\n\n[Network]\n{settings}");
            files.insert(format!("00-{name}.network"), text);
        }
        files
    }
}

/// Gives every NIC of a PC that runs from the stick an address by DHCP.
pub fn connect(nics: &[WiredInterface]) -> io::Result<()> {
    let dir = Path::new("/run/systemd/network");

    // udev may have renamed a NIC since the last call.
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)?;

    for (name, text) in nics.iter().flat_map(|nic| Uplink::while_waiting(nic).files()) {
        fs::write(dir.join(name), text)?;
    }
    program::run("networkctl", &["reload"])
        .map(drop)
        .map_err(io::Error::other)
}

fn addressing(fixed: &FixedAddress) -> String {
    let mut settings = format!("Address={}/{}\n", fixed.address, fixed.prefix_len);

    let gateway = fixed.gateway.iter().map(|gateway| ("Gateway", gateway));
    for (key, address) in gateway.chain(fixed.dns.iter().map(|server| ("DNS", server))) {
        let _cannot_fail = writeln!(settings, "{key}={address}");
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nic(number: u8) -> WiredInterface {
        WiredInterface {
            name: format!("eno{number}"),
            mac: format!("52:54:00:00:00:0{number}"),
            index: number.into(),
            ..WiredInterface::default()
        }
    }

    #[test]
    fn each_layer_is_attached_to_the_next_and_only_the_bridge_has_the_address() {
        let fixed =
            r#"{"address": "192.0.2.9", "prefix_len": 24, "gateway": "192.0.2.1", "dns": ["192.0.2.2"]}"#;
        let uplink = Uplink {
            bridge: "br0".to_owned(),
            nics: vec![nic(1), nic(2)],
            bond_mode: BondMode::Lacp,
            vlan: Some(30),
            fixed_address: serde_json::from_str(fixed).unwrap(),
        };
        let files = uplink.files();

        for (file, text) in [
            ("00-eno1.network", "Bond=bond0\n"),
            ("00-eno2.network", "Bond=bond0\n"),
            ("00-bond0.netdev", "Mode=802.3ad\n"),
            ("00-bond0.network", "VLAN=vlan30\n"),
            ("00-vlan30.netdev", "Id=30\n"),
            ("00-vlan30.network", "Bridge=br0\n"),
            ("00-br0.netdev", "MACAddress=52:54:00:00:00:01\n"),
            (
                "00-br0.network",
                "Address=192.0.2.9/24\nGateway=192.0.2.1\nDNS=192.0.2.2\n",
            ),
        ] {
            assert!(files[file].contains(text), "{file}: {}", files[file]);
        }
        assert_eq!(files.len(), 8);
        assert!(files.values().all(|text| !text.contains("DHCP")));
    }

    #[test]
    fn waiting_nics_share_no_bridge() {
        let [first, second] = [1, 2].map(|number| Uplink::while_waiting(&nic(number)).files());
        assert!(first.keys().all(|name| !second.contains_key(name)));
    }
}
