//! A client for the few SFTP operations that the agent needs. Source: draft-ietf-secsh-filexfer-02, and OpenSSH's
//! PROTOCOL for the extensions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use std::{fmt, io};

use api::{RemoteTargetFault, SftpFolder};
use bytes::{Buf as _, BufMut as _, Bytes};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, ChildStdout};
use uuid::Uuid;

use super::{FILE_BYTES_MAX, LISTING_ENTRIES_MAX, RemoteEntry, RemoteError, ssh};
use crate::lock;

const VERSION: u32 = 3;
/// Packet types.
const INIT: u8 = 1;
const OPEN: u8 = 3;
const CLOSE: u8 = 4;
const READ: u8 = 5;
const WRITE: u8 = 6;
const OPENDIR: u8 = 11;
const READDIR: u8 = 12;
const REMOVE: u8 = 13;
const MKDIR: u8 = 14;
const STAT: u8 = 17;
const RENAME: u8 = 18;
const STATUS: u8 = 101;
const EXTENDED: u8 = 200;
/// Flags of `OPEN`: for reading, and for writing a new file.
const OPEN_READ: u32 = 0x01;
const OPEN_CREATE: u32 = 0x02 | 0x08 | 0x10;
const NO_ATTRIBUTES: u32 = 0;

/// The amount of data per request that every server must accept.
const CHUNK_BYTES: u32 = 32 << 10;
/// Number of reads in flight, which hides the round-trip time.
const READ_WINDOW: usize = 64;
const PACKET_BYTES_MAX: u32 = 1 << 20;
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
const STDERR_BYTES_MAX: u64 = 16 << 10;

pub struct SftpClient {
    folder: SftpFolder,
    key: String,
    access_dir: PathBuf,
    /// Sessions whose last operation succeeded. There are at most as many as there were concurrent operations.
    idle: Mutex<Vec<Session>>,
}

impl fmt::Debug for SftpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SftpClient")
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

impl SftpClient {
    pub fn new(folder: &SftpFolder, key: &str, access_dir: &Path) -> Self {
        Self {
            folder: folder.clone(),
            key: key.to_owned(),
            access_dir: access_dir.to_owned(),
            idle: Mutex::default(),
        }
    }

    pub async fn list(&self, dir: &str) -> Result<Vec<RemoteEntry>, RemoteError> {
        let mut session = self.session().await?;
        let entries = session.list(&self.full_path(dir)).await?;
        lock(&self.idle).push(session);
        Ok(entries)
    }

    pub async fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Vec<u8>>, RemoteError> {
        let mut session = self.session().await?;
        let content = session
            .read(&self.full_path(path), range.unwrap_or(0..u64::MAX))
            .await?;
        lock(&self.idle).push(session);
        Ok(content)
    }

    pub async fn write(&self, path: &str, content: &[u8]) -> Result<(), RemoteError> {
        let mut session = self.session().await?;
        for (end, _) in path.match_indices('/') {
            session.ensure_dir(&self.full_path(&path[..end])).await?;
        }
        session.write(&self.full_path(path), content).await?;
        lock(&self.idle).push(session);
        Ok(())
    }

    pub async fn delete(&self, path: &str) -> Result<(), RemoteError> {
        let mut session = self.session().await?;
        let request = Request::new(REMOVE).string(self.full_path(path));
        session.call(request).await?.found()?;
        lock(&self.idle).push(session);
        Ok(())
    }

    fn full_path(&self, path: &str) -> String {
        format!("{}/{path}", self.folder.path.trim_end_matches('/'))
    }

    /// Returns a session with a server that has the confirmed host key and the target's folder.
    async fn session(&self) -> Result<Session, RemoteError> {
        let idle = lock(&self.idle).pop();
        if let Some(mut session) = idle
            && matches!(session.ssh.try_wait(), Ok(None))
        {
            return Ok(session);
        }
        if self.folder.host_key.is_none() {
            return Err(self.host_key_error(RemoteTargetFault::HostKeyUnconfirmed).await);
        }
        let files = ssh::write_client_files(&self.folder, &self.key, &self.access_dir)?;
        let mut session = match Session::open(files).await {
            Err(error) if error.fault == RemoteTargetFault::HostKeyChanged => {
                return Err(self.host_key_error(error.fault).await);
            }
            session => session?,
        };
        if !session.exists(&self.folder.path).await? {
            let cause = format!("the folder {} does not exist", self.folder.path);
            return Err(RemoteError::new(RemoteTargetFault::FolderMissing, cause));
        }
        Ok(session)
    }

