//! Gives `rustic_core` the files of a repository. It calls from threads of its own, which may block.

use std::error::Error;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::iter;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{ACCEPT, RANGE};
use reqwest::{Client, RequestBuilder};
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};
use serde::Deserialize;
use tokio::runtime::Handle;

use crate::proxy::ResticProxy;
use crate::remote::GatewayMode;
use crate::rest_protocol::LIST_MEDIA_TYPE;
use crate::restic::RepositoryLocation;
use crate::sys::fs::{remove_file_if_exists, write_atomic};
use crate::{BackupError, lock};

/// Enough for the largest blob on a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Below the proxy's limit, so that idle connections never keep a new one waiting.
const IDLE_CONNECTIONS_MAX: usize = 8;

#[derive(Debug)]
pub struct RepositoryFiles {
    access: Access,
    last_written: Mutex<Option<Id>>,
}

#[derive(Debug)]
enum Access {
    Directory(PathBuf),
    /// Every other kind of target, through the proxy that restic would use.
    Rest(RestClient),
}

#[derive(Debug)]
struct RestClient {
    proxy: ResticProxy,
    http: Client,
    runtime: Handle,
}

/// Carries a failure of the target through the library's errors.
#[derive(Debug, thiserror::Error)]
#[error("cannot access the target")]
struct TargetFailure(Mutex<Option<BackupError>>);

fn to_rustic(error: BackupError) -> Box<RusticError> {
    RusticError::with_source(ErrorKind::Backend, "", TargetFailure(Mutex::new(Some(error))))
}

/// Converts an error of the library. Unless the target has failed, the fault is in the data.
pub fn from_rustic(error: impl AsRef<RusticError>) -> BackupError {
    let error = error.as_ref();
    if error.is_incorrect_password() {
        return unreadable("the repository has another password");
    }

    let mut causes = iter::successors(error.source(), |cause| (*cause).source());
    let failure = causes.find_map(|cause| cause.downcast_ref::<TargetFailure>());
    failure
        .and_then(|failure| lock(&failure.0).take())
        .unwrap_or_else(|| {
            let description = error.display_log();
            let summary = description.split(" (kind: ").next().unwrap_or_default();
            BackupError::Damaged {
                reason: summary.trim_start_matches("Error: ").to_owned(),
            }
        })
}

fn unreadable(reason: impl Display) -> BackupError {
    BackupError::Unreadable {
        reason: reason.to_string(),
    }
}

impl RepositoryFiles {
    /// Blocks, so it must not run on a thread of `runtime`.
    pub fn open(location: &RepositoryLocation, runtime: &Handle) -> Result<Self, BackupError> {
        let rest = |proxy| {
            let http = http_client::direct_builder().no_proxy().timeout(REQUEST_TIMEOUT);
            let http = http.pool_max_idle_per_host(IDLE_CONNECTIONS_MAX).build();
            Ok::<_, BackupError>(Access::Rest(RestClient {
                proxy,
                http: http.map_err(unreadable)?,
                runtime: runtime.clone(),
            }))
        };
        let access = match location {
            RepositoryLocation::Directory(dir) => Access::Directory(dir.clone()),
            RepositoryLocation::Host(remote) => rest(runtime.block_on(remote.start_proxy())?)?,
            RepositoryLocation::Remote(folder) => {
                rest(runtime.block_on(folder.start_gateway(GatewayMode::ReadWrite))?)?
            }
            RepositoryLocation::Locked(folder) => rest(runtime.block_on(Box::pin(folder.start_gateway()))?)?,
        };

        Ok(Self {
            access,
            last_written: Mutex::default(),
        })
    }

    /// Returns the ID of the file that was written last, which the library does not report.
    pub fn take_written(&self) -> Option<Id> {
        lock(&self.last_written).take()
    }
}

fn local_path(repository: &Path, kind: FileType, id: &Id) -> PathBuf {
    let (dir, name) = (repository.join(kind.dirname()), id.to_hex());
    match kind {
        FileType::Config => dir,
        FileType::Pack => dir.join(name.get(..2).unwrap_or_default()).join(name.as_str()),
        FileType::Index | FileType::Key | FileType::Snapshot => dir.join(name.as_str()),
    }
}

