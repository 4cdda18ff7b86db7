//! A shell script that outlives the agent, and whose outcome the next agent can read.
//!
//! An update restarts the agent, and a package manager that loses its output pipe dies with packages half
//! installed. The script therefore shares nothing with the agent but these files:
//!
//! ```text
//! lock         held while the script runs
//! output.log   its standard output and error
//! exit-status  written when it ends
//! ```

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::sys::fs::{FileError, create_private_dir, file_error, remove_dir_if_exists};
use crate::sys::lockfile;

/// Standard input is the locked file. Only this shell keeps it, so a daemon that the script starts does not. The
/// agent's own umask would make installed files unreadable to other users.
const SUPERVISOR: &str = r#"umask 022; sh "$@" </dev/null; echo $? >"$0""#;
const OUTPUT_TAIL_BYTES: u64 = 4096;
const OUTPUT_TAIL_LINES: usize = 3;
const LINE_CHARS_MAX: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScriptState {
    Running,
    Succeeded,
    Failed {
        output_tail: String,
    },
    /// The script was never started, or was killed.
    Absent,
}

/// The directory of a detached script.
#[derive(Debug)]
pub struct DetachedScript {
    dir: PathBuf,
}

impl DetachedScript {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Discards the files of the previous run, which must have ended.
    pub fn reset(&self) -> Result<(), FileError> {
        remove_dir_if_exists(&self.dir)?;
        create_private_dir(&self.dir)
    }

    /// Runs `sh` with these arguments.
    pub fn spawn<S: AsRef<OsStr>>(&self, arguments: &[S], search_path: &OsStr) -> Result<(), FileError> {
        let spawn = || -> io::Result<()> {
            let lock = File::create(self.dir.join("lock"))?;
            lock.try_lock()?;
            let output = File::create(self.dir.join("output.log"))?;
            Command::new("/bin/sh")
                .args(["-c", SUPERVISOR])
                .arg(self.dir.join("exit-status"))
                .args(arguments)
                .env("PATH", search_path)
                .current_dir("/")
                .stdin(lock)
                .stdout(output.try_clone()?)
                .stderr(output)
                .process_group(0)
                .spawn()
                .map(drop)
        };
        spawn().map_err(file_error("start a script in", &self.dir))
    }

    pub fn state(&self) -> ScriptState {
        if lockfile::is_held(&self.dir.join("lock")).unwrap_or(false) {
            return ScriptState::Running;
        }
        match fs::read_to_string(self.dir.join("exit-status")) {
            Ok(status) if status.trim() == "0" => ScriptState::Succeeded,
            // The file is empty if the disk is full.
            Ok(_) => ScriptState::Failed {
                output_tail: self.output_tail().unwrap_or_default(),
            },
            Err(_) => ScriptState::Absent,
        }
    }

    fn output_tail(&self) -> io::Result<String> {
        let mut file = File::open(self.dir.join("output.log"))?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(OUTPUT_TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(OUTPUT_TAIL_BYTES).read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let printable = |line: &str| {
            line.chars()
                .filter(|c| !c.is_control())
                .take(LINE_CHARS_MAX)
                .collect::<String>()
        };
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let mut tail: Vec<String> = lines.rev().take(OUTPUT_TAIL_LINES).map(printable).collect();
        tail.reverse();
        Ok(tail.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn start(dir: &Path, text: &str) -> DetachedScript {
        let script = DetachedScript::new(dir.join("script"));
        script.reset().unwrap();
        assert_eq!(script.state(), ScriptState::Absent);
        script.spawn(&["-c", text], OsStr::new("/usr/bin:/bin")).unwrap();
        script
    }

    async fn outcome(script: &DetachedScript) -> ScriptState {
        let ended = async || Some(script.state()).filter(|state| *state != ScriptState::Running);
        let wait = support::wait_until_async("the script ends", Duration::from_secs(60), ended);
        wait.await.unwrap()
    }

    #[tokio::test]
    async fn another_agent_sees_the_script_run_and_end() {
        let dir = tempfile::tempdir().unwrap();
        let gate = dir.path().join("gate");
        fs::write(&gate, "").unwrap();
        drop(start(
            dir.path(),
            &format!("while [ -e {} ]; do sleep 0.01; done", gate.display()),
        ));
        let adopted = DetachedScript::new(dir.path().join("script"));
        assert_eq!(adopted.state(), ScriptState::Running);
        fs::remove_file(gate).unwrap();
        assert_eq!(outcome(&adopted).await, ScriptState::Succeeded);
    }

    #[tokio::test]
    async fn failure_has_the_last_lines_and_a_killed_script_is_absent() {
        let dir = tempfile::tempdir().unwrap();
        let failing = start(dir.path(), "seq 5000; echo 'E: no mirror' >&2; exit 100");
        let output_tail = "4999\n5000\nE: no mirror".to_owned();
        assert_eq!(outcome(&failing).await, ScriptState::Failed { output_tail });
        let killed = start(dir.path(), "kill -9 $PPID");
        assert_eq!(outcome(&killed).await, ScriptState::Absent);
    }
}
