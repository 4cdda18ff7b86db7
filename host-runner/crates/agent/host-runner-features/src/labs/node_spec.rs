//! Turns a lab's node into the spec of one student's instance. Performs no I/O.

use std::fmt::Write as _;

use api::{
    CloudInitSettings, DiskSpec, HypervisorRequest, InstanceSpec, LAB_SCRIPT_HEADER, NetworkSpec,
    NicHardware, User,
};
use catalogue::stacks::script_preamble;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::definition::{LabDefinition, Node, NodeInterface};
use super::file::Role;

/// The login in guests with cloud-init, as in a class's other instances.
const GUEST_USER: &str = "student";
const TAG: &str = "lab";
/// As in a stack, dependent roles do not receive a secret whose name starts with this.
const UNSHARED_PREFIX: &str = "unshared-";
/// cloud-init runs a role's script once, and those in this directory at every boot.
const PER_BOOT_DIR: &str = "/var/lib/cloud/scripts/per-boot";

pub fn instance_name(student: &User, node: &str) -> String {
    format!("{}-{node}", student.spec.name)
}

/// Returns the name that an instance has within a student's lab.
pub fn node_name<'a>(student: &User, instance_name: &'a str) -> &'a str {
    let rest = instance_name.strip_prefix(&student.spec.name);
    rest.and_then(|rest| rest.strip_prefix('-'))
        .unwrap_or(instance_name)
}

/// Returns a node that a student adds. It has the image and the size of `like`, but no script.
pub fn added_node(name: &str, like: &Node, network: &str) -> Node {
    Node {
        name: name.to_owned(),
        role: Role {
            name: name.to_owned(),
            image: like.role.image.clone(),
            vcpus: like.role.vcpus,
            memory_mib: like.role.memory_mib,
            disk_mib: like.role.disk_mib,
            ..Role::default()
        },
        interfaces: vec![NodeInterface {
            network: Some(network.to_owned()),
            ..NodeInterface::default()
        }],
    }
}

/// One student's copy of a lab.
#[derive(Debug, Clone, Copy)]
pub struct CopyBlueprint<'a> {
    pub lab: &'a LabDefinition,
    pub student: &'a User,
    /// The roles' passwords derive from it, so an instance that is created later gets the same ones.
    pub seed: Uuid,
}

impl CopyBlueprint<'_> {
    pub fn spec(&self, node: &Node) -> InstanceSpec {
        let role = &node.role;
        let name = instance_name(self.student, &node.name);
        let mut spec = InstanceSpec::new(name, &role.image, role.vcpus, role.memory_mib);
        spec.disks = vec![DiskSpec::new(role.disk_mib)];
        spec.note = Some(self.student.spec.display_name.clone()).filter(|name| !name.is_empty());
        spec.tags = Some(vec![TAG.to_owned()]);

        // The name of an isolated network is valid within one group, which is what keeps students apart.
        spec.placement.group = Some(self.student.group.clone());
        spec.networks = vec![NetworkSpec::default(); node.interfaces.len()];
        let nic = |interface: &NodeInterface| NicHardware {
            isolated_network: interface.network.clone(),
            ..NicHardware::default()
        };
        spec.hardware_mut().nics = node.interfaces.iter().map(nic).collect();
        spec.hardware_mut().normalize();

        // Only QEMU has cables and a channel for the checks.
        spec.engine = HypervisorRequest::Qemu;
        spec.first_boot = Some(CloudInitSettings {
            user: GUEST_USER.to_owned(),
            ssh_keys: Vec::new(),
            time_zone: None,
            user_data: Some(self.script(node)),
        });
        spec
    }

    /// Everything but the roles' own scripts and parameters is a validated name, a number or an address, so nothing
    /// here needs quoting.
    fn script(&self, node: &Node) -> String {
        let template = &self.lab.template;
        let is_defined = self.lab.node(&node.name).is_some();
        let preamble = script_preamble(&template.parameters, &template.common_script);

        let header = format!("{LAB_SCRIPT_HEADER}{}\n", template.name);
        let per_boot = format!(
            "mkdir -p {PER_BOOT_DIR}\n\
             cat >{PER_BOOT_DIR}/lab <<'PER_BOOT'\n{}PER_BOOT\n\
             chmod +x {PER_BOOT_DIR}/lab\n\
             {PER_BOOT_DIR}/lab\n",
            Self::per_boot_script(node)
        );
        let preamble = if is_defined { &preamble } else { "" };

        [
            &header,
            &per_boot,
            &self.variables(node),
            preamble,
            &node.role.script,
        ]
        .concat()
    }

    fn per_boot_script(node: &Node) -> String {
        let mut script = include_str!("interface.sh").to_owned();

        // Writing to a String cannot fail.
        for (position, interface) in (1..).zip(&node.interfaces) {
            if let Some(address) = interface.address_text() {
                let gateway = interface
                    .gateway
                    .map(|gateway| gateway.to_string())
                    .unwrap_or_default();
                let _ = writeln!(script, "configure {position} {address} {gateway}");
            }
        }

        // The prompt then matches the diagram and the instructions. On the pool network, other instances know the
        // guest by its instance's name instead.
        if node
            .interfaces
            .iter()
            .all(|interface| interface.network.is_some())
        {
            let _ = writeln!(
                script,
                "hostname {0}\ngrep -q ' {0}$' /etc/hosts || echo '127.0.1.1 {0}' >>/etc/hosts",
                node.name
            );
        }
        script
    }

    /// Returns the variables that a stack's member gets.
    fn variables(&self, node: &Node) -> String {
        let mut exports = String::new();
        let mut export = |name: &str, value: &str| {
            let name = name.to_ascii_uppercase().replace('-', "_");
            let _ = writeln!(exports, "export MILLPOND_{name}='{value}'");
        };
        export("stack", self.lab.name());
        export("role", &node.role.name);
        export("member", &instance_name(self.student, &node.name));

        let is_own = |role: &Role| role.name == node.role.name;
        let roles = self.lab.template.roles.iter();
        for role in roles.filter(|role| is_own(role) || node.role.after.contains(&role.name)) {
            let members = self
                .lab
                .nodes
                .iter()
                .filter(|member| member.role.name == role.name);
            let names: Vec<String> = members
                .map(|member| instance_name(self.student, &member.name))
                .collect();
            export(&format!("{}_members", role.name), &names.join(" "));

            if let Some(port) = role.member_port {
                export(&format!("{}_port", role.name), &port.to_string());
            }
            for secret in
                (role.secrets.iter()).filter(|name| is_own(role) || !name.starts_with(UNSHARED_PREFIX))
            {
                export(
                    &format!("{}_{secret}", role.name),
                    &self.secret(&role.name, secret),
                );
            }
        }
        exports
    }

    fn secret(&self, role: &str, name: &str) -> String {
        let digest = Sha256::digest(format!("{}/{role}/{name}", self.seed));
        let number = (digest.iter().take(16)).fold(0, |number: u128, byte| (number << 8) | u128::from(*byte));
        format!("{number:032x}")
    }
}

