//! Copies of the hosts' audit logs, which outlive those hosts.
//!
//! ```text
//! STATE/audit-copies/HOST/audit.log    the latest entries of that host's log
//! ```
//!
//! A host sends its new entries to a few keepers: the reachable peers whose IDs follow its own. Nothing is sent while
//! nothing is logged, and the cost of an entry does not grow with the pool. Keepers change as hosts come and go, so a
//! reader asks every peer, and takes the most recent copy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use api::client::{Backoff, Client, RequestContext};
use api::{ApiError, AuditEntry, AuditPage, AuditQuery, ErrorCode};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use futures::future::join_all;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::ApiState;
use super::audit::{malformed_cursor, parse_position, with_log};
use super::audit_log::AuditLog;
use super::error::ErrorResponse;
use super::extract::{PathId, QueryParams, RawBody};
use super::peer_json::parse_from_peer;
use crate::cluster::mesh::{ClusterNetwork, PeerIdentity};
use crate::sys::fs::create_private_dir;
use crate::sys::periodic::Periodic;

const DIR_NAME: &str = "audit-copies";
const KEEPERS: usize = 3;
/// The most entries that a keeper gets to catch up.
const BACKLOG_MAX: usize = 5000;
/// What fits into one request, even if all names are of the greatest length.
const BATCH_MAX: usize = 100;
/// Of the copies of removed hosts, those with the latest entries stay.
const REMOVED_HOSTS_MAX: usize = 20;
/// How soon a change of keepers is noticed. A new entry starts a pass at once.
const PASS_INTERVAL: Duration = Duration::from_secs(2);
/// Merges a burst of entries into one request.
const PASS_DEBOUNCE: Duration = Duration::from_millis(200);
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10 * 60);

/// The copies that this host keeps. All methods block.
#[derive(Debug)]
pub struct AuditCopies {
    dir: PathBuf,
    /// Held while a copy is read, written or removed.
    lock: Mutex<()>,
}

impl AuditCopies {
    pub fn new(state_dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            dir: state_dir.join(DIR_NAME),
            lock: Mutex::default(),
        })
    }

    fn dir_of(&self, host: Uuid) -> PathBuf {
        self.dir.join(host.to_string())
    }

    fn append(&self, host: Uuid, entries: &[AuditEntry]) -> io::Result<()> {
        let _guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        let dir = self.dir_of(host);
        create_private_dir(&dir).map_err(io::Error::other)?;

        let copy = AuditLog::copy_in(&dir);
        entries.iter().try_for_each(|entry| copy.append(entry))
    }

    fn read_page(&self, host: Uuid, before: Option<u64>) -> io::Result<AuditPage> {
        let _guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);

        match AuditLog::copy_in(&self.dir_of(host)).read_page(before) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(AuditPage::default()),
            page => page,
        }
    }

    /// Removes the copies of hosts that the pool does not know, and of all but the last removed ones. `has_left` has
    /// every host that it knows.
    fn prune(&self, has_left: &BTreeMap<Uuid, bool>) -> io::Result<()> {
        let dirs = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let kept = dirs.filter_map(|dir| dir.file_name().to_str()?.parse::<Uuid>().ok());
        let (mut removed, unknown): (Vec<_>, Vec<_>) = kept
            .filter(|host| has_left.get(host) != Some(&false))
            .partition(|host| has_left.contains_key(host));

        removed.sort_by_cached_key(|host| self.read_page(*host, None).ok().as_ref().and_then(latest_time));
        let surplus = removed.into_iter().rev().skip(REMOVED_HOSTS_MAX);

        let _guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        surplus
            .chain(unknown)
            .try_for_each(|host| fs::remove_dir_all(self.dir_of(host)))
    }
}

fn latest_time(page: &AuditPage) -> Option<api::Timestamp> {
    page.entries.first().map(|entry| entry.at)
}

/// What this host knows of one peer's copy of its log.
#[derive(Debug)]
struct Keeper {
    /// The newest entry that it has. `None` if it must be asked.
    newest: Option<AuditEntry>,
    /// The log's number of appends when the copy was last complete.
    complete_at: Option<u64>,
    backoff: Backoff,
    retry_at: Option<Instant>,
}

