//! A lab file that has been checked, with its roles expanded to nodes. Performs no I/O.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use api::{Bounds, LAB_FILE_BYTES_MAX, Lab, LabCheck, LabInterface, LabNode, LabText, Mib, SPEC_BOUNDS};
use catalogue::stacks::{parse_toml, script_preamble};

use super::error::LabError;
use super::file::{Check, Interface, LabTemplate, POOL_NETWORK, Role, Translation, VERSION};
use crate::state::validation::is_valid_name;

/// With a user's name and a member's number, this stays within the limit of an instance's name.
pub const NAME_CHARS_MAX: usize = 24;
pub const NODES_MAX: usize = 16;
pub const INTERFACES_MAX: usize = 8;
const CHECKS_MAX: usize = 20;
const TITLE_CHARS_MAX: usize = 200;
/// Leaves room for the variables and addresses within the limit of user data.
const ROLE_SCRIPT_BYTES_MAX: usize = 48 << 10;
/// Tiny Linux reads a check one byte at a time.
const CHECK_SCRIPT_BYTES_MAX: usize = 4 << 10;
/// The smallest disk on which Tiny Linux can keep files.
pub const DISK_MIN: Mib = Mib(16);

/// A mistake in a lab file, in words for its author.
type Mistake = String;

#[derive(Debug, Clone)]
pub struct LabDefinition {
    pub template: LabTemplate,
    pub nodes: Vec<Node>,
}

/// One instance of a lab.
#[derive(Debug, Clone)]
pub struct Node {
    pub name: String,
    pub role: Role,
    pub interfaces: Vec<NodeInterface>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeInterface {
    /// `None` for the pool network.
    pub network: Option<String>,
    /// With the prefix length.
    pub address: Option<(Ipv4Addr, u8)>,
    pub gateway: Option<Ipv4Addr>,
}

impl NodeInterface {
    pub fn address_text(&self) -> Option<String> {
        self.address
            .map(|(address, prefix)| format!("{address}/{prefix}"))
    }
}

pub fn is_short_name(name: &str) -> bool {
    is_valid_name(name) && name.len() <= NAME_CHARS_MAX
}

impl LabDefinition {
    pub fn parse(text: &str) -> Result<Self, LabError> {
        if text.len() > LAB_FILE_BYTES_MAX {
            let mistake = format!("it is larger than {} KiB", LAB_FILE_BYTES_MAX >> 10);
            return Err(LabError::InvalidFile(mistake));
        }

        let template = parse_toml(text.trim_start_matches('\u{feff}'));
        let template = template.map_err(|error| LabError::InvalidFile(error.to_string()))?;
        Self::from_template(template).map_err(LabError::InvalidFile)
    }

    fn from_template(template: LabTemplate) -> Result<Self, Mistake> {
        if template.version != VERSION {
            return Err(format!("this agent reads only `version = {VERSION}`"));
        }
        check_name("the lab's name", &template.name)?;
        template.title.as_deref().map_or(Ok(()), check_title)?;

        let mut nodes = Vec::new();
        for role in &template.roles {
            let expanded = check_role(role, &template).and_then(|()| expand(role));
            nodes.extend(expanded.map_err(|mistake| format!("role {:?}: {mistake}", role.name))?);

            if nodes.len() > NODES_MAX {
                return Err(format!("a lab has at most {NODES_MAX} instances"));
            }
        }
        if nodes.is_empty() {
            return Err("a lab needs a role".to_owned());
        }

        check_unique("role", template.roles.iter().map(|role| &role.name))?;
        check_unique("instance", nodes.iter().map(|node| &node.name))?;
        check_unique("check", template.checks.iter().map(|check| &check.name))?;

        let definition = Self { template, nodes };
        definition.check_checks()?;
        Ok(definition)
    }

    fn check_checks(&self) -> Result<(), Mistake> {
        let checks = &self.template.checks;
        if checks.len() > CHECKS_MAX {
            return Err(format!("a lab has at most {CHECKS_MAX} checks"));
        }
        for check in checks {
            self.check_check(check)
                .map_err(|mistake| format!("check {:?}: {mistake}", check.name))?;
        }

        for (language, translation) in &self.template.translations {
            let mut translated = translation.checks.keys();
            if let Some(name) = translated.find(|name| !checks.iter().any(|check| check.name == **name)) {
                return Err(format!(
                    "the translation {language:?} has the unknown check {name:?}"
                ));
            }
        }
        Ok(())
    }

