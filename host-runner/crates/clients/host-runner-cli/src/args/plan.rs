//! Command-line arguments of `millpondctl plan`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use api::Mib;
use clap::{Args, Subcommand, ValueEnum};

use super::size::parse_size;

/// The kind of plan to compute.
#[derive(Debug, Subcommand)]
pub enum PlanCommand {
    /// Show which hosts new instances would be placed on, and why
    #[command(after_long_help = include_str!("topics/placement_score.txt"))]
    Place(PlaceArgs),
    /// Plan the migration of all instances off a host
    ///
    /// Each migration is listed with its method, its expected duration and its reason. Those of one step can
    /// run at the same time, in any order. If an instance fits nowhere, the plan names the closest host and
    /// why that is refused, and migrates nothing.
    Drain(DrainArgs),
    /// Plan migrations that balance the load
    #[command(after_long_help = include_str!("topics/balance.txt"))]
    Balance(BalanceArgs),
    /// Plan migrations onto fewer hosts, so that the rest can be suspended
    ///
    /// A host stays awake if suspending it would make more host failures unrecoverable, and the plan says so.
    /// --ignore-recovery overrides that.
    Consolidate(ConsolidateArgs),
    /// Plan the restart of a failed host's instances on other hosts
    ///
    /// Instances with a higher priority are placed first.
    Recover(RecoverArgs),
    /// Preview a change to the pool, such as removing or adding hosts or doubling the load
    ///
    /// In the output, "before" is the current pool and "after" the edited one. The options that name a host
    /// or an instance can be repeated, and later edits cannot refer to one that was removed. Instances and
    /// hosts in --edits have the same fields as in the inventory.
    WhatIf(WhatIfArgs),
}

impl PlanCommand {
    /// Returns whether `--apply` was given.
    pub fn should_apply(&self) -> bool {
        match self {
            Self::Drain(args) => args.apply,
            Self::Balance(args) => args.apply,
            Self::Consolidate(args) => args.apply,
            Self::Place(_) | Self::Recover(_) | Self::WhatIf(_) => false,
        }
    }

    /// Returns whether `--allow-restart` was given.
    pub fn allows_restart(&self) -> bool {
        match self {
            Self::Drain(args) => args.allow_restart,
            Self::Balance(args) => args.allow_restart,
            Self::Consolidate(args) => args.allow_restart,
            Self::Place(_) | Self::Recover(_) | Self::WhatIf(_) => false,
        }
    }

    /// Returns the options common to all kinds of plan.
    pub fn common_args(&self) -> &CommonPlanArgs {
        match self {
            Self::Place(args) => &args.common,
            Self::Drain(args) => &args.common,
            Self::Balance(args) => &args.common,
            Self::Consolidate(args) => &args.common,
            Self::Recover(args) => &args.common,
            Self::WhatIf(args) => &args.common,
        }
    }
}

/// Options common to all kinds of plan.
#[derive(Debug, Clone, Args)]
pub struct CommonPlanArgs {
    /// Inventory file written by `millpondctl pool dump`; `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub inventory: PathBuf,

    /// Placement policy
    ///
    /// Default: save-power for consolidate, otherwise spread.
    #[arg(long, value_enum, value_name = "NAME")]
    pub policy: Option<PolicyChoice>,

    /// Planning algorithm
    ///
    /// The packages and `make run` build without the optimal solver (`HiGHS`), and report that if you request
    /// it. `cargo install` includes it.
    #[arg(long, value_enum, value_name = "SOLVER", default_value_t = SolverChoice::Heuristic)]
    pub solver: SolverChoice,

    /// Time limit of the optimal solver, 0.1 to 600 seconds, after which it returns its best plan so far
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0)]
    pub solver_seconds: f64,

    /// Random seed; the same seed gives the same plan
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub seed: u32,

    /// Print JSON: the steps and their reasons, what was left out, the pool before and after, and the time taken
    #[arg(long)]
    pub json: bool,
}

/// Value of `--policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PolicyChoice {
    /// Spread the load evenly to minimize contention
    Spread,
    /// Fill few hosts to leave capacity for large instances; never wakes a host
    Pack,
    /// Keep as few hosts awake as possible
    SavePower,
}

impl From<PolicyChoice> for planner::placement::PolicyName {
    fn from(choice: PolicyChoice) -> Self {
        match choice {
            PolicyChoice::Spread => Self::Spread,
            PolicyChoice::Pack => Self::Pack,
            PolicyChoice::SavePower => Self::SavePower,
        }
    }
}

