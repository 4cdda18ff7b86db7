//! `host waiting`, `host check` and `host stick`.

use std::io::{self, IsTerminal as _};
use std::net::IpAddr;
use std::time::Duration;

use api::{
    ErrorCode, HardwareOutcome, HardwareReport, WaitingHost, WaitingHostAccess, WaitingHostDetails,
    WaitingStage,
};

use crate::args::{CommonArgs, HostCheckArgs, HostStickArgs, HostWaitingArgs, WaitingPc};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::formatting::{sanitize_line, wire_name};
use crate::commands::output::print_json;
use crate::commands::table::{Align, Table};
use crate::commands::terminal::read_hidden_line;
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print, print_notice, refusal};

const CHECK_TIMEOUT: Duration = Duration::from_secs(600);

/// A PC that has accepted its words.
pub(super) struct Inspected {
    pub(super) access: WaitingHostAccess,
    pub(super) details: WaitingHostDetails,
}

/// Finds the PCs with at most one search, and asks for the words that were not given.
pub(super) async fn inspect(agent: &AgentClient, pcs: &[WaitingPc]) -> Result<Vec<Inspected>, CommandError> {
    let is_address = |pc: &WaitingPc| pc.name.parse::<IpAddr>().is_ok();
    let waiting = if pcs.iter().all(is_address) {
        Vec::new()
    } else {
        search(agent).await?
    };

    let mut inspected = Vec::new();
    for pc in pcs {
        let address = if is_address(pc) {
            pc.name.clone()
        } else {
            address_of(&waiting, &pc.name)?
        };
        let access = WaitingHostAccess {
            address,
            words: words_of(pc)?,
        };

        let details = agent.client.inspect_waiting_host(&agent.context, &access).await;
        let details = details.map_err(|err| about(&pc.name, &err))?;
        inspected.push(Inspected { access, details });
    }
    Ok(inspected)
}

/// Names the PC in a refusal, since a command can have several.
pub(super) fn about(pc: &str, err: &api::client::ClientError) -> RequestError {
    let error = err.to_api();
    let has_data = error.details.get("why") == Some(&"disk_has_data".into());

    let hint = if has_data { ", by giving it as --erase" } else { "" };
    refusal(error.code, format!("{pc}: {}{hint}", error.message))
}

async fn search(agent: &AgentClient) -> Result<Vec<WaitingHost>, RequestError> {
    let found = agent.client.waiting_hosts(&agent.context).await;
    found.map_err(|err| agent.wrap_error(err))
}

fn address_of(waiting: &[WaitingHost], name: &str) -> Result<String, RequestError> {
    let namesakes: Vec<&WaitingHost> = waiting.iter().filter(|host| host.name == name).collect();
    let cause = match namesakes.as_slice() {
        [host] => return Ok(host.address.clone()),
        [] => "no waiting PC on this LAN is called",
        _ => "several waiting PCs are called",
    };
    Err(refusal(
        ErrorCode::MachineNotFound,
        format!("{cause} {name}; give the address on its screen"),
    ))
}

fn words_of(pc: &WaitingPc) -> Result<String, CommandError> {
    match &pc.words {
        Some(words) => Ok(words.clone()),
        None if io::stdin().is_terminal() => Ok(read_hidden_line(&format!(
            "The four words on the screen of {}: ",
            pc.name
        ))?),
        None => {
            let message = format!(
                "give the words on the PC's screen, as {}=WORD-WORD-WORD-WORD",
                pc.name
            );
            Err(refusal(ErrorCode::MalformedRequest, message).into())
        }
    }
}

pub(super) async fn list(common: &CommonArgs, args: HostWaitingArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;

    if let Some(Inspected { details, .. }) = inspect(&agent, args.pc.as_slice()).await?.pop() {
        return if args.output.json {
            print_json(&details)
        } else {
            Ok(print(&format_details(&details))?)
        };
    }

    let waiting = search(&agent).await?;
    if args.output.json {
        return print_json(&waiting);
    }
    if waiting.is_empty() {
        print_notice(
            "no PC is waiting on this host's LANs; for one elsewhere, give the address on its screen",
        );
        return Ok(());
    }
    Ok(print(&format_summaries(&waiting))?)
}

