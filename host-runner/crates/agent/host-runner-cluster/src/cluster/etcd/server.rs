//! Runs the etcd process of a host or of the witness container. It has its own directory, ports and certificates, so it can coexist with
//! any other etcd on the host.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::num::NonZeroU64;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::thread::set_current_timer_slack;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{StoreError, exit_reason};
use crate::cluster::mesh::EtcdCredentials;
use crate::host::hex;
use crate::hypervisor::cap_log;
use crate::network::command::is_installed;
use crate::network::{ETCD_CLIENT_PORT, ETCD_PEER_PORT};
use crate::sys::daemon::{Daemon, detached_command, last_log_line};
use crate::sys::fs::{
    create_private_dir, file_error, remove_dir_if_exists, remove_file_if_exists, write_atomic,
};
use crate::sys::packages::PackagedProgram;
use crate::sys::users;

pub const ETCD: PackagedProgram = PackagedProgram {
    name: "etcd",
    debian_package: "etcd-server",
};
/// The user that the etcd package creates.
const ETCD_USER: &str = "etcd";
/// etcd's data directory, within the generation's directory.
const DATA_DIR: &str = "data";
/// Stores the initial cluster arguments. etcd uses them only on its first start, but they must never change,
/// because different arguments trigger a restart.
const INITIAL_CLUSTER_FILE: &str = "began";
/// Settings passed in the environment: a version that has dropped one ignores the variable, whereas it would
/// reject a flag.
const ENVIRONMENT: [(&str, &str); 10] = [
    // Since 3.5, etcd makes the path of its data absolute, and could not traverse the parents. Go takes `PWD` for the
    // working directory, and this link leads there directly. Source: pkg.go.dev/os#Getwd.
    ("PWD", "/proc/self/cwd"),
    // An almost idle etcd spends a third of its CPU time on wake-ups: threads looking for work, and a backend
    // commit ten times a second. Agreed writes still reach the write-ahead log immediately.
    ("GOMAXPROCS", "1"),
    ("ETCD_BACKEND_BATCH_INTERVAL", "2s"),
    // Keeps a returning member from deposing a healthy leader. The default since 3.5.
    ("ETCD_PRE_VOTE", "true"),
    // Before 3.5, etcd refuses to start on ARM without this.
    ("ETCD_UNSUPPORTED_ARCH", "arm64"),
    ("ETCD_LOGGER", "zap"),
    // etcd logs a warning for every request to its own gateway.
    ("ETCD_LOG_LEVEL", "error"),
    ("ETCD_AUTO_COMPACTION_MODE", "periodic"),
    ("ETCD_AUTO_COMPACTION_RETENTION", "1h"),
    // Bounds the log that a restart reads, during which a store with a failed member has no quorum. The default
    // since 3.6.
    ("ETCD_SNAPSHOT_COUNT", "10000"),
];
/// Timer slack for the etcd process. After each wake-up, a Go runtime thread polls every 20 µs for a while,
/// which is a third of an idle etcd's CPU time. Source: prctl(2), `PR_SET_TIMERSLACK`.
const TIMER_SLACK_NS: u64 = 5_000_000;
/// Delay between members' restarts when the trusted certificates change. Restarting all of them together
/// would lose the quorum.
pub const RESTART_STAGGER: Duration = Duration::from_secs(15);

/// The desired configuration of this host's etcd.
#[derive(Debug)]
pub struct EtcdConfig<'a> {
    /// The store's generation. Each one starts empty.
    pub generation: u32,
    /// The pool's ID, used in the cluster token so that no unrelated etcd can join.
    pub pool_id: String,
    /// This member's certificate and key.
    pub credentials: &'a EtcdCredentials,
    /// This host's member number in the pool.
    pub number: u32,
    /// The certificates of all hosts that may connect, in DER format.
    pub trusted_certificates: Vec<Vec<u8>>,
    /// Whether an election must fit into the leases of fast failover.
    pub elects_quickly: bool,
    /// The proxy through which a member outside the cluster network reaches the others.
    pub proxy: Option<SocketAddrV4>,
}

/// The members that etcd starts with if it has no data, as `name=url` entries.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InitialCluster {
    /// A cluster to bootstrap. Every member must be given the same entries.
    New(Vec<String>),
    Existing(Vec<String>),
}

impl InitialCluster {
    /// Renders the arguments, one per line.
    fn arguments(&self) -> String {
        let (entries, state) = match self {
            Self::New(entries) => (entries, "new"),
            Self::Existing(entries) => (entries, "existing"),
        };
        format!(
            "--initial-cluster={}\n--initial-cluster-state={state}",
            entries.join(",")
        )
    }
}

fn daemon(dir: &Path) -> Daemon {
    Daemon::from_lock_file(dir.join("lock"))
}

/// State of the local etcd process relative to its desired configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdStatus {
    /// Running with the desired arguments.
    UpToDate,
    /// Running with the desired arguments, except that it also trusts hosts that have left the pool.
    TrustsFormerHosts,
    /// Running with other arguments.
    Outdated,
    /// Not running.
    Stopped,
}

