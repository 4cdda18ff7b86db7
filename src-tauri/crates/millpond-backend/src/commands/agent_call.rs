//! The command for a call to one host. It covers every operation that the API's table marks `desktop`.

use api::client::{DesktopCall, RequestContext, desktop_calls};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use uuid::Uuid;

use super::subject::{Subject, read, write};
use crate::app::App;
use crate::contract::Command;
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

/// Reads a command of either kind.
pub(crate) fn deserialize_command<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Command, D::Error> {
    parse_command(Value::deserialize(deserializer)?).map_err(D::Error::custom)
}

fn parse_command(mut command: Value) -> serde_json::Result<Command> {
    let is_named = |call: &DesktopCall| command["name"] == call.operation.name.to_ascii_lowercase();
    let Some(call) = desktop_calls().into_iter().find(is_named) else {
        return serde_json::from_value(command);
    };
    let mut arguments = command["args"].take();
    let host = arguments.as_object_mut().and_then(|named| named.remove("host"));
    let host = Uuid::deserialize(host.ok_or_else(|| serde_json::Error::missing_field("host"))?)?;
    // So that wrong arguments are refused like those of any other command.
    drop((call.prepare)(&arguments)?);
    Ok(Command::AgentCall(AgentCall {
        call,
        host,
        arguments,
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_operation_hides_a_command_of_the_app() {
        for call in desktop_calls() {
            let name = call.operation.name.to_ascii_lowercase();
            let error = Command::deserialize(json!({"name": name, "args": {}})).unwrap_err();
            assert!(error.to_string().starts_with("unknown variant"), "{name}");
        }
    }

    #[test]
    fn only_marked_operations_with_their_own_arguments_are_accepted() {
        let id = Uuid::nil();
        let parse = |name: &str, args: Value| parse_command(json!({"name": name, "args": args}));
        let command = parse("discard_pending_hardware", json!({"host": id, "id": id})).unwrap();
        assert!(command.subject().is_write);
        assert!(!parse("get_ups", json!({"host": id})).unwrap().subject().is_write);
        for (name, args, cause) in [
            ("get_ups", json!({}), "missing field `host`"),
            ("get_ups", json!([]), "missing field `host`"),
            ("get_ups", json!({"host": id, "id": id}), "unknown field `id`"),
            ("set_ups", json!({"host": id}), "missing field `request`"),
            ("get_user_set", json!({"host": id}), "unknown variant"),
        ] {
            let error = parse(name, args).unwrap_err().to_string();
            assert!(error.starts_with(cause), "{name}: {error}");
        }
    }

    #[test]
    fn commands_of_both_tables_are_parsed() {
        let args = json!({"machine": Uuid::nil()});
        assert!(parse_command(json!({"name": "ingress_enable", "args": args})).is_ok());
        assert!(parse_command(json!({"name": "ups_get", "args": args})).is_ok());
    }
}
