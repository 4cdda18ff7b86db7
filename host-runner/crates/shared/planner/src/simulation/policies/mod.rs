//! Simulated scheduling policies, which decide initial placement and migrations.

mod consolidate;
mod overload;
mod reference;
mod stay;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::time::Millis;
use super::world::World;

pub use consolidate::{Consolidate, Settings};
pub use overload::Overload;
pub use reference::Reference;
pub use stay::Stay;

/// A scheduling policy for a simulated pool. It can observe past and current load, but not future load.
pub trait Policy {
    /// Chooses the initial host for `instance`, of which only the nominal size is known. Returning `None`
    /// leaves it pending and implies that no host admits an instance of that size.
    fn place(&mut self, world: &World, instance: usize) -> Option<usize>;

    /// Returns the migrations to start now, as `(instance, destination host)` pairs.
    ///
    /// The simulator skips impossible migrations. An instance listed twice goes to the last destination, and
    /// both migrations are counted.
    fn decide(&mut self, world: &World, now: Millis) -> Vec<(usize, usize)>;
}

/// A built-in policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PolicyName {
    /// Millpond's own consolidation.
    #[default]
    Consolidate,
    /// Never migrates.
    Stay,
    /// CloudSim's THR-MMT 0.8.
    ThrMmt,
    /// CloudSim's IQR-MMT 1.5.
    IqrMmt,
    /// CloudSim's LR-MMT 1.2.
    LrMmt,
}

impl PolicyName {
    /// All built-in policies.
    pub const ALL: [Self; 5] = [
        Self::Consolidate,
        Self::Stay,
        Self::ThrMmt,
        Self::IqrMmt,
        Self::LrMmt,
    ];

    /// Returns whether this is one of the CloudSim policies, which exist only for comparison.
    pub fn is_reference(self) -> bool {
        self != Self::Consolidate
    }

    /// Creates the policy for decisions every `interval`. `settings` apply only to [`Self::Consolidate`].
    pub fn policy(self, interval: Millis, settings: Settings) -> Box<dyn Policy> {
        let reference = |overload| Box::new(Reference::new(overload, interval));
        match self {
            Self::Consolidate => Box::new(Consolidate::new(settings)),
            Self::Stay => Box::new(Stay),
            Self::ThrMmt => reference(Overload::Threshold(0.8)),
            Self::IqrMmt => reference(Overload::Iqr(1.5)),
            Self::LrMmt => reference(Overload::Regression(1.2)),
        }
    }
}

impl fmt::Display for PolicyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Consolidate => "consolidate",
            Self::Stay => "stay",
            Self::ThrMmt => "thr-mmt",
            Self::IqrMmt => "iqr-mmt",
            Self::LrMmt => "lr-mmt",
        })
    }
}

/// Error for an unrecognized policy name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown policy \"{name}\"; expected consolidate, stay, thr-mmt, iqr-mmt or lr-mmt")]
pub struct UnknownPolicy {
    /// The unrecognized name.
    pub name: String,
}

impl FromStr for PolicyName {
    type Err = UnknownPolicy;

    fn from_str(name: &str) -> Result<Self, UnknownPolicy> {
        let found = Self::ALL.into_iter().find(|policy| policy.to_string() == name);
        found.ok_or_else(|| UnknownPolicy { name: name.into() })
    }
}