    fn check_check(&self, check: &Check) -> Result<(), Mistake> {
        check_name("its name", &check.name)?;
        check_title(&check.title)?;
        check_script(&check.script, 0, CHECK_SCRIPT_BYTES_MAX)?;

        // An empty script would pass for every student.
        if check.script.trim().is_empty() {
            return Err("its script is empty".to_owned());
        }
        if check.without.contains(&check.from) {
            return Err("it cannot run in an instance that it cuts off".to_owned());
        }

        let mut named = check.without.iter().chain([&check.from]);
        named
            .find(|name| self.node(name).is_none())
            .map_or(Ok(()), |name| {
                let known: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
                Err(format!(
                    "the lab has no instance {name:?}; it has {}",
                    known.join(", ")
                ))
            })
    }

    pub fn name(&self) -> &str {
        &self.template.name
    }

    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    pub fn has_network(&self, name: &str) -> bool {
        let mut interfaces = self.nodes.iter().flat_map(|node| &node.interfaces);
        interfaces.any(|interface| interface.network.as_deref() == Some(name))
    }

    /// Returns the node with the most memory. Added instances are planned as copies of it.
    pub fn largest_node(&self) -> Option<&Node> {
        self.nodes.iter().max_by_key(|node| node.role.memory_mib)
    }

    /// Returns what students may see of the lab. The checks' scripts would give the solution away.
    pub fn describe(&self, is_built_in: bool) -> Lab {
        let template = &self.template;
        let describe_check = |check: &Check| LabCheck {
            name: check.name.clone(),
            title: self.text(&check.title, |other| other.checks.get(&check.name)?.title.clone()),
            hint: self.text(&check.hint, |other| other.checks.get(&check.name)?.hint.clone()),
        };

        Lab {
            name: template.name.clone(),
            title: self.text(template.title.as_ref().unwrap_or(&template.name), |other| {
                other.title.clone()
            }),
            instructions: self.text(&template.instructions, |other| other.instructions.clone()),
            lesson: template.lesson.clone(),
            is_built_in,
            nodes: self.nodes.iter().map(Node::describe).collect(),
            checks: template.checks.iter().map(describe_check).collect(),
        }
    }

