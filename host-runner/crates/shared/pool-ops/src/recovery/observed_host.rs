//! The input to the recovery report: one host's last reported state.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use api::client::{Client, RequestContext};
use api::protection_rules::RepositoryReach;
use api::{
    BackupStatus, DiskSpec, HostInfo, HostSnapshot, HostUsage, Image, Instance, Notifications,
    RepositoryStatus, Storage, StorageKind, StoredReplica, Timestamp,
};
use tokio::time::timeout;
use uuid::Uuid;

/// How long the report waits for a host's replicas and backups before it treats them as unknown.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// A host's last reported state.
#[derive(Debug, Clone)]
pub struct ObservedHost {
    /// The id by which the report refers to the host. Other hosts refer to it by `info.id`.
    pub id: Uuid,
    pub is_connected: bool,
    /// Seconds by which the host's clock is ahead of the observer's.
    pub clock_ahead_s: i32,
    pub info: HostInfo,
    pub usage: HostUsage,
    pub images: Vec<Image>,
    /// Names of the images that the host obtains when an instance needs them.
    pub on_demand_images: Vec<String>,
    pub instances: Vec<Instance>,
    /// The replicas that the host stores, if known.
    pub replicas: Option<Vec<StoredReplica>>,
    /// The backups of the host's instances, if known.
    pub backups: Option<BackupStatus>,
    /// The instances whose replicas' hosts have said that they could not start them. Only the host's own agent knows,
    /// and so needs no report of those hosts.
    pub refused_replicas: Option<BTreeSet<Uuid>>,
}

impl From<HostSnapshot> for ObservedHost {
    fn from(snapshot: HostSnapshot) -> Self {
        let downloadable = snapshot.catalogue.into_iter().map(|image| image.name);
        Self {
            id: snapshot.host.id,
            is_connected: true,
            clock_ahead_s: 0,
            info: snapshot.host,
            usage: snapshot.usage,
            images: snapshot.images,
            on_demand_images: downloadable.chain(snapshot.makes).collect(),
            instances: snapshot.instances,
            replicas: None,
            backups: None,
            refused_replicas: None,
        }
    }
}

impl ObservedHost {
    /// Returns a host as its own agent sees it. A host's capacity plays no part in its own failure.
    pub fn own(info: HostInfo, instances: Vec<Instance>, refused_replicas: BTreeSet<Uuid>) -> Self {
        Self {
            id: info.id,
            is_connected: true,
            clock_ahead_s: 0,
            info,
            usage: HostUsage::default(),
            images: Vec::new(),
            on_demand_images: Vec::new(),
            instances,
            replicas: None,
            backups: None,
            refused_replicas: Some(refused_replicas),
        }
    }

    /// Asks the host for its replicas and backups.
    pub async fn query_copies(&mut self, client: &Client, context: &RequestContext) {
        let (replicas, backups) = tokio::join!(
            timeout(QUERY_TIMEOUT, client.replicas(context)),
            timeout(QUERY_TIMEOUT, client.backups(context)),
        );
        self.replicas = replicas.ok().and_then(Result::ok);
        self.backups = backups.ok().and_then(Result::ok);
    }

    /// Returns how the host's notifications fare, if it has checked its health yet.
    pub fn notifications(&self) -> Option<&Notifications> {
        Some(&self.info.health.as_ref()?.notifications)
    }

    /// Returns the public keys with which backups are encrypted.
    pub fn recovery_keys(&self) -> impl Iterator<Item = &String> {
        self.backups.iter().flat_map(|status| {
            let jobs = status.jobs.iter().flatten();
            let own = status.keep.iter().map(|config| &config.recovery_key);
            jobs.map(|status| &status.job.recovery_key).chain(own)
        })
    }

    /// Returns the host's repositories. There is none if it has not reported its backups.
    pub(super) fn repositories(&self) -> Vec<RepositoryStatus> {
        self.backups
            .iter()
            .flat_map(BackupStatus::list_repositories)
            .collect()
    }

    /// Returns whether one of the host's repositories would be lost with one of its storages.
    pub(super) fn is_on_storage(&self, repository: &RepositoryStatus, name: &str) -> bool {
        let storage = self.usage.storages.iter().find(|storage| storage.name == name);

        let folder = &repository.target.folder;
        let is_inside =
            !folder.is_empty() && storage.is_some_and(|storage| Path::new(folder).starts_with(&storage.path));
        // The host does not say which of its own disks has the backups.
        let is_remote =
            storage.is_some_and(|storage| storage.source.is_some() || storage.kind == StorageKind::Ceph);
        is_inside || (repository.is_on_own_disk && !is_remote)
    }

    /// Returns the hosts that one of this host's repositories depends on. A folder on another file system is taken for
    /// a network share.
    pub(super) fn reach_of(&self, repository: &RepositoryStatus) -> RepositoryReach {
        match repository.target.machine {
            Some(host) => RepositoryReach::Hosted(host),
            None if repository.is_on_own_disk => RepositoryReach::Folder([self.info.id].into()),
            None => RepositoryReach::Remote,
        }
    }

    /// Converts the observer's time to this host's clock, which dates its replicas and backups.
    pub(super) fn local_time(&self, now: Timestamp) -> Timestamp {
        Timestamp::from_unix_ms(now.unix_ms() + i64::from(self.clock_ahead_s) * 1000).unwrap_or(now)
    }

    /// Returns whether a disk of one of this host's instances is on Ceph, where no replica holds its data.
    pub(super) fn is_on_ceph(&self, disk: &DiskSpec) -> bool {
        let mut storages = self.usage.storages.iter();
        storages
            .any(|storage| storage.kind == StorageKind::Ceph && disk.storage.as_ref() == Some(&storage.name))
    }

    /// Returns this host's view of the storage pool that holds one of `owner`'s disks, if the two share it.
    pub(super) fn shared_storage(&self, owner: &Self, disk: &DiskSpec) -> Option<&Storage> {
        let name = disk.storage.as_ref()?;
        let id = owner
            .usage
            .storages
            .iter()
            .find(|storage| storage.name == *name)?
            .id;
        self.usage.storages.iter().find(|storage| storage.id == id)
    }
}
