//! Quota arithmetic: what an instance is charged, and whether a request fits. Performs no I/O.

use std::collections::BTreeSet;

use api::{ApiError, ErrorCode, Instance, InstanceSpec, Mib, Quota, QuotaCharge, QuotaUsage, RunState, User};
use uuid::Uuid;

use crate::compute::recycle_bin::GroupUsage;

/// With this many instances in a host's recycle bin, a user gets no new ones there. Each takes up a directory, even
/// without a disk.
const DELETED_INSTANCES_MAX: u32 = 200;

/// Returns the charge for an instance with this spec and no snapshots, or `None` if it has no group.
pub fn charge_for_spec(instance: Uuid, spec: &InstanceSpec) -> Option<QuotaCharge> {
    Some(QuotaCharge {
        instance,
        group: spec.placement.group.clone()?,
        vcpus: spec.vcpus,
        memory_mib: spec.memory_mib,
        disk_mib: spec.disk_mib(),
        snapshots: Vec::new(),
    })
}

/// Returns the charge for an existing instance, or `None` if it has no group or is being deleted.
pub fn charge_for_instance(instance: &Instance) -> Option<QuotaCharge> {
    if instance.state == RunState::Deleting {
        // A reinstall in progress holds the place of its replacement.
        return charge_for_spec(instance.reset_to?, &instance.spec);
    }
    let mut charge = charge_for_spec(instance.id, &instance.spec)?;
    // Pending hardware takes effect at the next start, without another request.
    if let Some(pending) = &instance.pending_hardware {
        charge.vcpus = charge.vcpus.max(pending.vcpus);
        charge.memory_mib = charge.memory_mib.max(pending.memory_mib);
    }
    let manual = instance.snapshots.iter().filter(|snapshot| snapshot.is_manual());
    charge.snapshots = manual.map(|snapshot| snapshot.id).collect();
    Some(charge)
}

/// Returns the charge for an instance that is restored from a backup or the recycle bin, with its snapshots.
pub fn charge_for_manifest(
    instance: Uuid,
    manifest: &crate::state::manifest::InstanceManifest,
) -> Option<QuotaCharge> {
    let manual = (manifest.snapshots.iter())
        .filter(|snapshot| !snapshot.is_internal && !snapshot.deleting && snapshot.info.is_manual());
    Some(QuotaCharge {
        snapshots: manual.map(|snapshot| snapshot.info.id).collect(),
        ..charge_for_spec(instance, &manifest.spec)?
    })
}

/// Raises the charge for an instance by whatever `request` adds to it.
pub fn widen(charge: &mut QuotaCharge, request: &QuotaCharge) {
    charge.vcpus = charge.vcpus.max(request.vcpus);
    charge.memory_mib = charge.memory_mib.max(request.memory_mib);
    charge.disk_mib = charge.disk_mib.max(request.disk_mib);
    charge.snapshots.extend(&request.snapshots);
}

/// Returns the usage of `group` if all `requests` succeed. A request for an existing instance counts with
/// whatever it adds.
pub fn total<'a>(
    group: &str,
    instances: &[QuotaCharge],
    requests: impl IntoIterator<Item = &'a QuotaCharge>,
) -> QuotaUsage {
    let mut existing: Vec<QuotaCharge> = instances
        .iter()
        .filter(|charge| charge.group == group)
        .cloned()
        .collect();
    // Two requests that create the same ID count twice, because they may be placed on different hosts.
    let mut new = Vec::new();
    for request in requests.into_iter().filter(|request| request.group == group) {
        let Some(charge) = existing
            .iter_mut()
            .find(|charge| charge.instance == request.instance)
        else {
            new.push(request);
            continue;
        };
        widen(charge, request);
    }
    let add = |usage: QuotaUsage, charge: &QuotaCharge| {
        let snapshots: BTreeSet<&Uuid> = charge.snapshots.iter().collect();
        QuotaUsage {
            instances: usage.instances.saturating_add(1),
            vcpus: usage.vcpus.saturating_add(charge.vcpus),
            memory_mib: usage.memory_mib.saturating_add(charge.memory_mib),
            disk_mib: usage.disk_mib.saturating_add(charge.disk_mib),
            snapshots: usage
                .snapshots
                .saturating_add(u32::try_from(snapshots.len()).unwrap_or(u32::MAX)),
        }
    };
    existing.iter().chain(new).fold(QuotaUsage::default(), add)
}

