//! Lets swtpm reach the guests' TPM state on hosts where AppArmor confines it, as Ubuntu does since 22.04.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::sync::OnceCell;

use crate::hypervisor::firmware_state::{TPM_DIR, TPM_LOCK_FILE};
use crate::sys::fs::{file_error, write_atomic};

const PROFILE: &str = "/etc/apparmor.d/usr.bin.swtpm";
/// The profile includes this file, and package upgrades leave it alone.
const LOCAL_RULES: &str = "/etc/apparmor.d/local/usr.bin.swtpm";
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// Extends the profile, if there is one, to all instance directories beside `instance_dir` and to their logs. A failure is
/// only logged, since the profile may not be enforced.
pub async fn allow(instance_dir: &Path, log: &Path) {
    static LOADED: OnceCell<()> = OnceCell::const_new();
    if !Path::new(PROFILE).exists() || !rustix::process::geteuid().is_root() {
        return;
    }
    let rules = rules(instance_dir, log);
    if let Err(error) = LOADED.get_or_try_init(|| load(&rules)).await {
        tracing::warn!(error, "cannot extend the AppArmor profile of swtpm");
    }
}

async fn load(rules: &[String]) -> Result<(), String> {
    let path = Path::new(LOCAL_RULES);
    let current = match std::fs::read_to_string(path) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|err| file_error("read", path)(err).to_string())?,
    };
    if let Some(extended) = extend(&current, rules) {
        write_atomic(path, extended.as_bytes()).map_err(|error| error.to_string())?;
    }
    let parser = Command::new("apparmor_parser")
        .args(["--replace", PROFILE])
        .env("PATH", crate::sys::packages::search_path())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(LOAD_TIMEOUT, parser).await;
    let output = output
        .map_err(|elapsed| elapsed.to_string())?
        .map_err(|err| err.to_string())?;
    let failure = || String::from_utf8_lossy(&output.stderr).trim().to_owned();
    output.status.success().then_some(()).ok_or_else(failure)
}

/// Returns the rules for the TPM's own files. The guests' disks stay out of reach.
fn rules(instance_dir: &Path, log: &Path) -> Vec<String> {
    // AppArmor matches paths without symbolic links.
    let siblings = |dir: &Path| {
        let parent = dir.parent().unwrap_or(dir);
        let real = parent.canonicalize().unwrap_or_else(|_| parent.to_owned());
        format!("{}/*", escape(&real.to_string_lossy()))
    };
    let (instances, logs) = (siblings(instance_dir), siblings(log.parent().unwrap_or(log)));
    vec![
        format!("\"{instances}/{TPM_DIR}/{{,**}}\" rwk,"),
        format!("\"{instances}/{TPM_LOCK_FILE}\" rwk,"),
        format!("\"{logs}/{}\" rw,", super::tpm::LOG_FILE),
    ]
}

/// Makes a path match only itself.
fn escape(path: &str) -> String {
    let is_special = |c: char| "\\\"*?[]{}^@,".contains(c);
    let escaped = path
        .chars()
        .flat_map(|c| is_special(c).then_some('\\').into_iter().chain([c]));
    escaped.collect()
}

/// Returns `current` with the rules that it lacks, or `None` if it has all of them.
fn extend(current: &str, rules: &[String]) -> Option<String> {
    let is_missing = |rule: &&String| !current.lines().any(|line| line.trim() == rule.as_str());
    let missing: Vec<&str> = rules.iter().filter(is_missing).map(String::as_str).collect();
    (!missing.is_empty()).then(|| format!("{current}\n# Added by Millpond.\n{}\n", missing.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_added_once_and_keep_the_administrators() {
        let rules = rules(
            Path::new("/srv/vm [1]/instances/id"),
            Path::new("/none/instances/id/log"),
        );
        assert_eq!(
            rules[0],
            format!(r#""/srv/vm \[1\]/instances/*/{TPM_DIR}/{{,**}}" rwk,"#)
        );

        let extended = extend("/opt/tpm/** rw,", &rules).unwrap();
        assert!(extended.starts_with("/opt/tpm/** rw,\n") && extended.ends_with("swtpm-stderr\" rw,\n"));
        assert_eq!(extend(&extended, &rules), None);
    }
}
