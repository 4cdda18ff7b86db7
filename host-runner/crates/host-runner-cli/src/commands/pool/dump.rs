//! `pool dump` and `pool schema`: export the live pool as a JSON inventory for the planner.

use std::collections::BTreeMap;
use std::process::ExitCode;

use api::client::ClientError;
use api::planner_input::{bind_to_ceph, default_host_name, placed_instance, reachable_host};
use planner::inventory::{INVENTORY_FORMAT, Inventory, InventoryError};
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
    let taken_at_s = jiff::Timestamp::now().as_second();
    let mut inventory = Inventory {
        format: INVENTORY_FORMAT,
        // The pool has no global version counter. The timestamp gives later dumps a higher version.
        version: u32::try_from(taken_at_s).unwrap_or(u32::MAX),
        taken_at_s,
        machines: Vec::with_capacity(reports.len()),
        instances: Vec::new(),
    };
    // Inventory IDs are the hosts' own IDs, so the mapping is the identity.
    let host_ids: BTreeMap<Uuid, Uuid> = reports
        .iter()
        .map(|report| (report.snapshot.host.id, report.snapshot.host.id))
        .collect();
    let mut fixed_instances = Vec::new();
    for report in reports {
        let AgentReport {
            snapshot, history, ..
        } = report;
        let host = &snapshot.host;
        if inventory.machines.iter().any(|added| added.id == host.id) {
            continue;
        }
        let is_taken = |name: &str| inventory.machines.iter().any(|added| added.name == name);
        let ahead_ms = report.clock_skew_ms();
        let catalogue = snapshot.catalogue.iter().map(|image| &image.name);
        let obtainable_images: Vec<String> = catalogue.chain(&snapshot.makes).cloned().collect();
        let mut entry = reachable_host(
            host.id,
            &default_host_name(report.ssh_host.as_deref(), &host.hostname, is_taken),
            host,
            Some(&snapshot.usage),
            &snapshot.images,
            &obtainable_images,
        );
        entry.usage = history.host.to_series(ahead_ms);
        inventory.machines.push(entry);
        for instance in &snapshot.instances {
            let usage = history
                .instances
                .get(&instance.id)
                .and_then(|samples| samples.to_series(ahead_ms));
            let entry = placed_instance(instance, host.id, &host_ids, usage);
            inventory
                .instances
                .push(bind_to_ceph(entry, &snapshot.usage.storages));
            let pin = instance.spec.placement.pin;
            if pin.is_some_and(|pin| !host_ids.contains_key(&pin)) {
                fixed_instances.push(instance.spec.name.clone());
            }
        }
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
