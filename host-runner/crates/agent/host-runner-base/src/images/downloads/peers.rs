//! Obtains images from the other hosts of the pool, before or instead of the Internet.

use std::sync::{Arc, Weak};

use api::client::Client;
use api::{
    ApiError, Architecture, DownloadImage, ErrorCode, Image, ImageDownload, PeerImage, VIRTIO_WIN_IMAGE,
};
use futures::future::BoxFuture;
use uuid::Uuid;

use super::job::DownloadRequest;
use super::peer_copy::VersionRequest;
use super::{DownloadManager, DownloadResult, copy_key};
use crate::images::transfer::Listing;
use crate::images::{ImageError, ImageRef, tiny};
use crate::sys::blocking::spawn_blocking_thread;

/// The other hosts, as far as images are concerned.
pub trait ImagePeers: Send + Sync {
    /// Returns this host's ID.
    fn host(&self) -> Uuid;

    /// Returns the hosts that are up, except those that are known to have another architecture.
    fn reachable(&self) -> Vec<(Uuid, Client)>;

    /// Returns the version that this host should copy, given the digest of the one that it has.
    fn offer(&self, name: &str, local: Option<&str>) -> Option<PeerImage>;

    /// Returns the [offers](Self::offer) for all images, given those that this host has.
    fn offers(&self, local: &[Image]) -> Vec<PeerImage>;

    /// Returns the other hosts' images of this name and architecture, except replaced and deleted ones.
    fn versions_elsewhere(&self, name: &str) -> Vec<Image>;

    /// Returns the digest that a name stands for among the hosts of an architecture.
    fn current_digest(&self, name: &str, architecture: Architecture) -> Option<String>;

    /// Tells the other hosts which images this one has.
    fn announce(&self) -> BoxFuture<'_, ()>;
}

impl DownloadManager {
    /// Connects the manager to the pool, whose network starts later.
    pub fn set_peers(&self, peers: Weak<dyn ImagePeers>) {
        let _already_set = self.peers.set(peers);
    }

    pub fn peers(&self) -> Option<Arc<dyn ImagePeers>> {
        self.peers.get()?.upgrade()
    }

    /// Returns whether a host could download or build an image again. A catalogue image that came from its distributor
    /// has the build as its summary, and a container image from a registry has none.
    pub fn is_reproducible(&self, image: &Image) -> bool {
        image.origin.is_some()
            || [tiny::NAME, VIRTIO_WIN_IMAGE].contains(&image.name.as_str())
            || (api::is_pullable_image(&image.name) && image.summary.is_empty())
            || (!image.summary.is_empty() && self.catalogue().entry(&image.name).is_some())
    }

    pub(super) async fn local_digest(&self, name: &str) -> Option<String> {
        Some(self.images.describe(name).await.ok()?.digest)
    }

    /// Returns the pool's version of an image, if this host lacks the image or has a replaced version.
    pub async fn offer(&self, name: &str) -> Option<PeerImage> {
        let local = self.local_digest(name).await;
        self.peers()?.offer(name, local.as_deref())
    }

    /// Returns the [offers](Self::offer) for all images, given those that this host has.
    pub fn offers(&self, local: &[Image]) -> Vec<PeerImage> {
        self.peers().map(|peers| peers.offers(local)).unwrap_or_default()
    }

    /// Returns the request that makes a version the one that its name stands for on this host.
    pub(super) async fn request_to_list(&self, name: &str, digest: &str) -> VersionRequest {
        VersionRequest {
            image: ImageRef::new(name, Some(digest)),
            listing: Listing::InPlaceOf(self.local_digest(name).await),
        }
    }

