//! How often QEMU goes over a guest's memory to send it while the guest runs.
//!
//! Before 9.0, the translator goes on writing to pages that it has written to before without noting them anew, once QEMU has collected the notes for another
//! pass ("physmem: Fix migration dirty bitmap coherency with TCG memory access"; Debian 12's 7.2 lacks that). The guest then arrives with some old pages,
//! and crashes later or never. A single pass is safe: its notes are collected when the guest stands still.

use std::time::Duration;

use serde::Deserialize;

use super::qmp::Qmp;
use crate::engines::EngineError;

/// The first version whose translator notes all writes.
const NOTES_ALL_WRITES: u32 = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Passes {
    /// As many as it takes until little is left.
    Several,
    /// What the guest has written during it is sent while it stands still.
    One,
}

impl Passes {
    fn safe_with(major: u32, accelerated: bool) -> Self {
        if accelerated || major >= NOTES_ALL_WRITES {
            Self::Several
        } else {
            Self::One
        }
    }

    /// QEMU's `downtime-limit`: how long the guest may stand still at the end, in milliseconds, as far as it can tell beforehand. With 0 it never finds
    /// that little enough is left to look for more, and has the guest stand still when the first pass ends.
    pub fn downtime_limit_ms(self) -> u32 {
        match self {
            Self::Several => 150,
            Self::One => 0,
        }
    }

    /// How long it may take to send what is left then.
    pub fn rest_deadline(self) -> Duration {
        Duration::from_secs(match self {
            Self::Several => 5,
            Self::One => 30,
        })
    }
}

impl Qmp {
    /// What is safe with the QEMU that runs, which may be older than the one that is installed.
    pub(super) async fn safe_passes(&mut self) -> Result<Passes, EngineError> {
        const OPERATION: &str = "tell how it runs the guest";
        #[derive(Deserialize)]
        struct Kvm {
            enabled: bool,
        }
        let version = self.version().await?;
        let kvm: Kvm = self.ask(OPERATION, "query-kvm").await?;
        Ok(Passes::safe_with(version.major, kvm.enabled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_emulated_guest_of_a_qemu_before_9_is_sent_in_one_pass() {
        assert_eq!(Passes::safe_with(8, false), Passes::One);
        assert_eq!(Passes::safe_with(9, false), Passes::Several);
        assert_eq!(Passes::safe_with(7, true), Passes::Several);
    }
}
