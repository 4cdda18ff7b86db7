//! Arguments of `millpondctl pool power`.

use clap::{Args, Subcommand};

use super::clearable::{Clearable, parse_clearable};
use super::pool_settings::PoolQueryArgs;
use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};
use crate::schedule::{DayArg, normalize_time_of_day};

/// Subcommands of `pool power`.
#[derive(Debug, Subcommand)]
pub enum PowerCommand {
    /// Show the power schedule, and how each host can be woken
    Status(PoolQueryArgs),
    /// Wake hosts with Wake-on-LAN, from those that are on
    Wake {
        #[command(flatten)]
        target: TargetArgs,
        /// Only these hosts, separated by commas [default: all]
        #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
        only: Vec<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Shut down the hosts' instances, and power the hosts off
    Shutdown {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        hosts: HostChoiceArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Wake and shut down hosts at fixed times; options that you omit keep their values
    Schedule(PowerScheduleArgs),
    /// Remove the power schedule
    Unschedule {
        #[command(flatten)]
        target: TargetArgs,
    },
}

/// Options that choose some of the pool's hosts.
#[derive(Debug, Args)]
pub struct HostChoiceArgs {
    /// Only these hosts, separated by commas [default: those of the schedule, or else all]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', conflicts_with_all = ["except", "all"])]
    pub only: Vec<String>,

    /// All hosts except these, separated by commas
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', conflicts_with = "all")]
    pub except: Vec<String>,

    /// All hosts
    #[arg(long)]
    pub all: bool,
}

/// Options of `pool power schedule`.
#[derive(Debug, Args)]
pub struct PowerScheduleArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Time at which the hosts are woken, or `none`
    #[arg(long, value_name = "HH:MM", value_parser = parse_time)]
    pub wake: Option<Clearable<String>>,

    /// Time at which they shut down, on every day, or `none`
    #[arg(long, value_name = "HH:MM", value_parser = parse_time)]
    pub shutdown: Option<Clearable<String>>,

    /// Days on which they are woken, separated by commas; at first all
    #[arg(long, value_enum, value_delimiter = ',', ignore_case = true)]
    pub days: Vec<DayArg>,

    /// IANA time zone, such as Europe/Berlin; at first this computer's
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,

    #[command(flatten)]
    pub hosts: HostChoiceArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

fn parse_time(text: &str) -> Result<Clearable<String>, &'static str> {
    parse_clearable(text, normalize_time_of_day)
}
