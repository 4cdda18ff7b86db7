//! Reads a role and a name from the claims of an identity provider. No I/O.

use std::collections::BTreeMap;

use api::UserRole;
use serde_json::Value;

use super::identity::{Identity, IdentityId, highest_role};

/// Finds a claim by its name, which may be a URL with dots, or else by a path such as `realm_access.roles`.
pub(super) fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let nested = || {
        name.split('.')
            .try_fold(claims, |parent, member| parent.get(member))
    };
    claims.get(name).or_else(nested)
}

/// Returns the groups in a claim, which is a list, a single text, or with Zitadel an object keyed by role.
pub(super) fn groups<'a>(claims: &'a Value, name: &str) -> Vec<&'a str> {
    // Some providers let people enter any address.
    if name == "email" && claims["email_verified"] == false {
        return Vec::new();
    }

    match find(claims, name) {
        Some(Value::Array(groups)) => groups.iter().filter_map(Value::as_str).collect(),
        Some(Value::Object(groups)) => groups.keys().map(String::as_str).collect(),
        Some(Value::String(group)) => vec![group],
        _ => Vec::new(),
    }
}

pub(super) fn role_of(groups: &[&str], roles: &BTreeMap<String, UserRole>) -> Option<UserRole> {
    highest_role(groups.iter().filter_map(|group| roles.get(*group).copied()))
}

pub(super) fn identity(issuer: &str, claims: &Value) -> Identity {
    let text = |claim: &str| claims[claim].as_str().unwrap_or_default().to_owned();
    Identity {
        id: IdentityId::Oidc {
            issuer: issuer.to_owned(),
            subject: claims["sub"].clone(),
        },
        names: vec![text("preferred_username"), text("email")],
        display_name: text("name"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn highest_role_follows_from_the_claims_of_common_providers() {
        let roles = [
            ("staff", UserRole::Viewer),
            ("it", UserRole::Admin),
            ("mei@shop.example", UserRole::Owner),
        ];
        let roles = roles.map(|(group, role)| (group.to_owned(), role)).into();
        let zitadel = "urn:zitadel:iam:org:project:roles";

        for (name, claims, role) in [
            (
                "groups",
                json!({"groups": ["staff", 7, "it"]}),
                Some(UserRole::Admin),
            ),
            ("groups", json!({"groups": "staff"}), Some(UserRole::Viewer)),
            ("groups", json!({"groups": ["IT"]}), None),
            ("groups", json!({}), None),
            (
                "realm_access.roles",
                json!({"realm_access": {"roles": ["it"]}}),
                Some(UserRole::Admin),
            ),
            (
                "https://shop.example/roles",
                json!({"https://shop.example/roles": ["it"]}),
                Some(UserRole::Admin),
            ),
            (
                zitadel,
                json!({zitadel: {"it": {"1": "shop.example"}}}),
                Some(UserRole::Admin),
            ),
            (
                "email",
                json!({"email": "mei@shop.example", "email_verified": true}),
                Some(UserRole::Owner),
            ),
            (
                "email",
                json!({"email": "mei@shop.example", "email_verified": false}),
                None,
            ),
            (
                "email",
                json!({"email": "mei@shop.example"}),
                Some(UserRole::Owner),
            ),
        ] {
            assert_eq!(role_of(&groups(&claims, name), &roles), role, "{claims}");
        }
    }

    #[test]
    fn any_identity_gets_a_valid_name_of_its_own() {
        for (preferred, email, name) in [
            (json!("Mei.Li@example.com"), "other@example.com", "meili"),
            (json!("admin"), "", "admin2"),
            (json!("李梅"), "li.mei@example.com", "limei"),
            (Value::Null, "", "user"),
        ] {
            let claims = json!({"preferred_username": preferred, "email": email, "name": "李\n梅"});
            let spec = identity("", &claims).new_user(UserRole::Owner, |name| name == "admin");
            assert_eq!((spec.name.as_str(), spec.validate()), (name, Ok(())));
        }
    }
}
