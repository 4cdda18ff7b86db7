//! Console scrollback. Recent output is held in memory for new viewers, and in two size-limited log files so
//! that it survives an agent restart.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use api::CONSOLE_REPLAY_BYTES;
use bytes::Bytes;

/// Prefix of the log file names. A sequence number follows, which orders the files even if the clock jumps.
///
/// The current file and its predecessor are kept; older ones are removed.
const LOG_FILE_PREFIX: &str = "console.";

/// The last [`CONSOLE_REPLAY_BYTES`] of console output.
#[derive(Debug)]
pub struct ReplayBuffer {
    history: VecDeque<u8>,
    log: Option<RotatingLog>,
}

#[derive(Debug)]
struct RotatingLog {
    dir: PathBuf,
    sequence: u64,
    file: File,
    written: usize,
}

impl ReplayBuffer {
    /// Creates an empty buffer, removing the log files of a previous guest.
    pub fn start(dir: &Path) -> io::Result<Self> {
        for sequence in list_sequences(dir)? {
            std::fs::remove_file(log_path(dir, sequence))?;
        }
        Self::resume(dir)
    }

    /// Reloads the buffer from the log files of a previous agent.
    pub fn resume(dir: &Path) -> io::Result<Self> {
        let sequences = list_sequences(dir)?;
        let mut history = VecDeque::with_capacity(CONSOLE_REPLAY_BYTES);
        let mut written = 0;
        for sequence in &sequences[sequences.len().saturating_sub(2)..] {
            let bytes = read_log(&log_path(dir, *sequence));
            push_bounded(&mut history, &bytes);
            written = bytes.len();
        }
        let sequence = sequences.last().copied().unwrap_or(0);
        let file = open_log(&log_path(dir, sequence))?;
        Ok(Self {
            history,
            log: Some(RotatingLog {
                dir: dir.to_owned(),
                sequence,
                file,
                written,
            }),
        })
    }

    /// Appends output. A write error, such as a full disk, disables the log files but does not affect the
    /// console.
    pub fn push(&mut self, bytes: &[u8]) {
        push_bounded(&mut self.history, bytes);
        if let Some(log) = &mut self.log
            && let Err(error) = log.write(bytes)
        {
            tracing::warn!(%error, dir = %log.dir.display(), "cannot write the console log; scrollback will not survive an agent restart");
            self.log = None;
        }
    }

    /// Returns the buffered output, oldest byte first.
    pub fn bytes(&self) -> Bytes {
        let (front, back) = self.history.as_slices();
        [front, back].concat().into()
    }
}

impl RotatingLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        // These are small writes to the page cache for a file of at most 64 KiB, so they need no blocking
        // thread.
        if self.written + bytes.len() > CONSOLE_REPLAY_BYTES {
            let previous = self.sequence;
            self.sequence = previous.saturating_add(1);
            self.file = open_log(&log_path(&self.dir, self.sequence))?;
            for old in list_sequences(&self.dir)? {
                if old < previous {
                    std::fs::remove_file(log_path(&self.dir, old))?;
                }
            }
            self.written = 0;
        }
        let tail = &bytes[bytes.len().saturating_sub(CONSOLE_REPLAY_BYTES)..];
        self.file.write_all(tail)?;
        self.written += tail.len();
        Ok(())
    }
}

fn push_bounded(history: &mut VecDeque<u8>, bytes: &[u8]) {
    let tail = &bytes[bytes.len().saturating_sub(CONSOLE_REPLAY_BYTES)..];
    let excess = (history.len() + tail.len()).saturating_sub(CONSOLE_REPLAY_BYTES);
    history.drain(..excess);
    history.extend(tail);
}

fn log_path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{LOG_FILE_PREFIX}{sequence}"))
}

/// Returns the sequence numbers of the log files in `dir`, in ascending order.
fn list_sequences(dir: &Path) -> io::Result<Vec<u64>> {
    let mut sequences = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let sequence = name.to_str().and_then(|name| name.strip_prefix(LOG_FILE_PREFIX));
        sequences.extend(sequence.and_then(|sequence| sequence.parse::<u64>().ok()));
    }
    sequences.sort_unstable();
    Ok(sequences)
}

/// Reads the output that the last attached agent logged, oldest byte first. Empty if there is none.
pub fn read_history(dir: &Path) -> Vec<u8> {
    let sequences = list_sequences(dir).unwrap_or_default();
    let last = sequences
        .get(sequences.len().saturating_sub(2)..)
        .unwrap_or_default();
    last.iter()
        .flat_map(|sequence| read_log(&log_path(dir, *sequence)))
        .collect()
}

/// Reads the tail of a log file. An unreadable file counts as empty.
fn read_log(path: &Path) -> Vec<u8> {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        let limit = u64::try_from(CONSOLE_REPLAY_BYTES).unwrap_or(u64::MAX);
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(limit)))?;
        let mut bytes = Vec::new();
        file.take(limit).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    read().unwrap_or_default()
}

fn open_log(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn history_survives_agent_restart() {
        let dir = tempfile::tempdir().unwrap();
        let mut replay = ReplayBuffer::start(dir.path()).unwrap();
        replay.push(b"Linux version 6.1\r\n");
        replay.push(b"tiny-1 login: ");
        drop(replay);
        let resumed = ReplayBuffer::resume(dir.path()).unwrap();
        assert_eq!(resumed.bytes(), b"Linux version 6.1\r\ntiny-1 login: "[..]);
    }

    #[test]
    fn new_guest_starts_with_empty_history() {
        let dir = tempfile::tempdir().unwrap();
        ReplayBuffer::start(dir.path()).unwrap().push(b"old");
        assert!(ReplayBuffer::start(dir.path()).unwrap().bytes().is_empty());
        assert!(ReplayBuffer::resume(dir.path()).unwrap().bytes().is_empty());
    }

    #[test]
    fn clock_jump_does_not_reorder_history() {
        let dir = tempfile::tempdir().unwrap();
        let mut replay = ReplayBuffer::start(dir.path()).unwrap();
        for byte in [b'a', b'b', b'c'] {
            replay.push(&vec![byte; CONSOLE_REPLAY_BYTES / 2 + 1]);
        }
        let history = replay.bytes();
        drop(replay);
        // Give the older file a later modification time.
        let oldest = log_path(dir.path(), list_sequences(dir.path()).unwrap()[0]);
        let later = std::time::SystemTime::now() + std::time::Duration::from_secs(3600);
        File::options()
            .append(true)
            .open(oldest)
            .unwrap()
            .set_modified(later)
            .unwrap();
        assert_eq!(ReplayBuffer::resume(dir.path()).unwrap().bytes(), history);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn buffer_keeps_latest_output_and_files_stay_bounded(
            chunks in prop::collection::vec((any::<u8>(), 0_usize..40_000), 0..12)
        ) {
            let dir = tempfile::tempdir().unwrap();
            let mut replay = ReplayBuffer::start(dir.path()).unwrap();
            let mut all = Vec::new();
            for (byte, count) in chunks {
                let chunk = vec![byte; count];
                all.extend_from_slice(&chunk);
                replay.push(&chunk);
            }
            let expected = &all[all.len().saturating_sub(CONSOLE_REPLAY_BYTES)..];
            prop_assert_eq!(&replay.bytes()[..], expected);
            let sequences = list_sequences(dir.path()).unwrap();
            prop_assert!(sequences.len() <= 2);
            for sequence in sequences {
                let length = std::fs::metadata(log_path(dir.path(), sequence)).unwrap().len();
                prop_assert!(length <= CONSOLE_REPLAY_BYTES as u64);
            }
        }
    }
}
