//! The source of the CD with the VirtIO drivers for Windows. It is not in the catalogue, which lists systems
//! to create instances from.

use api::DownloadImage;

/// The Fedora project publishes no checksums, so one release is pinned.
const ADDRESS: &str = "https://fedorapeople.org/groups/virt/virtio-win/direct-downloads/archive-virtio/virtio-win-0.1.271-1/virtio-win-0.1.271.iso";
const SHA256: &str = "bbe6166ad86a490caefad438fef8aa494926cb0a1b37fa1212925cfd81656429";
/// Environment variable with the HTTPS URL of a mirror or another release.
const ADDRESS_VARIABLE: &str = "HOST_RUNNER_VIRTIO_WIN_URL";

/// Returns the request that an empty one stands for.
pub(super) fn request() -> DownloadImage {
    let custom = std::env::var(ADDRESS_VARIABLE).ok();
    DownloadImage {
        digest: custom.is_none().then(|| SHA256.to_owned()),
        address: Some(custom.unwrap_or_else(|| ADDRESS.to_owned())),
        title: Some("VirtIO drivers for Windows".to_owned()),
        ..DownloadImage::default()
    }
}
