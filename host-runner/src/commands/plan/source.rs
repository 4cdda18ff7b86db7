//! The inventory that a question is asked about, and the names in it.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use input::json::JsonFault;
use planner::inventory::{ClockOff, Instance, Inventory, InventoryError, Lookalikes, Machine};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::super::named::{NameError, find};
use super::super::note;
use super::super::text_file::{self, Named, TextFileError};
use super::super::words::duration;

/// The largest file that is read, in bytes: more than the largest inventory that may be.
const FILE_BYTES_MAX: u64 = 4 << 30;
/// Where machines and instances are looked for.
const PLACE: &str = "in the inventory";

/// Why there is nothing to answer from.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The file cannot be read as text.
    #[error(transparent)]
    File(#[from] TextFileError),
    /// It is no inventory.
    #[error("cannot use {}", Named(path))]
    Inventory {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        err: InventoryError,
    },
    /// It is no JSON of the form that is needed.
    #[error("cannot use {} as {what}", Named(path))]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What it should hold.
        what: &'static str,
        /// What is wrong, with its place.
        #[source]
        err: Box<JsonFault>,
    },
    /// It is not clear which of its machines or instances is meant.
    #[error(transparent)]
    Name(#[from] NameError),
}

/// Reads the inventory. What its writer may not have meant is told.
pub(super) fn inventory(path: &Path) -> Result<Inventory, SourceError> {
    let mut inventory = Inventory::from_json(&text_file::read(path, FILE_BYTES_MAX)?).map_err(|err| {
        SourceError::Inventory {
            path: path.to_owned(),
            err,
        }
    })?;
    for Lookalikes { what, one, other } in inventory.lookalikes() {
        note(&format!(
            "{one:?} and {other:?} are two {what} in {}; write them the same if one is meant",
            Named(path)
        ));
    }
    for off in inventory.clocks_off() {
        note(&clock_off(&off));
    }
    // Disks that go to any machine take their image along, so none needs to have that. A dump says it of each disk.
    let travels = |instance: &&mut Instance| {
        let disks = &instance.needs.disks;
        !disks.is_empty() && disks.iter().all(|disk| disk.may_leave)
    };
    for instance in inventory.instances.iter_mut().filter(travels) {
        instance.needs.image = None;
    }
    Ok(inventory)
}

fn clock_off(off: &ClockOff) -> String {
    #[expect(clippy::cast_precision_loss, reason = "it is told in hours")]
    let by = duration(off.ahead_s.unsigned_abs() as f64);
    let name = &off.name;
    if off.ahead_s > 0 {
        format!(
            "the clock of {name} is {by} ahead; what it measured counts as measured just now. Set it, for example with `timedatectl set-ntp true` \
             there"
        )
    } else {
        format!(
            "what {name} measured last is {by} old, and does not count: its clock is behind, or it was silent; it is taken to be half busy"
        )
    }
}

/// Reads a JSON file of any other form.
pub(super) fn json<T: DeserializeOwned>(path: &Path, what: &'static str) -> Result<T, SourceError> {
    input::json::from_str(&text_file::read(path, FILE_BYTES_MAX)?).map_err(|err| SourceError::Malformed {
        path: path.to_owned(),
        what,
        err: err.into(),
    })
}

/// The machine that is meant by a name or an id.
pub(super) fn machine<'a>(inventory: &'a Inventory, word: &str) -> Result<&'a Machine, SourceError> {
    let named = |machine: &'a Machine| (machine.id, &*machine.name, machine);
    find("machine", PLACE, inventory.machines.iter().map(named), word).map_err(SourceError::Name)
}

/// The instance that is meant by a name or an id.
pub(super) fn instance<'a>(inventory: &'a Inventory, word: &str) -> Result<&'a Instance, SourceError> {
    let named = |instance: &'a Instance| (instance.id, &*instance.name, instance);
    find("instance", PLACE, inventory.instances.iter().map(named), word).map_err(SourceError::Name)
}

/// What machines and instances are called.
#[derive(Debug)]
pub(super) struct Names(HashMap<Uuid, String>);

impl Names {
    pub(super) fn of(inventory: &Inventory) -> Self {
        let machines = inventory
            .machines
            .iter()
            .map(|machine| (machine.id, machine.name.clone()));
        let instances = (inventory.instances.iter()).map(|instance| (instance.id, instance.name.clone()));
        Self(machines.chain(instances).collect())
    }

    /// One that a question adds.
    pub(super) fn add(&mut self, id: Uuid, name: &str) {
        self.0.insert(id, name.to_owned());
    }

    /// The name; the id of what has none.
    pub(super) fn of_id(&self, id: Uuid) -> String {
        self.0.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool() -> Inventory {
        let mut inventory = Inventory::empty();
        for (number, name) in ["atlas", "borea", "cygnus", "draco", "edgar", "twin", "twin"]
            .into_iter()
            .enumerate()
        {
            let id = Uuid::from_u128(number as u128 + 1);
            inventory
                .machines
                .push(Machine::new(id, name, 4, planner::Mib(4096)));
        }
        inventory
    }

    #[test]
    fn a_machine_is_found_by_name_and_by_id() {
        let pool = pool();
        assert_eq!(machine(&pool, "cygnus").unwrap().id, Uuid::from_u128(3));
        let by_id = machine(&pool, &Uuid::from_u128(7).to_string()).unwrap();
        assert_eq!((by_id.name.as_str(), by_id.id), ("twin", Uuid::from_u128(7)));
    }

    #[test]
    fn an_unknown_name_is_answered_with_those_that_are_like_it() {
        let said = machine(&pool(), "altas").unwrap_err().to_string();
        assert_eq!(
            said,
            "there is no machine \"altas\" in the inventory; there is atlas"
        );
        let said = instance(&pool(), "web").unwrap_err().to_string();
        assert_eq!(said, "there is no instance \"web\" in the inventory");
    }

    #[test]
    fn a_name_that_two_have_is_not_guessed_at() {
        let said = machine(&pool(), "twin").unwrap_err().to_string();
        assert!(
            said.starts_with("2 machines are named \"twin\"; give one's id: 00000000-"),
            "{said}"
        );
    }
}
