//! The result of the N+1 check, as plans and reports show it.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use crate::Refusal;

/// An instance that cannot be placed on any host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct StrandedInstance {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// The host with the smallest shortfall, or the intended destination if the migration could not be
    /// scheduled; absent if there is no other host.
    pub nearest: Option<Uuid>,
    /// Why that host cannot take the instance; never empty if `nearest` is present.
    pub refusals: Vec<Refusal>,
}

/// An additional host whose failure would be unrecoverable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct UnrecoverableHost {
    /// Host ID.
    pub machine: Uuid,
    /// Host name.
    pub name: String,
    /// Number of instances that its failure would strand.
    pub stranded: u32,
}

/// N+1 status: whether the remaining hosts could absorb the failure of any single host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum RecoveryStatus {
    /// Every single host failure is recoverable.
    Recoverable,
    /// Not assessed, because the check is too slow for planning in a pool of more than 100,000 instances. Use
    /// [`placement::n_plus_one`](crate::placement::n_plus_one) to run it anyway.
    NotJudged,
    /// At least one host failure is unrecoverable; the first is described in detail.
    Stranding {
        /// ID of the host whose failure is unrecoverable.
        failure: Uuid,
        /// Host name.
        name: String,
        /// The instances that its failure would strand.
        stranded: Vec<StrandedInstance>,
        /// Total number of hosts whose failure is unrecoverable.
        failures: u32,
        /// The other such hosts, up to 20.
        #[serde(default)]
        also: Vec<UnrecoverableHost>,
    },
}
