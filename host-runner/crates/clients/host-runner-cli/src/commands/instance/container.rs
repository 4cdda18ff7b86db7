//! `container`: the settings and the log of an instance that runs a container image.

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use api::{ContainerSettings, InstanceSpec, RunState};

use super::settings::update;
use crate::args::{CommonArgs, ContainerCommand, ContainerSetArgs};
use crate::commands::client::AgentClient;
use crate::commands::container_settings::ContainerChange;
use crate::commands::instances::{Located, locate};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, image, print_notice, snapshot};

const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a `container` subcommand.
pub async fn run(common: &CommonArgs, command: ContainerCommand) -> Result<ExitCode, CommandError> {
    match command {
        ContainerCommand::Set(args) => Box::pin(set(common, *args)).await.map(|()| ExitCode::SUCCESS),
        ContainerCommand::Logs { instance, follow } => {
            print_log(&locate(common, &instance).await?, follow).await
        }
    }
}

async fn set(common: &CommonArgs, args: ContainerSetArgs) -> Result<(), CommandError> {
    let options = ContainerChange::read(args.settings)?;
    let located = locate(common, &args.instance).await?;
    // While the instance still runs, so that neither a slow registry nor a mistyped name causes downtime.
    if let Some(image) = args
        .image
        .as_deref()
        .filter(|image| api::is_pullable_image(image))
    {
        Box::pin(image::pull(
            &located.agent,
            image,
            Waiter::new(args.restart.limit.timeout),
        ))
        .await?;
    }
    let change = |spec: &mut InstanceSpec| {
        if let Some(settings) = spec.container.as_deref_mut().filter(|_| args.reset) {
            let ContainerSettings {
                volumes, revision, ..
            } = std::mem::take(settings);
            (settings.volumes, settings.revision) = (volumes, revision);
        }
        options.apply(spec);
        args.image.iter().for_each(|image| spec.set_image(image));
        Ok(())
    };
    let updated = Box::pin(update(&located, Some(&args.restart), change)).await?;
    print_notice(&format!("updated instance {}", located.name()));

    let waiter = Waiter::new(args.restart.limit.timeout);
    Ok(snapshot::report_kept_state(&located, &updated, &waiter).await?)
}

async fn print_log(located: &Located, follow: bool) -> Result<ExitCode, CommandError> {
    let (agent @ AgentClient { client, context, .. }, mut position) = (&located.agent, 0);
    loop {
        // The state comes first, so that the log is complete if the instance has stopped.
        let instance = located.fetch().await?;
        let log = client
            .container_log(context, instance.id, position)
            .await
            .map_err(|err| agent.wrap_error(err))?;
        position = log.next;
        let mut stdout = std::io::stdout();
        match stdout
            .write_all(log.text.as_bytes())
            .and_then(|()| stdout.flush())
        {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => return Err(error.into()),
            Ok(()) if follow => {}
            _ => return Ok(ExitCode::SUCCESS),
        }
        if !instance.wanted_running && matches!(instance.state, RunState::Stopped | RunState::Failed) {
            return Ok(instance
                .container
                .and_then(|container| container.exit_status)
                .map_or(ExitCode::FAILURE, Into::into));
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}
