//! Load balancer: runs the HAProxy that sends each service's traffic on this host to its healthy members.
//!
//! This module starts HAProxy, reloads it without dropping connections, and reads health check results and
//! request counters from its statistics.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::time::Instant;
use uuid::Uuid;

use super::backend::Backend;
use super::haproxy::certificates::{self, CertificateError, CertificateFilter};
use super::haproxy::config::{HaproxyConfig, STANDBY_BACKEND, TRAFFIC_BACKEND};
use super::haproxy::listeners::retain_bindable;
use super::haproxy::old_workers::{OldWorkers, Routing};
use super::haproxy::paths::{HaproxyPaths, short_digest};
use super::haproxy::{HAPROXY, check_config, cli, failure_reason, files, stick_tables, worker_user};
use super::health_check::CheckFailure;
use super::{ServiceError, server_state};
use crate::hypervisor::cap_log;
use crate::sys::daemon::{Daemon, detached_command};
use crate::sys::fs::{FileError, create_private_dir, remove_file_if_exists, rename, write_private};

/// HAProxy's option that opens the master's command socket.
const MASTER_SOCKET_OPTION: &str = "-S";
/// Time that HAProxy needs to bind its ports.
const STARTUP_DELAY: Duration = Duration::from_millis(300);
/// How long a new configuration may take to become active.
const CONFIG_LOAD_TIMEOUT: Duration = Duration::from_secs(20);
const CONFIG_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Initial delay before the reload signal is repeated.
const RELOAD_RETRY_DELAY: Duration = Duration::from_millis(1_500);

/// Why backends are not served on this host, or only on IPv4, by backend ID.
pub type BackendErrors = BTreeMap<Uuid, ServiceError>;

/// A row of HAProxy's statistics.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is read from its own columns")]
struct StatsRow {
    proxy: String,
    server: String,
    is_up: bool,
    /// Whether the server has not been checked since the last reload.
    is_unchecked: bool,
    /// Whether the server is out of rotation, which takes more than one failed check.
    is_down: bool,
    failure: Option<CheckFailure>,
    requests: u64,
    response_ms: Option<u32>,
    is_busy: bool,
}

/// Statistics of a healthy member, for the traffic through this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberStats {
    pub backend: Uuid,
    pub member: Uuid,
    /// Whether the member gets no traffic because another one is the primary.
    pub is_standby: bool,
    /// Number of requests since the last reload.
    pub requests: u64,
    /// Average time to the start of recent responses; `None` unless the service uses HTTP.
    pub response_ms: Option<u32>,
    /// Whether the member has an open session.
    pub is_busy: bool,
}

/// Supervises this host's HAProxy.
#[derive(Debug)]
pub struct LoadBalancer {
    paths: HaproxyPaths,
    certificates: CertificateFilter,
    old_workers: OldWorkers,
    /// Whether HAProxy is known to have loaded its configuration file. A previous agent may have exited
    /// between writing the file and the reload.
    is_config_loaded: AtomicBool,
    /// Statistics from the last poll.
    last_rows: Mutex<Vec<StatsRow>>,
}

impl LoadBalancer {
    pub fn new(runtime_dir: &Path) -> Self {
        Self {
            paths: HaproxyPaths::new(runtime_dir),
            certificates: CertificateFilter::default(),
            old_workers: OldWorkers::default(),
            is_config_loaded: AtomicBool::new(false),
            last_rows: Mutex::default(),
        }
    }

    fn daemon(&self) -> Daemon {
        Daemon::from_lock_file(self.paths.lock.clone())
    }

    /// Stops HAProxy if it is running.
    pub async fn stop(&self) {
        self.daemon().stop().await;
    }

    /// Validates a certificate before it is stored.
    pub async fn validate_certificate(&self, text: &str) -> Result<(), ServiceError> {
        match certificates::validate(text, &self.paths).await {
            Ok(result) => result.map(drop)?,
            // HAProxy is installed with the first service, which takes too long for a request. `serve`
            // reports the result later.
            Err(error) => {
                tracing::debug!(%error, "cannot validate the certificate with HAProxy yet");
                pki::pem::normalize(text).map_err(CertificateError::from)?;
            }
        }
        Ok(())
    }

