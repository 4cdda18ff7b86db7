//! `host log` and `host events`.

use std::io;
use std::time::Duration;

use futures::StreamExt as _;

use crate::commands::client::AgentClient;
use crate::commands::formatting::{sanitize_line, wire_name};
use crate::commands::{CommandError, write_stdout};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn log(host: &AgentClient, follow: bool, json: bool) -> Result<(), CommandError> {
    let mut after = 0;
    loop {
        let lines = host.client.log(&host.context, after).await;
        for line in lines.map_err(|err| host.wrap_error(err))? {
            after = line.number;
            let text = if json {
                serde_json::to_string(&line)?
            } else {
                format!(
                    "{:.3} {:5} {}",
                    line.at.0,
                    wire_name(line.level),
                    sanitize_line(&line.text)
                )
            };
            if !print_while_read(&text)? {
                return Ok(());
            }
        }
        if !follow {
            return Ok(());
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}

pub(super) async fn events(host: &AgentClient) -> Result<(), CommandError> {
    let snapshot = host.client.snapshot(&host.context).await;
    let cursor = snapshot.map_err(|err| host.wrap_error(err))?.cursor;
    let events = host.client.events(&host.context, cursor).await;
    let mut events = events.map_err(|err| host.wrap_error(err))?;
    while let Some(event) = events.next().await {
        let event = event.map_err(|err| host.wrap_error(err))?;
        if !print_while_read(&serde_json::to_string(&event)?)? {
            break;
        }
    }
    Ok(())
}

/// Prints a line, and returns whether stdout still has a reader.
fn print_while_read(text: &str) -> io::Result<bool> {
    match write_stdout(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        result => result.map(|()| true),
    }
}