/// Checks `request` against the user's quota, assuming that the `concurrent` requests succeed. Returns whether it
/// increases a limited resource.
///
/// Only those resources are checked, so a user who is over the quota can still shrink or edit an instance.
pub fn check(
    user: &User,
    instances: &[QuotaCharge],
    concurrent: &[QuotaCharge],
    request: &QuotaCharge,
) -> Result<bool, ApiError> {
    let current = total(&user.group, instances, []);
    let alone = total(&user.group, instances, [request]);
    let with_concurrent = total(&user.group, instances, concurrent.iter().chain([request]));
    let mut is_growth = false;
    for resource in Resource::ALL {
        let needed = resource.amount(alone).saturating_sub(resource.amount(current));
        let Some(limit) = resource.limit(user).filter(|_| needed > 0) else {
            continue;
        };
        let after = resource.amount(with_concurrent);
        if after > limit {
            return Err(resource.exceeded(user, needed, after.saturating_sub(needed), limit));
        }
        is_growth = true;
    }
    Ok(is_growth)
}

/// Checks that the user's deleted instances on one host are neither too many nor beyond the disk quota.
pub fn check_deleted(user: &User, deleted: GroupUsage) -> Result<(), ApiError> {
    let name = user.spec.name.as_str();

    let count = u32::try_from(deleted.entries).unwrap_or(u32::MAX);
    if count >= DELETED_INSTANCES_MAX {
        let message = format!(
            "user {name} has {count} deleted instances on this host, and the limit is {DELETED_INSTANCES_MAX}; wait until they leave the recycle bin, or ask an administrator to purge them"
        );
        return Err(ApiError::new(ErrorCode::QuotaExceeded, message)
            .with("user", name)
            .with("resource", "deleted_instances")
            .with("needed", 0_u32)
            .with("used", count)
            .with("limit", DELETED_INSTANCES_MAX));
    }

    let occupied = deleted.occupied;
    let Some(limit) = user.spec.quota.disk_mib.filter(|limit| occupied > *limit) else {
        return Ok(());
    };
    let message = format!(
        "the deleted instances of user {name} occupy {occupied} on this host, more than the disk quota of {limit}; wait until they leave the recycle bin, or ask an administrator to purge them"
    );
    Err(ApiError::new(ErrorCode::QuotaExceeded, message)
        .with("user", name)
        .with("resource", "deleted_mib")
        .with("needed", 0_u32)
        .with("used", occupied.0)
        .with("limit", limit.0))
}

/// Sets a part of a user's quota aside for certain instances.
#[derive(Debug, Clone)]
pub struct Earmark {
    pub instances: BTreeSet<Uuid>,
    /// What remains for the user's other instances.
    pub remainder: Quota,
}

impl Earmark {
    /// Like [`check`], for a `request` that concerns one of the other instances.
    pub fn check(
        &self,
        user: &User,
        instances: &[QuotaCharge],
        concurrent: &[QuotaCharge],
        request: &QuotaCharge,
    ) -> Result<(), ApiError> {
        let others = |charges: &[QuotaCharge]| {
            let mut charges = charges.to_vec();
            charges.retain(|charge| !self.instances.contains(&charge.instance));
            charges
        };

        let mut user = user.clone();
        user.spec.quota = self.remainder;
        check(&user, &others(instances), &others(concurrent), request).map(drop)
    }
}

#[derive(Debug, Clone, Copy)]
enum Resource {
    Instances,
    Vcpus,
    Memory,
    Disk,
    Snapshots,
}

impl Resource {
    const ALL: [Self; 5] = [
        Self::Instances,
        Self::Vcpus,
        Self::Memory,
        Self::Disk,
        Self::Snapshots,
    ];

    fn amount(self, usage: QuotaUsage) -> u32 {
        match self {
            Self::Instances => usage.instances,
            Self::Vcpus => usage.vcpus,
            Self::Memory => usage.memory_mib.0,
            Self::Disk => usage.disk_mib.0,
            Self::Snapshots => usage.snapshots,
        }
    }

    fn limit(self, user: &User) -> Option<u32> {
        let quota = user.spec.quota;
        match self {
            Self::Instances => quota.instances,
            Self::Vcpus => quota.vcpus,
            Self::Memory => quota.memory_mib.map(|limit| limit.0),
            Self::Disk => quota.disk_mib.map(|limit| limit.0),
            Self::Snapshots => quota.snapshots,
        }
    }

