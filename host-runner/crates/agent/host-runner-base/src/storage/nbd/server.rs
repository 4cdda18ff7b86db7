//! Serves [`SourcedDisk`]s read-only to a QEMU, which its guest may have compromised.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use futures::TryStreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::{
    CMD_DISCONNECT, CMD_READ, EIO, GREETING, OPT_GO, OPTION_HEADER_BYTES, REP_INFO, REPLY_BYTES,
    REQUEST_BYTES, Request, accept_export, option_reply, protocol_error, reply, unsupported_option,
};
use crate::storage::disks::SourcedDisk;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, create_private_dir, file_error, remove_file_if_exists};
use crate::sys::open_dir::OpenDir;

pub const SOCKET_NAME: &str = "disks.sock";

const OPTION_BYTES_MAX: usize = 4096;
const READ_BYTES_MAX: u32 = 2 << 20;
/// As many as QEMU sends on one connection.
const IN_FLIGHT_MAX: usize = 16;
/// A read from a target that hangs keeps its thread, long after it has been answered.
const THREADS_MAX: usize = 32;
/// The deadline after a read has failed. A guest that is resumed too early must not spend its own I/O timeout here.
const RETRY_DEADLINE: Duration = Duration::from_millis(500);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A running server. Dropping it closes all connections.
#[derive(Debug)]
pub struct NbdServer {
    dir: OpenDir,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Exports {
    disks: BTreeMap<String, Arc<SourcedDisk>>,
    deadline: Duration,
    has_failed: AtomicBool,
    threads: Arc<Semaphore>,
}

impl NbdServer {
    /// Serves `disks` under their names at [`SOCKET_NAME`] in `dir`. A read fails if it takes longer than `deadline`.
    ///
    /// Whoever has `dir` open can connect, as a QEMU must after it has dropped its privileges. So its parent must be
    /// private.
    pub fn start(
        dir: &Path,
        disks: BTreeMap<String, Arc<SourcedDisk>>,
        deadline: Duration,
    ) -> Result<Self, FileError> {
        create_private_dir(dir)?;
        let opened = OpenDir::open(dir)?;
        let socket = opened.path().join(SOCKET_NAME);
        remove_file_if_exists(&socket)?;

        let listen = || {
            let listener = UnixListener::bind(&socket)?;
            fs::set_permissions(&socket, Permissions::from_mode(0o666))?;
            fs::set_permissions(dir, Permissions::from_mode(0o711))?;
            Ok(listener)
        };
        let listener = listen().map_err(file_error("create a socket in", dir))?;

        let exports = Arc::new(Exports {
            disks,
            deadline,
            has_failed: AtomicBool::new(false),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
        });
        Ok(Self {
            dir: opened,
            _task: AbortOnDropHandle::new(tokio::spawn(accept_all(listener, exports))),
        })
    }

    /// Returns the socket's path, for a child process of the agent.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join(SOCKET_NAME)
    }
}

async fn accept_all(listener: UnixListener, exports: Arc<Exports>) {
    // A client may reconnect before its former connection has been seen to close.
    let connections_max = 2 * exports.disks.len();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < connections_max => match accepted {
                Ok((stream, _)) => _ = connections.spawn(Arc::clone(&exports).serve(stream)),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an NBD connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            Some(ended) = connections.join_next() => {
                if let Ok(Err(error)) = ended {
                    tracing::debug!(%error, "an NBD connection has failed");
                }
            }
        }
    }
}

impl Exports {
    async fn serve(self: Arc<Self>, mut stream: UnixStream) -> io::Result<()> {
        let disk = self.negotiate(&mut stream).await?;
        let (reader, mut writer) = stream.into_split();

        let requests = futures::stream::try_unfold(reader, |mut reader| async move {
            let mut header = [0; REQUEST_BYTES];
            reader.read_exact(&mut header).await?;

            let request = Request::parse(&header)?;
            match request.command {
                CMD_READ if request.length <= READ_BYTES_MAX => Ok(Some((request, reader))),
                CMD_DISCONNECT => Ok(None),
                _ => Err(protocol_error("unsupported NBD request")),
            }
        });

        let replies = requests.map_ok(|request| self.respond(Arc::clone(&disk), request));
        let mut replies = pin!(replies.try_buffer_unordered(IN_FLIGHT_MAX));
        while let Some(reply) = replies.try_next().await? {
            writer.write_all(&reply).await?;
        }
        Ok(())
    }

    /// Returns the disk that the client has asked for.
    async fn negotiate(&self, stream: &mut UnixStream) -> io::Result<Arc<SourcedDisk>> {
        /// `HAS_FLAGS` and `READ_ONLY`.
        const FLAGS: u16 = 0b11;

        stream.write_all(GREETING).await?;
        let _client_flags = stream.read_u32().await?;

        loop {
            let mut header = [0; OPTION_HEADER_BYTES];
            stream.read_exact(&mut header).await?;
            let mut header = header.as_slice();
            let (_magic, option, length) = (header.get_u64(), header.get_u32(), header.get_u32() as usize);
            if length > OPTION_BYTES_MAX {
                return Err(protocol_error("an NBD option is too long"));
            }

            let mut data = vec![0; length];
            stream.read_exact(&mut data).await?;
            if option != OPT_GO {
                stream.write_all(&unsupported_option(option)).await?;
                continue;
            }

            let disk = export_name(&data).and_then(|name| self.disks.get(name));
            let disk = disk.ok_or_else(|| protocol_error("unknown NBD export"))?;
            stream.write_all(&block_sizes()).await?;
            stream.write_all(&accept_export(disk.size(), FLAGS)).await?;
            return Ok(Arc::clone(disk));
        }
    }

