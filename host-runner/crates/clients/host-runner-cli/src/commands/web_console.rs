//! `web-console`: enables the web console, and lists and ends its sessions.

use std::process::ExitCode;

use api::{ErrorCode, LdapSettings, Mib, Quota, UserRole, WebConsoleProxy, WebConsoleSettings};

use super::client::{AgentClient, RequestError};
use super::formatting::{pluralize, sanitize_line, wire_name};
use super::lookup::find_by_name_or_id;
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::{CommandError, edit, print, print_notice, refusal, text_file};
use crate::args::{
    CommonArgs, WebConsoleCommand, WebConsoleEnableArgs, WebConsoleLdapArgs, WebConsoleProxyArgs,
};

const FILE_BYTES_MAX: u64 = 64 << 10;

const HTTPS_PORT: u16 = 443;

/// Nobody approves the users that a directory brings, so they start with a limit.
const NEW_USER_QUOTA: Quota = Quota {
    instances: Some(2),
    vcpus: None,
    memory_mib: Some(Mib(4096)),
    disk_mib: None,
    snapshots: None,
};

/// Runs a `web-console` subcommand.
pub async fn run(common: &CommonArgs, command: WebConsoleCommand) -> Result<ExitCode, CommandError> {
    let target = match &command {
        WebConsoleCommand::Status(args)
        | WebConsoleCommand::Sessions(args)
        | WebConsoleCommand::Refused(args) => &args.target,
        WebConsoleCommand::Proxy(args) => &args.target,
        WebConsoleCommand::Enable(args) => &args.query.target,
        WebConsoleCommand::Ldap(args) => &args.query.target,
        WebConsoleCommand::Disable(target)
        | WebConsoleCommand::SignOut { target, .. }
        | WebConsoleCommand::Admit { target, .. } => target,
    };
    let agent = AgentClient::connect(common, target).await?;
    let (client, context, wrap) = (&agent.client, &agent.context, |err| agent.wrap_error(err));
    match command {
        WebConsoleCommand::Status(args) => print_status(&agent, args.output.json).await?,
        WebConsoleCommand::Enable(args) => {
            let stored = client.web_console(context).await.map_err(wrap)?.settings;
            let mut settings = stored.clone().unwrap_or_default();
            apply_options(&agent, &args, &mut settings)?;
            client
                .enable_web_console(&agent.editing("", stored.as_ref()), &settings)
                .await
                .map_err(wrap)?;
            print_status(&agent, args.query.output.json).await?;
            agent.warn_of_pending_revocations().await;
        }
        WebConsoleCommand::Disable(_) => {
            client.disable_web_console(context).await.map_err(wrap)?;
            print_notice("disabled the web console");
            agent.warn_of_unconfirmed_hosts().await;
        }
        WebConsoleCommand::Proxy(args) => set_proxy(&agent, args).await?,
        WebConsoleCommand::Ldap(args) if args.off => {
            client.remove_web_console_ldap(context).await.map_err(wrap)?;
            print_notice("removed the directory");
            agent.warn_of_unconfirmed_hosts().await;
        }
        WebConsoleCommand::Ldap(args) => set_ldap(&agent, &args).await?,
        WebConsoleCommand::Refused(args) => print_refused(&agent, args.output.json).await?,
        WebConsoleCommand::Admit { user, .. } => admit(&agent, &user).await?,
        WebConsoleCommand::Sessions(args) if args.output.json => {
            print_json(&client.web_sessions(context).await.map_err(wrap)?)?;
        }
        WebConsoleCommand::Sessions(_) => {
            let mut table = Table::new(0, &[Align::Left; 5]);
            table.row(["USER", "METHOD", "ADDRESS", "SINCE", "ID"]);
            for session in client.web_sessions(context).await.map_err(wrap)? {
                let since = session.started_at.0.strftime("%F %R UTC").to_string();
                let address = sanitize_line(&session.origin.address);
                table.row([
                    session.user_name,
                    wire_name(session.origin.method),
                    address,
                    since,
                    session.id.to_string(),
                ]);
            }
            print(&table.to_string())?;
        }
        WebConsoleCommand::SignOut { user, session, .. } => {
            let user = agent.find_user(&user).await?;
            let mut sessions = client.web_sessions(context).await.map_err(wrap)?;
            sessions.retain(|listed| listed.user == user.id && session.is_none_or(|id| id == listed.id));
            for listed in &sessions {
                client
                    .end_web_session(context, user.id, listed.id)
                    .await
                    .map_err(wrap)?;
            }
            print_notice(&format!(
                "ended {} of {}",
                pluralize(sessions.len(), "session"),
                user.spec.name
            ));
            agent.warn_of_unconfirmed_hosts().await;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set_proxy(agent: &AgentClient, args: WebConsoleProxyArgs) -> Result<(), CommandError> {
    let stored = if args.off {
        agent.client.remove_web_console_proxy(&agent.context).await
    } else {
        let status = agent.client.web_console(&agent.context).await;
        let current = status.map_err(|err| agent.wrap_error(err))?.proxy;
        let context = agent.editing("", current.as_ref());

        let port = args.port.or(current.as_ref().map(|proxy| proxy.port));
        let addresses = edit::required(
            Some(args.from).filter(|addresses| !addresses.is_empty()),
            current.map(|proxy| proxy.addresses),
            "--from",
            "the console's reverse proxy",
        )?;
        let proxy = WebConsoleProxy {
            port: port.unwrap_or(HTTPS_PORT),
            addresses,
        };
        agent.client.set_web_console_proxy(&context, &proxy).await
    };
    stored.map_err(|err| agent.wrap_error(err))?;

    print_status(agent, false).await
}

async fn set_ldap(agent: &AgentClient, args: &WebConsoleLdapArgs) -> Result<(), CommandError> {
    let status = agent.client.web_console(&agent.context).await;
    let stored = status.map_err(|err| agent.wrap_error(err))?.ldap;
    let context = agent.editing("", stored.as_ref());
    let settings = edit_ldap(args, stored)?;

    let saved = agent.client.set_web_console_ldap(&context, &settings).await;
    let saved = saved.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!(
        "signed in to {} as {}",
        saved.servers.join(", "),
        saved.user
    ));
    agent.warn_of_pending_revocations().await;
    if args.query.output.json {
        return print_json(&saved);
    }

    let mut table = Table::new(0, &[Align::Left; 2]);
    table.row(["GROUP", "ROLE"]);
    for (group, role) in saved.roles {
        table.row([sanitize_line(&group), wire_name(role)]);
    }
    Ok(print(&table.to_string())?)
}

fn edit_ldap(args: &WebConsoleLdapArgs, stored: Option<LdapSettings>) -> Result<LdapSettings, CommandError> {
    let (servers, user) = stored.clone().map(|stored| (stored.servers, stored.user)).unzip();
    let servers = edit::required(edit::items(&args.servers), servers, "--servers", "the directory")?;
    let user = edit::required(args.user.clone(), user, "--user", "the directory")?;

    let mut quota = stored.as_ref().map_or(NEW_USER_QUOTA, |stored| stored.quota);
    quota.instances = edit::optional(args.instances, quota.instances);
    quota.memory_mib = edit::optional(args.memory, quota.memory_mib);

    // From lowest to highest, so that a group which is given twice gets the higher role.
    let LdapSettings {
        mut roles,
        ca_certificate,
        ..
    } = stored.unwrap_or_default();
    for (role, given) in [
        (UserRole::Viewer, &args.viewer_group),
        (UserRole::Owner, &args.owner_group),
        (UserRole::Operator, &args.operator_group),
        (UserRole::Admin, &args.admin_group),
    ] {
        if let Some(groups) = edit::items(given) {
            roles.retain(|_, mapped| *mapped != role);
            roles.extend(groups.into_iter().map(|group| (group, role)));
        }
    }

    let password = args
        .password_file
        .as_ref()
        .map(|file| text_file::read(file, FILE_BYTES_MAX));
    let password = password.transpose()?.unwrap_or_default();
    Ok(LdapSettings {
        servers,
        user,
        password: password.trim_end_matches(['\r', '\n']).to_owned(),
        ca_certificate: edit::file_contents(args.ca_file.as_ref(), ca_certificate, FILE_BYTES_MAX)?,
        roles,
        quota,
    })
}

async fn print_refused(agent: &AgentClient, is_json: bool) -> Result<(), CommandError> {
    let refused = agent.client.refused_identities(&agent.context).await;
    let refused = refused.map_err(|err| agent.wrap_error(err))?;
    if is_json {
        return print_json(&refused);
    }

    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["USER", "FULL NAME", "LAST ATTEMPT", "ID"]);
    for identity in refused {
        table.row([
            sanitize_line(&identity.name),
            sanitize_line(&identity.display_name),
            identity.refused_at.0.strftime("%F %R UTC").to_string(),
            identity.id.to_string(),
        ]);
    }
    Ok(print(&table.to_string())?)
}

async fn admit(agent: &AgentClient, user: &str) -> Result<(), CommandError> {
    let refused = agent.client.refused_identities(&agent.context).await;
    let refused = refused.map_err(|err| agent.wrap_error(err))?;
    let candidates = refused
        .iter()
        .map(|identity| (identity.id, identity.name.as_str(), identity.id));
    let id = find_by_name_or_id("user", "among the refused sign-ins", candidates, user)
        .map_err(RequestError::Name)?;

    let admitted = agent.client.admit_identity(&agent.context, id).await;
    admitted.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("{user} can sign in again"));
    Ok(())
}

