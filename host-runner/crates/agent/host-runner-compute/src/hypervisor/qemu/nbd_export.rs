//! Exports a replica's disk to one NBD connection, with `qemu-nbd`.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use super::block_nodes::backing_node;
use super::io_mode::IoMode;
use super::migration::command_error;
use crate::hypervisor::HypervisorError;
use crate::hypervisor::process::{kill_on_agent_exit, sanitize};
use crate::storage::disks::DiskFile;
use crate::sys::packages::PackagedProgram;

/// The NBD server for replicas.
pub const QEMU_NBD: PackagedProgram = PackagedProgram {
    name: "qemu-nbd",
    debian_package: "qemu-utils",
};
const OPERATION: &str = "export the replica's disk";
const START_TIMEOUT: Duration = Duration::from_secs(25);
const START_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a killed server may take to exit. It takes longer only if its disk hangs.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const STDERR_BYTES_MAX: u64 = 2048;

/// A running NBD server. It is killed on drop and when the agent exits, which loses no acknowledged write.
#[derive(Debug)]
pub struct NbdExport(Child);

impl NbdExport {
    /// Starts a server for the qcow2 disk `chain`, and returns it with its only connection.
    pub async fn start(chain: &[DiskFile]) -> Result<(Self, UnixStream), HypervisorError> {
        let started = tokio::time::timeout(START_TIMEOUT, Self::spawn_and_connect(chain)).await;
        let started = started.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        started.map_err(|error| command_error(OPERATION, error.to_string()))
    }

    async fn spawn_and_connect(chain: &[DiskFile]) -> io::Result<(Self, UnixStream)> {
        let (top, backing) = chain.split_first().ok_or(io::ErrorKind::NotFound)?;
        // Locking is off because an incoming live migration opens the same file, and only reads it.
        let image = json!({
            "driver": "qcow2", "backing": backing_node(backing, IoMode::Buffered),
            "file": { "driver": "file", "filename": top.path.to_string_lossy(), "locking": "off" },
        });
        let dir = private_temp_dir()?;
        let socket = dir.path().join("nbd.sock");
        let mut command = Command::new(QEMU_NBD.path());
        // A mirror does not forward the guest's flushes, so each write must be durable when it completes.
        command
            .args([
                "--format=qcow2",
                "--cache=writethrough",
                "--discard=unmap",
                "--socket",
            ])
            .arg(&socket)
            .arg(format!("json:{image}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        kill_on_agent_exit(&mut command);
        let mut child = command.spawn()?;
        loop {
            if let Ok(stream) = UnixStream::connect(&socket).await {
                // Nothing reads later messages, which must not block the server.
                drop(child.stderr.take());
                return Ok((Self(child), stream));
            }
            if let Some(status) = child.try_wait()? {
                let mut message = Vec::new();
                if let Some(stderr) = child.stderr.take() {
                    stderr.take(STDERR_BYTES_MAX).read_to_end(&mut message).await?;
                }
                return Err(io::Error::other(format!("{status}: {}", sanitize(&message))));
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Stops the server. Once this has succeeded, nothing writes to the disk any more.
    pub async fn stop(&mut self) -> Result<(), HypervisorError> {
        let stopped = tokio::time::timeout(EXIT_TIMEOUT, self.0.kill()).await;
        let stopped = stopped.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        stopped.map_err(|error| command_error("stop exporting the replica's disk", error.to_string()))
    }
}

/// Creates a directory that only the agent can enter, with a path that is short enough for a socket.
fn private_temp_dir() -> io::Result<tempfile::TempDir> {
    use std::os::unix::fs::PermissionsExt as _;
    tempfile::Builder::new()
        .prefix("millpond-")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir()
}
