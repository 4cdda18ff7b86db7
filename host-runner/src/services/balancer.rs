//! HAProxy on this machine: it gives each service's work to those of its members that answer.
//!
//! ```text
//! RUNTIME/services/haproxy.cfg     what it is told
//!                  haproxy.lock    its process, while it lives
//!                  haproxy.sock    where it tells who answers
//!                  haproxy.state   who did not answer when it was told something new
//!                  haproxy.log     what it says
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::process::Command;
use tokio::time::Instant;
use uuid::Uuid;

use super::backend::{Backend, Server};
use super::{ServiceError, server_state};
use crate::daemon::Daemon;
use crate::distribution::Program;
use crate::engines::cap_log;
use crate::files::{FileError, failed, private_dir, remove_if_there, rename, write_private};
use crate::host::hex;
use crate::network::HeldPort;
use crate::users;

const HAPROXY: Program = Program {
    name: "haproxy",
    debian: "haproxy",
};
/// What it calls the place where requests wait for a service that sleeps.
const WAITING_ROOM: &str = "waiting";
/// Begin its names for those who get a backend's work, and for all who could where that is one primary.
const WORKING: &str = "b-";
const STANDING_BY: &str = "s-";
/// Ends the names of the files with certificates.
const CERTIFICATE: &str = ".pem";
/// How long a new member may take to answer.
const TAKES_WITHIN: Duration = Duration::from_secs(1);
/// How long it takes until it has its ports.
const SETTLED: Duration = Duration::from_millis(300);
/// How long it may take to say who answers.
const TOLD_WITHIN: Duration = Duration::from_secs(2);
/// How long it may take until it works as it was told last, and how often it is asked.
const TAKEN_WITHIN: Duration = Duration::from_secs(20);
const ASK: Duration = Duration::from_millis(100);
/// How long a reload may take before it is asked for again, the first time.
const RELOADS_WITHIN: Duration = Duration::from_millis(1_500);

/// Why some of them have no port on this machine.
pub type Refused = BTreeMap<Uuid, ServiceError>;

/// A line of what HAProxy says of its work.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Row {
    proxy: String,
    server: String,
    is_up: bool,
    /// Whether it has not been asked since the last reload.
    is_unasked: bool,
    requests: u64,
    response_ms: Option<u32>,
    is_busy: bool,
}

/// What a member does for whoever comes by way of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Work {
    /// Behind which backend it is.
    pub backend: Uuid,
    /// Which it is.
    pub member: Uuid,
    /// Whether it gets nothing, as another one is the primary.
    pub stands_by: bool,
    /// How many requests it has got since HAProxy was told of its members last.
    pub requests: u64,
    /// How long its last answers took to begin, in milliseconds; `None` for what is no HTTP.
    pub response_ms: Option<u32>,
    /// Whether it is at work on one.
    pub is_busy: bool,
}

/// It, by its folder.
#[derive(Debug)]
pub struct Balancer {
    folder: PathBuf,
    /// Whether it works as its file says. Where an agent was ended as it told it, it may not have read that.
    has_read: AtomicBool,
    /// What it said of its work last.
    last_rows: Mutex<Vec<Row>>,
}

