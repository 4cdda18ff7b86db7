//! Probes the installed QEMU's capabilities over QMP. The version is not enough, because distributions omit
//! and backport features.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use api::HypervisorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::accelerator::Accelerator;
use super::cpu_model;
use super::io_mode::AioEngine;
use super::package::package;
use super::qmp::Qmp;
use super::version::QemuVersion;
use crate::hypervisor::kvm_conflict::detect_kvm_conflict;
use crate::hypervisor::process::{kill_on_agent_exit, sanitize};
use crate::hypervisor::{HypervisorError, LOG_BYTES_MAX};
use crate::sys::architecture::is_arm;
use crate::sys::which::find_in_path;

/// Timeout for a capability or version probe. It normally takes 0.2 s, but 100 times longer on a busy host
/// that has just booted.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// Capabilities that differ between QEMU builds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QemuCapabilities {
    /// The option for dropping root privileges.
    pub run_as: RunAs,
    /// Supported machine types, including aliases.
    pub machine_types: Vec<String>,
    /// Whether the `qemu-vdagent` chardev is available for clipboard sharing: QEMU 6.1 or later, if built in.
    pub clipboard: bool,
    /// The CPU models that the accelerator can run on this host.
    pub cpu_models: Vec<String>,
    /// The asynchronous I/O engines that are built in and that the kernel permits.
    pub aio_engines: Vec<AioEngine>,
    /// The release, for bugs that no query reveals.
    pub version: QemuVersion,
}

/// Command-line option that makes QEMU switch user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunAs {
    /// `-run-with user=NAME`, since QEMU 9.1.
    RunWith,
    /// `-runas NAME`, until QEMU 9.2.
    Runas,
}

/// Identifies a binary, so that a replaced or upgraded one is probed again.
#[derive(Debug, Clone, PartialEq, Eq)]
struct BinaryFingerprint {
    path: PathBuf,
    size: u64,
    modified: (i64, i64),
}

impl BinaryFingerprint {
    fn read(path: PathBuf) -> io::Result<Self> {
        let metadata = std::fs::metadata(&path)?;
        Ok(Self {
            path,
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
        })
    }
}

/// The result of the last successful probe, valid until the binary or the accelerator changes.
struct CachedProbe {
    key: (BinaryFingerprint, Accelerator),
    capabilities: Arc<QemuCapabilities>,
}

/// Returns the capabilities of the QEMU in `PATH`.
///
/// # Errors
/// `Spawn` if QEMU is not installed; `Unavailable` if the probe fails.
pub async fn capabilities(accelerator: Accelerator) -> Result<Arc<QemuCapabilities>, HypervisorError> {
    static CACHE: Mutex<Option<CachedProbe>> = Mutex::const_new(None);
    let spawn_error = |err| HypervisorError::Spawn {
        hypervisor: HypervisorKind::Qemu,
        program: package().binary.to_owned(),
        err,
    };
    let program = find_binary().ok_or_else(|| spawn_error(io::ErrorKind::NotFound.into()))?;
    let key = (
        BinaryFingerprint::read(program.clone()).map_err(spawn_error)?,
        accelerator,
    );
    // Hold the lock during the probe, so that concurrent callers share its result.
    let mut cache = CACHE.lock().await;
    if let Some(cached) = cache.as_ref().filter(|cached| cached.key == key) {
        return Ok(Arc::clone(&cached.capabilities));
    }
    let capabilities = Arc::new(probe_binary(&program, accelerator).await?);
    tracing::info!(
        program = %program.display(),
        run_as = ?capabilities.run_as,
        machine_types = capabilities.machine_types.len(),
        aio_engines = ?capabilities.aio_engines,
        "probed QEMU capabilities"
    );
    *cache = Some(CachedProbe {
        key,
        capabilities: Arc::clone(&capabilities),
    });
    Ok(capabilities)
}

/// Returns the path of the installed QEMU.
pub fn find_binary() -> Option<PathBuf> {
    find_in_path(package().binary, &std::env::var_os("PATH").unwrap_or_default())
}

