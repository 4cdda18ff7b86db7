//! `capacity`: page sharing, thin provisioning and right-sizing.

use std::process::ExitCode;

use api::{Mib, Overcommit, ThinProvisioning};
use serde_json::json;

use super::client::AgentClient;
use super::hosts::flatten;
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::{CommandError, print, print_notice};
use crate::args::{CapacityCommand, CommonArgs};

const DEFAULT_THIN: ThinProvisioning = ThinProvisioning {
    ratio_percent: 200,
    reserve_mib: Mib(10 << 10),
};

/// Runs a `capacity` subcommand.
pub async fn run(common: &CommonArgs, command: CapacityCommand) -> Result<ExitCode, CommandError> {
    let (CapacityCommand::Show { target, .. }
    | CapacityCommand::SharePages { target, .. }
    | CapacityCommand::Thin { target, .. }
    | CapacityCommand::MemoryLimit { target, .. }
    | CapacityCommand::RightSizing { target, .. }) = &command;
    let agent = AgentClient::connect(common, target).await?;
    match command {
        CapacityCommand::Show { output, .. } => show(&agent, output.json).await?,
        CapacityCommand::RightSizing { output, .. } => print_advice(&agent, output.json).await?,
        CapacityCommand::MemoryLimit { limit, .. } => {
            let request = api::SetMemoryLimit { limit_mib: limit };
            let host = agent.client.set_memory_limit(&agent.context, &request).await;
            let offered = host.map_err(|err| agent.wrap_error(err))?.memory_offered_mib;
            print_notice(&format!(
                "{} allocates up to {offered} to instances",
                agent.host_name()
            ));
        }
        CapacityCommand::SharePages { off, .. } => {
            update(&agent, |settings| settings.page_sharing = !off).await?;
        }
        CapacityCommand::Thin {
            storage, off: true, ..
        } => update(&agent, |settings| _ = settings.thin.remove(&storage)).await?,
        CapacityCommand::Thin {
            storage,
            ratio,
            reserve,
            ..
        } => {
            let change = |settings: &mut Overcommit| {
                let thin = settings.thin.entry(storage).or_insert(DEFAULT_THIN);
                thin.ratio_percent = ratio.unwrap_or(thin.ratio_percent);
                thin.reserve_mib = reserve.unwrap_or(thin.reserve_mib);
            };
            update(&agent, change).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn update(agent: &AgentClient, change: impl FnOnce(&mut Overcommit)) -> Result<(), CommandError> {
    let host = agent
        .client
        .host(&agent.context)
        .await
        .map_err(|err| agent.wrap_error(err))?;
    let context = agent.editing("", host.overcommit.as_ref());
    let mut settings = host.overcommit.unwrap_or_default();
    change(&mut settings);
    agent
        .client
        .set_overcommit(&context, &settings)
        .await
        .map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("changed the settings of {}", agent.host_name()));
    Ok(())
}

async fn show(agent: &AgentClient, is_json: bool) -> Result<(), CommandError> {
    let hosts = agent
        .on_each_host(async |host: &AgentClient| host.client.snapshot(&host.context).await)
        .await?;
    if is_json {
        let entries = hosts.iter().map(|(host, state)| {
            OnHost::new(
                host,
                json!({ "overcommit": state.host.overcommit, "usage": state.usage }),
            )
        });
        return print_json(&entries.collect::<Vec<_>>());
    }
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row([
        "HOST",
        "MEMORY",
        "GUARANTEED",
        "USED",
        "PAGE SHARING",
        "THIN PROVISIONING",
    ]);
    for (host, state) in hosts {
        let thin = state.host.overcommit.unwrap_or_default().thin.into_iter();
        let thin: Vec<String> = thin
            .map(|(name, thin)| format!("{name}: {}%, reserve {}", thin.ratio_percent, thin.reserve_mib))
            .collect();
        table.row([
            host.host_name().to_owned(),
            state.host.memory_offered_mib.to_string(),
            state.usage.memory_promised_mib.to_string(),
            state.usage.memory_used_mib.to_string(),
            state
                .usage
                .memory_shared_mib
                .map_or_else(|| "off".to_owned(), |saved| format!("saves {saved}")),
            if thin.is_empty() {
                "off".to_owned()
            } else {
                thin.join("; ")
            },
        ]);
    }
    Ok(print(&table.to_string())?)
}

async fn print_advice(agent: &AgentClient, is_json: bool) -> Result<(), CommandError> {
    let advice = flatten(
        agent
            .on_each_host(async |host: &AgentClient| host.client.sizing_advice(&host.context).await)
            .await?,
    );
    if is_json {
        return print_json(
            &advice
                .iter()
                .map(|(host, advice)| OnHost::new(host, advice))
                .collect::<Vec<_>>(),
        );
    }
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["NAME", "DAYS", "PEAK VCPUS", "VCPUS", "PEAK MEMORY", "MEMORY"]);
    for (host, advice) in advice {
        let spec = host
            .client
            .instance(&host.context, advice.instance)
            .await
            .map_err(|err| host.wrap_error(err))?
            .spec;
        table.row([
            spec.name,
            advice.days.to_string(),
            format!("{:.1}", f64::from(advice.cpu_peak_percent) / 100.0),
            format!("{} → {}", spec.vcpus, advice.vcpus),
            advice
                .memory_peak_mib
                .map_or_else(|| "-".to_owned(), |peak| peak.to_string()),
            format!("{} → {}", spec.memory_mib, advice.memory_mib),
        ]);
    }
    Ok(print(&table.to_string())?)
}