/// Returns the state of the local etcd. Also caps the size of its log.
pub fn status(dir: &Path, config: &EtcdConfig<'_>) -> EtcdStatus {
    cap_log(&log_path(dir));
    let Some(cmdline) = daemon(dir).cmdline() else {
        return EtcdStatus::Stopped;
    };
    let bundle = cmdline
        .iter()
        .find_map(|argument| argument.strip_prefix("--trusted-ca-file="));
    let Some(bundle) = bundle.filter(|bundle| cmdline.ends_with(&build_arguments(dir, config, bundle)))
    else {
        return EtcdStatus::Outdated;
    };
    if bundle == trust_bundle_name(config) {
        return EtcdStatus::UpToDate;
    }
    let trusted =
        fs::read_to_string(dir.join(config.generation.to_string()).join(bundle)).unwrap_or_default();
    if (config.trusted_certificates.iter()).all(|der| trusted.contains(&pem("CERTIFICATE", der))) {
        EtcdStatus::TrustsFormerHosts
    } else {
        EtcdStatus::Outdated
    }
}

/// Installs etcd if it is missing.
pub async fn install() -> Result<(), StoreError> {
    ETCD.ensure_installed()
        .await
        .map_err(|reason| StoreError::NotInstalled { reason })
}

/// Starts etcd, stopping any running process first. `initial_cluster` is required unless it [has data](has_data).
///
/// # Errors
/// Fails if etcd cannot be installed or spawned.
pub async fn start(
    dir: &Path,
    config: &EtcdConfig<'_>,
    initial_cluster: Option<&InitialCluster>,
) -> Result<(), StoreError> {
    install().await?;
    daemon(dir).stop().await;
    let generation_dir = prepare_dir(dir, config, initial_cluster)?;
    exit_reason::mark_start(&log_path(dir));

    // Run etcd without privileges. It inherits its directory as the working directory, because only root can
    // traverse the parents.
    let mut command = detached_command(&log_path(dir))?;
    if users::user_ids(ETCD_USER).is_some() && is_installed("setpriv") {
        command.args([
            "setpriv",
            "--reuid",
            ETCD_USER,
            "--regid",
            ETCD_USER,
            "--clear-groups",
            "--no-new-privs",
        ]);
    }
    command
        .arg(ETCD.path())
        .args(build_arguments(dir, config, &trust_bundle_name(config)))
        .current_dir(generation_dir)
        .env_clear()
        .envs(ENVIRONMENT);
    if let Some(proxy) = config.proxy {
        // Relayed peers do not come from the addresses in their certificates, which etcd still has to trust.
        command
            .env("HTTPS_PROXY", format!("http://{proxy}"))
            .env("ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION", "true");
    }
    // A child inherits the timer slack of the spawning thread. Failing to set it only costs CPU time.
    let _best_effort = set_current_timer_slack(NonZeroU64::new(TIMER_SLACK_NS));
    let started = daemon(dir).start(command);
    let _best_effort = set_current_timer_slack(None);
    started.map_err(StoreError::Start)
}

/// Returns why etcd has exited.
pub fn explain_exit(dir: &Path) -> String {
    exit_reason::find(&log_path(dir))
}

/// Returns the last line of etcd's log.
pub fn log_tail(dir: &Path) -> String {
    last_log_line(&log_path(dir)).unwrap_or_else(|| "no log output".to_owned())
}

/// Stops etcd and keeps its data.
pub async fn stop(dir: &Path) {
    daemon(dir).stop().await;
}

/// Stops etcd and deletes its data.
pub async fn remove(dir: &Path) -> Result<(), StoreError> {
    if dir.exists() {
        daemon(dir).stop().await;
        remove_dir_if_exists(dir)?;
    }
    Ok(())
}

fn log_path(dir: &Path) -> PathBuf {
    dir.join("log")
}

/// Returns whether etcd has a write-ahead log for this generation, which it creates once it has become a member.
pub fn has_data(dir: &Path, generation: u32) -> bool {
    dir.join(generation.to_string())
        .join(DATA_DIR)
        .join("member/wal")
        .exists()
}

/// Returns the URL at which other members reach the one with this address.
pub fn peer_url(address: Ipv4Addr) -> String {
    format!("https://{address}:{ETCD_PEER_PORT}")
}

