//! A copy in a rehearsal: an ordinary instance whose guest has its original's identity, on networks that lead nowhere.
//! See decision 70.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::{
    CreateInstance, HypervisorRequest, InstanceSpec, Mobility, NetworkSpec, NicAttachment, Placement,
    Problem, REHEARSAL_LIFETIME_S, RehearsalCopy, RehearseInstance, Timestamp,
};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::compute::manager::{InstanceError, InstanceManager, marked_for_deletion};
use crate::compute::seal::sealed;
use crate::compute::spec_copy::{restored_copy, spec_of_copy};
use crate::state::db::{ExpiryStep, InstanceRecord, RehearsalRecord, UnixUser};
use crate::state::registry::InstanceRecords;
use crate::state::validation::{check_name, check_range};
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::trusted_now;

const EXPIRY_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The request for one copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOrder {
    pub rehearsal: Uuid,
    pub request: RehearseInstance,
}

impl CopyOrder {
    pub fn new(rehearsal: Uuid, request: RehearseInstance) -> Result<Self, InstanceError> {
        check_name(&request.name)?;
        check_range("lifetime_s", request.lifetime_s, REHEARSAL_LIFETIME_S)?;
        Ok(Self { rehearsal, request })
    }

    pub fn copy_id(&self) -> Uuid {
        api::rehearsal_copy_id(self.rehearsal, self.request.instance)
    }

    /// Turns the record in a backup from `data_at` into that of the copy.
    pub fn restored_copy(
        &self,
        original: InstanceRecord,
        data_at: Timestamp,
        now: Timestamp,
    ) -> InstanceRecord {
        let (spec, mark) = (self.spec(&original), self.mark(&original, data_at, now));

        let mut copy = restored_copy(original, self.copy_id(), spec.name.clone(), now);
        copy.spec = spec;
        copy.join_rehearsal(mark);
        copy
    }

    fn spec(&self, original: &InstanceRecord) -> InstanceSpec {
        let networks: Vec<String> = original.spec.nic_attachments().map(sealed_network).collect();
        let mut spec = spec_of_copy(original.spec.clone(), self.request.name.clone());

        // The name of an isolated network is valid within one group, which is what keeps everyone else out.
        spec.placement = Placement {
            group: Some(api::rehearsal_name(self.rehearsal)),
            mobility: Mobility::Fixed,
            ..Placement::default()
        };
        spec.networks.fill(NetworkSpec::default());
        spec.ports.clear();
        (spec.udp_ports, spec.firewall) = (None, None);

        // Only QEMU has isolated networks.
        spec.engine = HypervisorRequest::Qemu;

        let hardware = spec.hardware_mut();
        hardware.smbios_uuid = original.spec.hardware().smbios_uuid.or(Some(original.id));
        hardware.nics.resize_with(networks.len(), Default::default);
        for (nic, network) in hardware.nics.iter_mut().zip(networks) {
            nic.isolated_network = Some(network);
            nic.trunk.clear();
        }
        spec
    }

    fn mark(&self, original: &InstanceRecord, data_at: Timestamp, now: Timestamp) -> RehearsalRecord {
        let is_on_lan = |attachment| matches!(attachment, NicAttachment::Lan { .. });
        let lan_nic = original.spec.nic_attachments().position(is_on_lan);

        let fixed_address = |nic: &NetworkSpec| nic.lan.as_ref()?.fixed_address.clone();
        let fixed_addresses: Vec<_> = original.spec.networks.iter().map(fixed_address).collect();
        let lan_address = lan_nic.and_then(|index| {
            let fixed = fixed_addresses.get(index)?.as_ref();
            fixed.map(|fixed| fixed.address).or(self.request.lan_address)
        });

        let mut mark = RehearsalRecord {
            copy: RehearsalCopy {
                rehearsal: self.rehearsal,
                original: original.id,
                original_name: original.spec.name.clone(),
                data_at,
                address: original.address().filter(|_| original.spec.is_on_pool_network()),
                lan_address,
                expires_at: now,
                is_expiring: false,
            },
            macs: original.macs.clone(),
            lan_nic,
            fixed_addresses,
            lifetime_s: 0,
        };
        mark.extend(self.request.lifetime_s, now);
        mark
    }
}

