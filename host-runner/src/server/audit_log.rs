//! Audit log: an append-only file of API requests and their callers, one JSON object per line.
//!
//! A full `audit.log` becomes `audit.log.N`, where N counts from 0. Files are never renumbered, so a position in
//! the log stays valid when it is rotated.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use api::{AuditEntry, AuditPage};
use tokio::sync::watch;

/// File name in the state directory.
const FILE_NAME: &str = "audit.log";
/// Bytes read per page: about 400 entries.
const PAGE_BYTES: u64 = 64 * 1024;
/// A host's own log. A file has about 100,000 entries.
const OWN_LIMITS: LogLimits = LogLimits {
    file_bytes: 16 << 20,
    rotated_files: 9,
};
/// The copy of another host's log, which has about its last 6,000 to 12,000 entries.
const COPY_LIMITS: LogLimits = LogLimits {
    file_bytes: 1 << 20,
    rotated_files: 1,
};
/// A position is a file's number times this, plus a byte offset in that file.
const POSITIONS_PER_FILE: u64 = 1 << 40;

#[derive(Debug, Clone, Copy)]
struct LogLimits {
    /// Size at which the file is rotated.
    file_bytes: u64,
    rotated_files: usize,
}

/// The audit log of this host, or the copy of another's.
#[derive(Debug, Clone)]
pub struct AuditLog {
    path: PathBuf,
    /// Keeps the log from being rotated during another access.
    lock: Arc<Mutex<()>>,
    limits: LogLimits,
    /// The number of appends since the agent started.
    appends: watch::Sender<u64>,
}

impl AuditLog {
    /// Returns the audit log in `state_dir` without accessing the file.
    pub fn new(state_dir: &Path) -> Self {
        Self {
            path: state_dir.join(FILE_NAME),
            lock: Arc::default(),
            limits: OWN_LIMITS,
            appends: watch::Sender::default(),
        }
    }

    /// Like [`new`](Self::new), for the copy of another host's log in `dir`.
    pub fn copy_in(dir: &Path) -> Self {
        Self {
            limits: COPY_LIMITS,
            ..Self::new(dir)
        }
    }

    /// Returns a number that grows with every append.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.appends.subscribe()
    }

    fn rotated_path(&self, number: u64) -> PathBuf {
        self.path.with_file_name(format!("{FILE_NAME}.{number}"))
    }

    /// Returns the numbers of the rotated files in ascending order, and that of the current file.
    fn file_numbers(&self) -> io::Result<(Vec<u64>, u64)> {
        let number = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let number: u64 = name.strip_prefix(FILE_NAME)?.strip_prefix('.')?.parse().ok()?;
            (number < u64::MAX / POSITIONS_PER_FILE).then_some(number)
        };
        let entries = fs::read_dir(self.path.with_file_name("."))?;
        let mut rotated: Vec<u64> = entries.flatten().filter_map(number).collect();
        rotated.sort_unstable();
        let current = rotated.last().map_or(0, |last| last + 1);
        Ok((rotated, current))
    }

    fn rotate_if_full(&self) -> io::Result<()> {
        if !fs::metadata(&self.path).is_ok_and(|metadata| metadata.len() >= self.limits.file_bytes) {
            return Ok(());
        }
        let (rotated, current) = self.file_numbers()?;
        fs::rename(&self.path, self.rotated_path(current))?;
        let mut obsolete = rotated.into_iter().rev().skip(self.limits.rotated_files - 1);
        obsolete.try_for_each(|number| fs::remove_file(self.rotated_path(number)))
    }

    /// Appends an entry.
    pub fn append(&self, entry: &AuditEntry) -> io::Result<()> {
        let _guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = self.rotate_if_full() {
            tracing::warn!(%error, "cannot rotate the audit log");
        }
        let mut file = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(&self.path)?;
        let mut line = Vec::new();
        if !ends_with_newline(&mut file)? {
            line.push(b'\n');
        }
        serde_json::to_writer(&mut line, entry)?;
        line.push(b'\n');
        file.write_all(&line)?;

        self.appends.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Returns the entries that follow the newest one that is among `known`, oldest first. Of more than `limit`, it
    /// returns the latest.
    pub fn entries_after(&self, known: &[AuditEntry], limit: usize) -> io::Result<Vec<AuditEntry>> {
        let mut entries = Vec::new();
        let mut before = None;

        'pages: loop {
            let page = self.read_page(before)?;
            for entry in page.entries {
                if known.contains(&entry) || entries.len() == limit {
                    break 'pages;
                }
                entries.push(entry);
            }

            before = page.earlier.and_then(|position| position.parse().ok());
            if before.is_none() {
                break;
            }
        }

        entries.reverse();
        Ok(entries)
    }

    /// Returns the entries before the position `before`, or the latest ones, newest first.
    ///
    /// Skips lines that do not parse, because a power failure can leave a partial line.
    pub fn read_page(&self, before: Option<u64>) -> io::Result<AuditPage> {
        let _guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        let (rotated, current) = self.file_numbers()?;
        let position = before.unwrap_or(u64::MAX);
        let (number, before) = match position / POSITIONS_PER_FILE {
            number if number > current => (current, u64::MAX),
            number => (number, position % POSITIONS_PER_FILE),
        };
        let older_file = rotated.into_iter().rfind(|older| *older < number);
        let end_of_older_file = older_file.map(|older| (older + 1) * POSITIONS_PER_FILE - 1);
        let path = if number == current {
            self.path.clone()
        } else {
            self.rotated_path(number)
        };
        let mut file = match File::open(path) {
            Ok(file) => file,
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                return Ok(AuditPage {
                    entries: Vec::new(),
                    earlier: end_of_older_file.map(|position| position.to_string()),
                });
            }
            Err(err) => return Err(err),
        };
        let length = file.metadata()?.len();
        let end = before.min(length);
        let start = end.saturating_sub(PAGE_BYTES);
        file.seek(SeekFrom::Start(start))?;
        let mut bytes = Vec::new();
        file.take(end - start).read_to_end(&mut bytes)?;
        // The first line may be partial. The next older page contains all of it.
        let skipped = match start {
            0 => 0,
            _ => bytes
                .iter()
                .position(|byte| *byte == b'\n')
                // A power failure can leave a line that is longer than a page, and paging must get past it.
                .filter(|at| at + 1 < bytes.len())
                .map_or(0, |at| at + 1),
        };
        let lines = bytes
            .get(skipped..)
            .unwrap_or_default()
            .split(|byte| *byte == b'\n');
        let mut entries: Vec<AuditEntry> = lines
            .filter_map(|line| serde_json::from_slice(line).ok())
            .collect();
        entries.reverse();
        let earlier = (start > 0).then_some(number * POSITIONS_PER_FILE + start + skipped as u64);
        Ok(AuditPage {
            entries,
            earlier: earlier.or(end_of_older_file).map(|position| position.to_string()),
        })
    }
}

