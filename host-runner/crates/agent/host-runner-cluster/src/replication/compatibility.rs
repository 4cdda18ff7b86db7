//! Keeps an instance from reaching a host whose agent would drop part of it. An older agent stores a replica with
//! members that it does not know, and ignores them when it starts the instance.

use api::client::{Client, RequestContext};
use api::compatibility::{AgentTooOld, InstancePart, parts_of_spec};
use api::{ApiRevision, HostInfo, PoolArrival};

use super::{ReplicationError, ReplicationManager, snapshot_memory};
use crate::state::db::{InstanceRecord, SnapshotRecord};

const CONTAINER_LAYER: InstancePart = InstancePart::new("container's files", ApiRevision::V0_5);
const SNAPSHOT_MEMORY: InstancePart = InstancePart::new("snapshots' saved memory", ApiRevision::V0_5);

/// Fails if the destination of a move to another pool would drop part of the instance.
pub(super) fn check_arrival_keeps(arrival: &PoolArrival, record: &InstanceRecord) -> Result<(), AgentTooOld> {
    let revision = arrival.api_revision.unwrap_or(ApiRevision::UNSTATED);
    let parts = parts_of_record(record, true);
    AgentTooOld::check(&record.spec.name, &parts, "the destination host", revision)
}

impl ReplicationManager {
    /// Fails if the agent of a host in this pool is not supported or would drop part of the instance, or if the host
    /// lacks one of its LAN networks.
    pub(super) fn check_host_keeps(
        &self,
        host: &HostInfo,
        record: &InstanceRecord,
    ) -> Result<(), ReplicationError> {
        let name = self.host_name(host.id);
        host.check_supported(&name).map_err(ReplicationError::Refused)?;

        let is_migration = record
            .active_migration()
            .is_some_and(|migration| migration.destination == host.id);
        let parts = parts_of_record(record, is_migration);
        AgentTooOld::check(&record.spec.name, &parts, &name, host.revision())?;

        let networks = host.lan_networks_for(&record.spec, &name);
        networks
            .map(drop)
            .map_err(|error| ReplicationError::Refused(error.to_api()))
    }

    /// Fails if the agent behind `client` would drop part of the instance. Every transfer checks this, because the
    /// instance may have been edited since the request. The answer is never stored: an agent can be downgraded.
    pub(super) async fn check_receiver_keeps(
        &self,
        client: &Client,
        record: &InstanceRecord,
    ) -> Result<(), ReplicationError> {
        if parts_of_record(record, record.active_migration().is_some()).is_empty() {
            return Ok(());
        }

        let context = RequestContext::generate();
        let leaves_pool = record
            .active_migration()
            .is_some_and(|migration| migration.arrival.is_some());
        if leaves_pool {
            Ok(check_arrival_keeps(&client.own_arrival(&context).await?, record)?)
        } else {
            self.check_host_keeps(&client.snapshot(&context).await?.host, record)
        }
    }
}

/// Returns the parts of an instance that a supported agent may not know. A migration takes more than a replica.
fn parts_of_record(record: &InstanceRecord, is_migration: bool) -> Vec<InstancePart> {
    let mut parts = parts_of_spec(&record.spec);
    parts.extend(record.pending_spec().iter().flat_map(parts_of_spec));

    let has_recreated_snapshot = |snapshot: &SnapshotRecord| {
        snapshot.is_user_snapshot()
            && snapshot.container_layer.is_some()
            && snapshot.container_layer != record.container_layer()
    };
    if record.has_recreated_container() || record.snapshots.iter().any(has_recreated_snapshot) {
        parts.push(CONTAINER_LAYER);
    }

    if is_migration && record.snapshots.iter().any(snapshot_memory::has_memory) {
        parts.push(SNAPSHOT_MEMORY);
    }

    parts
}

#[cfg(test)]
mod tests {
    use serde::de::value::Error;
    use serde::de::{DeserializeOwned, Error as _, Visitor};
    use serde::{Deserializer, forward_to_deserialize_any};

    use super::*;
    use crate::state::db::{AppRecord, InstanceIntent, ReplicationJob, SnapshotJob};
    use crate::state::manifest::InstanceManifest;
    use crate::state::testing::record;

    fn dropped_by(revision: ApiRevision, record: &InstanceRecord) -> Vec<&'static str> {
        let refusal = AgentTooOld::check("a", &parts_of_record(record, true), "b", revision).err();
        refusal.map(|refusal| refusal.parts).unwrap_or_default()
    }

    #[test]
    fn plain_instance_goes_to_every_agent() {
        assert!(dropped_by(ApiRevision::OLDEST_SUPPORTED, &record(512, 64)).is_empty());
    }

    #[test]
    fn recreated_container_stays_away_from_release_0_4() {
        let mut record = record(512, 64);
        "nginx:1".clone_into(&mut record.spec.image);
        assert!(dropped_by(ApiRevision::V0_4, &record).is_empty());

        record.set_container_layer(Some("second".to_owned()));
        assert_eq!(dropped_by(ApiRevision::V0_4, &record), [CONTAINER_LAYER.label]);
    }

    #[test]
    fn saved_memory_prevents_a_migration_to_release_0_4_but_no_replica_there() {
        let mut snapshot =
            SnapshotRecord::requested(uuid::Uuid::nil(), String::new(), api::Timestamp::default());
        snapshot.layers = vec!["layer-1.raw".to_owned()];
        snapshot.info.memory_mib = Some(api::Mib(1));
        let mut record = record(512, 64);
        record.snapshots.push(snapshot);

        assert_eq!(dropped_by(ApiRevision::V0_4, &record), [SNAPSHOT_MEMORY.label]);
        assert!(dropped_by(ApiRevision::V0_5, &record).is_empty());
        assert!(parts_of_record(&record, false).is_empty());
    }

    /// Fails with the names of a struct's members.
    struct MemberLister;

    impl<'de> Deserializer<'de> for MemberLister {
        type Error = Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            Err(Error::custom("not a struct"))
        }

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            members: &'static [&'static str],
            _: V,
        ) -> Result<V::Value, Error> {
            Err(Error::custom(members.join(" ")))
        }

        forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
            newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    fn members<T: DeserializeOwned>(name: &str) -> String {
        let listed = T::deserialize(MemberLister).err().unwrap();
        format!("{name}: {listed}\n")
    }

    #[test]
    fn every_member_of_a_manifest_has_been_checked_against_older_agents() {
        // Serde cannot list the members of a struct with a flattened one, so the compiler checks these.
        let SnapshotRecord {
            info: _,
            layers: _,
            deleting: _,
            is_internal: _,
            is_for_backup: _,
            is_replicated: _,
            with_memory: _,
            shape: _,
            memory_origin: _,
            container_image: _,
            container_layer: _,
            after_launch: _,
        } = SnapshotRecord::for_checkpoint(uuid::Uuid::nil(), api::Timestamp::default());

        let found = [
            members::<InstanceManifest>("manifest"),
            members::<InstanceIntent>("intent"),
            members::<ReplicationJob>("replication"),
            members::<SnapshotJob>("snapshot schedule"),
            members::<AppRecord>("app"),
        ]
        .concat();

        assert!(
            found == include_str!("manifest_members.txt"),
            "An older agent would drop a new member. Unless the agent recomputes it, add a part to `parts_of_record`. \
             Then update manifest_members.txt:\n{found}"
        );
    }
}
