//! Which images the users and tokens that are confined to their own instances may use.
//!
//! Whoever can boot an image can read all of it. So an image is private unless it is a public download or an
//! administrator has shared it. A share names digests, so that it never extends to what takes the name later.

use std::collections::BTreeSet;

use api::{ApiError, ErrorCode, Image, PoolRecord, VIRTIO_WIN_IMAGE};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::PoolImages;
use super::catalog::ImageCatalog;

const SHARES_PREFIX: &str = "image-shares/";

/// What an administrator has decided about the images of one name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct ShareRecord {
    digests: BTreeSet<String>,
    /// Whether even a public download is private.
    is_withheld: bool,
}

fn share_key(name: &str) -> String {
    format!("{SHARES_PREFIX}{name}")
}

impl PoolImages {
    fn share_record(&self, name: &str) -> ShareRecord {
        self.mesh.records.get(&share_key(name)).unwrap_or_default()
    }

    pub(super) fn is_shared(&self, catalog: &ImageCatalog, version: &Image) -> bool {
        let record = self.share_record(&version.name);

        // A copy that came with an instance does not know its origin.
        let mut copies = catalog
            .copies_of(&version.name)
            .map(|(_, copy)| &copy.image)
            .filter(|copy| copy.digest == version.digest);
        record.digests.contains(&version.digest)
            || (!record.is_withheld && copies.any(|copy| self.downloads().is_public(copy)))
    }

    /// Returns whether a confined caller may name this image, on whichever host its instance ends up.
    pub async fn is_open_to_all(&self, name: &str) -> bool {
        // `image import` writes to the store behind the agent's back.
        if let Err(error) = self.publish().await {
            tracing::debug!(%error, "cannot refresh this host's list of images");
        }

        let mut verdicts = Vec::new();
        for (_, catalog) in self.catalogs() {
            let versions = catalog.versions_in_use(name);
            verdicts.extend(versions.map(|version| self.is_shared(&catalog, version)));
        }
        if !verdicts.is_empty() {
            return !verdicts.contains(&false);
        }

        // A pull would reach any server with the host's address and logins, and fill its disk beyond any quota.
        let is_on_demand = name == VIRTIO_WIN_IMAGE || self.downloads().can_provide(name);
        is_on_demand && !api::is_container_image(name) && !self.share_record(name).is_withheld
    }

    /// Shares the versions that a name stands for now, or makes every image of that name private.
    pub async fn set_shared(&self, name: &str, is_shared: bool) -> Result<(), ApiError> {
        self.publish().await?;

        let mut digests = BTreeSet::new();
        for (_, catalog) in self.catalogs() {
            // A replaced version may hold what its successor was made to leave out.
            let current = catalog.current(name).map(|current| &current.image);
            let versions = catalog.live_copies(name).map(|(_, image)| image).chain(current);
            digests.extend(versions.map(|image| image.digest.clone()));
        }

        if digests.is_empty() && !self.share_record(name).is_withheld {
            let message = format!("no host of the pool has an intact image {name}");
            return Err(ApiError::new(ErrorCode::ImageNotFound, message).with("image", name));
        }
        if !is_shared {
            digests.clear();
        }

        let record = ShareRecord {
            digests,
            is_withheld: !is_shared,
        };
        self.mesh
            .publish(vec![self.mesh.records.edit(&share_key(name), json!(record))])
            .await
    }

    /// Returns the record that forgets the decision about an image which leaves the pool, if there is one.
    pub(super) fn share_deletion(&self, name: &str) -> Option<PoolRecord> {
        let key = share_key(name);
        let stored: Option<ShareRecord> = self.mesh.records.get(&key);
        stored.map(|_| self.mesh.records.edit(&key, Value::Null))
    }
}
