//! Plans a change of `NetworkManager`'s profiles. Source: `nm-settings-keyfile(5)`.

use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::ini::Ini;
use super::{
    Argv, ChangeError, Configuration, Edit, Files, Master, MasterKind, Plan, Sources, argv, mode_name,
};

pub const PROFILE_DIR: &str = "/etc/NetworkManager/system-connections";

const ADDRESS_SECTIONS: [&str; 4] = ["ipv4", "ipv6", "proxy", "hostname"];
/// The keys of `[connection]` that move with the addresses.
const ADDRESS_KEYS: [&str; 4] = ["zone", "mdns", "llmnr", "dns-over-tls"];
/// The keys that make a profile a port, in their older and newer spelling.
const PORT_KEYS: [&str; 4] = ["master", "slave-type", "controller", "port-type"];

pub fn plan(
    edit: &Edit,
    before: Files,
    sources: &Sources,
    new_uuid: impl Fn() -> Uuid,
) -> Result<Plan, ChangeError> {
    let mut files = before.clone();
    let mut open = |name: &str| Profile::take(&mut files, sources, name, new_uuid());

    // A master comes before its ports.
    let mut profiles = Vec::new();
    match edit {
        Edit::Create(master) => {
            let mut own = open(&master.name)?;
            let kind = describe_master(&mut own.settings, master);
            for name in master.ports() {
                let mut port = open(name)?;
                let addressing = port.take_addressing();
                if name == master.primary {
                    own.set_addressing(addressing);
                }
                port.settings.set("connection", "master", &master.name);
                port.settings.set("connection", "slave-type", kind);
                profiles.push(port);
            }
            profiles.insert(0, own);
        }
        Edit::Remove(master) => {
            // The primary port is the first.
            let mut addressing = Some(open(&master.name)?.take_addressing());
            for name in master.ports() {
                let mut port = open(name)?;
                for key in PORT_KEYS {
                    port.settings.remove("connection", key);
                }
                port.settings.take(|section| section.ends_with("-port"));
                port.set_addressing(addressing.take().unwrap_or_else(unaddressed));
                profiles.push(port);
            }
        }
        Edit::SetAddress { name, address } => {
            let mut addressing = unaddressed();
            if let Some(address) = address {
                addressing.set("ipv4", "method", "manual");
                addressing.set("ipv4", "address1", address);
            }
            let mut profile = open(name)?;
            profile.set_addressing(addressing);
            profiles.push(profile);
        }
    }

    files.extend(
        profiles
            .iter()
            .map(|profile| (profile.path.clone(), profile.settings.to_string())),
    );
    let active = edit
        .before()
        .into_iter()
        .rev()
        .filter_map(|name| before.get(sources.get(name)?));
    let up_before = activation(active.map(|text| Ini::parse(text)));
    let up_after = activation(profiles.into_iter().map(|profile| profile.settings));

    let (down_before, down_after) = edit.deletions();
    let before = Configuration {
        files: before,
        up: up_before,
        down: down_before,
    };
    let after = Configuration {
        files,
        up: up_after,
        down: down_after,
    };
    Ok(Plan::new(edit, before, after))
}

fn activation(profiles: impl Iterator<Item = Ini>) -> Vec<Argv> {
    // No waiting: a port may have no cable, and the agent checks the result.
    let up = |profile: Ini| {
        let uuid = profile.get("connection", "uuid")?;
        Some(argv(&["nmcli", "--wait", "0", "connection", "up", "uuid", uuid]))
    };
    let reload = argv(&["nmcli", "connection", "reload"]);
    [reload].into_iter().chain(profiles.filter_map(up)).collect()
}

struct Profile {
    path: PathBuf,
    settings: Ini,
}

impl Profile {
    /// Takes an interface's active profile out of the files, or makes one without addresses.
    fn take(files: &mut Files, sources: &Sources, name: &str, new_uuid: Uuid) -> Result<Self, ChangeError> {
        let source = sources.get(name);
        let mut settings = if let Some(path) = source {
            let settings = Ini::parse(&files.remove(path).unwrap_or_default());
            check(&settings, path)?;
            settings
        } else {
            let mut settings = Ini::parse(&format!(
                "[connection]\nid={name}\nuuid={new_uuid}\ntype=ethernet"
            ));
            settings.append(unaddressed());
            settings
        };

        // The default profile of a NIC exists only until the next boot, and has the lowest priority.
        settings.take(|section| section == ".nmmeta");
        settings.remove("connection", "autoconnect");
        settings.set("connection", "autoconnect-priority", "100");
        settings.set("connection", "interface-name", name);
        if settings.get("connection", "type") == Some("bond") {
            settings.set("connection", "autoconnect-slaves", "1");
        }

        let candidates = [
            format!("{name}.nmconnection"),
            format!("{name}-{new_uuid}.nmconnection"),
        ];
        let [plain, unique] = candidates.map(|file| Path::new(PROFILE_DIR).join(file));
        let path = match source.filter(|path| path.starts_with(PROFILE_DIR)) {
            Some(path) => path.clone(),
            None if files.contains_key(&plain) => unique,
            None => plain,
        };
        Ok(Self { path, settings })
    }

    fn take_addressing(&mut self) -> Ini {
        let mut addressing = self.settings.take(|section| ADDRESS_SECTIONS.contains(&section));
        for key in ADDRESS_KEYS {
            if let Some(value) = self.settings.get("connection", key) {
                addressing.set("connection", key, value);
            }
        }
        addressing
    }

    fn set_addressing(&mut self, mut addressing: Ini) {
        let connection = addressing.take(|section| section == "connection");
        for key in ADDRESS_KEYS {
            if let Some(value) = connection.get("connection", key) {
                self.settings.set("connection", key, value);
            }
        }

        self.settings.take(|section| ADDRESS_SECTIONS.contains(&section));
        self.settings.append(addressing);
    }
}

fn check(profile: &Ini, path: &Path) -> Result<(), ChangeError> {
    let path = path.display();
    if profile.get("connection", "uuid").is_none() {
        return Err(ChangeError::Unsupported(format!(
            "{path} is not a keyfile with a UUID; run `sudo nmcli connection migrate` on the host"
        )));
    }
    if profile.has_section("802-1x") {
        return Err(ChangeError::cannot_carry_over(&format!("{path} uses 802.1X")));
    }
    if profile.has_section("match")
        || profile
            .get("connection", "multi-connect")
            .is_some_and(|count| count != "1")
    {
        return Err(ChangeError::cannot_carry_over(&format!(
            "{path} may apply to other interfaces"
        )));
    }
    Ok(())
}

fn unaddressed() -> Ini {
    Ini::parse("[ipv4]\nmethod=disabled\n[ipv6]\nmethod=disabled")
}

/// Makes a new profile that of a master, and returns its type.
fn describe_master(settings: &mut Ini, master: &Master) -> &'static str {
    let kind = match master.kind {
        MasterKind::Bond(mode) => {
            settings.set("bond", "mode", mode_name(mode));
            settings.set("bond", "miimon", "100");
            "bond"
        }
        MasterKind::Bridge => {
            settings.set("bridge", "stp", "false");
            settings.set("bridge", "mac-address", &master.mac);
            "bridge"
        }
    };

    settings.set("connection", "type", kind);
    settings.set("connection", "autoconnect-slaves", "1");
    settings.set("ethernet", "cloned-mac-address", &master.mac);
    if let Some(mtu) = master.mtu {
        settings.set("ethernet", "mtu", &mtu.to_string());
    }
    kind
}
