//! Lets one host fetch an image from outside the pool while the others wait and then copy it.
//!
//! The hosts need no coordinator. Each raises its claim before it looks at the others', so of two that start together
//! at least one sees the other; the one with the higher ID then withdraws. A host that cannot be asked does not count,
//! which at worst costs a second download.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use api::client::{Client, RequestContext};
use api::{DownloadStep, OriginFetch, OriginFetchStage};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::DownloadManager;
use crate::images::digest::Sha256Hex;
use crate::sys::architecture::is_arm;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STALLED_POLL_INTERVAL: Duration = Duration::from_secs(2);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// A client asks the hosts one after another, so a download that has just ended elsewhere is the one it means.
const RECENT: Duration = Duration::from_secs(5);
/// How long the others can learn of a finished download.
const RESULT_RETENTION: Duration = Duration::from_secs(60);

/// This host's part in fetching one image.
#[derive(Debug)]
pub(super) struct FetchRecord {
    fetch: OriginFetch,
    since: Instant,
}

/// What a host does after it has looked at the others.
#[derive(Debug, PartialEq, Eq)]
enum NextStep {
    Copy(String),
    /// Withdraw any claim, and wait for this host.
    Follow(Uuid),
    /// Keep the claim until a host with a higher ID has withdrawn its own or started.
    Hold,
    Fetch,
}

fn next_step(host: Uuid, waited: Duration, others: &[(Uuid, OriginFetchStage)]) -> NextStep {
    let recent = others.iter().find_map(|(_, stage)| match stage {
        OriginFetchStage::Finished { digest, age_ms }
            if Duration::from_millis(*age_ms) <= waited + RECENT =>
        {
            Some(digest)
        }
        _ => None,
    });
    if let Some(digest) = recent {
        return NextStep::Copy(digest.clone());
    }

    let running = others
        .iter()
        .find(|(_, stage)| *stage == OriginFetchStage::Running);
    let claims = others
        .iter()
        .filter(|(_, stage)| *stage == OriginFetchStage::Claimed);
    match (running, claims.map(|(other, _)| *other).min()) {
        (Some((other, _)), _) => NextStep::Follow(*other),
        (None, Some(other)) if other < host => NextStep::Follow(other),
        (None, Some(_)) => NextStep::Hold,
        (None, None) => NextStep::Fetch,
    }
}

/// One download's place in the queue for the origin. Dropping it withdraws its claim.
pub(super) struct OriginTurn {
    downloads: Arc<DownloadManager>,
    image: String,
    /// A fingerprint, because a URL can contain a password.
    source: String,
    /// Whether any version of the image will do.
    takes_any: bool,
    /// The checksum of the requested file. An image that was made from that file will do.
    file_digest: Option<String>,
    started: Instant,
}

impl OriginTurn {
    pub(super) fn new(
        downloads: &Arc<DownloadManager>,
        image: &str,
        request: &api::DownloadImage,
        takes_any: bool,
    ) -> Self {
        // The same request yields another image on another architecture.
        let source = serde_json::to_vec(&(request, is_arm())).unwrap_or_default();
        Self {
            downloads: Arc::clone(downloads),
            image: image.to_owned(),
            source: Sha256Hex::compute(&source).into(),
            takes_any,
            file_digest: request.digest.clone(),
            started: Instant::now(),
        }
    }

    /// Returns the digest of a version to copy, or `None` once this host is the one to fetch the image.
    pub(super) async fn wait(&self) -> Option<String> {
        loop {
            self.set_stage(Some(OriginFetchStage::Claimed));
            match self.look(None).await {
                NextStep::Copy(digest) => {
                    self.set_stage(None);
                    return Some(digest);
                }
                NextStep::Follow(leader) => {
                    self.set_stage(None);
                    sleep(POLL_INTERVAL).await;
                    while self.look(Some(leader)).await == NextStep::Follow(leader) {
                        sleep(POLL_INTERVAL).await;
                    }
                }
                NextStep::Hold => sleep(POLL_INTERVAL / 10).await,
                NextStep::Fetch => return None,
            }
        }
    }

    /// Returns once another host has the image while this one is between two failed attempts.
    pub(super) async fn wait_for_rescue(&self) -> String {
        loop {
            sleep(STALLED_POLL_INTERVAL).await;
            if self.downloads.is_stalled(&self.image)
                && let NextStep::Copy(digest) = self.look(None).await
                && self.downloads.is_stalled(&self.image)
            {
                return digest;
            }
        }
    }