/// Returns the isolated network that stands in for the one that a NIC of the original is on.
fn sealed_network(attachment: NicAttachment<'_>) -> String {
    match attachment {
        NicAttachment::Pool => "sealed-pool".to_owned(),
        NicAttachment::Lan {
            network: Some(name), ..
        } => format!("sealed-lan-{name}"),
        NicAttachment::Lan { vlan: None, .. } => "sealed-lan".to_owned(),
        NicAttachment::Lan { vlan: Some(vlan), .. } => format!("sealed-vlan-{vlan}"),
        NicAttachment::Isolated(name) => name.to_owned(),
    }
}

/// Returns a warning for each rehearsal whose copies here are about to be discarded.
pub fn expiry_warnings(records: &InstanceRecords) -> Vec<Problem> {
    let copies = records
        .values()
        .filter(|record| !record.intent.deleting)
        .filter_map(|record| Some(&record.intent.rehearsal.as_ref()?.copy));

    let mut earliest = BTreeMap::new();
    for copy in copies.filter(|copy| copy.is_expiring) {
        let time = earliest.entry(copy.rehearsal).or_insert(copy.expires_at);
        *time = copy.expires_at.min(*time);
    }

    let warning = |(id, expires_at)| Problem::RehearsalExpiring {
        id,
        name: api::rehearsal_name(id),
        expires_at,
    };
    earliest.into_iter().map(warning).collect()
}

impl InstanceManager {
    /// Creates and starts a copy from a snapshot of its original.
    ///
    /// Not cancel-safe; see [`create`](Self::create).
    pub async fn rehearse_snapshot(
        &self,
        order: &CopyOrder,
        snapshot: Uuid,
        caller: UnixUser,
    ) -> Result<(), InstanceError> {
        let original = self.clone_origin(order.request.instance, snapshot).await?;
        if original.intent.rehearsal.is_some() {
            return Err(sealed(&original));
        }

        let now = trusted_now();
        let taken = original.snapshots.iter().find(|other| other.info.id == snapshot);
        let mark = order.mark(&original, taken.map_or(now, |taken| taken.info.taken_at), now);
        let create = CreateInstance {
            generation: 1,
            spec: order.spec(&original),
            start: true,
        };

        let created = self.create_clone(
            (&original, snapshot),
            (order.copy_id(), create),
            Some(mark),
            caller,
        );
        created.await.map(drop)
    }

    /// Lets this host's copies in a rehearsal last for at least `lifetime_s` from now.
    pub async fn extend_rehearsal(&self, rehearsal: Uuid, lifetime_s: u32) -> Result<(), InstanceError> {
        check_range("lifetime_s", lifetime_s, REHEARSAL_LIFETIME_S)?;

        let copies = self.find_copies(|mark| mark.copy.rehearsal == rehearsal).await;
        if copies.is_empty() {
            return Err(InstanceError::NoRehearsal { id: rehearsal });
        }

        let now = trusted_now();
        for id in copies {
            let extended = self.update_intent(id, |current, _| {
                let mut record = current.clone();
                if let Some(mark) = &mut record.intent.rehearsal {
                    mark.extend(lifetime_s, now);
                }
                Ok(Some(record))
            });
            extended.await?;
        }
        Ok(())
    }

    /// Warns of the copies whose time is running out, and then discards them, until `stop` is cancelled.
    pub async fn run_rehearsal_expiry(self: Arc<Self>, stop: CancellationToken) {
        let mut passes = Periodic::fixed_delay(EXPIRY_POLL_INTERVAL, &stop);
        while passes.next_pass().await {
            let now = trusted_now();
            for id in self.find_copies(|mark| mark.due_step(now).is_some()).await {
                // Decided again under the lock, or an extension that was just confirmed could be lost.
                let stepped = self.update_intent(id, |current, _| Ok(expire(current, now)));
                if let Err(error) = stepped.await {
                    tracing::warn!(instance = %id, %error, "cannot expire a copy in a rehearsal");
                }
            }
        }
    }

    async fn find_copies(&self, matches: impl Fn(&RehearsalRecord) -> bool) -> Vec<Uuid> {
        let find = |records: &InstanceRecords| {
            let existing = records.values().filter(|record| !record.intent.deleting);
            let found = existing.filter(|record| record.intent.rehearsal.as_deref().is_some_and(&matches));
            found.map(|record| record.id).collect()
        };
        self.registry.read(find).await
    }
}

