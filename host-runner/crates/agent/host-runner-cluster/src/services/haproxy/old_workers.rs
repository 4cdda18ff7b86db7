//! Supervises the HAProxy workers that remain after a reload to serve their open connections.
//!
//! An old worker runs no health checks and never sees a later configuration. Unsupervised, it would keep
//! clients connected to a demoted primary or a deleted service indefinitely.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, Signal, kill_process};

use super::cli;
use super::config::{STANDBY_BACKEND, TRAFFIC_BACKEND};

/// Bounds memory use: a single idle connection keeps a worker alive, and each reload can add one.
pub const OLD_WORKERS_MAX: usize = 32;

/// The current worker's routing state: whether each server is down, by backend name and server name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routing(BTreeMap<String, BTreeMap<String, bool>>);

impl Routing {
    /// Records a line of the current worker's statistics.
    pub fn insert(&mut self, backend: &str, server: &str, is_down: bool) {
        let servers = self.0.entry(backend.to_owned()).or_default();
        // The line with a backend's totals.
        if server != "BACKEND" {
            servers.insert(server.to_owned(), is_down);
        }
    }

    /// Returns whether connections to this server must be closed.
    fn forbids(&self, backend: &str, server: &str) -> bool {
        let Some(id) = backend.strip_prefix(TRAFFIC_BACKEND) else {
            return false;
        };
        let Some(servers) = self.0.get(backend) else {
            return true;
        };
        let has_primary_role = self.0.contains_key(&format!("{STANDBY_BACKEND}{id}"));
        // A restarted agent learns of remote members only after a delay, so a missing server counts as
        // demoted only if another has taken over.
        let is_replaced = || servers.values().any(|is_down| !is_down);
        has_primary_role && servers.get(server).copied().unwrap_or_else(is_replaced)
    }
}

/// Closes the connections that old workers must no longer serve.
#[derive(Debug, Default)]
pub struct OldWorkers {
    /// The last state that was fully enforced. Old workers accept no new connections, so it needs no second pass.
    enforced: Mutex<(Vec<Pid>, Routing)>,
}

impl OldWorkers {
    fn enforced(&self) -> MutexGuard<'_, (Vec<Pid>, Routing)> {
        self.enforced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the connections that `routing` forbids, and terminates the oldest workers beyond [`OLD_WORKERS_MAX`].
    pub async fn reconcile(&self, master_socket: &Path, routing: Routing) {
        let Some(processes) = cli::request(master_socket, "show proc").await else {
            return;
        };
        let mut workers = parse_old_workers(&processes);
        for pid in workers.split_off(workers.len().min(OLD_WORKERS_MAX)) {
            tracing::warn!(%pid, "too many old HAProxy workers; closing the connections of the oldest");
            let _already_exited = kill_process(pid, Signal::TERM);
        }
        let state = (workers, routing);
        if *self.enforced() == state {
            return;
        }
        let mut is_complete = true;
        for worker in &state.0 {
            is_complete &= close_forbidden(master_socket, *worker, &state.1).await.is_some();
        }
        if is_complete {
            *self.enforced() = state;
        }
    }
}

/// Closes a worker's sessions that `routing` forbids. Returns `None` if the worker did not respond.
///
/// Sessions are closed one by one, because a stopping worker refuses `shutdown sessions server`.
async fn close_forbidden(master_socket: &Path, worker: Pid, routing: &Routing) -> Option<()> {
    let sessions = cli::request(master_socket, &format!("@!{worker} show sess")).await?;
    let sessions: Vec<Session<'_>> = sessions.lines().filter_map(Session::parse).collect();
    for Session { id, backend, server } in &sessions {
        if routing.forbids(backend, server) {
            cli::request(master_socket, &format!("@!{worker} shutdown session {id}")).await?;
        }
    }
    // A real response lists at least the session of this request.
    (!sessions.is_empty()).then_some(())
}

/// A line of `show sess`.
struct Session<'a> {
    id: &'a str,
    backend: &'a str,
    server: &'a str,
}

impl<'a> Session<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (id, fields) = line.split_once(": ")?;
        let field = |name| fields.split(' ').find_map(|field| field.strip_prefix(name));
        Some(Self {
            id,
            backend: field("be=")?,
            server: field("srv=")?,
        })
    }
}

/// Parses the old workers from the output of `show proc`, newest first.
fn parse_old_workers(processes: &str) -> Vec<Pid> {
    let section = processes
        .lines()
        .skip_while(|line| *line != "# old workers")
        .skip(1);
    let parse = |line: &str| {
        let mut columns = line.split_whitespace();
        let pid = columns
            .next()?
            .parse()
            .ok()
            .filter(|pid| *pid > 1)
            .and_then(Pid::from_raw)?;
        // Counted from the right: HAProxy 2.4 has an additional column on the left.
        let reloads: u32 = columns.nth_back(2)?.parse().ok()?;
        Some((reloads, pid))
    };
    let mut workers: Vec<_> = section
        .take_while(|line| !line.starts_with('#'))
        .filter_map(parse)
        .collect();
    workers.sort_by_key(|(reloads, _)| *reloads);
    workers.into_iter().map(|(_, pid)| pid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_workers_are_listed_newest_first_in_both_formats() {
        for relative_pid in ["[was: 1]", ""] {
            let processes = format!(
                "#<PID> <type> <reloads> <uptime> <version>\n10 master 3 [failed: 0] 0d00h30m24s 2.6.12\n\
                 # workers\n13 worker 0 0d00h04m06s 2.6.12\n# old workers\n\
                 11 worker {relative_pid} 3 0d00h30m24s 2.6.12\n12 worker {relative_pid} 1 0d00h21m15s 2.6.12\n\
                 # programs\n14 other 0 0d00h00m01s -\n"
            );
            assert_eq!(
                parse_old_workers(&processes),
                [12, 11].map(|pid| Pid::from_raw(pid).unwrap())
            );
        }
        assert_eq!(
            parse_old_workers("# workers\n13 worker 0 0d00h04m06s 2.6.12\n"),
            []
        );
    }

    #[test]
    fn only_demoted_primaries_and_deleted_services_are_forbidden() {
        let mut routing = Routing::default();
        for backend in ["b-web", "b-db", "s-db", "b-restarted", "s-restarted"] {
            routing.insert(backend, "BACKEND", false);
        }
        routing.insert("b-web", "unhealthy", true);
        routing.insert("b-web", "healthy", false);
        routing.insert("b-db", "demoted", true);
        routing.insert("b-db", "primary", false);
        for (backend, server, is_forbidden) in [
            ("b-db", "primary", false),
            ("b-db", "demoted", true),
            ("b-db", "removed", true),
            ("b-restarted", "not-known-yet", false),
            ("b-web", "unhealthy", false),
            ("b-web", "draining", false),
            ("b-deleted", "any", true),
            ("<NONE>", "<none>", false),
        ] {
            assert_eq!(
                routing.forbids(backend, server),
                is_forbidden,
                "{backend}/{server}"
            );
        }
    }
}