fn apply_options(
    agent: &AgentClient,
    args: &WebConsoleEnableArgs,
    settings: &mut WebConsoleSettings,
) -> Result<(), CommandError> {
    if args.hosts == ["all"] {
        settings.hosts.clear();
    } else if !args.hosts.is_empty() {
        let hosts = args
            .hosts
            .iter()
            .map(|name| agent.find_host(name).map(|host| host.host_id()));
        settings.hosts = hosts.collect::<Result<_, _>>()?;
    }
    settings.port = args.port.unwrap_or(settings.port);
    settings.public = args.access.requested().or(settings.public);
    settings.session_hours = args.session_hours.unwrap_or(settings.session_hours);
    settings.domain = args.domain.clone().or(settings.domain.take());
    if let Some(path) = &args.ssh_keys {
        // The agent splits the text into keys.
        settings.ssh_keys = vec![text_file::read(path, FILE_BYTES_MAX)?];
    }
    if let Some(path) = &args.oidc {
        let provider = input::json::from_str(&text_file::read(path, FILE_BYTES_MAX)?);
        settings.oidc = provider.map_err(|error| {
            refusal(
                ErrorCode::MalformedRequest,
                format!("{}: {error}", path.display()),
            )
        })?;
    } else if args.no_oidc {
        settings.oidc = None;
    }
    Ok(())
}