/// Starts QEMU with `-machine none` and queries it.
async fn probe_binary(program: &Path, accelerator: Accelerator) -> Result<QemuCapabilities, HypervisorError> {
    let probe_error = |cause: String| {
        let (reason, remedy) = match detect_kvm_conflict(&cause) {
            Some((conflict, remedy)) => (conflict, remedy.to_owned()),
            None => (
                format!("{} did not report its capabilities: {cause}", program.display()),
                format!(
                    "check that `{} --version` works, and {}",
                    program.display(),
                    package().reinstall
                ),
            ),
        };
        HypervisorError::Unavailable {
            hypervisor: HypervisorKind::Qemu,
            reason,
            remedy,
        }
    };
    let mut command = Command::new(program);
    // Otherwise QEMU would wait for commands forever if the agent were killed.
    kill_on_agent_exit(&mut command);
    let mut child = command
        .args(["-S", "-nodefaults", "-no-user-config", "-display", "none"])
        .args(["-machine", "none", "-qmp", "stdio"])
        .args(["-accel", &accelerator.argument()])
        .current_dir("/")
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|err| probe_error(err.to_string()))?;
    let (Some(write), Some(read), Some(stderr)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(probe_error("its standard streams are unavailable".to_owned()));
    };
    let query = timeout(PROBE_TIMEOUT, async {
        let mut qmp = Qmp::negotiate(read, write, PROBE_TIMEOUT).await?;
        let capabilities = QemuCapabilities::query(&mut qmp, program).await;
        // The result does not matter: the process is killed when its handle is dropped.
        let _quit = qmp.quit().await;
        capabilities
    });
    let error = match query.await {
        Ok(Ok(capabilities)) => return Ok(capabilities),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", PROBE_TIMEOUT.as_secs()),
    };
    let _killed = child.start_kill();
    let mut log = Vec::new();
    let limit = u64::try_from(LOG_BYTES_MAX).unwrap_or(u64::MAX);
    // QEMU's stderr is more informative than a broken connection. Use a timeout because a child of QEMU may
    // still hold the pipe open.
    let _may_time_out = timeout(Duration::from_secs(1), stderr.take(limit).read_to_end(&mut log)).await;
    let log = sanitize(&log);
    Err(probe_error(match log.lines().last() {
        Some(line) => line.to_owned(),
        None => error,
    }))
}

impl QemuCapabilities {
    async fn query(qmp: &mut Qmp, program: &Path) -> Result<Self, HypervisorError> {
        let options: Vec<CommandLineOption> = qmp
            .query("query the command-line options", "query-command-line-options")
            .await?;
        let machines: Vec<MachineInfo> = qmp.query("query the machine types", "query-machines").await?;
        let chardevs: Vec<ChardevBackendInfo> = qmp
            .query("query the chardev backends", "query-chardev-backends")
            .await?;
        let names = |machine: MachineInfo| std::iter::once(machine.name).chain(machine.alias);
        Ok(Self {
            run_as: RunAs::from_options(&options),
            machine_types: machines.into_iter().flat_map(names).collect(),
            clipboard: chardevs.iter().any(|chardev| chardev.name == "qemu-vdagent"),
            // Under KVM, an ARM guest can only have its host's CPU.
            cpu_models: if is_arm() {
                Vec::new()
            } else {
                query_cpu_models(qmp).await?
            },
            aio_engines: try_aio_engines(qmp, program).await?,
            version: qmp.version().await?,
        })
    }
}

async fn query_cpu_models(qmp: &mut Qmp) -> Result<Vec<String>, HypervisorError> {
    const OPERATION: &str = "query the CPU models";
    #[derive(Deserialize)]
    struct Expansion {
        model: ModelInfo,
    }
    #[derive(Deserialize)]
    struct ModelInfo {
        props: BTreeMap<String, Value>,
    }
    let definitions = qmp.query(OPERATION, "query-cpu-definitions").await?;
    let arguments = json!({ "type": "full", "model": { "name": "max" } });
    let expand = json!({ "execute": "query-cpu-model-expansion", "arguments": arguments });
    let host: Expansion = qmp.call(OPERATION, &expand, None).await?;
    Ok(cpu_model::usable_models(definitions, &host.model.props))
}

