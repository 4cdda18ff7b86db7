//! etcd client for the cluster store. Uses etcd's HTTP/JSON gateway on whichever member responds.
//!
//! The gateway omits fields that are false, zero or empty, and encodes numbers as strings. Source: etcd.io,
//! "gRPC gateway".

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use serde_json::{Value, json};

use super::StoreError;
use super::members::{EtcdMember, EtcdVersion, ListedMember, MemberChange};
use crate::cluster::mesh::{EtcdCredentials, PinnedCertificates, client_config_from_der, fingerprint};
use crate::network::ETCD_CLIENT_PORT;

/// Overall timeout for a request. Long enough for a leader whose disk takes two seconds per write.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// Delay before the next member is tried in parallel. A request made while etcd has no leader never
/// completes.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
/// Timeout for a member's status, which it reports from memory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Limit on the response size. A thousand instances take a third of a megabyte.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// What a member reports about itself.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemberStatus {
    header: StatusHeader,
    leader: Option<String>,
    is_learner: bool,
    db_size: String,
    db_size_in_use: String,
    version: String,
}

#[derive(Debug, Default, Deserialize)]
struct StatusHeader {
    member_id: Option<String>,
}

impl MemberStatus {
    /// Returns the version of the member's program.
    pub fn version(&self) -> Option<EtcdVersion> {
        EtcdVersion::find_in(&self.version)
    }

    /// Returns whether the member follows a leader, and has a vote.
    pub fn is_voting(&self) -> bool {
        self.leader.is_some() && !self.is_learner
    }

    /// Returns whether the member is itself the leader.
    pub fn is_leader(&self) -> bool {
        self.leader.is_some() && self.leader == self.header.member_id
    }

    /// Returns the size of the member's database file, and how much of it holds data, in bytes.
    pub fn database_bytes(&self) -> Option<(u64, u64)> {
        self.db_size.parse().ok().zip(self.db_size_in_use.parse().ok())
    }
}

