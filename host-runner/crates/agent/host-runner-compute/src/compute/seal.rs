//! Keeps a copy in a [rehearsal](super::rehearsal) away from everything else.

use api::{InstanceSpec, NicAttachment};

use crate::compute::error::InstanceError;
use crate::state::db::InstanceRecord;

/// Refuses a change that would let a copy reach anything outside its rehearsal, or outlast it. Every request passes here.
pub(super) fn check_stays_sealed(record: &InstanceRecord) -> Result<(), InstanceError> {
    let intent = &record.intent;
    let Some(mark) = &intent.rehearsal else {
        return Ok(());
    };

    let group = Some(api::rehearsal_name(mark.copy.rehearsal));
    let is_sealed = |spec: &InstanceSpec| {
        let hardware = spec.hardware();
        let mut nics = spec.nic_attachments();

        spec.placement.group == group
            && nics.all(|nic| matches!(nic, NicAttachment::Isolated(_)))
            && hardware.devices.is_empty()
            && hardware.shared_folders.iter().all(|folder| folder.read_only)
    };
    let has_successor =
        intent.replication.is_some() || intent.migration.is_some() || intent.reinstalled_as.is_some();

    if has_successor || !is_sealed(&record.spec) || !record.pending_spec().as_ref().is_none_or(is_sealed) {
        return Err(sealed(record));
    }
    Ok(())
}

pub fn sealed(record: &InstanceRecord) -> InstanceError {
    let name = record.spec.name.clone();
    InstanceError::Sealed { name }
}
