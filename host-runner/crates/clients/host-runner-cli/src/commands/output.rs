//! JSON output and confirmation prompts.

use std::io::{self, IsTerminal as _};

use api::{ApiError, ErrorCode};
use serde::Serialize;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::sanitize;
use super::{CommandError, print};
use crate::args::ConfirmArgs;

/// Prints a value as JSON on stdout.
pub(super) fn print_json(value: &impl Serialize) -> Result<(), CommandError> {
    Ok(print(&serde_json::to_string_pretty(value)?)?)
}

/// An item of a pool-wide list, with its host under the same keys as in the pool API.
#[derive(Debug, Serialize)]
pub(super) struct OnHost<T> {
    machine: Uuid,
    machine_name: String,
    #[serde(flatten)]
    item: T,
}

impl<T> OnHost<T> {
    pub(super) fn new(agent: &AgentClient, item: T) -> Self {
        Self {
            machine: agent.host_id(),
            machine_name: agent.host_name().to_owned(),
            item,
        }
    }
}

/// Asks whether to perform `action`, such as "reboot host atlas". Without a terminal, `--yes` is required.
pub(super) fn confirm(args: ConfirmArgs, action: &str) -> Result<(), RequestError> {
    if args.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        let message = format!("add --yes to {action}");
        return Err(RequestError::Failed(ApiError::new(
            ErrorCode::MalformedRequest,
            message,
        )));
    }
    eprint!("Do you want to {}? [y/N] ", sanitize(action));
    let mut answer = String::new();
    let is_read = io::stdin().read_line(&mut answer).is_ok();
    if is_read && matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(RequestError::Failed(ApiError::new(
        ErrorCode::Cancelled,
        "nothing was changed",
    )))
}