    /// Serves exactly these backends, preserving open connections. Returns those with a port conflict or an
    /// unusable certificate, which do not affect the others.
    ///
    /// # Errors
    /// Fails if HAProxy cannot be installed or started, or rejects the configuration.
    pub async fn serve(&self, mut backends: Vec<Backend>) -> Result<BackendErrors, ServiceError> {
        let process = self.daemon().pid();
        let active = process.and_then(|_| fs::read_to_string(&self.paths.config).ok());
        let running: BTreeSet<String> = match (process, &active) {
            (None, _) => BTreeSet::new(),
            (_, Some(active)) => {
                let names = active.lines().filter_map(|line| line.strip_prefix("frontend "));
                names.map(str::to_owned).collect()
            }
            (_, None) => {
                let rows = self
                    .fetch_stats()
                    .await
                    .ok_or_else(|| ServiceError::LoadBalancerFailed {
                        reason: "it does not respond on its command socket".to_owned(),
                    })?;
                rows.into_iter().map(|row| row.proxy).collect()
            }
        };
        let mut errors = retain_bindable(&mut backends, &running);
        if backends.is_empty() {
            self.stop().await;
            return Ok(errors);
        }
        HAPROXY
            .ensure_installed()
            .await
            .map_err(|reason| ServiceError::LoadBalancerFailed { reason })?;
        create_private_dir(&self.paths.directory)?;
        cap_log(&self.paths.log);
        errors.extend(self.certificates.apply(&mut backends, &self.paths).await?);
        let config = HaproxyConfig {
            backends: &backends,
            paths: &self.paths,
            user: worker_user(),
        };
        let config = config.to_string();
        let digest = short_digest(&config);
        let config = format!("global\n  description {digest}\n{config}");
        if active.as_ref() != Some(&config) || !self.is_config_loaded.load(Ordering::Relaxed) {
            self.is_config_loaded.store(false, Ordering::Relaxed);
            self.activate(&backends, &config, &digest).await?;
            self.is_config_loaded.store(true, Ordering::Relaxed);
        }
        Ok(errors)
    }

    /// Starts or reloads HAProxy with a new configuration, and waits until it is in effect.
    async fn activate(&self, backends: &[Backend], config: &str, digest: &str) -> Result<(), ServiceError> {
        files::write(backends, &self.paths)?;
        stick_tables::create_peer_directory(&self.paths)?;
        let staged = self.paths.config.with_extension("cfg.new");
        write_private(&staged, config.as_bytes())?;
        if let Some(output) = check_config(&staged).await? {
            self.certificates.invalidate();
            let reason = failure_reason(&output);
            return Err(ServiceError::LoadBalancerFailed { reason });
        }
        let has_sticky_clients = stick_tables::wait_until_transferable(&self.paths).await;
        let dump = self.request("show servers state").await.unwrap_or_default();
        let down_servers = server_state::retain_down_servers(&dump, backends);
        write_private(&self.paths.server_state, down_servers.as_bytes())?;
        rename(&staged, &self.paths.config)?;
        let log_offset = fs::metadata(&self.paths.log).map_or(0, |log| log.len());
        let started = match self.daemon().pid() {
            None => self.start(None).await,
            Some(master) if self.lacks_master_socket() => self.replace_master(master).await,
            Some(_) => {
                self.reload();
                Ok(true)
            }
        };
        if !matches!(started, Ok(true)) || !self.wait_until_active(digest).await {
            // The file must not claim frontends that HAProxy does not have.
            remove_file_if_exists(&self.paths.config)?;
            started?;
            return Err(self.activation_error(log_offset));
        }
        if has_sticky_clients {
            stick_tables::wait_until_synced(&self.paths).await;
        }
        Ok(files::remove_unused(backends, &self.paths)?)
    }