    /// Asks all other hosts, or only one.
    async fn look(&self, only: Option<Uuid>) -> NextStep {
        let Some(peers) = self.downloads.peers() else {
            return NextStep::Fetch;
        };
        if let Some(offer) = self.downloads.offer(&self.image).await
            && self.accepts(&offer.image)
        {
            return NextStep::Copy(offer.image.digest);
        }

        let mut queries = Vec::new();
        for (host, client) in peers.reachable() {
            if only.is_none_or(|only| only == host) {
                queries.push(self.ask(host, client));
            }
        }
        let others: Vec<_> = join_all(queries).await.into_iter().flatten().collect();
        next_step(peers.host(), self.started.elapsed(), &others)
    }

    fn accepts(&self, image: &api::Image) -> bool {
        let digests = image.origin.as_ref().zip(self.file_digest.as_ref());
        self.takes_any || digests.is_some_and(|(origin, wanted)| origin.digest.eq_ignore_ascii_case(wanted))
    }

    async fn ask(&self, host: Uuid, client: Client) -> Option<(Uuid, OriginFetchStage)> {
        let context = RequestContext::generate();
        let fetch = timeout(QUERY_TIMEOUT, client.origin_fetch(&context, &self.image))
            .await
            .ok()?
            .ok()??;
        (fetch.source == self.source).then_some((host, fetch.stage))
    }

    pub(super) fn set_stage(&self, stage: Option<OriginFetchStage>) {
        let mut records = self
            .downloads
            .fetches
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        records.retain(|image, record| *image != self.image && !record.has_expired());

        if let Some(stage) = stage {
            let source = self.source.clone();
            let fetch = OriginFetch { source, stage };
            records.insert(
                self.image.clone(),
                FetchRecord {
                    fetch,
                    since: Instant::now(),
                },
            );
        }
    }
}

impl Drop for OriginTurn {
    fn drop(&mut self) {
        let mut records = self
            .downloads
            .fetches
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        records.retain(|image, record| *image != self.image || record.is_finished());
    }
}

impl FetchRecord {
    fn is_finished(&self) -> bool {
        matches!(self.fetch.stage, OriginFetchStage::Finished { .. })
    }

    fn has_expired(&self) -> bool {
        self.is_finished() && self.since.elapsed() > RESULT_RETENTION
    }
}

impl DownloadManager {
    /// Returns whether a download waits to retry.
    fn is_stalled(&self, image: &str) -> bool {
        let status = self.lock_entries().get(image).map(|entry| entry.status.to_api());
        status.is_some_and(|status| status.step == DownloadStep::Waiting && status.problem.is_some())
    }

    /// Returns this host's part in fetching an image. It has none while it cannot reach the origin, so that another
    /// host tries.
    pub fn origin_fetch(&self, image: &str) -> Option<OriginFetch> {
        let has_problem = self
            .lock_entries()
            .get(image)
            .is_some_and(|entry| entry.status.to_api().problem.is_some());
        let records = self.fetches.lock().unwrap_or_else(PoisonError::into_inner);
        let record = records
            .get(image)
            .filter(|record| record.is_finished() || !has_problem)?;

        let mut fetch = record.fetch.clone();
        if let OriginFetchStage::Finished { age_ms, .. } = &mut fetch.stage {
            *age_ms = record.since.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
        }
        Some(fetch)
    }
}

#[cfg(test)]
mod tests {
    use super::OriginFetchStage::{Claimed, Finished, Running};
    use super::*;

    fn step_of_host_2(others: &[(u128, OriginFetchStage)]) -> NextStep {
        let others: Vec<_> = others
            .iter()
            .map(|(host, stage)| (Uuid::from_u128(*host), stage.clone()))
            .collect();
        next_step(Uuid::from_u128(2), Duration::from_secs(30), &others)
    }

    #[test]
    fn host_fetches_only_when_it_sees_no_other_claim() {
        assert_eq!(step_of_host_2(&[]), NextStep::Fetch);
        assert_eq!(step_of_host_2(&[(3, Claimed)]), NextStep::Hold);
        assert_eq!(
            step_of_host_2(&[(3, Claimed), (1, Claimed)]),
            NextStep::Follow(Uuid::from_u128(1))
        );
        assert_eq!(
            step_of_host_2(&[(1, Claimed), (3, Running)]),
            NextStep::Follow(Uuid::from_u128(3))
        );
    }

    #[test]
    fn download_that_ended_well_before_the_request_is_not_reused() {
        let finished = |age_ms| Finished {
            digest: "d".to_owned(),
            age_ms,
        };

        assert_eq!(
            step_of_host_2(&[(1, finished(29_000))]),
            NextStep::Copy("d".to_owned())
        );
        assert_eq!(step_of_host_2(&[(1, finished(50_000))]), NextStep::Fetch);
    }
}