/// A precondition of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnCondition<'a> {
    /// The key has this value.
    Equals(&'a str, &'a str),
    /// The key was last modified at this revision.
    Unchanged(&'a str, i64),
    /// The key does not exist.
    Absent(&'a str),
}

/// A write within a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnWrite<'a> {
    /// Sets a key's value.
    Put(&'a str, String),
    /// Deletes a key.
    Delete(&'a str),
}

/// A key's value and modification revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreEntry {
    /// The value.
    pub value: String,
    /// The revision of its last change.
    pub revision: i64,
}

/// All entries in the store, by key.
pub type StoreContents = BTreeMap<String, StoreEntry>;

/// Client for the cluster store.
#[derive(Debug)]
pub struct EtcdClient {
    http: reqwest::Client,
    certificate: Vec<u8>,
    members: Vec<EtcdMember>,
    /// Index of the member that responded last, which is tried first.
    preferred: AtomicUsize,
}

impl EtcdClient {
    /// Creates a client for these members.
    ///
    /// # Errors
    /// Fails if the credentials are corrupt.
    pub fn new(credentials: &EtcdCredentials, members: Vec<EtcdMember>) -> Result<Self, StoreError> {
        let pinned = members.iter().map(|member| fingerprint(&member.certificate));
        let pinned = PinnedCertificates::new(pinned.collect::<BTreeSet<_>>());
        let tls = client_config_from_der(credentials.certificate(), credentials.key(), pinned)?;
        let http = http_client::direct_builder()
            .no_proxy()
            .http1_only()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            .build();
        // Prefer the local member, which is reachable whenever this host is up.
        let local_index = members
            .iter()
            .position(|member| member.address == credentials.address);
        Ok(Self {
            http: http.map_err(|error| StoreError::Unreachable {
                reason: root_cause(&error),
            })?,
            certificate: credentials.certificate(),
            members,
            preferred: AtomicUsize::new(local_index.unwrap_or_default()),
        })
    }

    /// Returns whether this client was created with these credentials and members.
    pub fn matches(&self, credentials: &EtcdCredentials, members: &[EtcdMember]) -> bool {
        self.members == members && self.certificate == credentials.certificate()
    }

    /// Applies `writes` if all `conditions` hold, and returns whether they did. Either way, the same
    /// transaction reads the entire store.
    ///
    /// # Errors
    /// Fails if no member responds in time. The writes may still have been applied.
    pub async fn transact(
        &self,
        conditions: &[TxnCondition<'_>],
        writes: &[TxnWrite<'_>],
    ) -> Result<(bool, StoreContents), StoreError> {
        let read = json!({"requestRange": {"key": ALL_KEYS, "range_end": ALL_KEYS}});
        let mut success: Vec<Value> = writes.iter().map(encode_write).collect();
        success.push(read.clone());
        let request = json!({
            "compare": conditions.iter().map(encode_condition).collect::<Vec<_>>(),
            "success": success,
            "failure": [read],
        });
        let txn = self.request("/v3/kv/txn", Some(&request.to_string())).await?;
        let txn: TxnResponse = serde_json::from_slice(&txn)?;
        let pairs = txn
            .responses
            .into_iter()
            .filter_map(|operation| operation.response_range);
        let entries = pairs.flat_map(|range| range.kvs).filter_map(KeyValue::decode);
        Ok((txn.succeeded, entries.collect()))
    }

    /// Reads one member's copy of the store, which may be stale but needs no leader. Source: etcd.io, "etcd
    /// API", `serializable`.
    pub async fn read_stale(&self) -> Result<StoreContents, StoreError> {
        let request = json!({"key": ALL_KEYS, "range_end": ALL_KEYS, "serializable": true});
        let response = self.request("/v3/kv/range", Some(&request.to_string())).await?;
        let range: RangeResponse = serde_json::from_slice(&response)?;
        Ok(range.kvs.into_iter().filter_map(KeyValue::decode).collect())
    }

    /// Returns etcd's current member list.
    pub async fn list_members(&self) -> Result<Vec<ListedMember>, StoreError> {
        #[derive(Deserialize)]
        struct MemberListResponse {
            #[serde(default)]
            members: Vec<ListedMember>,
        }
        let response = self.request("/v3/cluster/member/list", Some("{}")).await?;
        let response: MemberListResponse = serde_json::from_slice(&response)?;
        Ok(response.members)
    }

    /// Applies one membership change.
    ///
    /// # Errors
    /// Fails if etcd is not ready for the change, or no member responds in time.
    pub async fn change_members(&self, change: &MemberChange) -> Result<(), StoreError> {
        let (path, request) = match change {
            MemberChange::Remove(id) => ("remove", json!({"ID": id})),
            // A learner cannot vote until it has caught up.
            MemberChange::Add(url) => ("add", json!({"peerURLs": [url], "isLearner": true})),
            MemberChange::Promote(id) => ("promote", json!({"ID": id})),
        };
        let path = format!("/v3/cluster/member/{path}");
        self.request(&path, Some(&request.to_string())).await.map(drop)
    }

    /// Returns one member's status, or `None` if it does not respond.
    pub async fn member_status(&self, member: &EtcdMember) -> Option<MemberStatus> {
        let request = self.request_member(member, "/v3/maintenance/status", Some("{}"));
        let response = tokio::time::timeout(STATUS_TIMEOUT, request).await;
        serde_json::from_slice(&response.ok()?.ok()?).ok()
    }

    /// Shrinks one member's database file. The member serves no request meanwhile.
    pub async fn defragment(&self, member: &EtcdMember) -> Result<(), StoreError> {
        let request = self.request_member(member, "/v3/maintenance/defragment", Some("{}"));
        let response = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
        let response = response.unwrap_or_else(|_| Err("the defragmentation is taking long".to_owned()));
        response
            .map(drop)
            .map_err(|reason| StoreError::Unreachable { reason })
    }

    /// Returns the cluster version, which is that of the oldest member and never decreases.
    pub async fn cluster_version(&self) -> Result<Option<EtcdVersion>, StoreError> {
        #[derive(Deserialize)]
        struct VersionResponse {
            etcdcluster: String,
        }
        let response: VersionResponse = serde_json::from_slice(&self.request("/version", None).await?)?;
        Ok(EtcdVersion::find_in(&response.etcdcluster))
    }

    /// Sends a hedged request and returns the first successful response.
    async fn request(&self, path: &str, body: Option<&str>) -> Result<Vec<u8>, StoreError> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.members.len());
        let attempt = |number: usize| async move {
            let index = (first + number) % count.max(1);
            let member = self.members.get(index).ok_or("no members are configured")?;
            let response = self.request_member(member, path, body).await?;
            self.preferred.store(index, Ordering::Relaxed);
            Ok(response)
        };
        let response = hedged(attempt, count).await;
        response.map_err(|reason| StoreError::Unreachable { reason })
    }

    async fn request_member(
        &self,
        member: &EtcdMember,
        path: &str,
        body: Option<&str>,
    ) -> Result<Vec<u8>, String> {
        let url = format!("https://{}:{ETCD_CLIENT_PORT}{path}", member.address);
        let request = match body {
            Some(body) => self.http.post(url).body(body.to_owned()),
            None => self.http.get(url),
        };
        let sent = request.send().await;
        let mut response = sent.map_err(|error| root_cause(&error))?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > RESPONSE_BYTES_MAX {
                return Err(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes"));
            }
        }
        if response.status().is_success() {
            Ok(bytes)
        } else {
            let excerpt: String = String::from_utf8_lossy(&bytes).chars().take(200).collect();
            Err(format!("{}: {excerpt}", response.status()))
        }
    }
}

/// Runs numbered attempts and returns the first success. A slow attempt continues alongside the next:
/// cancelling it would fail on a store that is merely slow, and waiting for it would waste seconds on a host
/// that is down. Fails once `member_count` attempts have failed and none is pending.
async fn hedged<T, Attempt>(attempt: impl Fn(usize) -> Attempt, member_count: usize) -> Result<T, String>
where
    Attempt: Future<Output = Result<T, String>>,
{
    let race = async {
        let (mut pending, mut number) = (FuturesUnordered::new(), 0);
        loop {
            pending.push(attempt(number));
            number += 1;
            let hedge_at = tokio::time::Instant::now() + HEDGE_DELAY;
            while let Ok(Some(result)) = tokio::time::timeout_at(hedge_at, pending.next()).await {
                if result.is_ok() || (pending.is_empty() && number >= member_count) {
                    return result;
                }
            }
        }
    };
    let result = tokio::time::timeout(REQUEST_TIMEOUT, race).await;
    result.unwrap_or_else(|_| Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs())))
}

