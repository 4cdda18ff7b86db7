//! Client method for the audit log.

use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, get};
use crate::AuditPage;

impl Client {
    /// Returns one page of the host's audit log, newest entries first: `GET /v1/audit`. To fetch the next
    /// older page, pass the current page's `earlier` cursor as `before`.
    pub async fn audit(
        &self,
        context: &RequestContext,
        before: Option<&str>,
    ) -> Result<AuditPage, ClientError> {
        // The cursor is numeric, so it needs no percent-encoding.
        let digits = before.filter(|before| before.bytes().all(|byte| byte.is_ascii_digit()));
        let query = digits.map_or_else(String::new, |before| format!("?before={before}"));
        self.call_json(
            context,
            get("read the audit log", format!("/v1/audit{query}"), LIST_BYTES_MAX),
        )
        .await
    }
}
