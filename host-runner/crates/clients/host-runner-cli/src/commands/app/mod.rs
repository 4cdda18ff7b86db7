//! `app`: dispatches its subcommands, and implements the small ones.

mod apply;
mod resources;
mod status;

use std::process::ExitCode;

use api::ErrorCode;
use api::guest_session::{GuestCommand, or_shell};

use self::status::{app_of, follow_deployment};
use super::client::AgentClient;
use super::formatting::sanitize_line;
use super::instance::attach;
use super::instances::{Located, locate};
use super::output::print_json;
use super::wait::KnownTasks;
use super::{CommandError, print, print_notice, refusal};
use crate::args::{AppCommand, CommonArgs, InstanceArgs, TerminalArgs};
use crate::schedule::{ScheduleArgs, describe};

/// Runs an `app` subcommand.
pub async fn run(common: &CommonArgs, command: AppCommand) -> Result<ExitCode, CommandError> {
    match command {
        AppCommand::List(args) => {
            status::list(
                &AgentClient::connect(common, &args.target).await?,
                args.output.json,
            )
            .await?;
        }
        AppCommand::Show { instance, output } => {
            status::show(&locate(common, &instance).await?, output.json).await?;
        }
        AppCommand::Check { project, output } => apply::check(&project, output.json)?,
        AppCommand::Apply(args) => Box::pin(apply::apply(common, *args)).await?,
        AppCommand::Update { instance, limit } => {
            let located = locate(common, &instance).await?;
            let (agent, known) = (&located.agent, KnownTasks::fetch(&located.agent).await?);
            let started = agent.client.update_app(&agent.context, located.instance.id).await;
            started.map_err(|err| agent.wrap_error(err))?;
            Box::pin(follow_deployment(located, &known, limit)).await?;
        }
        AppCommand::Schedule {
            instance,
            schedule,
            never,
        } => {
            set_schedule(&locate(common, &instance).await?, (!never).then_some(&schedule)).await?;
        }
        AppCommand::Logs {
            instance,
            service,
            follow,
            tail,
        } => {
            // Compose 2.26 starts every line with an escape sequence, even in a pipe.
            let script = format!(
                r#"app-compose logs --follow={follow} --tail={tail} -- "$@" | sed -u 's/^\x1b\[2K//'"#
            );
            let program = ["bash", "-o", "pipefail", "-c", &script, "logs"];
            let terminal = TerminalArgs {
                tty: false,
                no_tty: true,
                no_stdin: true,
            };
            return Box::pin(run_in_app(
                common,
                &instance,
                &program,
                Vec::from_iter(service),
                terminal,
            ))
            .await;
        }
        AppCommand::Exec {
            instance,
            service,
            terminal,
            command,
        } => {
            let program = [
                "app-compose",
                "exec",
                &format!("-T={}", !terminal.wants_terminal()),
                "--",
                &service,
            ];
            return Box::pin(run_in_app(
                common,
                &instance,
                &program,
                or_shell(command),
                terminal,
            ))
            .await;
        }
        AppCommand::Secrets { instance, output } => {
            print_secrets(&locate(common, &instance).await?, output.json).await?;
        }
        AppCommand::Resources { instance, output } => {
            resources::show(&locate(common, &instance).await?, output.json).await?;
        }
        AppCommand::Template { name } => print_template(name.as_deref())?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_in_app(
    common: &CommonArgs,
    instance: &InstanceArgs,
    program: &[&str],
    arguments: Vec<String>,
    terminal: TerminalArgs,
) -> Result<ExitCode, CommandError> {
    let located = locate(common, instance).await?;
    app_of(&located.instance)?;
    let mut command = GuestCommand::new(program);
    command.arguments.extend(arguments);
    attach(&located, command, terminal).await
}

async fn set_schedule(
    Located { agent, instance }: &Located,
    options: Option<&ScheduleArgs>,
) -> Result<(), CommandError> {
    let mut settings = app_of(instance)?.settings.clone();
    let context = agent.editing("", Some(&settings));
    settings.schedule = options.map(|options| options.apply_to(settings.schedule.as_ref()));
    let when = (settings.schedule.as_ref()).map_or_else(|| "only on request".to_owned(), describe);

    let configured = agent.client.configure_app(&context, instance.id, &settings).await;
    configured.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("{} is updated {when}", instance.spec.name));
    Ok(())
}

async fn print_secrets(Located { agent, instance }: &Located, is_json: bool) -> Result<(), CommandError> {
    let project = agent.client.app_project(&agent.context, instance.id).await;
    let secrets = project.map_err(|err| agent.wrap_error(err))?.secrets;
    if is_json {
        return print_json(&secrets);
    }
    Ok(secrets
        .iter()
        .try_for_each(|(name, value)| print(&sanitize_line(&format!("{name}={value}"))))?)
}

fn print_template(name: Option<&str>) -> Result<(), CommandError> {
    let apps = compose::built_in_apps();
    let names: Vec<&str> = apps.iter().map(|app| app.name.as_str()).collect();
    let Some(name) = name else {
        return Ok(print(&names.join("\n"))?);
    };
    let unknown = || {
        refusal(
            ErrorCode::InvalidName,
            format!(
                "there is no built-in app {name}; choose from {}",
                names.join(", ")
            ),
        )
    };
    let app = apps.iter().find(|app| app.name == name).ok_or_else(unknown)?;
    Ok(app.project.files.values().try_for_each(|text| print(text))?)
}
