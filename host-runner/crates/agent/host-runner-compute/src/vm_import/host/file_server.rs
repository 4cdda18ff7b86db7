//! Reads files on an SSH server through a script that runs there, so that nothing has to be installed.
//!
//! A request is two lines: `stat` or `read FIRST_BLOCK BLOCKS BYTES`, and then the path.
//!
//! - `stat` is answered by `KIND SIZE SECTORS STAMP REAL_PATH`, or by `error missing` or `error denied`.
//! - `read` is answered by any number of `data BYTES` (followed by the bytes) and `zero BYTES`, then `end`.
//!
//! The server is untrusted: every answer is checked against what was requested.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use api::shell_quote;
use bytes::{Buf as _, Bytes};
use ssh_client::RemoteProcess;

use super::link::Link;
use super::{FileInfo, FileKind, script_error};
use crate::images::{ImportError, RangeCallback, RemoteFile};
use crate::sys::fs::file_error;
use crate::sys::sparse::ChunkCallback;
use crate::vm_import::error::VmImportError;

/// Reads are aligned to this size, because `dd` positions in blocks.
const BLOCK_BYTES: u64 = 64 << 10;
/// Data is passed on in chunks of at most this size.
const CHUNK_BYTES: u64 = 1 << 20;
/// Number of reads that are sent before the first is answered. Even with long paths they fit in the SSH
/// window, so sending them never waits for a server that is waiting for us.
const PIPELINED_READS_MAX: usize = 128;
const LINE_BYTES_MAX: usize = 8192;
/// Limit on the lines that a login shell may print before the script starts.
const PREAMBLE_LINES_MAX: usize = 1000;
const READY: &str = "millpond-files-ready";
const READ_AHEAD_BYTES_MAX: u64 = 4 << 20;
/// Number of recently read spans that are kept. The limit is for all files together, since a split VMDK has
/// hundreds.
const CACHED_SPANS_MAX: usize = 16;

fn protocol_error() -> VmImportError {
    script_error("its output is not what was requested; the file may have changed")
}

/// A running script and its unread output.
#[derive(Debug)]
struct Conversation {
    link: Arc<Link>,
    process: RemoteProcess,
    unread: Bytes,
}

impl Conversation {
    fn start(link: &Arc<Link>) -> Result<Self, VmImportError> {
        let python = shell_quote(include_str!("file_server.py"));
        let fallback = include_str!("file_server.sh");
        let script = format!(
            "if python3 -Ic '' </dev/null >/dev/null 2>&1; then exec python3 -Ic {python}; fi\n{fallback}"
        );
        let mut conversation = Self {
            link: Arc::clone(link),
            process: link.spawn(&script)?,
            unread: Bytes::new(),
        };
        for _ in 0..PREAMBLE_LINES_MAX {
            if conversation.line()? == READY {
                return Ok(conversation);
            }
        }
        Err(protocol_error())
    }

    fn send(&mut self, text: &str) -> Result<(), VmImportError> {
        self.link.wait(self.process.write(text.as_bytes()))
    }

    fn fill(&mut self) -> Result<(), VmImportError> {
        while self.unread.is_empty() {
            let read = self.link.wait(self.process.read())?;
            self.unread = read.ok_or_else(|| script_error(&self.process.outcome().complaint))?;
        }
        Ok(())
    }

    fn line(&mut self) -> Result<String, VmImportError> {
        let mut line = Vec::new();
        while line.len() < LINE_BYTES_MAX {
            self.fill()?;
            match self.unread.get_u8() {
                b'\n' => return Ok(String::from_utf8_lossy(&line).into_owned()),
                byte => line.push(byte),
            }
        }
        Err(protocol_error())
    }

