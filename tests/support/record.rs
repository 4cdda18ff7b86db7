//! Pass records, which skip a long test until one of its inputs changes.
//!
//! A test that emulates a computer, boots a distribution or builds a userland takes minutes, and most changes
//! do not affect it. Such a test declares the [`TestInputs`] that determine its result. After its last
//! assertion it saves their fingerprints to a file in `tests/records`, which is committed.
//!
//! The test is skipped while the fingerprints match. They are based on contents, not timestamps, so this also
//! works in a fresh clone. The test runs if its record is missing or corrupt, or if an input cannot be
//! determined. `make test-long LAB=all` runs every test regardless.
//!
//! ```ignore
//! #[test]
//! fn guest_boots() {
//!     let inputs = TestInputs::default()
//!         .programs(["host-runner"])
//!         .packages(["qemu-system-x86"])
//!         .files([file!()]);
//!     let Some(record) = PassRecord::unless_passed(inputs) else { return };
//!     // … the test's body and assertions …
//!     record.mark_passed();
//! }
//! ```

mod build_inputs;
mod inputs;
mod test_run;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub use inputs::TestInputs;
pub use test_run::TestRun;

use crate::TestError;
use test_run::report;

/// Maps the name of each input to its version or content hash.
type Fingerprints = BTreeMap<String, String>;

/// Directory of the records, relative to the repository root.
const RECORDS_DIR: &str = "tests/records";
/// Set this environment variable to `all` to run tests even if their records are up to date.
const FORCE_ENV_VAR: &str = "LAB";
const FILE_HEADER: &str = "\
# Generated: the inputs with which this test last passed. The test is skipped while they are unchanged.
# To run it anyway, use `make test-long LAB=all` or delete this file.
";

/// The pending record of a test that needs to run. Call [`mark_passed`](Self::mark_passed) to save it.
#[derive(Debug)]
#[must_use = "call `mark_passed` when the test has passed"]
pub struct PassRecord {
    root: PathBuf,
    test: String,
    inputs: TestInputs,
    /// `None` if an input could not be determined.
    fingerprints: Option<Fingerprints>,
}

impl PassRecord {
    /// Returns `None` if the test has already passed with exactly these inputs and can return immediately.
    ///
    /// Must be called on the test's own thread, because the test's name is taken from the thread's name.
    pub fn unless_passed(inputs: TestInputs) -> Option<Self> {
        let is_forced = std::env::var(FORCE_ENV_VAR).is_ok_and(|tests| tests == "all");
        let test = current_test_name();
        let Some((record, reason)) = Self::check(&repository_root(), &test, inputs, is_forced) else {
            report(&format!("skipped {test}"));
            return None;
        };
        report(&format!("ran {test}: {reason}"));
        Some(record)
    }

    /// Returns the pending record and the reason why the test must run, or `None` if it can be skipped.
    fn check(root: &Path, test: &str, inputs: TestInputs, is_forced: bool) -> Option<(Self, String)> {
        let fingerprints = inputs.fingerprints(root);
        let reason = match &fingerprints {
            _ if is_forced => "forced by LAB=all".to_owned(),
            Err(error) => error.to_string(),
            Ok(fingerprints) => match read_record(&root.join(RECORDS_DIR).join(test)) {
                Ok(recorded) if recorded == *fingerprints => return None,
                Ok(recorded) => describe_changes(&recorded, fingerprints),
                Err(reason) => reason.to_owned(),
            },
        };
        let record = Self {
            root: root.to_owned(),
            test: test.to_owned(),
            inputs,
            fingerprints: fingerprints.ok(),
        };
        Some((record, reason))
    }

    /// Saves the record. Call this as the test's last statement.
    ///
    /// The record is left unchanged if an input was modified during the test or after the binaries were
    /// built, because that version was not tested.
    pub fn mark_passed(self) {
        if let Err(reason) = self.write() {
            report(&format!("not recorded {}: {reason}", self.test));
        }
    }

    fn write(&self) -> Result<(), String> {
        // The reason was already reported when the test started.
        let Some(fingerprints) = &self.fingerprints else {
            return Ok(());
        };
        let to_message = |error: TestError| error.to_string();
        if let Some(file) = self.inputs.modified_since_build(&self.root).map_err(to_message)? {
            return Err(format!("{} was modified after the build", file.display()));
        }
        let current = self.inputs.fingerprints(&self.root).map_err(to_message)?;
        if current != *fingerprints {
            return Err(format!(
                "during the test, {}",
                describe_changes(fingerprints, &current)
            ));
        }
        let path = self.root.join(RECORDS_DIR).join(&self.test);
        std::fs::write(path, format_record(fingerprints)).map_err(|err| err.to_string())
    }
}

fn format_record(fingerprints: &Fingerprints) -> String {
    let lines = fingerprints
        .iter()
        .map(|(name, value)| format!("{name}: {value}\n"));
    format!("{FILE_HEADER}{}", lines.collect::<String>())
}

/// Parses a record, or returns why it is unusable. Duplicate keys, which a merge of two records can produce,
/// make it corrupt.
fn read_record(path: &Path) -> Result<Fingerprints, &'static str> {
    const CORRUPT: &str = "corrupt record";
    let text = std::fs::read_to_string(path).map_err(|_| "no record")?;
    let mut fingerprints = Fingerprints::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (name, value) = line.split_once(": ").ok_or(CORRUPT)?;
        if fingerprints.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(CORRUPT);
        }
    }
    Ok(fingerprints)
}

/// Describes the differences between two sets of fingerprints.
fn describe_changes(before: &Fingerprints, current: &Fingerprints) -> String {
    let names: BTreeSet<&String> = before.keys().chain(current.keys()).collect();
    let changes = names
        .into_iter()
        .filter_map(|name| match (before.get(name), current.get(name)) {
            (old, new) if old == new => None,
            (Some(old), Some(new)) if !is_hash(new) => Some(format!("{name} changed from {old} to {new}")),
            _ => Some(format!("{name} changed")),
        });
    changes.collect::<Vec<_>>().join("; ")
}

fn is_hash(value: &str) -> bool {
    value.len() == 40 && value.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn repository_root() -> PathBuf {
    let manifest_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest_dir.ancestors().nth(2).unwrap_or(manifest_dir).to_owned()
}

/// Returns the current test's record name: the test binary's name and the test's path, joined by dots.
fn current_test_name() -> String {
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.file_stem().unwrap_or_default().to_string_lossy();
    // Strip the hash that Cargo appends.
    let program = program.rsplit_once('-').map_or(&*program, |(name, _)| name);
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default().replace("::", ".");
    format!("{program}.{test}")
}
