//! Reads the file, link or folder that is restored from the appliance, as a tar archive.

use std::time::Duration;

use api::guest_session::{Frame, PAYLOAD_BYTES_MAX};
use api::{BACKUP_CHUNK_BYTES, BackupEntryKind};
use bytes::Bytes;
use tar::EntryType;
use tokio::sync::mpsc::Sender;

use super::super::directory::{self, FileStatus};
use super::super::error::BrowseError;
use super::super::guestfish::Guestfish;
use super::super::path::GuestPath;
use super::super::reader::{BackupReader, read_file, start_tar};
use super::super::volumes;
use super::archive::{ArchiveFilter, END_OF_ARCHIVE, Member, ROOT, padding};

/// Measuring a folder reads the attributes of all of its files from the target.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(6 * 60 * 60);

/// A file, link or folder of a backup, which has the appliance to itself.
#[derive(Debug)]
pub struct BackupItem<'a> {
    shell: &'a mut Guestfish,
    /// Path in the appliance.
    path: Vec<u8>,
    status: FileStatus,
    pub volume_uuid: String,
}

impl<'a> BackupItem<'a> {
    pub async fn find(
        reader: &'a mut BackupReader,
        volume: &str,
        path: &GuestPath,
    ) -> Result<Self, BrowseError> {
        let path = path.below(&reader.mount_point(volume)?);
        let shell = reader.claim_exclusively()?;

        let status = directory::status(shell, &path).await?;
        if status.kind == BackupEntryKind::Special {
            return Err(BrowseError::InvalidPath {
                rule: "must name a regular file, a symbolic link or a folder",
            });
        }

        let volume_uuid = volumes::uuid(shell, volume).await?;
        Ok(Self {
            shell,
            path,
            status,
            volume_uuid,
        })
    }

    pub fn is_folder(&self) -> bool {
        self.status.kind == BackupEntryKind::Directory
    }

    /// Returns about how many bytes it takes in the guest.
    pub async fn measure(&mut self) -> Result<u64, BrowseError> {
        if !self.is_folder() {
            return Ok(self.status.size);
        }

        let output = self
            .shell
            .run_within(MEASURE_TIMEOUT, "du", &[&self.path])
            .await?;
        let kib: u64 = String::from_utf8_lossy(&output).trim().parse().unwrap_or(0);
        Ok(kib.saturating_mul(1024))
    }

    /// Sends the archive as a session's input. The input ends only if all of it could be read.
    pub async fn send(&mut self, frames: &Sender<Frame>) -> Result<(), BrowseError> {
        if self.is_folder() {
            self.send_folder(frames).await?;
        } else {
            self.send_file(frames).await?;
        }

        send_bytes(frames, END_OF_ARCHIVE.to_vec().into()).await;
        let _session_may_have_ended = frames.send(Frame::Stdin(Bytes::new())).await;
        Ok(())
    }

    async fn send_folder(&mut self, frames: &Sender<Frame>) -> Result<(), BrowseError> {
        start_tar(self.shell, &self.path).await?;

        // Reads past the end of the archive, because only then does tar report a file that it could not read.
        let mut filter = ArchiveFilter::default();
        loop {
            let piece = self.shell.read(BACKUP_CHUNK_BYTES).await?;
            if piece.is_empty() {
                return Ok(filter.finish()?);
            }
            send_bytes(frames, filter.push(&piece)?.into()).await;
        }
    }

    async fn send_file(&mut self, frames: &Sender<Frame>) -> Result<(), BrowseError> {
        let (kind, link_target, size) = if self.status.kind == BackupEntryKind::Symlink {
            let target = self.shell.run("readlink", &[&self.path]).await?;
            (EntryType::Symlink, target, 0)
        } else {
            (EntryType::Regular, Vec::new(), self.status.size)
        };
        let modified_ms = self.status.modified_at.map_or(0, api::Timestamp::unix_ms);
        let member = Member {
            kind,
            path: ROOT.to_vec(),
            link_target,
            size,
            mode: self.status.mode,
            uid: self.status.uid.into(),
            gid: self.status.gid.into(),
            modified_at: u64::try_from(modified_ms / 1000).unwrap_or(0),
        };

        let mut header = Vec::new();
        member.write_header(&mut header);
        send_bytes(frames, header.into()).await;

        let mut offset = 0;
        while offset < size {
            let chunk = read_file(self.shell, &self.path, offset, size).await?;
            offset += chunk.len() as u64;
            send_bytes(frames, chunk).await;
        }
        send_bytes(frames, padding(size).into()).await;
        Ok(())
    }
}

async fn send_bytes(frames: &Sender<Frame>, mut bytes: Bytes) {
    while !bytes.is_empty() {
        let payload = bytes.split_to(bytes.len().min(PAYLOAD_BYTES_MAX));
        let _session_may_have_ended = frames.send(Frame::Stdin(payload)).await;
    }
}
