//! etcd on this machine, for the pool alone: with a folder, ports and certificates of its own, beside any other that is here.

use std::fs::{self, File};
use std::num::NonZeroU64;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::thread::set_current_timer_slack;
use sha2::{Digest as _, Sha256};
use tokio::process::Command;

use super::StoreError;
use super::gateway::Keeper;
use crate::daemon::Daemon;
use crate::distribution::Program;
use crate::engines::cap_log;
use crate::files::{failed, private_dir, remove_dir, remove_if_there};
use crate::host::hex;
use crate::links::StoreKeys;
use crate::network::command::is_installed;
use crate::network::{STORE_CLIENTS, STORE_PEERS};
use crate::users;

pub const ETCD: Program = Program {
    name: "etcd",
    debian: "etcd-server",
};
/// The user that its package makes.
const USER: &str = "etcd";
/// What it writes, in its own folder.
const DATA: &str = "data";
/// With whom it began, in its own folder: it asks that once, and is told the same for ever, as anything else would have it start anew.
const BEGAN: &str = "began";
/// What it is told by its environment: a version that knows one of these no more passes it over, where it would refuse an argument.
const SETTINGS: [(&str, &str); 6] = [
    // It has next to nothing to do, and spends a third of its time on waking up: threads that look for work, and a look at what is to be written
    // ten times a second. What it has agreed to is in its log at once all the same.
    ("GOMAXPROCS", "1"),
    ("ETCD_BACKEND_BATCH_INTERVAL", "2s"),
    // Else a machine that comes back unseats a healthy leader. Usual from 3.5 on.
    ("ETCD_PRE_VOTE", "true"),
    ("ETCD_LOGGER", "zap"),
    // It warns at each call of its own gateway.
    ("ETCD_LOG_LEVEL", "error"),
    ("ETCD_AUTO_COMPACTION_MODE", "periodic"),
];
/// How late its timers may be, in nanoseconds. Whenever Go wakes up, a thread of its own looks around every 20 µs for a while, which is a third of what an idle
/// etcd costs. Source: prctl(2), `PR_SET_TIMERSLACK`.
const TIMER_SLACK_NS: u64 = 5_000_000;

/// What etcd is to be on this machine.
#[derive(Debug)]
pub struct Order<'a> {
    /// The generation of the pool's store. Each begins empty.
    pub generation: u32,
    /// The pool, for which nobody else's etcd is taken.
    pub pool: String,
    /// By what the others know it.
    pub keys: &'a StoreKeys,
    /// All machines that keep the store.
    pub keepers: &'a [Keeper],
    /// The members that it joins, each as etcd is told of it; none where all of them begin together.
    pub joins: Vec<String>,
    /// The certificates of all machines that may use it, in DER.
    pub users: Vec<Vec<u8>>,
}

fn daemon(folder: &Path) -> Daemon {
    Daemon::holding(folder.join("lock"))
}

/// Whether etcd works here as it is told to, or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// As it is told to.
    Right,
    /// With what it was told before.
    Outdated,
    /// Not at all.
    Off,
}

/// Looks at it.
pub fn standing(folder: &Path, order: &Order<'_>) -> Standing {
    cap_log(&log(folder));
    match daemon(folder).told() {
        None => Standing::Off,
        Some(told) if told.ends_with(&arguments(folder, order)) => Standing::Right,
        Some(_) => Standing::Outdated,
    }
}

/// Installs etcd if it is missing.
///
/// # Errors
/// The installation fails.
pub async fn install() -> Result<(), StoreError> {
    ETCD.ensure()
        .await
        .map_err(|said| StoreError::NotInstalled { said })
}

/// Starts it, anew where it works already.
///
/// # Errors
/// It cannot be had, or does not start.
pub async fn start(folder: &Path, order: &Order<'_>) -> Result<(), StoreError> {
    install().await?;
    daemon(folder).end().await;
    let own = lay_out(folder, order)?;
    let log_file = File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(log(folder));
    let log_file = log_file.map_err(failed("open", &log(folder)))?;
    // A session of its own, in which nothing that ends the agent reaches it; and no more rights than it needs. Its folder is handed over open: nobody but root
    // enters those above it.
    let mut command = Command::new("setsid");
    if users::named(USER).is_some() && is_installed("setpriv") {
        command.args([
            "setpriv",
            "--reuid",
            USER,
            "--regid",
            USER,
            "--clear-groups",
            "--no-new-privs",
        ]);
    }
    command
        .arg(ETCD.path())
        .args(arguments(folder, order))
        .current_dir(own)
        .env_clear()
        .envs(SETTINGS)
        .env("ETCD_AUTO_COMPACTION_RETENTION", "1h")
        .stderr(Stdio::from(log_file));
    // A process has it of the thread that makes it. Where it cannot be set, etcd only costs more.
    let _as_it_was = set_current_timer_slack(NonZeroU64::new(TIMER_SLACK_NS));
    let started = daemon(folder).start(command);
    let _as_it_was = set_current_timer_slack(None);
    started.map_err(StoreError::Start)
}

/// The last that it has said.
pub fn last_words(folder: &Path) -> String {
    let text = fs::read_to_string(log(folder)).unwrap_or_default();
    let last = text.lines().last().unwrap_or("it does not say why");
    last.chars().filter(|c| !c.is_control()).take(300).collect()
}

/// Ends it, and removes what it held.
///
/// # Errors
/// That cannot be removed.
pub async fn remove(folder: &Path) -> Result<(), StoreError> {
    if folder.exists() {
        daemon(folder).end().await;
        remove_dir(folder)?;
    }
    Ok(())
}

