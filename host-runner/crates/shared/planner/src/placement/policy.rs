//! Placement policies: weigher weights, the built-in presets and N+1 enforcement.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use super::weighers::{TermName, WEIGHERS};

/// A built-in placement policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum PolicyName {
    /// Spread load evenly, minimizing contention.
    #[default]
    Spread,
    /// Fill as few hosts as possible, preserving capacity for large instances.
    Pack,
    /// Minimize the number of hosts that are awake.
    SavePower,
}

impl PolicyName {
    /// All built-in policies.
    pub const ALL: [Self; 3] = [Self::Spread, Self::Pack, Self::SavePower];

    fn as_str(self) -> &'static str {
        match self {
            Self::Spread => "spread",
            Self::Pack => "pack",
            Self::SavePower => "save_power",
        }
    }
}

impl fmt::Display for PolicyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Error for an unrecognized policy name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown policy {name}; expected spread, pack or save_power")]
pub struct UnknownPolicy {
    /// The unrecognized name.
    pub name: String,
}

impl FromStr for PolicyName {
    type Err = UnknownPolicy;

    /// Accepts hyphens in place of underscores.
    fn from_str(input: &str) -> Result<Self, Self::Err> {
        let name = input.replace('-', "_");
        Self::ALL
            .into_iter()
            .find(|policy| policy.as_str() == name)
            .ok_or_else(|| UnknownPolicy {
                name: input.to_owned(),
            })
    }
}

/// How to treat a placement that breaks N+1 redundancy, that is, makes a host failure unrecoverable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryRule {
    /// Skip the check.
    Ignore,
    /// Allow the placement and report a warning.
    #[default]
    Warn,
    /// Reject the placement.
    Refuse,
}

/// Why a set of weights is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum WeightsError {
    /// A weight is negative, too large or NaN.
    #[error("weight {value} for {term} is not within 0..=1000000")]
    OutOfRange {
        /// The term with the invalid weight.
        term: TermName,
        /// The invalid weight.
        value: f64,
    },
    /// All weights are zero.
    #[error("all weights are 0; at least one must be positive to rank hosts")]
    AllZero,
}

/// The weight of each scoring term. Only the ratios matter.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, TS)]
#[serde(try_from = "BTreeMap<TermName, f64>", into = "BTreeMap<TermName, f64>")]
#[ts(as = "BTreeMap<TermName, f64>")]
pub struct Weights([f64; WEIGHERS.len()]);

impl Weights {
    /// Maximum weight.
    pub const MAX: f64 = 1e6;

    /// Creates weights from name-value pairs. Omitted terms get weight zero.
    ///
    /// # Errors
    /// Fails if a weight is outside 0..=[`MAX`](Self::MAX), or if all weights are zero.
    pub fn new(weights: impl IntoIterator<Item = (TermName, f64)>) -> Result<Self, WeightsError> {
        let mut by_term = [0.0; WEIGHERS.len()];
        for (term, value) in weights {
            if !(0.0..=Self::MAX).contains(&value) {
                return Err(WeightsError::OutOfRange { term, value });
            }
            for (weigher, weight) in WEIGHERS.iter().zip(&mut by_term) {
                if weigher.name == term {
                    *weight = value;
                }
            }
        }
        if by_term.iter().all(|weight| *weight <= 0.0) {
            return Err(WeightsError::AllZero);
        }
        Ok(Self(by_term))
    }

    /// Returns the weights in the order of [`WEIGHERS`].
    pub(super) fn by_term(&self) -> [f64; WEIGHERS.len()] {
        self.0
    }

    /// Builds the weights of a built-in policy, which need no validation.
    fn from_preset(weight_of: fn(TermName) -> f64) -> Self {
        let mut by_term = [0.0; WEIGHERS.len()];
        for (weigher, weight) in WEIGHERS.iter().zip(&mut by_term) {
            *weight = weight_of(weigher.name);
        }
        Self(by_term)
    }
}

impl TryFrom<BTreeMap<TermName, f64>> for Weights {
    type Error = WeightsError;

    fn try_from(weights: BTreeMap<TermName, f64>) -> Result<Self, Self::Error> {
        Self::new(weights)
    }
}

impl From<Weights> for BTreeMap<TermName, f64> {
    fn from(weights: Weights) -> Self {
        let named = WEIGHERS.iter().map(|weigher| weigher.name).zip(weights.0);
        named.filter(|(_, weight)| *weight > 0.0).collect()
    }
}

/// Settings that control host selection.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// Weight of each scoring term.
    pub weights: Weights,
    /// Whether suspended hosts may be woken.
    #[serde(default)]
    pub may_wake: bool,
    /// How N+1 redundancy is enforced.
    #[serde(default)]
    pub recovery: RecoveryRule,
    /// If set, only a random sample of this many feasible hosts is scored. Otherwise the best host overall is
    /// chosen.
    #[serde(default)]
    pub candidates_max: Option<NonZeroU32>,
    /// Random seed. The same seed gives the same choice.
    #[serde(default)]
    pub seed: u32,
}

impl Default for Policy {
    fn default() -> Self {
        PolicyName::default().into()
    }
}

impl From<PolicyName> for Policy {
    fn from(name: PolicyName) -> Self {
        let (weights, may_wake) = match name {
            PolicyName::Spread => (Weights::from_preset(spread_weight), false),
            PolicyName::Pack => (Weights::from_preset(pack_weight), false),
            PolicyName::SavePower => (Weights::from_preset(save_power_weight), true),
        };
        Self {
            weights,
            may_wake,
            recovery: RecoveryRule::default(),
            candidates_max: None,
            seed: 0,
        }
    }
}

/// Evenness dominates: on synthetic pools of 3 to 1,000 hosts, any extra weight on the other terms made the
/// result less balanced. The other terms decide between hosts that are otherwise equal.
fn spread_weight(term: TermName) -> f64 {
    match term {
        TermName::Evenness => 8.0,
        TermName::Affinity | TermName::Stationary => 4.0,
        TermName::Headroom => 2.0,
        TermName::Hint | TermName::Stay => 0.5,
        TermName::CpuLeft | TermName::MemoryLeft => 0.25,
        TermName::DiskLeft => 0.1,
        TermName::Packed | TermName::Awake | TermName::Empties => 0.0,
    }
}

fn pack_weight(term: TermName) -> f64 {
    match term {
        TermName::Packed | TermName::Headroom | TermName::Stationary => 4.0,
        TermName::Affinity => 3.0,
        TermName::Empties => 2.0,
        TermName::Hint | TermName::Stay => 0.5,
        TermName::CpuLeft
        | TermName::MemoryLeft
        | TermName::DiskLeft
        | TermName::Evenness
        | TermName::Awake => 0.0,
    }
}

fn save_power_weight(term: TermName) -> f64 {
    match term {
        TermName::Headroom | TermName::Awake | TermName::Stationary => 4.0,
        TermName::Empties | TermName::Affinity => 3.0,
        TermName::Packed => 2.0,
        TermName::Hint | TermName::Stay => 0.5,
        TermName::CpuLeft | TermName::MemoryLeft | TermName::DiskLeft | TermName::Evenness => 0.0,
    }
}
