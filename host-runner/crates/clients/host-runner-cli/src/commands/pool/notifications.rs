//! `pool notifications`.

use std::path::Path;

use api::{
    ErrorCode, MailEncryption, MailOauth2, MailServer, NotificationSettings, NotificationSeverity,
    NotificationTarget, Notifications, SetHeartbeatUrl, SetPoolNotificationTarget,
};
use uuid::Uuid;

use crate::args::{
    CommonArgs, HeartbeatArgs, MailServerArgs, NotificationAddressArgs, NotificationsCommand, PoolQueryArgs,
};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::formatting::wire_name;
use crate::commands::hosts::require_all;
use crate::commands::lookup::find_by_name_or_id;
use crate::commands::output::{OnHost, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, edit, print, print_notice, refusal, text_file};

/// Limit for reading a URL, a secret or a certificate. The agent enforces lower ones.
const FILE_BYTES_MAX: u64 = 64 << 10;
const TEST_HINT: &str = "try it with `millpondctl pool notifications test`";

pub(super) async fn run(common: &CommonArgs, command: NotificationsCommand) -> Result<(), CommandError> {
    match command {
        NotificationsCommand::List(query) => list(common, &query).await?,
        NotificationsCommand::Show { query, reveal } => show(common, &query, reveal).await?,
        NotificationsCommand::Set { target, address } => {
            let address = read_address(address)?;
            set_default_target(&AgentClient::connect(common, &target).await?, Some(address)).await?;
            print_notice(&format!("set the notification target; {TEST_HINT}"));
        }
        NotificationsCommand::Disable(target) => {
            disable(&AgentClient::connect(common, &target).await?).await?;
        }
        NotificationsCommand::Add {
            target,
            address,
            min_severity,
        } => {
            let address = read_address(address)?;
            let agent = AgentClient::connect(common, &target).await?;
            set_target(&agent, Uuid::new_v4(), Some(address), min_severity.into()).await?;
            print_notice(&format!("added the notification target; {TEST_HINT}"));
        }
        NotificationsCommand::Update {
            target,
            name,
            min_severity,
        } => {
            let agent = AgentClient::connect(common, &target).await?;
            set_target(
                &agent,
                find_target(&agent, &name).await?,
                None,
                min_severity.into(),
            )
            .await?;
            print_notice("updated the notification target");
        }
        NotificationsCommand::Remove { target, name } => {
            remove_target(&AgentClient::connect(common, &target).await?, &name).await?;
            print_notice("removed the notification target");
        }
        NotificationsCommand::MailServer(args) => set_mail_server(common, *args).await?,
        NotificationsCommand::Heartbeat(args) => set_heartbeat(common, args).await?,
        NotificationsCommand::Test(target) => {
            let agent = AgentClient::connect(common, &target).await?;
            let sent =
                agent.change_each_host(async |host| host.client.test_notifications(&host.context).await);
            require_all(sent.await?)?;
            print_notice("sent a test notification from each host");
        }
    }
    Ok(())
}

fn read_address(args: NotificationAddressArgs) -> Result<String, CommandError> {
    let webhook = args
        .webhook_file
        .map(|path| text_file::read(&path, FILE_BYTES_MAX));
    let address = args.email.or(webhook.transpose()?).unwrap_or_default();

    // The agent would take an empty default target as its removal.
    if address.trim().is_empty() {
        let message =
            "the notification target is empty; to remove it, run `millpondctl pool notifications disable`";
        return Err(refusal(ErrorCode::MalformedRequest, message).into());
    }
    Ok(address)
}

async fn fetch_settings(agent: &AgentClient) -> Result<NotificationSettings, RequestError> {
    let settings = agent.client.notification_settings(&agent.context).await;
    settings.map_err(|err| agent.wrap_error(err))
}

async fn find_target(agent: &AgentClient, query: &str) -> Result<Uuid, RequestError> {
    let targets = fetch_settings(agent).await?.targets;
    let candidates = targets
        .iter()
        .map(|target| (target.id, target.address.as_str(), target.id));
    Ok(find_by_name_or_id(
        "notification target",
        "in the pool",
        candidates,
        query,
    )?)
}

async fn set_default_target(agent: &AgentClient, target: Option<String>) -> Result<(), RequestError> {
    let current = agent.client.notification_target(&agent.context).await;
    let current = current.map_err(|err| agent.wrap_error(err))?;

    let generation = current.generation.saturating_add(1);
    let request = NotificationTarget { target, generation };
    let stored = agent.client.set_notification_target(&agent.context, &request);
    stored.await.map(drop).map_err(|err| agent.wrap_error(err))
}

async fn disable(agent: &AgentClient) -> Result<(), RequestError> {
    set_default_target(agent, None).await?;

    let has_other_targets = fetch_settings(agent)
        .await
        .is_ok_and(|settings| !settings.targets.is_empty());
    print_notice(if has_other_targets {
        "removed the default target; `millpondctl pool notifications list` shows the remaining ones"
    } else {
        "disabled notifications"
    });
    Ok(())
}

async fn set_target(
    agent: &AgentClient,
    id: Uuid,
    address: Option<String>,
    min_severity: NotificationSeverity,
) -> Result<(), RequestError> {
    let request = SetPoolNotificationTarget {
        address,
        min_severity,
    };
    let stored = agent
        .client
        .set_pool_notification_target(&agent.context, id, &request)
        .await;
    stored.map_err(|err| agent.wrap_error(err))
}

async fn remove_target(agent: &AgentClient, query: &str) -> Result<(), CommandError> {
    let id = find_target(agent, query).await?;
    let removed = agent
        .client
        .remove_pool_notification_target(&agent.context, id)
        .await;
    Ok(removed.map_err(|err| agent.wrap_error(err))?)
}

