//! The image of an instance, which goes along with it: each start needs it, and the other machine may not have it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::{CopyOffer, OfferedImage};
use tokio_util::sync::CancellationToken;

use super::{Copies, CopyError};
use crate::apart::apart;
use crate::disks::name_of_base;
use crate::images::{ImageRef, ImageStore, Portable};
use crate::instance_error::InstanceError;

const PRUNE_INTERVAL: Duration = Duration::from_secs(300);

/// What a machine has already of the files that it is offered, by the names that they have in copies.
#[derive(Debug, Clone, Default)]
pub struct Bases {
    /// The files of its images.
    pub files: BTreeMap<String, PathBuf>,
    /// Where another image would go.
    pub store: Option<ImageStore>,
}

impl Bases {
    /// Whether this host has the version of an image with this manifest.
    pub fn has_image(&self, manifest: &str) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.has_version(manifest))
    }

    /// Stores the image that arrived in a replica's folder, unless this host has that version.
    ///
    /// # Errors
    /// It is not whole, or another one is being made.
    pub fn take_image(&self, offer: &CopyOffer, dir: &Path) -> Result<(), CopyError> {
        if let (Some(image), Some(store)) = (&offer.image, &self.store) {
            let adopted = store.adopt(&image.manifest, |stored| dir.join(name_of_base(stored)));
            adopted.map_err(InstanceError::from)?;
        }
        Ok(())
    }
}

impl Copies {
    /// What this machine's images are made of.
    pub async fn bases(&self) -> Result<Bases, CopyError> {
        let store = &self.instances.starts.images;
        let mut files = BTreeMap::new();
        for image in store.list().await.map_err(InstanceError::from)? {
            if let Ok(boot) = store.describe(&image.name).await {
                files.extend(boot.files().map(|file| (name_of_base(file), file.to_owned())));
            }
        }
        let retained = ImageStore::clone(store);
        for file in apart(move || retained.retained_files()).await? {
            files.entry(name_of_base(&file)).or_insert(file);
        }
        Ok(Bases {
            files,
            store: Some(ImageStore::clone(store)),
        })
    }

    /// Deletes retained image versions once nothing on this host is bound to them, until `cancel`.
    ///
    /// A version goes when two passes in a row find it unused. One pass can miss an instance that is being created, restored or deleted.
    pub async fn prune_images_forever(self: Arc<Self>, cancel: CancellationToken) {
        let mut unused_before = Vec::new();
        loop {
            let pruned = self.prune_images(|version| unused_before.contains(version)).await;
            unused_before = pruned.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot prune unused image versions");
                Vec::new()
            });
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(PRUNE_INTERVAL) => {}
            }
        }
    }

    /// Deletes the unused retained versions for which `may_go` holds, and returns the other unused ones.
    pub async fn prune_images(
        &self,
        may_go: impl Fn(&ImageRef) -> bool,
    ) -> Result<Vec<ImageRef>, InstanceError> {
        // An unreadable ledger row may be bound to any version.
        if !self.instances.registry.set_aside().is_empty() {
            return Ok(Vec::new());
        }
        let (replicas, deleted) = (self.held.clone(), Arc::clone(&self.instances.deleted));
        let at_rest = apart(move || {
            let replicas = replicas
                .list()
                .into_iter()
                .filter_map(|replica| replicas.get(replica.id)?.description());
            let deleted = deleted
                .list()?
                .into_iter()
                .filter_map(|kept| deleted.get(kept.id));
            Ok::<Vec<ImageRef>, InstanceError>(
                replicas
                    .chain(deleted)
                    .map(|kept| ImageRef::from(&kept))
                    .collect(),
            )
        });
        let mut in_use = at_rest.await??;
        // Read last, so that an instance that is promoted or restored meanwhile is seen in one place or the other.
        let registry = &self.instances.registry;
        registry
            .read(|records| in_use.extend(records.values().map(ImageRef::from)))
            .await;
        let images = Arc::clone(&self.instances.starts.images);
        let store = Arc::clone(&images);
        let unused = apart(move || store.unused_versions(&in_use)).await?;
        let (going, staying): (Vec<_>, Vec<_>) = unused.into_iter().partition(may_go);
        apart(move || images.prune_versions(&going)).await??;
        Ok(staying)
    }
}

/// An image as it is offered, with its files by the names that they have there.
pub fn offered(name: &str, image: &Portable) -> (OfferedImage, BTreeMap<String, PathBuf>) {
    let files: BTreeMap<String, PathBuf> = (image.files.iter())
        .map(|file| (name_of_base(file), file.clone()))
        .collect();
    let offered = OfferedImage {
        name: name.to_owned(),
        manifest: image.manifest.clone(),
        files: files.keys().cloned().collect(),
    };
    (offered, files)
}
