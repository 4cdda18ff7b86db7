//! Keeps an administrator's firewall rules on an instance out of its owner's reach. Performs no I/O.
//!
//! The agent marks what an owner has set. All else is an administrator's: it comes first, and the owner can neither
//! change it nor get past it.

use api::{ApiError, ErrorCode, Firewall, FirewallAction, FirewallDirection, FirewallRule, InstanceSpec};
use axum::http::{HeaderMap, HeaderName};

/// The pool API sets it on an owner's request. It only takes rights away, so any caller may.
pub const BY_OWNER_HEADER: HeaderName = HeaderName::from_static("millpond-by-owner");

const DIRECTIONS: [FirewallDirection; 2] = [FirewallDirection::In, FirewallDirection::Out];

/// Who asks for a change of an instance's rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author {
    Administrator,
    Owner,
}

/// Why an owner cannot have the rules that they ask for.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OwnerDenial {
    #[error(
        "change, move or remove firewall rule {0}, which an administrator has set; keep it, and add rules after it"
    )]
    Rule(usize),
    #[error("change a firewall policy that an administrator has set; ask an administrator")]
    Policy,
    #[error("accept connections that an administrator's firewall policy denies; ask an administrator")]
    Exception,
}

impl OwnerDenial {
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::NotAllowed, format!("an owner cannot {self}")).with("field", "firewall")
    }
}

impl Author {
    pub fn of(headers: &HeaderMap) -> Self {
        if headers.contains_key(BY_OWNER_HEADER) {
            Self::Owner
        } else {
            Self::Administrator
        }
    }

    /// Returns the rules to store in place of `current`, with the owner's part marked.
    pub fn attribute(self, requested: &Firewall, current: &Firewall) -> Result<Firewall, OwnerDenial> {
        match self {
            Self::Administrator => Ok(set_by_administrator(requested, current)),
            Self::Owner => set_by_owner(requested, current),
        }
    }

    /// Does the same for a spec that creates an instance or replaces `current`.
    pub fn attribute_spec(
        self,
        spec: &mut InstanceSpec,
        current: Option<&InstanceSpec>,
    ) -> Result<(), OwnerDenial> {
        let current = current.map(|current| current.firewall().clone());
        let current = current.unwrap_or_default();

        // A spec without rules removes them, which an owner may not do to an administrator's either.
        let mut requested = spec.firewall().clone();
        if requested == current.without_authors() {
            restore_marks(&mut requested, &current);
        }

        let attributed = self.attribute(&requested, &current)?;
        spec.firewall = Some(Box::new(attributed)).filter(|firewall| !firewall.is_default());
        Ok(())
    }
}

/// Puts back the marks that a client has dropped because it does not know them. Otherwise any edit would make the
/// owner's rules an administrator's.
///
/// It marks too much, which [`Author::attribute`] corrects.
pub fn restore_marks(requested: &mut Firewall, current: &Firewall) {
    requested.owner_policies.clone_from(&current.owner_policies);
    for rule in &mut requested.rules {
        let is_known = current.rules.contains(rule);
        rule.by_owner |= !is_known;
    }
}

/// Returns whether an administrator has set a rule or a policy.
pub fn has_administrators_part(firewall: &Firewall) -> bool {
    let has_policy = |direction| is_administrators_policy(firewall, direction);
    firewall.rules.iter().any(|rule| !rule.by_owner) || DIRECTIONS.into_iter().any(has_policy)
}

fn is_administrators_policy(firewall: &Firewall, direction: FirewallDirection) -> bool {
    firewall.policy(direction) != FirewallAction::Accept && !firewall.owner_policies.contains(&direction)
}

/// Returns whether `rule` lets connections past a policy that an administrator has set in `firewall`.
fn is_exception(rule: &FirewallRule, firewall: &Firewall) -> bool {
    rule.enabled
        && rule.action == FirewallAction::Accept
        && is_administrators_policy(firewall, rule.direction)
}

/// The request's own marks do not count.
fn set_by_owner(requested: &Firewall, current: &Firewall) -> Result<Firewall, OwnerDenial> {
    let mut firewall = requested.without_authors();

    let fixed: Vec<&FirewallRule> = current.rules.iter().filter(|rule| !rule.by_owner).collect();
    let is_changed = |index: &usize| firewall.rules.get(*index) != fixed.get(*index).copied();
    if let Some(index) = (0..fixed.len()).find(is_changed) {
        return Err(OwnerDenial::Rule(index + 1));
    }

    for direction in DIRECTIONS {
        if is_administrators_policy(current, direction) {
            if firewall.policy(direction) != current.policy(direction) {
                return Err(OwnerDenial::Policy);
            }
        } else if firewall.policy(direction) != FirewallAction::Accept {
            firewall.owner_policies.push(direction);
        }
    }

    for rule in firewall.rules.iter_mut().skip(fixed.len()) {
        if is_exception(rule, current) {
            return Err(OwnerDenial::Exception);
        }
        rule.by_owner = true;
    }
    Ok(firewall)
}

