//! Test helper: a downloader for the mock image server.

use std::time::Duration;

use support::https_server::MockHttpsServer;

use crate::Downloader;

/// Short, so that tests of stalled servers finish quickly.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns a downloader that trusts the mock server's certificate.
pub(crate) fn test_downloader(server: &MockHttpsServer) -> Downloader {
    let certificate = reqwest::Certificate::from_pem(server.certificate.as_bytes()).unwrap();
    Downloader::with_certificates(&[certificate], READ_TIMEOUT).unwrap()
}