    /// Returns whether an earlier agent version started the running HAProxy without a master socket. A reload
    /// cannot add one.
    fn lacks_master_socket(&self) -> bool {
        let arguments = self.daemon().cmdline().unwrap_or_default();
        let has = |option| arguments.iter().any(|argument| argument == option);
        // The command line is empty for a moment while the master re-executes itself.
        has("-W") && !has(MASTER_SOCKET_OPTION)
    }

    /// Starts a new master that takes over the listeners of `old`, which exits once its connections have
    /// closed. Returns whether the new master is running.
    async fn replace_master(&self, old: Pid) -> Result<bool, ServiceError> {
        let old_lock = self.paths.lock.with_extension("lock.old");
        rename(&self.paths.lock, &old_lock)?;
        let started = self.start(Some(old)).await;
        match started {
            Ok(true) => remove_file_if_exists(&old_lock)?,
            _ => rename(&old_lock, &self.paths.lock)?,
        }
        started
    }

    /// Signals the master to reload its configuration. The old workers finish their open connections. Source:
    /// HAProxy management guide, "master-worker".
    fn reload(&self) {
        self.daemon().signal(Signal::USR2);
    }

    /// Returns the digest of the active configuration, or `None` while HAProxy is starting.
    async fn active_digest(&self) -> Option<String> {
        let output = self.request("show info").await?;
        let digest = output.lines().find_map(|line| line.strip_prefix("description: "));
        // Earlier agent versions did not set a digest.
        (!output.is_empty()).then(|| digest.unwrap_or_default().to_owned())
    }

    /// Waits until the configuration with this digest is active, and returns whether it is. If a reload
    /// fails, HAProxy continues with the old configuration.
    async fn wait_until_active(&self, digest: &str) -> bool {
        let activation = async {
            let (mut signalled, mut retry_delay) = (Instant::now(), RELOAD_RETRY_DELAY);
            while self.daemon().is_running() {
                match self.active_digest().await {
                    Some(active) if active == digest => return true,
                    // HAProxy drops the signal while it handles the previous one, which takes longer on a
                    // slow host.
                    Some(_) if signalled.elapsed() > retry_delay => {
                        self.reload();
                        (signalled, retry_delay) = (Instant::now(), retry_delay * 2);
                    }
                    // The signal would kill an HAProxy that is still starting.
                    Some(_) | None => {}
                }
                tokio::time::sleep(CONFIG_POLL_INTERVAL).await;
            }
            false
        };
        tokio::time::timeout(CONFIG_LOAD_TIMEOUT, activation).await == Ok(true)
    }

    /// Explains a failed activation from HAProxy's log, starting at byte `log_offset`.
    fn activation_error(&self, log_offset: u64) -> ServiceError {
        let log = fs::read(&self.paths.log).unwrap_or_default();
        let appended = usize::try_from(log_offset)
            .ok()
            .and_then(|log_offset| log.get(log_offset..));
        let output = String::from_utf8_lossy(appended.unwrap_or_default());
        let reason = if self.daemon().is_running() && !output.contains("[ALERT]") {
            format!(
                "it did not load its configuration within {} s",
                CONFIG_LOAD_TIMEOUT.as_secs()
            )
        } else {
            failure_reason(&output)
        };
        ServiceError::LoadBalancerFailed { reason }
    }

    /// Starts HAProxy, and returns whether it is still running after it has had time to bind its ports.
    async fn start(&self, predecessor: Option<Pid>) -> Result<bool, ServiceError> {
        let master_socket = format!("{},mode,600", self.paths.master_socket.display());
        let mut command = detached_command(&self.paths.log)?;
        command
            .arg(HAPROXY.path())
            .args(["-W", MASTER_SOCKET_OPTION, &master_socket, "-f"])
            .arg(&self.paths.config);
        if let Some(pid) = predecessor {
            command.arg("-x").arg(&self.paths.stats_socket);
            command.args(["-sf", &pid.to_string()]);
        }
        self.daemon().start(command).map_err(ServiceError::Spawn)?;
        tokio::time::sleep(STARTUP_DELAY).await;
        Ok(self.daemon().is_running())
    }

