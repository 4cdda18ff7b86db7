//! `ha report`: what would happen to each instance if its host failed now.

use pool_ops::recovery::{
    DataLoss, HostRecovery, InstanceRecovery, KeyGap, ObservedHost, PoolModel, RecoveryFix, RecoveryOutcome,
};

use super::client::{AgentClient, RequestError};
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, print, print_notice, storage};
use crate::args::JsonArgs;
use crate::sys::clock;

/// Returns the hosts that respond, and the report on each host that the command covers.
pub(super) async fn fetch(
    agent: &AgentClient,
) -> Result<(Vec<ObservedHost>, Vec<HostRecovery>), RequestError> {
    let observe = async |host: &AgentClient| {
        let mut observed = ObservedHost::from(host.client.snapshot(&host.context).await?);
        observed.query_copies(&host.client, &host.context).await;
        Ok(observed)
    };
    // The other hosts take over, so they are needed also with --on.
    let hosts = Box::pin(agent.entry_host().on_each_host(observe)).await?;
    let hosts: Vec<ObservedHost> = hosts.into_iter().map(|(_, observed)| observed).collect();
    let mut report = PoolModel::observe(&hosts).forecast(clock::now());
    report.retain(|failure| !agent.is_pinned() || failure.host == agent.host_id());
    Ok((hosts, report))
}

pub(super) async fn print_report(agent: &AgentClient, output: JsonArgs) -> Result<(), CommandError> {
    let (hosts, report) = Box::pin(fetch(agent)).await?;
    if output.json {
        return print_json(&report);
    }
    let name_of = |id| {
        let mut instances = hosts.iter().flat_map(|host| &host.instances);
        instances
            .find(|instance| instance.id == id)
            .map_or("", |instance| instance.spec.name.as_str())
    };
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row([
        "IF THIS FAILS",
        "INSTANCE",
        "OUTCOME",
        "LOSES",
        "FIX",
        "LOCKED BACKUP",
    ]);
    for failure in &report {
        let host = agent.name_of(failure.host);
        for instance in &failure.instances {
            table.row([
                host.clone(),
                name_of(instance.instance).to_owned(),
                describe_outcome(agent, instance),
                describe_loss(instance.data_loss),
                instance
                    .fix
                    .map(|fix| describe_fix(agent, fix))
                    .unwrap_or_default(),
                instance
                    .locked_backup
                    .map_or_else(|| "none".to_owned(), |backup| format!("{:.0}", backup.taken_at.0)),
            ]);

            let losses = instance.storage_losses.iter();
            let is_worse = |loss| loss == DataLoss::Everything && loss != instance.data_loss;
            for loss in losses.filter(|loss| is_worse(loss.data_loss)) {
                print_notice(&format!(
                    "warning: if storage {} failed, no copy of {} would be left",
                    loss.storage,
                    name_of(instance.instance)
                ));
            }
        }
        if failure.key_gap == Some(KeyGap::EarlierKey) {
            print_notice(&format!(
                "warning: backups of the instances on {host} still need the earlier recovery key"
            ));
        }
        for id in &failure.fenced {
            print_notice(&format!(
                "warning: without {host} there is no quorum, so {} would be stopped too",
                name_of(*id)
            ));
        }
        for loss in &failure.backup_losses {
            print_notice(&format!("warning: without {host}, {loss}"));
        }
    }

    let unnoticed = report.iter().filter(|failure| failure.goes_unnoticed);
    let unnoticed: Vec<String> = unnoticed.map(|failure| agent.name_of(failure.host)).collect();
    if !unnoticed.is_empty() {
        print_notice(&format!(
            "warning: nobody would be notified of a failure of {}; see `millpondctl pool notifications`",
            unnoticed.join(", ")
        ));
    }
    Ok(print(&table.to_string())?)
}

fn describe_outcome(agent: &AgentClient, instance: &InstanceRecovery) -> String {
    let place = |host| agent.name_of(host) + &storage::suffix(&instance.storages);

    match instance.outcome {
        RecoveryOutcome::Failover { host, back_after_s } => {
            format!("back on {} in {back_after_s} s", place(host))
        }
        RecoveryOutcome::Replaced { back_after_s } => format!("replaced in {back_after_s} s"),
        RecoveryOutcome::ManualFailover { host } => format!("promote its replica on {}", place(host)),
        RecoveryOutcome::Restore => "restore its backup".to_owned(),
        RecoveryOutcome::Recreate => "create it again".to_owned(),
        RecoveryOutcome::Stopped => "stays stopped".to_owned(),
        RecoveryOutcome::Down => "stays down".to_owned(),
    }
}

fn describe_loss(loss: DataLoss) -> String {
    match loss {
        DataLoss::Nothing => "nothing".to_owned(),
        DataLoss::KeptOnSharedStorage => "nothing: its disks stay on shared storage".to_owned(),
        DataLoss::RecentWrites { seconds } => {
            format!("{:#} of writes", jiff::SignedDuration::from_secs(seconds.into()))
        }
        DataLoss::Everything => "everything".to_owned(),
        DataLoss::Unknown => "unknown".to_owned(),
    }
}

pub(super) fn describe_fix(agent: &AgentClient, fix: RecoveryFix) -> String {
    match fix {
        RecoveryFix::Replicate { host } => format!("replicate it to {}", agent.name_of(host)),
        RecoveryFix::Protect => "turn on its HA protection".to_owned(),
        RecoveryFix::ReplicateSynchronously => "replicate it synchronously".to_owned(),
        RecoveryFix::RepairReplication => "repair its replication".to_owned(),
        RecoveryFix::EnableHa => "enable HA".to_owned(),
        RecoveryFix::StartHost { host } => format!("bring {} back", agent.name_of(host)),
        RecoveryFix::FreeMemory { host, memory_mib } => {
            format!("free {memory_mib} on {}", agent.name_of(host))
        }
        RecoveryFix::AddHosts { count } => format!("add hosts: {count} more"),
        RecoveryFix::EnableBackups => "back it up".to_owned(),
    }
}