    /// Receives the answer to a read of `range`.
    fn receive(
        &mut self,
        range: Range<u64>,
        on_data: ChunkCallback<'_, ImportError>,
    ) -> Result<(), VmImportError> {
        let (mut offset, mut chunk) = (range.start, Vec::new());
        while offset < range.end {
            let line = self.line()?;
            let (kind, length) = line.split_once(' ').ok_or_else(protocol_error)?;
            let length = length
                .parse::<u64>()
                .ok()
                .filter(|length| (1..=range.end - offset).contains(length));
            let end = offset + length.ok_or_else(protocol_error)?;
            match kind {
                "zero" => offset = end,
                "data" => {
                    while offset < end {
                        let wanted = usize::try_from(CHUNK_BYTES.min(end - offset)).unwrap_or_default();
                        chunk.clear();
                        while chunk.len() < wanted {
                            self.fill()?;
                            let count = self.unread.len().min(wanted - chunk.len());
                            chunk.extend_from_slice(&self.unread.split_to(count));
                        }
                        on_data(&chunk, offset)?;
                        offset += chunk.len() as u64;
                    }
                }
                _ => return Err(protocol_error()),
            }
        }
        if self.line()? == "end" {
            Ok(())
        } else {
            Err(protocol_error())
        }
    }
}

/// The files of an SSH server.
#[derive(Debug)]
pub struct FileServer {
    link: Arc<Link>,
    conversation: Mutex<Option<Conversation>>,
    next_file_id: AtomicU64,
    /// Oldest first.
    cache: Mutex<VecDeque<CachedSpan>>,
}

/// A recently read part of a [`ServedFile`].
#[derive(Debug)]
struct CachedSpan {
    file_id: u64,
    start: u64,
    bytes: Vec<u8>,
}

impl FileServer {
    pub fn new(link: Arc<Link>) -> Arc<Self> {
        Arc::new(Self {
            link,
            conversation: Mutex::new(None),
            next_file_id: AtomicU64::new(0),
            cache: Mutex::default(),
        })
    }

    /// Runs an exchange with the script. A failure may leave an answer half read, so it ends the script.
    fn exchange<T>(
        &self,
        work: impl FnOnce(&mut Conversation) -> Result<T, VmImportError>,
    ) -> Result<T, VmImportError> {
        let mut slot = self.conversation.lock().unwrap_or_else(PoisonError::into_inner);
        let mut conversation = match slot.take() {
            Some(conversation) => conversation,
            None => Conversation::start(&self.link)?,
        };
        let result = work(&mut conversation);
        match result {
            Ok(_) => *slot = Some(conversation),
            Err(_) => self.link.abandon(conversation.process),
        }
        result
    }

    pub fn stat(&self, path: &str) -> Result<FileInfo, VmImportError> {
        if path.len() > LINE_BYTES_MAX / 2 || path.contains(char::is_control) {
            return Err(VmImportError::unreadable(path, io::ErrorKind::InvalidFilename));
        }
        let answer = self.exchange(|conversation| {
            conversation.send(&format!("stat\n{path}\n"))?;
            conversation.line()
        })?;
        match answer.splitn(5, ' ').collect::<Vec<_>>()[..] {
            ["error", "denied"] => Err(VmImportError::unreadable(path, rustix::io::Errno::ACCESS)),
            ["error", _] => Err(VmImportError::unreadable(path, rustix::io::Errno::NOENT)),
            [kind, size, sectors, stamp, real_path] => {
                // A signed number, as in the kernel, which leaves room for arithmetic on offsets.
                let number = |text: &str| {
                    text.parse::<i64>()
                        .map(i64::unsigned_abs)
                        .map_err(|_| protocol_error())
                };
                Ok(FileInfo {
                    path: path.to_owned(),
                    real_path: real_path.to_owned(),
                    kind: match kind {
                        "file" => FileKind::File,
                        "block" => FileKind::BlockDevice,
                        "folder" => FileKind::Folder,
                        _ => FileKind::Other,
                    },
                    size: number(size)?,
                    allocated: number(sectors)?.saturating_mul(512),
                    stamp: stamp.to_owned(),
                })
            }
            _ => Err(protocol_error()),
        }
    }

    pub fn open(self: &Arc<Self>, info: &FileInfo) -> Arc<dyn RemoteFile> {
        Arc::new(ServedFile {
            server: Arc::clone(self),
            info: info.clone(),
            id: self.next_file_id.fetch_add(1, Ordering::Relaxed),
        })
    }
}

