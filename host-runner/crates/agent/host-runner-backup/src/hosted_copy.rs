//! Copies the repositories that a retiring host stores to the host that replaces it. The files stay encrypted, so
//! this needs no password.

use api::client::{Client, RequestContext};
use api::{ApiError, ErrorCode, HostedRepository};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt as _;
use serde::Deserialize;
use uuid::Uuid;

use super::hosted::{HostedRepositories, HostedRepositoryError};
use super::rest_protocol::{ResticFile, ResticResource};
use super::target::{CLUSTER_METADATA_FILE, OWNER_FILE, PASSWORD_FILE};
use crate::sys::blocking::spawn_blocking_thread;

/// Each kind of file refers only to the kinds after it. Listed in this order and copied in reverse, a repository is
/// complete after every file, even while its owner backs up or prunes. Source: restic's design document, "Read and
/// Write Ordering".
const LISTING_ORDER: [&str; 4] = ["snapshots", "index", "data", "keys"];

#[derive(Deserialize)]
struct ListedFile {
    name: String,
}

/// A file that the copy lacks.
struct MissingFile {
    owner: Uuid,
    /// Its path in restic's REST protocol.
    path: String,
    file: ResticFile,
}

impl MissingFile {
    fn new(owner: Uuid, path: String) -> Option<Self> {
        match ResticResource::parse(&path)? {
            ResticResource::File(file) => Some(Self { owner, path, file }),
            ResticResource::Repository | ResticResource::List(_) => None,
        }
    }
}

impl HostedRepositories {
    /// Copies what this host lacks of the repositories on `source`, whose peer client is `peer`, and reports the
    /// percentage done.
    ///
    /// # Errors
    /// Fails if a file is pruned meanwhile, the disk is full, or this host stores another repository of the same owner.
    pub async fn copy_from(
        &self,
        (source, peer): (Uuid, &Client),
        report: &(dyn Fn(u8) + Sync),
    ) -> Result<(), ApiError> {
        let (context, admin) = (RequestContext::generate(), peer.for_host(source));
        let mut missing = Vec::new();
        for repository in peer.hosted_repositories(&context).await? {
            if repository.has_begun {
                missing.extend(self.list_missing(&admin, repository.machine).await?);
                let cluster_metadata = peer.backup_cluster_metadata(&context, repository.machine).await?;
                self.write_metadata(repository, cluster_metadata)
                    .await
                    .map_err(|error| error.to_api())?;
            }
        }
        for (index, MissingFile { owner, path, file }) in missing.iter().enumerate() {
            report(u8::try_from(index * 100 / missing.len()).unwrap_or_default());
            let content = admin.hosted_backup_file(&context, *owner, path).await?;
            self.write(*owner, file, content.into()).await.map_err(|error| match error {
                HostedRepositoryError::BadUpload => {
                    let message = format!("cannot copy the backups: the file {path} is damaged; check and repair the repository of host {owner}");
                    ApiError::new(ErrorCode::BackupFailed, message)
                }
                error => error.to_api(),
            })?;
        }
        Ok(())
    }

    /// Lists the files to copy, in order. `config` is last, because it marks the repository as usable.
    async fn list_missing(&self, admin: &Client, owner: Uuid) -> Result<Vec<MissingFile>, ApiError> {
        let context = RequestContext::generate();
        let mut missing = Vec::new();
        if let Some(config) = MissingFile::new(owner, "config".to_owned()) {
            let theirs = admin.hosted_backup_file(&context, owner, &config.path).await?;
            match self
                .read(owner, &config.file, 0, None)
                .await
                .map_err(|error| error.to_api())?
            {
                None => missing.push(config),
                Some(ours) => {
                    if !ours
                        .content
                        .collect()
                        .await
                        .is_ok_and(|ours| ours.to_bytes() == theirs)
                    {
                        let message = format!(
                            "cannot copy the backups of host {owner}: this host already stores other backups of it; remove the old host instead of replacing it, and keep its disk for as long as you need its backups"
                        );
                        return Err(ApiError::new(ErrorCode::BackupFailed, message));
                    }
                }
            }
        }
        for kind in LISTING_ORDER {
            let listing = admin
                .hosted_backup_file(&context, owner, &format!("{kind}/"))
                .await?;
            let listing: Vec<ListedFile> = serde_json::from_slice(&listing).map_err(|error| {
                ApiError::new(
                    ErrorCode::BackupFailed,
                    format!("invalid list of backup files: {error}"),
                )
            })?;
            for listed in listing {
                if let Some(file) = MissingFile::new(owner, format!("{kind}/{}", listed.name))
                    && !self.contains(owner, &file.file).await
                {
                    missing.push(file);
                }
            }
        }
        missing.reverse();
        Ok(missing)
    }

    async fn write_metadata(
        &self,
        repository: HostedRepository,
        cluster_metadata: Option<String>,
    ) -> Result<(), HostedRepositoryError> {
        let (store, owner) = (self.clone(), repository.machine);
        self.init(owner).await?;
        let files = [
            (OWNER_FILE, repository.owner),
            (PASSWORD_FILE, repository.password),
            (CLUSTER_METADATA_FILE, cluster_metadata),
        ];
        let write = move |(name, encoded): (&str, Option<String>)| {
            store.write_metadata_file(owner, name, &STANDARD.decode(encoded?).ok()?)
        };
        spawn_blocking_thread(move || files.into_iter().filter_map(write).collect()).await?
    }
}
