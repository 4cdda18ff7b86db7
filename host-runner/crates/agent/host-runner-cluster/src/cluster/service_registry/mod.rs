//! Service registry: the definitions of all services in the pool.
//!
//! Every host stores the complete set and gossips it to its peers. There is no leader; conflicting versions
//! are merged deterministically.

mod error;
mod validation;

use std::path::Path;
use std::sync::Arc;

use api::{ApiError, Author, MergedByField as _, OverruledChange, SERVICES_MAX, Service, merge_copies};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

pub use self::error::ServiceError;
pub use self::validation::validate_service;
use crate::cluster::replicated::{Replicated, ReplicatedState};
use crate::state::tombstones::{Deletable as _, Tombstones};
use crate::sys::fs::FileError;
use crate::sys::state_file::BackupClass;

/// Number of entries above which deleted services are dropped. An older agent reads no more of a peer's list.
const LISTED_SERVICES_MAX: usize = 2 * SERVICES_MAX;
/// Bounds what a peer can add. Hosts that created services while they were apart must still converge.
const GOSSIPED_SERVICES_MAX: usize = 4 * SERVICES_MAX;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredServices {
    /// Ordered by ID.
    services: Vec<Service>,
}

impl ReplicatedState for StoredServices {
    type Shared = Vec<Service>;

    const FILE_NAME: &str = "services.json";
    const BACKUP_CLASS: BackupClass = BackupClass::Saved(api::PoolBackupPart::Services);
    const GOVERNS_ACCESS: bool = true;

    fn shared(&self) -> Self::Shared {
        self.services.clone()
    }

    fn merge(&mut self, incoming: Self::Shared, _: &Tombstones) -> Result<(), FileError> {
        let merge = |known: Service, other| known.merged_if(other, |merged| validate_service(merged).is_ok());
        self.services = merge_copies(
            self.services.drain(..).chain(incoming),
            |service| service.id,
            merge,
        );
        Ok(())
    }

    fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.services
            .iter()
            .flat_map(Service::overruled_changes)
            .collect()
    }

    fn dismiss_overruled(&mut self) {
        self.services.iter_mut().for_each(Service::dismiss_overruled);
    }

    fn settle(&mut self, before: &Self, tombstones: &Tombstones) -> Result<(), FileError> {
        tombstones.settle(
            &mut self.services,
            &before.services,
            LISTED_SERVICES_MAX,
            |service| service.id,
        )
    }
}

/// This host's persistent copy of all service definitions.
#[derive(Debug)]
pub struct ServiceRegistry {
    store: Replicated<StoredServices>,
    changed: watch::Sender<()>,
}

impl ServiceRegistry {
    /// Loads the services stored in `state_dir`.
    pub fn open(state_dir: &Path, tombstones: &Arc<Tombstones>) -> Self {
        let changed = watch::Sender::new(());
        let sender = changed.clone();
        let store = Replicated::open(state_dir, tombstones).with_listener(move |_| sender.send_replace(()));
        Self { store, changed }
    }

    /// Returns all services, including deleted ones.
    pub fn list(&self) -> Vec<Service> {
        self.store.shared()
    }

    /// Returns a service, even if it is deleted.
    pub fn get(&self, id: Uuid) -> Option<Service> {
        let stored = self.store.state();
        stored.services.iter().find(|service| service.id == id).cloned()
    }

    /// Returns the generation at which a service was deleted, if it has been dropped from the list since.
    pub fn dropped_generation(&self, id: Uuid) -> Option<u32> {
        let version = self.store.tombstones().version(id)?;
        Some(u32::try_from(version).unwrap_or(u32::MAX))
    }

    /// Merges service definitions. Returns whether the registry changed.
    pub fn merge(&self, incoming: Vec<Service>) -> Result<bool, FileError> {
        self.store.merge(incoming)
    }

    /// Stores this version of a service without its certificate, which the pool's records have taken over.
    ///
    /// The generation stays, so that this cannot undo an edit on another host. The shorter version still wins, also on
    /// a 0.4.0 agent, because of its [rank](api::MergedByField::rank).
    pub fn remove_certificate(&self, mut service: Service) -> Result<(), FileError> {
        service.spec.certificate = None;
        self.merge(vec![service]).map(drop)
    }

    /// Merges the services gossiped by a peer, ignoring invalid ones. Returns whether the registry changed.
    pub fn merge_gossip(&self, mut incoming: Vec<Service>) -> Result<bool, FileError> {
        incoming.truncate(GOSSIPED_SERVICES_MAX);
        incoming.retain(|service| {
            let result = validate_service(service);
            if let Err(error) = &result {
                tracing::warn!(service = %service.id, %error, "ignoring an invalid service gossiped by a peer");
            }
            result.is_ok()
        });
        self.merge(incoming)
    }

