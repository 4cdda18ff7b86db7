//! Replication of an instance's images, which a start or a rollback needs and the receiving host may lack, and
//! pruning of unused image versions.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::{OfferedImage, ReplicaOffer};
use tokio_util::sync::CancellationToken;

use super::{ReplicationError, ReplicationManager};
use crate::compute::error::InstanceError;
use crate::images::{ImageBundle, ImageRef, ImageStore};
use crate::state::db::{InstanceRecord, SnapshotRecord};
use crate::storage::disks::image_layer_name;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::periodic::{BackgroundTask, Periodic};

const PRUNE_INTERVAL: Duration = Duration::from_secs(300);

/// Local files that can satisfy an offer without being transferred.
#[derive(Debug, Clone, Default)]
pub struct LocalFiles {
    /// Local paths, keyed by the name that each file has in an offer.
    pub files: BTreeMap<String, PathBuf>,
    /// The store into which a received image is imported.
    pub store: Option<ImageStore>,
}

impl LocalFiles {
    /// Returns whether this host has the image version with the given manifest.
    pub fn has_image(&self, manifest: &str) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.has_version(manifest))
    }

    /// Imports the images received into a replica's directory, except the versions that this host already has.
    ///
    /// # Errors
    /// Fails if an image is incomplete or another import is in progress.
    pub fn import_image(&self, offer: &ReplicaOffer, dir: &Path) -> Result<(), ReplicationError> {
        let Some(store) = &self.store else {
            return Ok(());
        };

        // The instance's own image comes first, so that a name that is new here refers to that version.
        for image in offer.images() {
            let adopted = store.import_bundle(&image.manifest, |stored| dir.join(image_layer_name(stored)));
            adopted.map_err(InstanceError::from)?;
        }
        Ok(())
    }
}

impl ReplicationManager {
    /// Lists the files of this host's images, including retained versions.
    pub async fn local_image_files(&self) -> Result<LocalFiles, ReplicationError> {
        let store = &self.instances.admission.images;
        let mut files = BTreeMap::new();
        for image in store.list().await.map_err(InstanceError::from)? {
            if let Ok(boot) = store.describe(&image.name).await {
                files.extend(boot.files().map(|file| (image_layer_name(file), file.to_owned())));
            }
        }
        let retained = ImageStore::clone(store);
        for file in spawn_blocking_thread(move || retained.retained_files()).await? {
            files.entry(image_layer_name(&file)).or_insert(file);
        }
        Ok(LocalFiles {
            files,
            store: Some(ImageStore::clone(store)),
        })
    }

    /// Deletes retained image versions that nothing on this host uses, until cancelled.
    ///
    /// A version is deleted only after two consecutive passes find it unused, because one pass can miss an
    /// instance that is being created, restored or deleted.
    pub fn run_image_gc(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut unused_before = Vec::new();
            let mut schedule = Periodic::fixed_delay(PRUNE_INTERVAL, &cancel);
            while schedule.next_pass().await {
                let pruned = self.prune_images(|version| unused_before.contains(version)).await;
                unused_before = pruned.unwrap_or_else(|error| {
                    tracing::warn!(%error, "cannot prune unused image versions");
                    Vec::new()
                });
            }
        })
    }

    /// Deletes the unused retained versions that `may_delete` accepts, and returns the remaining unused ones.
    pub async fn prune_images(
        &self,
        may_delete: impl Fn(&ImageRef) -> bool,
    ) -> Result<Vec<ImageRef>, InstanceError> {
        // An unreadable database row may reference any version.
        if !self.instances.registry.quarantined_rows().is_empty() {
            return Ok(Vec::new());
        }
        let (replicas, deleted) = (self.replicas.clone(), Arc::clone(&self.instances.recycle_bin));
        let stored_refs = spawn_blocking_thread(move || {
            let replicas = replicas
                .list()
                .into_iter()
                .filter_map(|replica| replicas.get(replica.id)?.manifest());
            let deleted = deleted
                .list()?
                .into_iter()
                .filter_map(|entry| deleted.get(entry.id));
            Ok::<Vec<ImageRef>, InstanceError>(
                replicas
                    .chain(deleted)
                    .flat_map(|entry| ImageRef::kept_by(&entry.spec, &entry.hardware, &entry.snapshots))
                    .collect(),
            )
        });
        let mut in_use = stored_refs.await??;
        in_use.extend(crate::cluster::service_images::in_use(
            &self.cluster_network().records,
        ));

        // Read the registry last, so that an instance promoted or restored in the meantime appears in at
        // least one list.
        let registry = &self.instances.registry;
        registry
            .read(|records| {
                in_use.extend(
                    records.values().flat_map(|record| {
                        ImageRef::kept_by(&record.spec, &record.hardware, &record.snapshots)
                    }),
                );
            })
            .await;
        let images = Arc::clone(&self.instances.admission.images);
        let store = Arc::clone(&images);
        let unused = spawn_blocking_thread(move || store.unused_versions(&in_use)).await?;
        let (to_delete, remaining): (Vec<_>, Vec<_>) = unused.into_iter().partition(may_delete);
        spawn_blocking_thread(move || images.prune_versions(&to_delete)).await??;
        Ok(remaining)
    }
}

/// The images that travel with a checkpoint.
#[derive(Debug, Default)]
pub struct CheckpointImages {
    pub current: Option<OfferedImage>,
    /// The other versions that a rollback may need, each once.
    pub of_snapshots: Vec<OfferedImage>,
    /// The files of all of them, keyed by their offered names.
    pub files: BTreeMap<String, PathBuf>,
}

impl CheckpointImages {
    /// Finds an instance's images. One that this host lacks is left out, so that the disks are still protected. Blocks.
    pub fn collect(store: &ImageStore, record: &InstanceRecord) -> Self {
        let mut images = Self::default();
        let current = ImageRef::from(record);
        if !current.is_absent() {
            images.current = images.add(store, &current);
        }

        let mut snapshots = record.snapshots.clone();
        snapshots.retain(SnapshotRecord::is_user_snapshot);

        let mut seen = vec![current];
        for version in ImageRef::of_snapshots(&snapshots) {
            // For a version that it lacks, the store would export another.
            if !seen.contains(&version) && store.has_bound_version(&version) {
                let offered = images.add(store, &version);
                images.of_snapshots.extend(offered);
                seen.push(version);
            }
        }
        images
    }

    fn add(&mut self, store: &ImageStore, image: &ImageRef) -> Option<OfferedImage> {
        let bundle = store.export_bundle(image.clone()).inspect_err(|error| {
            tracing::warn!(image = image.name(), %error, "cannot include an image in a checkpoint");
        });
        let ImageBundle { manifest, files } = bundle.ok()?;

        let files: BTreeMap<_, _> = files
            .into_iter()
            .map(|file| (image_layer_name(&file), file))
            .collect();
        let offered = OfferedImage {
            name: image.name().to_owned(),
            manifest,
            files: files.keys().cloned().collect(),
        };
        self.files.extend(files);
        Some(offered)
    }
}
