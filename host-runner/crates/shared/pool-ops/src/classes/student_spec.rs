//! Derives the spec of a student's instance from a template.
//!
//! Students are root in their instances, so they can read everything that a spec passes to the guest. They must
//! also have no path to each other: a group isolates an instance only on the pool network, and an image may give
//! every instance the same password.

use api::{BootDeviceKind, CloudInitSettings, InstanceSpec, Placement};

use super::{ClassSettings, WithheldSetting};

/// The login in guests with cloud-init. The agent generates a password for each instance.
const GUEST_USER: &str = "student";

/// Returns the spec without a name or a group, and the template's settings that it lacks. `time_zone` is the
/// default for the guests.
pub fn derive(class: &ClassSettings, time_zone: Option<String>) -> (InstanceSpec, Vec<WithheldSetting>) {
    let mut spec = class.template.clone();
    let mut withheld = Vec::new();
    let mut note_if = |condition: bool, setting| withheld.extend(condition.then_some(setting));

    spec.name.clear();
    (spec.note, spec.description) = (None, None);
    spec.placement = Placement {
        group: None,
        service: None,
        revision: 0,
        keeps_data: false,
        ..spec.placement
    };

    if let Some(cloud_init) = &mut spec.first_boot {
        let user_data = cloud_init.user_data.take();
        let has_private_key = user_data
            .as_ref()
            .is_some_and(|text| text.contains("PRIVATE KEY"));
        note_if(
            user_data.is_some() && !class.keep_user_data,
            WithheldSetting::UserData,
        );
        note_if(
            has_private_key && class.keep_user_data,
            WithheldSetting::PrivateKey,
        );
        *cloud_init = CloudInitSettings {
            user: GUEST_USER.to_owned(),
            ssh_keys: Vec::new(),
            time_zone: cloud_init.time_zone.take().or(time_zone),
            user_data: user_data.filter(|_| class.keep_user_data && !has_private_key),
        };
    }

    if let Some(container) = &mut spec.container {
        let count = container.environment.len();
        container
            .environment
            .retain(|_, value| class.keep_user_data && !value.contains("PRIVATE KEY"));
        let withheld = if class.keep_user_data {
            WithheldSetting::PrivateKey
        } else {
            WithheldSetting::UserData
        };
        note_if(container.environment.len() < count, withheld);
    }

    // Every instance can reach open ports, and in user-mode networking also those on the host's loopback.
    note_if(
        !spec.ports.is_empty() || !spec.udp_ports().is_empty(),
        WithheldSetting::PortForwards,
    );
    spec.ports.clear();
    spec.udp_ports = None;
    note_if(
        spec.networks.len() > 1 || spec.networks.iter().any(|nic| nic.lan.is_some()),
        WithheldSetting::Networks,
    );
    spec.networks.truncate(1);
    for nic in &mut spec.networks {
        nic.lan = None;
    }

    if let Some(hardware) = &mut spec.hardware {
        note_if(
            !hardware.shared_folders.is_empty(),
            WithheldSetting::SharedFolders,
        );
        hardware.shared_folders.clear();
        note_if(!hardware.devices.is_empty(), WithheldSetting::Devices);
        hardware.devices.clear();
        hardware.nics.truncate(1);
        for nic in &mut hardware.nics {
            nic.trunk.clear();
        }
        hardware
            .boot_order
            .retain(|device| device.kind != BootDeviceKind::Nic || device.index == 0);
    }
    spec.clear_identity();
    (spec, withheld)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn class(user_data: &str, keep_user_data: bool) -> ClassSettings {
        let template = json!({
            "name": "teacher-1",
            "image": "debian-13",
            "note": "exam answers",
            "description": "exam answers",
            "ports": [{"guest": 22, "open": true}],
            "networks": [{"lan": {}}, {}],
            "placement": {"group": "staff"},
            "first_boot": {"user": "ada", "ssh_keys": ["ssh-ed25519 AAAA ada"], "user_data": user_data},
            "hardware": {
                "nics": [{"mac": "bc:24:11:a3:da:b1", "trunk": [7]}, {"isolated_network": "lab"}],
                "shared_folders": [{"name": "grades"}],
            },
        });
        ClassSettings {
            name: "7b".to_owned(),
            template: serde_json::from_value(template).unwrap(),
            keep_user_data,
            ends_at: None,
        }
    }

    #[test]
    fn students_get_no_secrets_and_no_path_to_each_other() {
        let (spec, withheld) = derive(&class("#cloud-config\npassword: hunter2", false), None);
        let text = serde_json::to_string(&spec).unwrap();
        for private in [
            "teacher", "exam", "staff", "ada", "hunter2", "bc:24", "grades", "\"lab\"",
        ] {
            assert!(!text.contains(private), "{private} is in {text}");
        }
        assert!(spec.ports.is_empty() && spec.hardware().nics.is_empty());
        assert_eq!(spec.networks, [api::NetworkSpec::default()]);
        assert_eq!(spec.first_boot.unwrap().user, GUEST_USER);
        assert_eq!(
            withheld,
            [
                WithheldSetting::UserData,
                WithheldSetting::PortForwards,
                WithheldSetting::Networks,
                WithheldSetting::SharedFolders
            ]
        );
    }

    #[test]
    fn user_data_is_kept_on_request_unless_it_has_a_private_key() {
        let packages = "#cloud-config\npackages: [gcc]";
        let (spec, withheld) = derive(&class(packages, true), None);
        assert_eq!(spec.first_boot.unwrap().user_data.as_deref(), Some(packages));
        assert_eq!(withheld[0], WithheldSetting::PortForwards);

        let (spec, withheld) = derive(
            &class("#!/bin/sh\n-----BEGIN OPENSSH PRIVATE KEY-----", true),
            None,
        );
        assert_eq!(spec.first_boot.unwrap().user_data, None);
        assert_eq!(withheld[0], WithheldSetting::PrivateKey);
    }
}
