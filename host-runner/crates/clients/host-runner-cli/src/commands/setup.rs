//! `setup`: takes a host from a fresh installation to a signed-in browser, and lets a locked-out administrator back in.

use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use api::{
    ApiError, ErrorCode, LdapSettings, PoolRecord, User, UserRecord, UserRole, UserSpec, WebConsoleSettings,
    WebConsoleStatus,
};
use serde::Serialize;
use serde_json::json;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::output::print_json;
use super::wait::Waiter;
use super::{CommandError, print, print_notice, refusal};
use crate::args::{CommonArgs, SetupArgs};
use crate::sys::clock::now;

const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize)]
struct Invitation {
    user: String,
    /// The same invitation at each address of the host.
    links: Vec<String>,
    /// Absent if the certificate is not self-signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
}

pub async fn run(common: &CommonArgs, args: SetupArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.query.target).await?;

    // The console comes first, so that a failure does not cost an administrator their credentials.
    let settings = enable_console(&agent, args.port).await?;
    let status = wait_until_served(&agent).await?;
    let addresses = own_addresses(&agent.fetch_info().await?.addresses);
    let secret = invite_administrator(&agent, &args.user).await?;

    // An issued certificate is trusted only under the domain, which the status lists first.
    let domain = status.urls.first().filter(|_| settings.domain.is_some());
    let own_origins = addresses.iter().map(|address| settings.origin(address));
    let origins = domain.cloned().into_iter().chain(own_origins);
    let invitation = Invitation {
        user: args.user,
        links: origins.map(|origin| format!("{origin}/#key={secret}")).collect(),
        fingerprint: status.fingerprint,
    };

    if args.query.output.json {
        print_json(&invitation)?;
    } else {
        print(&describe(&invitation, settings.port))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Makes this host serve the console, and keeps its other settings.
async fn enable_console(agent: &AgentClient, port: Option<u16>) -> Result<WebConsoleSettings, RequestError> {
    let status = agent.client.web_console(&agent.context).await;
    let current = status.map_err(|err| agent.wrap_error(err))?.settings;

    let mut settings = current.clone().unwrap_or_default();
    settings.port = port.unwrap_or(settings.port);
    if !settings.includes(agent.host_id()) {
        // The agent refuses a list with a host that has left, as all have after a restore of the pool.
        let pool = agent.fetch_pool().await?;
        settings.hosts.retain(|host| pool.member(*host).is_some());
        settings.hosts.push(agent.host_id());
    }

    if current.as_ref() != Some(&settings) {
        let enabled = agent.client.enable_web_console(&agent.context, &settings).await;
        enabled.map_err(|err| agent.wrap_error(err))?;
    }
    Ok(settings)
}

async fn wait_until_served(agent: &AgentClient) -> Result<WebConsoleStatus, RequestError> {
    let mut problem = None;
    let poll = async || {
        let status = agent.client.web_console(&agent.context).await;
        let status = status.map_err(|err| agent.wrap_error(err))?;

        // A problem may be that of the former settings, so it does not end the wait.
        if let Some(current) = status.problem.as_ref().filter(|_| status.problem != problem) {
            print_notice(&format!("waiting for the web console: {current}"));
        }
        problem.clone_from(&status.problem);
        Ok(Some(status).filter(|status| status.is_running))
    };

    let waiter = Waiter::new(Some(START_TIMEOUT));
    waiter.until("the web console to start", poll).await
}

/// Returns a new secret of the user `name`, who is then an administrator without an end date.
async fn invite_administrator(agent: &AgentClient, name: &str) -> Result<String, RequestError> {
    let mut users = agent.users().await?.into_iter();
    let existing = users.find(|status| status.user.spec.name == name);

    let saved = match existing.map(|status| status.user) {
        None => {
            let spec = UserSpec::new(name, UserRole::Admin);
            let saved = agent.save_user(spec, None).await?.pop();
            if let Some(saved) = &saved {
                tie_to_this_pool(agent, saved.user.id).await?;
            }
            saved
        }
        Some(user) => {
            check_is_local(agent, &user).await?;

            let spec = UserSpec {
                role: UserRole::Admin,
                ends_at: None,
                ..user.spec.clone()
            };
            if spec != user.spec {
                agent.save_user(spec, Some(user.spec.clone())).await?;
                print_notice(&format!("{name} is now an administrator without an end date"));
            }

            let issued = agent.client.issue_user_secret(&agent.context, user.id).await;
            let issued = issued.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!(
                "the former link, passkeys, password and sessions of {name} no longer work"
            ));
            Some(issued)
        }
    };

    saved.and_then(|saved| saved.secret).ok_or_else(|| {
        let message = "the agent's response has no secret";
        RequestError::Failed(ApiError::new(ErrorCode::ProtocolViolation, message))
    })
}