/// Value of `--solver`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SolverChoice {
    /// Local search: fast at any pool size, and close to optimal
    Heuristic,
    /// Mixed-integer programming: optimal for small pools, subject to the time limit
    Optimal,
}

/// How to handle a placement that would break N+1 redundancy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RecoveryChoice {
    /// Do not check
    Ignore,
    /// Place the instances and report the problem
    Warn,
    /// Use the next best host, or fail if there is none
    Refuse,
}

/// Options of `plan place`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("requirements").required(true).args(["request", "vcpus"]))]
pub struct PlaceArgs {
    #[command(flatten)]
    pub common: CommonPlanArgs,

    /// JSON file with an instance's requirements (`Needs` in `millpondctl pool schema`); `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub request: Option<PathBuf>,

    /// Number of vCPUs
    #[arg(long, value_name = "N", requires = "memory", value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub vcpus: Option<u32>,

    /// Memory, such as 512MiB or 4GiB
    #[arg(long, value_name = "SIZE", requires = "vcpus", value_parser = parse_size)]
    pub memory: Option<Mib>,

    /// Size of a disk; repeat for several disks
    #[arg(long = "disk", value_name = "SIZE", requires = "vcpus", value_parser = parse_size)]
    pub disks: Vec<Mib>,

    /// Image to boot from
    #[arg(long, value_name = "NAME", requires = "vcpus")]
    pub image: Option<String>,

    /// Required hardware class
    #[arg(long, value_name = "CLASS", requires = "vcpus")]
    pub hardware: Option<String>,

    /// Group that the instances belong to
    #[arg(long, value_name = "NAME", requires = "vcpus")]
    pub group: Option<String>,

    /// Require a host without other instances of the group (anti-affinity)
    #[arg(long, requires = "group")]
    pub anti_affinity: bool,

    /// Preferred host, by name or ID; not binding
    #[arg(long, value_name = "HOST", requires = "vcpus")]
    pub hint: Option<String>,

    /// Required host, by name or ID
    #[arg(long, value_name = "HOST", requires = "vcpus")]
    pub pin: Option<String>,

    /// Number of instances; either all are placed or none
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub count: u32,

    /// Instance name; several instances are named NAME-1, NAME-2, …
    #[arg(long, value_name = "NAME", default_value = "new")]
    pub name: String,

    /// Whether to reserve capacity for the failure of any one host (N+1 redundancy)
    #[arg(long, value_enum, value_name = "RULE", default_value_t = RecoveryChoice::Warn)]
    pub recovery: RecoveryChoice,

    /// Explain why this host (name or ID) was or was not chosen
    #[arg(long = "host", value_name = "HOST")]
    pub explain: Vec<String>,
}

/// Options of `plan drain`.
#[derive(Debug, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    pub common: CommonPlanArgs,

    /// Execute the plan; requires a fresh inventory from `millpondctl pool dump`
    #[arg(long)]
    pub apply: bool,

    /// Let a guest that cannot migrate while it runs shut down, and boot on the destination
    #[arg(long, requires = "apply")]
    pub allow_restart: bool,

    /// Host to drain, by name or ID
    #[arg(long, value_name = "HOST")]
    pub host: String,

    /// Drain the host even if that overloads the other hosts' CPUs
    #[arg(long)]
    pub overcommit_cpu: bool,
}

/// Options of `plan balance`.
#[derive(Debug, Args)]
pub struct BalanceArgs {
    #[command(flatten)]
    pub common: CommonPlanArgs,

    /// Execute the plan; requires a fresh inventory from `millpondctl pool dump`
    #[arg(long)]
    pub apply: bool,

    /// Let a guest that cannot migrate while it runs shut down, and boot on the destination
    #[arg(long, requires = "apply")]
    pub allow_restart: bool,

    /// Imbalance above which balancing starts, 0 to 10 [default: 0.05]
    #[arg(long, value_name = "X")]
    pub start_threshold: Option<f64>,

    /// Imbalance at which balancing stops, 0 to the value of --start-threshold [default: 0.02]
    #[arg(long, value_name = "X")]
    pub stop_threshold: Option<f64>,

    /// Minimum time between migrations of an instance, in seconds [default: 3600]
    #[arg(long, value_name = "SECONDS")]
    pub cooldown: Option<u32>,

    /// Maximum number of migrations [default: 10000]
    #[arg(long, value_name = "N")]
    pub max_migrations: Option<u32>,

