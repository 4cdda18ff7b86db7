//! Runs a sandboxed `qemu-img` to inspect and convert disk images.
//!
//! The process never opens a disk by path: each one is served to it over an NBD socket, with an explicit
//! format.

mod nbd;
mod sandbox;

use std::fmt::Write as _;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Deserialize;
use serde_json::{Value, json};

use self::nbd::{NbdExport, NbdObserver};
use super::file_slice::FileSlice;
use super::formats::ContainerFormat;
use super::progress::{ImportCallback, ImportStep, report_progress};
use super::staging_file::StagingFile;
use super::{DISK_BYTES_MAX, ImportError};

pub(super) const QEMU_IMG: &str = "qemu-img";
/// `qemu-img` is killed if it neither reads nor writes for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// CPU time allowed regardless of the disk's size.
const CPU_TIME_BASE: Duration = Duration::from_secs(600);
/// One more second of CPU time is allowed per this many input bytes: ten times what decompression takes.
const BYTES_PER_CPU_SECOND: u64 = 10 << 20;
/// Limit on stdout and stderr, each. The map of 16 GiB in scattered 64 KiB clusters takes half of this.
const OUTPUT_BYTES_MAX: usize = 64 << 20;
/// Maximum interval between progress reports.
const PROGRESS_INTERVAL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 200_000_000,
};

/// All header fields that refer to a backing file lie within this many bytes of the start.
const HEADER_BYTES: u64 = 64;
const SECTOR_BYTES: u64 = 512;

/// A disk to convert, with its backing chain.
#[derive(Debug, Clone)]
pub(super) struct SourceDisk {
    pub(super) slice: FileSlice,
    pub(super) format: ContainerFormat,
    pub(super) backing: Option<Box<SourceDisk>>,
}

impl SourceDisk {
    /// Zeroes the backing file reference in `bytes`, which were read at `offset`. If the header names a
    /// backing file, QEMU ignores the one passed to it.
    fn mask_backing_file(&self, bytes: &mut [u8], offset: u64) {
        let fields = match self.format {
            _ if self.backing.is_none() => return,
            // Offset and length of the name.
            ContainerFormat::Qcow | ContainerFormat::Qcow2 => [8..20, 0..0],
            // The feature bit, and the offset and length of the name.
            ContainerFormat::Qed => [16..17, 56..64],
            _ => return,
        };
        for (byte, position) in bytes.iter_mut().zip(offset..) {
            if position >= HEADER_BYTES {
                break;
            }
            if fields.iter().any(|field| field.contains(&position)) {
                *byte = 0;
            }
        }
    }
}

/// The relevant fields of the output of `qemu-img info`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct QemuImgInfo {
    /// Size in bytes.
    pub(super) virtual_size: u64,
    pub(super) backing_filename: Option<String>,
    #[serde(default)]
    pub(super) encrypted: bool,
}

/// Runs `qemu-img info` on a disk, without opening its backing file.
pub(super) fn inspect(
    disk: &SourceDisk,
    on_progress: ImportCallback<'_>,
) -> Result<QemuImgInfo, ImportError> {
    let mut invocation = QemuImgInvocation::new(disk);
    let node = invocation.block_node(disk);
    invocation.arguments = vec!["info".into(), "--output=json".into(), format!("json:{node}")];
    let stdout = invocation.run(disk, on_progress, &|_| (0, None))?;
    let info: QemuImgInfo = serde_json::from_slice(&stdout).map_err(|err| ImportError::ConversionFailed {
        disk: disk.slice.name().to_owned(),
        reason: format!("cannot parse the output of `qemu-img info`: {err}"),
    })?;
    if info.virtual_size > DISK_BYTES_MAX {
        return Err(ImportError::TooLarge {
            disk: disk.slice.name().to_owned(),
        });
    }
    Ok(info)
}

/// A range of a disk, as `qemu-img map` describes it.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) struct MapEntry {
    pub(super) start: u64,
    pub(super) length: u64,
    /// Position in the backing chain of the file that has the data.
    pub(super) depth: usize,
    zero: bool,
    /// Where the data is in that file. Absent if it is compressed, or if the format's driver does not tell.
    pub(super) offset: Option<u64>,
}

