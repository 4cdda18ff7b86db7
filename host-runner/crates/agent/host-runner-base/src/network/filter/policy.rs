//! The rules that apply to one instance, and the names of their hit counters. Performs no I/O.

use std::collections::BTreeMap;

use api::{Firewall, FirewallAction, FirewallDirection, FirewallHits, FirewallRule};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// The rules of an instance's group, followed by its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub instance: Uuid,
    pub group: Firewall,
    pub own: Firewall,
}

/// The policies of the running instances that have anything to enforce, by instance.
pub type Policies = BTreeMap<Uuid, Policy>;

impl Policy {
    /// Returns all rules in the order of evaluation, each with the name of its counter.
    ///
    /// The name depends on what the rule does. The counter therefore stays with its rule when that is moved,
    /// disabled or given another comment, and starts from zero when its conditions or its action change.
    pub fn rules(&self) -> Vec<(&FirewallRule, String)> {
        let group = self.group.rules.iter().map(|rule| ("group", rule));
        let own = self.own.rules.iter().map(|rule| ("own", rule));
        let mut duplicates: BTreeMap<String, usize> = BTreeMap::new();
        let mut rules = Vec::new();
        for (scope, rule) in group.chain(own) {
            let name = format!("{scope}_{}_{:016x}", self.instance.simple(), fingerprint(rule));
            let occurrence = duplicates.entry(name.clone()).or_default();
            *occurrence += 1;
            rules.push((rule, format!("{name}_{occurrence}")));
        }
        rules
    }

    /// Returns what happens to a connection that no rule matches, and the name of its counter.
    pub fn default_action(&self, direction: FirewallDirection) -> (FirewallAction, String) {
        let action = match self.own.policy(direction) {
            FirewallAction::Accept => self.group.policy(direction),
            stricter => stricter,
        };
        let (instance, direction) = (self.instance.simple(), direction_name(direction));
        (action, format!("policy_{instance}_{direction}_{action:?}"))
    }

    /// Picks this policy's hit counts from all of the host's `counters`.
    pub fn hits(&self, counters: &BTreeMap<String, u64>) -> FirewallHits {
        let count = |name: &str| counters.get(name).copied().unwrap_or(0);
        let mut group_rules: Vec<u64> = self.rules().iter().map(|(_, name)| count(name)).collect();
        let rules = group_rules.split_off(self.group.rules.len());
        FirewallHits {
            group_rules,
            rules,
            inbound_policy: count(&self.default_action(FirewallDirection::In).1),
            outbound_policy: count(&self.default_action(FirewallDirection::Out).1),
        }
    }
}

pub fn direction_name(direction: FirewallDirection) -> &'static str {
    if direction == FirewallDirection::In {
        "in"
    } else {
        "out"
    }
}

fn fingerprint(rule: &FirewallRule) -> u64 {
    let effect = FirewallRule {
        comment: None,
        enabled: true,
        by_owner: false,
        ..rule.clone()
    };
    // Serializing a rule cannot fail.
    let digest = Sha256::digest(serde_json::to_vec(&effect).unwrap_or_default());
    (digest.iter().take(8)).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}
