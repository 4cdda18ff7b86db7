//! Which firewall rules apply to an instance, and whether they are in effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};

use api::{ApiError, ErrorCode, FirewallState, FirewallStatus, GroupFirewall, InstanceSpec, NicAttachment};

use super::filter::{Policies, Policy};
use super::{PoolNetwork, guest_tap_names};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;

impl PoolNetwork {
    fn group_firewalls(&self) -> MutexGuard<'_, BTreeMap<String, GroupFirewall>> {
        self.group_firewalls
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the rules of all groups.
    pub fn set_group_firewalls(&self, groups: &[GroupFirewall]) {
        let with_rules = groups.iter().filter(|group| !group.firewall.is_default());
        let in_effect = with_rules.map(|group| GroupFirewall {
            field_versions: None,
            ..group.clone()
        });
        *self.group_firewalls() = in_effect.map(|group| (group.group.clone(), group)).collect();
        self.request_reconcile();
    }

    /// Returns the rules of the instance's group, if that has any.
    pub fn group_firewall(&self, spec: &InstanceSpec) -> Option<GroupFirewall> {
        self.group_firewalls()
            .get(spec.placement.group.as_ref()?)
            .cloned()
    }

    /// Returns the groups of this host's instances.
    pub async fn groups_in_use(&self) -> BTreeSet<String> {
        let collect = |records: &InstanceRecords| -> BTreeSet<String> {
            (records.values())
                .filter_map(|record| record.spec.placement.group.clone())
                .collect()
        };
        self.registry.read(collect).await
    }

    /// Returns whether a connected NIC has rules to enforce, so that the guest must not run without tap devices.
    pub fn needs_filtering(&self, spec: &InstanceSpec) -> bool {
        let is_filtered = |(index, attachment): (usize, NicAttachment<'_>)| {
            !matches!(attachment, NicAttachment::Isolated(_)) && !spec.hardware().nic(index).disconnected
        };
        self.has_active_rules(spec) && spec.nic_attachments().enumerate().any(is_filtered)
    }

    fn has_active_rules(&self, spec: &InstanceSpec) -> bool {
        spec.firewall().is_active()
            || self
                .group_firewall(spec)
                .is_some_and(|group| group.firewall.is_active())
    }

    fn policy(&self, record: &InstanceRecord) -> Option<Policy> {
        let group = self.group_firewall(&record.spec).map(|group| group.firewall);
        self.has_active_rules(&record.spec).then(|| Policy {
            instance: record.id,
            group: group.unwrap_or_default(),
            own: record.spec.firewall().clone(),
        })
    }

    pub(super) async fn policies(&self) -> Policies {
        let collect = |records: &InstanceRecords| -> Policies {
            let running = records.values().filter(|record| record.may_be_running());
            running
                .filter_map(|record| Some((record.id, self.policy(record)?)))
                .collect()
        };
        self.registry.read(collect).await
    }

    /// Returns why a running guest's rules are not in effect.
    pub fn firewall_problem(&self, record: &InstanceRecord) -> Option<ApiError> {
        let (code, message) = if self.needs_filtering(&record.spec) && guest_tap_names(record).is_none() {
            let message = "the firewall rules are not in effect, because the instance runs in user-mode networking; \
             enable pool networking on its host (`millpondctl doctor` checks it), then restart the instance";
            (ErrorCode::NoNetwork, message.to_owned())
        } else {
            let error = self.filter.failure(record.id)?;
            let message = format!(
                "{error}; the previous rules, if any, stay in effect. Check the host with `millpondctl doctor`"
            );
            (ErrorCode::Internal, message)
        };
        Some(ApiError::new(code, message).with("why", "firewall"))
    }

    /// Reports an instance's rules, after applying any change that has yet to reach the kernel.
    pub async fn firewall_status(&self, record: &InstanceRecord) -> FirewallStatus {
        let mut status = FirewallStatus {
            firewall: record.spec.firewall().clone(),
            group: self.group_firewall(&record.spec),
            state: FirewallState::Inactive,
            problem: None,
            hits: None,
        };
        let applied = if record.may_be_running() && guest_tap_names(record).is_some() {
            self.apply_changes().await
        } else {
            Ok(())
        };
        let Some(policy) = self.policy(record) else {
            return status;
        };
        if !record.may_be_running() {
            status.state = FirewallState::Stopped;
            return status;
        }
        let hits = match (self.firewall_problem(record), applied) {
            (Some(problem), _) => Err(problem.message),
            (None, Err(error)) => Err(format!("cannot update the host's network: {error}")),
            (None, Ok(())) => (self.filter.hits(&policy).await)
                .map_err(|error| format!("cannot find the rules in the kernel: {error}")),
        };
        match hits {
            Ok(hits) => (status.state, status.hits) = (FirewallState::Enforced, Some(hits)),
            Err(problem) => (status.state, status.problem) = (FirewallState::NotEnforced, Some(problem)),
        }
        status
    }
}
