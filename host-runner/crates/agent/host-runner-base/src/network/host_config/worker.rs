//! The process that applies a planned change, and undoes it unless the agent confirms it in time.
//!
//! It outlives the agent. A worker that finds a change half done, as after a power cut, only undoes it.

use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::os::unix::process::parent_id;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::Mode;

use super::{Configuration, Journal, Plan, Stage};
use crate::network::command::SEARCH_PATH;
use crate::sys::daemon::last_log_line;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, sync_dir};

/// A switch port with spanning tree takes 30 seconds to forward again, and DHCP comes after that.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(45);
/// `ifup` waits for DHCP, and so for that switch port.
const COMMAND_TIMEOUT_S: &str = "70";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Brings the change in the state directory to its end.
pub fn run_worker(state_dir: &Path) -> Result<(), FileError> {
    let agent = parent_id();
    let journal = Journal::new(state_dir);
    // The managers' programs write files that everybody must read, such as `resolv.conf`.
    rustix::process::umask(Mode::WGRP | Mode::WOTH);

    // Waits for the worker of a previous agent.
    let lock_path = journal.lock_path();
    let lock = File::create(&lock_path).map_err(file_error("open", &lock_path))?;
    lock.lock().map_err(file_error("lock", &lock_path))?;

    let plan = journal.plan()?;
    if let Err(error) = try_out(&journal, &plan, agent) {
        journal.set_reason(&format!("{error}: {}", error.err));
    }

    for unconfirmed in [Stage::Applying, Stage::Testing] {
        journal.advance(unconfirmed, Stage::Undoing)?;
    }
    if journal.stage() == Some(Stage::Undoing) {
        // Each command may bring back a way to the host, so no failure stops them.
        let restored = switch_files(&plan, &plan.after, &plan.before);
        for command in &plan.before.up {
            run(command);
        }
        restored?;
        journal.advance(Stage::Undoing, Stage::Undone)?;
    }
    Ok(())
}

/// Applies a change that has not begun, and gives the agent its time to confirm it.
fn try_out(journal: &Journal, plan: &Plan, agent: u32) -> Result<(), FileError> {
    if !journal.advance(Stage::Planned, Stage::Applying)? {
        return Ok(());
    }

    switch_files(plan, &plan.before, &plan.after)?;
    if let Some(failed) = plan.after.up.iter().find(|command| !run(command)) {
        let output = last_log_line(&journal.log_path()).unwrap_or_default();
        journal.set_reason(&format!("`{}` failed: {output}", failed.join(" ")));
        return Ok(());
    }

    journal.advance(Stage::Applying, Stage::Testing)?;
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    while journal.stage() == Some(Stage::Testing) && parent_id() == agent && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Takes one configuration down, and puts the other's files in its place.
fn switch_files(plan: &Plan, from: &Configuration, to: &Configuration) -> Result<(), FileError> {
    for command in &from.down {
        run(command);
    }

    for path in from.files.keys().filter(|path| !to.files.contains_key(*path)) {
        if path.exists() {
            remove_file_if_exists(path)?;
            sync_dir(parent(path))?;
        }
    }
    for (path, text) in &to.files {
        let mode = plan
            .modes
            .get(path)
            .copied()
            .unwrap_or_else(|| default_mode(path));
        replace(path, text, mode).map_err(file_error("write", path))?;
        sync_dir(parent(path))?;
    }
    Ok(())
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
}

/// `NetworkManager` ignores a profile that others can read, and `systemd-networkd` does not run as root.
fn default_mode(path: &Path) -> u32 {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("nmconnection" | "yaml") => 0o600,
        _ => 0o644,
    }
}

/// Unlike `write_atomic`, this stages a hidden file, which no manager reads if a power cut leaves it behind.
fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    // A disk that was too full for the change needs no room for the undo.
    if std::fs::read_to_string(path).is_ok_and(|present| present == text) {
        return Ok(());
    }

    DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(parent(path))?;
    let mut staged = tempfile::NamedTempFile::new_in(parent(path))?;
    staged.write_all(text.as_bytes())?;
    if let Ok(present) = path.metadata() {
        fchown(staged.as_file(), Some(present.uid()), Some(present.gid()))?;
    }
    staged.as_file().set_permissions(Permissions::from_mode(mode))?;
    staged.as_file().sync_all()?;
    staged.persist(path).map(drop).map_err(|failure| failure.error)
}

/// Returns whether a command has succeeded. Its errors go to the log, because a DHCP client would keep a pipe open.
fn run(command: &[String]) -> bool {
    let status = Command::new("timeout")
        .args(["--kill-after=5", COMMAND_TIMEOUT_S])
        .args(command)
        .env_clear()
        .env("PATH", SEARCH_PATH)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .status();
    status.is_ok_and(|status| status.success())
}