    fn text(&self, text: &str, translate: impl Fn(&Translation) -> Option<String>) -> LabText {
        let translations = self.template.translations.iter();
        LabText {
            text: text.to_owned(),
            translations: translations
                .filter_map(|(language, translation)| Some((language.clone(), translate(translation)?)))
                .collect(),
        }
    }
}

impl Node {
    pub fn describe(&self) -> LabNode {
        let describe_interface = |interface: &NodeInterface| LabInterface {
            network: interface.network.clone(),
            address: interface.address_text(),
            is_connected: true,
        };

        LabNode {
            name: self.name.clone(),
            image: self.role.image.clone(),
            vcpus: self.role.vcpus,
            memory_mib: self.role.memory_mib,
            disk_mib: self.role.disk_mib,
            interfaces: self.interfaces.iter().map(describe_interface).collect(),
        }
    }
}

fn check_role(role: &Role, template: &LabTemplate) -> Result<(), Mistake> {
    check_name("its name", &role.name)?;
    role.secrets
        .iter()
        .try_for_each(|name| check_name("a secret's name", name))?;

    let preamble = script_preamble(&template.parameters, &template.common_script);
    check_script(&preamble, 0, ROLE_SCRIPT_BYTES_MAX)?;
    check_script(&role.script, preamble.len(), ROLE_SCRIPT_BYTES_MAX)?;

    if role.image.is_empty() || api::is_container_image(&role.image) {
        return Err("`image` must name an image that is not a container's".to_owned());
    }
    if !is_valid_name(&role.image) {
        return Err(format!("no image can have the name {:?}", role.image));
    }

    let disk_bounds = Bounds {
        min: DISK_MIN.0,
        ..SPEC_BOUNDS.disk_mib
    };
    for (field, value, bounds) in [
        ("vcpus", role.vcpus, SPEC_BOUNDS.vcpus),
        ("memory_mib", role.memory_mib.0, SPEC_BOUNDS.memory_mib),
        ("disk_mib", role.disk_mib.0, disk_bounds),
    ] {
        if !bounds.contains(value) {
            return Err(format!("`{field}` must be {} to {}", bounds.min, bounds.max));
        }
    }
    if role.interfaces.len() > INTERFACES_MAX {
        return Err(format!("it has more than {INTERFACES_MAX} interfaces"));
    }

    let is_known = |name: &&String| template.roles.iter().any(|other| other.name == **name);
    let unknown = role.after.iter().find(|name| !is_known(name));
    unknown.map_or(Ok(()), |name| {
        Err(format!("`after` names the unknown role {name:?}"))
    })
}

/// Returns a role's members. A single one has the role's name, and several are numbered.
fn expand(role: &Role) -> Result<Vec<Node>, Mistake> {
    let members = role.members.unwrap_or(1);
    if members == 0 || members as usize > NODES_MAX {
        return Err(format!("`members` must be 1 to {NODES_MAX}"));
    }

    let member = |offset: u32| {
        let resolve = |(position, interface)| resolve_interface(interface, position, offset);
        let mut interfaces: Vec<_> = role
            .interfaces
            .iter()
            .enumerate()
            .map(resolve)
            .collect::<Result<_, _>>()?;
        if interfaces.is_empty() {
            interfaces.push(NodeInterface::default());
        }

        let name = match members {
            1 => role.name.clone(),
            _ => format!("{}-{}", role.name, offset + 1),
        };
        Ok(Node {
            name,
            role: role.clone(),
            interfaces,
        })
    };
    (0..members).map(member).collect()
}

/// Returns the interface at `position` of the member that has `offset` members before it.
fn resolve_interface(interface: &Interface, position: usize, offset: u32) -> Result<NodeInterface, Mistake> {
    if interface.network == POOL_NETWORK {
        let is_configured = interface.address.is_some() || interface.gateway.is_some();
        if position > 0 || is_configured {
            return Err(
                "only the first interface can be on the pool network, and gets its address by DHCP"
                    .to_owned(),
            );
        }
        return Ok(NodeInterface::default());
    }
    check_name("a network's name", &interface.network)?;

    let parse_address = |text: &String| {
        member_address(text, offset).ok_or_else(|| {
            format!("{text:?} must be an IPv4 address with a prefix length, such as \"10.0.1.10/24\", whose subnet has room for all members")
        })
    };
    let address = interface.address.as_ref().map(parse_address).transpose()?;

    let parse_gateway = |text: &String| {
        let gateway = text.parse().ok();
        let is_reachable = |gateway: &Ipv4Addr| address.is_some_and(|own| is_in_subnet(*gateway, own));
        gateway
            .filter(is_reachable)
            .ok_or_else(|| format!("the gateway {text:?} must be an address in the subnet of `address`"))
    };

    Ok(NodeInterface {
        network: Some(interface.network.clone()),
        address,
        gateway: interface.gateway.as_ref().map(parse_gateway).transpose()?,
    })
}

fn member_address(text: &str, offset: u32) -> Option<(Ipv4Addr, u8)> {
    let (first, prefix) = text.split_once('/')?;
    let first: Ipv4Addr = first.parse().ok()?;
    let prefix = prefix.parse().ok().filter(|prefix| (1..=32).contains(prefix))?;

    let address = Ipv4Addr::from_bits(first.to_bits().checked_add(offset)?);
    is_in_subnet(address, (first, prefix)).then_some((address, prefix))
}

fn is_in_subnet(address: Ipv4Addr, (other, prefix): (Ipv4Addr, u8)) -> bool {
    (address.to_bits() ^ other.to_bits()).leading_zeros() >= u32::from(prefix)
}

fn check_name(what: &str, name: &str) -> Result<(), Mistake> {
    if is_short_name(name) {
        return Ok(());
    }
    Err(format!(
        "{what} must have 1 to {NAME_CHARS_MAX} characters of a-z, 0-9 and -, and start and end with a letter or digit"
    ))
}

fn check_title(title: &str) -> Result<(), Mistake> {
    let is_line = !title.trim().is_empty() && !title.contains(char::is_control);
    if is_line && title.chars().count() <= TITLE_CHARS_MAX {
        return Ok(());
    }
    Err(format!(
        "a title must be one line of 1 to {TITLE_CHARS_MAX} characters"
    ))
}

fn check_script(script: &str, preceding_bytes: usize, bytes_max: usize) -> Result<(), Mistake> {
    if script.contains('\0') || script.len() + preceding_bytes > bytes_max {
        return Err(format!(
            "its script must be text of at most {} KiB",
            bytes_max >> 10
        ));
    }
    Ok(())
}

fn check_unique<'a>(what: &str, mut names: impl Iterator<Item = &'a String>) -> Result<(), Mistake> {
    let mut seen = BTreeSet::new();
    let repeated = names.find(|name| !seen.insert(*name));
    repeated.map_or(Ok(()), |name| {
        Err(format!("more than one {what} is named {name:?}"))
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::labs::BUILT_IN;

    pub const EXAMPLE: &str = r#"
version = 1
name = "shop"

[[roles]]
name = "db"
image = "tiny-linux"
vcpus = 1
memory_mib = 256
disk_mib = 64
member_port = 5432
secrets = ["password", "unshared-key"]

[[roles]]
name = "web"
members = 2
after = ["db"]
image = "tiny-linux"
vcpus = 1
memory_mib = 128
disk_mib = 64
interfaces = [{ network = "inside", address = "10.0.2.11/24", gateway = "10.0.2.1" }]
script = "env"

[[checks]]
name = "up"
title = "It answers"
from = "web-1"
without = ["web-2"]
script = "true"
"#;

    #[test]
    fn members_are_numbered_and_get_consecutive_addresses() {
        let lab = LabDefinition::parse(EXAMPLE).unwrap().describe(false);

        let nodes: Vec<_> = (lab.nodes.iter())
            .map(|node| (node.name.as_str(), node.interfaces[0].address.as_deref()))
            .collect();
        assert_eq!(
            nodes,
            [
                ("db", None),
                ("web-1", Some("10.0.2.11/24")),
                ("web-2", Some("10.0.2.12/24"))
            ]
        );
        assert_eq!(lab.nodes[0].interfaces[0].network, None);
    }

    #[test]
    fn file_saved_on_windows_is_the_same_lab() {
        let saved = format!("\u{feff}{}", EXAMPLE.replace('\n', "\r\n"));
        let describe = |text| LabDefinition::parse(text).unwrap().describe(false);
        assert_eq!(describe(&saved), describe(EXAMPLE));
    }

    #[test]
    fn every_built_in_stack_template_is_a_lab() {
        for (name, text) in catalogue::stacks::BUILT_IN {
            assert_eq!(LabDefinition::parse(text).unwrap().name(), name);
        }
    }

    #[test]
    fn built_in_labs_are_complete_in_both_languages() {
        for (name, text) in BUILT_IN {
            let lab = LabDefinition::parse(text).unwrap().describe(true);
            assert_eq!(lab.name, name);

            let of_checks = lab.checks.iter().flat_map(|check| [&check.title, &check.hint]);
            for text in of_checks.chain([&lab.title, &lab.instructions]) {
                assert!(
                    !text.text.is_empty() && text.translations.contains_key("zh-CN"),
                    "{name}: {text:?}"
                );
            }
        }
    }

    #[test]
    fn each_mistake_is_named() {
        for (right, wrong, expected) in [
            ("version = 1", "version = 2", "only `version = 1`"),
            (r#"name = "shop""#, r#"name = "My shop""#, "the lab's name must"),
            ("members = 2", "membrs = 2", "line 16: unknown field `membrs`"),
            ("members = 2", "members = 4294967295", "`members` must be"),
            (
                "memory_mib = 128",
                "memory_mib = 2",
                "role \"web\": `memory_mib` must be 16 to",
            ),
            ("vcpus = 1", "vcpus = 65", "`vcpus` must be 1 to 64"),
            ("tiny-linux", "Tiny Linux", "no image can have the name"),
            ("members = 2", "members = 16", "at most 16 instances"),
            (r#"name = "db""#, r#"name = "web-1""#, "the unknown role \"db\""),
            ("10.0.2.11/24", "10.0.2.11", "with a prefix length"),
            ("10.0.2.11/24", "10.0.2.255/24", "room for all members"),
            ("10.0.2.11/24", "255.255.255.255/1", "the gateway"),
            (r#""10.0.2.1" }"#, r#""10.0.3.1" }"#, "the gateway \"10.0.3.1\""),
            (r#""inside""#, r#""pool""#, "gets its address by DHCP"),
            (r#""inside""#, r#""in; reboot""#, "a network's name must"),
            (r#"from = "web-1""#, r#"from = "web""#, "it has db, web-1, web-2"),
            (r#"["web-2"]"#, r#"["web-1"]"#, "that it cuts off"),
            (r#"script = "true""#, r#"script = " ""#, "its script is empty"),
            (r#"script = "env""#, r#"script = "\u0000""#, "must be text"),
            (
                r#"image = "tiny-linux""#,
                r#"image = "nginx:1""#,
                "not a container's",
            ),
            (
                r#"script = "true""#,
                "script = 'true'\n[translations.de.checks.down]",
                "unknown check \"down\"",
            ),
        ] {
            let error = LabDefinition::parse(&EXAMPLE.replace(right, wrong)).unwrap_err();
            assert!(error.to_string().contains(expected), "{wrong}: {error}");
        }
    }

    #[test]
    fn oversized_and_deeply_nested_files_are_refused() {
        let large = format!("{EXAMPLE}#{}", "x".repeat(LAB_FILE_BYTES_MAX));
        assert!(
            LabDefinition::parse(&large)
                .unwrap_err()
                .to_string()
                .contains("larger than 96 KiB")
        );
        assert!(LabDefinition::parse(&format!("version = {}", "[".repeat(90_000))).is_err());
    }
}
