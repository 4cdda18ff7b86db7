//! Enforces quotas across the hosts of the cluster network, without a leader or a lock.
//!
//! The host that receives a request first reserves its charge, and only then reads the other hosts' reservations
//! and instances. Of two requests that race, at least one therefore sees the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use api::client::{Client, RequestContext};
use api::{ApiError, ErrorCode, HostCharges, Quota, QuotaCharge, User, UserStatus};
use futures::future::join_all;
use uuid::Uuid;

use super::ledger::{ChargesByHost, Reservation, digest};
use super::quota::Earmark;
use super::{PEER_TIMEOUT, UserManager, quota};
use crate::compute::error::InstanceError;
use crate::sys::blocking::spawn_blocking_thread;

/// The charges for the instances of the whole cluster network.
struct PoolCharges {
    instances: Vec<QuotaCharge>,
    /// An unreachable host that has never reported its instances.
    unknown_host: Option<Uuid>,
}

impl UserManager {
    /// Returns each user with their usage.
    pub async fn with_usage(&self, users: Vec<User>) -> Vec<UserStatus> {
        let group = users
            .first()
            .filter(|_| users.len() == 1)
            .map(|user| user.group.as_str());
        let instances = self.pool_charges(group).await.instances;
        let status = |user: User| UserStatus {
            usage: quota::total(&user.group, &instances, []),
            user,
        };
        users.into_iter().map(status).collect()
    }

    /// Returns what this host reports to its peers: the charges of one group, or of all.
    pub async fn host_charges(&self, group: Option<&str>) -> HostCharges {
        // A request moves from the reservations to the instances, so this order cannot miss it.
        let mut reservations = self.ledger.reserved(Instant::now());
        reservations.retain(|charge| group.is_none_or(|group| group == charge.group));

        HostCharges {
            instances: self.local_charges(group).await,
            reservations,
        }
    }

    /// Returns the charges of this host's instances: those of one group, or of all.
    async fn local_charges(&self, group: Option<&str>) -> Vec<QuotaCharge> {
        let is_charged = |own: &str| group.is_none_or(|group| group == own);
        (self.instances.registry)
            .read(|records| {
                let records = records.values().filter(|record| !record.is_incoming());
                let charged =
                    records.filter(|record| record.spec.placement.group.as_deref().is_some_and(is_charged));
                charged
                    .filter_map(|record| quota::charge_for_instance(&record.to_api()))
                    .collect()
            })
            .await
    }

    /// Checks a request against the quota of the user who owns its group, and reserves the charge. Returns `None`
    /// if no quota applies.
    ///
    /// [Settle](Self::settle) the reservation once the outcome is known. Otherwise it times out.
    pub async fn admit(&self, charge: Option<QuotaCharge>) -> Result<Option<Reservation>, ApiError> {
        self.admit_outside(None, charge).await
    }

    /// Like [`admit`](Self::admit), for a request that must not use an earmarked part of the quota.
    pub async fn admit_outside(
        &self,
        earmark: Option<Earmark>,
        charge: Option<QuotaCharge>,
    ) -> Result<Option<Reservation>, ApiError> {
        let Some((user, charge)) =
            charge.and_then(|charge| Some((self.limited_user(&charge.group)?, charge)))
        else {
            return Ok(None);
        };
        let (reservation, mut concurrent) = self.ledger.reserve(charge.clone(), Instant::now());
        // Two rounds, because a reservation on one host can turn into an instance on another in between.
        let reports = self
            .fetch_charges(self.cluster_network.reachable_peers(), Some(&user.group))
            .await
            .into_values();
        concurrent.extend(reports.flat_map(|report| report.reservations));
        let pool = self.pool_charges(Some(&user.group)).await;

        let verdict = (earmark.iter())
            .try_for_each(|earmark| earmark.check(&user, &pool.instances, &concurrent, &charge))
            .and_then(|()| quota::check(&user, &pool.instances, &concurrent, &charge));
        let refusal = match (verdict, pool.unknown_host) {
            (Ok(true), Some(host)) => unknown_usage(&user, host),
            (Ok(_), _) => return Ok(Some(reservation)),
            (Err(exceeded), _) => exceeded,
        };
        self.ledger.release(reservation);
        Err(refusal)
    }

