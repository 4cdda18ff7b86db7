//! `pool dump` and `pool schema`: export the live pool as a JSON inventory for the planner.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use api::client::ClientError;
use api::planner_input::{default_host_name, needs_of};
use planner::inventory::{Inventory, InventoryError};
use pool_ops::inventory::from_snapshots;
use uuid::Uuid;

use super::agents::{self, AgentLocation, AgentReport};
use super::schema;
use crate::args::{CommonArgs, PoolDumpArgs};
use crate::commands::{CommandError, connect, error_chain, print, print_notice, save};
use crate::sys::fs::{FileError, file_error};

/// Errors of `pool dump`.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// A host is unreachable or returned an invalid response.
    #[error("cannot query {host}{hint}")]
    Host {
        host: String,
        /// Suffix for the host's name that suggests a fix. May be empty.
        hint: &'static str,
        #[source]
        err: ClientError,
    },
    /// Some hosts could not be queried. Each has already been reported.
    #[error(
        "cannot query {missing} of {total} hosts, so nothing was written; use --skip-unreachable to export the others"
    )]
    Incomplete { missing: usize, total: usize },
    #[error("cannot query any host, so nothing was written")]
    NoHosts,
    /// One host was cloned from another.
    #[error(
        "{} and {} have the same host ID, {id}, because one is a clone of the other; on the clone, stop host-runner, delete the file host-id from \
         the state directory (/var/lib/millpond or ~/.local/state/millpond), and start it again",
        names[0], names[1]
    )]
    DuplicateHostId {
        /// Addresses of the two hosts.
        names: [String; 2],
        id: Uuid,
    },
    #[error("the hosts report inconsistent data")]
    Inconsistent(#[source] InventoryError),
    #[error(transparent)]
    File(#[from] FileError),
}

/// Queries the hosts and writes their inventory.
pub async fn dump(common: &CommonArgs, options: &PoolDumpArgs) -> Result<ExitCode, CommandError> {
    let mut sources = Vec::new();
    if options.hosts.is_empty() || options.local {
        sources.push(AgentLocation::Local(connect::find_socket(common).await?));
    }
    sources.extend(options.hosts.iter().cloned().map(AgentLocation::Ssh));
    if options.all {
        sources = Box::pin(agents::with_peers(sources)).await;
    }
    let mut reports = Vec::with_capacity(sources.len());
    let mut names = Vec::with_capacity(sources.len());
    let mut missing = 0;
    for (source, result) in agents::query_all(&sources).await {
        match result {
            Ok(report) => {
                names.push(source.name());
                reports.push(report);
            }
            Err(err) => {
                missing += 1;
                let error = agents::wrap_error(source, err);
                print_notice(&error_chain(&error));
            }
        }
    }
    if reports.is_empty() {
        return Err(DumpError::NoHosts.into());
    }
    if missing > 0 && !options.skip_unreachable {
        let total = sources.len();
        return Err(DumpError::Incomplete { missing, total }.into());
    }
    let identities = reports
        .iter()
        .map(|AgentReport { snapshot, .. }| (snapshot.host.id, snapshot.cursor.epoch));
    check_unique_host_ids(
        names
            .iter()
            .zip(identities)
            .map(|(name, (id, epoch))| (name, id, epoch)),
    )?;
    let (inventory, fixed_instances) = build_inventory(&reports);
    for report in reports.iter().filter(|report| report.clock_skew_ms() != 0) {
        print_notice(&report.clock_skew_warning());
    }
    for name in fixed_instances {
        print_notice(&format!(
            "instance {name} is pinned to a host that was not queried; the inventory marks it as fixed on its current host"
        ));
    }
    inventory.check().map_err(DumpError::Inconsistent)?;
    let mut text = serde_json::to_string_pretty(&inventory)?;
    text.push('\n');
    match &options.output {
        None => print(&text)?,
        Some(path) => {
            save::write_atomically(path, text.as_bytes())
                .map_err(file_error("write", path))
                .map_err(DumpError::from)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the JSON Schema of the inventory.
pub fn print_schema() -> Result<ExitCode, CommandError> {
    print(&schema::document()?)?;
    Ok(ExitCode::SUCCESS)
}

/// Fails if two different agents have the same host ID. Each item is an agent's address, host ID and epoch.
///
/// Equal epochs mean that one agent was reached through two addresses, which is allowed.
fn check_unique_host_ids<'a>(agents: impl Iterator<Item = (&'a String, Uuid, u64)>) -> Result<(), DumpError> {
    let mut by_id: BTreeMap<Uuid, (&String, u64)> = BTreeMap::new();
    for (name, id, epoch) in agents {
        let (other, other_epoch) = *by_id.entry(id).or_insert((name, epoch));
        if other_epoch != epoch {
            let names = [other.clone(), name.clone()];
            return Err(DumpError::DuplicateHostId { names, id });
        }
    }
    Ok(())
}

/// Builds the inventory, counting a host that was queried through two addresses once.
///
/// Also returns the names of instances that are pinned to a host that was not queried.
fn build_inventory(reports: &[AgentReport]) -> (Inventory, Vec<String>) {
    let mut ids = BTreeSet::new();
    let reports: Vec<&AgentReport> = reports
        .iter()
        .filter(|report| ids.insert(report.snapshot.host.id))
        .collect();
    let snapshots = reports.iter().map(|report| &report.snapshot);
    let mut inventory = from_snapshots(snapshots, crate::sys::clock::now(), |_| String::new());
    // The pool has no global version counter. The timestamp gives later dumps a higher version.
    inventory.version = u32::try_from(inventory.taken_at_s).unwrap_or(u32::MAX);
    let (mut names, mut fixed_instances) = (BTreeSet::new(), Vec::new());
    for (host, report) in inventory.machines.iter_mut().zip(reports) {
        let AgentReport {
            snapshot, history, ..
        } = report;
        let (address, ahead_ms) = (report.ssh_host.as_deref(), report.clock_skew_ms());
        host.name = default_host_name(address, &snapshot.host.hostname, |name| names.contains(name));
        names.insert(host.name.clone());
        host.usage = history.host.to_series(ahead_ms);
        for entry in inventory
            .instances
            .iter_mut()
            .filter(|entry| entry.machine == Some(host.id))
        {
            entry.usage = (history.instances.get(&entry.id)).and_then(|samples| samples.to_series(ahead_ms));
            // A dump names the image even of an instance that takes it along when it migrates.
            let instance = snapshot.instances.iter().find(|instance| instance.id == entry.id);
            entry.needs.image =
                instance.and_then(|instance| needs_of(&instance.spec, &BTreeMap::new()).image);
        }
        let specs = snapshot.instances.iter().map(|instance| &instance.spec);
        let pinned_elsewhere = specs.filter(|spec| spec.placement.pin.is_some_and(|pin| !ids.contains(&pin)));
        fixed_instances.extend(pinned_elsewhere.map(|spec| spec.name.clone()));
    }
    (inventory, fixed_instances)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cloned_host_is_distinguished_from_second_address() {
        let (atlas, clone) = ("atlas".to_owned(), "copy".to_owned());
        let (one, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let check = |identities: &[(&String, Uuid, u64)]| check_unique_host_ids(identities.iter().copied());
        assert!(check(&[(&atlas, one, 7), (&clone, one, 7), (&clone, other, 8)]).is_ok());
        let error = check(&[(&atlas, one, 7), (&clone, one, 8)])
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("atlas and copy have the same host ID") && error.contains("host-id"),
            "{error}"
        );
    }
}
