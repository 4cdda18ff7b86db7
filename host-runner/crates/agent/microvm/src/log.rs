//! VMM logging: lines on standard error, which the agent redirects to a file.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::sync::{Mutex, PoisonError};

/// Writes a line to standard error. Write errors, such as a full disk or a closed pipe, are ignored.
///
/// Use this instead of `eprintln!`, which would panic on such an error and kill the VM.
pub fn log_line(line: &dyn Display) {
    let _ignored = writeln!(io::stderr().lock(), "{line}");
}

/// Maximum number of distinct topics that [`log_once`] logs.
const LOGGED_TOPICS_MAX: usize = 256;

static LOGGED_TOPICS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Logs `message` to standard error, at most once per `topic`, so that a misbehaving guest cannot flood the
/// log.
pub fn log_once(topic: &str, message: &dyn Display) {
    let mut logged = LOGGED_TOPICS.lock().unwrap_or_else(PoisonError::into_inner);
    if logged.len() < LOGGED_TOPICS_MAX && logged.insert(topic.to_owned()) {
        log_line(message);
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// Environment variable that marks the child process.
    const CHILD_ENV: &str = "MICROVM_TEST_SPEAKS";

    #[test]
    fn logging_to_closed_stderr_does_not_abort() {
        if std::env::var_os(CHILD_ENV).is_some() {
            let mut line = String::new();
            io::stdin().read_line(&mut line).unwrap();
            crate::panics::install_abort_hook();
            log_line(&"unread message");
            log_once("topic", &"unread message");
            return;
        }
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "log::tests::logging_to_closed_stderr_does_not_abort",
                "--test-threads=1",
                // Otherwise the test harness would capture the output.
                "--nocapture",
            ])
            .env(CHILD_ENV, "speaker")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drop(child.stderr.take());
        drop(child.stdin.take());
        assert!(child.wait().unwrap().success());
    }
}