    /// Removes all services without leaving tombstones. Used when this host leaves its peers, which continue
    /// to manage the services.
    pub fn clear(&self) -> Result<(), FileError> {
        self.store.update(|stored| {
            stored.services.clear();
            Ok(())
        })?;
        Ok(())
    }

    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        self.store.overruled_changes()
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        self.store.dismiss_overruled()
    }

    /// Returns a receiver that is notified of every change.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}

/// Returns the entry that deletes a service.
pub fn tombstone(current: &Service, author: Author) -> Service {
    let mut deleted = current.clone();
    deleted.mark_deleted(current.version() + 1);
    deleted.record_edit(current, author);
    deleted
}

#[cfg(test)]
mod tests {
    use api::{InstanceSpec, Mib, ServiceScale, ServiceSpec};

    use super::*;
    use crate::cluster::replicated::testing::{Sample, check_replication};

    fn author() -> Author {
        Author::person(Uuid::nil(), api::Timestamp::default())
    }

    fn open(dir: &Path) -> ServiceRegistry {
        ServiceRegistry::open(dir, &Arc::new(Tombstones::open(dir)))
    }

    fn service(generation: u32, port: u16, ended: bool) -> Service {
        let scale = ServiceScale::of(2, 2);
        let member = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        let spec = ServiceSpec {
            port: Some(port),
            ..ServiceSpec::new("web", member, 80, scale)
        };
        Service {
            ended,
            ..Service::new(Uuid::from_u128(1), generation, spec)
        }
    }