/// Refuses a user of the LDAP directory, who cannot have a link.
async fn check_is_local(agent: &AgentClient, user: &User) -> Result<(), RequestError> {
    let key = LdapSettings::account_key(user.id);
    let stored = agent.client.records(&agent.context, &key, None).await;
    if stored.map_err(|err| agent.wrap_error(err))?.records.is_empty() {
        return Ok(());
    }

    let message = format!(
        "cannot give {} a link: that user signs in through the directory; choose another name with --user",
        user.spec.name
    );
    Err(refusal(ErrorCode::NameTaken, message))
}

/// Keeps the link of a host that is alone from opening a pool to which that host is added later.
async fn tie_to_this_pool(agent: &AgentClient, user: Uuid) -> Result<(), RequestError> {
    if !agent.fetch_pool().await?.is_alone(agent.host_id()) {
        return Ok(());
    }

    let key = UserRecord::setup_administrator_key(agent.host_id());
    let stored = agent.client.records(&agent.context, &key, None).await;
    let stored = stored.map_err(|err| agent.wrap_error(err))?.records.pop();

    let mut users: Vec<Uuid> = stored.as_ref().and_then(PoolRecord::parse).unwrap_or_default();
    users.push(user);
    let record = PoolRecord::edited(&key, json!(users), stored.map(|stored| stored.version), now());

    let merged = agent
        .client
        .merge_records(&agent.context, &vec![record].into())
        .await;
    merged.map_err(|err| agent.wrap_error(err))
}

/// Returns the addresses to offer, as they are written in a URL. IPv6 is a last resort, because it is long to type.
fn own_addresses(addresses: &[IpAddr]) -> Vec<String> {
    let ipv4 = addresses.iter().filter(|address| address.is_ipv4());
    let ipv4: Vec<String> = ipv4.map(IpAddr::to_string).collect();

    match addresses.first() {
        Some(_) if !ipv4.is_empty() => ipv4,
        Some(ipv6) => vec![format!("[{ipv6}]")],
        None => vec!["localhost".to_owned()],
    }
}

fn describe(invitation: &Invitation, port: u16) -> String {
    let which = match invitation.links.len() {
        1 => "this link",
        _ => "one of these links",
    };
    let mut paragraphs = vec![
        format!("Open {which} in a browser to sign in as {}:", invitation.user),
        format!("  {}", invitation.links.join("\n  ")),
    ];

    if let Some(fingerprint) = &invitation.fingerprint {
        // A published name has the domain's certificate instead.
        let subject = if invitation
            .links
            .iter()
            .all(|link| link.contains(&format!(":{port}/")))
        {
            "The browser".to_owned()
        } else {
            format!("On port {port}, the browser")
        };
        paragraphs.push(format!(
            "{subject} will warn of a self-signed certificate. Continue only if its SHA-256 fingerprint is"
        ));
        paragraphs.push(format!("  {fingerprint}"));
    }

    paragraphs.push(format!(
        "Whoever has the link controls the pool, until you set a password or add a passkey.\n\
         If the page does not load, allow TCP port {port} in this host's firewall."
    ));
    paragraphs.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_prefer_ipv4_and_always_have_an_address() {
        let offered = |addresses: &[&str]| {
            let addresses: Vec<IpAddr> = addresses.iter().map(|text| text.parse().unwrap()).collect();
            own_addresses(&addresses).join(" ")
        };

        assert_eq!(
            offered(&["fd00::1", "192.0.2.1", "192.0.2.9"]),
            "192.0.2.1 192.0.2.9"
        );
        assert_eq!(offered(&["fd00::1", "fd00::2"]), "[fd00::1]");
        assert_eq!(offered(&[]), "localhost");
    }
}