    /// Copies a version from another host and lists it, unless the future is dropped.
    pub async fn copy_and_wait(self: &Arc<Self>, image: &Image) -> DownloadResult {
        let request = self.request_to_list(&image.name, &image.digest).await;
        let request = DownloadRequest::Copy(request, Some(image.title.clone()));

        loop {
            // The copy that is joined may be of another version.
            let waiter = self.add_waiter(&image.name, &request)?;
            let is_own = waiter.has_started;
            let result = waiter.wait().await;
            if is_own
                || result.is_err()
                || self.local_digest(&image.name).await.as_ref() == Some(&image.digest)
            {
                return result;
            }
        }
    }

    /// Makes sure that the host has the pool's version of an image, or else obtains the image from outside.
    pub async fn obtain(self: &Arc<Self>, name: &str) -> DownloadResult {
        if let Some(offer) = self.offer(name).await {
            match self.copy_and_wait(&offer.image).await {
                Err(error) if error.code != ErrorCode::Cancelled && self.is_reproducible(&offer.image) => {
                    tracing::warn!(image = name, %error, "cannot copy an image from the pool");
                    self.cancel_copy(name);
                }
                result => return result,
            }
        }

        match self.images.describe(name).await {
            Err(ImageError::NotFound { .. } | ImageError::Corrupt { .. }) if self.can_provide(name) => {
                self.download_and_wait(name).await
            }
            described => described.map(drop).map_err(|error| error.to_api()),
        }
    }

    /// Starts what a user asks for: a download, or a copy if only the pool has the image.
    pub async fn request_image(
        self: &Arc<Self>,
        name: &str,
        request: &DownloadImage,
    ) -> Result<ImageDownload, ApiError> {
        let has_source = request.address.is_some() || self.can_provide(name);
        let is_copy = !has_source && name != VIRTIO_WIN_IMAGE;

        match self.offer(name).await {
            Some(offer) if !has_source => self.request_copy(&offer.image).await,
            None if is_copy && self.has_image(name) => {
                let message =
                    format!("this host already has image {name}, and no other host has a newer one");
                Err(ApiError::new(ErrorCode::NameTaken, message)
                    .with("name", name)
                    .with("why", "image_present"))
            }
            _ => self.request_download(name, request),
        }
    }

    /// Starts copying a version from another host, to list it.
    pub async fn request_copy(self: &Arc<Self>, image: &Image) -> Result<ImageDownload, ApiError> {
        let request = self.request_to_list(&image.name, &image.digest).await;
        self.start_copy(request, Some(image.title.clone()))
    }

    fn start_copy(
        self: &Arc<Self>,
        request: VersionRequest,
        title: Option<String>,
    ) -> Result<ImageDownload, ApiError> {
        let name = request.image.name().to_owned();
        let mut entries = self.lock_entries();

        let download = self.get_or_start(&mut entries, &name, &DownloadRequest::Copy(request, title))?;
        download.is_requested = true;
        Ok(download.status.to_api())
    }

    /// Returns whether this host has the version that `image` is bound to, and starts copying it if not. The caller
    /// asks again until it has arrived.
    ///
    /// # Errors
    /// Reports a failed copy, once.
    pub async fn provide_version(self: &Arc<Self>, image: ImageRef) -> Result<bool, ApiError> {
        let store = Arc::clone(&self.images);
        let wanted = image.clone();
        let is_here = spawn_blocking_thread(move || store.has_bound_version(&wanted)).await;
        if is_here.is_ok_and(|is_here| is_here) {
            return Ok(true);
        }

        let name = image.name();
        if let Some(failure) = self.take_failure(&copy_key(name)) {
            return Err(failure);
        }

        match self.offer(name).await {
            Some(offer) if Some(offer.image.digest.as_str()) == image.digest() => {
                self.request_copy(&offer.image).await?
            }
            _ => {
                let listing = Listing::Never;
                self.start_copy(VersionRequest { image, listing }, None)?
            }
        };
        Ok(false)
    }

    fn take_failure(&self, key: &str) -> Option<ApiError> {
        let mut entries = self.lock_entries();
        let failure = entries.get(key)?.result.borrow().clone()?.err()?;

        entries.remove(key);
        self.publish(&entries);
        Some(failure)
    }
}