    /// Returns the healthy members and why the others fail their checks. Also closes the connections that old
    /// workers must no longer serve.
    pub async fn poll(&self) -> (Vec<MemberStats>, BTreeMap<Uuid, CheckFailure>) {
        let rows = self.fetch_stats().await.unwrap_or_default();
        // No rows means that HAProxy did not respond, not that every service was deleted.
        if !rows.is_empty() {
            (self
                .old_workers
                .reconcile(&self.paths.master_socket, routing_from_stats(&rows)))
            .await;
        }
        let mut last = self.last_rows.lock().unwrap_or_else(PoisonError::into_inner);
        *last = inherit_health(rows, &last);
        (healthy_members(&last), check_failures(&last))
    }

    /// Fetches the statistics. Returns `None` if HAProxy does not respond, for example during startup.
    async fn fetch_stats(&self) -> Option<Vec<StatsRow>> {
        self.request("show stat").await.map(|output| parse_stats(&output))
    }

    async fn request(&self, command: &str) -> Option<String> {
        cli::request(&self.paths.stats_socket, command).await
    }
}

fn routing_from_stats(rows: &[StatsRow]) -> Routing {
    let mut routing = Routing::default();
    for row in rows {
        routing.insert(&row.proxy, &row.server, row.is_down);
    }
    routing
}

/// Returns why members fail their health check. Not being the primary does not count as a failure.
fn check_failures(rows: &[StatsRow]) -> BTreeMap<Uuid, CheckFailure> {
    let mut failures = BTreeMap::new();
    // If there is a standby backend, it runs the health check, and its result replaces that of the primary
    // check.
    for prefix in [TRAFFIC_BACKEND, STANDBY_BACKEND] {
        let rows = rows.iter().filter(|row| row.proxy.starts_with(prefix));
        failures.extend(rows.filter_map(|row| Some((Uuid::parse_str(&row.server).ok()?, row.failure))));
    }
    (failures.into_iter())
        .filter_map(|(member, failure)| Some((member, failure?)))
        .collect()
}

/// Gives each server that has not been checked since a reload its health from before the reload.
fn inherit_health(mut rows: Vec<StatsRow>, previous: &[StatsRow]) -> Vec<StatsRow> {
    for row in rows.iter_mut().filter(|row| row.is_unchecked) {
        row.is_up =
            (previous.iter()).any(|old| old.is_up && old.proxy == row.proxy && old.server == row.server);
    }
    rows
}

/// Returns the statistics of the healthy members.
fn healthy_members(rows: &[StatsRow]) -> Vec<MemberStats> {
    let members_of = |prefix: &'static str| {
        let up = rows.iter().filter(|row| row.is_up);
        up.filter_map(move |row| {
            Some(MemberStats {
                backend: Uuid::parse_str(row.proxy.strip_prefix(prefix)?).ok()?,
                member: Uuid::parse_str(&row.server).ok()?,
                is_standby: prefix == STANDBY_BACKEND,
                requests: row.requests,
                response_ms: row.response_ms,
                is_busy: row.is_busy,
            })
        })
    };
    let active: BTreeSet<Uuid> = members_of(TRAFFIC_BACKEND).map(|stats| stats.member).collect();
    let standbys = members_of(STANDBY_BACKEND).filter(|stats| !active.contains(&stats.member));
    members_of(TRAFFIC_BACKEND).chain(standbys).collect()
}

