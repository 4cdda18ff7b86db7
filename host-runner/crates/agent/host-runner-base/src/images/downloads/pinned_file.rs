//! Downloads a small file whose content is known in advance.

use std::path::Path;

use catalogue::{BuildSource, Digest, Downloader, FetchError};

/// Downloads `address` to the file `destination`, which is deleted unless it has the SHA-256 `digest`.
pub async fn fetch_pinned(address: &str, digest: &str, destination: &Path) -> Result<(), FetchError> {
    let downloader = Downloader::new()?;
    let source = BuildSource::File {
        address: address.to_owned(),
        digest: Some(digest.to_owned()),
    };
    let build = catalogue::newest(&downloader, &source).await?;
    downloader
        .download(&build, destination, &mut |_, _| Ok(()))
        .await?;

    let host = build.address.host_str().unwrap_or_default();
    let verified = Digest::Sha256(digest.to_owned()).verify(destination, host, &mut |_, _| Ok(()));
    if verified.is_err() {
        let _best_effort = std::fs::remove_file(destination);
    }
    verified
}
