//! Raises a student's quota by what a lab needs, and takes that back afterwards. Performs no I/O.

use api::{Mib, Quota, QuotaUsage};

use super::definition::LabDefinition;
use super::store::QuotaGrant;

/// Returns what a copy uses, if each of the `extra_instances` is as large as any of the lab's.
pub fn allowance(lab: &LabDefinition, extra_instances: u32) -> QuotaUsage {
    let total = |amount: fn(&super::file::Role) -> u32| {
        let amounts = || lab.nodes.iter().map(|node| amount(&node.role));
        let extras = amounts().max().unwrap_or(0).saturating_mul(extra_instances);
        amounts().fold(extras, u32::saturating_add)
    };

    QuotaUsage {
        instances: total(|_| 1),
        vcpus: total(|role| role.vcpus),
        memory_mib: Mib(total(|role| role.memory_mib.0)),
        disk_mib: Mib(total(|role| role.disk_mib.0)),
        snapshots: 0,
    }
}

/// Returns the grant that replaces `earlier`.
pub fn grant(current: Quota, earlier: Option<QuotaGrant>, allowance: QuotaUsage) -> QuotaGrant {
    let base = without_grant(current, earlier);
    let added = [
        allowance.instances,
        allowance.vcpus,
        allowance.memory_mib.0,
        allowance.disk_mib.0,
    ];

    let raised = with_limits(base, |index, limit| limit.saturating_add(added[index]));
    QuotaGrant { base, raised }
}

/// Returns the quota without a lab's share. A limit that an administrator has changed in the meantime stays as it was
/// set, and so does one that was never raised because a failure came between.
pub fn without_grant(current: Quota, grant: Option<QuotaGrant>) -> Quota {
    let Some(grant) = grant else {
        return current;
    };

    let base = limits(grant.base);
    let raised = limits(grant.raised);
    with_limits(current, |index, limit| {
        base[index]
            .filter(|_| raised[index] == Some(limit))
            .unwrap_or(limit)
    })
}

fn limits(quota: Quota) -> [Option<u32>; 4] {
    [
        quota.instances,
        quota.vcpus,
        quota.memory_mib.map(|size| size.0),
        quota.disk_mib.map(|size| size.0),
    ]
}

/// Changes each limit that is set. `change` gets its position among the [`limits`].
fn with_limits(quota: Quota, change: impl Fn(usize, u32) -> u32) -> Quota {
    Quota {
        instances: quota.instances.map(|limit| change(0, limit)),
        vcpus: quota.vcpus.map(|limit| change(1, limit)),
        memory_mib: quota.memory_mib.map(|limit| Mib(change(2, limit.0))),
        disk_mib: quota.disk_mib.map(|limit| Mib(change(3, limit.0))),
        snapshots: quota.snapshots,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::definition::tests::EXAMPLE;

    fn quota(instances: u32, memory_mib: u32) -> Quota {
        Quota {
            instances: Some(instances),
            memory_mib: Some(Mib(memory_mib)),
            ..Quota::default()
        }
    }

    fn example_allowance(extra_instances: u32) -> QuotaUsage {
        allowance(&LabDefinition::parse(EXAMPLE).unwrap(), extra_instances)
    }

    #[test]
    fn grants_replace_each_other_and_leave_unlimited_amounts_unlimited() {
        let first = grant(quota(1, 1000), None, example_allowance(1));
        assert_eq!(first.raised, quota(5, 1000 + 512 + 256));
        assert_eq!(grant(first.raised, Some(first), example_allowance(1)), first);

        let second = grant(first.raised, Some(first), example_allowance(0));
        assert_eq!(second.raised, quota(4, 1512));
        assert_eq!(without_grant(second.raised, Some(second)), quota(1, 1000));
    }

    #[test]
    fn administrators_change_outlasts_the_lab() {
        let granted = grant(quota(1, 1000), None, example_allowance(0));
        for instances in [0, 2, 6] {
            assert_eq!(
                without_grant(quota(instances, 1512), Some(granted)),
                quota(instances, 1000)
            );
        }
    }

    #[test]
    fn grant_that_was_never_applied_is_not_taken_back() {
        let granted = grant(quota(1, 1000), None, example_allowance(0));
        assert_eq!(without_grant(granted.base, Some(granted)), granted.base);
    }
}