    async fn host_key_error(&self, fault: RemoteTargetFault) -> RemoteError {
        match ssh::fetch_host_key(&self.folder, &self.access_dir).await {
            Ok(key) => RemoteError::host_key(fault, key),
            Err(error) => error,
        }
    }
}

struct Request {
    kind: u8,
    payload: Vec<u8>,
}

impl Request {
    fn new(kind: u8) -> Self {
        Self {
            kind,
            payload: Vec::new(),
        }
    }

    fn u32(mut self, value: u32) -> Self {
        self.payload.put_u32(value);
        self
    }

    fn u64(mut self, value: u64) -> Self {
        self.payload.put_u64(value);
        self
    }

    fn string(mut self, value: impl AsRef<[u8]>) -> Self {
        self.payload.put_u32(wire_length(value.as_ref().len()));
        self.payload.put_slice(value.as_ref());
        self
    }
}

/// Converts the length of a path, a handle or a chunk, all of which are short.
fn wire_length(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

enum Reply {
    /// The request succeeded. The payload is empty if it has no result.
    Payload(Bytes),
    /// The file does not exist, or has no more data or entries.
    Absent,
    Refused(RemoteError),
}

impl Reply {
    fn parse(kind: u8, mut payload: Bytes) -> Option<Self> {
        if kind != STATUS {
            return Some(Self::Payload(payload));
        }
        let code = payload.try_get_u32().ok()?;
        let message = take_string(&mut payload).unwrap_or_default();
        let cause = format!("the server reports: {}", String::from_utf8_lossy(&message));
        Some(match code {
            0 => Self::Payload(Bytes::new()),
            1 | 2 => Self::Absent,
            3 => Self::Refused(RemoteError::new(RemoteTargetFault::AccessDenied, cause)),
            _ => Self::Refused(RemoteError::other(cause)),
        })
    }

    fn found(self) -> Result<Option<Bytes>, RemoteError> {
        match self {
            Self::Payload(payload) => Ok(Some(payload)),
            Self::Absent => Ok(None),
            Self::Refused(error) => Err(error),
        }
    }

    fn required(self) -> Result<Bytes, RemoteError> {
        let missing = || RemoteError::other("the server reports that a file or folder has disappeared");
        self.found()?.ok_or_else(missing)
    }

    /// Returns the handle or the data in the reply.
    fn string(self) -> Result<Option<Bytes>, RemoteError> {
        let string = |mut payload: Bytes| take_string(&mut payload).ok_or_else(protocol_error);
        self.found()?.map(string).transpose()
    }
}

fn take_string(payload: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(payload.try_get_u32().ok()?).ok()?;
    (length <= payload.len()).then(|| payload.split_to(length))
}

/// Parses the reply to `READDIR`.
fn parse_names(mut payload: Bytes) -> Option<Vec<RemoteEntry>> {
    let mut entries = Vec::new();
    for _ in 0..payload.try_get_u32().ok()? {
        let name = String::from_utf8_lossy(&take_string(&mut payload)?).into_owned();
        let _long_name = take_string(&mut payload)?;
        let flags = payload.try_get_u32().ok()?;
        let size = if flags & 0x1 == 0 {
            0
        } else {
            payload.try_get_u64().ok()?
        };
        // The owner, the permissions and the times.
        for (flag, words) in [(0x2, 2), (0x4, 1), (0x8, 2)] {
            for _ in 0..if flags & flag == 0 { 0 } else { words } {
                payload.try_get_u32().ok()?;
            }
        }
        if flags & 0x8000_0000 != 0 {
            for _ in 0..payload.try_get_u32().ok()? {
                let _extension = (take_string(&mut payload)?, take_string(&mut payload)?);
            }
        }
        entries.push(RemoteEntry { name, size });
    }
    Some(entries)
}

fn protocol_error() -> RemoteError {
    RemoteError::other("the server does not speak SFTP, or its login prints text")
}

/// A connection. After an error, replies may be outstanding, so it must be dropped.
struct Session {
    ssh: Child,
    input: ChildStdin,
    output: ChildStdout,
    last_id: u32,
    _files: TempDir,
}

impl Session {
    async fn open(files: TempDir) -> Result<Self, RemoteError> {
        let mut ssh = ssh::spawn(files.path())?;
        let (input, output) = ssh
            .stdin
            .take()
            .zip(ssh.stdout.take())
            .ok_or_else(protocol_error)?;
        let mut session = Self {
            ssh,
            input,
            output,
            last_id: 0,
            _files: files,
        };
        // In this packet and its reply, the version takes the place of the request ID.
        session.send_with_id(Request::new(INIT), VERSION).await?;
        match session.receive().await? {
            (VERSION, _) => Ok(session),
            _ => Err(protocol_error()),
        }
    }

    async fn exists(&mut self, path: &str) -> Result<bool, RemoteError> {
        Ok(self
            .call(Request::new(STAT).string(path))
            .await?
            .found()?
            .is_some())
    }

    async fn ensure_dir(&mut self, path: &str) -> Result<(), RemoteError> {
        if self.exists(path).await? {
            return Ok(());
        }
        let created = self
            .call(Request::new(MKDIR).string(path).u32(NO_ATTRIBUTES))
            .await?;
        // Another host may have been faster.
        if self.exists(path).await? {
            return Ok(());
        }
        created.required().map(drop)
    }

    async fn list(&mut self, dir: &str) -> Result<Vec<RemoteEntry>, RemoteError> {
        let mut entries = Vec::new();
        let Some(handle) = self.call(Request::new(OPENDIR).string(dir)).await?.string()? else {
            return Ok(entries);
        };
        while let Some(payload) = self.call(Request::new(READDIR).string(&handle)).await?.found()? {
            let names = parse_names(payload).filter(|names| !names.is_empty());
            entries.extend(names.ok_or_else(protocol_error)?);
            if entries.len() > LISTING_ENTRIES_MAX {
                return Err(RemoteError::other(format!("{dir} has too many entries")));
            }
        }
        self.close(&handle).await?;
        entries.retain(|entry| entry.name != "." && entry.name != "..");
        Ok(entries)
    }

    async fn read(&mut self, path: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, RemoteError> {
        let open = Request::new(OPEN).string(path).u32(OPEN_READ).u32(NO_ATTRIBUTES);
        let Some(handle) = self.call(open).await?.string()? else {
            return Ok(None);
        };
        let mut content = Vec::new();
        while self.read_window(&handle, &range, &mut content).await? {
            if content.len() as u64 > FILE_BYTES_MAX {
                return Err(RemoteError::other(format!("{path} is too large")));
            }
        }
        self.close(&handle).await?;
        Ok(Some(content))
    }

    /// Appends the next part of `range` to `content`. Returns whether there may be more.
    async fn read_window(
        &mut self,
        handle: &Bytes,
        range: &Range<u64>,
        content: &mut Vec<u8>,
    ) -> Result<bool, RemoteError> {
        let start = range.start + content.len() as u64;
        let mut requests = Vec::new();
        for offset in (start..range.end).step_by(CHUNK_BYTES as usize).take(READ_WINDOW) {
            let length = u32::try_from(range.end - offset).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
            let request = Request::new(READ).string(handle).u64(offset).u32(length);
            requests.push((self.send(request).await?, length));
        }
        // A server may reply in any order.
        let mut replies = BTreeMap::new();
        for _ in &requests {
            let (id, reply) = self.receive().await?;
            replies.insert(id, reply);
        }
        for (id, length) in &requests {
            let data = replies.remove(id).ok_or_else(protocol_error)?.string()?;
            let Some(data) = data.filter(|data| !data.is_empty()) else {
                return Ok(false);
            };
            content.extend_from_slice(&data);
            if wire_length(data.len()) != *length {
                // The later replies would leave a gap.
                break;
            }
        }
        Ok(!requests.is_empty())
    }

    async fn write(&mut self, path: &str, content: &[u8]) -> Result<(), RemoteError> {
        let staged = format!("{path}.{}.tmp", Uuid::now_v7());
        let open = Request::new(OPEN)
            .string(&staged)
            .u32(OPEN_CREATE)
            .u32(NO_ATTRIBUTES);
        let handle = take_string(&mut self.call(open).await?.required()?).ok_or_else(protocol_error)?;
        let mut offset = 0;
        for chunk in content.chunks(CHUNK_BYTES as usize) {
            let request = Request::new(WRITE).string(&handle).u64(offset).string(chunk);
            if let Err(error) = self.call(request).await?.required() {
                self.call(Request::new(REMOVE).string(&staged)).await?;
                return Err(error);
            }
            offset += chunk.len() as u64;
        }
        // Not every server has the extensions.
        let extension = |name: &str| Request::new(EXTENDED).string(name);
        self.call(extension("fsync@openssh.com").string(&handle)).await?;
        self.close(&handle).await?;
        let replace = extension("posix-rename@openssh.com").string(&staged).string(path);
        if self.call(replace).await?.required().is_ok() {
            return Ok(());
        }
        self.call(Request::new(REMOVE).string(path)).await?.found()?;
        let rename = Request::new(RENAME).string(&staged).string(path);
        self.call(rename).await?.required().map(drop)
    }

    async fn close(&mut self, handle: &Bytes) -> Result<(), RemoteError> {
        self.call(Request::new(CLOSE).string(handle))
            .await?
            .required()
            .map(drop)
    }

    async fn call(&mut self, request: Request) -> Result<Reply, RemoteError> {
        let id = self.send(request).await?;
        match self.receive().await? {
            (reply_id, reply) if reply_id == id => Ok(reply),
            _ => Err(protocol_error()),
        }
    }

    async fn send(&mut self, request: Request) -> Result<u32, RemoteError> {
        self.last_id = self.last_id.wrapping_add(1);
        self.send_with_id(request, self.last_id).await?;
        Ok(self.last_id)
    }

    async fn send_with_id(&mut self, request: Request, id: u32) -> Result<(), RemoteError> {
        let mut packet: Vec<u8> = Vec::new();
        packet.put_u32(wire_length(request.payload.len() + 5));
        packet.put_u8(request.kind);
        packet.put_u32(id);
        packet.extend(request.payload);
        match tokio::time::timeout(SILENCE_TIMEOUT, self.input.write_all(&packet)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(self.exit_error().await),
            Err(_) => Err(RemoteError::timed_out()),
        }
    }

    /// Returns the next reply, with the ID of its request.
    async fn receive(&mut self) -> Result<(u32, Reply), RemoteError> {
        let packet = match tokio::time::timeout(SILENCE_TIMEOUT, read_packet(&mut self.output)).await {
            Ok(Ok(packet)) => packet,
            Ok(Err(_)) => return Err(self.exit_error().await),
            Err(_) => return Err(RemoteError::timed_out()),
        };
        let reply = packet.and_then(|mut packet| {
            let (kind, id) = (packet.try_get_u8().ok()?, packet.try_get_u32().ok()?);
            Some((id, Reply::parse(kind, packet)?))
        });
        reply.ok_or_else(protocol_error)
    }

    async fn exit_error(&mut self) -> RemoteError {
        let mut text = Vec::new();
        if let Some(stderr) = self.ssh.stderr.take() {
            // Whatever was read until an error or the timeout is all there is to report.
            let mut stderr = stderr.take(STDERR_BYTES_MAX);
            let _ = tokio::time::timeout(SILENCE_TIMEOUT, stderr.read_to_end(&mut text)).await;
        }
        ssh::exit_error(&String::from_utf8_lossy(&text))
    }
}

/// Reads one packet. Returns `None` if its length is implausible.
async fn read_packet(output: &mut ChildStdout) -> io::Result<Option<Bytes>> {
    let length = output.read_u32().await?;
    if length > PACKET_BYTES_MAX {
        return Ok(None);
    }
    let mut packet = vec![0; length as usize];
    output.read_exact(&mut packet).await?;
    Ok(Some(packet.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed_with_all_attributes_and_never_from_a_truncated_packet() {
        let first = Request::new(0)
            .u32(2)
            .string("a")
            .string("long")
            .u32(0x8000_000f)
            .u64(7);
        let first = first
            .u64(0)
            .u32(0o600)
            .u64(0)
            .u32(1)
            .string("type")
            .string("data");
        let packet = Bytes::from(first.string("b").string("").u32(0).payload);
        let entries = parse_names(packet.clone()).unwrap();
        let entries: Vec<_> = entries
            .iter()
            .map(|entry| (entry.name.as_str(), entry.size))
            .collect();
        assert_eq!(entries, [("a", 7), ("b", 0)]);
        assert!((0..packet.len()).all(|length| parse_names(packet.slice(..length)).is_none()));
    }
}