async fn set_mail_server(common: &CommonArgs, args: MailServerArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    if args.off {
        let removed = agent.client.remove_mail_server(&agent.context).await;
        removed.map_err(|err| agent.wrap_error(err))?;
        print_notice("removed the mail server");
        return Ok(());
    }

    let stored = fetch_settings(&agent).await?.mail_server;
    let server = edit_mail_server(args, stored.as_ref())?;
    let saved = agent
        .client
        .set_mail_server(&agent.editing("", stored.as_ref()), &server)
        .await;
    saved.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!(
        "set the mail server to {}, port {}; {TEST_HINT}",
        server.host, server.port
    ));
    Ok(())
}

/// The secrets of `stored` are empty, which makes the agent keep its own.
fn edit_mail_server(args: MailServerArgs, stored: Option<&MailServer>) -> Result<MailServer, CommandError> {
    let encryption = args.encryption.map(MailEncryption::from);
    let encryption = encryption.or(stored.map(|server| server.encryption));
    let encryption = encryption.unwrap_or(MailEncryption::Starttls);

    // The name and the port are one address, as in a URL. The usual port follows the encryption, since it would not work
    // with another.
    let same_address = stored.filter(|_| args.server.is_none());
    let chosen_port = same_address.filter(|server| server.port != usual_port(server.encryption));
    let port = args.port.or(chosen_port.map(|server| server.port));

    let stored_user = stored.map(|server| server.username.clone());
    let user = edit::optional(args.user, stored_user.filter(|name| !name.is_empty()));
    let password = args
        .password_file
        .map(|path| text_file::read(&path, FILE_BYTES_MAX));
    let password = password.transpose()?;
    let oauth2 = args.oauth2.as_deref().map(read_oauth2).transpose()?;
    edit::check_login(user.is_some(), password.is_some() || oauth2.is_some())?;

    let keeps_oauth2 = user.is_some() && password.is_none();
    let stored_oauth2 = stored.and_then(|server| server.oauth2.clone());
    let stored_ca = stored.and_then(|server| server.ca_certificate.clone());
    let (host, sender) = stored
        .map(|server| (server.host.clone(), server.sender.clone()))
        .unzip();
    Ok(MailServer {
        host: edit::required(args.server, host, "its name", "the mail server")?,
        port: port.unwrap_or(usual_port(encryption)),
        encryption,
        sender: edit::required(args.sender, sender, "--sender", "the mail server")?,
        username: user.unwrap_or_default(),
        password: password
            .unwrap_or_default()
            .trim_end_matches(['\r', '\n'])
            .to_owned(),
        oauth2: oauth2.or(stored_oauth2.filter(|_| keeps_oauth2)),
        ca_certificate: edit::file_contents(args.ca_file.as_ref(), stored_ca, FILE_BYTES_MAX)?,
    })
}

fn usual_port(encryption: MailEncryption) -> u16 {
    match encryption {
        MailEncryption::Tls => 465,
        MailEncryption::None => 25,
        _ => 587,
    }
}

fn read_oauth2(path: &Path) -> Result<MailOauth2, CommandError> {
    let text = text_file::read(path, FILE_BYTES_MAX)?;
    input::json::from_str(&text).map_err(|error| {
        let message = format!(
            "invalid OAuth 2 settings in {}: {error}",
            text_file::InputName(path)
        );
        refusal(ErrorCode::MalformedRequest, &message).into()
    })
}

async fn set_heartbeat(common: &CommonArgs, args: HeartbeatArgs) -> Result<(), CommandError> {
    let url = args.url_file.map(|path| text_file::read(&path, FILE_BYTES_MAX));
    let url = url.transpose()?;
    let agent = AgentClient::connect(common, &args.target).await?;

    let stored = match url {
        Some(url) => {
            agent
                .client
                .set_heartbeat_url(&agent.context, &SetHeartbeatUrl { url })
                .await
        }
        None => agent.client.remove_heartbeat_url(&agent.context).await,
    };
    stored.map_err(|err| agent.wrap_error(err))?;

    print_notice(if args.off {
        "stopped the heartbeat"
    } else {
        "sent the first heartbeat"
    });
    Ok(())
}

async fn list(common: &CommonArgs, args: &PoolQueryArgs) -> Result<(), CommandError> {
    let settings = fetch_settings(&AgentClient::connect(common, &args.target).await?).await?;
    if args.output.json {
        return print_json(&settings);
    }

    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row(["TARGET", "MIN SEVERITY", "ID"]);
    for target in settings.targets {
        let id = if target.id.is_nil() {
            "(default)".to_owned()
        } else {
            target.id.to_string()
        };
        table.row([target.address, wire_name(target.min_severity), id]);
    }

    let mail_server = match settings.mail_server {
        Some(server) => format!("{}, port {}, as {}", server.host, server.port, server.sender),
        None => "each host's sendmail".to_owned(),
    };
    let heartbeat = settings.heartbeat_url.as_deref().unwrap_or("none");
    Ok(print(&format!(
        "{table}\nMail server: {mail_server}\nHeartbeat:   {heartbeat}\n"
    ))?)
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
    table.row(["HOST", "DEFAULT TARGET", "LAST FAILURE"]);
    for (host, status) in &hosts {
        table.row([
            host.host_name(),
            status.target.as_deref().unwrap_or("disabled"),
            status.failure.as_deref().unwrap_or("-"),
        ]);
    }
    print_notice("`pool notifications list` shows all targets");
    Ok(print(&table.to_string())?)
}
