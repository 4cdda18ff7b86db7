//! Generalizes a guest for a snapshot by temporarily removing its SSH keys and other per-instance state, so
//! that instances created from the resulting image do not share an identity.
//!
//! The guest holds the files in memory meanwhile, and restores them even if the connection drops. If it loses
//! power during that time, it regenerates them on its next boot, as on its first.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::guest_ssh::last_error_line;

const NO_RESPONSE: &str = "the guest did not respond in time";
/// Line that the script prints once the files are removed.
const READY_MARKER: &str = "put aside";
/// Timeout for removing the files, and again for restoring them.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a shell script that stashes the per-instance files under `root`, prints [`READY_MARKER`], and
/// restores them when its stdin closes.
///
/// The files are SSH host keys, authorized keys, the `machine-id`, shell history and cloud-init state. An
/// instance created from the disk generates its own. They are overwritten, because an image has the free blocks too. One
/// with another hard link is not, since only this name is restored.
fn stash_script(root: &str) -> String {
    format!(
        "cd {root} && kept=$(mktemp ./run/millpond-XXXXXX) && \
         aside=$(ls -d etc/machine-id var/lib/dbus/machine-id etc/ssh/ssh_host_* root/.ssh/authorized_keys home/*/.ssh/authorized_keys \
         root/.bash_history home/*/.bash_history var/lib/cloud 2> /dev/null); \
         tar -cpf $kept $aside && trap 'tar -xpf $kept && rm -f $kept || {{ sync; exit 1; }}; sync' EXIT && \
         trap : HUP TERM PIPE && \
         for path in $aside; do find $path -type f -links 1 -exec shred -n 0 -z -u {{}} + || exit; done && \
         rm -rf $aside && case $aside in *etc/machine-id*) : > etc/machine-id; esac && sync && echo {READY_MARKER} && cat > /dev/null"
    )
}

/// Returns a command line that runs `script` as root. Uses `doas` if it is installed and `sudo` does not
/// work, as on Alpine.
fn as_root(script: &str) -> String {
    const ELEVATE: &str = "if ! sudo -n true 2> /dev/null && command -v doas > /dev/null; then tool=doas; else tool=sudo; fi; \
                           exec $tool -n sh -c \"$1\"";
    format!("sh -c '{ELEVATE}' sh '{}'", script.replace('\'', r"'\''"))
}

/// Errors of an [`IdentityStash`], with the cause as `ssh` or the guest reports it.
#[derive(Debug, thiserror::Error)]
pub enum GeneralizeError {
    /// The login or the script failed.
    #[error("cannot exclude the instance's keys and identity from the snapshot: {0}")]
    Stash(String),
    /// The guest may lack its files, or may have restored them too early for the snapshot.
    #[error("cannot confirm that the instance has its keys and identity back: {0}")]
    Restore(String),
}

/// Keeps a guest's identity files stashed until it is restored or dropped.
#[derive(Debug)]
pub struct IdentityStash {
    session: Child,
}

impl IdentityStash {
    /// Stashes the guest's identity files. `ssh` logs in to the guest, and lacks only the command to run.
    pub async fn create(mut ssh: Command) -> Result<Self, GeneralizeError> {
        ssh.arg(as_root(&stash_script("/")));
        ssh.stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let spawned = ssh.kill_on_drop(true).spawn();
        let session = spawned.map_err(|err| GeneralizeError::Stash(format!("cannot run ssh: {err}")))?;
        let mut stash = Self { session };
        if timeout(SCRIPT_TIMEOUT, stash.wait_for_marker()).await == Ok(true) {
            return Ok(stash);
        }
        let reason = stash.close().await.err();
        Err(GeneralizeError::Stash(
            reason.unwrap_or_else(|| NO_RESPONSE.to_owned()),
        ))
    }

    /// Restores the files and waits for the script to exit.
    pub async fn restore(self) -> Result<(), GeneralizeError> {
        self.close().await.map_err(GeneralizeError::Restore)
    }

