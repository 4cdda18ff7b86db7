//! Which requests may use a name that the pool already has, and which images hold nothing private.

use api::{ApiError, DownloadImage, Image, ImageOrigin, VIRTIO_WIN_IMAGE};

use super::DownloadManager;
use super::job::DownloadRequest;
use crate::images::{Addition, ImageError, tiny};

/// What tells where a version has come from.
#[derive(Debug)]
struct Provenance {
    has_kernel: bool,
    summary: String,
    origin: Option<ImageOrigin>,
}

impl From<&Image> for Provenance {
    fn from(image: &Image) -> Self {
        Self {
            has_kernel: image.has_kernel,
            summary: image.summary.clone(),
            origin: image.origin.clone(),
        }
    }
}

impl DownloadManager {
    /// Returns whether anyone could download or build this image, without the pool's credentials. Blocks.
    pub fn is_public(&self, image: &Image) -> bool {
        if api::is_container_image(&image.name) && self.images.registries().has_login_for(&image.name) {
            return false;
        }
        image.origin.is_some() || self.is_from_default_source(&image.name, &image.into())
    }

    /// Returns whether a version is what its name stands for in the catalogue or a registry, rather than a user's
    /// file under that name.
    fn is_from_default_source(&self, name: &str, version: &Provenance) -> bool {
        // A container image has a summary only if it is from an archive, and a disk only if it was downloaded.
        if api::is_container_image(name) {
            return api::is_pullable_image(name) && version.summary.is_empty();
        }
        let is_download = !version.summary.is_empty() && !version.has_kernel;

        tiny::is_build(name, version.has_kernel, &version.summary)
            || (name == VIRTIO_WIN_IMAGE && version.origin.is_some())
            || (is_download && self.catalogue().entry(name).is_some())
    }

    /// Returns the versions that a name stands for on this host and on the others of its architecture.
    fn versions_named(&self, name: &str) -> Vec<Provenance> {
        let own = self.images.load_current(name).ok().map(|stored| Provenance {
            origin: self.images.origin(name, stored.digest.as_str()),
            has_kernel: stored.manifest.kernel.is_some(),
            summary: stored.manifest.summary,
        });
        let elsewhere = self.peers().map(|peers| peers.versions_elsewhere(name));

        let elsewhere = elsewhere.iter().flatten().map(Provenance::from);
        own.into_iter().chain(elsewhere).collect()
    }

    /// Returns whether this host has an image of this name, intact or not.
    pub(super) fn has_image(&self, name: &str) -> bool {
        self.images.load_current(name).is_ok()
    }

    /// Refuses a request that would replace an image unasked. Returns `None` for one that no user has made.
    ///
    /// Fetching an image again from its own source is an update, which is all that such a request can mean.
    pub(super) fn admit(&self, name: &str, request: &DownloadRequest) -> Result<Option<Addition>, ApiError> {
        let replace = match request {
            DownloadRequest::OnDemand | DownloadRequest::Copy(..) => return Ok(None),
            DownloadRequest::BuildTiny => false,
            DownloadRequest::Fetch(DownloadImage { replace, .. })
            | DownloadRequest::Upload { replace, .. }
            | DownloadRequest::CopyDisk { replace, .. } => *replace,
        };
        let is_update_of = |version: &Provenance| match request {
            DownloadRequest::Fetch(fetch) if fetch.address.is_some() => is_same_file(fetch, version),
            DownloadRequest::Fetch(_) | DownloadRequest::Upload { build: Some(_), .. } => {
                self.is_from_default_source(name, version)
            }
            _ => false,
        };

        let versions = self.versions_named(name);
        if !replace && !versions.iter().all(is_update_of) {
            let name = name.to_owned();
            return Err(ImageError::NameTaken { name }.to_api());
        }
        Ok(Some(Addition::requested(replace || !versions.is_empty())))
    }
}

/// Without a digest, the address may serve another file by now.
fn is_same_file(fetch: &DownloadImage, version: &Provenance) -> bool {
    let digests = version.origin.as_ref().zip(fetch.digest.as_ref());
    digests.is_some_and(|(origin, digest)| origin.digest.eq_ignore_ascii_case(digest))
}