/// Returns the parts of `range` that may contain data, in order.
pub(super) fn map(
    disk: &SourceDisk,
    range: &Range<u64>,
    on_progress: ImportCallback<'_>,
) -> Result<Vec<MapEntry>, ImportError> {
    let mut invocation = QemuImgInvocation::new(disk);
    let node = invocation.block_node(disk);
    invocation.arguments = vec![
        "map".into(),
        "--output=json".into(),
        format!("--start-offset={}", range.start),
        format!("--max-length={}", range.end - range.start),
        format!("json:{node}"),
    ];
    let stdout = invocation.run(disk, on_progress, &|_| (0, None))?;
    let invalid = |reason: &dyn std::fmt::Display| ImportError::ConversionFailed {
        disk: disk.slice.name().to_owned(),
        reason: format!("cannot parse the output of `qemu-img map`: {reason}"),
    };
    let mut entries: Vec<MapEntry> = serde_json::from_slice(&stdout).map_err(|err| invalid(&err))?;
    // A gap would silently become zeroes.
    let end = entries.iter().try_fold(range.start, |position, entry| {
        position
            .checked_add(entry.length)
            .filter(|_| entry.start == position)
    });
    if end != Some(range.end) {
        return Err(invalid(&"it does not cover the requested range"));
    }
    entries.retain(|entry| !entry.zero);
    Ok(entries)
}

/// Converts a range of a disk into the same range of a raw file. Zeroes are not written.
pub(super) fn convert(
    disk: &SourceDisk,
    output: &StagingFile,
    (start, length): (u64, u64),
    total: u64,
    on_progress: ImportCallback<'_>,
) -> Result<(), ImportError> {
    let range = OutputRange {
        output,
        start,
        length,
    };
    let mut invocation = QemuImgInvocation::new(disk);
    let disk_node = invocation.block_node(disk);
    let node =
        json!({ "driver": "raw", "read-only": true, "offset": start, "size": length, "file": disk_node });
    let target = invocation.add_connection(DiskExport::Target(range));
    invocation.arguments = ["convert", "-n", "--target-is-zero", "--target-image-opts"]
        .map(str::to_owned)
        .into();
    invocation.arguments.push(format!("json:{node}"));
    invocation.arguments.push(format!(
        "driver=raw,file.driver=nbd,file.server.type=fd,file.server.str={target}"
    ));
    invocation.run(disk, on_progress, &|written| (start + written, Some(total)))?;
    Ok(())
}

/// The range of the output file that one disk is written to.
struct OutputRange<'a> {
    output: &'a StagingFile,
    start: u64,
    length: u64,
}

enum DiskExport<'a> {
    Source(&'a SourceDisk),
    Target(OutputRange<'a>),
}

impl NbdExport for DiskExport<'_> {
    fn size(&self) -> u64 {
        match self {
            // QEMU shortens a read of a partial last sector, but then waits for the whole sector in the reply.
            Self::Source(disk) => disk.slice.length().next_multiple_of(SECTOR_BYTES),
            Self::Target(range) => range.length,
        }
    }

    fn is_read_only(&self) -> bool {
        matches!(self, Self::Source(_))
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Self::Source(disk) => {
                let read = disk.slice.read_at(buffer, offset)?;
                buffer[read..].fill(0);
                disk.mask_backing_file(buffer, offset);
                Ok(())
            }
            Self::Target(range) => {
                use std::os::unix::fs::FileExt as _;
                range.output.file().read_exact_at(buffer, range.start + offset)
            }
        }
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        match self {
            Self::Source(_) => Err(io::ErrorKind::PermissionDenied.into()),
            Self::Target(range) => range.output.write(bytes, range.start + offset),
        }
    }
}

/// State shared between the NBD server threads and the thread that waits for `qemu-img`.
#[derive(Default)]
struct ConversionState {
    /// Number of requests served, used to detect a stall.
    requests: AtomicU64,
    /// Highest output offset written.
    written: AtomicU64,
    /// The first I/O error, and whether it occurred on the output.
    failure: Mutex<Option<(bool, io::Error)>>,
}

struct ConnectionObserver<'a> {
    state: &'a ConversionState,
    pid: u32,
    is_target: bool,
}

impl NbdObserver for ConnectionObserver<'_> {
    fn before_first_request(&mut self) -> io::Result<()> {
        sandbox::forbid_new_files(self.pid)
    }

    fn on_served(&mut self, offset: u64, length: u64) {
        self.state.requests.fetch_add(1, Ordering::Relaxed);
        if self.is_target {
            self.state
                .written
                .fetch_max(offset.saturating_add(length), Ordering::Relaxed);
        }
    }

    fn on_error(&mut self, error: io::Error) {
        let mut failure = self.state.failure.lock().unwrap_or_else(PoisonError::into_inner);
        failure.get_or_insert((self.is_target, error));
    }
}

/// One invocation of `qemu-img`.
struct QemuImgInvocation<'a> {
    arguments: Vec<String>,
    /// The server end, the child's end and the export of each NBD connection.
    connections: Vec<(UnixStream, OwnedFd, DiskExport<'a>)>,
    setup_error: Option<io::Error>,
    input_bytes: u64,
}

impl<'a> QemuImgInvocation<'a> {
    fn new(disk: &SourceDisk) -> Self {
        Self {
            arguments: Vec::new(),
            connections: Vec::new(),
            setup_error: None,
            input_bytes: disk.slice.length(),
        }
    }

