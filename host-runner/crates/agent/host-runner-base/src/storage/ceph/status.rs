//! Reads a cluster's health and a pool's capacity.

use std::collections::BTreeMap;

use api::{CephHealth, CephHealthCheck, CephHealthStatus, Mib};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{CephError, CephErrorKind, CephPool};

/// Bounds on what every usage sample of the host carries.
const CHECKS_MAX: usize = 10;
const SUMMARY_CHARS_MAX: usize = 200;

/// The state of an RBD pool and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolStatus {
    pub fsid: Uuid,
    /// The same on every host. A pool that is deleted and created again gets another one.
    pub storage_id: Uuid,
    pub health: CephHealth,
    /// Stored data plus `available`, before replication.
    pub total: Mib,
    /// What can be written until an OSD is full or the pool's quota is reached.
    pub available: Mib,
}

/// Output of `ceph status`.
#[derive(Debug, Deserialize)]
struct ClusterStatus {
    fsid: Uuid,
    health: Health,
}

#[derive(Debug, Deserialize)]
struct Health {
    status: String,
    #[serde(default)]
    checks: BTreeMap<String, Check>,
}

#[derive(Debug, Deserialize)]
struct Check {
    severity: String,
    summary: Summary,
    #[serde(default)]
    muted: bool,
}

#[derive(Debug, Deserialize)]
struct Summary {
    message: String,
}

/// Output of `ceph df detail`.
#[derive(Debug, Deserialize)]
struct ClusterUsage {
    pools: Vec<PoolUsage>,
}

#[derive(Debug, Deserialize)]
struct PoolUsage {
    name: String,
    id: u64,
    stats: PoolStats,
}

#[derive(Debug, Deserialize)]
struct PoolStats {
    stored: u64,
    max_avail: u64,
    /// 0 means no quota.
    #[serde(default)]
    quota_bytes: u64,
}

/// Queries the monitors. Blocks.
pub fn poll(pool: &CephPool) -> Result<PoolStatus, CephError> {
    let status = pool.ceph(["status"]).json()?;
    let usage = pool.ceph(["df", "detail"]).json()?;
    summarize(&pool.pool, status, &usage).ok_or_else(|| CephError {
        kind: CephErrorKind::NotFound,
        command: "ceph df detail".to_owned(),
        reason: format!("the cluster reports no pool named {}", pool.pool),
    })
}

fn summarize(pool: &str, status: ClusterStatus, usage: &ClusterUsage) -> Option<PoolStatus> {
    let PoolUsage { id, stats, .. } = usage.pools.iter().find(|usage| usage.name == pool)?;
    let available = match stats.quota_bytes {
        0 => stats.max_avail,
        quota => stats.max_avail.min(quota.saturating_sub(stats.stored)),
    };
    Some(PoolStatus {
        fsid: status.fsid,
        storage_id: storage_id(status.fsid, *id),
        health: summarize_health(status.health),
        total: Mib::floor_from_bytes(stats.stored.saturating_add(available)),
        available: Mib::floor_from_bytes(available),
    })
}

fn summarize_health(health: Health) -> CephHealth {
    let mut checks: Vec<_> = health
        .checks
        .into_iter()
        .filter(|(_, check)| !check.muted)
        .collect();
    checks.sort_by_key(|(_, check)| check.severity != "HEALTH_ERR");
    let checks = checks
        .into_iter()
        .take(CHECKS_MAX)
        .map(|(code, check)| CephHealthCheck {
            code,
            summary: check.summary.message.chars().take(SUMMARY_CHARS_MAX).collect(),
        });
    CephHealth {
        status: match health.status.as_str() {
            "HEALTH_OK" => CephHealthStatus::Ok,
            "HEALTH_WARN" => CephHealthStatus::Warning,
            "HEALTH_ERR" => CephHealthStatus::Error,
            _ => CephHealthStatus::Unknown,
        },
        checks: checks.collect(),
    }
}

/// Hosts of all versions must derive the same ID, so this must never change.
fn storage_id(fsid: Uuid, pool_id: u64) -> Uuid {
    let digest = Sha256::digest(format!("ceph/{fsid}/{pool_id}"));
    let mut bytes = [0; 16];
    for (byte, hashed) in bytes.iter_mut().zip(digest.iter()) {
        *byte = *hashed;
    }
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn status_of(pool: &str) -> Option<PoolStatus> {
        let check = |severity, message, muted| json!({"severity": severity, "summary": {"message": message}, "muted": muted});
        let status = json!({"fsid": "6a085292-56a1-4c60-b15c-a0ff2e2fc562", "health": {"status": "HEALTH_ERR", "checks": {
            "MON_DOWN": check("HEALTH_WARN", "1/3 mons down", false),
            "OSD_FULL": check("HEALTH_ERR", "1 full osd(s)", false),
            "RECENT_CRASH": check("HEALTH_WARN", "1 daemons have recently crashed", true),
        }}});
        let usage = json!({"pools": [
            {"name": "vms", "id": 1, "stats": {"stored": 3 << 20, "max_avail": 100 << 20, "quota_bytes": 0}},
            {"name": "small", "id": 2, "stats": {"stored": 3 << 20, "max_avail": 100 << 20, "quota_bytes": 10 << 20}},
        ]});
        summarize(pool, from_value(status).unwrap(), &from_value(usage).unwrap())
    }

    #[test]
    fn capacity_respects_the_quota() {
        let space = |pool| status_of(pool).map(|status| (status.total, status.available));
        assert_eq!(space("vms"), Some((Mib(103), Mib(100))));
        assert_eq!(space("small"), Some((Mib(10), Mib(7))));
        assert_eq!(space("other"), None);
    }

    #[test]
    fn errors_come_first_and_muted_checks_are_omitted() {
        let health = status_of("vms").unwrap().health;
        let codes: Vec<&str> = health.checks.iter().map(|check| check.code.as_str()).collect();
        assert_eq!(
            (health.status, codes),
            (CephHealthStatus::Error, vec!["OSD_FULL", "MON_DOWN"])
        );
    }

    #[test]
    fn storage_id_is_stable_and_distinguishes_pools() {
        let id = |pool| status_of(pool).unwrap().storage_id;
        assert_eq!(id("vms").to_string(), "3ab5b028-527b-84d6-b65f-7584c33ef21d");
        assert_ne!(id("vms"), id("small"));
    }
}
