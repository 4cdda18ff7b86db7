//! Resumable image downloads, which may take hours and many attempts.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http_client::host_of;
use reqwest::header::{
    CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderMap, HeaderValue, IF_RANGE, LAST_MODIFIED, RANGE,
};
use reqwest::{Response, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;
use url::Url;

use crate::downloader::check_status;
use crate::{Build, Downloader, FetchError, mirrors};

/// A transfer has stalled if it receives fewer bytes than this within [`STALL_WINDOW`].
const STALL_THRESHOLD_BYTES: u64 = 64 << 10;
const STALL_WINDOW: Duration = Duration::from_secs(60);

/// Receives the number of bytes processed and the total, if known. Returning an error aborts the operation.
pub type ProgressCallback<'a> = &'a mut (dyn FnMut(u64, Option<u64>) -> io::Result<()> + Send);

/// Source of a partial download, stored in a file next to it.
///
/// Mirrors use different validators for the same file, so a download resumes at the mirror that started it.
/// Another mirror can continue it only if a digest proves afterwards that both served the same file.
#[derive(Debug, Serialize, Deserialize)]
struct DownloadOrigin {
    /// The requested URL.
    build: Url,
    /// The URL after redirects.
    mirror: Url,
    /// The mirror's `ETag` or `Last-Modified` value, for `If-Range`.
    validator: String,
}

/// A partially downloaded file.
struct PartialDownload {
    length: u64,
    origin: DownloadOrigin,
}

impl Downloader {
    /// Downloads a build's image into a file, resuming an earlier attempt if possible and skipping mirrors
    /// that fail. The caller verifies the digest.
    pub async fn download(
        &self,
        build: &Build,
        destination: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<(), FetchError> {
        // Only a digest makes another server's file trustworthy.
        let fallbacks = match build.digest {
            Some(_) => mirrors::fallbacks(&build.address, &mirrors::FALLBACKS),
            None => Vec::new(),
        };
        self.download_with_fallbacks(build, &fallbacks, destination, progress)
            .await
    }

    async fn download_with_fallbacks(
        &self,
        build: &Build,
        fallbacks: &[Url],
        destination: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<(), FetchError> {
        if let Some(part) = PartialDownload::load(build, destination).await {
            match self
                .resume_at_same_mirror(build, &part, destination, progress)
                .await
            {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if mirror_is_unusable(&error, part.length, destination).await => {
                    tracing::info!(mirror = %part.origin.mirror, %error, "mirror failed; trying another");
                }
                Err(error) => return Err(error),
            }
        }
        let mut failure: Option<FetchError> = None;
        for address in std::iter::once(&build.address).chain(fallbacks) {
            let before = file_length(destination).await;
            let Err(error) = self.download_from(build, address, destination, progress).await else {
                return Ok(());
            };
            if !mirror_is_unusable(&error, before, destination).await {
                return Err(error);
            }
            // Report the first failure, unless a later one makes a retry worthwhile.
            if failure
                .as_ref()
                .is_none_or(|first| !first.is_retryable() && error.is_retryable())
            {
                failure = Some(error);
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Returns `false` if the mirror no longer has the same file.
    async fn resume_at_same_mirror(
        &self,
        build: &Build,
        part: &PartialDownload,
        destination: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<bool, FetchError> {
        let DownloadOrigin {
            mirror, validator, ..
        } = &part.origin;
        let request = self.file_client(build.digest.is_some()).get(mirror.clone());
        let request = request
            .header(RANGE, format!("bytes={}-", part.length))
            .header(IF_RANGE, validator);
        let response = request
            .send()
            .await
            .map_err(|err| FetchError::from_request(&err, mirror))?;
        if part.is_continued_by(&response) {
            return append_body(response, destination, part.length, progress)
                .await
                .map(|()| true);
        }
        Ok(response.status() == StatusCode::RANGE_NOT_SATISFIABLE
            && unsatisfied_range_length(response.headers()) == Some(part.length))
    }

    /// Downloads from whichever mirror `address` redirects to.
    async fn download_from(
        &self,
        build: &Build,
        address: &Url,
        destination: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<(), FetchError> {
        let request = || self.file_client(build.digest.is_some()).get(address.clone());
        let part = PartialDownload::load(build, destination)
            .await
            .filter(|_| build.digest.is_some());
        let response = if let Some(part) = part {
            let range_request = || request().header(RANGE, format!("bytes={}-", part.length));
            let response = mirrors::send(address, range_request).await?;
            if part.is_continued_by(&response) {
                PartialDownload::record_origin(build, &response, destination).await?;
                return append_body(response, destination, part.length, progress).await;
            }
            match response.status() {
                StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE => {
                    mirrors::send(address, request).await?
                }
                _ => response,
            }
        } else {
            mirrors::send(address, request).await?
        };
        let response = check_status(response)?;
        if response.status() == StatusCode::PARTIAL_CONTENT {
            // No range was requested.
            return Err(FetchError::Status {
                address: address.to_string(),
                status: response.status().as_u16(),
            });
        }
        let content_type = response.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        if content_type.is_some_and(|content_type| content_type.starts_with(b"text/html")) {
            return Err(FetchError::WebPage {
                address: address.to_string(),
            });
        }
        PartialDownload::reset(build, &response, destination).await?;
        append_body(response, destination, 0, progress).await
    }
}

/// Returns whether a failed attempt was the server's fault and made almost no progress. A mirror that made
/// progress is worth resuming at.
async fn mirror_is_unusable(error: &FetchError, length_before: u64, file: &Path) -> bool {
    !matches!(error, FetchError::File { .. })
        && file_length(file).await < length_before.saturating_add(STALL_THRESHOLD_BYTES)
}

async fn file_length(file: &Path) -> u64 {
    fs::metadata(file).await.map_or(0, |metadata| metadata.len())
}

impl PartialDownload {
    async fn load(build: &Build, file: &Path) -> Option<Self> {
        let length = fs::metadata(file).await.ok()?.len();
        let origin: DownloadOrigin = serde_json::from_slice(&fs::read(origin_file(file)).await.ok()?).ok()?;
        (length > 0 && origin.build == build.address).then_some(Self { length, origin })
    }

    /// Discards any earlier partial download and records the origin before the first byte is written.
    async fn reset(build: &Build, response: &Response, file: &Path) -> Result<(), FetchError> {
        let origin_path = origin_file(file);
        // Data left by another download must not be mistaken for the start of this one.
        for old in [file, &origin_path] {
            match fs::remove_file(old).await {
                Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(file_error(old, err)),
                _ => {}
            }
        }
        Self::record_origin(build, response, file).await
    }

    fn is_continued_by(&self, response: &Response) -> bool {
        response.status() == StatusCode::PARTIAL_CONTENT
            && range_start(response.headers()) == Some(self.length)
    }

    async fn record_origin(build: &Build, response: &Response, file: &Path) -> Result<(), FetchError> {
        let origin_path = origin_file(file);
        let Some(validator) = validator(response.headers()) else {
            return Ok(());
        };
        let origin = DownloadOrigin {
            build: build.address.clone(),
            mirror: response.url().clone(),
            validator,
        };
        let written = serde_json::to_vec(&origin).map_err(io::Error::from);
        let written = async { fs::write(&origin_path, written?).await }.await;
        written.map_err(|err| file_error(&origin_path, err))
    }
}

fn origin_file(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".origin");
    name.into()
}

fn file_error(path: &Path, err: io::Error) -> FetchError {
    FetchError::File {
        path: path.to_owned(),
        err,
    }
}

/// Returns the value for `If-Range`: a strong `ETag`, or else the modification date (RFC 9110, section
/// 13.1.5).
fn validator(headers: &HeaderMap) -> Option<String> {
    let text = |name| headers.get(name)?.to_str().ok().map(str::to_owned);
    let strong = text(ETAG).filter(|tag| !tag.starts_with("W/"));
    strong.or_else(|| text(LAST_MODIFIED))
}

/// Returns the first byte offset of a `Content-Range` such as `bytes 500-999/1000`.
fn range_start(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes ")?.split('-').next()?.parse().ok()
}

/// Returns the file size from the `Content-Range` of an unsatisfiable request, such as `bytes */1000`.
fn unsatisfied_range_length(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes */")?.parse().ok()
}

/// Appends the response body to a file that already has `offset` bytes.
async fn append_body(
    mut response: Response,
    destination: &Path,
    offset: u64,
    progress: ProgressCallback<'_>,
) -> Result<(), FetchError> {
    let to_file_error = |err| file_error(destination, err);
    let file = File::options().append(true).create(true).open(destination).await;
    let mut file = file.map_err(to_file_error)?;
    let total = response.content_length().map(|rest| offset + rest);
    let received = stream_to_file(&mut response, &mut file, offset, total, progress).await;
    // Flush even after an error, so that the download can resume.
    let flushed = file.flush().await;
    received.map_err(|error| match error {
        TransferError::Remote(err) => err,
        TransferError::Local(err) => to_file_error(err),
    })?;
    flushed.map_err(to_file_error)
}

enum TransferError {
    Remote(FetchError),
    Local(io::Error),
}

async fn stream_to_file(
    response: &mut Response,
    file: &mut File,
    mut offset: u64,
    total: Option<u64>,
    progress: ProgressCallback<'_>,
) -> Result<(), TransferError> {
    let address = response.url().clone();
    let (mut window_start, mut window_offset) = (Instant::now(), offset);
    loop {
        let chunk = response.chunk().await;
        let chunk = chunk.map_err(|err| TransferError::Remote(FetchError::from_request(&err, &address)))?;
        let Some(chunk) = chunk else {
            return Ok(());
        };
        // Write each chunk immediately, so that it survives a cancellation or an agent shutdown.
        file.write_all(&chunk).await.map_err(TransferError::Local)?;
        offset += chunk.len() as u64;
        progress(offset, total).map_err(TransferError::Local)?;
        if window_start.elapsed() >= STALL_WINDOW {
            if offset - window_offset < STALL_THRESHOLD_BYTES {
                return Err(TransferError::Remote(FetchError::Interrupted {
                    host: host_of(&address),
                    reason: "the transfer stalled".to_owned(),
                }));
            }
            (window_start, window_offset) = (Instant::now(), offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use support::https_server::{KEEP_OPEN_PREFIX, MockHttpsServer, http_response, ok_response};
    use tempfile::TempDir;

    use super::*;
    use crate::Digest;
    use crate::testing::test_downloader;

    struct Fixture {
        server: MockHttpsServer,
        dir: TempDir,
    }

    impl Fixture {
        async fn new() -> Self {
            Self {
                server: MockHttpsServer::start().await,
                dir: tempfile::tempdir().unwrap(),
            }
        }

        fn file(&self) -> PathBuf {
            self.dir.path().join("part")
        }

        fn build(&self, path: &str, digest: Option<Digest>) -> Build {
            Build {
                address: self.server.url(path).parse().unwrap(),
                version: "1".to_owned(),
                digest,
            }
        }

        async fn fetch(&self, path: &str) -> Result<(), FetchError> {
            let build = self.build(path, None);
            let progress: ProgressCallback<'_> = &mut |_, _| Ok(());
            test_downloader(&self.server)
                .download(&build, &self.file(), progress)
                .await
        }

        fn contents(&self) -> String {
            std::fs::read_to_string(self.file()).unwrap()
        }

        fn last_request(&self) -> String {
            self.server.requests().pop().unwrap()
        }
    }

    /// Returns a response that ends after five of its ten bytes.
    fn truncated_response(extra_headers: &str) -> Vec<u8> {
        http_response(&format!("200 OK\r\ncontent-length: 10{extra_headers}"), "01234")
    }

    const ETAG_HEADER: &str = "\r\netag: \"one\"";

    #[tokio::test]
    async fn interrupted_download_resumes_at_same_mirror() {
        let fixture = Fixture::new().await;
        let redirect_head = "302 Found\r\nlocation: /mirror/image\r\ncontent-length: 0";
        fixture.server.respond_with(
            "/image",
            [http_response(redirect_head, ""), ok_response("another mirror's")],
        );
        let rest = "206 Partial Content\r\ncontent-length: 5\r\ncontent-range: bytes 5-9/10";
        fixture.server.respond_with(
            "/mirror/image",
            [truncated_response(ETAG_HEADER), http_response(rest, "56789")],
        );
        let error = fixture.fetch("/image").await.unwrap_err();
        assert!(error.is_retryable(), "{error}");
        assert_eq!(fixture.contents(), "01234");
        let mut reported = Vec::new();
        let build = fixture.build("/image", None);
        let progress: ProgressCallback<'_> = &mut |at, total| {
            reported.push((at, total));
            Ok(())
        };
        let result = test_downloader(&fixture.server)
            .download(&build, &fixture.file(), progress)
            .await;
        assert!(result.is_ok(), "{result:?}");
        assert_eq!(
            (fixture.contents().as_str(), reported),
            ("0123456789", vec![(10, Some(10))])
        );
        let request = fixture.last_request();
        assert!(
            request.contains("range: bytes=5-") && request.contains("if-range: \"one\""),
            "{request}"
        );
    }

    #[tokio::test]
    async fn complete_file_is_not_downloaded_again() {
        let fixture = Fixture::new().await;
        let complete = http_response("200 OK\r\ncontent-length: 5\r\netag: \"one\"", "01234");
        let unsatisfiable = "416 Range Not Satisfiable\r\ncontent-length: 0\r\ncontent-range: bytes */5";
        fixture.server.respond_with(
            "/image",
            [complete, http_response(unsatisfiable, ""), ok_response("another")],
        );
        fixture.fetch("/image").await.unwrap();
        fixture.fetch("/image").await.unwrap();
        assert_eq!(fixture.contents(), "01234");
    }

    #[tokio::test]
    async fn changed_file_restarts_download() {
        let fixture = Fixture::new().await;
        fixture.server.respond_with(
            "/image",
            [truncated_response(ETAG_HEADER), ok_response("another")],
        );
        assert!(fixture.fetch("/image").await.is_err());
        fixture.fetch("/image").await.unwrap();
        assert_eq!(fixture.contents(), "another");
    }

    #[tokio::test]
    async fn resume_requires_same_build_and_validator() {
        let fixture = Fixture::new().await;
        fixture
            .server
            .respond_with("/old", [truncated_response(ETAG_HEADER)]);
        fixture
            .server
            .respond_with("/new", [truncated_response(""), ok_response("newest")]);
        assert!(fixture.fetch("/old").await.is_err());
        assert!(fixture.fetch("/new").await.is_err());
        fixture.fetch("/new").await.unwrap();
        assert_eq!(fixture.contents(), "newest");
        assert!(!fixture.last_request().contains("range"));
    }

    #[tokio::test]
    async fn web_page_and_missing_file_are_errors() {
        let fixture = Fixture::new().await;
        let page = "200 OK\r\ncontent-type: text/html; charset=utf-8\r\ncontent-length: 5";
        fixture
            .server
            .respond_with("/image", [http_response(page, "login")]);
        let error = fixture.fetch("/image").await.unwrap_err();
        assert!(matches!(error, FetchError::WebPage { .. }), "{error}");
        let missing = fixture.fetch("/gone").await.unwrap_err();
        assert!(matches!(missing, FetchError::Status { status: 404, .. }) && !missing.is_retryable());
    }

    #[tokio::test]
    async fn unsafe_redirects_and_untrusted_certificates_are_rejected() {
        let fixture = Fixture::new().await;
        for target in ["file:///etc/passwd", "http://localhost/image"] {
            let redirect_head = format!("302 Found\r\nlocation: {target}\r\ncontent-length: 0");
            fixture
                .server
                .respond_with("/image", [http_response(&redirect_head, "")]);
            let error = fixture.fetch("/image").await.unwrap_err();
            assert!(
                matches!(error, FetchError::InvalidUrl { .. }),
                "{target}: {error:?}"
            );
        }
        let build = fixture.build("/image", None);
        let progress: ProgressCallback<'_> = &mut |_, _| Ok(());
        let untrusted = Downloader::new()
            .unwrap()
            .download(&build, &fixture.file(), progress)
            .await;
        assert!(
            matches!(untrusted, Err(FetchError::Certificate { .. })),
            "{untrusted:?}"
        );
    }

    #[tokio::test]
    async fn stalled_server_times_out_and_keeps_partial_file() {
        let fixture = Fixture::new().await;
        let path = format!("{KEEP_OPEN_PREFIX}image");
        fixture
            .server
            .respond_with(&path, [truncated_response(ETAG_HEADER)]);
        let error = fixture.fetch(&path).await.unwrap_err();
        assert!(error.is_retryable(), "{error}");
        assert_eq!(fixture.contents(), "01234");
    }

    #[tokio::test]
    async fn full_disk_aborts_with_disk_full_code() {
        let fixture = Fixture::new().await;
        fixture.server.respond_with("/image", [ok_response("0123456789")]);
        let build = fixture.build("/image", None);
        let progress: ProgressCallback<'_> = &mut |_, _| Err(io::ErrorKind::StorageFull.into());
        let result = test_downloader(&fixture.server)
            .download(&build, &fixture.file(), progress)
            .await;
        let code = result.unwrap_err().to_api().code;
        assert_eq!(code, api_types::ErrorCode::DiskFull);
    }

    fn redirect(to: &str) -> Vec<u8> {
        http_response(&format!("302 Found\r\nlocation: {to}\r\ncontent-length: 0"), "")
    }

    #[tokio::test]
    async fn mirror_without_file_is_skipped() {
        let fixture = Fixture::new().await;
        fixture
            .server
            .respond_with("/image", [redirect("/stale"), redirect("/good")]);
        fixture.server.respond_with("/good", [ok_response("whole")]);
        fixture.fetch("/image").await.unwrap();
        assert_eq!(fixture.contents(), "whole");

        fixture.server.respond_with("/gone", [redirect("/stale")]);
        let error = fixture.fetch("/gone").await.unwrap_err();
        assert!(matches!(error, FetchError::Status { status: 404, .. }), "{error}");
    }

    #[tokio::test]
    async fn download_resumes_at_another_mirror_after_failure() {
        let fixture = Fixture::new().await;
        fixture
            .server
            .respond_with("/image", [redirect("/dying"), redirect("/good")]);
        // An empty response closes the connection.
        fixture
            .server
            .respond_with("/dying", [truncated_response(ETAG_HEADER), Vec::new()]);
        let rest = "206 Partial Content\r\ncontent-length: 5\r\ncontent-range: bytes 5-9/10";
        fixture
            .server
            .respond_with("/good", [http_response(rest, "56789")]);
        let build = fixture.build("/image", Some(Digest::Sha256("a".repeat(64))));
        let (client, part) = (test_downloader(&fixture.server), fixture.file());
        assert!(client.download(&build, &part, &mut |_, _| Ok(())).await.is_err());
        client.download(&build, &part, &mut |_, _| Ok(())).await.unwrap();
        assert_eq!(fixture.contents(), "0123456789");
    }

    #[tokio::test]
    async fn fallback_server_is_used_when_all_mirrors_fail() {
        let fixture = Fixture::new().await;
        fixture.server.respond_with("/pub/image", [redirect("/stale")]);
        fixture
            .server
            .respond_with("/master/image", [ok_response("whole")]);
        let build = fixture.build("/pub/image", Some(Digest::Sha256("a".repeat(64))));
        let (prefix, other) = (fixture.server.url("/pub/"), fixture.server.url("/master/"));
        let fallbacks = mirrors::fallbacks(&build.address, &[(&prefix, &other)]);
        let (client, part) = (test_downloader(&fixture.server), fixture.file());
        client
            .download_with_fallbacks(&build, &fallbacks, &part, &mut |_, _| Ok(()))
            .await
            .unwrap();
        assert_eq!(fixture.contents(), "whole");
    }
}
