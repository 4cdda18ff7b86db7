//! Finds network interfaces that have stopped transmitting, in the kernel's log.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use api::Problem;
use rustix::time::{ClockId, clock_gettime};

use super::ethtool::wired_interfaces;

/// How long a hang is reported. The driver usually resets the interface within seconds, until the next one.
const REPORT_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);
/// The kernel refuses a read that is shorter than the record.
const RECORD_BYTES_MAX: usize = 8192;
/// Bounds one pass over a log that is being flooded.
const RECORDS_PER_PASS_MAX: usize = 20_000;
/// What Intel's drivers, and the kernel's watchdog for all others, write after the interface's name.
const HANG_MESSAGES: [&str; 3] = [
    ": Detected Hardware Unit Hang",
    ": Detected Tx Unit Hang",
    ": NETDEV WATCHDOG: ",
];

/// Follows the kernel's log.
#[derive(Debug)]
pub struct InterfaceHangs {
    /// Absent if this agent may not read the log.
    log: Option<File>,
    /// The time since boot of each interface's last hang.
    last_hangs: BTreeMap<String, Duration>,
}

impl InterfaceHangs {
    pub fn open() -> Self {
        let log = OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_NONBLOCK)
            .open("/dev/kmsg");
        Self {
            log: log.ok(),
            last_hangs: BTreeMap::new(),
        }
    }

    /// Reads the new records, and returns the interfaces that have hung recently.
    pub fn problems(&mut self) -> Vec<Problem> {
        self.read_records();
        if self.last_hangs.is_empty() {
            return Vec::new();
        }

        // The log also names the tap devices of paused guests, and the interfaces of other network namespaces.
        let wired: Vec<_> = wired_interfaces()
            .into_iter()
            .map(|interface| interface.name)
            .collect();
        let since_boot = clock_gettime(ClockId::Monotonic).tv_sec.unsigned_abs();
        self.recent(&wired, Duration::from_secs(since_boot))
    }

    fn read_records(&mut self) {
        let Some(log) = &mut self.log else {
            return;
        };

        let mut record = [0; RECORD_BYTES_MAX];
        for _ in 0..RECORDS_PER_PASS_MAX {
            match log.read(&mut record) {
                Ok(length @ 1..) => {
                    let hang = parse_hang(&String::from_utf8_lossy(&record[..length]));
                    self.last_hangs.extend(hang);
                }
                // Records were overwritten. The next read returns the oldest one that is left.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
                Ok(_) | Err(_) => return,
            }
        }
    }

    fn recent(&mut self, wired: &[String], since_boot: Duration) -> Vec<Problem> {
        self.last_hangs
            .retain(|name, at| wired.contains(name) && since_boot.saturating_sub(*at) < REPORT_PERIOD);

        let names = self.last_hangs.keys().cloned();
        names
            .map(|interface| Problem::InterfaceHung { interface })
            .collect()
    }
}

/// Returns the interface and the time since boot, if a record reports a hang. Source: Linux,
/// `Documentation/ABI/testing/dev-kmsg`.
fn parse_hang(record: &str) -> Option<(String, Duration)> {
    let (header, text) = record.split_once(';')?;
    let microseconds = header.split(',').nth(2)?.parse().ok()?;

    let interface = if let Some(rest) = text.strip_prefix("NETDEV WATCHDOG: ") {
        // Older kernels, such as Debian 12's, put the name last.
        rest.split(' ').next()?
    } else {
        let (source, _) = HANG_MESSAGES
            .iter()
            .find_map(|message| text.split_once(message))?;
        source.rsplit(' ').next()?
    };
    Some((interface.to_owned(), Duration::from_micros(microseconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hang_of_a_wired_interface_is_reported_for_a_day() {
        let problems = |text: &str, hours_later: u64| {
            let mut hangs = InterfaceHangs {
                log: None,
                last_hangs: parse_hang(&format!("3,912,7200000000,-;{text}\n SUBSYSTEM=pci\n"))
                    .into_iter()
                    .collect(),
            };
            hangs.recent(
                &["eno1".to_owned()],
                Duration::from_secs((2 + hours_later) * 3600),
            )
        };
        let hung = [Problem::InterfaceHung {
            interface: "eno1".to_owned(),
        }];

        for text in [
            r"e1000e 0000:00:1f.6 eno1: Detected Hardware Unit Hang:\x0a  TDH   <6d>",
            "ixgbe 0000:01:00.0 eno1: Detected Tx Unit Hang",
            "r8169 0000:02:00.0 eno1: NETDEV WATCHDOG: CPU: 3: transmit queue 0 timed out 5312 ms",
            "NETDEV WATCHDOG: eno1 (r8169): transmit queue 0 timed out",
        ] {
            assert_eq!(problems(text, 23), hung, "{text}");
            assert_eq!(problems(text, 24), [], "{text}");
        }
        for text in [
            "e1000e 0000:00:1f.6 eno1: NIC Link is Down",
            "NETDEV WATCHDOG: pond77-1-3 (tun): transmit queue 0 timed out",
        ] {
            assert_eq!(problems(text, 0), [], "{text}");
        }
    }
}