async fn print_status(agent: &AgentClient, is_json: bool) -> Result<(), CommandError> {
    let statuses = agent
        .on_each_host(async |host: &AgentClient| host.client.web_console(&host.context).await)
        .await?;
    if is_json {
        return print_json(
            &statuses
                .iter()
                .map(|(host, status)| OnHost::new(host, status))
                .collect::<Vec<_>>(),
        );
    }
    let Some((first, settings)) = statuses
        .iter()
        .find_map(|(_, status)| Some((status, status.settings.as_ref()?)))
    else {
        return Ok(print(
            "the web console is disabled; enable it with `millpondctl web-console enable`",
        )?);
    };
    print(&first.urls.join("\n"))?;
    if let Some(fingerprint) = &first.fingerprint {
        print(&format!(
            "\nThe certificate on port {} is self-signed, with the SHA-256 fingerprint\n{fingerprint}",
            settings.port
        ))?;
    }
    let mut table = Table::new(0, &[Align::Left; 2]);
    table.row(["HOST", "STATE"]);
    for (host, status) in statuses
        .iter()
        .filter(|(host, _)| settings.includes(host.host_id()))
    {
        let state = if status.is_running { "serving" } else { "starting" };
        table.row([host.host_name(), status.problem.as_deref().unwrap_or(state)]);
    }
    Ok(print(&format!("\n{table}"))?)
}