impl Balancer {
    /// That of the agent with this runtime directory.
    pub fn new(runtime_dir: &Path) -> Self {
        Self {
            folder: runtime_dir.join("services"),
            has_read: AtomicBool::new(false),
            last_rows: Mutex::default(),
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    fn daemon(&self) -> Daemon {
        Daemon::holding(self.file("haproxy.lock"))
    }

    /// Ends it; none there is as good.
    pub async fn end(&self) {
        self.daemon().end().await;
    }

    /// Has it serve these services, and no others. Connections that there are go on. Returns those whose port is another's.
    ///
    /// # Errors
    /// It cannot be had, or refuses what it is told.
    pub async fn serve(&self, backends: Vec<Backend>) -> Result<Refused, ServiceError> {
        let (path, process) = (self.file("haproxy.cfg"), self.daemon().process());
        let told = match process {
            Some(_) => fs::read_to_string(&path).unwrap_or_default(),
            None => String::new(),
        };
        let held: BTreeSet<String> = if process.is_some() && told.is_empty() {
            let rows = self.rows().await.ok_or_else(|| ServiceError::NoBalancer {
                said: "it does not say what it does".to_owned(),
            })?;
            rows.into_iter().map(|row| row.proxy).collect()
        } else {
            let names = told.lines().filter_map(|line| line.strip_prefix("frontend "));
            names.map(str::to_owned).collect()
        };
        let (backends, refused) = with_ports(backends, &held);
        if backends.is_empty() {
            self.end().await;
            return Ok(refused);
        }
        HAPROXY
            .ensure()
            .await
            .map_err(|said| ServiceError::NoBalancer { said })?;
        private_dir(&self.folder)?;
        cap_log(&self.file("haproxy.log"));
        let text = self.told(&backends);
        let digest = short_digest(&text);
        let text = format!("global\n  description {digest}\n{text}");
        if told == text && self.has_read.load(Ordering::Relaxed) {
            return Ok(refused);
        }
        self.has_read.store(false, Ordering::Relaxed);
        for backend in &backends {
            if let (Some(path), Some(certificate)) = (self.certificate(backend), &backend.certificate) {
                write_private(&path, certificate.as_bytes())?;
            }
        }
        let next = self.file("haproxy.cfg.new");
        fs::write(&next, text).map_err(failed("write", &next))?;
        self.check(&next).await?;
        let shown = self.ask("show servers state").await.unwrap_or_default();
        let down = server_state::of_those_down(&shown, &backends);
        write_private(&self.file("haproxy.state"), down.as_bytes())?;
        rename(&next, &path)?;
        let logged = fs::metadata(self.file("haproxy.log")).map_or(0, |log| log.len());
        match process {
            Some(_) => self.reload(),
            None => self.start(&path).await?,
        }
        if !self.takes(&digest).await {
            // It is told again.
            remove_if_there(&path)?;
            return Err(self.why_not(logged));
        }
        self.forget_certificates(&backends)?;
        self.has_read.store(true, Ordering::Relaxed);
        Ok(refused)
    }

    /// The file with a backend's certificate, named after what is in it: another one is a change of what is told.
    fn certificate(&self, backend: &Backend) -> Option<PathBuf> {
        let name = short_digest(backend.certificate.as_ref()?);
        Some(self.file(&format!("{name}{CERTIFICATE}")))
    }

    /// Removes the certificates that none of these has: their keys are of use to others.
    fn forget_certificates(&self, backends: &[Backend]) -> Result<(), FileError> {
        let kept: BTreeSet<PathBuf> = backends
            .iter()
            .filter_map(|backend| self.certificate(backend))
            .collect();
        let there = fs::read_dir(&self.folder).map_err(failed("read", &self.folder))?;
        let files = there.flatten().map(|entry| entry.path());
        for path in files.filter(|path| path.to_string_lossy().ends_with(CERTIFICATE) && !kept.contains(path))
        {
            remove_if_there(&path)?;
        }
        Ok(())
    }

    /// Has its process begin anew with what it is told now; those that work for it end what they have begun. Source: haproxy's management guide, "master-worker".
    fn reload(&self) {
        if let Some(process) = self.daemon().process() {
            let _gone = kill_process(process, Signal::USR2);
        }
    }

    /// The digest of the configuration that it works by; `None` while it starts.
    async fn works_by(&self) -> Option<String> {
        let told = self.ask("show info").await?;
        let digest = told.lines().find_map(|line| line.strip_prefix("description: "));
        // An agent of an earlier version has given it none.
        (!told.is_empty()).then(|| digest.unwrap_or_default().to_owned())
    }

    /// Waits until it works by the configuration with this digest, and returns whether it does. One that cannot goes on as before.
    async fn takes(&self, digest: &str) -> bool {
        let taken = async {
            let (mut signalled, mut patience) = (Instant::now(), RELOADS_WITHIN);
            while self.daemon().lives() {
                match self.works_by().await {
                    Some(found) if found == digest => return true,
                    // It drops the signal while it is busy with the one before, which takes a slow machine longer.
                    Some(_) if signalled.elapsed() > patience => {
                        self.reload();
                        (signalled, patience) = (Instant::now(), patience * 2);
                    }
                    // One that is still starting would die of the signal.
                    Some(_) | None => {}
                }
                tokio::time::sleep(ASK).await;
            }
            false
        };
        tokio::time::timeout(TAKEN_WITHIN, taken).await == Ok(true)
    }

    /// Why it has not taken a configuration, by what its log has behind so many bytes.
    fn why_not(&self, logged: u64) -> ServiceError {
        let log = fs::read(self.file("haproxy.log")).unwrap_or_default();
        let new = usize::try_from(logged).ok().and_then(|logged| log.get(logged..));
        let said = String::from_utf8_lossy(new.unwrap_or_default());
        let alert = said.lines().rfind(|line| line.contains("ALERT"));
        ServiceError::NoBalancer {
            said: alert.map_or_else(|| "it has not taken what it was told".to_owned(), last_line),
        }
    }

    /// Asks it whether it understands what it would be told.
    async fn check(&self, path: &Path) -> Result<(), ServiceError> {
        let asked = Command::new(HAPROXY.name)
            .args(["-c", "-q", "-f"])
            .arg(path)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = asked.await.map_err(ServiceError::Start)?;
        if output.status.success() {
            return Ok(());
        }
        Err(ServiceError::NoBalancer {
            said: last_line(&String::from_utf8_lossy(&output.stderr)),
        })
    }

    async fn start(&self, path: &Path) -> Result<(), ServiceError> {
        let log = self.file("haproxy.log");
        let log_file = File::options().append(true).create(true).mode(0o600).open(&log);
        let log_file = log_file.map_err(failed("open", &log))?;
        let mut command = Command::new("setsid");
        command
            .args([HAPROXY.name, "-W", "-f"])
            .arg(path)
            .current_dir("/")
            .stderr(Stdio::from(log_file));
        self.daemon().start(command).map_err(ServiceError::Start)?;
        // One that cannot have a port says so, and ends.
        tokio::time::sleep(SETTLED).await;
        if self.daemon().lives() {
            return Ok(());
        }
        let said = fs::read_to_string(&log).unwrap_or_default();
        Err(ServiceError::NoBalancer {
            said: last_line(&said),
        })
    }

    /// The members that answer, each behind the backend that it is of.
    pub async fn answering(&self) -> Vec<Work> {
        let rows = self.rows().await.unwrap_or_default();
        let mut last = self.last_rows.lock().unwrap_or_else(PoisonError::into_inner);
        *last = as_last_asked(rows, &last);
        work(&last)
    }

    /// What it says of its work; `None` where it does not answer, as while it starts.
    async fn rows(&self) -> Option<Vec<Row>> {
        self.ask("show stat").await.map(|told| rows(&told))
    }

    async fn ask(&self, command: &str) -> Option<String> {
        let asked = async {
            let mut stream = UnixStream::connect(self.file("haproxy.sock")).await?;
            stream.write_all(format!("{command}\n").as_bytes()).await?;
            let mut told = String::new();
            stream.read_to_string(&mut told).await?;
            Ok::<_, std::io::Error>(told)
        };
        let told = tokio::time::timeout(TOLD_WITHIN, asked).await;
        told.ok()?.ok()
    }

    /// What it is told. All of it is of our own making, or checked before: no word of a person begins a line of its own.
    fn told(&self, backends: &[Backend]) -> String {
        let mut text = format!(
            "global\n  hard-stop-after 10m\n  ssl-default-bind-options ssl-min-ver TLSv1.2\n  stats socket {} mode 600 level user expose-fd listeners\n  \
             server-state-file {}\n",
            self.file("haproxy.sock").display(),
            self.file("haproxy.state").display()
        );
        if users::named(HAPROXY.name).is_some() && rustix::process::geteuid().is_root() {
            text.push_str("  user haproxy\n  group haproxy\n");
        }
        text.push_str(
            "defaults\n  timeout connect 1s\n  timeout client 5m\n  timeout server 5m\n  timeout http-request 30s\n  retries 3\n  option redispatch\n  \
             load-server-state-from-file global\n  default-server inter 1s fall 2 rise 1\n",
        );
        for backend in backends {
            self.tell_frontend(&mut text, backend);
            tell_backend(&mut text, backend);
        }
        text
    }

    fn tell_frontend(&self, text: &mut String, backend: &Backend) {
        let (Some(name), Some(port)) = (frontend(backend), backend.port) else {
            return;
        };
        let (tls, told) = match (self.certificate(backend), backend.is_http) {
            (None, _) => (String::new(), ""),
            (Some(path), true) => (
                format!(" ssl crt {} alpn h2,http/1.1", path.display()),
                "  http-request set-header X-Forwarded-Proto https\n",
            ),
            (Some(path), false) => (format!(" ssl crt {}", path.display()), ""),
        };
        let mode = if backend.is_http {
            // Else a browser that keeps its connection loses a request when the list of members changes.
            "  mode http\n  option idle-close-on-response\n"
        } else if backend.primary_path.is_some() {
            // Programs keep their connections to a database for whenever they need them.
            "  mode tcp\n  timeout client 24h\n  option clitcpka\n"
        } else {
            "  mode tcp\n"
        };
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            "frontend {name}\n  bind :{port}{tls}\n{told}{mode}  default_backend {WORKING}{}\n",
            backend.id
        );
    }
}

/// Tells it who gets a backend's work; and where that is a primary alone, who is asked whether it answers at all.
fn tell_backend(text: &mut String, backend: &Backend) {
    let Backend { id, members, .. } = backend;
    // Else a primary that is busy for two seconds would lose all its connections. One that cannot be reached is found out as soon as any other.
    let patience = match backend.primary_path {
        Some(_) => "  timeout check 5s\n",
        None => "",
    };
    let check = |path: Option<&String>| {
        path.map(|path| format!("  option httpchk GET {path}\n{patience}"))
            .unwrap_or_default()
    };
    let server = |member: &Server| {
        format!(
            "  server {} {} check port {}",
            member.id,
            member.place,
            member.asked_at.port()
        )
    };
    let mode = if backend.is_http {
        "  mode http\n  option forwardfor\n"
    } else {
        "  mode tcp\n"
    };
    // A browser is known by a cookie, as many people may share an address; anything else by where it is.
    let stays = match (backend.is_sticky, backend.is_http) {
        (false, _) => "",
        (true, true) => "  cookie millpond insert indirect nocache httponly\n",
        (true, false) => "  stick-table type ip size 100k expire 30m\n  stick on src\n",
    };
    let asked = check(backend.primary_path.as_ref().or(backend.check_path.as_ref()));
    // Writing to a String cannot fail.
    let _ = write!(
        text,
        "backend {WORKING}{id}\n{mode}  balance leastconn\n{stays}{asked}"
    );
    if backend.primary_path.is_some() && !backend.is_http {
        text.push_str("  timeout server 24h\n  option srvtcpka\n");
    }
    if members.iter().any(|member| member.is_far) {
        // Else the first of them would have all the work.
        text.push_str("  option allbackups\n");
    }
    for member in members {
        text.push_str(&server(member));
        if member.is_far {
            text.push_str(" backup");
        }
        if backend.is_sticky && backend.is_http {
            let _ = write!(text, " cookie {}", member.id);
        }
        if backend.primary_path.is_some() {
            // Whoever stayed with one that is the primary no more would wait for it, or could only read.
            text.push_str(" on-marked-down shutdown-sessions");
            if backend.primary != Some(member.id) {
                // It calls all of them up after it was told something new, until it has asked them. One in reserve gets nothing meanwhile, and all
                // once it is the only one that is up, also while no agent is there.
                text.push_str(" backup");
            }
        }
        text.push('\n');
    }
    if let Some(room) = &backend.waiting_room {
        // It gets work while no member does.
        let _ = writeln!(text, "  server {WAITING_ROOM} unix@{} backup", room.display());
    }
    if backend.primary_path.is_some() {
        let _ = write!(
            text,
            "backend {STANDING_BY}{id}\n{}",
            check(backend.check_path.as_ref())
        );
        for member in members {
            let _ = writeln!(text, "{}", server(member));
        }
    }
}

/// The rows, of which those that were not asked since a reload are as they were before it.
fn as_last_asked(mut rows: Vec<Row>, before: &[Row]) -> Vec<Row> {
    for row in rows.iter_mut().filter(|row| row.is_unasked) {
        row.is_up =
            (before.iter()).any(|was| was.is_up && was.proxy == row.proxy && was.server == row.server);
    }
    rows
}

/// Who answers, of all that it tells of.
fn work(rows: &[Row]) -> Vec<Work> {
    let behind = |kind: &'static str| {
        let up = rows.iter().filter(|row| row.is_up);
        up.filter_map(move |row| {
            Some(Work {
                backend: Uuid::parse_str(row.proxy.strip_prefix(kind)?).ok()?,
                member: Uuid::parse_str(&row.server).ok()?,
                stands_by: kind == STANDING_BY,
                requests: row.requests,
                response_ms: row.response_ms,
                is_busy: row.is_busy,
            })
        })
    };
    let working: BTreeSet<Uuid> = behind(WORKING).map(|work| work.member).collect();
    let others = behind(STANDING_BY).filter(|work| !working.contains(&work.member));
    behind(WORKING).chain(others).collect()
}