    /// Balance even if more host failures become unrecoverable
    #[arg(long)]
    pub ignore_recovery: bool,
}

/// Options of `plan consolidate`.
#[derive(Debug, Args)]
pub struct ConsolidateArgs {
    #[command(flatten)]
    pub common: CommonPlanArgs,

    /// Execute the plan; requires a fresh inventory from `millpondctl pool dump`
    #[arg(long)]
    pub apply: bool,

    /// Let a guest that cannot migrate while it runs shut down, and boot on the destination
    #[arg(long, requires = "apply")]
    pub allow_restart: bool,

    /// Minimum number of hosts that stay awake
    #[arg(long, value_name = "N")]
    pub awake_min: Option<u32>,

    /// Suspend hosts even if a host failure becomes unrecoverable
    #[arg(long)]
    pub ignore_recovery: bool,

    /// Minimum time between migrations of an instance, in seconds
    #[arg(long, value_name = "SECONDS")]
    pub cooldown: Option<u32>,
}

/// Options of `plan recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    #[command(flatten)]
    pub common: CommonPlanArgs,

    /// Failed host, by name or ID; treated as failed even if the inventory lists it as ready
    #[arg(long, value_name = "HOST")]
    pub host: String,
}

/// Options of `plan what-if`. Edits apply in this order: removals, additions, state changes, load scaling,
/// and the edits file.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("edits").required(true).multiple(true).args([
    "remove", "remove_instance", "add", "fail", "drain", "suspend", "wake", "scale_load", "edit_file", "balance",
]))]
pub struct WhatIfArgs {
    #[command(flatten)]
    pub common: CommonPlanArgs,

    /// Remove a host
    #[arg(long, value_name = "HOST")]
    pub remove: Vec<String>,

    /// Remove an instance
    #[arg(long, value_name = "INSTANCE")]
    pub remove_instance: Vec<String>,

    /// Add N empty copies of an existing host
    #[arg(long, value_name = "N=HOST")]
    pub add: Vec<HostCopies>,

    /// Treat a host as unreachable
    #[arg(long, value_name = "HOST")]
    pub fail: Vec<String>,

    /// Treat a host as draining
    #[arg(long, value_name = "HOST")]
    pub drain: Vec<String>,

    /// Treat a host as suspended
    #[arg(long, value_name = "HOST")]
    pub suspend: Vec<String>,

    /// Treat a host as awake and ready
    #[arg(long, value_name = "HOST")]
    pub wake: Vec<String>,

    /// Multiply all CPU usage by this factor, 0 to 1000
    #[arg(long, value_name = "FACTOR")]
    pub scale_load: Option<f64>,

    /// JSON file with a list of edits, such as `{"edit": "add_instance", "instance": {…}}`
    #[arg(long = "edits", value_name = "FILE")]
    pub edit_file: Option<PathBuf>,

    /// Balance the load after the edits, and explain each migration as `plan balance` does
    #[arg(long)]
    pub balance: bool,
}

/// Value of `--add`, such as `2=atlas`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostCopies {
    /// Number of hosts to add, 1..=1,000.
    pub count: u32,
    /// Name or ID of the host to copy.
    pub template: String,
}

/// The value is not of the form `N=HOST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected N=HOST with N from 1 to 1000, such as 2=atlas")]
pub struct ParseHostCopiesError;

impl FromStr for HostCopies {
    type Err = ParseHostCopiesError;

    fn from_str(text: &str) -> Result<Self, ParseHostCopiesError> {
        let (count, template) = text.split_once('=').ok_or(ParseHostCopiesError)?;
        let count = count.parse().map_err(|_| ParseHostCopiesError)?;
        if template.is_empty() || !(1..=1_000).contains(&count) {
            return Err(ParseHostCopiesError);
        }
        Ok(Self {
            count,
            template: template.to_owned(),
        })
    }
}

impl fmt::Display for HostCopies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.count, self.template)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_copies_parse_from_count_and_template() {
        let two: HostCopies = "2=atlas".parse().unwrap();
        assert_eq!(
            (two.count, two.template.as_str(), two.to_string()),
            (2, "atlas", "2=atlas".into())
        );
        for text in ["atlas", "0=atlas", "1001=atlas", "=atlas", "2=", "x=atlas"] {
            assert_eq!(text.parse::<HostCopies>(), Err(ParseHostCopiesError), "{text}");
        }
    }
}
