//! Keeps the container's recent output. Neither the console nor the host can make the container wait.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api_types::container_init::LOG_BYTES_MAX;

/// Each byte on the serial console exits to the hypervisor, so a busy container's output is thinned there.
const CONSOLE_BYTES_PER_SECOND: usize = 4096;

#[derive(Default)]
pub struct Log {
    tail: Mutex<Tail>,
    grown: Condvar,
}

#[derive(Default)]
struct Tail {
    bytes: VecDeque<u8>,
    end: u64,
}

impl Log {
    /// Adds a line of the init's own.
    pub fn note(&self, text: &str) {
        self.append(format!("millpond: {text}\n").as_bytes());
    }

    /// Returns up to `limit` of the last bytes after a position, and the position after them. One beyond the end is
    /// from an earlier boot.
    pub fn read(&self, after: u64, limit: usize) -> (Vec<u8>, u64) {
        let mut tail = self.lock();
        let (end, bytes) = (tail.end, tail.bytes.make_contiguous());
        let new = end
            .checked_sub(after)
            .and_then(|count| usize::try_from(count).ok());
        (
            bytes[bytes.len().saturating_sub(new.unwrap_or(limit).min(limit))..].to_vec(),
            end,
        )
    }

    pub fn copy_to_console(&self) -> io::Result<()> {
        let (mut console, mut position) = (io::stderr(), 0);
        loop {
            drop(self.grown.wait_while(self.lock(), |tail| tail.end == position));
            std::thread::sleep(Duration::from_secs(1));
            let (bytes, end) = self.read(position, CONSOLE_BYTES_PER_SECOND);
            if end - position > bytes.len() as u64 {
                console.write_all(b"\n[...]\n")?;
            }
            console.write_all(&bytes)?;
            position = end;
        }
    }

    fn append(&self, bytes: &[u8]) {
        let (mut tail, kept) = (self.lock(), &bytes[bytes.len().saturating_sub(LOG_BYTES_MAX)..]);
        let excess = (tail.bytes.len() + kept.len()).saturating_sub(LOG_BYTES_MAX);
        tail.bytes.drain(..excess);
        tail.bytes.extend(kept);
        tail.end += bytes.len() as u64;
        self.grown.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for &Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_log_drops_its_oldest_bytes_and_keeps_counting() {
        let log = Log::default();
        log.append(&vec![b'a'; LOG_BYTES_MAX + 5]);
        let (_, middle) = log.read(0, 0);
        log.append(b"new");
        assert_eq!(
            log.read(middle, usize::MAX),
            (b"new".to_vec(), LOG_BYTES_MAX as u64 + 8)
        );
        assert_eq!(log.read(0, usize::MAX).0.len(), LOG_BYTES_MAX);
        assert_eq!(log.read(u64::MAX, 4).0, b"anew");
    }
}