/// Whether a member takes work: it is asked once before it gets any, as HAProxy calls a new one up until it has asked it itself.
pub async fn takes_work(place: SocketAddr, path: Option<&str>) -> bool {
    let asked = async {
        let mut stream = TcpStream::connect(place).await?;
        let Some(path) = path else { return Ok(true) };
        let request = format!("GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", place.ip());
        stream.write_all(request.as_bytes()).await?;
        let mut head = [0; 12];
        stream.read_exact(&mut head).await?;
        // `HTTP/1.0 200`
        Ok::<_, std::io::Error>(matches!(head.get(9), Some(b'2' | b'3')))
    };
    matches!(tokio::time::timeout(TAKES_WITHIN, asked).await, Ok(Ok(true)))
}

/// What it calls a service at its port, where that has one.
fn frontend(backend: &Backend) -> Option<String> {
    Some(format!("f-{}-{}", backend.id, backend.port?))
}

/// Those whose port it can have, or has already, and why the others have none: one port that is taken would keep it from serving any of them.
fn with_ports(backends: Vec<Backend>, held: &BTreeSet<String>) -> (Vec<Backend>, Refused) {
    let (mut ports, mut refused) = (BTreeMap::new(), Refused::new());
    let mut served = Vec::new();
    for backend in backends {
        let (id, Some(port), Some(frontend)) = (backend.id, backend.port, frontend(&backend)) else {
            served.push(backend);
            continue;
        };
        // Two machines may have been asked for the same port at once.
        if let Some(holder) = ports.get(&port).cloned() {
            refused.insert(id, ServiceError::PortOfOther { port, holder });
        } else if !held.contains(&frontend) && HeldPort::bind(port, true).is_err() {
            refused.insert(id, ServiceError::PortTaken { port });
        } else {
            ports.insert(port, backend.name.clone());
            served.push(backend);
        }
    }
    (served, refused)
}

