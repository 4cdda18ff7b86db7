//! What lies in the pool's store:
//!
//! ```text
//! epoch/MACHINE        a number that others raise when the machine is silent: what it had under the last one is not its own any more
//! beat/MACHINE         changes as long as the machine is there, and under no other epoch than its own; says `client` where it cannot keep the store
//! instance/INSTANCE    an instance that may start elsewhere by itself, and who may run it
//! ```

use std::collections::{BTreeMap, BTreeSet};

use api::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::store::Contents;

/// What the beat of a machine says that cannot keep the store.
pub const CLIENT: &str = "client";

/// Who may run an instance: a machine under one of its epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The machine.
    pub machine: Uuid,
    /// Its epoch.
    pub epoch: u64,
}

/// An instance that may start elsewhere by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guarded {
    /// Its name.
    pub name: String,
    /// Who may run it.
    pub owner: Owner,
    /// The machine with its second copy.
    pub copy: Uuid,
    /// The moment that the copy shows.
    pub copied_at: Timestamp,
    /// How many minutes are between two copies.
    pub every_minutes: u32,
    /// How often it has changed its machine, as its owner counts: who has counted further has it.
    #[serde(default)]
    pub moves: u32,
    /// The machine that was lost, where it is to be started from that copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<Uuid>,
}

/// Something in the store, and when it was last changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Noted<T> {
    /// What.
    pub value: T,
    /// The revision of its last change.
    pub revision: i64,
}

/// All of it at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seen {
    /// The machines' epochs.
    pub epochs: BTreeMap<Uuid, u64>,
    /// The revisions of their last beats.
    pub beats: BTreeMap<Uuid, i64>,
    /// The machines that cannot keep the store.
    pub clients: BTreeSet<Uuid>,
    /// The instances.
    pub instances: BTreeMap<Uuid, Noted<Guarded>>,
    /// Instances of which a later version says something: they are not this one's to run.
    pub odd: BTreeSet<Uuid>,
}

impl Seen {
    /// Reads what the store holds. What a later version has put there is passed over.
    pub fn of(contents: &Contents) -> Self {
        let mut seen = Self::default();
        for (key, entry) in contents {
            let Some((kind, id)) = key.split_once('/') else {
                continue;
            };
            let Ok(id) = Uuid::parse_str(id) else { continue };
            match kind {
                "epoch" => {
                    if let Ok(epoch) = entry.value.parse() {
                        seen.epochs.insert(id, epoch);
                    }
                }
                "beat" => {
                    seen.beats.insert(id, entry.revision);
                    if entry.value == CLIENT {
                        seen.clients.insert(id);
                    }
                }
                "instance" => {
                    let revision = entry.revision;
                    if let Ok(value) = serde_json::from_str(&entry.value) {
                        seen.instances.insert(id, Noted { value, revision });
                    } else {
                        seen.odd.insert(id);
                    }
                }
                _ => {}
            }
        }
        seen
    }
}

/// The key of a machine's epoch.
pub fn epoch_key(machine: Uuid) -> String {
    format!("epoch/{machine}")
}

/// The key of its beat.
pub fn beat_key(machine: Uuid) -> String {
    format!("beat/{machine}")
}

/// The key of an instance.
pub fn instance_key(instance: Uuid) -> String {
    format!("instance/{instance}")
}
