//! Serves the listings and downloads of one open backup.
//!
//! The appliance does one thing at a time. A file is read in independent chunks, between which other requests run. A
//! folder is streamed as a tar archive, which needs no space on the host but occupies the appliance until it ends.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use api::{
    BACKUP_CHUNK_BYTES, BackupDownload, BackupEntryKind, BackupListing, BackupListingQuery, BackupVolume,
    StartBackupDownload,
};
use bytes::Bytes;
use uuid::Uuid;

use super::error::BrowseError;
use super::guestfish::Guestfish;
use super::path::{GuestPath, display_text};
use super::{directory, volumes};

const PAGE_ENTRIES: u32 = 500;
/// Starting a further download ends the oldest.
const DOWNLOADS_MAX: usize = 16;
/// A download that is not read for this long no longer holds up other requests.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// An appliance with its volumes mounted.
#[derive(Debug)]
pub struct BackupReader {
    shell: Guestfish,
    pub volumes: Vec<BackupVolume>,
    /// The directory that was listed last and its names, for the following pages.
    listed: Option<(Vec<u8>, Vec<Vec<u8>>)>,
    downloads: VecDeque<Download>,
}

#[derive(Debug)]
struct Download {
    id: Uuid,
    /// Path in the appliance.
    path: Vec<u8>,
    content: Content,
    /// When it was started or last read. `None` once it has been read to its end.
    active_at: Option<Instant>,
}

#[derive(Debug)]
enum Content {
    File {
        size: u64,
    },
    Archive {
        /// Offset of the next chunk.
        end: u64,
        /// The previous chunk, for a client that did not receive it.
        previous: Bytes,
    },
}

impl Download {
    fn is_unfinished_archive(&self) -> bool {
        matches!(self.content, Content::Archive { .. }) && self.active_at.is_some()
    }

    fn is_active(&self, now: Instant) -> bool {
        self.active_at
            .is_some_and(|at| now.duration_since(at) < ABANDONED_AFTER)
    }

    async fn read(&mut self, shell: &mut Guestfish, at: u64) -> Result<Bytes, BrowseError> {
        match &mut self.content {
            Content::File { size } => read_file(shell, &self.path, at, *size).await,
            Content::Archive { end, previous } if at == *end - previous.len() as u64 && at < *end => {
                Ok(previous.clone())
            }
            Content::Archive { end, .. } if at != *end => Err(BrowseError::DownloadEnded),
            Content::Archive { .. } if self.active_at.is_none() => Ok(Bytes::new()),
            Content::Archive { end, previous } => {
                *previous = shell.read(BACKUP_CHUNK_BYTES).await?.into();
                *end += previous.len() as u64;
                Ok(previous.clone())
            }
        }
    }
}

impl BackupReader {
    pub async fn open(mut shell: Guestfish) -> Result<Self, BrowseError> {
        Ok(Self {
            volumes: volumes::mount_all(&mut shell).await?,
            shell,
            listed: None,
            downloads: VecDeque::new(),
        })
    }

    /// Returns a page of a directory.
    pub async fn list(&mut self, query: &BackupListingQuery) -> Result<BackupListing, BrowseError> {
        let (mount_point, path) = (self.mount_point(&query.volume)?, GuestPath::parse(&query.path)?);
        self.claim_appliance()?;
        let remote = path.below(&mount_point);
        let names = match self.listed.take() {
            Some((listed, names)) if listed == remote => names,
            _ => directory::names(&mut self.shell, &remote).await?,
        };
        let mut entries = Vec::new();
        for name in names
            .iter()
            .skip(query.offset as usize)
            .take(PAGE_ENTRIES as usize)
        {
            entries.push(directory::entry(&mut self.shell, &mount_point, &path.join(name)).await?);
        }
        let total = u32::try_from(names.len()).unwrap_or(u32::MAX);
        self.listed = Some((remote, names));
        Ok(BackupListing {
            entries,
            total,
            next: query
                .offset
                .checked_add(PAGE_ENTRIES)
                .filter(|next| *next < total),
        })
    }

    /// Starts the download of a regular file or a directory.
    pub async fn start_download(
        &mut self,
        request: &StartBackupDownload,
    ) -> Result<BackupDownload, BrowseError> {
        let (mount_point, path) = (
            self.mount_point(&request.volume)?,
            GuestPath::parse(&request.path)?,
        );
        self.claim_appliance()?;
        let name = path
            .name()
            .map_or_else(|| request.volume.replace('/', "-"), display_text);
        let path = path.below(&mount_point);
        let status = directory::status(&mut self.shell, &path).await?;
        let (name, size_bytes, content) = match status.kind {
            BackupEntryKind::File => (name, Some(status.size), Content::File { size: status.size }),
            BackupEntryKind::Directory => (format!("{name}.tar"), None, self.start_archive(&path).await?),
            _ => {
                return Err(BrowseError::InvalidPath {
                    rule: "must name a regular file or a folder",
                });
            }
        };
        if self.downloads.len() == DOWNLOADS_MAX {
            self.downloads.pop_front();
        }
        let id = Uuid::now_v7();
        self.downloads.push_back(Download {
            id,
            path,
            content,
            active_at: Some(Instant::now()),
        });
        Ok(BackupDownload { id, name, size_bytes })
    }

