//! Per-request context.

use std::sync::Arc;

use uuid::Uuid;

use crate::ApiRevision;
use crate::edit::Baseline;

/// Carries the request id that correlates a user action with the agent's log lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestContext {
    request_id: String,
    on_behalf_of: Option<String>,
    baseline: Option<Arc<(Baseline, Option<ApiRevision>)>>,
}

impl RequestContext {
    /// Creates a context with the given id: 1 to 64 characters from `A-Z a-z 0-9 -`. The id is sent in a
    /// header, so an invalid one is replaced with a generated id.
    pub fn new(request_id: impl Into<String>) -> Self {
        let request_id = request_id.into();
        let is_valid = (1..=64).contains(&request_id.len())
            && request_id
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if is_valid {
            Self {
                request_id,
                on_behalf_of: None,
                baseline: None,
            }
        } else {
            Self::generate()
        }
    }

    /// Creates a context with a generated id, for a request that no user action triggered.
    pub fn generate() -> Self {
        Self {
            request_id: Uuid::now_v7().to_string(),
            on_behalf_of: None,
            baseline: None,
        }
    }

    /// Names the pool's user for whom the client acts, if any, for the audit log.
    #[must_use]
    pub fn for_user(self, name: Option<&str>) -> Self {
        let name = name.filter(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric()));
        Self {
            on_behalf_of: name.map(|name| format!("pool user {name}")),
            ..self
        }
    }

    /// Names the caller for whom an agent acts, as its own audit log has them.
    #[must_use]
    pub fn for_requester(self, login: Option<&str>) -> Self {
        // It is sent in a header, which admits nothing else.
        let is_printable = |c: &char| c.is_ascii_graphic() || *c == ' ';

        Self {
            on_behalf_of: login.map(|login| login.chars().filter(is_printable).collect()),
            ..self
        }
    }

    /// Makes an edit omit the settings that are still as in `baseline`, unless the agent would reset them. That
    /// depends on its `revision`, for which the client asks it if the caller does not know.
    #[must_use]
    pub fn with_baseline(self, baseline: Baseline, revision: Option<ApiRevision>) -> Self {
        Self {
            baseline: Some(Arc::new((baseline, revision))),
            ..self
        }
    }

    pub(crate) fn baseline(&self) -> Option<&(Baseline, Option<ApiRevision>)> {
        self.baseline.as_deref()
    }

    /// Returns whether the client acts for this user of the pool.
    #[doc(hidden)]
    pub fn is_for_user(&self, name: &str) -> bool {
        self.on_behalf_of()
            .and_then(|text| text.strip_prefix("pool user "))
            == Some(name)
    }

    pub(crate) fn on_behalf_of(&self) -> Option<&str> {
        self.on_behalf_of.as_deref()
    }

    /// Returns the request id.
    pub fn request_id(&self) -> &str {
        &self.request_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_valid_id_and_replaces_invalid_id() {
        assert_eq!(RequestContext::new("click-7").request_id(), "click-7");
        for invalid in ["", "a b", "x\r\nEvil: 1", "ä", &"x".repeat(65)] {
            let context = RequestContext::new(invalid);
            assert_ne!(context.request_id(), invalid);
            assert_eq!(context.request_id().len(), 36);
        }
    }
}