#[cfg(test)]
pub(super) mod tests {
    use api::{CreateInstance, UserRole, UserSpec};

    use super::*;
    use crate::labs::definition::tests::EXAMPLE;
    use crate::state::validation::check_create;
    use crate::sys::clock::now;

    pub fn student(name: &str) -> User {
        User {
            id: Uuid::now_v7(),
            spec: UserSpec::new(name, UserRole::Owner),
            group: format!("{name}-1"),
            created_at: now(),
            changed_at: now(),
        }
    }

    fn specs(text: &str, student: &User) -> Vec<InstanceSpec> {
        let lab = &LabDefinition::parse(text).unwrap();
        let blueprint = CopyBlueprint {
            lab,
            student,
            seed: student.id,
        };
        lab.nodes.iter().map(|node| blueprint.spec(node)).collect()
    }

    fn variable(spec: &InstanceSpec, name: &str) -> Option<String> {
        let script = spec.first_boot.as_ref()?.user_data.as_ref()?;
        let prefix = format!("export MILLPOND_{name}=");
        script
            .lines()
            .find_map(|line| line.strip_prefix(&prefix))
            .map(str::to_owned)
    }

    #[test]
    fn instances_are_valid_and_in_the_students_group_even_with_the_longest_names() {
        let student = student(&"a".repeat(api::USER_NAME_CHARS_MAX));
        let text = EXAMPLE.replace("web", &"w".repeat(24));

        for spec in specs(&text, &student) {
            let request = CreateInstance {
                generation: 1,
                spec: spec.clone(),
                start: true,
            };
            check_create(&request).unwrap();
            assert_eq!(
                (spec.lab(), spec.placement.group.as_ref()),
                (Some("shop"), Some(&student.group))
            );
        }
    }

    #[test]
    fn passwords_reach_dependent_roles_and_differ_between_students() {
        let [mei, ada] = ["mei", "ada"].map(|name| specs(EXAMPLE, &student(name)));

        let password = variable(&mei[0], "DB_PASSWORD").unwrap();
        assert_eq!(variable(&mei[1], "DB_PASSWORD").unwrap(), password);
        assert_ne!(variable(&ada[0], "DB_PASSWORD").unwrap(), password);

        assert!(variable(&mei[0], "DB_UNSHARED_KEY").is_some());
        assert_eq!(variable(&mei[1], "DB_UNSHARED_KEY"), None);
        assert_eq!(variable(&mei[1], "WEB_MEMBERS").unwrap(), "'mei-web-1 mei-web-2'");
    }
}