/// Returns the record after the step of its expiry that is due, if any.
fn expire(current: &InstanceRecord, now: Timestamp) -> Option<InstanceRecord> {
    let mut record = current.clone();
    let mark = record.intent.rehearsal.as_mut()?;

    match mark.due_step(now)? {
        ExpiryStep::Warn => mark.warn(now),
        ExpiryStep::Discard => record = marked_for_deletion(current),
    }
    Some(record)
}

#[cfg(test)]
mod tests {
    use api::RehearsalSource;
    use serde_json::{from_value, json};

    use super::*;
    use crate::compute::seal::check_stays_sealed;
    use crate::state::testing::record;
    use crate::state::validation::check_create;

    /// Returns an instance with every kind of access, and its copy.
    fn original_and_copy() -> (InstanceRecord, InstanceRecord) {
        let fixed = json!({"address": "192.0.2.7", "prefix_len": 24, "dns": ["192.0.2.2"]});
        let dmz = json!({"network": "dmz", "fixed_address": fixed});
        let mut original = record(512, 64);
        original.spec = from_value(json!({
            "name": "files", "image": "debian",
            "placement": {"group": "office"},
            "ports": [{"guest": 445, "host": 445, "open": true}],
            "networks": [{}, {"lan": {}}, {"lan": {"vlan": 20}}, {}, {"lan": dmz}],
            "hardware": {
                "nics": [{}, {"mac": "bc:24:11:a3:da:b1", "trunk": [7]}, {}, {"isolated_network": "lan"}],
                "devices": [{"bus": "pci", "model": "8086:1521"}],
                "shared_folders": [{"name": "projects"}],
            },
        }))
        .unwrap();

        let request = RehearseInstance {
            instance: original.id,
            name: "files-rehearsal".to_owned(),
            source: RehearsalSource::Snapshot(Uuid::nil()),
            lifetime_s: 60,
            lan_address: Some([192, 168, 1, 9].into()),
        };
        let order = CopyOrder::new(Uuid::now_v7(), request).unwrap();
        let copy = order.restored_copy(original.clone(), Timestamp::default(), Timestamp::default());
        (original, copy)
    }

    #[test]
    fn copy_has_the_identity_of_its_original_on_networks_of_its_own() {
        let (original, copy) = original_and_copy();

        let networks: Vec<_> = copy.spec.nic_attachments().collect();
        let expected = [
            "sealed-pool",
            "sealed-lan",
            "sealed-vlan-20",
            "lan",
            "sealed-lan-dmz",
        ];
        assert_eq!(networks, expected.map(NicAttachment::Isolated));
        assert_eq!(copy.spec.hardware().smbios_uuid, Some(original.id));
        assert!(api::is_rehearsal_copy(copy.id, &copy.spec));
        check_stays_sealed(&copy).unwrap();

        let mark = copy.intent.rehearsal.unwrap();
        assert_eq!(mark.macs, original.macs);
        assert_eq!(
            [1, 2].map(|nic| mark.lan_address_of(nic).map(|lease| lease.address)),
            [Some([192, 168, 1, 9].into()), None]
        );
        assert_eq!(
            mark.lan_address_of(4),
            original.spec.lans().last().unwrap().fixed_address
        );

        let request = CreateInstance {
            generation: 1,
            spec: copy.spec,
            start: true,
        };
        check_create(&request).unwrap();
    }

    #[test]
    fn no_change_opens_the_seal() {
        type Change = fn(&mut InstanceRecord, &InstanceSpec);
        let changes: [Change; 7] = [
            |copy, _| copy.spec.hardware_mut().nics[0].isolated_network = None,
            |copy, original| copy.spec.networks[1] = original.networks[1].clone(),
            |copy, original| copy.spec.placement = original.placement.clone(),
            |copy, original| copy.spec.hardware_mut().devices = original.hardware().devices.clone(),
            |copy, _| copy.spec.hardware_mut().shared_folders[0].read_only = false,
            |copy, original| copy.intent.pending_hardware = Some(Box::new(original.hardware_config())),
            |copy, _| copy.intent.reinstalled_as = Some(Uuid::nil()),
        ];

        for (number, change) in changes.into_iter().enumerate() {
            let (original, mut copy) = original_and_copy();
            change(&mut copy, &original.spec);
            assert!(check_stays_sealed(&copy).is_err(), "change {number}");
        }
    }
}
