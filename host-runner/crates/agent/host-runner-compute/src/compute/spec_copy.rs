//! A copy that exists beside its original: a clone, or a backup that is restored as a new instance.
//!
//! Its guest takes itself for the original. So a clone is stopped unless the request starts it, and a restored copy,
//! which is there to be looked at, starts disconnected.

use api::{HypervisorRequest, InstanceSpec, PortForwardSpec};
use uuid::Uuid;

use crate::state::db::{InstanceIntent, InstanceRecord};

/// Returns `spec` under `name`, without anything that would let the copy take the original's place or write to its data.
pub fn spec_of_copy(mut spec: InstanceSpec, name: String) -> InstanceSpec {
    spec.name = name;
    // A service would route requests to the copy, or delete it as a surplus member.
    spec.placement.leave_service();
    make_ports_private(&mut spec);
    spec.clear_identity();

    if let Some(hardware) = &mut spec.hardware {
        hardware.devices.clear();
        for folder in &mut hardware.shared_folders {
            folder.read_only = true;
        }
    }
    spec
}

/// An open forward would get the original's port number whenever that is free, and with it the original's clients.
pub fn make_ports_private(spec: &mut InstanceSpec) {
    for port in spec.all_ports_mut() {
        *port = PortForwardSpec {
            guest: port.guest,
            ..PortForwardSpec::default()
        };
    }
}

/// Returns whether an instance can run without its network. Only QEMU can unplug a cable.
pub fn can_disconnect(spec: &InstanceSpec) -> bool {
    spec.engine != HypervisorRequest::Microvm && !spec.limits_network()
}

/// Disconnects all NICs, if that is possible.
pub(super) fn disconnect(spec: &mut InstanceSpec) {
    let count = spec.networks.len();
    if count == 0 || !can_disconnect(spec) {
        return;
    }

    let nics = &mut spec.hardware_mut().nics;
    nics.resize_with(count, Default::default);
    for nic in nics {
        nic.disconnected = true;
    }
}

/// Turns the record in a backup into that of a new instance. Like a clone, it has no replica, HA or schedules.
pub fn restored_copy(
    original: InstanceRecord,
    id: Uuid,
    name: String,
    now: api::Timestamp,
) -> InstanceRecord {
    let mut spec = spec_of_copy(original.spec, name);
    disconnect(&mut spec);

    InstanceRecord {
        id,
        spec,
        intent: InstanceIntent {
            run: original.intent.run,
            epoch: original.intent.epoch,
            lineage: original.intent.lineage,
            app: original.intent.app.map(|app| app.for_copy()),
            ..InstanceIntent::stopped()
        },
        launch: None,
        macs: Vec::new(),
        created_at: now,
        ..original
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::state::db::ReplicationJob;
    use crate::state::manifest::InstanceManifest;
    use crate::state::testing::{launch, record};

    #[test]
    fn copy_inherits_nothing_that_acts_as_the_original() {
        let original = json!({
            "name": "web", "image": "debian", "placement": {"service": Uuid::from_u128(1)},
            "ports": [{"guest": 80, "host": 8080, "open": true}], "udp_ports": [{"guest": 53, "open": true}],
            "networks": [{}, {"lan": {"network": "dmz", "fixed_address": {"address": "192.0.2.7", "prefix_len": 24}}}],
            "hardware": {
                "smbios_uuid": Uuid::from_u128(2), "nics": [{"mac": "bc:24:11:00:00:0a"}],
                "shared_folders": [{"name": "media"}],
            },
        });
        let copy = json!({
            "name": "copy", "image": "debian", "ports": [{"guest": 80}], "udp_ports": [{"guest": 53}],
            "networks": [{}, {"lan": {"network": "dmz"}}],
            "hardware": {"shared_folders": [{"name": "media", "read_only": true}]},
        });

        assert_eq!(
            spec_of_copy(from_value(original).unwrap(), "copy".to_owned()),
            from_value::<InstanceSpec>(copy).unwrap()
        );
    }

    #[test]
    fn restored_copy_is_disconnected_and_has_no_ha() {
        for (engine, is_disconnected) in [
            (HypervisorRequest::Auto, true),
            (HypervisorRequest::Microvm, false),
        ] {
            let mut original = record(512, 1_000);
            let settings = json!({"machine": Uuid::from_u128(1), "every_minutes": 15, "failover": true});
            original.spec.engine = engine;
            original.launch = Some(launch(1, false));
            original.intent.replication = Some(ReplicationJob::new(from_value(settings).unwrap()));
            original.intent.ha_protected = true;
            // It would connect the NIC at the first start.
            original.intent.pending_hardware = Some(Box::new(original.spec.hardware_config()));

            let copy = restored_copy(
                original,
                Uuid::now_v7(),
                "copy".to_owned(),
                api::Timestamp::default(),
            );

            assert_eq!((&copy.intent, &copy.launch), (&InstanceIntent::stopped(), &None));
            assert_eq!(copy.spec.is_disconnected(), is_disconnected);
            assert_eq!(can_disconnect(&copy.spec), is_disconnected);
            assert!(
                InstanceManifest::from_record(&copy).into_record().is_some(),
                "it is valid"
            );
        }
    }
}
