//! Plans a change of `systemd-networkd`'s files. Source: `systemd.network(5)` and `systemd.netdev(5)`.

use std::path::{Path, PathBuf};

use super::ini::Ini;
use super::{
    Argv, ChangeError, Configuration, Edit, Files, Master, MasterKind, Plan, Sources, argv, mode_name,
};

pub const CONFIG_DIR: &str = "/etc/systemd/network";

/// The sections that stay with the device. The nameless one has the comments at the top.
const DEVICE_SECTIONS: [&str; 4] = ["", "Match", "Link", "SR-IOV"];

/// `iaid` is that of the lease that moves. By default it depends on the interface's name.
pub fn plan(edit: &Edit, before: Files, sources: &Sources, iaid: Option<u32>) -> Result<Plan, ChangeError> {
    let mut files = before.clone();
    let open = |name: &str| Network::open(&before, sources, name);
    let with_iaid = |mut addressing: Ini| {
        if let Some(iaid) = iaid {
            addressing.set("DHCPv4", "IAID", &iaid.to_string());
        }
        addressing
    };

    match edit {
        Edit::Create(master) => {
            let mut own = open(&master.name)?;
            own.addressing = with_iaid(open(&master.primary)?.addressing);
            own.save(&mut files);
            files.insert(new_path(&master.name, "netdev"), netdev(master).to_string());

            let key = if master.kind == MasterKind::Bridge {
                "Bridge"
            } else {
                "Bond"
            };
            for name in master.ports() {
                let mut port = open(name)?;
                port.addressing = Ini::parse(&format!("[Network]\n{key}={}", master.name));
                port.save(&mut files);
            }
        }
        Edit::Remove(master) => {
            let defines_it =
                |text: &str| Ini::parse(text).get("NetDev", "Name") == Some(master.name.as_str());
            files.retain(|_, text| !defines_it(text));
            if files.len() == before.len() {
                let reason = format!("no file in {CONFIG_DIR} defines {}", master.name);
                return Err(ChangeError::cannot_carry_over(&reason));
            }

            let own = open(&master.name)?;
            files.remove(&own.path);
            // The primary port is the first.
            let mut addressing = Some(with_iaid(own.addressing));
            for name in master.ports() {
                let mut port = open(name)?;
                port.addressing = addressing.take().unwrap_or_else(unaddressed);
                port.save(&mut files);
            }
        }
        Edit::SetAddress { name, address } => {
            let mut network = open(name)?;
            network.addressing = unaddressed();
            if let Some(address) = address {
                network.addressing.set("Network", "Address", address);
                // The other end of a direct cable may be off.
                network
                    .addressing
                    .set("Network", "ConfigureWithoutCarrier", "yes");
            }
            network.device.set("Link", "RequiredForOnline", "no");
            network.save(&mut files);
        }
    }

    // A new master is configured when it appears.
    let lasting = edit
        .before()
        .into_iter()
        .filter(|name| edit.after().contains(name));
    let mut up = vec![argv(&["networkctl", "reload"])];
    up.extend(lasting.map(|name| argv(&["networkctl", "reconfigure", name])));
    Ok(reloading_plan(edit, before, files, up))
}

/// Returns the plan for a manager that applies whatever its files say, but leaves behind what they no longer mention.
pub fn reloading_plan(edit: &Edit, before: Files, after: Files, up: Vec<Argv>) -> Plan {
    let (down_before, mut down_after) = edit.deletions();
    if let Edit::SetAddress { name, .. } = edit {
        down_after.push(argv(&["ip", "address", "flush", "dev", name, "scope", "global"]));
    }

    let before = Configuration {
        files: before,
        up: up.clone(),
        down: down_before,
    };
    let after = Configuration {
        files: after,
        up,
        down: down_after,
    };
    Plan::new(edit, before, after)
}

/// The `.network` file of one interface.
struct Network {
    path: PathBuf,
    device: Ini,
    addressing: Ini,
}

impl Network {
    fn open(files: &Files, sources: &Sources, name: &str) -> Result<Self, ChangeError> {
        let source = sources.get(name);
        let mut addressing = source
            .and_then(|path| files.get(path))
            .map_or_else(unaddressed, |text| Ini::parse(text));
        let mut device = addressing.take(|section| DEVICE_SECTIONS.contains(&section));

        let is_own = device.get("Match", "Name") == Some(name);
        if let Some(path) = source.filter(|path| is_own && path.starts_with(CONFIG_DIR)) {
            return Ok(Self {
                path: path.clone(),
                device,
                addressing,
            });
        }

        // A file that may match other interfaces stays for them. The first match in alphabetical order wins.
        let path = new_path(name, "network");
        if let Some(rival) = source.filter(|rival| rival.file_name() < path.file_name()) {
            let reason = format!("{} comes first, and may match other interfaces", rival.display());
            return Err(ChangeError::cannot_carry_over(&reason));
        }
        let mut own = Ini::parse(&format!("[Match]\nName={name}"));
        own.append(device.take(|section| !["", "Match"].contains(&section)));
        Ok(Self {
            path,
            device: own,
            addressing,
        })
    }

    fn save(mut self, files: &mut Files) {
        self.device.append(self.addressing);
        files.insert(self.path, self.device.to_string());
    }
}

fn new_path(name: &str, extension: &str) -> PathBuf {
    Path::new(CONFIG_DIR).join(format!("00-{name}.{extension}"))
}

fn unaddressed() -> Ini {
    Ini::parse("[Network]\nLinkLocalAddressing=no\nIPv6AcceptRA=no")
}

fn netdev(master: &Master) -> Ini {
    let mut netdev = Ini::default();
    netdev.set("NetDev", "Name", &master.name);
    netdev.set("NetDev", "MACAddress", &master.mac);
    if let Some(mtu) = master.mtu {
        netdev.set("NetDev", "MTUBytes", &mtu.to_string());
    }

    match master.kind {
        MasterKind::Bond(mode) => {
            netdev.set("NetDev", "Kind", "bond");
            netdev.set("Bond", "Mode", mode_name(mode));
            netdev.set("Bond", "MIIMonitorSec", "100ms");
        }
        MasterKind::Bridge => {
            netdev.set("NetDev", "Kind", "bridge");
            netdev.set("Bridge", "STP", "no");
        }
    }
    netdev
}
