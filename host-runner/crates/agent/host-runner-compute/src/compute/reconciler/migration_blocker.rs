//! Keeps track of what prevents a running guest's live migration, so that previews know it.

use api::MigrationBlocker;

use crate::hypervisor::Guest;
use crate::state::db::InstanceRecord;

/// The hypervisor's last answer for one guest.
#[derive(Debug, Default)]
pub struct BlockerProbe {
    /// The generation of the spec at that time. Only a change to the spec changes the guest's devices.
    generation: Option<u32>,
    reason: Option<MigrationBlocker>,
}

impl BlockerProbe {
    /// Asks the hypervisor, unless its last answer still holds.
    pub async fn refresh(&mut self, record: &InstanceRecord, guest: &mut dyn Guest) {
        let awaits_disks = record.intent.disks_before.is_some();
        if self.generation == Some(record.generation) || awaits_disks {
            return;
        }

        match guest.migration_blocker().await {
            Ok(reason) => (self.generation, self.reason) = (Some(record.generation), reason),
            Err(error) => tracing::debug!(%error, "cannot tell whether the guest can migrate live"),
        }
    }

    pub fn reason(&self) -> Option<MigrationBlocker> {
        self.reason
    }
}