/// The key `\0` in Base64. As a key it is the lowest; as a range end it selects every key from the start of
/// the range. Source: etcd.io, "etcd API", key ranges.
const ALL_KEYS: &str = "AA==";

fn encode_condition(condition: &TxnCondition<'_>) -> Value {
    let key = |key: &str| STANDARD.encode(key);
    match condition {
        TxnCondition::Equals(name, value) => {
            json!({"key": key(name), "target": "VALUE", "result": "EQUAL", "value": STANDARD.encode(value)})
        }
        TxnCondition::Unchanged(name, revision) => {
            json!({"key": key(name), "target": "MOD", "result": "EQUAL", "mod_revision": revision.to_string()})
        }
        TxnCondition::Absent(name) => {
            json!({"key": key(name), "target": "CREATE", "result": "EQUAL", "create_revision": "0"})
        }
    }
}

fn encode_write(write: &TxnWrite<'_>) -> Value {
    match write {
        TxnWrite::Put(key, value) => {
            json!({"requestPut": {"key": STANDARD.encode(key), "value": STANDARD.encode(value)}})
        }
        TxnWrite::Delete(key) => json!({"requestDeleteRange": {"key": STANDARD.encode(key)}}),
    }
}

/// Returns the innermost cause; the outer errors only report that a request failed.
fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

