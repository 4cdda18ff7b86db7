//! The hosts of the pool that a command has connected to, and requests to all of them.

use std::time::Duration;

use api::client::ClientError;
use api::{ApiError, ClusterConfig, ErrorCode, HostInfo};
use futures::FutureExt as _;

use super::client::{AgentClient, RequestError};
use super::{error_chain, print_notice};

/// How long the hosts get to respond before the connected one is asked which of them are off.
const PROBE_DELAY: Duration = Duration::from_millis(200);

/// A host's response, or why there is none.
pub(super) type HostResult<T> = (AgentClient, Result<T, RequestError>);

impl AgentClient {
    /// Returns the connected host and its peers on the cluster network, ordered by name.
    pub(super) fn hosts(&self) -> Vec<Self> {
        let entry = self.entry_host();
        let peers = self.entry_info().links.iter().flat_map(|status| &status.machines);

        // The status of the cluster network lists a removed host for a few more seconds.
        let peers = peers.filter(|peer| !self.has_left(peer.machine));

        let mut hosts: Vec<Self> = peers.map(|peer| self.for_host(peer.machine)).collect();
        hosts.push(entry);
        hosts.sort_by(|left, right| left.host_name().cmp(right.host_name()));
        hosts
    }

    /// Reads from all hosts at once, or only from the one given with `--on`. Does not wait for a host that is off.
    ///
    /// # Errors
    /// Fails if this host fails. The failure of a peer is returned as its result.
    pub(super) async fn try_each_host<T>(
        &self,
        call: impl AsyncFn(&Self) -> Result<T, ClientError>,
    ) -> Result<Vec<HostResult<T>>, RequestError> {
        let hosts = self.targets();
        let responses = self.read_hosts(&hosts, call).await;
        self.pair_with_hosts(hosts, responses)
    }

    /// Reads from `hosts` at once, and returns the responses in the same order. Does not wait for a host that is off.
    pub(super) async fn read_hosts<T>(
        &self,
        hosts: &[Self],
        call: impl AsyncFn(&Self) -> Result<T, ClientError>,
    ) -> Vec<Result<T, ClientError>> {
        let entry = self.entry_host();
        let probe = async {
            tokio::time::sleep(PROBE_DELAY).await;
            // If the probe fails, each request runs into its own time limit.
            entry
                .client
                .unresponsive_hosts(&entry.context)
                .await
                .unwrap_or_default()
        };
        let unresponsive = Box::pin(probe).shared();

        let call_unless_off = async |host: &Self| {
            let found_off = async {
                if unresponsive
                    .clone()
                    .await
                    .iter()
                    .all(|off| off.id != host.host_id())
                {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                biased;
                response = call(host) => response,
                () = found_off => Err(ClientError::Refused {
                    operation: "reach the host",
                    status: 502,
                    error: ApiError::new(ErrorCode::Unreachable, "it is off, or cut off from the cluster network"),
                }),
            }
        };
        Box::pin(futures::future::join_all(hosts.iter().map(&call_unless_off))).await
    }

    /// Like [`try_each_host`](Self::try_each_host), but never abandons a request, which may be taking effect.
    pub(super) async fn change_each_host<T>(
        &self,
        call: impl AsyncFn(&Self) -> Result<T, ClientError>,
    ) -> Result<Vec<HostResult<T>>, RequestError> {
        let hosts = self.targets();
        let responses = futures::future::join_all(hosts.iter().map(|host| call(host))).await;
        self.pair_with_hosts(hosts, responses)
    }

    fn targets(&self) -> Vec<Self> {
        if self.is_pinned() {
            vec![self.clone()]
        } else {
            self.hosts()
        }
    }

    fn pair_with_hosts<T>(
        &self,
        hosts: Vec<Self>,
        responses: Vec<Result<T, ClientError>>,
    ) -> Result<Vec<HostResult<T>>, RequestError> {
        let mut results = Vec::new();
        for (host, response) in hosts.into_iter().zip(responses) {
            match response.map_err(|err| host.wrap_error(err)) {
                Err(error) if host.host_id() == self.host_id() => return Err(error),
                result => results.push((host, result)),
            }
        }
        Ok(results)
    }

    /// Like [`try_each_host`](Self::try_each_host), but leaves out the peers that fail, with a warning.
    pub(super) async fn on_each_host<T>(
        &self,
        call: impl AsyncFn(&Self) -> Result<T, ClientError>,
    ) -> Result<Vec<(Self, T)>, RequestError> {
        let (responses, failures) = partition(self.try_each_host(call).await?);
        failures.iter().for_each(warn_skipped);
        Ok(responses)
    }

    /// Like [`on_each_host`](Self::on_each_host) for a request that returns a list. Pairs each item with its host.
    pub(super) async fn list_on_each_host<T>(
        &self,
        call: impl AsyncFn(&Self) -> Result<Vec<T>, ClientError>,
    ) -> Result<Vec<(Self, T)>, RequestError> {
        Ok(flatten(Box::pin(self.on_each_host(call)).await?))
    }

    /// Like [`on_each_host`](Self::on_each_host), for a decision that needs every response. If a peer fails, the
    /// error says so and ends with `remedy`.
    pub(super) async fn on_all_hosts<T>(
        &self,
        call: impl AsyncFn(&Self) -> Result<T, ClientError>,
        remedy: &str,
    ) -> Result<Vec<(Self, T)>, RequestError> {
        let (responses, failures) = partition(Box::pin(self.try_each_host(call)).await?);
        let Some(failure) = failures.first() else {
            return Ok(responses);
        };
        let message = format!("a host does not respond ({}); {remedy}", error_chain(failure));
        Err(super::refusal(ErrorCode::Unreachable, message))
    }

    /// Fetches this host's current cluster configuration.
    pub(super) async fn fetch_pool(&self) -> Result<ClusterConfig, RequestError> {
        let pool = self.client.pool(&self.context).await;
        pool.map_err(|err| self.wrap_error(err))
    }

    /// Fetches this host's current properties.
    pub(super) async fn fetch_info(&self) -> Result<HostInfo, RequestError> {
        let info = self.client.host(&self.context).await;
        info.map_err(|err| self.wrap_error(err))
    }
}

/// Pairs each item of the hosts' lists with its host.
pub(super) fn flatten<T>(lists: Vec<(AgentClient, Vec<T>)>) -> Vec<(AgentClient, T)> {
    let lists = lists.into_iter();
    let items = lists.flat_map(|(host, items)| items.into_iter().map(move |item| (host.clone(), item)));
    items.collect()
}

/// Separates the hosts that responded from the errors of the others.
pub(super) fn partition<T>(results: Vec<HostResult<T>>) -> (Vec<(AgentClient, T)>, Vec<RequestError>) {
    let (mut responses, mut failures) = (Vec::new(), Vec::new());
    for (host, result) in results {
        match result {
            Ok(response) => responses.push((host, response)),
            Err(error) => failures.push(error),
        }
    }
    (responses, failures)
}

pub(super) fn warn_skipped(error: &RequestError) {
    print_notice(&format!("warning: skipping {}", error_chain(error)));
}

/// Fails unless a change has reached every host. All failures are reported.
pub(super) fn require_all<T>(results: Vec<HostResult<T>>) -> Result<(), RequestError> {
    let (_, mut failures) = partition(results);
    let Some(last) = failures.pop() else {
        return Ok(());
    };
    print_notice("the command failed on some hosts and took effect on the others; repeat it later");
    for failure in &failures {
        print_notice(&error_chain(failure));
    }
    Err(last)
}