/// Returns whether the file is empty or ends with a newline. A full disk or a power failure can leave a
/// partial line.
fn ends_with_newline(file: &mut File) -> io::Result<bool> {
    if file.metadata()?.len() == 0 {
        return Ok(true);
    }
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

#[cfg(test)]
mod tests {
    use api::{AuditAction, Timestamp};

    use super::*;

    fn entry(number: usize) -> AuditEntry {
        AuditEntry {
            at: Timestamp::from_unix_ms(0).unwrap(),
            login: "ada".to_owned(),
            action: AuditAction::InstanceStart,
            subject: Some(format!("shop-{number}")),
            accepted: true,
            request_id: "click-1".to_owned(),
        }
    }

    #[test]
    fn pages_list_each_entry_once_newest_first() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::new(dir.path());
        assert_eq!(log.read_page(None).unwrap().entries, []);
        for number in 0..1000 {
            log.append(&entry(number)).unwrap();
        }
        let (mut entries, mut before, mut pages) = (Vec::new(), None, 0);
        loop {
            let page = log.read_page(before).unwrap();
            entries.extend(page.entries);
            pages += 1;
            match page.earlier {
                Some(earlier) => before = Some(earlier.parse().unwrap()),
                None => break,
            }
        }
        assert!(pages > 1);
        assert_eq!(entries, (0..1000).rev().map(entry).collect::<Vec<_>>());
    }

    #[test]
    fn copy_continues_after_the_last_entry_that_both_have() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::new(dir.path());
        (0..1000).for_each(|number| log.append(&entry(number)).unwrap());
        let entries = |numbers: std::ops::Range<usize>| numbers.map(entry).collect::<Vec<_>>();

        assert_eq!(log.entries_after(&[], 2000).unwrap(), entries(0..1000));
        assert_eq!(log.entries_after(&[], 600).unwrap(), entries(400..1000));
        assert_eq!(log.entries_after(&[entry(999)], 600).unwrap(), []);

        // A power failure has cost the log an entry that the copy has.
        let copied = [entry(5000), entry(100), entry(99)];
        assert_eq!(log.entries_after(&copied, 2000).unwrap(), entries(101..1000));
    }

    #[test]
    fn partial_line_does_not_corrupt_next_entry() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::new(dir.path());
        log.append(&entry(1)).unwrap();
        std::fs::write(
            dir.path().join(FILE_NAME),
            [
                std::fs::read(dir.path().join(FILE_NAME)).unwrap(),
                b"{\"at\":".to_vec(),
            ]
            .concat(),
        )
        .unwrap();
        log.append(&entry(2)).unwrap();
        assert_eq!(log.read_page(None).unwrap().entries, [entry(2), entry(1)]);
    }

    #[test]
    fn rotation_bounds_the_files_and_keeps_positions_valid() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::new(dir.path());
        // A hole stands for many entries.
        let append_and_fill = |number| {
            log.append(&entry(number)).unwrap();
            let file = File::options().write(true).open(&log.path).unwrap();
            file.set_len(OWN_LIMITS.file_bytes).unwrap();
        };
        let entries_before = |mut before: Option<u64>| {
            let mut entries = Vec::new();
            loop {
                let page = log.read_page(before).unwrap();
                entries.extend(page.entries);
                let Some(earlier) = page.earlier else {
                    return entries;
                };
                // Skip the hole, which would take long to read.
                let earlier: u64 = earlier.parse().unwrap();
                before = Some(earlier - (earlier % POSITIONS_PER_FILE).saturating_sub(PAGE_BYTES));
            }
        };
        (0..5).for_each(append_and_fill);
        let position = log.read_page(None).unwrap().earlier.unwrap().parse().ok();
        (5..12).for_each(append_and_fill);
        log.append(&entry(12)).unwrap();
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            OWN_LIMITS.rotated_files + 1
        );
        assert_eq!(
            entries_before(None),
            (3..=12).rev().map(entry).collect::<Vec<_>>()
        );
        assert_eq!(entries_before(position), [entry(4), entry(3)]);
    }
}