    #[test]
    fn merge_converges_in_any_order() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [first, second] = [0, 1].map(|index| open(dirs[index].path()));
        let incoming = [
            service(1, 80, false),
            service(2, 81, false),
            service(2, 82, false),
            service(1, 83, true),
        ];
        assert!(first.merge(incoming.to_vec()).unwrap());
        assert!(second.merge(incoming.iter().rev().cloned().collect()).unwrap());
        assert_eq!(first.list(), second.list());
        assert!(
            !first.merge(second.list()).unwrap(),
            "the registries are already equal"
        );
        assert_eq!(open(dirs[0].path()).list(), first.list());
        assert!(first.merge(vec![service(3, 80, true)]).unwrap());
        assert!(first.get(Uuid::from_u128(1)).unwrap().ended);
    }

    #[test]
    fn copy_from_an_older_agent_does_not_drop_newer_settings() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        let mut declared = service(1, 80, false);
        declared.spec.disposable_volumes = Some(true);
        declared.spec.public = Some(true);

        registry
            .merge(vec![declared.clone(), service(1, 80, false)])
            .unwrap();
        assert_eq!(registry.list(), [declared]);
    }

    #[test]
    fn removed_certificate_stays_removed_and_undoes_no_edit() {
        let with_rent = |mut service: Service| {
            service.spec.rent = Some(serde_json::from_str(r#"{"prices": {}, "cost_max": 1}"#).unwrap());
            service
        };
        for plain in [service(1, 443, false), with_rent(service(1, 443, false))] {
            let dir = tempfile::tempdir().unwrap();
            let registry = open(dir.path());
            let mut inline = plain.clone();
            inline.spec.certificate = Some("text".to_owned());

            registry.merge(vec![inline.clone()]).unwrap();
            registry.remove_certificate(inline.clone()).unwrap();
            registry.merge(vec![inline.clone()]).unwrap();
            assert_eq!(registry.list(), [plain]);

            registry.merge(vec![service(2, 444, false)]).unwrap();
            registry.remove_certificate(inline).unwrap();
            assert_eq!(registry.list(), [service(2, 444, false)]);
        }
    }

    #[test]
    fn newer_generation_keeps_highest_member_number() {
        let with_members = Service {
            members_made: 2,
            ..service(1, 80, false)
        };
        for incoming in [
            [with_members.clone(), service(2, 81, false)],
            [service(2, 81, false), with_members],
        ] {
            let dir = tempfile::tempdir().unwrap();
            let registry = open(dir.path());
            registry.merge(incoming.to_vec()).unwrap();
            let merged = registry.list().remove(0);
            assert_eq!((merged.generation, merged.members_made), (2, 2));
        }
    }

    #[test]
    fn gossiped_role_with_script_injection_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        let with_role = |name: &str, secret: &str, password: &str| {
            let mut service = service(1, 80, false);
            service.spec.role = Some(api::Role {
                stack: "shop".to_owned(),
                name: name.to_owned(),
                after: Vec::new(),
                secrets: [(secret.to_owned(), password.to_owned())].into(),
                template_digest: String::new(),
            });
            vec![service]
        };
        for invalid in [
            with_role("a;b", "key", "x"),
            with_role("db", "a=b", "x"),
            with_role("db", "key", "it's"),
            with_role("db", "port", "x"),
        ] {
            assert!(!registry.merge_gossip(invalid).unwrap());
        }
        assert!(registry.merge_gossip(with_role("db", "key", "x")).unwrap());
    }

    #[test]
    fn gossiped_service_is_validated_like_a_request() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        let mut invalid = service(1, 80, false);
        invalid.spec.check_path = Some("/\nprogram x\n  command id".to_owned());
        assert!(!registry.merge_gossip(vec![invalid]).unwrap());
        assert!(registry.merge_gossip(vec![service(1, 80, false)]).unwrap());
    }

    #[test]
    fn damaged_file_is_set_aside_instead_of_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(StoredServices::FILE_NAME), "{").unwrap();
        open(dir.path()).merge(vec![service(1, 80, false)]).unwrap();
        assert_eq!(
            std::fs::read(dir.path().join("services.json.damaged")).unwrap(),
            b"{"
        );
    }

    #[test]
    fn gossiped_service_with_unusable_certificate_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        let mut gossiped = service(1, 443, false);
        gossiped.spec.certificate = Some("not a certificate".to_owned());
        registry.merge_gossip(vec![gossiped.clone()]).unwrap();
        assert_eq!(registry.list(), [gossiped]);
    }

    #[test]
    fn clear_removes_services_from_memory_and_disk() {
        let dir = tempfile::tempdir().unwrap();
        let registry = open(dir.path());
        registry.merge(vec![service(1, 80, false)]).unwrap();
        registry.clear().unwrap();
        assert_eq!(registry.list(), []);
        assert_eq!(open(dir.path()).list(), []);
    }

    /// Returns a service with the lowest ID, and a registry that has deleted it and then dropped its entry.
    fn deleted_long_ago(dir: &Path) -> (Service, ServiceRegistry) {
        let (old, registry) = (service(1, 80, false), open(dir));
        let trial = |number| Service {
            id: Uuid::from_u128(number),
            ..service(2, 81, true)
        };
        registry.merge(vec![old.clone()]).unwrap();
        registry.merge((2..500).map(trial).collect()).unwrap();
        registry.merge(vec![tombstone(&old, author())]).unwrap();
        assert!(registry.get(old.id).unwrap().ended, "peers must see the deletion");
        registry.merge(vec![trial(500)]).unwrap();
        assert_eq!(
            (registry.get(old.id), registry.list().len()),
            (None, LISTED_SERVICES_MAX)
        );
        (old, open(dir))
    }

    #[test]
    fn stale_copy_of_a_dropped_service_is_deleted_again() {
        let dir = tempfile::tempdir().unwrap();
        let (old, registry) = deleted_long_ago(dir.path());
        registry.merge_gossip(vec![old.clone()]).unwrap();
        let deleted = Service {
            field_versions: None,
            ..tombstone(&old, author())
        };
        assert_eq!(registry.get(old.id), Some(deleted));
        registry.merge(vec![service(3, 80, false)]).unwrap();
        assert!(
            !registry.get(old.id).unwrap().ended,
            "a later generation creates it anew"
        );
    }

    #[test]
    fn returning_host_deletes_a_service_that_its_peers_have_dropped() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let ((old, peer), returning) = (deleted_long_ago(dirs[0].path()), open(dirs[1].path()));
        returning.merge(vec![old]).unwrap();
        returning
            .store
            .tombstones()
            .record(peer.store.tombstones().for_peer(None).deleted)
            .unwrap();
        returning.merge(Vec::new()).unwrap();
        assert!(returning.list().iter().all(|service| service.ended));
    }

    impl Sample for StoredServices {
        const MANY_DELETIONS: u32 = 300;

        fn entry(id: Uuid, generation: u32, content: u32) -> Self::Shared {
            let port = 80 + u16::try_from(content).unwrap();
            vec![Service {
                id,
                ..service(generation, port, false)
            }]
        }

        fn deletions(ids: &[Uuid], generation: u32) -> Self::Shared {
            let services = ids.iter().flat_map(|id| Self::entry(*id, generation - 1, 0));
            services.map(|service| tombstone(&service, author())).collect()
        }

        fn has_entry(&self, id: Uuid) -> bool {
            (self.services.iter()).any(|service| service.id == id && !service.ended)
        }

        /// The services go with the keys of the cluster network.
        fn change_pools(store: &Replicated<Self>) {
            let clear = |stored: &mut Self| {
                stored.services.clear();
                Ok(())
            };
            store.update(clear).unwrap();
        }
    }

    #[test]
    fn services_are_replicated() {
        check_replication::<StoredServices>();
    }
}
