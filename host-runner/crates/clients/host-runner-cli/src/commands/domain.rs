//! `domain`: sets, shows and removes the pool's domain.

use std::path::PathBuf;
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
    let agent = AgentClient::connect(common, &args.target).await?;
    let current = fetch(&agent).await?.settings;
    let context = agent.editing("", current.as_ref());
    let settings = edit(current.unwrap_or_default(), &args)?;

    let stored = agent.client.set_domain(&context, &settings).await;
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

            let sets_address =
                settings.dns.as_ref().is_some_and(|dns| dns.sets_address) && status.address.is_some();
            let awaits_record = sets_address && !status.has_set_address && status.address_problem.is_none();
            Ok((!certificate.is_pending && !awaits_record).then_some(status))
        };
        status = waiter.until("the certificate", poll).await?;
    }
    Ok(print(&describe(&status))?)
}

/// Applies the options to the stored settings.
fn edit(current: DomainSettings, args: &DomainSetArgs) -> Result<DomainSettings, CommandError> {
    let provider = match args.dns {
        None => current.dns.as_ref().map(|dns| dns.provider),
        Some(DnsProviderChoice::None) => None,
        Some(DnsProviderChoice::Cloudflare) => Some(DnsProvider::Cloudflare),
        Some(DnsProviderChoice::Alibaba) => Some(DnsProvider::Alibaba),
        Some(DnsProviderChoice::Dnspod) => Some(DnsProvider::Dnspod),
        Some(DnsProviderChoice::Huawei) => Some(DnsProvider::Huawei),
        Some(DnsProviderChoice::Rfc2136) => Some(DnsProvider::Rfc2136),
    };
    if provider.is_none() && (args.secret_file.is_some() || args.directory.is_some()) {
        return Err(refusal(
            ErrorCode::MalformedRequest,
            "add --dns with the provider of the domain's zone",
        )
        .into());
    }

    let lan_networks = match args.lan_network.as_slice() {
        [] => current.lan_networks,
        [only] if only == "none" => Vec::new(),
        given => given.to_vec(),
    };

    Ok(DomainSettings {
        name: args.name.clone().unwrap_or(current.name),
        dns: provider
            .map(|provider| edit_dns(current.dns.unwrap_or_default(), provider, args))
            .transpose()?,
        port: args.port.unwrap_or(current.port),
        lan_networks,
    })
}

fn edit_dns(
    current: DnsSettings,
    provider: DnsProvider,
    args: &DomainSetArgs,
) -> Result<DnsSettings, CommandError> {
    let read = |path: &Option<PathBuf>| {
        path.as_deref()
            .map(|path| text_file::read(path, FILE_BYTES_MAX))
            .transpose()
    };
    let directory = args
        .directory
        .clone()
        .or(current.directory)
        .filter(|url| !url.is_empty());

    Ok(DnsSettings {
        provider,
        key_id: args.key_id.clone().unwrap_or(current.key_id),
        // The agent keeps its secret in place of an empty one.
        secret: read(&args.secret_file)?.unwrap_or_default(),
        server: args.server.clone().unwrap_or(current.server),
        algorithm: args.algorithm.clone().unwrap_or(current.algorithm),
        propagation_s: args.propagation.unwrap_or(current.propagation_s),
        sets_address: args.address_record.unwrap_or(current.sets_address),
        directory_ca: read(&args.directory_ca)?
            .or(current.directory_ca)
            .filter(|_| directory.is_some()),
        directory,
    })
}

fn describe(status: &DomainStatus) -> String {
    let Some(settings) = &status.settings else {
        return "the pool has no domain; set one with `millpondctl domain set`".to_owned();
    };
    let wildcard = settings.host_name("*");
    let sets_address = settings.dns.as_ref().is_some_and(|dns| dns.sets_address);

    let record = match (status.address, &status.address_problem) {
        (None, _) => format!("point {wildcard} at any host in your router or DNS server"),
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
    if certificate.is_some_and(|status| status.acme.is_none()) {
        certificate_lines.push("uploaded, so you must renew it".to_owned());
    }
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
    if status.needs_virtual_ip {
        let warning = "the names depend on that host until you run `millpondctl pool set --virtual-ip`";
        lines.push(format!("Warning:      {warning}"));
    }
    let lan = ["private addresses", "the virtual IP's subnet"].into_iter();
    let lan: Vec<_> = lan
        .chain(settings.lan_networks.iter().map(String::as_str))
        .collect();
    lines.push(format!("LAN:          {}", lan.join(", ")));
    lines.push(format!("Certificate:  {}", certificate_lines.join("; ")));
    lines.extend(
        status
            .problem
            .as_ref()
            .map(|problem| format!("Problem:      {problem}")),
    );
    sanitize(&lines.join("\n"))
}