/// Builds etcd's command line. File names are relative to the generation's directory.
fn build_arguments(dir: &Path, config: &EtcdConfig<'_>, trust_bundle: &str) -> Vec<String> {
    let address = config.credentials.address;
    let client_url = format!("https://{address}:{ETCD_CLIENT_PORT}");
    let peer_address = peer_url(address);
    let initial_arguments = dir.join(config.generation.to_string()).join(INITIAL_CLUSTER_FILE);
    let initial_arguments = fs::read_to_string(initial_arguments).unwrap_or_default();
    // Measured with the longer timeout: a failed leader is replaced within 6 s, and a slow disk triggers no election.
    let election_timeout_ms = if config.elects_quickly { 1_000 } else { 2_500 };
    let mut arguments = vec![
        format!("--name={}", member_name(config.number)),
        format!("--data-dir={DATA_DIR}"),
    ];
    arguments.extend(initial_arguments.lines().map(str::to_owned));
    arguments.extend([
        format!("--initial-cluster-token={}-{}", config.pool_id, config.generation),
        format!("--initial-advertise-peer-urls={peer_address}"),
        format!("--listen-peer-urls={peer_address}"),
        format!("--advertise-client-urls={client_url}"),
        format!("--listen-client-urls={client_url}"),
        format!("--heartbeat-interval={}", election_timeout_ms / 10),
        format!("--election-timeout={election_timeout_ms}"),
        "--client-cert-auth".to_owned(),
        format!("--trusted-ca-file={trust_bundle}"),
        "--cert-file=own.pem".to_owned(),
        "--key-file=key.pem".to_owned(),
        "--peer-client-cert-auth".to_owned(),
        format!("--peer-trusted-ca-file={trust_bundle}"),
        "--peer-cert-file=own.pem".to_owned(),
        "--peer-key-file=key.pem".to_owned(),
    ]);
    arguments
}

/// Returns the etcd member name for a host's member number.
pub fn member_name(number: u32) -> String {
    format!("machine-{number}")
}

/// Returns the name of the trusted certificate bundle. It contains a hash of the content: etcd reads the file
/// only once, and the changed argument triggers a restart.
fn trust_bundle_name(config: &EtcdConfig<'_>) -> String {
    let mut digest = Sha256::new();
    for certificate in &config.trusted_certificates {
        digest.update(certificate);
    }
    let digest = hex(&digest.finalize());
    format!("trusted-{}.pem", digest.get(..8).unwrap_or(&digest))
}

/// Prepares this generation's directory, removes those of other generations, and returns its path.
fn prepare_dir(
    dir: &Path,
    config: &EtcdConfig<'_>,
    initial_cluster: Option<&InitialCluster>,
) -> Result<PathBuf, StoreError> {
    create_private_dir(dir)?;
    let generation_dir = dir.join(config.generation.to_string());
    for entry in fs::read_dir(dir).map_err(file_error("read", dir))?.flatten() {
        if entry.path().is_dir() && entry.path() != generation_dir {
            remove_dir_if_exists(&entry.path())?;
        }
    }
    create_private_dir(&generation_dir)?;
    let data = generation_dir.join(DATA_DIR);
    if let Some(initial_cluster) = initial_cluster {
        // Leftovers of a start that failed would keep etcd from bootstrapping.
        remove_dir_if_exists(&data)?;
        write_atomic(
            &generation_dir.join(INITIAL_CLUSTER_FILE),
            initial_cluster.arguments().as_bytes(),
        )?;
    }
    for entry in fs::read_dir(&generation_dir)
        .map_err(file_error("read", &generation_dir))?
        .flatten()
    {
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "pem")
        {
            remove_file_if_exists(&entry.path())?;
        }
    }
    create_private_dir(&data)?;
    // Root owns everything but the data directory: etcd reads the files through its group and cannot replace
    // them.
    let user = users::user_ids(ETCD_USER).filter(|_| is_installed("setpriv"));
    let grant_to_etcd = |path: &Path, mode: u32| -> Result<(), StoreError> {
        let (gid, mode) = user.map_or((None, 0o600), |(_, gid)| (Some(gid), mode));
        chown(path, None, gid).map_err(file_error("change the owner of", path))?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))
            .map_err(file_error("set the permissions of", path))?)
    };
    if let Some((uid, gid)) = user {
        grant_to_etcd(&generation_dir, 0o750)?;
        if initial_cluster.is_some() {
            chown(&data, Some(uid), Some(gid)).map_err(file_error("change the owner of", &data))?;
        }
    }
    let bundle: String = config
        .trusted_certificates
        .iter()
        .map(|der| pem("CERTIFICATE", der))
        .collect();
    let files = [
        (
            "own.pem".to_owned(),
            pem("CERTIFICATE", &config.credentials.certificate()),
        ),
        (
            "key.pem".to_owned(),
            pem("PRIVATE KEY", &config.credentials.key()),
        ),
        (trust_bundle_name(config), bundle),
    ];
    for (name, text) in files {
        let path = generation_dir.join(name);
        fs::write(&path, text).map_err(file_error("write", &path))?;
        grant_to_etcd(&path, 0o640)?;
    }
    Ok(generation_dir)
}

/// Encodes DER as PEM. Source: RFC 7468.
fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<String> = (text.as_bytes().chunks(64))
        .map(|line| String::from_utf8_lossy(line).into_owned())
        .collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_wraps_at_64_columns() {
        let text = pem("CERTIFICATE", &[7; 60]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!((lines.len(), lines[1].len(), lines[2].len()), (4, 64, 16));
        assert_eq!(lines[3], "-----END CERTIFICATE-----");
    }
}
