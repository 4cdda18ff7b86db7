//! The files of an SFTP target, reached through OpenSSH's client.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use api::{RemoteTargetFault, SftpFolder};
use futures::{StreamExt as _, stream};
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::client::{Config, RawSftpSession};
use russh_sftp::extensions::{FSYNC, POSIX_RENAME};
use russh_sftp::protocol::{FileAttributes, OpenFlags, SftpHandle, StatusCode};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::process::Child;
use tokio::time::timeout;
use uuid::Uuid;

use super::{FILE_BYTES_MAX, LISTING_ENTRIES_MAX, RemoteEntry, RemoteError, ssh};
use crate::lock;

/// The amount of data per request that every server must accept.
const CHUNK_BYTES: u32 = 32 << 10;
/// Number of reads in flight, which hides the round-trip time.
const READ_WINDOW: usize = 64;
const PACKET_BYTES_MAX: u32 = 1 << 20;
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
const STDERR_BYTES_MAX: u64 = 16 << 10;
/// The exit status of ssh's own failures. Any other is that of the server's program.
const SSH_FAILED: i32 = 255;

pub struct SftpClient {
    folder: SftpFolder,
    key: String,
    access_dir: PathBuf,
    /// Connections whose last operation succeeded. There are at most as many as there were concurrent operations.
    idle: Mutex<Vec<Connection>>,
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
        let connection = self.connect().await?;
        let result = connection.session.list(&self.full_path(dir)).await;
        self.finish(connection, result).await
    }

    pub async fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Vec<u8>>, RemoteError> {
        let connection = self.connect().await?;
        let result = connection
            .session
            .read(&self.full_path(path), range.unwrap_or(0..u64::MAX))
            .await;
        self.finish(connection, result).await
    }

    pub async fn write(&self, path: &str, content: &[u8]) -> Result<(), RemoteError> {
        let connection = self.connect().await?;
        let write = async {
            for (end, _) in path.match_indices('/') {
                connection
                    .session
                    .ensure_dir(&self.full_path(&path[..end]))
                    .await?;
            }
            connection.session.write(&self.full_path(path), content).await
        };
        let result = write.await;
        self.finish(connection, result).await
    }

    pub async fn delete(&self, path: &str) -> Result<(), RemoteError> {
        let connection = self.connect().await?;
        let result = connection.session.delete(&self.full_path(path)).await;
        self.finish(connection, result).await
    }

    fn full_path(&self, path: &str) -> String {
        format!("{}/{path}", self.folder.path.trim_end_matches('/'))
    }

    /// Returns a connection to a server that has the confirmed host key and the target's folder.
    async fn connect(&self) -> Result<Connection, RemoteError> {
        let idle = lock(&self.idle).pop();
        if let Some(mut connection) = idle
            && matches!(connection.ssh.try_wait(), Ok(None))
        {
            return Ok(connection);
        }

        if self.folder.host_key.is_none() {
            return Err(self.host_key_error(RemoteTargetFault::HostKeyUnconfirmed).await);
        }
        let files = ssh::write_client_files(&self.folder, &self.key, &self.access_dir)?;
        let connection = match Connection::open(ssh::spawn(files.path())?, files).await {
            Err(error) if error.fault == RemoteTargetFault::HostKeyChanged => {
                return Err(self.host_key_error(error.fault).await);
            }
            connection => connection?,
        };

        match connection.session.exists(&self.folder.path).await {
            Ok(true) => Ok(connection),
            Ok(false) => {
                let cause = format!("the folder {} does not exist", self.folder.path);
                Err(RemoteError::new(RemoteTargetFault::FolderMissing, cause))
            }
            Err(error) => Err(explain(error, connection.ssh).await),
        }
    }

    /// Keeps a connection for the next operation, unless this one has failed and may have left a file open.
    async fn finish<T>(
        &self,
        connection: Connection,
        result: Result<T, SftpError>,
    ) -> Result<T, RemoteError> {
        match result {
            Ok(value) => {
                lock(&self.idle).push(connection);
                Ok(value)
            }
            Err(error) => Err(explain(error, connection.ssh).await),
        }
    }

    async fn host_key_error(&self, fault: RemoteTargetFault) -> RemoteError {
        match ssh::fetch_host_key(&self.folder, &self.access_dir).await {
            Ok(key) => RemoteError::host_key(fault, key),
            Err(error) => error,
        }
    }
}

/// A session, with the ssh that carries it.
struct Connection {
    session: Session,
    ssh: Child,
    _files: TempDir,
}

impl Connection {
    async fn open(mut ssh: Child, files: TempDir) -> Result<Self, RemoteError> {
        let (output, input) = ssh
            .stdout
            .take()
            .zip(ssh.stdin.take())
            .ok_or_else(protocol_error)?;
        match Session::start(tokio::io::join(output, input)).await {
            Ok(session) => Ok(Self {
                session,
                ssh,
                _files: files,
            }),
            Err(error) => Err(explain(error, ssh).await),
        }
    }
}