    /// Returns the chunk that starts at byte `at`. It is empty at the end. A failure ends the download.
    pub async fn read(&mut self, id: Uuid, at: u64) -> Result<Bytes, BrowseError> {
        let is_file =
            |download: &Download| download.id == id && matches!(download.content, Content::File { .. });
        if self.downloads.iter().any(is_file) {
            self.claim_appliance()?;
        }
        let download = self.downloads.iter_mut().find(|download| download.id == id);
        let download = download.ok_or(BrowseError::DownloadEnded)?;
        let chunk = download.read(&mut self.shell, at).await;
        match &chunk {
            Ok(bytes) => download.active_at = (!bytes.is_empty()).then(Instant::now),
            Err(_) => self.end_download(id),
        }
        chunk
    }

    /// Returns the time at which the unfinished downloads count as abandoned.
    pub fn downloading_until(&self) -> Option<Instant> {
        let active_at = self.downloads.iter().filter_map(|download| download.active_at);
        active_at.max().map(|at| at + ABANDONED_AFTER)
    }

    /// Forgets a download. The next command aborts its transfer.
    pub fn end_download(&mut self, id: Uuid) {
        self.downloads.retain(|download| download.id != id);
    }

    /// Returns the appliance for work that occupies it. Fails while any download is being read.
    pub fn claim_exclusively(&mut self) -> Result<&mut Guestfish, BrowseError> {
        self.claim_appliance()?;

        let now = Instant::now();
        if self.downloads.iter().any(|download| download.is_active(now)) {
            return Err(BrowseError::Busy);
        }
        Ok(&mut self.shell)
    }

    async fn start_archive(&mut self, path: &[u8]) -> Result<Content, BrowseError> {
        start_tar(self.claim_exclusively()?, path).await?;
        Ok(Content::Archive {
            end: 0,
            previous: Bytes::new(),
        })
    }

    /// Fails while an archive is being read. An abandoned one is ended, because the next command cuts it short.
    fn claim_appliance(&mut self) -> Result<(), BrowseError> {
        let now = Instant::now();
        self.downloads
            .retain(|download| !download.is_unfinished_archive() || download.is_active(now));
        if self.downloads.iter().any(Download::is_unfinished_archive) {
            return Err(BrowseError::Busy);
        }
        Ok(())
    }

    pub fn mount_point(&self, name: &str) -> Result<String, BrowseError> {
        let mut listed = self.volumes.iter();
        let index = listed.position(|volume| volume.name == name && volume.obstacle.is_none());
        index
            .map(volumes::mount_point)
            .ok_or_else(|| BrowseError::NoSuchVolume {
                name: name.to_owned(),
            })
    }
}

/// Starts the transfer of a folder's content as a tar archive.
pub async fn start_tar(shell: &mut Guestfish, folder: &[u8]) -> Result<(), BrowseError> {
    // libguestfs loses a line break when it passes the path to tar, which would then archive another folder. It
    // resolves that path outside the root of the volumes, so the link to the folder is relative.
    let mut path = folder.to_vec();
    if folder.contains(&b'\n') {
        path = format!("/link-{}", Uuid::now_v7()).into_bytes();
        let target = folder.strip_prefix(b"/").unwrap_or(folder);
        shell.run("ln-s", &[target, &path]).await?;
    }

    shell
        .start_transfer("tar-out", &path, &[b"numericowner:true"])
        .await
}

/// Returns the chunk at the offset `at` of a file that has `size` bytes.
pub async fn read_file(shell: &mut Guestfish, path: &[u8], at: u64, size: u64) -> Result<Bytes, BrowseError> {
    let length = usize::try_from(size.saturating_sub(at))
        .map_or(BACKUP_CHUNK_BYTES, |rest| rest.min(BACKUP_CHUNK_BYTES));
    if length == 0 {
        return Ok(Bytes::new());
    }
    let (offset, count) = (at.to_string(), length.to_string());
    shell
        .start_transfer("download-offset", path, &[offset.as_bytes(), count.as_bytes()])
        .await?;
    // Asking for one more byte waits for the command's result.
    let bytes = shell.read(length + 1).await?;
    if bytes.len() != length {
        return Err(BrowseError::Read {
            reason: "the file has another size than its attributes say".to_owned(),
        });
    }
    Ok(bytes.into())
}