    /// Checks that this host may create another instance in `group`.
    ///
    /// A deleted instance frees its quota at once, but keeps its space for a week. Its user could otherwise fill the host
    /// by creating and deleting, and nothing is purged for space.
    pub async fn check_recycle_bin(&self, group: Option<&str>) -> Result<(), ApiError> {
        let Some(user) = group.and_then(|group| self.limited_user(group)) else {
            return Ok(());
        };

        let (recycle_bin, group) = (Arc::clone(&self.instances.recycle_bin), user.group.clone());
        let measured = spawn_blocking_thread(move || recycle_bin.usage_of_group(&group)).await;
        let usage = measured.map_err(|error| InstanceError::from(error).to_api())?;
        quota::check_deleted(&user, usage.map_err(|error| error.to_api())?)
    }

    /// Reserves a charge without a check, for a request that replaces an instance with an equal one.
    pub fn hold(&self, charge: QuotaCharge) -> Option<Reservation> {
        self.limited_user(&charge.group)?;
        Some(self.ledger.reserve(charge, Instant::now()).0)
    }

    /// Releases the reservation of a request that has succeeded or was refused. `changed_peer` is the other
    /// host that accepted it, if any.
    pub fn settle(&self, reservation: Option<Reservation>, changed_peer: Option<Uuid>) {
        if let Some(reservation) = reservation {
            if let Some(host) = changed_peer {
                self.ledger.add_to_report(reservation, host);
            }
            self.ledger.release(reservation);
        }
    }

    fn limited_user(&self, group: &str) -> Option<User> {
        let is_limited = |user: &User| user.group == group && user.spec.quota != Quota::default();
        self.registry.filter(is_limited).pop()
    }

    /// Collects the charges of all hosts. An unreachable host counts as it last reported. With a `group`, other
    /// groups may be left out.
    async fn pool_charges(&self, group: Option<&str>) -> PoolCharges {
        let fresh = self
            .fetch_instance_charges(self.cluster_network.reachable_peers(), group)
            .await;
        let peers = self.peers();
        let known = self.ledger.record_reports(&peers, &fresh, group);
        let unknown_host = peers.into_iter().find(|host| !known.contains_key(host));
        let mut instances = self.local_charges(group).await;
        instances.extend(fresh.into_values().flatten());
        // An instance of an unreachable host may have failed over since.
        let mut counted: BTreeSet<Uuid> = instances.iter().map(|charge| charge.instance).collect();
        instances.extend(
            known
                .into_values()
                .flatten()
                .filter(|charge| counted.insert(charge.instance)),
        );
        PoolCharges {
            instances,
            unknown_host,
        }
    }

    /// Announces the digest of this host's charges, and fetches those of the peers whose last report is outdated. The
    /// reports stand in for a host that fails.
    pub(super) async fn refresh_charges(&self) {
        let own = self.local_charges(None).await;
        self.cluster_network.announce_charges(digest(&own));

        let mut outdated = self.cluster_network.reachable_peers();
        outdated.retain(|(host, _)| {
            let announced = self.cluster_network.announced_charges(*host);
            announced.is_none() || announced != self.ledger.report_digest(*host)
        });

        let fresh = self.fetch_instance_charges(outdated, None).await;
        self.ledger.record_reports(&self.peers(), &fresh, None);
    }

    /// Returns the reports of the peers that respond. With a `group`, other groups are left out, except from a peer's
    /// first report, which must stand in for all of them.
    async fn fetch_charges(
        &self,
        peers: Vec<(Uuid, Client)>,
        group: Option<&str>,
    ) -> BTreeMap<Uuid, HostCharges> {
        let requests = peers.into_iter().map(|(host, client)| async move {
            let context = RequestContext::generate();
            let group = group.filter(|_| self.ledger.has_report(host));

            let report = tokio::time::timeout(PEER_TIMEOUT, client.quota_charges(&context, group)).await;
            Some((host, report.ok()?.ok()?))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn fetch_instance_charges(&self, peers: Vec<(Uuid, Client)>, group: Option<&str>) -> ChargesByHost {
        let reports = self.fetch_charges(peers, group).await.into_iter();
        reports.map(|(host, report)| (host, report.instances)).collect()
    }
}

fn unknown_usage(user: &User, host: Uuid) -> ApiError {
    let message = format!(
        "cannot check the quota of user {}: host {host} is unreachable and has never reported its instances; bring it back, or remove it from the pool",
        user.spec.name
    );
    ApiError::new(ErrorCode::Unreachable, message).with("machine", host.to_string())
}
