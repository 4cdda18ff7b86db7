//! Explains why etcd has exited.
//!
//! The last line of its log is often not the reason: it may be from an earlier run, about a peer, part of a stack
//! trace, or cut off by a full disk.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use api::Mib;
use serde::Deserialize;

const START_MARKER: &str = "\n--- starting etcd ---\n";
/// etcd preallocates files of this size for its write-ahead log.
const FREE_SPACE_MIN: Mib = Mib(64);
const REASON_CHARS_MAX: usize = 300;
/// How the Go runtime, etcd's option parser and the programs that launch etcd begin their last words.
const FATAL_PREFIXES: [&str; 5] = ["panic:", "fatal error:", "flag provided", "setpriv:", "setsid:"];

#[derive(Deserialize)]
struct LogRecord {
    level: String,
    msg: String,
    error: Option<String>,
}

/// Separates the next run's output from what is in the log.
pub fn mark_start(log: &Path) {
    // This fails if there is no log yet or the disk is full, and neither case needs the marker.
    let file = File::options().append(true).open(log);
    let _best_effort = file.and_then(|mut file| file.write_all(START_MARKER.as_bytes()));
}

/// Returns the reason for the exit of the etcd that wrote this log.
pub fn find(log: &Path) -> String {
    let free = rustix::fs::statvfs(log)
        .map(|stats| Mib::floor_from_bytes(stats.f_bavail.saturating_mul(stats.f_frsize)));
    let text = fs::read(log).unwrap_or_default();

    explain(&String::from_utf8_lossy(&text), free.ok()).unwrap_or_else(|| {
        format!(
            "it logged no fatal error in {}, so it may have been killed",
            log.display()
        )
    })
}

fn explain(log: &str, free: Option<Mib>) -> Option<String> {
    if let Some(free) = free.filter(|free| *free < FREE_SPACE_MIN) {
        return Some(format!(
            "the host's disk is full, with {free} free; free some space"
        ));
    }

    let last_run = log.rsplit(START_MARKER).next()?;
    let mut complete_lines = last_run.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let message = complete_lines.find_map(fatal_message)?;
    Some(
        message
            .chars()
            .filter(|c| !c.is_control())
            .take(REASON_CHARS_MAX)
            .collect(),
    )
}

fn fatal_message(line: &str) -> Option<String> {
    if FATAL_PREFIXES.iter().any(|prefix| line.starts_with(prefix)) {
        return Some(line.to_owned());
    }

    let LogRecord { level, msg, error } = serde_json::from_str(line).ok()?;
    matches!(level.as_str(), "fatal" | "panic").then(|| match error {
        Some(error) => format!("{msg}: {error}"),
        None => msg,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNRELATED: &str = r#"{"level":"error","msg":"lost the stream to a peer"}"#;
    const FATAL: &str = r#"{"level":"fatal","msg":"failed to open WAL","error":"crc mismatch"}"#;

    #[test]
    fn reason_is_the_fatal_error_of_the_last_run() {
        let log = format!("{UNRELATED}\n{FATAL}\n\tmain.go:28\n");
        assert_eq!(explain(&log, None).unwrap(), "failed to open WAL: crc mismatch");

        let killed = format!("{log}{START_MARKER}{UNRELATED}\npanic: cut o");
        assert_eq!(explain(&killed, Some(Mib(500))), None);
    }

    #[test]
    fn full_disk_is_named_although_the_log_cannot_say_so() {
        let reason = explain(r#"{"level":"error","msg":"lost the"#, Some(Mib::ZERO)).unwrap();
        assert!(reason.contains("disk is full"), "{reason}");
    }
}