fn rest_path(kind: FileType, id: &Id) -> String {
    match kind {
        FileType::Config => kind.dirname().to_owned(),
        _ => format!("{}/{}", kind.dirname(), id.to_hex().as_str()),
    }
}

fn local_failure(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    move |error| unreadable(format!("{}: {error}", path.display()))
}

fn list_dir(dir: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.collect()
}

impl RestClient {
    fn exchange(
        &self,
        path: &str,
        build: impl FnOnce(&Client, String) -> RequestBuilder,
    ) -> Result<Bytes, BackupError> {
        let url = format!("{}{path}", self.proxy.url.trim_start_matches("rest:"));
        let exchange = async {
            build(&self.http, url)
                .send()
                .await?
                .error_for_status()?
                .bytes()
                .await
        };

        // The URL has the proxy's secret, and only a gateway knows why a request has failed.
        self.runtime.block_on(exchange).map_err(|error| {
            let cause = self.proxy.failed_reads.take_one();
            cause.unwrap_or_else(|| unreadable(format!("{path}: {}", error.without_url())))
        })
    }

    fn list(&self, kind: FileType) -> Result<Vec<String>, BackupError> {
        #[derive(Deserialize)]
        struct ListedFile {
            name: String,
        }

        let path = format!("{}/", kind.dirname());
        let listing = self.exchange(&path, |http, url| http.get(url).header(ACCEPT, LIST_MEDIA_TYPE))?;
        let files: Vec<ListedFile> = serde_json::from_slice(&listing).map_err(unreadable)?;
        Ok(files.into_iter().map(|file| file.name).collect())
    }
}

impl ReadBackend for RepositoryFiles {
    fn location(&self) -> String {
        "the backup's repository".to_owned()
    }

    /// Reading a backup needs no sizes, and no list of the packs.
    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let names = match (&self.access, kind) {
            (_, FileType::Config) => return Ok(vec![(Id::default(), 0)]),
            (Access::Directory(repository), _) => {
                let dir = repository.join(kind.dirname());
                list_dir(&dir).map_err(local_failure(&dir))
            }
            (Access::Rest(client), _) => client.list(kind),
        };

        // Other names are those of unfinished uploads.
        let names = names.map_err(to_rustic)?;
        Ok(names
            .iter()
            .filter_map(|name| Some((name.parse().ok()?, 0)))
            .collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let content = match &self.access {
            Access::Directory(repository) => {
                let path = local_path(repository, kind, id);
                fs::read(&path).map(Bytes::from).map_err(local_failure(&path))
            }
            Access::Rest(client) => client.exchange(&rest_path(kind, id), Client::get),
        };
        content.map_err(to_rustic)
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let content = match &self.access {
            Access::Directory(repository) => {
                let path = local_path(repository, kind, id);
                let mut content = vec![0; length as usize];
                let read = File::open(&path).and_then(|file| file.read_exact_at(&mut content, offset.into()));
                read.map(|()| content.into()).map_err(local_failure(&path))
            }
            Access::Rest(client) => {
                let last = (u64::from(offset) + u64::from(length)).saturating_sub(1);
                let range = format!("bytes={offset}-{last}");
                client.exchange(&rest_path(kind, id), |http, url| {
                    http.get(url).header(RANGE, range)
                })
            }
        };
        content.map_err(to_rustic)
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        rest_path(kind, id)
    }
}

impl WriteBackend for RepositoryFiles {
    fn write_bytes(&self, kind: FileType, id: &Id, _cacheable: bool, content: BytesList) -> RusticResult<()> {
        let content = content.slice().concat();
        let written = match &self.access {
            Access::Directory(repository) => {
                write_atomic(&local_path(repository, kind, id), &content).map_err(BackupError::from)
            }
            Access::Rest(client) => {
                (client.exchange(&rest_path(kind, id), |http, url| http.post(url).body(content))).map(drop)
            }
        };
        written.map_err(to_rustic)?;

        *lock(&self.last_written) = Some(*id);
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        let removed = match &self.access {
            Access::Directory(repository) => {
                remove_file_if_exists(&local_path(repository, kind, id)).map_err(BackupError::from)
            }
            Access::Rest(client) => (client.exchange(&rest_path(kind, id), Client::delete)).map(drop),
        };
        removed.map_err(to_rustic)
    }
}
