//! `pool notifications`. The pool has one target, of which each host stores its own copy.

use api::{ErrorCode, Notifications};
use pool_ops::host::next_notification_target;

use crate::args::{CommonArgs, NotificationsCommand, PoolQueryArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::hosts::{partition, require_all};
use crate::commands::output::{OnHost, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print, print_notice, refusal, text_file};

/// Limit for reading a file with a URL. The agent enforces a lower one.
const URL_FILE_BYTES_MAX: u64 = 16 * 1024;

pub(super) async fn run(common: &CommonArgs, command: NotificationsCommand) -> Result<(), CommandError> {
    match command {
        NotificationsCommand::Show { query, reveal } => show(common, &query, reveal).await?,
        NotificationsCommand::Set {
            target,
            email,
            webhook_file,
        } => {
            let webhook = webhook_file.map(|path| text_file::read(&path, URL_FILE_BYTES_MAX));
            let address = email.or(webhook.transpose()?);
            // The agent would disable notifications.
            if address.as_ref().is_some_and(|address| address.trim().is_empty()) {
                let message = "the notification target is empty; to remove it, run `millpondctl pool notifications disable`";
                return Err(refusal(ErrorCode::MalformedRequest, message).into());
            }
            set(&AgentClient::connect(common, &target).await?, address).await?;
            print_notice("set the notification target; try it with `millpondctl pool notifications test`");
        }
        NotificationsCommand::Disable(target) => {
            set(&AgentClient::connect(common, &target).await?, None).await?;
            print_notice("disabled notifications");
        }
        NotificationsCommand::Test(target) => {
            let agent = AgentClient::connect(common, &target).await?;
            let sent = agent.try_each_host(async |host| host.client.test_notifications(&host.context).await);
            require_all(sent.await?)?;
            print_notice("sent a test notification from each host");
        }
    }
    Ok(())
}

async fn set(agent: &AgentClient, target: Option<String>) -> Result<(), RequestError> {
    let current = agent.try_each_host(async |host| host.client.notification_target(&host.context).await);
    let (current, _) = partition(current.await?);
    let request = next_notification_target(target, current.iter().map(|(_, current)| current.generation));
    let changed =
        agent.try_each_host(async |host| host.client.set_notification_target(&host.context, &request).await);
    require_all(changed.await?)
}

async fn show(common: &CommonArgs, args: &PoolQueryArgs, reveal: bool) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let hosts = agent.on_each_host(async |host| {
        let health = host.client.host(&host.context).await?.health;
        let mut status: Notifications = health.unwrap_or_default().notifications;
        if reveal {
            status.target = host.client.notification_target(&host.context).await?.target;
        }
        Ok(status)
    });
    let hosts = hosts.await?;
    if args.output.json {
        let items = hosts.iter().map(|(host, status)| OnHost::new(host, status));
        return print_json(&items.collect::<Vec<_>>());
    }
    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row(["HOST", "TARGET", "LAST FAILURE"]);
    for (host, status) in &hosts {
        table.row([
            host.host_name(),
            status.target.as_deref().unwrap_or("disabled"),
            status.failure.as_deref().unwrap_or("-"),
        ]);
    }
    Ok(print(&table.to_string())?)
}