#[derive(Deserialize)]
struct TxnResponse {
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<OperationResponse>,
}

#[derive(Deserialize)]
struct OperationResponse {
    response_range: Option<RangeResponse>,
}

#[derive(Deserialize)]
struct RangeResponse {
    #[serde(default)]
    kvs: Vec<KeyValue>,
}

#[derive(Deserialize)]
struct KeyValue {
    key: String,
    #[serde(default)]
    value: String,
    mod_revision: String,
}

impl KeyValue {
    fn decode(self) -> Option<(String, StoreEntry)> {
        let text = |text: &str| String::from_utf8(STANDARD.decode(text).ok()?).ok();
        let entry = StoreEntry {
            value: text(&self.value)?,
            revision: self.mod_revision.parse().ok()?,
        };
        Some((text(&self.key)?, entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_etcd_transaction_response() {
        // The response of etcd 3.4.23 to a transaction whose condition holds.
        let txn = r#"{"header":{"cluster_id":"1","member_id":"2","revision":"7","raft_term":"2"},"succeeded":true,"responses":[
            {"response_put":{"header":{"revision":"7"}}},
            {"response_range":{"header":{"revision":"7"},"kvs":[
                {"key":"ZXBvY2gvYQ==","create_revision":"3","mod_revision":"7","version":"2","value":"Mg=="},
                {"key":"ZW1wdHk=","create_revision":"3","mod_revision":"3","version":"1"}],"count":"2"}}]}"#;
        let txn: TxnResponse = serde_json::from_str(txn).unwrap();
        let pairs = txn
            .responses
            .into_iter()
            .filter_map(|operation| operation.response_range);
        let entries: StoreContents = pairs
            .flat_map(|range| range.kvs)
            .filter_map(KeyValue::decode)
            .collect();
        assert!(txn.succeeded);
        assert_eq!(
            entries["epoch/a"],
            StoreEntry {
                value: "2".to_owned(),
                revision: 7
            }
        );
        assert_eq!(entries["empty"].value, "");
        let failed: TxnResponse = serde_json::from_str(r#"{"responses":[{"response_range":{}}]}"#).unwrap();
        assert!(!failed.succeeded);
    }

    /// Simulates three members, each with a latency in milliseconds and whether it succeeds. Returns the
    /// winning attempt and the elapsed milliseconds.
    async fn run_hedged(members: [(u64, bool); 3]) -> (Option<usize>, u128) {
        let attempt = |number: usize| async move {
            let (latency_ms, succeeds) = members[number % 3];
            tokio::time::sleep(Duration::from_millis(latency_ms)).await;
            succeeds.then_some(number).ok_or_else(String::new)
        };
        let started_at = tokio::time::Instant::now();
        (hedged(attempt, 3).await.ok(), started_at.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn hedging_tolerates_slow_and_failed_members() {
        let (quick, slow, down, failing) = ((10, true), (4_500, true), (60_000, false), (10, false));
        assert_eq!(run_hedged([slow; 3]).await, (Some(0), 4_500));
        assert_eq!(run_hedged([slow, failing, failing]).await, (Some(0), 4_500));
        assert_eq!(run_hedged([down, quick, quick]).await, (Some(1), 1_010));
        assert_eq!(run_hedged([failing, failing, quick]).await, (Some(2), 30));
        assert_eq!(run_hedged([failing; 3]).await, (None, 30));
        assert_eq!(run_hedged([down; 3]).await, (None, REQUEST_TIMEOUT.as_millis()));
    }
}