async fn explain(error: SftpError, ssh: Child) -> RemoteError {
    match error {
        SftpError::Status(status) => {
            let fault = match status.status_code {
                StatusCode::PermissionDenied => RemoteTargetFault::AccessDenied,
                _ => RemoteTargetFault::Unknown,
            };
            RemoteError::new(fault, format!("the server reports: {}", status.error_message))
        }
        SftpError::Timeout => RemoteError::timed_out(),
        SftpError::Limited(cause) => RemoteError::other(cause),
        SftpError::UnexpectedPacket => protocol_error(),
        // The session has ended and closed ssh's input, and only ssh knows why.
        SftpError::IO(_) | SftpError::UnexpectedBehavior(_) => exit_error(ssh).await,
    }
}

async fn exit_error(mut ssh: Child) -> RemoteError {
    let mut text = Vec::new();
    let exit = async {
        ssh.stderr
            .take()?
            .take(STDERR_BYTES_MAX)
            .read_to_end(&mut text)
            .await
            .ok()?;
        ssh.wait().await.ok()?.code()
    };

    // Whatever was read until an error or the timeout is all there is to report.
    match timeout(SILENCE_TIMEOUT, exit).await {
        Ok(Some(code)) if code != SSH_FAILED && text.is_empty() => protocol_error(),
        _ => ssh::exit_error(&String::from_utf8_lossy(&text)),
    }
}

fn protocol_error() -> RemoteError {
    RemoteError::other("the server does not speak SFTP, or its login prints text")
}

