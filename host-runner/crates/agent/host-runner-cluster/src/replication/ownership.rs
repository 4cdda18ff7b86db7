//! Split-brain prevention: pure rules for which host may run an instance and which data may be replaced.
//!
//! The two questions are independent. The **ownership epoch** determines who may run an instance: the
//! greatest [claim](OwnershipClaim) wins. The [**lineage**](Lineage) determines whether one state of its
//! disks includes another. Data is replaced or deleted only in favour of data that includes it; anything else
//! is preserved as a stopped instance.

use std::collections::{BTreeMap, BTreeSet};

use api::{Checkpoint, Lineage, OwnershipClaim, OwnershipReport};
use uuid::Uuid;

/// Identifies the data in a replica or an offer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataVersion {
    /// The claim of the host that sent it.
    pub claim: OwnershipClaim,
    /// The history of the data.
    pub lineage: Lineage,
    /// The state of the disks.
    pub checkpoint: Checkpoint,
}

/// Returns whether `claim` takes the instance away from the holder of `own`.
pub fn supersedes(claim: &OwnershipClaim, own: &OwnershipClaim) -> bool {
    let is_same_instance = (claim.instance, claim.created_at) == (own.instance, own.created_at);
    is_same_instance && claim.host != own.host && claim.epoch > 0 && claim > own
}

/// Returns whether data with this lineage includes every write up to `checkpoint`.
pub fn includes(lineage: &Lineage, checkpoint: &Checkpoint) -> bool {
    if checkpoint.term == lineage.term {
        return checkpoint.sequence <= lineage.sequence;
    }
    // Timestamps order the checkpoints of older agents, which had no sequence numbers.
    let position = |checkpoint: &Checkpoint| (checkpoint.sequence, checkpoint.taken_at);
    lineage.ancestors.iter().any(|ancestor| {
        ancestor.checkpoint.term == checkpoint.term
            && (ancestor.is_complete || position(checkpoint) <= position(&ancestor.checkpoint))
    })
}

/// Returns whether data with this lineage includes every write of an earlier term.
pub fn includes_term(lineage: &Lineage, term: Uuid) -> bool {
    let mut ancestors = lineage.ancestors.iter();
    ancestors.any(|ancestor| ancestor.is_complete && ancestor.checkpoint.term == term)
}

/// Decision on a replica offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OfferVerdict {
    /// Store the offer, replacing the current replica.
    Accept,
    /// Refuse the offer: this claim supersedes the sender's.
    StaleOwner(OwnershipClaim),
    /// The current replica has writes that the offer lacks. Preserve it as a stopped instance, then store the
    /// offer.
    Diverged,
}

/// Compares an offer with the stored replica and with the latest known claim.
pub fn evaluate_offer(
    offered: &DataVersion,
    stored: Option<&DataVersion>,
    latest: Option<OwnershipClaim>,
) -> OfferVerdict {
    // A stale owner is refused whatever its data, so that it cannot displace a replica of its successor.
    let claims = latest.into_iter().chain(stored.map(|stored| stored.claim));
    if let Some(claim) = claims.filter(|claim| supersedes(claim, &offered.claim)).max() {
        return OfferVerdict::StaleOwner(claim);
    }

    let Some(stored) = stored else {
        return OfferVerdict::Accept;
    };
    // Data that the first release stored has no lineage, so only its epoch is compared.
    let is_included = offered.lineage == Lineage::default() || includes(&offered.lineage, &stored.checkpoint);
    // Another creation time means another instance under the same ID, whose data this offer cannot include.
    if is_included && stored.claim.created_at == offered.claim.created_at {
        OfferVerdict::Accept
    } else {
        OfferVerdict::Diverged
    }
}

/// The other hosts' ownership reports for one instance.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnershipSurvey {
    /// Reports by host.
    pub reports: BTreeMap<Uuid, OwnershipReport>,
    /// Hosts that should be up but did not respond.
    pub unreachable: BTreeSet<Uuid>,
}

/// Decision on starting an instance after its host was offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartVerdict {
    /// No other host has taken it over.
    Start,
    /// The given host has taken the instance over.
    Superseded(Uuid),
    /// The given host, its former owner, is still shutting it down.
    StillRunning(Uuid),
    /// Some hosts may not have been discovered yet.
    AwaitPeers,
    /// The given host has a replica and may have started it, but is unreachable.
    ReplicaHostUnreachable(Uuid),
}

