//! Keeps a service from replacing the members that are being restored from their backups.
//!
//! The restore of a pool brings a service back at once, and its members hours later. An empty member would take the
//! name of the real one, and serve in its place. The pool record `awaited-members/SERVICE/INSTANCE` has that name.

use api::{ApiError, ErrorCode, HostSnapshot, PlannedRestore, PoolRecord, Service};
use serde_json::{Value, json};
use uuid::Uuid;

use super::ServiceManager;
use super::stateful::member_ordinal;
use crate::cluster::records::RecordStore;

fn key_prefix(service: Uuid) -> String {
    format!("awaited-members/{service}/")
}

/// Returns the record that makes a service wait for one member.
pub fn awaiting(records: &RecordStore, service: Uuid, member: Uuid, name: &str) -> PoolRecord {
    records.note(&format!("{}{member}", key_prefix(service)), json!(name))
}

/// Returns the records that make `services` wait for the members that a plan selects, and for no other of its instances.
pub fn changes(records: &RecordStore, services: &[Service], instances: &[PlannedRestore]) -> Vec<PoolRecord> {
    let mut changes = Vec::new();
    for service in services {
        for member in instances
            .iter()
            .filter(|entry| member_ordinal(service, &entry.name).is_some())
        {
            let key = format!("{}{}", key_prefix(service.id), member.id);
            let awaited = (member.is_selected && member.new_name.is_none()).then(|| member.name.clone());
            if records.get::<String>(&key) != awaited {
                changes.push(records.note(&key, json!(awaited)));
            }
        }
    }
    changes
}

impl ServiceManager {
    /// Returns why a service has to wait. Ends the wait for members that have arrived or were given up.
    pub(super) async fn wait_for_restore(
        &self,
        service: &Service,
        snapshots: &[HostSnapshot],
    ) -> Option<ApiError> {
        let prefix = key_prefix(service.id);
        let mut awaited = None;
        let mut ended = Vec::new();
        for record in self.mesh.records.list(&prefix) {
            let Some(name) = record.parse::<String>() else {
                continue;
            };
            let id = record.key.strip_prefix(&prefix).and_then(|id| id.parse().ok());
            if id.is_some_and(|id| self.is_outstanding(id, snapshots)) {
                awaited = Some(name);
            } else {
                ended.push(self.mesh.records.note(&record.key, Value::Null));
            }
        }

        if !ended.is_empty()
            && let Err(error) = self.mesh.publish(ended).await
        {
            tracing::warn!(%error, "cannot record that a member was restored");
        }

        let name = awaited?;
        let message = format!(
            "waiting for {name} to be restored from its backup; to get an empty member instead, give it up as a lost instance, or restore the pool again without {name}"
        );
        Some(ApiError::new(ErrorCode::BackupFailed, message).with("name", name))
    }

    fn is_outstanding(&self, id: Uuid, snapshots: &[HostSnapshot]) -> bool {
        let mut instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        let has_arrived = instances.any(|instance| instance.id == id);

        // By the date, because a stateless member counts as deleted as soon as its former host is removed.
        let pool = self.host_info.cluster_config().ok();
        let entry = pool.and_then(|pool| self.mesh.instance_register.get(id, &pool));
        !has_arrived && entry.is_none_or(|entry| entry.deleted_at.is_none())
    }
}
