//! State shared by all test processes of one run: a log of which long tests ran or were skipped, and a cache
//! of values that are slow to compute.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use lab::lock_exclusive;

use crate::TestError;

/// Environment variable that passes the run's directory to the test processes.
const RUN_DIR_ENV_VAR: &str = "MILLPOND_TEST_RUN";
/// File to which the tests append their reports, one per line.
const REPORT_FILE: &str = "told";

/// One run of the test suite. Owns the temporary directory that its test processes share.
#[derive(Debug)]
pub struct TestRun {
    dir: tempfile::TempDir,
}

impl TestRun {
    pub fn new() -> Result<Self, TestError> {
        let dir = tempfile::tempdir().map_err(TestError::io("create the test run's directory"))?;
        Ok(Self { dir })
    }

    /// Returns the name and value of the environment variable that must be set for the tests.
    pub fn env_var(&self) -> (&str, &OsStr) {
        (RUN_DIR_ENV_VAR, self.dir.path().as_os_str())
    }

    /// Returns a summary of which long tests ran and why, and how many were skipped. It is empty if no test
    /// uses a record.
    pub fn summary(&self) -> String {
        let reports = fs::read_to_string(self.dir.path().join(REPORT_FILE)).unwrap_or_default();
        // Deduplicate, because a retried test reports again.
        let reports: BTreeSet<&str> = reports.lines().collect();
        let (skipped, others): (Vec<&str>, Vec<&str>) =
            reports.into_iter().partition(|line| line.starts_with("skipped "));
        let mut lines: Vec<String> = others.into_iter().map(str::to_owned).collect();
        if !skipped.is_empty() {
            lines.push(format!(
                "long tests skipped: {} (inputs unchanged); run them with `make test-long LAB=all`",
                skipped.len()
            ));
        }
        lines.join("\n")
    }
}

/// Prints `message` to the test's output and adds it to the run's summary.
pub(super) fn report(message: &str) {
    eprintln!("{message}");
    let Some(dir) = std::env::var_os(RUN_DIR_ENV_VAR) else {
        return;
    };
    let file = File::options()
        .append(true)
        .create(true)
        .open(Path::new(&dir).join(REPORT_FILE));
    // Use a single write, because other tests append concurrently. A failure is harmless: the message is also
    // in the test's output.
    let _best_effort = file.and_then(|mut file| file.write_all(format!("{message}\n").as_bytes()));
}

/// Calls `compute`, unless another test in this run has already cached the value for `name`.
pub(super) fn compute_once(
    name: &str,
    compute: impl FnOnce() -> Result<String, TestError>,
) -> Result<String, TestError> {
    let Some(dir) = std::env::var_os(RUN_DIR_ENV_VAR) else {
        return compute();
    };
    let cache_file = Path::new(&dir).join(format!("{name}.answer"));
    let _lock = lock_exclusive(&cache_file.with_extension("lock"))?;
    if let Ok(cached) = fs::read_to_string(&cache_file) {
        return Ok(cached);
    }
    let value = compute()?;
    fs::write(&cache_file, &value).map_err(TestError::io("cache a value for other tests"))?;
    Ok(value)
}
