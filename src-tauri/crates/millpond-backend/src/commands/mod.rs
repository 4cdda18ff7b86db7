//! Runs the UI's commands: validates request ids, opens a tracing span per command and records failures in the
//! activity log.

mod agent_call;
mod app_state;
mod request;
mod subject;
mod table;

use std::sync::Arc;

use api::client::RequestContext;
use api::{ApiError, ErrorCode};
use serde_json::Value;
use tracing::Instrument as _;

pub use self::agent_call::AgentCall;
pub use self::request::CommandRequest;
use self::subject::WebAccess;
pub use self::table::{Command, CommandResults};
use crate::app::App;
use crate::contract::CommandError;
use crate::error::AppError;

const REQUEST_ID_BYTES_MAX: usize = 64;

/// Runs a UI command and returns its result, whose type is given by
/// [`CommandResults`]. If a command that modifies state fails, the failure is recorded in the activity log.
pub async fn dispatch(app: &Arc<App>, request: CommandRequest) -> Result<Value, CommandError> {
    dispatch_for(app, request, None).await
}

/// Like [`dispatch`], for a signed-in user whom the hosts' audit logs are to name.
#[doc(hidden)]
pub async fn dispatch_for(
    app: &Arc<App>,
    request: CommandRequest,
    user: Option<&str>,
) -> Result<Value, CommandError> {
    let CommandRequest { request_id, command } = request;
    check_request_id(&request_id)?;
    let context = RequestContext::new(request_id).for_user(user);
    let span = tracing::info_span!(
        "command",
        name = command.name(),
        request_id = context.request_id()
    );
    // Before the command runs, because it may remove the host or the instance.
    let subject = command.subject();
    let (host, instance) = subject.names(app);
    let result = if subject.web_access == WebAccess::Never && app.serving_host().is_some() {
        Err(AppError::NeedsDesktop)
    } else if subject.is_write {
        // In a task of its own, so that a change goes on to its end when the browser's tab closes.
        let (app, context) = (Arc::clone(app), context.clone());
        let run = async move { command.run(&app, &context).await };
        let ran = tokio::spawn(run.instrument(span.clone())).await;
        ran.unwrap_or_else(|error| Err(error.into()))
    } else {
        command.run(app, &context).instrument(span.clone()).await
    };
    match result {
        Ok(result) => {
            span.in_scope(|| tracing::debug!("command completed"));
            Ok(result)
        }
        Err(error) => {
            let failure = command_error(&error, host, &context);
            span.in_scope(|| tracing::info!(code = ?failure.error.code, error = %failure, "command failed"));
            if subject.is_write {
                app.recorder()
                    .record_failed_command(
                        failure.host.clone(),
                        instance,
                        failure.error.clone(),
                        &failure.request_id,
                    )
                    .await;
            }
            Err(failure)
        }
    }
}

/// Returns whether a command reads or changes pools other than the one that it is sent to.
#[doc(hidden)]
pub fn spans_pools(command: &Command) -> bool {
    command.subject().spans_pools
}

/// Returns whether the web console accepts a command only shortly after a sign-in.
#[doc(hidden)]
pub fn needs_recent_sign_in(command: &Command) -> bool {
    command.subject().web_access == WebAccess::AfterSignIn
}

/// Converts `error` for the UI. `host` is the host that the command targeted; it is used if the error does
/// not name one.
pub fn command_error(error: &AppError, host: Option<String>, context: &RequestContext) -> CommandError {
    CommandError {
        error: error.to_api(),
        host: error.host_name().map(str::to_owned).or(host),
        request_id: context.request_id().to_owned(),
    }
}

/// Returns the error for a request that is not valid JSON or has an unknown command or field.
pub fn malformed_request(reason: &str) -> CommandError {
    CommandError {
        error: ApiError::new(ErrorCode::MalformedRequest, format!("invalid command: {reason}")),
        host: None,
        request_id: RequestContext::generate().request_id().to_owned(),
    }
}

fn check_request_id(request_id: &str) -> Result<(), CommandError> {
    let is_valid = (1..=REQUEST_ID_BYTES_MAX).contains(&request_id.len())
        && request_id
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_valid {
        return Ok(());
    }
    Err(CommandError {
        error: ApiError::new(
            ErrorCode::MalformedRequest,
            "a request id must be 1 to 64 characters from A-Z, a-z, 0-9 and -",
        )
        .with("field", "request_id"),
        host: None,
        request_id: RequestContext::generate().request_id().to_owned(),
    })
}