impl Keeper {
    fn new() -> Self {
        Self {
            newest: None,
            complete_at: None,
            backoff: Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX),
            retry_at: None,
        }
    }

    fn is_usable(&self) -> bool {
        self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    /// Brings the copy up to the log's first `appends` appends at least.
    async fn update(&mut self, client: &Client, (host, log): (Uuid, &AuditLog), appends: u64) {
        if self.complete_at == Some(appends) {
            return;
        }

        // A failed request may have taken effect, so the keeper is then asked what it has.
        match send_entries(client, (host, log), self.newest.take()).await {
            Ok(newest) => {
                *self = Self {
                    newest,
                    complete_at: Some(appends),
                    ..Self::new()
                };
            }
            Err(error) => {
                tracing::debug!(%error, "cannot copy the audit log to a peer");
                self.retry_at = Some(Instant::now() + self.backoff.after_failure(Backoff::NO_JITTER));
            }
        }
    }
}

/// Sends the entries after `last`, or else those that the peer lacks. Returns the newest one that it then has.
async fn send_entries(
    client: &Client,
    (host, log): (Uuid, &AuditLog),
    last: Option<AuditEntry>,
) -> Result<Option<AuditEntry>, ApiError> {
    let context = RequestContext::generate();
    let known = match last {
        Some(last) => vec![last],
        None => {
            within_deadline(client.kept_audit(&context, host, None))
                .await?
                .entries
        }
    };
    let newest_known = known.first().cloned();

    let log = log.clone();
    let mut entries = with_log(move || log.entries_after(&known, BACKLOG_MAX)).await?;
    for batch in entries.chunks(BATCH_MAX) {
        within_deadline(client.append_kept_audit(&context, batch)).await?;
    }
    Ok(entries.pop().or(newest_known))
}

