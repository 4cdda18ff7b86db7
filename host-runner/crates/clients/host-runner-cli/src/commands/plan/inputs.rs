//! Reads the input files of `plan`, and resolves host and instance names in the inventory.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use input::json::{JsonError, has_more_values};
use planner::inventory::{ClockSkew, Host, Instance, Inventory, InventoryError, Lookalikes};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::super::formatting::format_duration;
use super::super::lookup::{LookupError, find_by_name_or_id};
use super::super::print_notice;
use super::super::text_file::{self, InputName, TextFileError};

/// Both limits fit a thousand instances, each with the longest usage series.
const FILE_BYTES_MAX: u64 = 256 << 20;
const FILE_VALUES_MAX: usize = 12_000_000;
/// Where names are looked up, as phrased in error messages.
const LOOKUP_SCOPE: &str = "in the inventory";

/// Why an input of `plan` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PlanInputError {
    #[error(transparent)]
    File(#[from] TextFileError),
    #[error(
        "{} has more than {FILE_VALUES_MAX} values; shorten its usage series",
        InputName(path)
    )]
    TooManyValues { path: PathBuf },
    #[error("invalid inventory in {}", InputName(path))]
    Inventory {
        path: PathBuf,
        #[source]
        err: InventoryError,
    },
    /// The file is not JSON of the expected form.
    #[error("cannot parse {} as {expected}", InputName(path))]
    Malformed {
        path: PathBuf,
        /// Description of the expected content.
        expected: &'static str,
        #[source]
        err: Box<JsonError>,
    },
    /// A host or instance name is unknown or ambiguous.
    #[error(transparent)]
    Name(#[from] LookupError),
}

fn read_text(path: &Path) -> Result<String, PlanInputError> {
    let text = text_file::read(path, FILE_BYTES_MAX)?;
    if has_more_values(text.as_bytes(), FILE_VALUES_MAX) {
        let path = path.to_owned();
        return Err(PlanInputError::TooManyValues { path });
    }
    Ok(text)
}

/// Reads the inventory, and warns about confusable names and clock skew.
pub(super) fn read_inventory(path: &Path) -> Result<Inventory, PlanInputError> {
    let mut inventory = Inventory::from_json(&read_text(path)?).map_err(|err| PlanInputError::Inventory {
        path: path.to_owned(),
        err,
    })?;
    for Lookalikes { what, one, other } in inventory.lookalikes() {
        print_notice(&format!(
            "{one:?} and {other:?} look alike but are distinct {what} in {}; if they are meant to be the same, spell them identically",
            InputName(path)
        ));
    }
    for skew in inventory.clock_skews() {
        print_notice(&clock_skew_warning(&skew));
    }
    // A portable disk takes its image with it, so the destination does not need the image. The dump marks
    // portability per disk.
    let has_only_portable_disks = |instance: &&mut Instance| {
        let disks = &instance.needs.disks;
        !disks.is_empty() && disks.iter().all(|disk| disk.may_leave)
    };
    for instance in inventory.instances.iter_mut().filter(has_only_portable_disks) {
        instance.needs.image = None;
    }
    Ok(inventory)
}

fn clock_skew_warning(skew: &ClockSkew) -> String {
    #[expect(
        clippy::cast_precision_loss,
        reason = "the value is only displayed, and rounded"
    )]
    let offset = format_duration(skew.ahead_s.unsigned_abs() as f64);
    let name = &skew.name;
    if skew.ahead_s > 0 {
        format!(
            "the clock on {name} is {offset} ahead, so its samples are treated as current; correct it, for example by \
             running `timedatectl set-ntp true` on that host"
        )
    } else {
        format!(
            "the latest sample from {name} is {offset} old because its clock is behind or it was unreachable; ignoring its \
             samples and assuming 50 % load"
        )
    }
}

/// Reads a JSON file. `expected` describes the expected content in error messages.
pub(super) fn read_json<T: DeserializeOwned>(
    path: &Path,
    expected: &'static str,
) -> Result<T, PlanInputError> {
    input::json::from_str(&read_text(path)?).map_err(|err| PlanInputError::Malformed {
        path: path.to_owned(),
        expected,
        err: err.into(),
    })
}

/// Finds a host by name or ID.
pub(super) fn find_host<'a>(inventory: &'a Inventory, name_or_id: &str) -> Result<&'a Host, PlanInputError> {
    let entry = |host: &'a Host| (host.id, &*host.name, host);
    find_by_name_or_id(
        "host",
        LOOKUP_SCOPE,
        inventory.machines.iter().map(entry),
        name_or_id,
    )
    .map_err(PlanInputError::Name)
}

/// Finds an instance by name or ID.
pub(super) fn find_instance<'a>(
    inventory: &'a Inventory,
    name_or_id: &str,
) -> Result<&'a Instance, PlanInputError> {
    let entry = |instance: &'a Instance| (instance.id, &*instance.name, instance);
    find_by_name_or_id(
        "instance",
        LOOKUP_SCOPE,
        inventory.instances.iter().map(entry),
        name_or_id,
    )
    .map_err(PlanInputError::Name)
}

/// Maps host and instance IDs to names for display.
#[derive(Debug)]
pub(super) struct DisplayNames(HashMap<Uuid, String>);

impl DisplayNames {
    pub(super) fn from_inventory(inventory: &Inventory) -> Self {
        let hosts = inventory.machines.iter().map(|host| (host.id, host.name.clone()));
        let instances = (inventory.instances.iter()).map(|instance| (instance.id, instance.name.clone()));
        Self(hosts.chain(instances).collect())
    }

    /// Registers a host or instance added by a what-if edit.
    pub(super) fn insert(&mut self, id: Uuid, name: &str) {
        self.0.insert(id, name.to_owned());
    }

    /// Returns the name, or the ID as text if it is unknown.
    pub(super) fn name_of(&self, id: Uuid) -> String {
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
                .push(Host::new(id, name, 4, planner::Mib(4096)));
        }
        inventory
    }

    #[test]
    fn host_is_found_by_name_or_id() {
        let pool = pool();
        assert_eq!(find_host(&pool, "cygnus").unwrap().id, Uuid::from_u128(3));
        let by_id = find_host(&pool, &Uuid::from_u128(7).to_string()).unwrap();
        assert_eq!((by_id.name.as_str(), by_id.id), ("twin", Uuid::from_u128(7)));
    }

    #[test]
    fn unknown_name_suggests_similar_names() {
        let message = find_host(&pool(), "altas").unwrap_err().to_string();
        assert_eq!(
            message,
            "host \"altas\" not found in the inventory; known names include atlas"
        );
        let message = find_instance(&pool(), "web").unwrap_err().to_string();
        assert_eq!(message, "instance \"web\" not found in the inventory");
    }

    #[test]
    fn ambiguous_name_is_rejected() {
        let message = find_host(&pool(), "twin").unwrap_err().to_string();
        assert!(
            message.starts_with("2 hosts are named \"twin\"; specify one by ID: 00000000-"),
            "{message}"
        );
    }
}
