//! What a server's guests say themselves of when they ran. Each draws a token at its start, and stamps it on a disk ten times a second.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// What a Tiny Linux runs for that. It starts no process for a stamp, which would take an emulated guest most of its time.
pub const SCRIPT: &str = r#"read t </proc/sys/kernel/random/uuid; mkfifo /p; while :; do echo "stamp $t $((n+=1)) " >/dev/vdb; read -t 0.1 x <>/p; done"#;
/// The file that is written to of that disk, once the server has a copy.
pub const DISK: &str = "disk-2.qcow2";
/// How often the disks are read.
const LOOK: Duration = Duration::from_millis(100);
const SECTOR: usize = 512;

/// What has been read so far.
#[derive(Debug, Default)]
pub struct Read {
    /// How far each token has counted.
    counts: BTreeMap<String, u64>,
    /// The token of the guest that has started last.
    newest: String,
    /// When that has stamped last.
    pub stamped_at: Option<Instant>,
    /// When a guest has stamped although a later one had begun to.
    pub interleaved: Vec<Instant>,
}

impl Read {
    /// How many guests there were.
    pub fn guests(&self) -> usize {
        self.counts.len()
    }

    fn take(&mut self, disk: &[u8], now: Instant) {
        for (token, count) in disk.chunks(SECTOR).filter_map(stamp) {
            match self.counts.get(token) {
                // A copy has the stamps of its moment.
                Some(known) if *known >= count => continue,
                Some(_) if token != self.newest => self.interleaved.push(now),
                _ => (self.newest, self.stamped_at) = (token.to_owned(), Some(now)),
            }
            self.counts.insert(token.to_owned(), count);
        }
    }
}

fn stamp(sector: &[u8]) -> Option<(&str, u64)> {
    let mut words = str::from_utf8(sector.strip_prefix(b"stamp ")?).ok()?.split(' ');
    Some((words.next()?, words.next()?.parse().ok()?))
}

/// Reads a server's disk on every machine, until it is dropped.
pub struct Stamps(Arc<Mutex<Read>>);

impl Stamps {
    pub fn on(disks: Vec<PathBuf>) -> Self {
        let stamps = Self(Arc::default());
        let read = Arc::downgrade(&stamps.0);
        std::thread::spawn(move || {
            while let Some(stamps) = read.upgrade().map(Self) {
                for disk in disks.iter().filter_map(|disk| fs::read(disk).ok()) {
                    stamps.read().take(&disk, Instant::now());
                }
                std::thread::sleep(LOOK);
            }
        });
        stamps
    }

    pub fn read(&self) -> MutexGuard<'_, Read> {
        self.0.lock().expect("nobody has failed with it")
    }
}

#[test]
fn two_tokens_in_turn_are_found_and_one_after_the_other_is_not() {
    let interleaved = |stamps: &[&str]| {
        let mut read = Read::default();
        for stamp in stamps {
            read.take(format!("stamp {stamp} \n").as_bytes(), Instant::now());
        }
        read.interleaved.len()
    };
    assert_eq!(interleaved(&["a 1", "a 9", "b 1", "a 9", "a 4", "b 2"]), 0);
    assert_eq!(interleaved(&["a 1", "b 1", "a 2", "b 2", "a 3"]), 2);
}