#[derive(Debug)]
struct ServedFile {
    server: Arc<FileServer>,
    info: FileInfo,
    /// Differs each time that a file is opened, since it may have changed in between.
    id: u64,
}

impl ServedFile {
    fn aligned(&self, range: &Range<u64>) -> Range<u64> {
        range.start - range.start % BLOCK_BYTES..range.end.next_multiple_of(BLOCK_BYTES).min(self.info.size)
    }

    fn fetch(&self, ranges: &[Range<u64>], on_data: RangeCallback<'_>) -> Result<(), VmImportError> {
        let numbered: Vec<_> = ranges.iter().enumerate().collect();
        for group in numbered.chunks(PIPELINED_READS_MAX) {
            let mut requests = String::new();
            for (_, range) in group {
                let Range { start, end } = self.aligned(range);
                let (first, blocks) = (start / BLOCK_BYTES, (end - start).div_ceil(BLOCK_BYTES));
                // Writing to a `String` cannot fail.
                let _ = writeln!(
                    requests,
                    "read {first} {blocks} {}\n{}",
                    end - start,
                    self.info.real_path
                );
            }
            self.server.exchange(|conversation| {
                conversation.send(&requests)?;
                group.iter().try_for_each(|(index, range)| {
                    conversation.receive(self.aligned(range), &mut |bytes, offset| {
                        let within = |position: u64| {
                            usize::try_from(position.saturating_sub(offset))
                                .map_or(bytes.len(), |at| at.min(bytes.len()))
                        };
                        match &bytes[within(range.start)..within(range.end)] {
                            [] => Ok(()),
                            wanted => on_data(*index, wanted, offset.max(range.start)),
                        }
                    })
                })
            })?;
        }
        Ok(())
    }

    fn fetch_span(&self, range: Range<u64>) -> io::Result<CachedSpan> {
        let (start, index) = (range.start, |offset: u64| {
            usize::try_from(offset).unwrap_or(usize::MAX)
        });
        let mut span = vec![0; index(range.end - start)];
        let fetched = self.fetch(&[range], &mut |_, bytes, offset| {
            span[index(offset - start)..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        });
        fetched.map_err(|error| io::Error::other(error.to_string()))?;
        Ok(CachedSpan {
            file_id: self.id,
            start,
            bytes: span,
        })
    }
}

impl RemoteFile for ServedFile {
    fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        let mut cache = self.server.cache.lock().unwrap_or_else(PoisonError::into_inner);
        while !buffer.is_empty() {
            if offset >= self.info.size {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let cached = cache
                .iter()
                .filter(|span| span.file_id == self.id)
                .find_map(|span| {
                    let rest = span
                        .bytes
                        .get(usize::try_from(offset.checked_sub(span.start)?).ok()?..)?;
                    (!rest.is_empty()).then_some(rest)
                });
            if let Some(cached) = cached {
                let count = cached.len().min(buffer.len());
                let (filled, rest) = std::mem::take(&mut buffer).split_at_mut(count);
                filled.copy_from_slice(&cached[..count]);
                (buffer, offset) = (rest, offset + count as u64);
                continue;
            }
            // A read that continues a span gets twice as much, which hides the latency from sequential readers.
            let start = offset - offset % BLOCK_BYTES;
            let continued = cache
                .iter()
                .find(|span| span.file_id == self.id && span.start + span.bytes.len() as u64 == start);
            let read_ahead = continued.map_or(0, |span| 2 * span.bytes.len() as u64);
            let length = (buffer.len() as u64).max(read_ahead).min(READ_AHEAD_BYTES_MAX);
            let span = self.fetch_span(self.aligned(&(offset..offset + length)))?;
            if cache.len() == CACHED_SPANS_MAX {
                cache.pop_front();
            }
            cache.push_back(span);
        }
        Ok(())
    }

    fn read_ranges(&self, ranges: &[Range<u64>], on_data: RangeCallback<'_>) -> Result<(), ImportError> {
        self.fetch(ranges, on_data).map_err(|error| match error {
            VmImportError::Disk(error) => error,
            other => {
                let err = io::Error::other(other.to_string());
                ImportError::InputIo(file_error("read", self.info.path.as_ref())(err))
            }
        })
    }
}
