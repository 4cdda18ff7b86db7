//! The VM generation ID, from whose change a guest learns that its data has gone back in time or is a copy.
//!
//! The ID is derived, so that no operation has to remember to change it: a copy is another instance, and data that goes
//! back starts another [branch](api::Lineage::branch). Agents that know no such ID keep both rules too.

use api::HypervisorKind;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::record::InstanceRecord;

impl InstanceRecord {
    /// Returns the ID for the next launch.
    ///
    /// The derivation must never change: every domain controller would take itself for restored.
    pub fn vm_generation_id(&self) -> Uuid {
        // Clients choose instance IDs, and may use one again.
        let digest = Sha256::new()
            .chain_update(self.id.as_bytes())
            .chain_update(self.created_at.unix_ms().to_be_bytes())
            .chain_update(self.intent.lineage.branch().as_bytes())
            .finalize();

        let first_half = digest.iter().take(16);
        Uuid::from_u128(first_half.fold(0, |id, byte| id << 8 | u128::from(*byte)))
    }

    /// Returns the ID that the running guest was launched with, if it has one.
    pub(super) fn launched_vm_generation_id(&self) -> Option<Uuid> {
        let launch = self.launch.as_ref()?;
        if launch.ended || launch.hypervisor.kind != HypervisorKind::Qemu {
            return None;
        }
        self.pinned_qemu_setting("vm_generation_id")?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use api::{Ancestor, Timestamp};
    use serde_json::json;

    use super::*;
    use crate::state::manifest::InstanceManifest;
    use crate::state::testing::{launch, record};

    /// Returns the record on a host that takes the instance over, with or without all of its writes.
    fn taken_over(record: &InstanceRecord, is_complete: bool) -> InstanceRecord {
        let manifest = serde_json::to_string(&InstanceManifest::from_record(record)).unwrap();
        let manifest: InstanceManifest = serde_json::from_str(&manifest).unwrap();
        let mut next = manifest.into_record().unwrap();

        let base = Ancestor {
            is_complete,
            ..next.complete_term(Timestamp::default())
        };
        next.intent.lineage.start_term(base, Uuid::now_v7());
        next.intent.epoch += 1;
        next.intent.power_on();
        next
    }

    fn rolled_back(record: &InstanceRecord) -> InstanceRecord {
        let mut next = record.clone();
        let lineage = &mut next.intent.lineage;
        lineage.record_rollback(Uuid::now_v7(), Timestamp::default());
        next
    }

    #[test]
    fn id_stays_while_no_write_is_lost() {
        let original = record(512, 64);
        for before in [rolled_back(&original), taken_over(&original, false), original] {
            let after = taken_over(&taken_over(&before, true), true);
            assert_eq!(after.vm_generation_id(), before.vm_generation_id());
        }
    }

    #[test]
    fn each_copy_and_each_step_back_gets_an_id_of_its_own() {
        let original = record(512, 64);
        let copy = InstanceRecord {
            id: Uuid::now_v7(),
            ..original.clone()
        };
        let recreated = InstanceRecord {
            created_at: Timestamp::from_unix_ms(1).unwrap(),
            ..original.clone()
        };

        let records = [
            copy,
            recreated,
            rolled_back(&original),
            rolled_back(&rolled_back(&original)),
            // The same backup, restored twice.
            taken_over(&original, false),
            taken_over(&original, false),
            original,
        ];
        let ids: BTreeSet<Uuid> = records.iter().map(InstanceRecord::vm_generation_id).collect();
        assert_eq!(ids.len(), records.len());
    }

    #[test]
    fn derivation_is_the_same_in_every_release() {
        let record = InstanceRecord {
            id: Uuid::from_u128(7),
            created_at: Timestamp::from_unix_ms(1_000).unwrap(),
            ..record(512, 64)
        };
        assert_eq!(
            record.vm_generation_id().to_string(),
            "a006b646-f918-3c7c-8ae1-c634e1f6f719"
        );
    }

    #[test]
    fn only_a_running_guest_with_the_device_reports_an_id() {
        let id = Uuid::from_u128(7);
        for (pinned, has_ended, expected) in [
            (json!({"vm_generation_id": id}), false, Some(id)),
            (json!({"vm_generation_id": id}), true, None),
            (json!({}), false, None),
        ] {
            let mut record = record(512, 64);
            record.launch = Some(launch(1, has_ended));
            record.hardware.insert("qemu".to_owned(), pinned);
            assert_eq!(record.to_api().vm_generation_id, expected);
        }
    }
}
