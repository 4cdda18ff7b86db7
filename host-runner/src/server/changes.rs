//! Request bodies that change stored settings, by the rule in [`api::edit`].

use std::marker::PhantomData;

use api::edit::{self, Editable};
use api::operations::Operation;
use api::{SetUsers, UserSpec};
use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use serde_json::Value;

use super::error::ErrorResponse;
use super::extract::{malformed, parse_json, read_operation_body};

/// A JSON body, which is parsed like [`JsonBody`](super::extract::JsonBody) once the stored settings complete it.
#[derive(Debug)]
pub struct Changes<T> {
    body: Bytes,
    settings: PhantomData<fn() -> T>,
}

impl<S: Send + Sync, T> FromRequest<S> for Changes<T> {
    type Rejection = ErrorResponse;

    async fn from_request(request: Request, _: &S) -> Result<Self, ErrorResponse> {
        let operation = request.extensions().get::<&Operation>();
        debug_assert!(
            operation.is_none_or(|operation| operation.is_edit),
            "without `edit()` in the row of {}, the client cannot remove a setting",
            request.uri()
        );

        Ok(Self::new(read_operation_body(request).await?))
    }
}

impl<T> Changes<T> {
    pub fn new(body: Bytes) -> Self {
        Self {
            body,
            settings: PhantomData,
        }
    }
}

impl<T: Editable> Changes<T> {
    /// Returns the settings that the request asks for.
    ///
    /// `stored` must be without secrets. Their owner keeps them only if they would not go to another server.
    pub fn apply_to(&self, stored: Option<T>) -> Result<T, ErrorResponse> {
        let Some(stored) = stored else {
            return parse_json(&self.body);
        };

        let merged = edit::merge(stored, parse_json(&self.body)?).map_err(malformed)?;
        parse_json(merged.to_string().as_bytes())
    }
}

impl Changes<SetUsers> {
    pub fn parse(&self) -> Result<UserChanges, ErrorResponse> {
        parse_json(&self.body).map(UserChanges)
    }
}

/// A request whose users are edits of their own.
#[derive(Debug)]
pub struct UserChanges(Value);

impl UserChanges {
    /// Returns the names of the users that the request adds or changes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let users = self.0["users"].as_array().into_iter().flatten();
        users.map(|user| user["name"].as_str().unwrap_or_default())
    }

    /// Returns the request with each of its users completed by the `stored` one of that name.
    pub fn apply_to(self, stored: &[UserSpec]) -> Result<SetUsers, ErrorResponse> {
        let Self(mut request) = self;
        let users = request.get_mut("users").and_then(Value::as_array_mut);

        for user in users.into_iter().flatten() {
            if let Some(stored) = stored.iter().find(|stored| user["name"] == stored.name) {
                *user = edit::merge(stored.clone(), user.take()).map_err(malformed)?;
            }
        }
        parse_json(request.to_string().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    /// Adds the members of `schema`, which belongs to the type `owner`, and of the types that it refers to.
    fn collect_members(
        document: &Value,
        owner: &str,
        schema: &Value,
        found: &mut BTreeMap<String, BTreeSet<String>>,
    ) {
        if let Some(reference) = schema.get("$ref").and_then(Value::as_str) {
            let name = reference.rsplit('/').next().unwrap();
            if !found.contains_key(name) {
                found.insert(name.to_owned(), BTreeSet::new());
                collect_members(document, name, &document["components"]["schemas"][name], found);
            }
            return;
        }

        for (member, nested) in schema["properties"].as_object().into_iter().flatten() {
            found.entry(owner.to_owned()).or_default().insert(member.clone());
            collect_members(document, owner, nested, found);
        }

        let alternatives = ["oneOf", "allOf"]
            .map(|key| schema[key].as_array())
            .into_iter()
            .flatten();
        let items = ["items", "additionalProperties"]
            .map(|key| schema.get(key))
            .into_iter()
            .flatten();
        for nested in alternatives.flatten().chain(items) {
            collect_members(document, owner, nested, found);
        }
    }

    #[test]
    fn every_member_of_an_edit_has_been_checked_against_older_agents() {
        let document: Value = serde_json::from_str(&crate::server::document().unwrap()).unwrap();
        let mut found = BTreeMap::new();
        for (path, methods) in document["paths"].as_object().unwrap() {
            let method = if path == "/v1/users" { "post" } else { "put" };
            let body = &methods[method]["requestBody"]["content"]["application/json"]["schema"];
            collect_members(&document, path, body, &mut found);
        }

        let checked: BTreeSet<&str> = include_str!("editable_members.txt").lines().collect();
        let unchecked: Vec<String> = found
            .into_iter()
            .filter(|(_, members)| !members.is_empty())
            .map(|(name, members)| format!("{name}: {}", Vec::from_iter(members).join(" ")))
            .filter(|line| !checked.contains(line.as_str()))
            .collect();

        assert!(
            unchecked.is_empty(),
            "An agent of the previous release refuses a new member, even as `null`, and drops it from an instance that it \
             receives. List it in NEW_MEMBERS in api-types/src/edit/setting.rs, and one of an instance's spec in \
             api-types/src/compatibility.rs too. Then update editable_members.txt:\n{}",
            unchecked.join("\n")
        );
    }
}