/// Reads what it says of its work. Source: haproxy's management guide, "CSV format".
fn rows(told: &str) -> Vec<Row> {
    let mut lines = told.lines();
    let columns: Vec<&str> = lines
        .next()
        .unwrap_or_default()
        .trim_start_matches("# ")
        .split(',')
        .collect();
    let place = |name| columns.iter().position(|column| *column == name);
    let (Some(proxy), Some(server), Some(status), Some(check)) = (
        place("pxname"),
        place("svname"),
        place("status"),
        place("check_status"),
    ) else {
        return Vec::new();
    };
    let (requests, response, current) = (place("stot"), place("rtime"), place("scur"));
    let rows = lines.filter_map(|line| {
        let values: Vec<&str> = line.split(',').collect();
        Some(Row {
            proxy: (*values.get(proxy)?).to_owned(),
            server: (*values.get(server)?).to_owned(),
            // One that was never asked is called up, too.
            is_up: values.get(status)?.starts_with("UP") && values.get(check)?.ends_with("OK"),
            is_unasked: values.get(status)?.starts_with("UP") && values.get(check)?.ends_with("INI"),
            requests: requests
                .and_then(|place| values.get(place)?.parse().ok())
                .unwrap_or_default(),
            response_ms: response.and_then(|place| values.get(place)?.parse().ok()),
            is_busy: current
                .and_then(|place| values.get(place))
                .is_some_and(|count| *count != "0"),
        })
    });
    rows.collect()
}