    async fn respond(&self, disk: Arc<SourcedDisk>, request: Request) -> io::Result<Vec<u8>> {
        let read = async {
            let permit = Arc::clone(&self.threads).acquire_owned().await;
            let read = spawn_blocking_thread(move || {
                let _permit = permit;
                let mut reply = reply(request.cookie, 0);
                reply.resize(REPLY_BYTES + request.length as usize, 0);

                let data = reply.get_mut(REPLY_BYTES..).unwrap_or_default();
                disk.read_at(data, request.offset).map(|()| reply)
            });
            read.await.map_err(io::Error::other)?
        };

        let deadline = if self.has_failed.load(Ordering::Relaxed) {
            RETRY_DEADLINE
        } else {
            self.deadline
        };
        let result = tokio::time::timeout(deadline, read).await;
        let result = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        self.has_failed.store(result.is_err(), Ordering::Relaxed);

        Ok(result.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot serve a read from a backup");
            reply(request.cookie, EIO)
        }))
    }
}

/// Parses the data of `NBD_OPT_GO`.
fn export_name(data: &[u8]) -> Option<&str> {
    let (length, rest) = data.split_first_chunk()?;
    std::str::from_utf8(rest.get(..u32::from_be_bytes(*length) as usize)?).ok()
}

/// Returns the reply that makes the client split longer reads.
fn block_sizes() -> Vec<u8> {
    const INFO_BLOCK_SIZE: u16 = 3;
    let mut info = Vec::new();
    info.put_u16(INFO_BLOCK_SIZE);
    for size in [1, 4096, READ_BYTES_MAX] {
        info.put_u32(size);
    }
    option_reply(OPT_GO, REP_INFO, &info)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use tokio::process::Command;

    use super::*;
    use crate::storage::disks::LayerSource;

    async fn succeeds(dir: &Path, script: &str) -> bool {
        let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output();
        output.await.unwrap().status.success()
    }

    fn serve(
        dir: &Path,
        top: &str,
        open: &dyn Fn(&str) -> io::Result<Arc<dyn LayerSource>>,
    ) -> (NbdServer, String) {
        let disks = BTreeMap::from([("disk".to_owned(), Arc::new(SourcedDisk::open(top, open).unwrap()))]);
        let server = NbdServer::start(&dir.join("socket"), disks, Duration::from_secs(60)).unwrap();
        let url = format!("nbd+unix:///disk?socket={}", server.socket().display());
        (server, url)
    }

    #[tokio::test]
    async fn qemu_reads_a_chain_as_from_its_files_and_cannot_write() {
        let dir = tempfile::tempdir().unwrap();
        let create = "head -c 5M /dev/urandom >layer-a.raw
            qemu-img create -f qcow2 -F raw -b layer-a.raw layer-b.qcow2 9M
            qemu-io -c 'write -P 7 1000 3M' -c 'write -z 4M 64k' -c 'write -P 8 8M 512' layer-b.qcow2";
        assert!(succeeds(dir.path(), create).await);

        let open = |name: &str| Ok(Arc::new(File::open(dir.path().join(name))?) as Arc<dyn LayerSource>);
        let (_server, url) = serve(dir.path(), "layer-b.qcow2", &open);

        assert!(
            succeeds(
                dir.path(),
                &format!("qemu-img compare -f raw '{url}' layer-b.qcow2")
            )
            .await
        );
        assert!(
            succeeds(
                dir.path(),
                &format!("qemu-io -r -f raw -c 'read -P 7 1000 3M' '{url}'")
            )
            .await
        );
        assert!(!succeeds(dir.path(), &format!("qemu-io -f raw -c 'write 0 512' '{url}'")).await);
        assert!(
            !succeeds(
                dir.path(),
                &format!("qemu-img info '{}'", url.replace("/disk?", "/other?"))
            )
            .await
        );
    }

    #[tokio::test]
    async fn unreadable_data_is_an_error_and_never_zeroes() {
        #[derive(Debug)]
        struct HalfReadable;

        impl LayerSource for HalfReadable {
            fn length(&self) -> io::Result<u64> {
                Ok(2 << 20)
            }

            fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
                buffer.fill(0);
                (offset < 1 << 20)
                    .then_some(())
                    .ok_or(io::ErrorKind::NotFound.into())
            }
        }

        let dir = tempfile::tempdir().unwrap();
        let (_server, url) = serve(dir.path(), "layer-a.raw", &|_| Ok(Arc::new(HalfReadable)));

        for (offset, is_readable) in [("0", true), ("1M", false), ("4k", true)] {
            let read = format!("qemu-io -r -f raw -c 'read {offset} 4k' '{url}'");
            assert_eq!(succeeds(dir.path(), &read).await, is_readable, "{offset}");
        }
    }

    #[test]
    fn chain_that_refers_to_itself_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("layer-a.qcow2");
        let mut create = std::process::Command::new("qemu-img");
        create.args([
            "create",
            "-q",
            "-u",
            "-f",
            "qcow2",
            "-F",
            "qcow2",
            "-b",
            "layer-b.qcow2",
        ]);
        assert!(create.arg(&path).arg("1M").status().unwrap().success());

        let error = SourcedDisk::open("layer-a.qcow2", &|_| Ok(Arc::new(File::open(&path)?))).unwrap_err();
        assert!(error.to_string().contains("too long"), "{error}");
    }
}
