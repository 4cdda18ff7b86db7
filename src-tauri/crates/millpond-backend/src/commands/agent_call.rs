//! The command for a call to one host. It covers every operation that the API's table marks `desktop`.

use api::client::{DesktopCall, RequestContext};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::Value;
use uuid::Uuid;

use super::subject::{Subject, read, write};
use crate::app::App;
use crate::error::AppError;

/// One request to one host's agent.
///
/// Like any command, it arrives as `name` and `args`. The name is the operation's, such as `move_disk`. The
/// arguments are `host`, the parameters of the path, and the body as `request`.
#[derive(Debug, Clone, PartialEq)]
pub struct AgentCall {
    call: DesktopCall,
    host: Uuid,
    arguments: Value,
}

impl AgentCall {
    pub(super) fn parse(call: DesktopCall, mut arguments: Value) -> serde_json::Result<Self> {
        let host = arguments.as_object_mut().and_then(|named| named.remove("host"));
        let host = Uuid::deserialize(host.ok_or_else(|| serde_json::Error::missing_field("host"))?)?;
        // So that wrong arguments are refused like those of any other command.
        drop((call.prepare)(&arguments)?);
        Ok(Self {
            call,
            host,
            arguments,
        })
    }

    pub(super) fn name(&self) -> &'static str {
        self.call.operation.name
    }

    pub(super) fn subject(&self) -> Subject {
        let operation = self.call.operation;
        let id = (self.arguments.get("id")).filter(|_| operation.path.starts_with("/v1/instances/"));
        let subject = if operation.audit.is_some() {
            write()
        } else {
            read()
        };
        (subject.on(self.host)).about(id.and_then(|id| Uuid::deserialize(id).ok()))
    }

    pub(super) async fn run(self, app: &App, context: &RequestContext) -> Result<Value, AppError> {
        let send = (self.call.prepare)(&self.arguments)?;
        app.call(self.host, async |agent| send(agent, context.clone()).await)
            .await
    }
}
