//! Converts the arguments of `plan what-if` into pool edits.

use std::collections::BTreeSet;

use planner::inventory::{Host, HostState, Inventory};
use planner::plans::Edit;
use uuid::Uuid;

use super::inputs::{self, DisplayNames, PlanInputError};
use crate::args::WhatIfArgs;

/// Collects all edits, in the order documented on [`WhatIfArgs`].
pub(super) fn from_args(args: &WhatIfArgs, inventory: &Inventory) -> Result<Vec<Edit>, PlanInputError> {
    let mut edits = Vec::new();
    for name_or_id in &args.remove {
        let host = inputs::find_host(inventory, name_or_id)?.id;
        edits.push(Edit::RemoveMachine { machine: host });
    }
    for name_or_id in &args.remove_instance {
        let instance = inputs::find_instance(inventory, name_or_id)?.id;
        edits.push(Edit::RemoveInstance { instance });
    }
    let mut used_names = host_names(inventory);
    for copies in &args.add {
        let template = inputs::find_host(inventory, &copies.template)?;
        for _ in 0..copies.count {
            let host = Box::new(copy_host(template, &mut used_names));
            edits.push(Edit::AddMachine { machine: host });
        }
    }
    let states = [
        (&args.fail, HostState::Unreachable),
        (&args.drain, HostState::Draining),
        (&args.suspend, HostState::Asleep),
        (&args.wake, HostState::Ready),
    ];
    for (names_or_ids, state) in states {
        for name_or_id in names_or_ids {
            let host = inputs::find_host(inventory, name_or_id)?.id;
            edits.push(Edit::SetState { machine: host, state });
        }
    }
    edits.extend(args.scale_load.map(|factor| Edit::ScaleLoad { factor }));
    if let Some(file) = &args.edit_file {
        edits.extend(inputs::read_json::<Vec<Edit>>(file, "a list of edits")?);
    }
    Ok(edits)
}

fn host_names(inventory: &Inventory) -> BTreeSet<String> {
    inventory.machines.iter().map(|host| host.name.clone()).collect()
}

/// Returns an empty, idle copy of a host, with an unused name.
fn copy_host(template: &Host, used_names: &mut BTreeSet<String>) -> Host {
    let mut number = 2_u32;
    let mut name = format!("{}-{number}", template.name);
    // Terminates, because there are fewer used names than numbers.
    while used_names.contains(&name) {
        number += 1;
        name = format!("{}-{number}", template.name);
    }
    used_names.insert(name.clone());
    Host {
        // Deriving the ID from the name keeps the output reproducible.
        id: id_from_name(&name),
        name,
        state: HostState::Ready,
        // The template's reported capacity and usage do not apply to an empty host.
        reported: None,
        usage: None,
        ..template.clone()
    }
}

/// Derives a version 8 UUID from the SHA-256 of `name`.
pub(super) fn id_from_name(name: &str) -> Uuid {
    use sha2::Digest as _;
    let digest = sha2::Sha256::digest(name.as_bytes());
    let mut bytes = [0; 16];
    for (byte, from) in bytes.iter_mut().zip(digest) {
        *byte = from;
    }
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

/// Registers the names of added hosts and instances for display.
pub(super) fn register_names(edits: &[Edit], names: &mut DisplayNames) {
    for edit in edits {
        match edit {
            Edit::AddMachine { machine: host } => names.insert(host.id, &host.name),
            Edit::AddInstance { instance } => names.insert(instance.id, &instance.name),
            Edit::RemoveMachine { .. }
            | Edit::RemoveInstance { .. }
            | Edit::ScaleLoad { .. }
            | Edit::SetState { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_hosts_get_unique_reproducible_names_and_ids() {
        let template = Host::new(Uuid::from_u128(1), "atlas", 4, planner::Mib(4_096));
        let add = || {
            let mut used_names = BTreeSet::from(["atlas".to_owned(), "atlas-2".to_owned()]);
            [
                copy_host(&template, &mut used_names),
                copy_host(&template, &mut used_names),
            ]
        };
        let [first, second] = add();
        assert_eq!(
            (first.name.as_str(), second.name.as_str()),
            ("atlas-3", "atlas-4")
        );
        assert_ne!(first.id, second.id);
        assert_eq!([first, second], add());
    }
}
