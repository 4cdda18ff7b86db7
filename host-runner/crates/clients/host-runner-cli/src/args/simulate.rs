//! Command-line arguments of `host-runner simulate`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use planner::simulation::policies::PolicyName;

/// Options of `simulate`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct SimulateArgs {
    #[command(subcommand)]
    pub command: Option<SimulateCommand>,
    #[command(flatten)]
    pub scenario_args: ScenarioArgs,
}

/// Built-in simulations that need no scenario file.
#[derive(Debug, Subcommand)]
pub enum SimulateCommand {
    /// Simulate one day of the PlanetLab traces on CloudSim's 800 hosts
    ///
    /// Prints `vms`, `hosts`, `energy_kwh`, `migrations`, `slatah`, `pdm`, `slav`, `host_shutdowns` and
    /// `wall_s`; slatah, pdm and slav are fractions.
    ///
    /// This is the standard experiment for comparing consolidation policies.
    Planetlab(PlanetlabArgs),
    /// Tune the consolidate policy on several PlanetLab days, with cross-validation
    ///
    /// Runs 216 candidate settings on every day, which takes minutes. Intended for developers who change the
    /// policy.
    PlanetlabTune(PlanetlabTuneArgs),
}

/// Options of `simulate planetlab-tune`.
#[derive(Debug, Args)]
pub struct PlanetlabTuneArgs {
    /// Directory with one subdirectory of traces per day; at least two days
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,

    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Options of `simulate planetlab`.
#[derive(Debug, Args)]
pub struct PlanetlabArgs {
    /// Directory of the day's traces: one file per instance, with one integer CPU percentage per line at 300
    /// s intervals
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,

    /// Policy to simulate
    ///
    /// The CloudSim policies run exactly as they do in CloudSim, quirks included, so that they reproduce the
    /// published results. Millpond's policy runs from the first moment to the last with the full demand.
    #[arg(long, value_enum, value_name = "NAME", default_value_t = SimulatedPolicy::Consolidate)]
    pub policy: SimulatedPolicy,

    /// When the consolidate policy enforces memory limits
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = MemoryModeChoice::Cloudsim)]
    pub memory: MemoryModeChoice,

    /// Random seed; has no effect, because replaying traces is deterministic
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub seed: u64,

    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Value of `--policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SimulatedPolicy {
    /// Millpond's own policy: use few hosts without overloading them
    Consolidate,
    /// Never migrate
    Stay,
    /// CloudSim's THR-MMT 0.8: static threshold
    ThrMmt,
    /// CloudSim's IQR-MMT 1.5: threshold from the interquartile range
    IqrMmt,
    /// CloudSim's LR-MMT 1.2: overload prediction by local regression
    LrMmt,
}

impl From<SimulatedPolicy> for PolicyName {
    fn from(policy: SimulatedPolicy) -> Self {
        match policy {
            SimulatedPolicy::Consolidate => Self::Consolidate,
            SimulatedPolicy::Stay => Self::Stay,
            SimulatedPolicy::ThrMmt => Self::ThrMmt,
            SimulatedPolicy::IqrMmt => Self::IqrMmt,
            SimulatedPolicy::LrMmt => Self::LrMmt,
        }
    }
}

/// Value of `--memory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum MemoryModeChoice {
    /// Only at initial placement, as in CloudSim's examples
    Cloudsim,
    /// Always, as on a real host
    Memory,
}

/// Options of `simulate SCENARIO`.
#[derive(Debug, Args)]
pub struct ScenarioArgs {
    /// Scenario file (see --help), or a recording saved from the practice pool
    #[arg(value_name = "SCENARIO", required = true)]
    pub scenario: Option<PathBuf>,

    /// Directory for the report: tables as text and JSON, charts as SVG and PNG
    ///
    /// Default: the scenario's name followed by `-report`, in the working directory.
    #[arg(long, short, value_name = "DIR")]
    pub output: Option<PathBuf>,

    /// Override the scenario's policy; repeat to compare policies
    #[arg(long = "policy", value_enum, value_name = "NAME")]
    pub policies: Vec<SimulatedPolicy>,

    /// Override the scenario's random seed; the same seed gives the same run
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,

    /// Print the summary, or a recording's final state, as JSON instead of text
    #[arg(long)]
    pub json: bool,
}