async fn within_deadline<T, E: Into<ApiError>>(
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, ApiError> {
    let timed_out = |_| {
        ApiError::new(
            ErrorCode::TimedOut,
            "the host that keeps the audit log does not respond",
        )
    };
    timeout(PEER_TIMEOUT, request)
        .await
        .map_err(timed_out)?
        .map_err(Into::into)
}

/// Returns the `candidates` whose IDs follow that of `host`, as in a ring.
fn choose_keepers(host: Uuid, candidates: &BTreeSet<Uuid>) -> Vec<Uuid> {
    let ring = candidates.range(host..).chain(candidates.range(..host));
    ring.take(KEEPERS).copied().collect()
}

/// Sends this host's log to its keepers, and prunes the copies that it keeps itself, until `cancel` fires.
pub async fn run(
    log: AuditLog,
    copies: Arc<AuditCopies>,
    network: Arc<ClusterNetwork>,
    cancel: CancellationToken,
) {
    let host = network.host_info().current().id;
    let mut appends = log.subscribe();
    let mut keepers = BTreeMap::<Uuid, Keeper>::new();
    let mut pruned_for = BTreeMap::new();

    let mut schedule = Periodic::fixed_delay(PASS_INTERVAL, &cancel);
    while schedule.next_pass_or(appends.changed()).await {
        let Ok(pool) = network.host_info().cluster_config() else {
            continue;
        };
        let has_left: BTreeMap<_, _> = (pool.members.iter())
            .map(|member| (member.machine, member.left))
            .collect();
        if has_left != pruned_for {
            // A host that has been out of the pool has dropped its copy.
            keepers.clear();
            pruned_for.clone_from(&has_left);

            let copies = Arc::clone(&copies);
            if let Err(error) = with_log(move || copies.prune(&has_left)).await {
                tracing::warn!(%error, "cannot remove the audit logs of former hosts");
            }
        }

        let count = *appends.borrow_and_update();
        let peers: BTreeMap<Uuid, Client> = network.reachable_peers().into_iter().collect();
        let usable = peers
            .keys()
            .filter(|peer| keepers.get(peer).is_none_or(Keeper::is_usable));
        let chosen = choose_keepers(host, &usable.copied().collect());
        for peer in &chosen {
            keepers.entry(*peer).or_insert_with(Keeper::new);
        }

        let updates = keepers.iter_mut().filter_map(|(peer, keeper)| {
            let client = peers.get(peer).filter(|_| chosen.contains(peer))?;
            Some(keeper.update(client, (host, &log), count))
        });
        cancel.run_until_cancelled(join_all(updates)).await;
        cancel
            .run_until_cancelled(tokio::time::sleep(PASS_DEBOUNCE))
            .await;
    }
}

/// Appends to the copy of the calling host's log.
pub async fn append(
    State(api): State<ApiState>,
    Extension(caller): Extension<PeerIdentity>,
    body: RawBody,
) -> Result<StatusCode, ErrorResponse> {
    let not_a_member = || ApiError::new(ErrorCode::NotAllowed, "the calling host has left the pool");
    let host = api
        .cluster_network
        .caller_host(&caller)
        .ok_or_else(not_a_member)?;

    let entries: Vec<AuditEntry> = parse_from_peer(&body)?;
    with_log(move || api.audit_copies.append(host, &entries)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns a page of the copy that this host keeps.
pub async fn kept_page(
    State(api): State<ApiState>,
    PathId(host): PathId,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<Json<AuditPage>, ErrorResponse> {
    let before = query.before.as_deref().map(parse_position).transpose()?;
    Ok(Json(
        with_log(move || api.audit_copies.read_page(host, before)).await?,
    ))
}

/// Returns a page of the pool's most recent copy. Positions differ between copies, so a cursor is `KEEPER.POSITION`.
pub async fn page(
    State(api): State<ApiState>,
    PathId(host): PathId,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<Json<AuditPage>, ErrorResponse> {
    let (keeper, mut page) = match query.before {
        Some(cursor) => {
            let (keeper, position) = cursor.split_once('.').ok_or_else(malformed_cursor)?;
            let keeper = keeper.parse().map_err(|_| malformed_cursor())?;
            (
                keeper,
                read_from(&api, keeper, host, Some(parse_position(position)?)).await?,
            )
        }
        None => most_recent_copy(&api, host).await?,
    };

    page.earlier = page.earlier.map(|position| format!("{keeper}.{position}"));
    Ok(Json(page))
}

/// Returns the keeper whose copy has the latest entry, and its first page.
async fn most_recent_copy(api: &ApiState, host: Uuid) -> Result<(Uuid, AuditPage), ApiError> {
    let network = &api.cluster_network;
    let this_host = network.host_info().current().id;
    let own = (this_host, read_from(api, this_host, host, None).await?);

    let peers = network
        .reachable_peers()
        .into_iter()
        .filter(|(peer, _)| *peer != host);
    let others = peers.map(|(peer, _)| async move {
        let page = network.unless_off(peer, read_from(api, peer, host, None)).await?;
        Some((peer, page.ok()?))
    });

    let others = join_all(others).await.into_iter().flatten();
    Ok(others.fold(own, |best, other| {
        std::cmp::max_by_key(other, best, |(_, page)| latest_time(page))
    }))
}

async fn read_from(
    api: &ApiState,
    keeper: Uuid,
    host: Uuid,
    before: Option<u64>,
) -> Result<AuditPage, ApiError> {
    if keeper == api.cluster_network.host_info().current().id {
        let copies = Arc::clone(&api.audit_copies);
        return with_log(move || copies.read_page(host, before)).await;
    }

    let client = api.cluster_network.peer(keeper)?.client;
    within_deadline(client.kept_audit(&RequestContext::generate(), host, before)).await
}

#[cfg(test)]
mod tests {
    use api::{AuditAction, Timestamp};

    use super::*;

    fn entry(second: i64) -> AuditEntry {
        AuditEntry {
            at: Timestamp::from_unix_ms(second * 1000).unwrap(),
            login: "ada".to_owned(),
            action: AuditAction::InstanceStart,
            subject: Some("shop".repeat(50)),
            accepted: true,
            request_id: "click-1".to_owned(),
        }
    }

    #[test]
    fn keepers_follow_the_host_in_a_ring() {
        let ids = |numbers: &[u128]| numbers.iter().copied().map(Uuid::from_u128).collect::<Vec<_>>();
        let peers = ids(&[1, 2, 3, 5, 6]).into_iter().collect();

        assert_eq!(choose_keepers(Uuid::from_u128(4), &peers), ids(&[5, 6, 1]));
    }

    #[test]
    fn copy_is_bounded_and_keeps_the_latest_entries() {
        let dir = tempfile::tempdir().unwrap();
        let (copies, host) = (AuditCopies::new(dir.path()), Uuid::from_u128(1));
        copies
            .append(host, &(0..12_000).map(entry).collect::<Vec<_>>())
            .unwrap();

        let files = fs::read_dir(copies.dir_of(host)).unwrap();
        let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(bytes < (2 << 20) + 1024, "{bytes}");
        assert_eq!(copies.read_page(host, None).unwrap().entries[0], entry(11_999));
    }

    #[test]
    fn only_members_and_the_last_removed_hosts_keep_their_copies() {
        let dir = tempfile::tempdir().unwrap();
        let copies = AuditCopies::new(dir.path());
        let host = |number: u8| Uuid::from_u128(number.into());
        for number in 0..=23 {
            copies.append(host(number), &[entry(number.into())]).unwrap();
        }

        // Host 0 is a member, and the pool does not know host 23.
        let has_left = (0..23).map(|number| (host(number), number > 0)).collect();
        copies.prune(&has_left).unwrap();

        let is_gone = |number: &u8| copies.read_page(host(*number), None).unwrap().entries.is_empty();
        assert_eq!((0..=23).filter(is_gone).collect::<Vec<_>>(), [1, 2, 23]);
    }
}
