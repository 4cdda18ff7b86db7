//! `pool dump` and `pool schema`: the live pool as one JSON document.

mod agents;
mod history;
mod schema;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use api::client::ClientError;
use api::seen::{instance_seen, machine_seen, name_for};
use planner::inventory::{INVENTORY_FORMAT, Inventory, InventoryError};
use uuid::Uuid;

use super::CommandError;
use crate::cli::{Common, PoolDump};
use agents::{Reading, Source};

/// Why the pool was not written down.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// A machine does not answer, or not as it should.
    #[error("cannot read {machine}{remedy}")]
    Machine {
        /// Its address.
        machine: String,
        /// What to do about it; begins with `; ` where there is something.
        remedy: &'static str,
        /// Why.
        #[source]
        err: ClientError,
    },
    /// Some machines are missing, and were named before.
    #[error(
        "{missing} of {all} machines could not be read, and nothing was written; --skip-unreachable writes the others down"
    )]
    Incomplete {
        /// How many.
        missing: usize,
        /// Of how many.
        all: usize,
    },
    /// No machine could be read.
    #[error("none of the machines could be read, and nothing was written")]
    Nothing,
    /// One machine was made from a copy of another.
    #[error(
        "{} and {} have one identity, {id}: one is a copy of the other; there, end host-runner, remove the file host-id from its state folder \
         (/var/lib/millpond, or ~/.local/state/millpond), and start it again",
        names[0], names[1]
    )]
    OneIdentity {
        /// How they were reached.
        names: [String; 2],
        /// What both call themselves.
        id: Uuid,
    },
    /// What the machines say does not fit together.
    #[error("what the machines say does not fit together")]
    Contradiction(#[source] InventoryError),
    /// The file cannot be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        err: io::Error,
    },
}

/// Writes the live pool down.
pub async fn dump(common: &Common, options: &PoolDump) -> Result<ExitCode, CommandError> {
    let mut sources = Vec::new();
    if options.machines.is_empty() || options.local {
        sources.push(Source::Local(super::connect::find(common).await?));
    }
    sources.extend(options.machines.iter().cloned().map(Source::Ssh));
    let mut readings = Vec::with_capacity(sources.len());
    let mut names = Vec::with_capacity(sources.len());
    let mut missing = 0;
    for (source, read) in agents::read_all(&sources).await {
        match read {
            Ok(reading) => {
                names.push(source.name());
                readings.push(reading);
            }
            Err(err) => {
                missing += 1;
                let error = agents::explained(source, err);
                super::note(&super::with_causes(&error));
            }
        }
    }
    if readings.is_empty() {
        return Err(DumpError::Nothing.into());
    }
    if missing > 0 && !options.skip_unreachable {
        let all = sources.len();
        return Err(DumpError::Incomplete { missing, all }.into());
    }
    let said = readings
        .iter()
        .map(|Reading { snapshot, .. }| (snapshot.host.id, snapshot.cursor.epoch));
    unless_copied(names.iter().zip(said).map(|(name, (id, run))| (name, id, run)))?;
    let (inventory, loosened) = inventory_of(&readings);
    for reading in readings.iter().filter(|reading| reading.clock_ahead() != 0) {
        super::note(&reading.clock_in_words());
    }
    for name in loosened {
        super::note(&format!(
            "{name} is tied to a machine that was not read; in the document it is fixed to where it is"
        ));
    }
    inventory.check().map_err(DumpError::Contradiction)?;
    let mut text = serde_json::to_string_pretty(&inventory)?;
    text.push('\n');
    match &options.output {
        None => super::print(&text)?,
        Some(path) => super::save::save(path, text.as_bytes()).map_err(|err| DumpError::Write {
            path: path.clone(),
            err,
        })?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the document's form.
pub fn print_schema() -> Result<ExitCode, CommandError> {
    super::print(&schema::document()?)?;
    Ok(ExitCode::SUCCESS)
}

/// An agent that was read twice, by two addresses, is one machine; two agents with one identity are two. Takes each one's address, identity and
/// run.
fn unless_copied<'a>(agents: impl Iterator<Item = (&'a String, Uuid, u64)>) -> Result<(), DumpError> {
    let mut known: BTreeMap<Uuid, (&String, u64)> = BTreeMap::new();
    for (name, id, run) in agents {
        let (other, others_run) = *known.entry(id).or_insert((name, run));
        if others_run != run {
            let names = [other.clone(), name.clone()];
            return Err(DumpError::OneIdentity { names, id });
        }
    }
    Ok(())
}

/// Puts the machines together. One that was read twice, by two addresses, counts once.
///
/// Returns besides the names of the instances that are tied to a machine which was not read.
fn inventory_of(readings: &[Reading]) -> (Inventory, Vec<String>) {
    let taken_at_s = jiff::Timestamp::now().as_second();
    let mut inventory = Inventory {
        format: INVENTORY_FORMAT,
        // Nobody counts a pool's states across its machines; a later dump has a higher number.
        version: u32::try_from(taken_at_s).unwrap_or(u32::MAX),
        taken_at_s,
        machines: Vec::with_capacity(readings.len()),
        instances: Vec::new(),
    };
    // Here the pool calls machines what they call themselves.
    let of_host: BTreeMap<Uuid, Uuid> = readings
        .iter()
        .map(|reading| (reading.snapshot.host.id, reading.snapshot.host.id))
        .collect();
    let mut loosened = Vec::new();
    for reading in readings {
        let Reading {
            snapshot, history, ..
        } = reading;
        let host = &snapshot.host;
        if inventory.machines.iter().any(|known| known.id == host.id) {
            continue;
        }
        let is_taken = |name: &str| inventory.machines.iter().any(|known| known.name == name);
        let ahead_ms = reading.clock_ahead();
        let catalogue = snapshot.catalogue.iter().map(|image| &image.name);
        let fetches: Vec<String> = catalogue.chain(&snapshot.makes).cloned().collect();
        let mut machine = machine_seen(
            host.id,
            &name_for(reading.reached_by.as_deref(), &host.hostname, is_taken),
            host,
            Some(&snapshot.usage),
            &snapshot.images,
            &fetches,
        );
        machine.usage = history.machine.series(ahead_ms);
        inventory.machines.push(machine);
        for instance in &snapshot.instances {
            let usage = history
                .instances
                .get(&instance.id)
                .and_then(|samples| samples.series(ahead_ms));
            inventory
                .instances
                .push(instance_seen(instance, host.id, &of_host, usage));
            let pin = instance.spec.placement.pin;
            if pin.is_some_and(|pin| !of_host.contains_key(&pin)) {
                loosened.push(instance.spec.name.clone());
            }
        }
    }
    (inventory, loosened)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copied_machine_is_told_from_one_with_two_addresses() {
        let (atlas, copy) = ("atlas".to_owned(), "copy".to_owned());
        let (one, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let check = |said: &[(&String, Uuid, u64)]| unless_copied(said.iter().copied());
        assert!(check(&[(&atlas, one, 7), (&copy, one, 7), (&copy, other, 8)]).is_ok());
        let error = check(&[(&atlas, one, 7), (&copy, one, 8)])
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("atlas and copy have one identity") && error.contains("host-id"),
            "{error}"
        );
    }
}
