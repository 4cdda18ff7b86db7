//! Runs one test for nextest, as Cargo's target runner, and records its outcome.
//!
//! libtest cannot skip a test at run time. A test that cannot run therefore prints `skipped: REASON` on stderr and
//! returns, and only the journal tells it from one that has passed.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{ChildStderr, Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use crate::journal::{self, Journal, Outcome};

const SKIP_PREFIX: &[u8] = b"skipped: ";
/// How long to wait for the end of the output, which a process that the test has leaked keeps open.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the environment variable that names the target runner.
pub fn runner_env_var() -> String {
    format!(
        "CARGO_TARGET_{}_UNKNOWN_LINUX_GNU_RUNNER",
        std::env::consts::ARCH.to_uppercase()
    )
}

pub fn run(binary: &OsStr, arguments: &[OsString]) -> io::Result<ExitCode> {
    let mut command = Command::new(binary);
    command
        .args(arguments)
        .env_remove(journal::ENV_VAR)
        .env_remove(runner_env_var());
    let test = arguments
        .iter()
        .skip_while(|argument| *argument != "--exact")
        .nth(1);
    let (Some(journal), Some(test)) = (Journal::from_environment(), test) else {
        return Err(command.exec());
    };
    let stem = Path::new(binary)
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy();
    // Cargo appends a hash.
    let suite = stem.rsplit_once('-').map_or(&*stem, |(suite, _)| suite);
    let name = format!("{suite} {}", test.display());
    if journal.has_passed(&name)? {
        return Ok(ExitCode::SUCCESS);
    }
    journal.record(&name, Outcome::Started)?;
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    let (sender, reasons) = mpsc::channel();
    if let Some(stderr) = child.stderr.take() {
        std::thread::spawn(move || forward(stderr, &sender));
    }
    let status = child.wait()?;
    let reasons: Vec<String> = std::iter::from_fn(|| reasons.recv_timeout(OUTPUT_TIMEOUT).ok()).collect();
    if !status.success() {
        eprintln!("{status}");
        journal.record(&name, Outcome::Failed)?;
        return Ok(ExitCode::FAILURE);
    }
    journal.record(
        &name,
        reasons
            .first()
            .map_or(Outcome::Passed, |reason| Outcome::Skipped { reason }),
    )?;
    Ok(ExitCode::SUCCESS)
}

/// Copies the output as it comes, so that a timeout does not lose it, and sends each reason for skipping.
fn forward(stderr: ChildStderr, reasons: &mpsc::Sender<String>) {
    for line in BufReader::new(stderr).split(b'\n').map_while(Result::ok) {
        if let Some(reason) = line.strip_prefix(SKIP_PREFIX) {
            let _already_recorded = reasons.send(String::from_utf8_lossy(reason).into_owned());
        }
        let _nobody_reads = io::stderr().write_all(&[&line[..], b"\n"].concat());
    }
}
