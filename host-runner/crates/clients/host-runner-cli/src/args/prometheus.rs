//! Arguments of `millpondctl prometheus`.

use std::net::IpAddr;

use clap::{Args, Subcommand};

use super::{JsonArgs, TargetArgs};

/// Subcommands of `prometheus`.
#[derive(Debug, Subcommand)]
pub enum PrometheusCommand {
    /// Show on which address each host serves its metrics
    Status(PrometheusStatusArgs),
    /// Serve the metrics of each host on a TCP port, to clients with a read-only API token
    ///
    /// Options that you omit keep their values on each host.
    #[command(after_long_help = include_str!("topics/prometheus_listener.txt"))]
    Enable(PrometheusEnableArgs),
    /// Close the TCP port on each host
    Disable(PrometheusStatusArgs),
    /// Print the scrape configuration for prometheus.yml
    #[command(after_long_help = include_str!("topics/prometheus_alerts.txt"))]
    Config(TargetArgs),
    /// Print one host's current metrics, even if its TCP port is closed
    #[command(after_long_help = include_str!("topics/prometheus_metrics.txt"))]
    Scrape(TargetArgs),
}

/// Options of the `prometheus` commands that print each host's status.
#[derive(Debug, Args)]
pub struct PrometheusStatusArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `prometheus enable`.
#[derive(Debug, Args)]
pub struct PrometheusEnableArgs {
    #[command(flatten)]
    pub status: PrometheusStatusArgs,

    /// IP address to listen on; an address of one host needs --on. At first 0.0.0.0
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,

    /// TCP port to listen on; with 0, each host chooses a free one and keeps it. At first 9766
    #[arg(long)]
    pub port: Option<u16>,

    #[command(flatten)]
    pub access: super::PublicArgs,
}