    fn exceeded(self, user: &User, needed: u32, used: u32, limit: u32) -> ApiError {
        let (field, noun) = match self {
            Self::Instances => ("instances", "instance"),
            Self::Vcpus => ("vcpus", "vCPU"),
            Self::Memory => ("memory_mib", "memory"),
            Self::Disk => ("disk_mib", "disk"),
            Self::Snapshots => ("snapshots", "snapshot"),
        };
        let with_unit = |amount: u32| match self {
            Self::Memory | Self::Disk => Mib(amount).to_string(),
            Self::Instances | Self::Vcpus | Self::Snapshots => amount.to_string(),
        };
        let message = format!(
            "the request exceeds the {noun} quota of user {}: needs {} more, {} of {} in use; free some, or ask an administrator to raise the quota",
            user.spec.name,
            with_unit(needed),
            with_unit(used),
            with_unit(limit),
        );
        ApiError::new(ErrorCode::QuotaExceeded, message)
            .with("user", user.spec.name.as_str())
            .with("resource", field)
            .with("needed", needed)
            .with("used", used)
            .with("limit", limit)
    }
}

#[cfg(test)]
mod tests {
    use api::{Timestamp, UserRole, UserSpec};
    use serde_json::json;

    use super::*;

    fn charge(id: u128, vcpus: u32) -> QuotaCharge {
        QuotaCharge {
            instance: Uuid::from_u128(id),
            group: "mei-1".to_owned(),
            vcpus,
            memory_mib: Mib(128),
            disk_mib: Mib(0),
            snapshots: Vec::new(),
        }
    }

    fn user_with_4_vcpus() -> User {
        User {
            id: Uuid::nil(),
            spec: UserSpec {
                quota: Quota {
                    vcpus: Some(4),
                    ..Quota::default()
                },
                ..UserSpec::new("mei", UserRole::Owner)
            },
            group: "mei-1".to_owned(),
            created_at: Timestamp::default(),
            changed_at: Timestamp::default(),
        }
    }

    /// Checks a request against a quota of 4 vCPUs. Returns `[needed, used]` if it is refused.
    fn refusal(
        instances: &[QuotaCharge],
        concurrent: &[QuotaCharge],
        request: &QuotaCharge,
    ) -> Option<[u32; 2]> {
        let user = user_with_4_vcpus();
        let details = check(&user, instances, concurrent, request).err()?.details;
        Some(["needed", "used"].map(|key| serde_json::from_value(json!(details[key])).unwrap()))
    }

    #[test]
    fn many_deleted_instances_stop_new_ones_even_without_a_disk_quota() {
        let is_allowed = |entries| {
            let occupied = Mib(1024);
            check_deleted(&user_with_4_vcpus(), GroupUsage { entries, occupied }).is_ok()
        };
        assert_eq!([199, 200].map(is_allowed), [true, false]);
    }

    #[test]
    fn only_the_increase_is_needed() {
        let instances = [charge(1, 3)];
        assert_eq!(refusal(&instances, &[], &charge(2, 1)), None);
        assert_eq!(refusal(&instances, &[], &charge(2, 2)), Some([2, 3]));
        assert_eq!(refusal(&instances, &[], &charge(1, 4)), None);
        assert_eq!(refusal(&instances, &[], &charge(1, 5)), Some([2, 3]));
        assert!(refusal(&instances, &[], &charge(2, u32::MAX)).is_some());
    }

    #[test]
    fn user_over_the_quota_can_shrink_and_other_groups_do_not_count() {
        assert_eq!(refusal(&[charge(1, 8)], &[], &charge(1, 6)), None);
        let foreign = [QuotaCharge {
            group: "omar-1".to_owned(),
            ..charge(1, 8)
        }];
        assert_eq!(refusal(&foreign, &foreign, &charge(2, 4)), None);
    }

    #[test]
    fn concurrent_requests_count_and_do_not_excuse_each_other() {
        assert_eq!(refusal(&[], &[charge(1, 3)], &charge(2, 2)), Some([2, 3]));
        assert_eq!(refusal(&[], &[charge(1, 3)], &charge(1, 3)), Some([3, 3]));
        assert_eq!(
            refusal(&[charge(1, 1)], &[charge(1, 5)], &charge(1, 5)),
            Some([4, 1])
        );
    }

    #[test]
    fn pending_hardware_is_charged() {
        let instance = serde_json::from_value(json!({
            "id": Uuid::nil(), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
            "spec": {"name": "mei-1", "image": "tiny-linux", "vcpus": 2, "memory_mib": 128, "placement": {"group": "mei-1"}},
            "pending_hardware": {"vcpus": 1, "memory_mib": 512, "networks": []},
        }));
        let charge = charge_for_instance(&instance.unwrap()).unwrap();
        assert_eq!((charge.vcpus, charge.memory_mib), (2, Mib(512)));
    }
}
