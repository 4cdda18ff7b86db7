//! Disaster recovery of a whole pool.
//!
//! The cluster configuration, the users, the pool records, the groups' firewall rules and the desktop apps' templates
//! are stored next to the backups, encrypted with the recovery key. With them, a new host can restore all instances
//! even if no other host and no desktop has survived.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::time::Instant;

use api::membership::JoiningHost;
use api::{
    BackupInfo, BackupLocation, ClusterConfig, DesktopTemplates, GroupFirewall, PoolRecord,
    RestoreAllResponse, Timestamp, UserSet,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::restore::OpenRepository;
use super::restore_queue::{PendingRestore, RestoreSource};
use super::settings::TargetConfig;
use super::target::{BackupTarget, CLUSTER_METADATA_FILE};
use super::{BackupError, BackupManager, RETRY_DELAY, job_rules, lock, recovery_key};
use crate::host::revision;
use crate::sys::clock::now;
use crate::sys::state_file::{OnCorruption, StateFile};

/// State file with the templates that desktop apps have uploaded.
const TEMPLATES_FILE: &str = "backups-templates.json";
/// Maximum number of desktops whose templates are stored. The one with the oldest upload is evicted first.
const DESKTOPS_MAX: usize = 20;
/// Maximum number of templates per desktop.
const TEMPLATES_MAX: usize = 200;

/// The plain text of the cluster metadata file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct ClusterMetadata {
    version: u32,
    written_at: Timestamp,
    pool: ClusterConfig,
    #[serde(default)]
    users: UserSet,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    group_firewalls: Vec<GroupFirewall>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    records: Vec<PoolRecord>,
    templates: Vec<Value>,
}

/// The last upload from one desktop.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct TemplateUpload {
    #[serde(rename = "told_at")]
    uploaded_at: Timestamp,
    templates: Vec<Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct TemplatesByDesktop {
    version: u32,
    desktops: BTreeMap<Uuid, TemplateUpload>,
}

/// Templates uploaded by desktop apps. Hosts store them only to include them in the cluster metadata.
#[derive(Debug)]
pub struct TemplateStore {
    file: StateFile<TemplatesByDesktop>,
    cached: Mutex<TemplatesByDesktop>,
}

impl TemplateStore {
    /// Loads the templates from the state directory.
    pub fn open(state_dir: &Path) -> Self {
        // Desktops send their templates again whenever they connect.
        let file = StateFile::new(state_dir.join(TEMPLATES_FILE), 1, OnCorruption::Discard);
        Self {
            cached: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
        }
    }

    /// Replaces the templates of one desktop.
    pub fn replace(&self, request: DesktopTemplates) -> Result<(), BackupError> {
        if request.templates.len() > TEMPLATES_MAX {
            return Err(BackupError::InvalidField {
                field: "templates",
                rule: format!("must have at most {TEMPLATES_MAX} entries"),
            });
        }
        let mut desktops = lock(&self.cached);
        let mut changed = desktops.clone();
        changed.version = 1;
        let upload = TemplateUpload {
            uploaded_at: now(),
            templates: request.templates,
        };
        changed.desktops.insert(request.desktop, upload);
        while changed.desktops.len() > DESKTOPS_MAX {
            let oldest = changed
                .desktops
                .iter()
                .min_by_key(|(_, upload)| upload.uploaded_at);
            let Some(oldest) = oldest.map(|(desktop, _)| *desktop) else {
                break;
            };
            changed.desktops.remove(&oldest);
        }
        self.file.save(&changed)?;
        *desktops = changed;
        Ok(())
    }

    /// Returns the templates of all desktops, deduplicated by ID.
    fn all(&self) -> Vec<Value> {
        let desktops = lock(&self.cached);
        let mut all: BTreeMap<String, Value> = BTreeMap::new();
        for template in desktops.desktops.values().flat_map(|upload| &upload.templates) {
            let id = template.get("id").and_then(Value::as_str).unwrap_or_default();
            all.insert(id.to_owned(), template.clone());
        }
        all.into_values().collect()
    }
}

impl BackupManager {
    /// Stores a desktop's templates for the next update of the cluster metadata.
    pub fn store_templates(&self, request: DesktopTemplates) -> Result<(), BackupError> {
        self.templates.replace(request)?;
        self.wake_backups.notify_one();
        Ok(())
    }

