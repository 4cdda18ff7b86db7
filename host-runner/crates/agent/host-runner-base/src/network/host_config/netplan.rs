//! Plans a change of netplan's files. Source: `netplan(5)`.
//!
//! A file that changes is written anew, with only the comments at its top, much as `netplan set` would.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use input::yaml;
use serde_json::{Map, Value, json};

use super::networkd::{self, reloading_plan};
use super::{ChangeError, Edit, Files, Master, MasterKind, Plan, Sources, argv, mode_name};

pub const CONFIG_DIR: &str = "/etc/netplan";

const DEPTH_MAX: usize = 16;
const GROUPS: [&str; 3] = ["ethernets", "bonds", "bridges"];
/// The keys that move with the addresses, besides `dhcp*` and `ipv6-*`.
const ADDRESS_KEYS: [&str; 10] = [
    "addresses",
    "gateway4",
    "gateway6",
    "nameservers",
    "routes",
    "routing-policy",
    "accept-ra",
    "ra-overrides",
    "link-local",
    "critical",
];

type Mapping = Map<String, Value>;
type Documents = BTreeMap<PathBuf, Value>;

/// The definition of an interface, taken out of its file.
struct Definition {
    path: PathBuf,
    group: &'static str,
    id: String,
    settings: Mapping,
}

/// `iaid` is that of the lease that moves.
pub fn plan(edit: &Edit, before: Files, sources: &Sources, iaid: Option<u32>) -> Result<Plan, ChangeError> {
    let original = load(&before)?;
    let mut documents = original.clone();
    let mut open = |name: &str| Definition::take(&mut documents, sources, name);

    let mut definitions = Vec::new();
    match edit {
        Edit::Create(master) => {
            let mut primary = open(&master.primary)?;
            let mut own = primary.new_master(master);
            definitions.push(primary);
            for name in &master.other_ports {
                let mut port = open(name)?;
                port.take_addressing();
                definitions.push(port);
            }

            let ids: Vec<&str> = definitions.iter().map(|port| port.id.as_str()).collect();
            own.settings.insert("interfaces".to_owned(), json!(ids));
            // A file can refer only to itself and to earlier ones.
            own.path = definitions
                .iter()
                .map(|port| &port.path)
                .max()
                .cloned()
                .unwrap_or_default();
            definitions.push(own);
        }
        Edit::Remove(master) => {
            // The primary port is the first.
            let mut addressing = open(&master.name)?.take_addressing();
            for name in master.ports() {
                let mut port = open(name)?;
                port.settings.append(&mut addressing);
                definitions.push(port);
            }
        }
        Edit::SetAddress { name, address } => {
            let mut definition = open(name)?;
            definition.take_addressing();
            definition
                .settings
                .insert("addresses".to_owned(), json!(address.as_slice()));
            // The other end of a direct cable may be off.
            for key in ["optional", "ignore-carrier"] {
                definition.settings.insert(key.to_owned(), json!("true"));
            }
            definitions.push(definition);
        }
    }

    for definition in definitions {
        definition.save(&mut documents);
    }
    let mut files = before.clone();
    for (path, document) in documents
        .iter()
        .filter(|(path, document)| original.get(*path) != Some(*document))
    {
        let text = files.entry(path.clone()).or_default();
        *text = render(text, document);
    }

    if let Some((from, to)) = edit.handover() {
        files.remove(&iaid_path(from));
        files.extend(iaid.map(|iaid| (iaid_path(to), format!("[DHCPv4]\nIAID={iaid}\n"))));
    }
    Ok(reloading_plan(
        edit,
        before,
        files,
        vec![argv(&["netplan", "apply"])],
    ))
}

/// netplan has no key for the IAID of a DHCP client, so it goes in a drop-in for the file that netplan generates.
pub fn iaid_path(name: &str) -> PathBuf {
    Path::new(networkd::CONFIG_DIR).join(format!("10-netplan-{name}.network.d/iaid.conf"))
}

impl Definition {
    fn take(documents: &mut Documents, sources: &Sources, name: &str) -> Result<Self, ChangeError> {
        let mut found = Vec::new();
        for (path, document) in documents {
            for group in GROUPS {
                let members = document.pointer_mut(&format!("/network/{group}"));
                let Some(members) = members.and_then(Value::as_object_mut) else {
                    continue;
                };

                members.retain(|id, settings| {
                    let is_it =
                        id == name || settings["set-name"] == name || settings["match"]["name"] == name;
                    if is_it {
                        let settings = settings.as_object().cloned().unwrap_or_default();
                        found.push(Self {
                            path: path.clone(),
                            group,
                            id: id.clone(),
                            settings,
                        });
                    }
                    !is_it
                });
            }
        }

        let reason = match found.pop() {
            Some(_) if !found.is_empty() => format!("netplan defines {name} in several places"),
            Some(own) if own.settings.contains_key("auth") => format!("{name} uses 802.1X"),
            Some(own) if own.settings.contains_key("networkmanager") => {
                format!("netplan passes settings of {name} through to NetworkManager")
            }
            Some(own) => return Ok(own),
            None if sources.contains_key(name) => {
                format!("no file in {CONFIG_DIR} defines {name} by its name")
            }
            None => {
                return Ok(Self {
                    path: Path::new(CONFIG_DIR).join("90-millpond.yaml"),
                    group: "ethernets",
                    id: name.to_owned(),
                    // A spare NIC must not hold up the boot.
                    settings: Mapping::from_iter([("optional".to_owned(), json!("true"))]),
                });
            }
        };
        Err(ChangeError::cannot_carry_over(&reason))
    }

