//! Enables high availability.

use std::time::Duration;

use api::client::{Client, ClientError, RequestContext};
use api::{ClusterConfig, STORE_HOSTS_MIN};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// Time for the etcd certificate of a host that has just joined to reach the others.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A host on the cluster network that responds. The better voter sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    /// A laptop may leave the network.
    pub is_portable: bool,
    /// So may the computer that the user works on.
    pub is_local: bool,
    pub name: String,
    pub id: Uuid,
}

/// Returns the hosts that should run the cluster store, or else how few candidates there are. The `witness`
/// container votes if the hosts are too few.
pub fn choose_voters(mut candidates: Vec<Candidate>, witness: Option<Uuid>) -> Result<Vec<Uuid>, usize> {
    candidates.sort();
    let mut voters: Vec<Uuid> = candidates
        .iter()
        .map(|candidate| candidate.id)
        .chain(witness)
        .collect();
    if voters.len() < STORE_HOSTS_MIN {
        return Err(candidates.len());
    }

    voters.truncate(planner::ha::voting_host_count(candidates.len()));
    Ok(voters)
}

/// Starts the cluster store on `voters`, once `agent` has their certificates.
pub async fn enable(agent: &Client, context: &RequestContext, voters: Vec<Uuid>) -> Result<(), ClientError> {
    let lacks_certificate = |pool: ClusterConfig| {
        let mut links = voters
            .iter()
            .filter_map(|voter| pool.member(*voter)?.link.as_ref());
        links.any(|link| link.store_certificate.is_none())
    };
    // If a certificate does not arrive, the agent's refusal names the host.
    let deadline = Instant::now() + CERTIFICATE_TIMEOUT;
    while Instant::now() < deadline && agent.pool(context).await.is_ok_and(lacks_certificate) {
        sleep(POLL_INTERVAL).await;
    }
    agent.enable_ha(context, voters).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn laptops_and_then_the_local_host_vote_only_if_they_are_needed() {
        let hosts = [(true, false), (false, true), (false, false), (false, false)];
        let candidates = (0..)
            .zip(hosts)
            .map(|(number, (is_portable, is_local))| Candidate {
                is_portable,
                is_local,
                name: format!("host-{number}"),
                id: Uuid::from_u128(number),
            });
        let candidates: Vec<Candidate> = candidates.collect();
        let voters = |count: usize| choose_voters(candidates[..count].to_vec(), None);
        assert_eq!(voters(4).unwrap(), [2, 3, 1].map(Uuid::from_u128));
        assert_eq!(voters(3).unwrap(), [2, 1, 0].map(Uuid::from_u128));
        assert_eq!(voters(2), Err(2));

        let with_witness =
            |count: usize| choose_voters(candidates[..count].to_vec(), Some(Uuid::from_u128(9)));
        assert_eq!(with_witness(3), voters(3));
        assert_eq!(with_witness(2).unwrap(), [1, 0, 9].map(Uuid::from_u128));
        assert_eq!(with_witness(1), Err(1));
    }
}