/// Turns the refusals in `codes` into `None`.
fn unless<T>(codes: &[StatusCode], result: Result<T, SftpError>) -> Result<Option<T>, SftpError> {
    match result {
        Err(SftpError::Status(status)) if codes.contains(&status.status_code) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns `None` if the file does not exist, or has no more data or entries.
fn found<T>(result: Result<T, SftpError>) -> Result<Option<T>, SftpError> {
    unless(&[StatusCode::NoSuchFile, StatusCode::Eof], result)
}

/// Operations on whole files and folders.
///
/// They use the library's single requests. Its `SftpSession` lists a folder without a limit, and reads ahead beyond the
/// end of a range, which would multiply the traffic of restic's many small reads.
struct Session {
    sftp: RawSftpSession,
    has_fsync: bool,
    has_posix_rename: bool,
}

impl Session {
    async fn start(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Self, SftpError> {
        let config = Config {
            max_packet_len: PACKET_BYTES_MAX,
            request_timeout_secs: SILENCE_TIMEOUT.as_secs(),
            ..Config::default()
        };
        let sftp = RawSftpSession::new_with_config(stream, config);
        let extensions = sftp.init().await?.extensions;

        Ok(Self {
            sftp,
            has_fsync: extensions.contains_key(FSYNC),
            has_posix_rename: extensions.contains_key(POSIX_RENAME),
        })
    }

    async fn exists(&self, path: &str) -> Result<bool, SftpError> {
        Ok(found(self.sftp.stat(path).await)?.is_some())
    }

    async fn ensure_dir(&self, path: &str) -> Result<(), SftpError> {
        if self.exists(path).await? {
            return Ok(());
        }
        match self.sftp.mkdir(path, FileAttributes::empty()).await {
            // Another host may have been faster.
            Err(SftpError::Status(_)) if self.exists(path).await? => Ok(()),
            created => created.map(drop),
        }
    }

    async fn delete(&self, path: &str) -> Result<(), SftpError> {
        found(self.sftp.remove(path).await).map(drop)
    }

    async fn list(&self, dir: &str) -> Result<Vec<RemoteEntry>, SftpError> {
        let mut entries = Vec::new();
        let Some(opened) = found(self.sftp.opendir(dir).await)? else {
            return Ok(entries);
        };

        while let Some(page) = found(self.sftp.readdir(opened.handle.clone()).await)? {
            // Empty pages would never reach the limit.
            if page.files.is_empty() {
                return Err(SftpError::UnexpectedPacket);
            }
            entries.extend(page.files.into_iter().map(|file| RemoteEntry {
                name: file.filename,
                size: file.attrs.size.unwrap_or_default(),
            }));
            if entries.len() > LISTING_ENTRIES_MAX {
                return Err(SftpError::Limited(format!("{dir} has too many entries")));
            }
        }
        self.sftp.close(opened.handle).await?;

        entries.retain(|entry| entry.name != "." && entry.name != "..");
        Ok(entries)
    }

    async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, SftpError> {
        let Some(opened) = found(
            self.sftp
                .open(path, OpenFlags::READ, FileAttributes::empty())
                .await,
        )?
        else {
            return Ok(None);
        };

        // On a slow link, a reply waits for all those before it, so only the silence between two replies is an error.
        self.sftp
            .set_timeout(SILENCE_TIMEOUT.as_secs() * READ_WINDOW as u64);
        let mut content = Vec::new();
        while self
            .read_until_gap(path, &opened.handle, &range, &mut content)
            .await?
        {}
        self.sftp.set_timeout(SILENCE_TIMEOUT.as_secs());

        self.sftp.close(opened.handle).await?;
        Ok(Some(content))
    }

    /// Appends the rest of `range` to `content`, up to a reply that is shorter than requested, after which the later
    /// replies would leave a gap. Returns whether there may be more.
    async fn read_until_gap(
        &self,
        path: &str,
        handle: &SftpHandle,
        range: &Range<u64>,
        content: &mut Vec<u8>,
    ) -> Result<bool, SftpError> {
        let read_chunk = |offset: u64| async move {
            let length = u32::try_from(range.end - offset).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
            (length, self.sftp.read(handle.clone(), offset, length).await)
        };
        let offsets = (range.start + content.len() as u64..range.end).step_by(CHUNK_BYTES as usize);
        let mut replies = stream::iter(offsets).map(read_chunk).buffered(READ_WINDOW);

        while let Some((length, reply)) = timeout(SILENCE_TIMEOUT, replies.next())
            .await
            .map_err(|_| SftpError::Timeout)?
        {
            let Some(chunk) = found(reply)?.filter(|chunk| !chunk.data.is_empty()) else {
                break;
            };
            content.extend_from_slice(&chunk.data);
            if content.len() as u64 > FILE_BYTES_MAX {
                return Err(SftpError::Limited(format!("{path} is too large")));
            }
            if chunk.data.len() != length as usize {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Writes a file under another name first, so that no reader sees a part of it.
    async fn write(&self, path: &str, content: &[u8]) -> Result<(), SftpError> {
        let staged = format!("{path}.{}.tmp", Uuid::now_v7());
        let flags = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::TRUNCATE;
        let opened = self.sftp.open(&staged, flags, FileAttributes::empty()).await?;

        match self.fill(opened.handle, content).await {
            Ok(()) => self.replace(&staged, path).await,
            // The server still responds, and its disk may be full.
            Err(refusal @ SftpError::Status(_)) => {
                self.delete(&staged).await?;
                Err(refusal)
            }
            Err(error) => Err(error),
        }
    }

    /// Writes `content` to an open file, durably if the server can, and closes it.
    async fn fill(&self, handle: SftpHandle, content: &[u8]) -> Result<(), SftpError> {
        let mut offset = 0;
        for chunk in content.chunks(CHUNK_BYTES as usize) {
            self.sftp.write(handle.clone(), offset, chunk.to_vec()).await?;
            offset += chunk.len() as u64;
        }

        if self.has_fsync {
            // These are OpenSSH's replies for a file system that cannot synchronize. Any other means lost data.
            let unsupported = [StatusCode::OpUnsupported, StatusCode::BadMessage];
            unless(&unsupported, self.sftp.fsync(handle.clone()).await)?;
        }
        self.sftp.close(handle).await.map(drop)
    }

    async fn replace(&self, staged: &str, path: &str) -> Result<(), SftpError> {
        if self.has_posix_rename
            && unless(
                &[StatusCode::OpUnsupported],
                self.sftp.posix_rename(staged, path).await,
            )?
            .is_some()
        {
            return Ok(());
        }

        // The protocol's own rename refuses to replace a file. Between these two steps, only the staged file exists.
        self.delete(path).await?;
        self.sftp.rename(staged, path).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Stdio;

    use russh_sftp::protocol::{Data, Handle, Status};
    use russh_sftp::server;
    use tokio::process::Command;

    use super::*;

    /// Where Debian and Fedora install OpenSSH's server program.
    const SFTP_SERVER: &str = "PATH=/usr/lib/openssh:/usr/libexec/openssh exec sftp-server";

    /// Connects to a shell command, which takes the place of ssh.
    async fn open(command: &str) -> Result<Connection, RemoteError> {
        let child = Command::new("sh")
            .args(["-c", command])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        Connection::open(child.unwrap(), tempfile::tempdir().unwrap()).await
    }

    /// Returns a connection to a server with these options, and the folder in which it starts.
    async fn serve(options: &str) -> (Connection, TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let command = format!("{SFTP_SERVER} -d {} {options}", dir.path().display());
        (open(&command).await.unwrap(), dir)
    }

    /// Returns bytes whose period does not divide a chunk, so that a misplaced chunk shows.
    fn pattern(length: usize) -> Vec<u8> {
        (0..=250).cycle().take(length).collect()
    }

    #[tokio::test]
    async fn files_are_replaced_with_and_without_the_extensions() {
        // Each server refuses the requests that its session must do without.
        for (refused, has_extensions) in [("remove,rename", true), ("fsync,posix-rename", false)] {
            let (
                Connection {
                    session, ssh: _ssh, ..
                },
                _dir,
            ) = serve(&format!("-P {refused}")).await;
            assert_eq!([session.has_fsync, session.has_posix_rename], [has_extensions; 2]);

            session.ensure_dir("a").await.unwrap();
            session.ensure_dir("a").await.unwrap();
            session.write("a/file", b"old").await.unwrap();
            session.write("a/file", &pattern(100_000)).await.unwrap();

            let entry = RemoteEntry {
                name: "file".to_owned(),
                size: 100_000,
            };
            assert_eq!(session.list("a").await.unwrap(), [entry]);
            assert_eq!(
                session.read("a/file", 0..u64::MAX).await.unwrap(),
                Some(pattern(100_000))
            );
        }
    }

    #[tokio::test]
    async fn refused_write_keeps_the_old_file_and_leaves_no_other() {
        let (connection, dir) = serve("-P write").await;
        fs::write(dir.path().join("file"), "old").unwrap();

        let error = connection.session.write("file", b"new").await.unwrap_err();

        assert_eq!(
            explain(error, connection.ssh).await.fault,
            RemoteTargetFault::AccessDenied
        );
        assert_eq!(fs::read(dir.path().join("file")).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn ranges_end_with_the_file_and_missing_files_are_no_error() {
        let (
            Connection {
                session, ssh: _ssh, ..
            },
            dir,
        ) = serve("").await;
        let content = pattern(3_000_000);
        fs::write(dir.path().join("file"), &content).unwrap();

        for (range, expected) in [
            (0..u64::MAX, &content[..]),
            (7..70_000, &content[7..70_000]),
            (2_999_990..4_000_000, &content[2_999_990..]),
            (3_000_000..3_000_001, &[]),
        ] {
            let read = session.read("file", range.clone()).await.unwrap();
            assert!(read.as_deref() == Some(expected), "{range:?}");
        }

        assert_eq!(session.read("missing", 0..1).await.unwrap(), None);
        assert_eq!(session.list("missing").await.unwrap(), []);
        session.delete("missing").await.unwrap();
    }

    /// Serves one file, so slowly that a window of reads takes longer than it may stay silent.
    struct SlowServer {
        content: Vec<u8>,
        piece_bytes: usize,
    }

    impl server::Handler for SlowServer {
        type Error = StatusCode;

        fn unimplemented(&self) -> StatusCode {
            StatusCode::OpUnsupported
        }

        async fn open(
            &mut self,
            id: u32,
            name: String,
            _: OpenFlags,
            _: FileAttributes,
        ) -> Result<Handle, StatusCode> {
            Ok(Handle {
                id,
                handle: name.into(),
            })
        }

        async fn read(
            &mut self,
            id: u32,
            _: SftpHandle,
            offset: u64,
            length: u32,
        ) -> Result<Data, StatusCode> {
            let rest = self
                .content
                .get(usize::try_from(offset).unwrap()..)
                .ok_or(StatusCode::Eof)?;
            let data = rest[..rest.len().min(self.piece_bytes).min(length as usize)].to_vec();
            tokio::time::sleep(SILENCE_TIMEOUT / 8).await;
            Ok(Data { id, data })
        }

        async fn close(&mut self, id: u32, _: SftpHandle) -> Result<Status, StatusCode> {
            Ok(Status {
                id,
                status_code: StatusCode::Ok,
                error_message: String::new(),
                language_tag: String::new(),
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_and_short_replies_give_the_whole_file() {
        for (file_bytes, piece_bytes) in [(3_000_000, usize::MAX), (100_000, 10_000)] {
            let (near, far) = tokio::io::duplex(1 << 20);
            server::run(
                far,
                SlowServer {
                    content: pattern(file_bytes),
                    piece_bytes,
                },
            )
            .await;
            let session = Session::start(near).await.unwrap();

            let read = session.read("file", 0..u64::MAX).await.unwrap();
            assert!(read == Some(pattern(file_bytes)), "{piece_bytes}");
        }
    }

    #[tokio::test]
    async fn failed_login_is_explained() {
        for (command, cause) in [
            (
                format!("echo Welcome; {SFTP_SERVER}").as_str(),
                "its login prints text",
            ),
            (
                "echo 'me@nas: Permission denied (publickey).' >&2; exit 255",
                "Permission denied",
            ),
            ("exit 255", "the connection was closed"),
        ] {
            let error = open(command).await.err().unwrap().to_string();
            assert!(error.contains(cause), "{command}: {error}");
        }
    }
}
