//! Validates the firewall rules of an instance or a group.

use api::{
    FIREWALL_COMMENT_CHARS_MAX, FIREWALL_RULES_MAX, Firewall, FirewallAction, FirewallDirection,
    FirewallInterface, FirewallProtocol, FirewallRule,
};

use super::{ValidationError, is_valid_name};

const EXPECTED_ACTION: &str = "expected accept, drop or reject";

/// Checks that the rules and policies can be enforced as written.
pub fn check_firewall(firewall: &Firewall) -> Result<(), ValidationError> {
    for (field, policy) in [
        ("firewall.inbound_policy", firewall.inbound_policy),
        ("firewall.outbound_policy", firewall.outbound_policy),
    ] {
        if policy == FirewallAction::Unknown {
            let expected = "accept, drop or reject";
            return Err(ValidationError::UnknownValue { field, expected });
        }
    }
    if firewall.rules.len() > FIREWALL_RULES_MAX {
        return Err(ValidationError::FirewallRule {
            number: FIREWALL_RULES_MAX + 1,
            field: "rules",
            reason: format!("at most {FIREWALL_RULES_MAX} are allowed; combine some into lists of ports"),
        });
    }
    for (rule, number) in firewall.rules.iter().zip(1..) {
        check_rule(rule).map_err(|(field, reason)| ValidationError::FirewallRule {
            number,
            field,
            reason,
        })?;
    }
    Ok(())
}

/// Returns the first invalid field and what is wrong with it.
fn check_rule(rule: &FirewallRule) -> Result<(), (&'static str, String)> {
    let has_ports = matches!(rule.protocol, Some(FirewallProtocol::Tcp | FirewallProtocol::Udp));
    let is_bad_comment =
        |text: &str| text.contains(char::is_control) || text.chars().count() > FIREWALL_COMMENT_CHARS_MAX;
    let violations = [
        (
            rule.direction == FirewallDirection::Unknown,
            "direction",
            "expected in or out",
        ),
        (rule.action == FirewallAction::Unknown, "action", EXPECTED_ACTION),
        (
            rule.protocol == Some(FirewallProtocol::Unknown),
            "protocol",
            "expected tcp, udp or icmp",
        ),
        (
            rule.interface == Some(FirewallInterface::Unknown),
            "interface",
            "expected pool or lan",
        ),
        (
            rule.ports.is_some() && !has_ports,
            "ports",
            "ports need the protocol tcp or udp",
        ),
        (
            rule.group.is_some() && rule.cidr.is_some(),
            "group",
            "a rule has either a cidr or a group; use two rules",
        ),
        (
            rule.group.as_deref().is_some_and(|group| !is_valid_name(group)),
            "group",
            "expected a group's name: 1 to 63 characters of a-z, 0-9 and -",
        ),
        (
            rule.group.is_some() && rule.interface == Some(FirewallInterface::Lan),
            "group",
            "a group matches only on the pool network; use a cidr for the LAN",
        ),
        (
            rule.comment.as_deref().is_some_and(is_bad_comment),
            "comment",
            "expected one line of at most 100 characters",
        ),
    ];
    if let Some((_, field, reason)) = violations.into_iter().find(|(is_violated, ..)| *is_violated) {
        return Err((field, reason.to_owned()));
    }
    rule.port_ranges().map_err(|error| ("ports", error.to_string()))?;
    rule.network().map_err(|error| ("cidr", error.to_string()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(changes: &Value) -> Result<(), ValidationError> {
        let valid = json!({"direction": "in", "action": "accept"});
        let mut changed = valid.clone();
        (changed.as_object_mut().unwrap()).extend(changes.as_object().unwrap().clone());
        check_firewall(&serde_json::from_value(json!({"rules": [valid, changed]})).unwrap())
    }

    #[test]
    fn error_names_the_rule_and_its_field() {
        check(&json!({"protocol": "udp", "ports": "53", "cidr": "fd00::/8", "comment": "DNS; \"x\""}))
            .unwrap();
        for (changes, field) in [
            (json!({"direction": "both"}), "direction"),
            (json!({"action": "allow"}), "action"),
            (json!({"protocol": "sctp"}), "protocol"),
            (json!({"interface": "eth0"}), "interface"),
            (json!({"ports": "22"}), "ports"),
            (json!({"protocol": "tcp", "ports": "ssh"}), "ports"),
            (json!({"cidr": "example.org"}), "cidr"),
            (json!({"cidr": "192.0.2.1", "group": "web"}), "group"),
            (json!({"group": "Web servers"}), "group"),
            (json!({"group": "web", "interface": "lan"}), "group"),
            (json!({"comment": "two\nlines"}), "comment"),
        ] {
            let message = check(&changes).unwrap_err().to_string();
            assert!(
                message.starts_with(&format!("firewall rule 2, {field}: ")),
                "{message}"
            );
        }
    }

    #[test]
    fn policies_and_the_number_of_rules_are_checked() {
        let rule = FirewallRule::new(FirewallDirection::In, FirewallAction::Drop);
        let with_rules = |count| Firewall {
            rules: vec![rule.clone(); count],
            ..Firewall::default()
        };
        check_firewall(&with_rules(FIREWALL_RULES_MAX)).unwrap();
        check_firewall(&with_rules(FIREWALL_RULES_MAX + 1)).unwrap_err();
        check_firewall(&serde_json::from_value(json!({"inbound_policy": "deny"})).unwrap()).unwrap_err();
    }
}