fn log(folder: &Path) -> PathBuf {
    folder.join("log")
}

/// Whether there is something that it has kept for the store of this generation.
pub fn has_begun(folder: &Path, generation: u32) -> bool {
    folder.join(generation.to_string()).join(DATA).exists()
}

/// With whom it begins: one line for each argument.
fn beginning(order: &Order<'_>) -> String {
    let all = order.keepers.iter();
    let all = all.map(|keeper| format!("{}={}", name(keeper.number), peer_url(keeper)));
    let (members, state) = if order.joins.is_empty() {
        (all.collect::<Vec<_>>().join(","), "new")
    } else {
        (order.joins.join(","), "existing")
    };
    format!("--initial-cluster={members}\n--initial-cluster-state={state}")
}

/// Where the others' etcd reaches that of a machine.
pub fn peer_url(keeper: &Keeper) -> String {
    format!("https://{}:{STORE_PEERS}", keeper.address)
}

/// What it is told; the names of its files are those in its own folder.
fn arguments(folder: &Path, order: &Order<'_>) -> Vec<String> {
    let address = order.keys.address;
    let clients = format!("https://{address}:{STORE_CLIENTS}");
    let peers = format!("https://{address}:{STORE_PEERS}");
    let began = fs::read_to_string(folder.join(order.generation.to_string()).join(BEGAN));
    let began = began.unwrap_or_else(|_| beginning(order));
    let own = order.keepers.iter().find(|keeper| keeper.address == address);
    let own = own.map_or_else(String::new, |keeper| name(keeper.number));
    let trusted = trusted(order);
    let mut told = vec![format!("--name={own}"), format!("--data-dir={DATA}")];
    told.extend(began.lines().map(str::to_owned));
    told.extend([
        format!("--initial-cluster-token={}-{}", order.pool, order.generation),
        format!("--initial-advertise-peer-urls={peers}"),
        format!("--listen-peer-urls={peers}"),
        format!("--advertise-client-urls={clients}"),
        format!("--listen-client-urls={clients}"),
        // A leader that is lost is replaced within 6 s, measured, and a slow disk replaces none.
        "--heartbeat-interval=250".to_owned(),
        "--election-timeout=2500".to_owned(),
        "--client-cert-auth".to_owned(),
        format!("--trusted-ca-file={trusted}"),
        "--cert-file=own.pem".to_owned(),
        "--key-file=key.pem".to_owned(),
        "--peer-client-cert-auth".to_owned(),
        format!("--peer-trusted-ca-file={trusted}"),
        "--peer-cert-file=own.pem".to_owned(),
        "--peer-key-file=key.pem".to_owned(),
    ]);
    told
}

/// What the others' etcd calls that of a machine.
pub fn name(number: u32) -> String {
    format!("machine-{number}")
}

/// The file with all certificates that count. It is called after its content: etcd reads it once, and has to start anew for another.
fn trusted(order: &Order<'_>) -> String {
    let mut digest = Sha256::new();
    for certificate in &order.users {
        digest.update(certificate);
    }
    let digest = hex(&digest.finalize());
    format!("trusted-{}.pem", digest.get(..8).unwrap_or(&digest))
}

/// Makes the folder of this generation, and removes those before. Returns it.
fn lay_out(folder: &Path, order: &Order<'_>) -> Result<PathBuf, StoreError> {
    private_dir(folder)?;
    let own = folder.join(order.generation.to_string());
    for entry in fs::read_dir(folder).map_err(failed("read", folder))?.flatten() {
        if entry.path().is_dir() && entry.path() != own {
            remove_dir(&entry.path())?;
        }
    }
    private_dir(&own)?;
    let data = own.join(DATA);
    let is_new = !data.exists();
    if is_new {
        let path = own.join(BEGAN);
        fs::write(&path, beginning(order)).map_err(failed("write", &path))?;
    }
    private_dir(&data)?;
    // All but its data stays root's: etcd reads it through its group, and can put nothing else in its place.
    let user = users::named(USER).filter(|_| is_installed("setpriv"));
    let open = |path: &Path, mode: u32| -> Result<(), StoreError> {
        let (gid, mode) = user.map_or((None, 0o600), |(_, gid)| (Some(gid), mode));
        chown(path, None, gid).map_err(failed("hand over", path))?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(failed("close", path))?)
    };
    if let Some((uid, gid)) = user {
        open(&own, 0o750)?;
        if is_new {
            chown(&data, Some(uid), Some(gid)).map_err(failed("hand over", &data))?;
        }
    }
    let all: String = order.users.iter().map(|der| pem("CERTIFICATE", der)).collect();
    let files = [
        (
            "own.pem".to_owned(),
            pem("CERTIFICATE", &order.keys.certificate()),
        ),
        ("key.pem".to_owned(), pem("PRIVATE KEY", &order.keys.key())),
        (trusted(order), all),
    ];
    for (name, text) in files {
        let path = own.join(name);
        remove_if_there(&path)?;
        fs::write(&path, text).map_err(failed("write", &path))?;
        open(&path, 0o640)?;
    }
    Ok(own)
}

/// What is DER in the form that etcd reads. Source: RFC 7468.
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
    fn what_is_der_is_written_in_lines() {
        let text = pem("CERTIFICATE", &[7; 60]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!((lines.len(), lines[1].len(), lines[2].len()), (4, 64, 16));
        assert_eq!(lines[3], "-----END CERTIFICATE-----");
    }
}