/// Parses the output of `show stat`. Source: HAProxy management guide, "CSV format".
fn parse_stats(output: &str) -> Vec<StatsRow> {
    let mut lines = output.lines();
    let columns: Vec<&str> = lines
        .next()
        .unwrap_or_default()
        .trim_start_matches("# ")
        .split(',')
        .collect();
    let column_index = |name| columns.iter().position(|column| *column == name);
    let (Some(proxy), Some(server), Some(status), Some(check)) = (
        column_index("pxname"),
        column_index("svname"),
        column_index("status"),
        column_index("check_status"),
    ) else {
        return Vec::new();
    };
    let (requests, response, current) = (column_index("stot"), column_index("rtime"), column_index("scur"));
    let check_code = column_index("check_code");
    let rows = lines.filter_map(|line| {
        let values: Vec<&str> = line.split(',').collect();
        let code = check_code.and_then(|column_index| values.get(column_index).copied());
        Some(StatsRow {
            proxy: (*values.get(proxy)?).to_owned(),
            server: (*values.get(server)?).to_owned(),
            // HAProxy also reports a server as UP before its first check.
            is_up: values.get(status)?.starts_with("UP") && values.get(check)?.ends_with("OK"),
            is_unchecked: values.get(status)?.starts_with("UP") && values.get(check)?.ends_with("INI"),
            is_down: values.get(status)?.starts_with("DOWN"),
            failure: CheckFailure::from_haproxy(values.get(check)?, code.unwrap_or_default()),
            requests: requests
                .and_then(|column_index| values.get(column_index)?.parse().ok())
                .unwrap_or_default(),
            response_ms: response.and_then(|column_index| values.get(column_index)?.parse().ok()),
            is_busy: current
                .and_then(|column_index| values.get(column_index))
                .is_some_and(|count| *count != "0"),
        })
    });
    rows.collect()
}

impl From<FileError> for ServiceError {
    fn from(error: FileError) -> Self {
        Self::File(error)
    }
}

