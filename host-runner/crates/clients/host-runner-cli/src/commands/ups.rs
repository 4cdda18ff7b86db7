//! `ups`: configures and shows the hosts' UPS monitoring.

use std::process::ExitCode;

use api::{SetUps, UpsSettings, UpsStatus};

use super::client::AgentClient;
use super::formatting::wire_name;
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::{CommandError, edit, print, text_file};
use crate::args::{CommonArgs, UpsCommand, UpsSetArgs};

const PASSWORD_BYTES_MAX: u64 = 1024 * 1024;

/// Runs a `ups` subcommand.
pub async fn run(common: &CommonArgs, command: UpsCommand) -> Result<ExitCode, CommandError> {
    match command {
        UpsCommand::Status(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let fetch = async |host: &AgentClient| host.client.ups(&host.context).await;
            print_statuses(&agent.on_each_host(fetch).await?, args.output.json)?;
        }
        UpsCommand::Set(args) => set(common, args).await?,
        UpsCommand::Disable(target) => {
            let agent = AgentClient::connect(common, &target).await?;
            let disabled = agent.client.disable_ups(&agent.context).await;
            disabled.map_err(|err| agent.wrap_error(err))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set(common: &CommonArgs, args: UpsSetArgs) -> Result<(), CommandError> {
    let password = args
        .password_file
        .map(|file| text_file::read(&file, PASSWORD_BYTES_MAX))
        .transpose()?;

    let agent = AgentClient::connect(common, &args.status.target).await?;
    let status = agent.client.ups(&agent.context).await;
    let current = status.map_err(|err| agent.wrap_error(err))?.settings;
    let stored = current.as_ref();

    let object = format!("the UPS of {}", agent.host_name());
    let server = args.server.or(stored.map(|ups| ups.server.clone()));
    let settings = UpsSettings {
        name: edit::required(args.name, stored.map(|ups| ups.name.clone()), "its name", &object)?,
        server: server.unwrap_or_else(|| "localhost".to_owned()),
        port: args.port.or(stored.map(|ups| ups.port)).unwrap_or(api::NUT_PORT),
        user: edit::optional(args.user, stored.and_then(|ups| ups.user.clone())),
        shutdown_below_percent: edit::optional(
            args.shutdown_below,
            stored.and_then(|ups| ups.shutdown_below_percent),
        ),
    };
    edit::check_login(settings.user.is_some(), password.is_some())?;

    let request = SetUps {
        settings,
        password: password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()),
    };
    let stored = current.map(|settings| SetUps {
        settings,
        password: None,
    });
    let context = agent.editing("", stored.as_ref());
    let status = agent.client.set_ups(&context, &request).await;
    let status = status.map_err(|err| agent.wrap_error(err))?;
    print_statuses(&[(agent, status)], args.status.output.json)
}

fn print_statuses(statuses: &[(AgentClient, UpsStatus)], is_json: bool) -> Result<(), CommandError> {
    if is_json {
        let items = statuses.iter().map(|(host, status)| OnHost::new(host, status));
        return print_json(&items.collect::<Vec<_>>());
    }
    let mut table = Table::new(
        0,
        &[
            Align::Left,
            Align::Left,
            Align::Left,
            Align::Right,
            Align::Right,
            Align::Left,
        ],
    );
    table.row(["HOST", "UPS", "STATE", "CHARGE", "RUNTIME", "PROBLEM"]);
    for (host, status) in statuses {
        let cells = [
            Some(host.host_name().to_owned()),
            status
                .settings
                .as_ref()
                .map(|ups| format!("{}@{}", ups.name, ups.server)),
            status.state.map(|state| wire_name(state).replace('_', " ")),
            status.charge_percent.map(|percent| format!("{percent}%")),
            status.runtime_s.map(|seconds| format!("{} min", seconds / 60)),
            status.error.as_ref().map(ToString::to_string),
        ];
        table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    }
    Ok(print(&table.to_string())?)
}
