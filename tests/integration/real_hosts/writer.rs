//! A [ledger guest](crate::ledger) that the test reaches only through `millpondctl instance console`.

use std::io::Write as _;

use super::site::{BackgroundCommand, Site};
use crate::ledger::report::{self, Line};

/// The number of records that one key makes the guest write.
pub const BURST_RECORDS: u16 = 64;

/// An instance, and the writes that its guests have acknowledged.
pub struct Writer {
    pub name: &'static str,
    history: Vec<Line>,
}

/// An open console, and the offset at which its replay of earlier output ends.
pub struct Console(BackgroundCommand, usize);

impl Console {
    fn lines(&self) -> Vec<Line> {
        report::parse(&self.0.output()[self.1..])
    }

    fn press(&mut self, key: &str) -> std::io::Result<()> {
        (self.0.child.stdin.as_mut().expect("stdin is a pipe")).write_all(key.as_bytes())
    }
}

impl Writer {
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            history: Vec::new(),
        }
    }

    /// Opens the console, waits until the guest reads keys, and asserts that its disk has every acknowledged write.
    pub fn verify(&self, site: &Site) -> Console {
        let mut open: Option<Console> = None;
        let listing = site.wait(&format!("{} lists its records", self.name), || {
            open.take_if(|console| !console.0.is_running());
            let console = open.get_or_insert_with(|| {
                Console(site.spawn_cli(&format!("instance console {}", self.name)), 0)
            });
            let output = console.0.output();
            if console.1 == 0 {
                // Only output that follows a key proves that the guest, not the replay or the firmware, has answered.
                console.1 = output.len();
            }
            let lines = console.lines();
            if !lines.contains(&Line::ListingBegins) {
                console.press("l").map_err(|err| err.to_string())?;
            }
            report::first_listing(&lines)
                .map(<[Line]>::to_vec)
                .ok_or_else(|| "no listing yet".to_owned())
        });
        let lost = report::lost_records(&self.history, &listing, 1);
        assert!(lost.is_empty(), "{} has lost {lost:?}", self.name);
        site.note(&format!(
            "{} has all {} acknowledged writes",
            self.name,
            self.history.len()
        ));
        open.expect("console is open")
    }

    /// Starts a burst of writes, and returns once the guest has acknowledged `count` of them.
    pub fn start_writes(console: &mut Console, count: u16) {
        console.1 = console.0.output().len();
        console.press("b").expect("key is sent");
        let has_written = |output: &str| {
            (acknowledged(report::parse(&output[console.1..])).len() >= count.into()).then_some(())
        };
        console.0.wait_for("the guest acknowledges writes", has_written);
    }

    /// Records the writes that the guest has acknowledged since [`start_writes`](Self::start_writes).
    pub fn finish_writes(&mut self, console: &Console) {
        let lines = console.lines();
        assert!(
            !lines.contains(&Line::DiskFailed),
            "{} got an I/O error",
            self.name
        );
        self.history.extend(acknowledged(lines));
    }

    /// Verifies the disk, and writes a whole burst.
    pub fn write(&mut self, site: &Site) {
        let mut console = self.verify(site);
        Self::start_writes(&mut console, BURST_RECORDS);
        self.finish_writes(&console);
    }
}

fn acknowledged(mut lines: Vec<Line>) -> Vec<Line> {
    lines.retain(|line| matches!(line, Line::Acknowledged(_)));
    lines
}