    /// Writes the cluster metadata to the backup target if it has changed.
    pub(super) async fn sync_cluster_metadata(&self, config: &TargetConfig, target: &BackupTarget) {
        let is_backing_off = lock(&self.metadata_failed_at).is_some_and(|at| at.elapsed() < RETRY_DELAY);
        let Ok(pool) = self.host_info.cluster_config() else {
            return;
        };
        let (templates, users) = (self.templates.all(), self.users.registry.user_set());
        let groups = self.replication.cluster_network().group_firewalls.list();
        let revision = revision(&(
            &pool,
            &users,
            &groups,
            &templates,
            self.lasting_records(),
            &config.recovery_key,
            target,
        ));
        if is_backing_off || lock(&self.settings).metadata_revision == revision {
            return;
        }
        let result = async {
            self.ensure_repository_exists(target).await?;
            let encrypted = self.encrypt_cluster_metadata(pool, &config.recovery_key)?;
            self.write_metadata_files(target, vec![(CLUSTER_METADATA_FILE, encrypted)])
                .await
        };
        let result = result.await;
        *lock(&self.metadata_failed_at) = result.is_err().then(Instant::now);
        match result {
            Ok(()) => {
                self.update_settings_or_log(|settings| settings.metadata_revision = revision);
                self.offsite.wake();
            }
            Err(error) => tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot write the cluster metadata to the backup target"
            ),
        }
    }

    fn lasting_records(&self) -> Vec<PoolRecord> {
        let mut records = self.replication.cluster_network().records.list("");
        records.retain(|record| record.expires_at.is_none());
        records
    }

    /// Returns the contents of the cluster metadata file.
    pub(super) fn encrypt_cluster_metadata(
        &self,
        pool: ClusterConfig,
        public_key: &str,
    ) -> Result<Vec<u8>, BackupError> {
        let metadata = ClusterMetadata {
            version: 1,
            written_at: now(),
            pool,
            users: self.users.registry.user_set(),
            group_firewalls: self.replication.cluster_network().group_firewalls.list(),
            templates: self.templates.all(),
            records: self.lasting_records(),
        };
        let text =
            serde_json::to_vec(&metadata).map_err(|error| BackupError::RecoveryKey(error.to_string()))?;
        recovery_key::encrypt(&text, &recovery_key::parse_public(public_key)?)
    }

    /// Returns the newest cluster metadata stored with these repositories that the private key decrypts.
    async fn newest_cluster_metadata(
        &self,
        repositories: &[OpenRepository],
        private_key: &str,
    ) -> Option<ClusterMetadata> {
        let date = |metadata: &ClusterMetadata| {
            let credible = job_rules::unless_in_future(Some(metadata.written_at), now());
            (credible, metadata.written_at)
        };
        let mut newest: Option<ClusterMetadata> = None;
        for opened in repositories {
            let encrypted = self.read_cluster_metadata(&opened.target).await.ok().flatten();
            let text = encrypted.and_then(|encrypted| recovery_key::decrypt(&encrypted, private_key).ok());
            let metadata = text.and_then(|text| serde_json::from_slice::<ClusterMetadata>(&text).ok());
            if let Some(metadata) = metadata
                && newest
                    .as_ref()
                    .is_none_or(|newest| date(newest) < date(&metadata))
            {
                newest = Some(metadata);
            }
        }
        newest
    }

    /// Adopts the recovered cluster configuration and users, so that restored instances keep their addresses and
    /// owners. Returns
    /// the pool's name, or `None` if this host cannot join, as when it already shares a pool with other
    /// hosts.
    async fn adopt_pool(&self, recovered: &ClusterMetadata) -> Option<String> {
        let host = self.host_info.current();
        let local = self.host_info.cluster_config().ok()?;
        let joining = JoiningHost {
            machine: host.id,
            name: local
                .member(host.id)
                .map_or(host.hostname.clone(), |local| local.name.clone()),
            address: None,
        };
        let adopted = self
            .host_info
            .merge_cluster_config(&recovered.pool.with_host(&joining, now()));
        let adopted = adopted.inspect_err(|error| tracing::info!(%error, "cannot adopt the recovered cluster configuration; the host stays in its current pool"));
        let name = adopted.ok()?.name;
        self.users.follow_pool();
        if let Err(error) = self.users.registry.merge(recovered.users.clone()) {
            tracing::warn!(%error, "cannot store the recovered users");
        }
        let cluster = self.replication.cluster_network();
        if let Err(error) = cluster.merge_records(recovered.records.clone()) {
            tracing::warn!(%error, "cannot store the recovered pool records");
        }
        let merged = (cluster.scope_group_firewalls().await)
            .and_then(|()| cluster.group_firewalls.merge(recovered.group_firewalls.clone()));
        if let Err(error) = merged {
            tracing::warn!(%error, "cannot store the recovered firewall rules");
        }
        Some(name)
    }

    /// Queues a restore of the latest backup of every instance at a location, except instances that exist in
    /// this pool. Returns their names with the recovered pool name and templates.
    ///
    /// # Errors
    /// Fails if there are no backups, the recovery key does not open them, or another restore is in progress.
    pub async fn restore_all(&self, location: &BackupLocation) -> Result<RestoreAllResponse, BackupError> {
        let repositories = self.open_repositories(location).await?;
        let (mut backups, mut unreadable) = (Vec::new(), None);
        for entry in &repositories {
            match self.list_restorable(&entry.repository).await {
                Ok(listed) => backups.extend(listed.into_iter().map(|backup| (backup, entry))),
                Err(error) => unreadable = Some(error),
            }
        }
        api::sort_backups(&mut backups, |(backup, _)| backup.order());
        let mut newest: BTreeMap<Uuid, (BackupInfo, Option<RestoreSource>)> = BTreeMap::new();
        for (backup, OpenRepository { owner, source, .. }) in backups {
            (newest.entry(backup.instance))
                .or_insert_with(|| (backup.to_api(owner.id, &owner.name), source.clone()));
        }
        if let Some(error) = unreadable.filter(|_| newest.is_empty()) {
            return Err(error);
        }
        let local_ids = self.local_instances().await;
        newest.retain(|id, _| {
            !local_ids.contains(id)
                && self.replication.replicas.get(*id).is_none()
                && !self.replication.is_on_other_host(*id)
        });
        let mut restores: Vec<PendingRestore> = newest
            .into_values()
            .map(|(backup, source)| in_place_restore(backup, source))
            .collect();
        restores.sort_by(|entry, other| entry.name.cmp(&other.name));
        let known = self
            .newest_cluster_metadata(&repositories, location.key.as_deref().unwrap_or_default())
            .await;
        let instances = restores.iter().map(|entry| entry.name.clone()).collect();
        if !restores.is_empty() {
            // Fail early if a restore is in progress. The restores are queued only after the pool is adopted,
            // because each instance gets its address as it is restored.
            self.enqueue_restores(Vec::new())?;
        }
        let pool = match &known {
            Some(known) => self.adopt_pool(known).await,
            None => None,
        };
        if !restores.is_empty() {
            self.enqueue_restores(restores)?;
        }
        Ok(RestoreAllResponse {
            pool,
            instances,
            templates: known.map(|known| known.templates).unwrap_or_default(),
        })
    }
}