    fn take_addressing(&mut self) -> Mapping {
        let moves =
            |key: &str| ADDRESS_KEYS.contains(&key) || key.starts_with("dhcp") || key.starts_with("ipv6-");
        let (addressing, device) = std::mem::take(&mut self.settings)
            .into_iter()
            .partition(|(key, _)| moves(key));
        self.settings = device;
        addressing
    }

    /// Returns the definition of a master that takes this port's addresses over.
    fn new_master(&mut self, master: &Master) -> Self {
        let (group, parameters) = match master.kind {
            MasterKind::Bond(mode) => (
                "bonds",
                json!({"mode": mode_name(mode), "mii-monitor-interval": "100"}),
            ),
            MasterKind::Bridge => ("bridges", json!({"stp": "false", "forward-delay": "0"})),
        };

        let mut settings = self.take_addressing();
        settings.insert("parameters".to_owned(), parameters);
        settings.insert("macaddress".to_owned(), json!(master.mac));
        settings.extend(master.mtu.map(|mtu| ("mtu".to_owned(), json!(mtu.to_string()))));
        Self {
            path: self.path.clone(),
            group,
            id: master.name.clone(),
            settings,
        }
    }

    fn save(self, documents: &mut Documents) {
        let document = documents
            .entry(self.path)
            .or_insert_with(|| json!({"network": {"version": "2"}}));

        let mut place = document;
        for key in ["network", self.group, self.id.as_str()] {
            if !place.is_object() {
                *place = json!({});
            }
            place = &mut place[key];
        }
        *place = Value::Object(self.settings);
    }
}

fn load(files: &Files) -> Result<Documents, ChangeError> {
    let mut documents = Documents::new();
    for (path, text) in files
        .iter()
        .filter(|(path, _)| path.extension().is_some_and(|end| end == "yaml"))
    {
        let document = match yaml::load(text, DEPTH_MAX).as_deref() {
            Ok([]) => continue,
            Ok([document]) => to_json(&document.root),
            _ => None,
        };
        let reason = format!(
            "{} is not one YAML document without aliases and repeated keys",
            path.display()
        );
        documents.insert(
            path.clone(),
            document.ok_or_else(|| ChangeError::cannot_carry_over(&reason))?,
        );
    }
    Ok(documents)
}

/// Every scalar becomes a string, as it is for netplan.
fn to_json(node: &yaml::Node) -> Option<Value> {
    match &node.value {
        yaml::Value::Scalar(text, _) => Some(json!(text)),
        yaml::Value::Sequence(items) => items.iter().map(|item| to_json(item)).collect(),
        yaml::Value::Mapping(entries) => {
            let mut mapping = Mapping::new();
            for (key, value) in entries {
                let key = to_json(key)?.as_str()?.to_owned();
                if mapping.insert(key, to_json(value)?).is_some() {
                    return None;
                }
            }
            Some(Value::Object(mapping))
        }
        yaml::Value::Alias(_) => None,
    }
}

fn render(previous: &str, document: &Value) -> String {
    let mut text = String::new();
    for comment in previous.lines().take_while(|line| line.starts_with('#')) {
        let _infallible = writeln!(text, "{comment}");
    }
    write_block(&mut text, document, "");
    text
}

fn write_block(text: &mut String, mapping: &Value, indent: &str) {
    // A `renderer` applies to the definitions after it.
    let mut entries: Vec<(&String, &Value)> = mapping.as_object().into_iter().flatten().collect();
    entries.sort_by_key(|(_, value)| value.is_object());

    for (key, value) in entries {
        if value.as_object().is_some_and(|members| !members.is_empty()) {
            let _infallible = writeln!(text, "{indent}{}:", scalar(key));
            write_block(text, value, &format!("{indent}  "));
        } else {
            let _infallible = writeln!(text, "{indent}{}: {}", scalar(key), flow(value));
        }
    }
}

fn flow(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        Value::Array(items) => format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", ")),
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(key, value)| format!("{}: {}", scalar(key), flow(value)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    if is_plain {
        text.to_owned()
    } else {
        json!(text).to_string()
    }
}
