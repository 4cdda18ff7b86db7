//! Detects boot progress, the login prompt and kernel panics in serial console output. This module does no
//! I/O.
//!
//! The output is untrusted and arrives in arbitrary chunks. The scanner buffers a bounded part of one line.

use api::BootProgress;

/// Longer lines are truncated. A login prompt is shorter than this.
const LINE_BYTES_MAX: usize = 256;
const LOGIN_PROMPT_SUFFIX: &[u8] = b"login:";
/// Linux's panic message. Early in boot, the kernel has no driver yet through which it could notify the
/// hypervisor.
const PANIC_MESSAGE: &[u8] = b"Kernel panic - not syncing";

/// Scans console output incrementally.
#[derive(Debug, Clone)]
pub struct ConsoleScanner {
    progress: BootProgress,
    has_panicked: bool,
    line: Vec<u8>,
}

impl ConsoleScanner {
    /// Creates a scanner for a guest that has already reached `progress`.
    pub fn new(progress: BootProgress) -> Self {
        Self {
            progress,
            has_panicked: false,
            line: Vec::with_capacity(LINE_BYTES_MAX),
        }
    }

    pub fn progress(&self) -> BootProgress {
        self.progress
    }

    /// Returns whether the kernel has panicked and no login prompt has followed.
    pub fn has_panicked(&self) -> bool {
        self.has_panicked && self.progress != BootProgress::Ready
    }

    /// Consumes more output, and returns the progress if it changed. Progress never regresses.
    pub fn feed(&mut self, bytes: &[u8]) -> Option<BootProgress> {
        let previous = self.progress;
        if self.progress == BootProgress::Ready {
            return None;
        }
        for byte in bytes {
            match byte {
                b'\n' | b'\r' => self.line.clear(),
                byte if self.line.len() < LINE_BYTES_MAX => self.line.push(*byte),
                _ => {}
            }
            self.progress = self.progress.max(BootProgress::Booting);
            self.has_panicked |= self.line.ends_with(PANIC_MESSAGE);
            if self.line.ends_with(LOGIN_PROMPT_SUFFIX) {
                self.progress = BootProgress::Ready;
                break;
            }
        }
        (self.progress != previous).then_some(self.progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn guest_without_output_stays_powered_on() {
        let mut scanner = ConsoleScanner::new(BootProgress::PoweredOn);
        assert_eq!(scanner.feed(b""), None);
        assert_eq!(scanner.progress(), BootProgress::PoweredOn);
    }

    #[test]
    fn first_output_means_booting_and_prompt_means_ready() {
        let mut scanner = ConsoleScanner::new(BootProgress::PoweredOn);
        assert_eq!(
            scanner.feed(b"[    0.000000] Linux version"),
            Some(BootProgress::Booting)
        );
        assert_eq!(scanner.feed(b" 6.1\r\nstarting logind: ok\r\n"), None);
        assert_eq!(scanner.feed(b"tiny-1 login: "), Some(BootProgress::Ready));
        assert_eq!(scanner.feed(b"root\r\n"), None);
    }

    #[test]
    fn long_line_is_truncated() {
        let mut scanner = ConsoleScanner::new(BootProgress::PoweredOn);
        scanner.feed(&vec![b'x'; 1 << 20]);
        assert_eq!(scanner.line.len(), LINE_BYTES_MAX);
    }

    proptest! {
        #[test]
        fn result_is_independent_of_chunking(
            before in "[ -~\r\n]{0,80}", after in "[ -~\r\n]{0,80}", cuts in prop::collection::vec(0_usize..200, 0..8)
        ) {
            let text = format!("{before}\nhost login: {after}").into_bytes();
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(text.len())).collect();
            cuts.extend([0, text.len()]);
            cuts.sort_unstable();
            let mut scanner = ConsoleScanner::new(BootProgress::PoweredOn);
            for pair in cuts.windows(2) {
                scanner.feed(&text[pair[0]..pair[1]]);
            }
            prop_assert_eq!(scanner.progress(), BootProgress::Ready);
        }

        #[test]
        fn progress_never_regresses(chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..64), 0..32)) {
            let mut scanner = ConsoleScanner::new(BootProgress::PoweredOn);
            let mut last = scanner.progress();
            for chunk in chunks {
                scanner.feed(&chunk);
                prop_assert!(scanner.progress() >= last);
                last = scanner.progress();
            }
        }
    }
}