/// Returns an in-place restore that preserves the run state, or leaves the instance stopped if the host lacks
/// the capacity.
fn in_place_restore(backup: BackupInfo, source: Option<RestoreSource>) -> PendingRestore {
    PendingRestore {
        id: backup.instance,
        name: backup.name,
        backup: backup.backup,
        source,
        new_name: None,
        storage: None,
        preserve_run_state: true,
        epoch_floor: 0,
        requested_at: now(),
        interruptions: 0,
        displaced: None,
        is_id_released: false,
        error: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn upload_replaces_only_that_desktops_templates() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = [Uuid::now_v7(), Uuid::now_v7()];
        let upload = |desktop: Uuid, ids: &[&str]| {
            let templates = ids.iter().map(|id| json!({"id": id})).collect();
            TemplateStore::open(dir.path()).replace(DesktopTemplates { desktop, templates })
        };
        upload(first, &["a", "b"]).unwrap();
        upload(second, &["c"]).unwrap();
        upload(first, &["b"]).unwrap();
        let all = TemplateStore::open(dir.path()).all();
        assert_eq!(all, [json!({"id": "b"}), json!({"id": "c"})]);
        assert!(upload(first, &["x"; TEMPLATES_MAX + 1]).is_err());
        for _ in 0..DESKTOPS_MAX {
            upload(Uuid::now_v7(), &["d"]).unwrap();
        }
        assert!(
            !TemplateStore::open(dir.path())
                .all()
                .contains(&json!({"id": "c"}))
        );
    }
}
