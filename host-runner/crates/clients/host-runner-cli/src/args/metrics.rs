//! Arguments of `millpondctl metrics`.

use api::MetricsRange;
use clap::{Args, ValueEnum};

use super::TargetArgs;

/// Options of `metrics`.
#[derive(Debug, Args)]
#[command(after_long_help = include_str!("topics/metrics.txt"))]
pub struct MetricsArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Instance name or ID [default: the host itself]
    #[arg(value_name = "NAME")]
    pub instance: Option<String>,

    /// Period to report, which ends now
    #[arg(long, value_enum, default_value_t = RangeArg::Hour)]
    pub range: RangeArg,

    /// Print JSON with every data point
    #[arg(long)]
    pub json: bool,
}

/// Period of a metrics history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RangeArg {
    /// The last hour.
    Hour,
    /// The last 24 hours.
    Day,
    /// The last 7 days.
    Week,
    /// The last 30 days.
    Month,
}

impl From<RangeArg> for MetricsRange {
    fn from(range: RangeArg) -> Self {
        match range {
            RangeArg::Hour => Self::Hour,
            RangeArg::Day => Self::Day,
            RangeArg::Week => Self::Week,
            RangeArg::Month => Self::Month,
        }
    }
}
