//! `proxy`: the pool's HTTP proxy for images.

use std::process::ExitCode;

use api::{ErrorCode, ProxySettings};

use super::client::AgentClient;
use super::output::print_json;
use super::{CommandError, edit, print, print_notice, refusal, text_file};
use crate::args::{CommonArgs, ProxyCommand};

const PASSWORD_FILE_BYTES_MAX: u64 = 4 << 10;

/// Runs a `proxy` subcommand.
pub async fn run(common: &CommonArgs, command: ProxyCommand) -> Result<ExitCode, CommandError> {
    match command {
        ProxyCommand::Show { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let proxy = agent
                .client
                .proxy(&agent.context)
                .await
                .map_err(|err| agent.wrap_error(err))?;

            if output.json {
                print_json(&proxy)?;
            } else {
                print(
                    &proxy
                        .as_ref()
                        .map_or_else(|| "the pool has no proxy".to_owned(), describe),
                )?;
            }
        }
        ProxyCommand::Set(args) => {
            let password = args
                .password_file
                .map(|file| text_file::read(&file, PASSWORD_FILE_BYTES_MAX));
            let password = password.transpose()?;

            let agent = AgentClient::connect(common, &args.target).await?;
            let current = agent.client.proxy(&agent.context).await;
            let current = current.map_err(|err| agent.wrap_error(err))?;
            let context = agent.editing("", current.as_ref());
            let url = current.as_ref().map(|proxy| proxy.url.clone());
            let current = current.unwrap_or_default();

            // The agent gives the stored password to no other server.
            let is_other_server = args.url.as_ref().is_some_and(|url| *url != current.url);
            if is_other_server && current.user.is_some() && args.user.is_none() && password.is_none() {
                let message =
                    "cannot keep the password for another proxy; add --password-file, or --user none";
                return Err(refusal(ErrorCode::MalformedRequest, message).into());
            }

            let settings = ProxySettings {
                url: edit::required(args.url, url, "its URL", "the pool's proxy")?,
                user: edit::optional(args.user, current.user),
                password: password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()),
                exceptions: edit::items(&args.exceptions).unwrap_or(current.exceptions),
            };
            edit::check_login(settings.user.is_some(), settings.password.is_some())?;

            let stored = agent.client.set_proxy(&context, &settings).await;
            stored.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!(
                "the pool downloads images through {}",
                describe(&settings)
            ));
        }
        ProxyCommand::Remove(target) => {
            let agent = AgentClient::connect(common, &target).await?;
            let removed = agent.client.remove_proxy(&agent.context).await;
            removed.map_err(|err| agent.wrap_error(err))?;
            print_notice("the pool has no proxy");
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(proxy: &ProxySettings) -> String {
    let mut parts = vec![proxy.url.clone()];
    parts.extend(proxy.user.as_ref().map(|user| format!("as {user}")));
    if !proxy.exceptions.is_empty() {
        parts.push(format!("except for {}", proxy.exceptions.join(", ")));
    }
    parts.join(" ")
}
