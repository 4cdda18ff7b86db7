//! `domain`: sets, shows and removes the pool's domain.

use std::process::ExitCode;

use api::{DnsProvider, DnsSettings, DomainSettings, DomainStatus, ErrorCode};

use super::client::{AgentClient, RequestError};
use super::formatting::{sanitize, wire_name};
use super::output::{confirm, print_json};
use super::wait::Waiter;
use super::{CommandError, print, print_notice, refusal, text_file};
use crate::args::{CommonArgs, DnsProviderChoice, DomainCommand, DomainSetArgs};

const FILE_BYTES_MAX: u64 = 32 << 10;

/// Runs a `domain` subcommand.
pub async fn run(common: &CommonArgs, command: DomainCommand) -> Result<ExitCode, CommandError> {
    match command {
        DomainCommand::Show(args) => {
            let status = fetch(&AgentClient::connect(common, &args.target).await?).await?;
            if args.output.json {
                print_json(&status)?;
            } else {
                print(&describe(&status))?;
            }
        }
        DomainCommand::Set(args) => set(common, *args).await?,
        DomainCommand::Authority { target } => {
            let status = fetch(&AgentClient::connect(common, &target).await?).await?;
            let unused = || {
                refusal(
                    ErrorCode::WrongState,
                    "the pool's own authority signs nothing; see `millpondctl domain show`",
                )
            };
            print(sanitize(&status.authority.ok_or_else(unused)?).trim_end())?;
        }
        DomainCommand::Remove {
            target,
            confirm: answer,
        } => {
            let agent = AgentClient::connect(common, &target).await?;
            let count = fetch(&agent).await?.names.len();
            confirm(
                answer,
                &format!("remove the pool's domain, and its names ({count})"),
            )?;

            let removed = agent.client.remove_domain(&agent.context).await;
            removed.map_err(|err| agent.wrap_error(err))?;
            print_notice("removed the domain; its DNS records stay in the zone");
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn fetch(agent: &AgentClient) -> Result<DomainStatus, RequestError> {
    agent
        .client
        .domain(&agent.context)
        .await
        .map_err(|err| agent.wrap_error(err))
}

async fn set(common: &CommonArgs, args: DomainSetArgs) -> Result<(), CommandError> {
    let settings = DomainSettings {
        dns: args
            .dns
            .map(|provider| dns_settings(provider, &args))
            .transpose()?,
        name: args.name.unwrap_or_else(|| DomainSettings::default().name),
        port: args.port,
        lan_networks: args.lan_network,
    };

    let agent = AgentClient::connect(common, &args.target).await?;
    let stored = agent.client.set_domain(&agent.context, &settings).await;
    let mut status = stored.map_err(|err| agent.wrap_error(err))?;

    if let Some(waiter) = Waiter::if_requested(args.wait) {
        let poll = async || {
            let status = fetch(&agent).await?;
            let Some(certificate) = &status.certificate else {
                return Ok(None);
            };
            if let Some(problem) = &certificate.problem {
                return Err(refusal(ErrorCode::WrongState, problem));
            }
            Ok((!certificate.is_pending).then_some(status))
        };
        status = waiter.until("the certificate", poll).await?;
    }
    Ok(print(&describe(&status))?)
}

fn dns_settings(provider: DnsProviderChoice, args: &DomainSetArgs) -> Result<DnsSettings, CommandError> {
    let read = |path: &Option<std::path::PathBuf>| {
        path.as_deref()
            .map(|path| text_file::read(path, FILE_BYTES_MAX))
            .transpose()
    };
    let defaults = DnsSettings::default();

    Ok(DnsSettings {
        provider: match provider {
            DnsProviderChoice::Cloudflare => DnsProvider::Cloudflare,
            DnsProviderChoice::Alibaba => DnsProvider::Alibaba,
            DnsProviderChoice::Dnspod => DnsProvider::Dnspod,
            DnsProviderChoice::Huawei => DnsProvider::Huawei,
            DnsProviderChoice::Rfc2136 => DnsProvider::Rfc2136,
        },
        key_id: args.key_id.clone().unwrap_or_default(),
        secret: read(&args.secret_file)?.unwrap_or_default(),
        server: args.server.clone().unwrap_or_default(),
        algorithm: args.algorithm.clone().unwrap_or(defaults.algorithm),
        propagation_s: args.propagation.unwrap_or(defaults.propagation_s),
        sets_address: !args.no_address_record,
        directory: args.directory.clone(),
        directory_ca: read(&args.directory_ca)?,
    })
}

fn describe(status: &DomainStatus) -> String {
    let Some(settings) = &status.settings else {
        return "the pool has no domain; set one with `millpondctl domain set`".to_owned();
    };
    let wildcard = settings.host_name("*");
    let sets_address = settings.dns.as_ref().is_some_and(|dns| dns.sets_address);

    let record = match (status.address, &status.address_problem) {
        (None, _) => {
            "none; the names of several hosts need a virtual IP, from `millpondctl pool set --virtual-ip`"
                .to_owned()
        }
        (Some(address), _) if status.has_set_address => format!("{wildcard} points at {address}"),
        (Some(address), Some(problem)) => format!("cannot point {wildcard} at {address}: {problem}"),
        (Some(address), None) if sets_address => format!("pointing {wildcard} at {address}"),
        (Some(address), None) => format!("point {wildcard} at {address} in your router or DNS server"),
    };

    let certificate = status.certificate.as_ref();
    let expiry = certificate
        .filter(|status| !status.is_pending)
        .and_then(|status| status.expires_at);
    let mut certificate_lines = vec![expiry.map_or_else(
        || "ordered".to_owned(),
        |at| format!("valid until {}", at.0.strftime("%F")),
    )];
    certificate_lines.extend(certificate.and_then(|status| status.problem.clone()));
    if status.authority.is_some() {
        certificate_lines
            .push("your devices must trust the output of `millpondctl domain authority`".to_owned());
    }

    let mut lines = vec![format!("Names:        {}", settings.url("NAME"))];
    lines.extend(
        settings
            .dns
            .as_ref()
            .map(|dns| format!("DNS provider: {}", wire_name(dns.provider))),
    );
    lines.push(format!("DNS record:   {record}"));
    lines.push(format!("Certificate:  {}", certificate_lines.join("; ")));
    lines.extend(
        status
            .problem
            .as_ref()
            .map(|problem| format!("Problem:      {problem}")),
    );
    sanitize(&lines.join("\n"))
}
