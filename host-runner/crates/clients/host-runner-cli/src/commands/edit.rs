//! Applies a command's options to stored settings. An omitted option keeps its value, so the options of such a
//! command have no defaults in clap; `args/tests.rs` checks that.

use std::path::PathBuf;

use api::ErrorCode;
use api::client::RequestContext;
use api::edit::Baseline;
use serde::Serialize;

use super::client::{AgentClient, RequestError};
use super::{refusal, text_file};
use crate::args::{Clearable, NONE};

impl AgentClient {
    /// Returns the context for an edit of `stored`, which the request has at a JSON pointer. What the command has not
    /// changed is then left out, so that it cannot undo what someone else changes in the same moment.
    pub(super) fn editing<T: Serialize>(&self, pointer: &str, stored: Option<&T>) -> RequestContext {
        let context = self.context.clone();
        let Some(stored) = stored else {
            return context;
        };

        let revision = self.is_entry_host().then(|| self.entry_info().revision());
        context.with_baseline(Baseline::at(pointer, stored), revision)
    }
}

/// Applies an option that `none` clears.
pub(super) fn optional<T>(given: Option<Clearable<T>>, stored: Option<T>) -> Option<T> {
    given.map_or(stored, |Clearable(value)| value)
}

/// Applies an option that names a file, whose contents are the setting.
pub(super) fn file_contents(
    given: Option<&Clearable<PathBuf>>,
    stored: Option<String>,
    bytes_max: u64,
) -> Result<Option<String>, RequestError> {
    let Some(Clearable(path)) = given else {
        return Ok(stored);
    };
    let text = path.as_ref().map(|path| text_file::read(path, bytes_max));
    text.transpose().map_err(RequestError::File)
}

/// Returns the items of a repeatable option, or `None` if it was omitted.
pub(super) fn items(given: &[String]) -> Option<Vec<String>> {
    match given {
        [] => None,
        [only] if only == NONE => Some(Vec::new()),
        _ => Some(given.to_vec()),
    }
}

/// Applies a pair of flags such as `--failover` and `--no-failover`.
pub(super) fn switch(turns_on: bool, turns_off: bool, stored: bool) -> bool {
    turns_on || (stored && !turns_off)
}

/// Applies an option that only a new `object` needs.
pub(super) fn required<T>(
    given: Option<T>,
    stored: Option<T>,
    option: &str,
    object: &str,
) -> Result<T, RequestError> {
    given.or(stored).ok_or_else(|| {
        let message = format!("cannot change {object}: there is none yet; add {option} to create it");
        refusal(ErrorCode::MalformedRequest, message)
    })
}

/// Refuses a secret without a user, who may come from an option or from the stored settings.
pub(super) fn check_login(has_user: bool, has_secret: bool) -> Result<(), RequestError> {
    if has_secret && !has_user {
        let message = "cannot store a password without a user; add --user";
        return Err(refusal(ErrorCode::MalformedRequest, message));
    }
    Ok(())
}