    /// Creates an NBD connection for an export and returns its descriptor number in the child.
    fn add_connection(&mut self, export: DiskExport<'a>) -> i32 {
        match UnixStream::pair() {
            Ok((ours, theirs)) => {
                let theirs = OwnedFd::from(theirs);
                let fd = sandbox::child_fd(theirs.as_fd());
                self.connections.push((ours, theirs, export));
                fd
            }
            Err(err) => {
                self.setup_error = Some(err);
                -1
            }
        }
    }

    /// Builds the QEMU block node options for a disk. The backing node is always explicit or null, never
    /// taken from the disk's header.
    fn block_node(&mut self, disk: &'a SourceDisk) -> Value {
        let fd = self.add_connection(DiskExport::Source(disk));
        let server = json!({ "type": "fd", "str": fd.to_string() });
        let mut node = json!({
            "driver": disk.format.qemu_driver(), "read-only": true,
            "file": { "driver": "nbd", "read-only": true, "server": server },
        });
        if matches!(
            disk.format,
            ContainerFormat::Qcow | ContainerFormat::Qcow2 | ContainerFormat::Qed | ContainerFormat::Vmdk
        ) {
            node["backing"] = disk
                .backing
                .as_deref()
                .map_or(Value::Null, |backing| self.block_node(backing));
        }
        node
    }

    /// Runs `qemu-img` to completion and returns its stdout. `progress` maps the output offset to the bytes
    /// done and the total.
    fn run(
        self,
        disk: &SourceDisk,
        on_progress: ImportCallback<'_>,
        progress: &dyn Fn(u64) -> (u64, Option<u64>),
    ) -> Result<Vec<u8>, ImportError> {
        let spawn_error = |err| ImportError::ConverterUnavailable {
            disk: disk.slice.name().to_owned(),
            err,
        };
        if let Some(err) = self.setup_error {
            return Err(spawn_error(err));
        }
        let mut command = Command::new(QEMU_IMG);
        command
            .args(&self.arguments)
            .current_dir("/")
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for (stream, their_end, export) in self.connections {
            ours.push((stream, export));
            theirs.push(their_end);
        }
        let cpu_time = CPU_TIME_BASE + Duration::from_secs(self.input_bytes / BYTES_PER_CPU_SECOND);
        sandbox::configure(&mut command, theirs, cpu_time).map_err(spawn_error)?;
        let mut child = ChildGuard(command.spawn().map_err(spawn_error)?);
        // The command owns the child's socket ends. Close them here, or the servers would never see the child
        // exit.
        drop(command);
        let (pid, state) = (child.0.id(), ConversionState::default());
        let outcome = thread::scope(|scope| {
            for (stream, export) in &ours {
                let mut observer = ConnectionObserver {
                    state: &state,
                    pid,
                    is_target: !export.is_read_only(),
                };
                scope.spawn(move || {
                    if let Err(error) = nbd::serve(stream, export, &mut observer) {
                        tracing::debug!(%error, "NBD connection to qemu-img failed");
                    }
                    // Unblock a client that is still waiting for a reply.
                    let _result = stream.shutdown(std::net::Shutdown::Both);
                });
            }
            let outcome = child.wait(&state, on_progress, progress);
            // Stop the process and its server threads.
            child.kill();
            for (stream, _) in &ours {
                let _result = stream.shutdown(std::net::Shutdown::Both);
            }
            outcome
        });
        let failure = state.failure.into_inner().unwrap_or_else(PoisonError::into_inner);
        let name = || disk.slice.name().to_owned();
        match (outcome?, failure) {
            (QemuImgOutcome::Success(output), _) => Ok(output),
            (QemuImgOutcome::Failure(_), Some((true, err))) => Err(ours
                .iter()
                .find_map(|(_, export)| match export {
                    DiskExport::Target(range) => Some(range.output),
                    DiskExport::Source(_) => None,
                })
                .map_or(ImportError::Cancelled, |target| target.write_error(err))),
            (QemuImgOutcome::Failure(_), Some((false, err))) if err.kind() != io::ErrorKind::InvalidInput => {
                Err(disk.slice.read_error(err))
            }
            (QemuImgOutcome::Failure(stderr), _) if stderr.contains("log that needs to be replayed") => {
                Err(super::error::invalid_input(
                    name(),
                    "a VHDX disk that Hyper-V had not closed when it was copied",
                    "shut the VM down and copy the disk again, or complete its last writes with `qemu-img check -r all DISK`",
                ))
            }
            (QemuImgOutcome::Failure(stderr), _) => Err(ImportError::ConversionFailed {
                disk: name(),
                reason: error_summary(&stderr),
            }),
        }
    }
}