/// Local inputs to [`evaluate_start`].
#[derive(Debug, Clone)]
pub struct StartContext {
    /// This host's claim.
    pub own: OwnershipClaim,
    /// Pool members that have a complete replica.
    pub replica_hosts: Vec<Uuid>,
    /// Whether HA is enabled and this host can reach the cluster store.
    pub has_quorum: bool,
    /// Whether the agent started so recently that an unreachable host may just be undiscovered.
    pub is_discovering_peers: bool,
}

/// Decides whether this host may start an instance, given the other hosts' reports.
pub fn evaluate_start(context: &StartContext, survey: &OwnershipSurvey) -> StartVerdict {
    // A claim counts even if the host that reports it is not its holder, which may be down.
    let claims = survey.reports.values().filter_map(|report| report.latest);
    if let Some(claim) = claims.filter(|claim| supersedes(claim, &context.own)).max() {
        return StartVerdict::Superseded(claim.host);
    }

    for (host, report) in &survey.reports {
        let instance = report.instance.as_ref();
        if instance.is_some_and(|other| other.is_running && other.claim.created_at == context.own.created_at)
        {
            return StartVerdict::StillRunning(*host);
        }
    }

    // A takeover is announced to every reachable host, so any majority includes a host that received it.
    let has_majority = survey.reports.len() + 1 > survey.unreachable.len();
    if context.has_quorum && has_majority {
        return StartVerdict::Start;
    }

    if context.is_discovering_peers && !survey.unreachable.is_empty() {
        return StartVerdict::AwaitPeers;
    }

    // Without that majority, only the hosts that could have started the instance can rule it out. A suspended
    // one must respond too.
    let mut replica_hosts = context.replica_hosts.iter();
    match replica_hosts.find(|host| !survey.reports.contains_key(host)) {
        Some(host) => StartVerdict::ReplicaHostUnreachable(*host),
        None => StartVerdict::Start,
    }
}

/// Returns the reachable host that owns the instance, running or not. Its data is newer than any replica or
/// backup.
pub fn find_live_owner(survey: &OwnershipSurvey) -> Option<Uuid> {
    let is_owner = |report: &OwnershipReport| {
        let instance = report.instance.as_ref();
        instance.is_some_and(|instance| instance.is_running || !instance.is_retiring)
    };
    let mut reports = survey.reports.iter();
    reports
        .find(|(_, report)| is_owner(report))
        .map(|(host, _)| *host)
}

/// Returns the reachable host with the newest replica, if that is newer than `own`.
pub fn find_newer_replica(own: &DataVersion, survey: &OwnershipSurvey) -> Option<Uuid> {
    let rank =
        |claim: OwnershipClaim, checkpoint: Checkpoint| (claim, checkpoint.sequence, checkpoint.taken_at);
    let replicas = survey.reports.iter().filter_map(|(host, report)| {
        let replica = report.replica.as_ref()?;
        Some((rank(replica.claim, replica.checkpoint), *host))
    });
    let (newest, host) = replicas.max()?;
    (newest > rank(own.claim, own.checkpoint)).then_some(host)
}

/// Garbage collection decision for a stored replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaVerdict {
    /// The replica is needed, or not provably obsolete.
    Keep,
    /// The owner has all the replica's data and no longer needs it.
    Delete,
    /// The owner no longer needs the replica, but lacks some of its writes.
    KeepAsInstance,
}

/// Decides what to do with the replica on `replica_host`, given the owner's report.
pub fn evaluate_replica(stored: &DataVersion, replica_host: Uuid, owner: &OwnershipReport) -> ReplicaVerdict {
    // An owner without the instance proves nothing about its data.
    let Some(instance) = &owner.instance else {
        return ReplicaVerdict::Keep;
    };

    // Only the current owner's word counts. One that is superseded or retiring may be about to lose its own
    // copy.
    let is_authoritative = !instance.is_retiring
        && instance.claim.created_at == stored.claim.created_at
        && !supersedes(&stored.claim, &instance.claim)
        && !owner
            .latest
            .is_some_and(|latest| supersedes(&latest, &instance.claim));
    if !is_authoritative || instance.awaits_replica || instance.replica_hosts.contains(&replica_host) {
        ReplicaVerdict::Keep
    } else if includes(&instance.lineage, &stored.checkpoint) {
        ReplicaVerdict::Delete
    } else {
        ReplicaVerdict::KeepAsInstance
    }
}

#[cfg(test)]
#[path = "ownership_tests.rs"]
mod tests;
