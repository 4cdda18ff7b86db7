//! `certificate`: lists, orders, uploads and removes the certificates of the web console and of services.

use std::path::Path;
use std::process::ExitCode;

use api::{AcmeOrder, CertificateStatus, ErrorCode, SetCertificate, WEB_CONSOLE_CERTIFICATE};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::lookup::find_by_name_or_id;
use super::output::{confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, edit, print, print_notice, refusal, text_file};
use crate::args::{CertificateCommand, CertificateOwnerArgs, CertificateSetArgs, CommonArgs};

const PEM_BYTES_MAX: u64 = 32 << 10;

/// Runs a `certificate` subcommand.
pub async fn run(common: &CommonArgs, command: CertificateCommand) -> Result<ExitCode, CommandError> {
    match command {
        CertificateCommand::List(args) => {
            let certificates = list(&AgentClient::connect(common, &args.target).await?).await?;
            if args.output.json {
                print_json(&certificates)?;
            } else {
                print(&format_table(certificates))?;
            }
        }
        CertificateCommand::Set(args) => set(common, *args).await?,
        CertificateCommand::Remove(owner) => {
            let (agent, id) = connect(common, &owner).await?;
            let removed = agent.client.remove_certificate(&agent.context, id).await;
            removed.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!("removed the certificate of {}", owner.name));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn set(common: &CommonArgs, args: CertificateSetArgs) -> Result<(), CommandError> {
    let (agent, id) = connect(common, &args.owner).await?;
    let stored = list(&agent).await?.into_iter().find(|status| status.id == id);
    let stored = stored.and_then(|status| status.acme);
    let context = agent.editing("/acme", stored.as_ref());
    let stored = stored.unwrap_or_default();

    // Let's Encrypt needs no root certificate of another authority.
    let directory = edit::optional(args.directory, stored.directory);
    let stored_ca = stored.directory_ca.filter(|_| directory.is_some());
    let order = AcmeOrder {
        domains: args.domains,
        directory,
        directory_ca: edit::file_contents(args.directory_ca.as_ref(), stored_ca, PEM_BYTES_MAX)?,
    };
    let mut request = SetCertificate {
        acme: args.file.is_none().then_some(order),
        pem: args.file.as_deref().map(read_pem).transpose()?,
        force: None,
    };
    if print_warnings(&agent, id, &request).await {
        confirm(args.confirm, "install it anyway")?;
        request.force = Some(true);
    }

    let stored = agent.client.set_certificate(&context, id, &request).await;
    stored.map_err(|err| agent.wrap_error(err))?;
    if let Some(waiter) = Waiter::if_requested(args.wait) {
        let poll = async || match list(&agent).await?.into_iter().find(|status| status.id == id) {
            Some(CertificateStatus {
                problem: Some(problem),
                ..
            }) => Err(refusal(ErrorCode::WrongState, problem)),
            status => Ok(status.filter(|status| !status.is_pending)),
        };
        waiter.until("the certificate", poll).await?;
    } else if request.acme.is_some() {
        print_notice("ordered the certificate; `millpondctl certificate list` shows the result");
        return Ok(());
    }
    print_notice(&format!("{} has the certificate", args.owner.name));
    Ok(())
}

fn read_pem(path: &Path) -> Result<String, CommandError> {
    let bytes = text_file::read_bytes(path, PEM_BYTES_MAX)?;
    input::text::decode(bytes).map_err(|_| {
        let message = format!(
            "{} is not a PEM file; convert PKCS #12 (.pfx, .p12) with `openssl pkcs12 -nodes -in FILE`, and DER with \
             `openssl x509 -inform der -in FILE`",
            text_file::InputName(path)
        );
        refusal(ErrorCode::MalformedRequest, message).into()
    })
}

/// Prints why browsers would reject a certificate, and returns whether they would.
async fn print_warnings(agent: &AgentClient, id: Uuid, request: &SetCertificate) -> bool {
    // The upload itself reports any error.
    let warnings = agent
        .client
        .preview_certificate(&agent.context, id, request)
        .await;
    let warnings = warnings.unwrap_or_default();

    for warning in &warnings {
        print_notice(&format!(
            "warning: browsers would reject the certificate, because {warning}"
        ));
    }
    !warnings.is_empty()
}

/// Also returns the certificate's ID.
async fn connect(
    common: &CommonArgs,
    owner: &CertificateOwnerArgs,
) -> Result<(AgentClient, Uuid), CommandError> {
    let agent = AgentClient::connect(common, &owner.target).await?;
    let services = agent.services().await?;
    let owners = services
        .iter()
        .map(|service| (service.id, service.spec.name.as_str()));
    let candidates = owners
        .chain([
            (WEB_CONSOLE_CERTIFICATE, "web-console"),
            (api::POOL_DOMAIN_ID, "pool-domain"),
        ])
        .map(|(id, name)| (id, name, id));
    let id =
        find_by_name_or_id("service", "in this pool", candidates, &owner.name).map_err(RequestError::Name)?;
    Ok((agent, id))
}

async fn list(agent: &AgentClient) -> Result<Vec<CertificateStatus>, RequestError> {
    agent
        .client
        .certificates(&agent.context)
        .await
        .map_err(|err| agent.wrap_error(err))
}

fn format_table(certificates: Vec<CertificateStatus>) -> String {
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["NAME", "DOMAINS", "EXPIRES", "STATE"]);
    for status in certificates {
        let state = if status.is_pending { "ordered" } else { "in use" };
        table.row([
            status.name,
            status
                .acme
                .map_or_else(|| "(uploaded)".to_owned(), |order| order.domains.join(",")),
            status
                .expires_at
                .map_or_else(|| "-".to_owned(), |at| at.0.strftime("%F").to_string()),
            status.problem.unwrap_or_else(|| state.to_owned()),
        ]);
    }
    table.to_string()
}