enum QemuImgOutcome {
    /// Contains stdout.
    Success(Vec<u8>),
    /// Contains stderr or another description of the failure.
    Failure(String),
}

/// Kills and reaps the child process on drop.
struct ChildGuard(Child);

impl ChildGuard {
    fn kill(&mut self) {
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }

    fn wait(
        &mut self,
        state: &ConversionState,
        on_progress: ImportCallback<'_>,
        progress: &dyn Fn(u64) -> (u64, Option<u64>),
    ) -> Result<QemuImgOutcome, ImportError> {
        let (mut stdout, mut stderr) = (self.0.stdout.take(), self.0.stderr.take());
        let (mut output, mut error_output) = (Vec::new(), Vec::new());
        let mut last_activity = (0, Instant::now());
        while stdout.is_some() || stderr.is_some() {
            let mut ready = [false; 2];
            {
                let mut pipes = Vec::with_capacity(2);
                pipes.extend(stdout.as_ref().map(|pipe| PollFd::new(pipe, PollFlags::IN)));
                pipes.extend(stderr.as_ref().map(|pipe| PollFd::new(pipe, PollFlags::IN)));
                let _interrupted = poll(&mut pipes, Some(&PROGRESS_INTERVAL));
                let mut readable = pipes.iter().map(|pipe| !pipe.revents().is_empty());
                ready[0] = stdout.is_some() && readable.next().unwrap_or(false);
                ready[1] = stderr.is_some() && readable.next().unwrap_or(false);
            }
            if ready[0] && !read_available(stdout.as_mut(), &mut output) {
                stdout = None;
            }
            if ready[1] && !read_available(stderr.as_mut(), &mut error_output) {
                stderr = None;
            }
            if output.len().max(error_output.len()) > OUTPUT_BYTES_MAX {
                return Ok(QemuImgOutcome::Failure("too much output".to_owned()));
            }
            let requests = state.requests.load(Ordering::Relaxed);
            if requests != last_activity.0 {
                last_activity = (requests, Instant::now());
            } else if last_activity.1.elapsed() > STALL_TIMEOUT {
                return Ok(QemuImgOutcome::Failure(
                    "the process stopped making progress".to_owned(),
                ));
            }
            let (done, total) = progress(state.written.load(Ordering::Relaxed));
            report_progress(on_progress, ImportStep::Converting, done, total)?;
        }
        let status = self.0.wait();
        if status.as_ref().is_ok_and(std::process::ExitStatus::success) {
            return Ok(QemuImgOutcome::Success(output));
        }
        let mut error_output = String::from_utf8_lossy(&error_output).into_owned();
        if error_output.trim().is_empty() {
            let reason = status.map_or_else(|err| err.to_string(), |status| status.to_string());
            // Writing to a `String` cannot fail.
            let _ = write!(error_output, "the process terminated with {reason}");
        }
        Ok(QemuImgOutcome::Failure(error_output))
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Appends the available bytes of a pipe to `buffer`. Returns `false` at end of file.
fn read_available(pipe: Option<&mut impl Read>, buffer: &mut Vec<u8>) -> bool {
    let mut chunk = [0; 16 << 10];
    match pipe.map(|pipe| pipe.read(&mut chunk)) {
        Some(Ok(read @ 1..)) => {
            buffer.extend_from_slice(chunk.get(..read).unwrap_or_default());
            true
        }
        Some(Err(err)) if err.kind() == io::ErrorKind::Interrupted => true,
        _ => false,
    }
}

/// Returns the last error in stderr, without the program name, the node options and the hints that follow it.
fn error_summary(error_output: &str) -> String {
    let lines = || {
        error_output
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
    };
    let errors = lines().filter_map(|line| line.strip_prefix("qemu-img: "));
    let error = errors.rev().find(|error| !error.starts_with("warning:"));
    let error = error.or(lines().next_back()).unwrap_or_default();
    let error = error.rsplit_once("}': ").map_or(error, |(_, reason)| reason);
    match (error.split_once("json:{"), error.rsplit_once('}')) {
        (Some((before, _)), Some((_, after))) => format!("{before}DISK{after}"),
        _ => error.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_is_the_cause_without_internal_options() {
        for (stderr, summary) in [
            (
                "qemu-img: Could not open 'json:{\"a\":{}}': Image is corrupt\n",
                "Image is corrupt",
            ),
            (
                "qemu-img: Could not open 'json:{}': File 'json:{\"a\":{}}' is odd\nRun:\nqemu-img check 'json:{}'\n",
                "File 'DISK' is odd",
            ),
            (
                "qemu-img: error while reading\nqemu-img: warning: slow\n",
                "error while reading",
            ),
            (
                "the process stopped making progress",
                "the process stopped making progress",
            ),
        ] {
            assert_eq!(error_summary(stderr), summary);
        }
    }
}
