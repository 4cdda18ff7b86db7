//! Changes the host's own bonds, bridges and addresses through its network manager.
//!
//! A request is checked against the kernel's [links](Links) and becomes an [`Edit`]. The manager's planner, a pure
//! function, turns that into a [`Plan`]: configuration files and the manager's commands. A process of its own carries the
//! plan out, and undoes it unless the agent confirms it in the [`Journal`] after checking the host's [`Reachability`].

mod ifupdown;
mod ini;
mod journal;
mod links;
mod manager;
mod netplan;
mod network_manager;
mod networkd;
mod reachability;
#[cfg(test)]
mod tests;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use api::{ApiError, BondMode, ErrorCode};
use serde::{Deserialize, Serialize};

pub use self::journal::{Journal, Stage};
pub use self::links::Links;
pub use self::manager::plan;
pub use self::reachability::Reachability;
pub use self::worker::run_worker;
use super::NetworkError;
use crate::sys::fs::FileError;

/// Why a change of an interface was refused or undone.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The request does not fit the host's interfaces.
    #[error("{0}")]
    Invalid(String),
    /// The names of the instances whose guests are attached.
    #[error("it is used by {}; stop or migrate them first", .0.join(", "))]
    InUse(Vec<String>),
    /// The present configuration cannot be carried over.
    #[error("{0}")]
    Unsupported(String),
    /// The host or the pool cannot bear an interruption now.
    #[error("{0}")]
    NotNow(String),
    #[error("the change was undone, because {0}")]
    Undone(String),
    #[error(transparent)]
    Command(#[from] NetworkError),
    #[error(transparent)]
    File(#[from] FileError),
}

impl ChangeError {
    /// Converts the error of a change of `interface` to its API representation.
    pub fn to_api(&self, interface: &str) -> ApiError {
        let message = format!("cannot change {interface}: {self}");
        let error = ApiError::new(ErrorCode::InterfaceChangeFailed, message).with("name", interface);

        match self {
            Self::Invalid(_) => error.with("why", "invalid"),
            Self::InUse(names) => error.with("why", "in_use").with("instances", names.join(", ")),
            Self::Unsupported(_) => error.with("why", "unsupported"),
            Self::NotNow(_) => error.with("why", "not_now"),
            Self::Undone(_) => error.with("why", "undone"),
            Self::Command(_) => error,
            Self::File(cause) => cause.to_api(),
        }
    }

    /// Refuses because of something in the present configuration.
    fn cannot_carry_over(what: &str) -> Self {
        Self::Unsupported(format!(
            "{what}; make this change in the host's own configuration"
        ))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MasterKind {
    Bond(BondMode),
    Bridge,
}

/// A bond or a bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Master {
    name: String,
    kind: MasterKind,
    /// The port that hands its settings over, or gets them back.
    primary: String,
    other_ports: Vec<String>,
    /// That of the primary port, so that a DHCP lease stays.
    mac: String,
    /// `None` for the default.
    mtu: Option<u32>,
}

impl Master {
    fn ports(&self) -> impl Iterator<Item = &str> {
        let others = self.other_ports.iter().map(String::as_str);
        [self.primary.as_str()].into_iter().chain(others)
    }
}

/// A change whose names and address have been validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    Create(Master),
    Remove(Master),
    SetAddress { name: String, address: Option<String> },
}

impl Edit {
    /// Returns the interfaces concerned that exist before the change, ports first.
    pub fn before(&self) -> Vec<&str> {
        self.interfaces(matches!(self, Self::Remove(_)))
    }

    /// Returns those that exist after it, ports first.
    fn after(&self) -> Vec<&str> {
        self.interfaces(matches!(self, Self::Create(_)))
    }

    fn interfaces(&self, with_master: bool) -> Vec<&str> {
        match self {
            Self::Create(master) | Self::Remove(master) => {
                let name = with_master.then_some(master.name.as_str());
                master.ports().chain(name).collect()
            }
            Self::SetAddress { name, .. } => vec![name.as_str()],
        }
    }

    /// Returns the interface whose addresses move, and the one that gets them.
    fn handover(&self) -> Option<(&str, &str)> {
        match self {
            Self::Create(master) => Some((master.primary.as_str(), master.name.as_str())),
            Self::Remove(master) => Some((master.name.as_str(), master.primary.as_str())),
            Self::SetAddress { .. } => None,
        }
    }

    /// Returns the commands that delete a master, before the change and after it. Not every manager does that itself.
    fn deletions(&self) -> (Vec<Argv>, Vec<Argv>) {
        let delete = |master: &Master| vec![argv(&["ip", "link", "delete", "dev", &master.name])];
        match self {
            Self::Create(master) => (Vec::new(), delete(master)),
            Self::Remove(master) => (delete(master), Vec::new()),
            Self::SetAddress { .. } => (Vec::new(), Vec::new()),
        }
    }
}

/// The contents of configuration files.
type Files = BTreeMap<PathBuf, String>;

/// The file from which the manager has configured each interface.
type Sources = BTreeMap<String, PathBuf>;

/// A program and its arguments. No shell sees them.
type Argv = Vec<String>;

fn argv(words: &[&str]) -> Argv {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// One state of the host's configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Configuration {
    files: Files,
    /// Puts the files into effect.
    up: Vec<Argv>,
    /// Takes the interfaces down. They may be only half up, so failures do not count.
    down: Vec<Argv>,
}

/// The configuration before and after a change. Undoing it is the same switch in the other direction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    /// The interface that the request names.
    pub name: String,
    /// For each interface that can no longer be an uplink, the one that takes its place.
    pub successors: BTreeMap<String, String>,
    before: Configuration,
    after: Configuration,
    /// The permissions of the files that exist before.
    modes: BTreeMap<PathBuf, u32>,
}

impl Plan {
    /// Keeps only the files that differ.
    fn new(edit: &Edit, mut before: Configuration, mut after: Configuration) -> Self {
        let is_same = |path: &&PathBuf| before.files.get(*path) == after.files.get(*path);
        let same: BTreeSet<PathBuf> = before.files.keys().filter(is_same).cloned().collect();
        before.files.retain(|path, _| !same.contains(path));
        after.files.retain(|path, _| !same.contains(path));

        let (name, successors) = match edit {
            Edit::Create(master) => {
                let ports = master.ports().map(|port| (port.to_owned(), master.name.clone()));
                (&master.name, ports.collect())
            }
            Edit::Remove(master) => (
                &master.name,
                BTreeMap::from([(master.name.clone(), master.primary.clone())]),
            ),
            Edit::SetAddress { name, .. } => (name, BTreeMap::new()),
        };
        Self {
            name: name.clone(),
            successors,
            before,
            after,
            modes: BTreeMap::new(),
        }
    }
}

/// Returns the kernel's name of a mode, which all managers use.
pub fn mode_name(mode: BondMode) -> &'static str {
    match mode {
        BondMode::ActiveBackup => "active-backup",
        BondMode::Lacp => "802.3ad",
    }
}