/// Returns the engines with which QEMU can open `file` for reading. Unlike the schema, this also detects a
/// kernel or a container's seccomp filter that denies one.
async fn try_aio_engines(qmp: &mut Qmp, file: &Path) -> Result<Vec<AioEngine>, HypervisorError> {
    let mut working = Vec::new();
    for (name, engine) in [("io-uring", AioEngine::IoUring), ("native", AioEngine::Native)] {
        let node = json!({
            "driver": "file", "node-name": name, "filename": file.to_string_lossy(), "read-only": true,
            "locking": "off", "aio": engine, "cache": { "direct": engine == AioEngine::Native },
        });
        match qmp.execute("try an I/O engine", "blockdev-add", node).await {
            Ok(()) => working.push(engine),
            Err(HypervisorError::CommandFailed { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(working)
}

#[derive(Debug, Deserialize)]
struct ChardevBackendInfo {
    name: String,
}

#[derive(Debug, Deserialize)]
struct MachineInfo {
    name: String,
    alias: Option<String>,
}

#[derive(Debug, Deserialize)]
struct CommandLineOption {
    option: String,
    parameters: Vec<Parameter>,
}

#[derive(Debug, Deserialize)]
struct Parameter {
    name: String,
}

impl RunAs {
    fn from_options(options: &[CommandLineOption]) -> Self {
        let has_user = |option: &CommandLineOption| {
            option.option == "run-with" && option.parameters.iter().any(|parameter| parameter.name == "user")
        };
        // `-runas` is never listed because it has no parameters.
        if options.iter().any(has_user) {
            Self::RunWith
        } else {
            Self::Runas
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn parse_options(text: &str) -> Vec<CommandLineOption> {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn run_as_option_follows_reported_options() {
        // QEMU 7.2, 8.2, and 10.0.
        let none =
            parse_options(r#"[{"option": "action", "parameters": [{"name": "panic", "type": "string"}]}]"#);
        let without = parse_options(
            r#"[{"option": "run-with", "parameters": [{"name": "chroot", "type": "string"}]}]"#,
        );
        let with = parse_options(
            r#"[{"option": "run-with", "parameters": [{"name": "user", "type": "string"}, {"name": "chroot", "type": "string"}]}]"#,
        );
        assert_eq!(RunAs::from_options(&none), RunAs::Runas);
        assert_eq!(RunAs::from_options(&without), RunAs::Runas);
        assert_eq!(RunAs::from_options(&with), RunAs::RunWith);
    }

    fn write_fake_qemu(dir: &Path, script: &str) -> PathBuf {
        let path = dir.join(package().binary);
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    #[tokio::test]
    async fn failed_probe_reports_stderr_and_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let broken = write_fake_qemu(
            dir.path(),
            "#!/bin/sh\necho 'libpixman-1.so.0: cannot open' >&2\nexit 127\n",
        );
        let error = probe_binary(&broken, Accelerator::Tcg)
            .await
            .unwrap_err()
            .to_api();
        assert_eq!(error.code, api::ErrorCode::NoEngine);
        assert!(
            error
                .message
                .ends_with("did not report its capabilities: libpixman-1.so.0: cannot open"),
            "{error}"
        );
        assert!(error.details.contains_key("remedy"));
    }

    #[test]
    fn upgraded_binary_has_different_fingerprint() {
        let dir = tempfile::tempdir().unwrap();
        let before = BinaryFingerprint::read(write_fake_qemu(dir.path(), "old")).unwrap();
        assert_eq!(BinaryFingerprint::read(before.path.clone()).unwrap(), before);
        let after = BinaryFingerprint::read(write_fake_qemu(dir.path(), "newer")).unwrap();
        assert_ne!(after, before);
    }
}