/// Only what the administrator has left as it was, with its mark, remains the owner's.
fn set_by_administrator(requested: &Firewall, current: &Firewall) -> Firewall {
    let mut firewall = requested.clone();

    firewall.owner_policies.clone_from(&current.owner_policies);
    firewall.owner_policies.retain(|direction| {
        requested.owner_policies.contains(direction)
            && requested.policy(*direction) == current.policy(*direction)
    });

    // An owner could otherwise undo a rule or a policy in advance, with a rule that accepts everything.
    let mut rules = std::mem::take(&mut firewall.rules);
    for rule in &mut rules {
        rule.by_owner = rule.by_owner && current.rules.contains(rule);
        if rule.by_owner && is_exception(rule, &firewall) {
            rule.enabled = false;
        }
    }
    rules.sort_by_key(|rule| rule.by_owner);

    Firewall { rules, ..firewall }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn firewall(value: Value) -> Firewall {
        serde_json::from_value(value).unwrap()
    }

    fn out(action: &str) -> Value {
        json!({"direction": "out", "action": action})
    }

    fn marked(mut rule: Value) -> Value {
        rule["by_owner"] = json!(true);
        rule
    }

    #[test]
    fn owner_cannot_get_around_an_administrators_rule() {
        let current = firewall(json!({"rules": [out("drop")]}));
        for rules in [
            json!([]),
            json!([out("accept"), out("drop")]),
            json!([{"direction": "out", "action": "drop", "enabled": false}]),
            json!([{"direction": "out", "action": "drop", "interface": "lan"}]),
        ] {
            let requested = firewall(json!({"rules": rules}));
            assert_eq!(
                set_by_owner(&requested, &current),
                Err(OwnerDenial::Rule(1)),
                "{rules}"
            );
        }

        let claimed = firewall(json!({"rules": [marked(out("drop"))]}));
        assert_eq!(set_by_owner(&claimed, &current).unwrap(), current);
    }

    #[test]
    fn owner_cannot_get_around_an_administrators_policy() {
        let current = firewall(json!({"outbound_policy": "drop"}));
        let excepted = firewall(json!({"outbound_policy": "drop", "rules": [out("accept")]}));
        let claimed = firewall(json!({"outbound_policy": "drop", "owner_policies": ["out"]}));

        assert_eq!(
            set_by_owner(&Firewall::default(), &current),
            Err(OwnerDenial::Policy)
        );
        assert_eq!(set_by_owner(&excepted, &current), Err(OwnerDenial::Exception));
        assert_eq!(set_by_owner(&claimed, &current).unwrap(), current);
    }

    #[test]
    fn owner_removes_own_rules_even_after_an_administrators_edit() {
        let own = firewall(json!({"inbound_policy": "drop", "rules": [out("accept")]}));
        let mut edit = set_by_owner(&own, &Firewall::default()).unwrap();
        let stored = edit.clone();
        assert!(!has_administrators_part(&stored));

        edit.rules
            .push(FirewallRule::new(FirewallDirection::Out, FirewallAction::Drop));
        let stored = set_by_administrator(&edit, &stored);
        let expected = json!({
            "inbound_policy": "drop",
            "owner_policies": ["in"],
            "rules": [out("drop"), marked(out("accept"))],
        });
        assert_eq!(stored, firewall(expected));

        let rest = firewall(json!({"rules": [out("drop")]}));
        assert_eq!(set_by_owner(&rest, &stored).unwrap(), rest);
    }

    #[test]
    fn owner_cannot_remove_the_firewall_of_an_administrator() {
        let mut without = InstanceSpec::new("web", "tiny-linux", 1, api::Mib(128));
        let mut stored = without.clone();
        stored.firewall = Some(Box::new(firewall(json!({"rules": [out("reject")]}))));

        let denial = Author::Owner.attribute_spec(&mut without, Some(&stored));
        assert_eq!(denial, Err(OwnerDenial::Rule(1)));
    }

    #[test]
    fn client_that_drops_the_marks_takes_nothing_from_the_owner() {
        let current = firewall(json!({
            "inbound_policy": "drop",
            "owner_policies": ["in"],
            "rules": [out("reject"), marked(out("accept"))],
        }));

        let mut stored = InstanceSpec::new("web", "tiny-linux", 1, api::Mib(128));
        let mut echoed = stored.clone();
        stored.firewall = Some(Box::new(current.clone()));
        echoed.firewall = Some(Box::new(current.without_authors()));
        Author::Administrator
            .attribute_spec(&mut echoed, Some(&stored))
            .unwrap();
        assert_eq!(*echoed.firewall(), current);

        let added = FirewallRule::new(FirewallDirection::Out, FirewallAction::Drop);
        let (mut edit, mut expected) = (current.without_authors(), current.clone());
        edit.rules.push(added.clone());
        expected.rules.insert(1, added);
        restore_marks(&mut edit, &current);
        assert_eq!(set_by_administrator(&edit, &current), expected);
    }

    #[test]
    fn administrators_policy_disables_the_owners_exceptions() {
        let current = firewall(json!({"rules": [marked(out("accept"))]}));
        let mut edit = current.clone();
        edit.outbound_policy = FirewallAction::Drop;
        let stored = set_by_administrator(&edit, &current);
        assert!(!stored.rules[0].enabled);
        assert_eq!(set_by_owner(&stored, &stored).unwrap(), stored);

        // Enabling the rule again makes it the administrator's.
        let stored = set_by_administrator(&edit, &stored);
        assert!(stored.rules[0].enabled && !stored.rules[0].by_owner);
    }
}