fn short_digest(text: &str) -> String {
    hex(Sha256::digest(text).get(..16).unwrap_or_default())
}

fn last_line(text: &str) -> String {
    let last = text
        .lines()
        .rfind(|line| line.contains("ALERT"))
        .or_else(|| text.lines().last());
    let last = last.unwrap_or("it does not say why").trim();
    last.chars().filter(|c| !c.is_control()).take(300).collect()
}

impl From<FileError> for ServiceError {
    fn from(error: FileError) -> Self {
        Self::File(error)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[test]
    fn who_answers_is_read_as_haproxy_writes_it() {
        let (one, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        // Shortened from haproxy 2.6.
        let told = [
            "# pxname,svname,stot,status,check_status,rtime,".to_owned(),
            format!("b-1,{one},41,UP,* L7OK,7,"),
            format!("b-1,{other},0,UP,INI,,"),
            format!("b-1,{},0,DOWN,L4CON,0,", Uuid::from_u128(3)),
            "b-1,BACKEND,41,UP,,7,".to_owned(),
        ];
        let rows = rows(&told.join("\n"));
        let up: Vec<&str> = rows
            .iter()
            .filter(|row| row.is_up)
            .map(|row| row.server.as_str())
            .collect();
        assert_eq!(up, [one.to_string()]);
        assert_eq!(rows.len(), 4);
        assert_eq!((rows[0].requests, rows[0].response_ms), (41, Some(7)));
        assert_eq!(super::rows(""), []);
    }

    #[test]
    fn a_reload_silences_nobody_and_makes_no_newcomer_answer() {
        let said = |lines: &str| rows(&format!("# pxname,svname,status,check_status,\n{lines}"));
        let before = said("b,old,UP,L7OK,\nb,dying,UP,L7OK,");
        let after = as_last_asked(
            said("b,old,UP,INI,\nb,dying,UP 1/2,L4TOUT,\nb,new,UP,* INI,"),
            &before,
        );
        let up: Vec<bool> = after.iter().map(|row| row.is_up).collect();
        assert_eq!(up, [true, false, false]);
    }

    #[test]
    fn whoever_answers_beside_a_primary_stands_by() {
        let [service, primary, replica, lost] = [1, 2, 3, 4].map(Uuid::from_u128);
        let told = [
            "# pxname,svname,stot,status,check_status,".to_owned(),
            format!("b-{service},{primary},41,UP,L7OK,"),
            format!("b-{service},{replica},0,DOWN,L7STS,"),
            format!("s-{service},{primary},0,UP,L7OK,"),
            format!("s-{service},{replica},0,UP,L7OK,"),
            format!("s-{service},{lost},0,DOWN,L4TOUT,"),
        ];
        let work = work(&rows(&told.join("\n"))).into_iter();
        let work: Vec<_> = work
            .map(|one| (one.member, one.stands_by, one.requests))
            .collect();
        assert_eq!(work, [(primary, false, 41), (replica, true, 0)]);
    }

    /// A balancer that ends with its test, however that ends.
    struct Running(Balancer);

    impl Drop for Running {
        fn drop(&mut self) {
            if let Some(process) = self.0.daemon().process() {
                let _gone = rustix::process::kill_process_group(process, Signal::KILL);
            }
        }
    }

    #[tokio::test]
    async fn of_changes_in_quick_succession_the_last_one_counts_though_all_names_stay() {
        let folder = tempfile::tempdir().unwrap();
        let balancer = Running(Balancer::new(folder.path()));
        let member = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let server = Server::at(Uuid::from_u128(2), member.local_addr().unwrap());
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);
        for is_far in [false, true].repeat(3) {
            let backend = Backend {
                members: vec![Server { is_far, ..server }],
                ..Backend::new(Uuid::from_u128(1), "web", Some(port))
            };
            balancer.0.serve(vec![backend]).await.unwrap();
        }
        let is_in_reserve = async {
            // The 20th and 21st column: how many of a backend's servers are active, and how many in reserve.
            let is_it =
                |line: &str| line.contains("BACKEND") && line.split(',').skip(19).take(2).eq(["0", "1"]);
            while !(balancer.0.ask("show stat").await).is_some_and(|told| told.lines().any(is_it)) {
                tokio::time::sleep(ASK).await;
            }
        };
        tokio::time::timeout(TAKEN_WITHIN, is_in_reserve).await.unwrap();
    }

    #[tokio::test]
    async fn a_primary_that_takes_seconds_to_say_so_has_the_work() {
        let folder = tempfile::tempdir().unwrap();
        let balancer = Running(Balancer::new(folder.path()));
        let member = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .unwrap();
        let server = Server::at(Uuid::from_u128(2), member.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut asked, _)) = member.accept().await {
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_secs(2)).await;
                    let _gone = asked.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await;
                    let _read = asked.read_to_end(&mut Vec::new()).await;
                });
            }
        });
        let backend = Backend {
            members: vec![server],
            primary_path: Some("/primary".to_owned()),
            ..Backend::new(Uuid::from_u128(1), "db", None)
        };
        balancer.0.serve(vec![backend]).await.unwrap();
        let has_work = async {
            while !(balancer.0.answering().await.iter()).any(|work| !work.stands_by) {
                tokio::time::sleep(ASK).await;
            }
        };
        tokio::time::timeout(TAKEN_WITHIN, has_work).await.unwrap();
    }

    #[tokio::test]
    async fn one_that_is_slow_to_start_is_waited_for_and_not_signalled_to_death() {
        let folder = tempfile::tempdir().unwrap();
        let balancer = Running(Balancer::new(folder.path()));
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let backend = Backend::new(Uuid::from_u128(1), "web", Some(free.local_addr().unwrap().port()));
        drop(free);
        balancer.0.serve(vec![backend]).await.unwrap();
        let digest = balancer.0.works_by().await.unwrap();
        balancer.0.end().await;

        let late = format!("sleep {}; exec haproxy -W -f $0", RELOADS_WITHIN.as_secs() + 1);
        let mut slow = Command::new("setsid");
        slow.args(["sh", "-c", &late]).arg(balancer.0.file("haproxy.cfg"));
        balancer.0.daemon().start(slow).unwrap();
        assert!(balancer.0.takes(&digest).await);
    }

    #[test]
    fn a_port_that_another_program_has_keeps_no_other_service_from_its_own() {
        let taken = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let free = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let [port, other] = [&taken, &free].map(|listener| listener.local_addr().unwrap().port());
        drop(free);
        let backend =
            |id: u128, port: u16| Backend::new(Uuid::from_u128(id), &format!("web-{id}"), Some(port));
        let all = vec![backend(1, port), backend(2, other), backend(3, other)];
        let (served, refused) = with_ports(all.clone(), &BTreeSet::new());
        assert_eq!(served.len(), 1);
        assert_eq!(served[0].id, Uuid::from_u128(2));
        let refused: Vec<String> = refused.values().map(ToString::to_string).collect();
        assert_eq!(
            refused,
            [
                format!("another program on this machine has port {port}"),
                format!("port {other} is that of web-2")
            ]
        );
        let (served, _) = with_ports(all, &BTreeSet::from([format!("f-{}-{port}", Uuid::from_u128(1))]));
        assert_eq!(served.len(), 2, "it has that port itself");
    }
}
