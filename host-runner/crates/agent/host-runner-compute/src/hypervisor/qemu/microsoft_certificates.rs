//! Downloads Microsoft's Secure Boot certificates of 2023, which the firmware packages of Debian 12 and 13 lack.
//!
//! ```text
//! STATE/secure-boot/db/, KEK/    the certificates in DER form; the directory is either complete or absent
//! ```

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::hypervisor::variable_store::SignatureDatabase;
use crate::images::downloads::fetch_pinned;
use crate::sys::fs::{FileError, create_private_dir, file_error, remove_dir_if_exists, rename, write_atomic};

/// Release 1.6.5 of Microsoft's repository.
const SOURCE: &str = "https://raw.githubusercontent.com/microsoft/secureboot_objects/798cdc513e0c192fe90e99637105748ed3bb4ca5/PreSignedObjects";
/// Environment variable with the URL of a mirror of that directory. An empty value turns the download off.
const SOURCE_VARIABLE: &str = "HOST_RUNNER_SECURE_BOOT_URL";
/// A guest's start waits for the download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// Keeps the starts on a host without Internet access from each waiting in turn.
const RETRY_COOLDOWN: Duration = Duration::from_secs(60);

/// When and why the last download failed.
static LAST_FAILURE: Mutex<Option<(Instant, String)>> = Mutex::new(None);

#[derive(Debug, Clone, Copy)]
struct Certificate<'a> {
    database: SignatureDatabase,
    name: &'a str,
    sha256: &'a str,
}

const CERTIFICATES: [Certificate<'static>; 4] = [
    Certificate {
        database: SignatureDatabase::Allowed,
        name: "windows uefi ca 2023.der",
        sha256: "076f1fea90ac29155ebf77c17682f75f1fdd1be196da302dc8461e350a9ae330",
    },
    Certificate {
        database: SignatureDatabase::Allowed,
        name: "microsoft uefi ca 2023.der",
        sha256: "f6124e34125bee3fe6d79a574eaa7b91c0e7bd9d929c1a321178efd611dad901",
    },
    Certificate {
        database: SignatureDatabase::Allowed,
        name: "microsoft option rom uefi ca 2023.der",
        sha256: "e5be3e64c6e66a281457ecdece0d6d0787577aad2a3a0144262c10c14ba8d8f1",
    },
    Certificate {
        database: SignatureDatabase::KeyExchange,
        name: "microsoft corporation kek 2k ca 2023.der",
        sha256: "3cd3f0309edae228767a976dd40d9f4affc4fbd5218f2e8cc3c9dd97e8ac6f9d",
    },
];

#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error("{0}")]
    Fetch(Box<dyn Error + Send + Sync>),
    #[error("the download took more than {} s", DOWNLOAD_TIMEOUT.as_secs())]
    TimedOut,
    #[error("{0}: {cause}", cause = .0.err)]
    File(#[from] FileError),
}

/// Returns the directory of the downloaded certificates.
pub fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join("secure-boot")
}

fn last_failure() -> MutexGuard<'static, Option<(Instant, String)>> {
    LAST_FAILURE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns why this agent's last download failed, if it did.
pub fn failure() -> Option<String> {
    last_failure().as_ref().map(|(_, reason)| reason.clone())
}

/// Downloads the certificates into `dir`, unless it exists. [`failure`] has the outcome.
pub async fn ensure_downloaded(dir: &Path) {
    static DOWNLOADING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _lock = DOWNLOADING.lock().await;

    let source = std::env::var(SOURCE_VARIABLE).unwrap_or_else(|_| SOURCE.to_owned());
    let has_just_failed = last_failure()
        .as_ref()
        .is_some_and(|(at, _)| at.elapsed() < RETRY_COOLDOWN);
    if dir.exists() || source.is_empty() || has_just_failed {
        return;
    }

    let downloaded = timeout(DOWNLOAD_TIMEOUT, download(&source, &CERTIFICATES, dir)).await;
    let error = downloaded.unwrap_or(Err(DownloadError::TimedOut)).err();
    *last_failure() = error.map(|error| (Instant::now(), error.to_string()));
}

async fn download(source: &str, certificates: &[Certificate<'_>], dir: &Path) -> Result<(), DownloadError> {
    let staging = dir.with_extension("new");
    remove_dir_if_exists(&staging)?;
    create_private_dir(&staging)?;

    for Certificate {
        database,
        name,
        sha256,
    } in certificates
    {
        let folder = database.name().to_ascii_uppercase();
        let address = format!("{}/{folder}/Certificates/{name}", source.trim_end_matches('/'));
        // The downloader keeps files of its own beside this one, which must not be taken for certificates.
        let received = staging.join(sha256);
        let fetched = fetch_pinned(&address, sha256, &received).await;
        fetched.map_err(|error| DownloadError::Fetch(error.into()))?;

        let content = std::fs::read(&received).map_err(file_error("read", &received))?;
        let database_dir = staging.join("verified").join(database.name());
        create_private_dir(&database_dir)?;
        write_atomic(&database_dir.join(name), &content)?;
    }

    rename(&staging.join("verified"), dir)?;
    Ok(remove_dir_if_exists(&staging)?)
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::host::hex;

    /// Starts a server that responds to each request with its path, and returns its URL.
    async fn serve_paths() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let mut request = String::new();
                while !request.ends_with("\r\n\r\n") && stream.read_line(&mut request).await.unwrap() > 0 {}

                let path = request.split(' ').nth(1).unwrap();
                let response = format!(
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{path}",
                    path.len()
                );
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        url
    }

    #[tokio::test]
    async fn certificates_are_kept_only_if_all_have_their_digest() {
        const CONTENT: &str = "/DB/Certificates/a%20ca.der";
        let source = serve_paths().await;
        let state_dir = tempfile::tempdir().unwrap();
        let dir = directory(state_dir.path());
        let genuine = Certificate {
            database: SignatureDatabase::Allowed,
            name: "a ca.der",
            sha256: &hex(&Sha256::digest(CONTENT)),
        };

        let tampered = download(&source, &[genuine, CERTIFICATES[0]], &dir).await;
        assert!(matches!(tampered, Err(DownloadError::Fetch(_))), "{tampered:?}");
        assert!(!dir.exists());

        download(&source, &[genuine], &dir).await.unwrap();
        assert_eq!(std::fs::read_to_string(dir.join("db/a ca.der")).unwrap(), CONTENT);
        assert_eq!(std::fs::read_dir(dir.join("db")).unwrap().count(), 1);
    }
}