fn format_summaries(waiting: &[WaitingHost]) -> String {
    let mut table = Table::new(0, &[Align::Left; 7]);
    table.row(["NAME", "ADDRESS", "STAGE", "CPUS", "MEMORY", "DISKS", "PROBLEMS"]);

    for host in waiting {
        let disks: Vec<String> = host.disks_mib.iter().map(ToString::to_string).collect();
        let problems: Vec<String> = host.problems.iter().map(ToString::to_string).collect();
        table.row([
            sanitize_line(&host.name),
            host.address.clone(),
            wire_name(host.stage),
            host.cpus.to_string(),
            host.memory_mib.to_string(),
            disks.join(", "),
            problems.join(" "),
        ]);
    }
    table.to_string()
}

fn format_details(details: &WaitingHostDetails) -> String {
    let mut disks = Table::new(0, &[Align::Left; 4]);
    disks.row(["DISK", "MODEL", "SIZE", "CONTENTS"]);
    for disk in &details.disks {
        let contents = if disk.signatures.is_empty() {
            "empty".to_owned()
        } else {
            disk.signatures.join(", ")
        };
        disks.row([
            disk.id.clone(),
            disk.model.clone().unwrap_or_default(),
            disk.size_mib.to_string(),
            contents,
        ]);
    }

    let mut nics = Table::new(0, &[Align::Left; 3]);
    nics.row(["NIC", "LINK", "ADDRESSES"]);
    for nic in &details.nics {
        let link = if nic.has_carrier { "up" } else { "down" };
        nics.row([nic.name.as_str(), link, &nic.addresses.join(", ")]);
    }

    let summary = format_summaries(std::slice::from_ref(&details.host));
    format!("{summary}\n\n{disks}\n\n{nics}")
}

pub(super) async fn check(common: &CommonArgs, args: HostCheckArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let Some(Inspected { access, .. }) = inspect(&agent, &[args.pc]).await?.pop() else {
        return Ok(());
    };

    print_notice("checking the PC, which takes about half a minute and writes to none of its disks");
    let started = agent.client.check_waiting_host(&agent.context, &access).await;
    started.map_err(|err| agent.wrap_error(err))?;

    let poll = async || {
        let details = agent.client.inspect_waiting_host(&agent.context, &access).await;
        let details = details.map_err(|err| agent.wrap_error(err))?;
        Ok(details
            .report
            .filter(|_| details.host.stage != WaitingStage::Checking))
    };
    let report = Waiter::new(Some(CHECK_TIMEOUT))
        .for_pool_survey()
        .until("the check to end", poll)
        .await?;

    if args.output.json {
        print_json(&report)?;
    } else {
        print(&format_report(&report))?;
    }
    if report
        .checks
        .iter()
        .any(|check| check.outcome == HardwareOutcome::Failed)
    {
        return Err(refusal(ErrorCode::SelfTestFailed, "the PC has failed a test").into());
    }
    Ok(())
}

fn format_report(report: &HardwareReport) -> String {
    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row(["TEST", "RESULT", "DETAIL"]);
    for check in &report.checks {
        table.row([
            wire_name(check.kind),
            wire_name(check.outcome),
            check.detail.clone(),
        ]);
    }

    let HardwareReport {
        version,
        kernel,
        model,
        firmware,
        cpu,
        memory_mib,
        ..
    } = report;
    format!("{model}, {firmware}\n{cpu}, {memory_mib}\nMillpond {version}, Linux {kernel}\n\n{table}")
}

pub(super) async fn save_stick(common: &CommonArgs, args: HostStickArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;

    // A host that is off or too old has no image to offer.
    let offers = agent.try_each_host(async |host| host.client.stick_image(&host.context).await);
    let offers = offers
        .await?
        .into_iter()
        .filter_map(|(host, image)| Some((host, image.ok()??)));
    let Some((host, image)) = offers.max_by_key(|(_, image)| packages::parse_version(&image.version)) else {
        let message = "no host that responds was installed from the stick; build one with `make stick`";
        return Err(refusal(ErrorCode::ImageNotFound, message).into());
    };

    let path = args.file.unwrap_or_else(|| image.file_name().into());
    print_notice(&format!("downloading the image from {}", host.host_name()));
    let saved = host.client.save_stick_image(&host.context, &image, &path).await;
    saved.map_err(RequestError::Failed)?;

    print_notice(&format!("saved {}; write it to a USB stick", path.display()));
    Ok(())
}