#[cfg(test)]
mod name_tests;
#[cfg(test)]
mod traffic_tests;

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::process::Command;

    use super::*;
    use crate::services::backend::BackendServer;

    #[test]
    fn stats_are_parsed_from_haproxy_csv() {
        let (healthy, unchecked) = (Uuid::from_u128(1), Uuid::from_u128(2));
        // Shortened output of HAProxy 2.6.
        let output = [
            "# pxname,svname,stot,status,check_status,rtime,".to_owned(),
            format!("b-1,{healthy},41,UP,* L7OK,7,"),
            format!("b-1,{unchecked},0,UP,INI,,"),
            format!("b-1,{},0,DOWN,L4CON,0,", Uuid::from_u128(3)),
            "b-1,BACKEND,41,UP,,7,".to_owned(),
        ];
        let rows = parse_stats(&output.join("\n"));
        let up: Vec<&str> = rows
            .iter()
            .filter(|row| row.is_up)
            .map(|row| row.server.as_str())
            .collect();
        assert_eq!(up, [healthy.to_string()]);
        assert_eq!(rows.len(), 4);
        assert_eq!((rows[0].requests, rows[0].response_ms), (41, Some(7)));
        assert_eq!(super::parse_stats(""), []);
    }

    #[test]
    fn reload_preserves_health_of_unchecked_servers() {
        let parse = |lines: &str| parse_stats(&format!("# pxname,svname,status,check_status,\n{lines}"));
        let before = parse("b,old,UP,L7OK,\nb,dying,UP,L7OK,");
        let after = inherit_health(
            parse("b,old,UP,INI,\nb,dying,UP 1/2,L4TOUT,\nb,new,UP,* INI,"),
            &before,
        );
        let up: Vec<bool> = after.iter().map(|row| row.is_up).collect();
        assert_eq!(up, [true, false, false]);
    }

    #[test]
    fn healthy_non_primary_is_standby() {
        let [service, primary, replica, unreachable] = [1, 2, 3, 4].map(Uuid::from_u128);
        let output = [
            "# pxname,svname,stot,status,check_status,".to_owned(),
            format!("b-{service},{primary},41,UP,L7OK,"),
            format!("b-{service},{replica},0,DOWN,L7STS,"),
            format!("s-{service},{primary},0,UP,L7OK,"),
            format!("s-{service},{replica},0,UP,L7OK,"),
            format!("s-{service},{unreachable},0,DOWN,L4TOUT,"),
        ];
        let stats = healthy_members(&parse_stats(&output.join("\n"))).into_iter();
        let stats: Vec<_> = stats
            .map(|member| (member.member, member.is_standby, member.requests))
            .collect();
        assert_eq!(stats, [(primary, false, 41), (replica, true, 0)]);
    }

    /// Kills HAProxy when the test ends, even on a panic.
    pub(super) struct LoadBalancerGuard(pub(super) LoadBalancer);

    impl Drop for LoadBalancerGuard {
        fn drop(&mut self) {
            if let Some(process) = self.0.daemon().pid() {
                let _already_exited = rustix::process::kill_process_group(process, Signal::KILL);
            }
        }
    }

    #[tokio::test]
    async fn last_of_rapid_changes_wins_despite_unchanged_names() {
        if prerequisites::lacks_program("haproxy") {
            return;
        }

        let dir = tempfile::tempdir().unwrap();
        let balancer = LoadBalancerGuard(LoadBalancer::new(dir.path()));
        let member = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let server = BackendServer::new(Uuid::from_u128(2), member.local_addr().unwrap());
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);
        for is_remote_backup in [false, true].repeat(3) {
            let backend = Backend {
                members: vec![BackendServer {
                    is_remote_backup,
                    ..server
                }],
                ..Backend::new(Uuid::from_u128(1), "web", Some(port))
            };
            balancer.0.serve(vec![backend]).await.unwrap();
        }
        let becomes_backup = async {
            // Columns 20 and 21 hold a backend's numbers of active and backup servers.
            let has_only_backup =
                |line: &str| line.contains("BACKEND") && line.split(',').skip(19).take(2).eq(["0", "1"]);
            while !(balancer.0.request("show stat").await)
                .is_some_and(|output| output.lines().any(has_only_backup))
            {
                tokio::time::sleep(CONFIG_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(CONFIG_LOAD_TIMEOUT, becomes_backup)
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn slow_primary_gets_traffic() {
        if prerequisites::lacks_program("haproxy") {
            return;
        }

        let dir = tempfile::tempdir().unwrap();
        let balancer = LoadBalancerGuard(LoadBalancer::new(dir.path()));
        let member = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .unwrap();
        let server = BackendServer::new(Uuid::from_u128(2), member.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = member.accept().await {
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_secs(2)).await;
                    let _disconnected = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await;
                    let _read = stream.read_to_end(&mut Vec::new()).await;
                });
            }
        });
        let backend = Backend {
            members: vec![server],
            primary_path: Some("/primary".to_owned()),
            ..Backend::new(Uuid::from_u128(1), "db", None)
        };
        balancer.0.serve(vec![backend]).await.unwrap();
        let gets_traffic = async {
            while !(balancer.0.poll().await.0.iter()).any(|stats| !stats.is_standby) {
                tokio::time::sleep(CONFIG_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(CONFIG_LOAD_TIMEOUT, gets_traffic)
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn slowly_starting_haproxy_is_not_signalled() {
        if prerequisites::lacks_program("haproxy") {
            return;
        }

        let dir = tempfile::tempdir().unwrap();
        let balancer = LoadBalancerGuard(LoadBalancer::new(dir.path()));
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let backend = Backend::new(Uuid::from_u128(1), "web", Some(free.local_addr().unwrap().port()));
        drop(free);
        balancer.0.serve(vec![backend]).await.unwrap();
        let digest = balancer.0.active_digest().await.unwrap();
        balancer.0.stop().await;

        let script = format!(
            "sleep {}; exec haproxy -W -f $0",
            RELOAD_RETRY_DELAY.as_secs() + 1
        );
        let mut slow = Command::new("setsid");
        slow.args(["sh", "-c", &script]).arg(&balancer.0.paths.config);
        balancer.0.daemon().start(slow).unwrap();
        assert!(balancer.0.wait_until_active(&digest).await);
    }
}