    /// Returns whether the marker appears before the output ends. The user's login scripts may print first.
    async fn wait_for_marker(&mut self) -> bool {
        let Some(stdout) = self.session.stdout.take() else {
            return false;
        };
        let mut lines = BufReader::new(stdout).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if line.trim_end().ends_with(READY_MARKER) {
                return true;
            }
        }
        false
    }

    async fn close(mut self) -> Result<(), String> {
        // Closing stdin makes the script restore the files.
        drop(self.session.stdin.take());
        match timeout(SCRIPT_TIMEOUT, self.session.wait_with_output()).await {
            Ok(Ok(output)) if output.status.success() => Ok(()),
            Ok(Ok(output)) => Err(last_error_line(&output)),
            Ok(Err(err)) => Err(format!("cannot read the output of ssh: {err}")),
            Err(_) => Err(NO_RESPONSE.to_owned()),
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::path::Path;
    use std::process::{Command, Stdio};

    use super::*;

    /// Sample per-instance files that the script must stash.
    const IDENTITY_FILES: [&str; 4] = [
        "etc/ssh/ssh_host_ed25519_key",
        "home/ada/.ssh/authorized_keys",
        "var/lib/cloud/instance/done",
        "etc/machine-id",
    ];

    fn count_identity_files(root: &Path) -> usize {
        let is_non_empty = |name: &&&str| std::fs::metadata(root.join(name)).is_ok_and(|file| file.len() > 0);
        IDENTITY_FILES.iter().filter(is_non_empty).count()
    }

    #[test]
    fn stashed_files_are_restored_after_eof_or_hangup() {
        for hang_up in [false, true] {
            let root = tempfile::tempdir().expect("a temporary directory");
            for name in IDENTITY_FILES.iter().chain(&["run/x", "home/ada/notes"]) {
                let file = root.path().join(name);
                std::fs::create_dir_all(file.parent().expect("a parent directory")).expect("a directory");
                std::fs::write(file, name).expect("a file");
            }
            let key = std::fs::File::open(root.path().join(IDENTITY_FILES[0])).expect("the key");
            let mut shell = Command::new("sh")
                .args(["-c", &stash_script(&root.path().display().to_string())])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("a shell");
            let mut line = String::new();
            let output = shell.stdout.take().expect("the shell's stdout");
            BufReader::new(output).read_line(&mut line).expect("a line");
            assert_eq!(line.trim(), READY_MARKER);
            assert_eq!(count_identity_files(root.path()), 0);
            assert!(root.path().join("home/ada/notes").exists());
            let remains = std::io::read_to_string(key).expect("the deleted key");
            assert!(!remains.contains("ssh_host"), "the key is overwritten");
            if hang_up {
                let pid = i32::try_from(shell.id())
                    .ok()
                    .and_then(rustix::process::Pid::from_raw);
                rustix::process::kill_process(pid.expect("a process"), rustix::process::Signal::HUP)
                    .expect("a signal");
            }
            drop(shell.stdin.take());
            shell.wait().expect("an exit status");
            assert_eq!(count_identity_files(root.path()), IDENTITY_FILES.len());
            assert_eq!(
                std::fs::read_dir(root.path().join("run"))
                    .expect("a directory")
                    .count(),
                1
            );
        }
    }

    /// Returns a stand-in for `ssh` that ignores its command, runs `prelude`, and stashes the files under `root`.
    fn shell_in(root: &Path, prelude: &str) -> tokio::process::Command {
        for dir in ["run", "etc"] {
            std::fs::create_dir(root.join(dir)).expect("a directory");
        }
        std::fs::write(root.join("etc/machine-id"), "42").expect("a file");
        let script = stash_script(&root.display().to_string());
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", &format!("{prelude}; {script}")]);
        shell
    }

    #[tokio::test]
    async fn output_of_login_scripts_is_skipped() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let stash = IdentityStash::create(shell_in(root.path(), "echo Welcome")).await;
        assert_eq!(count_identity_files(root.path()), 0);
        stash.expect("a stash").restore().await.expect("a restore");
        assert_eq!(count_identity_files(root.path()), 1);
    }

    #[tokio::test]
    async fn failed_restore_is_reported() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let stash = IdentityStash::create(shell_in(root.path(), "true")).await;
        std::fs::remove_dir_all(root.path().join("run")).expect("the archive is removed");
        let error = stash.expect("a stash").restore().await.expect_err("a failure");
        assert!(matches!(error, GeneralizeError::Restore(_)), "{error}");
    }

    #[test]
    fn doas_is_used_if_sudo_is_missing_or_fails() {
        use std::os::unix::fs::{PermissionsExt as _, symlink};
        const PERMITS: &str = "#!/bin/sh\nshift; [ \"$1\" = true ] && exit; echo \"${0##*/}\"; exec \"$@\"\n";
        const REFUSES: &str = "#!/bin/sh\nexit 1\n";
        for (tools, expected) in [
            (&[("sudo", PERMITS), ("doas", PERMITS)][..], "sudo"),
            (&[("doas", PERMITS)], "doas"),
            (&[("sudo", REFUSES), ("doas", PERMITS)], "doas"),
        ] {
            let bin_dir = tempfile::tempdir().expect("a temporary directory");
            symlink("/bin/sh", bin_dir.path().join("sh")).expect("a symlink");
            for (name, script) in tools {
                let tool = bin_dir.path().join(name);
                std::fs::write(&tool, script).expect("a file");
                std::fs::set_permissions(tool, std::fs::Permissions::from_mode(0o755))
                    .expect("an executable file");
            }
            let mut shell = Command::new("/bin/sh");
            shell
                .args(["-c", &as_root("echo 'a  b'")])
                .env("PATH", bin_dir.path());
            let output = shell.output().expect("a shell");
            assert_eq!(
                String::from_utf8_lossy(&output.stdout),
                format!("{expected}\na  b\n")
            );
        }
    }
}
