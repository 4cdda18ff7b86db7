//! Arguments of `millpondctl class`.

use std::path::PathBuf;

use api::Timestamp;
use clap::{ArgGroup, Args, Subcommand};

use super::user::parse_end;
use super::{Clearable, JsonArgs, TargetArgs};

/// Subcommands of `class`.
#[derive(Debug, Subcommand)]
pub enum ClassCommand {
    /// Add the students of a roster to a class, and print their secrets, which are shown only once
    ///
    /// Repeating the command adds only what is missing. `user list --class` lists the students.
    ///
    /// The secrets are printed as soon as the users exist, before the instances are created.
    /// `user secret NAME` replaces a lost one.
    #[command(after_long_help = include_str!("topics/rosters.txt"))]
    Add(ClassAddArgs),
}

/// Options of `class add`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("model").required(true).args(["template", "like", "no_instances"])))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct ClassAddArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name of the class
    pub name: String,

    /// List of names or CSV file; `-` for stdin
    #[arg(long, value_name = "FILE")]
    pub roster: PathBuf,

    /// Template file exported from the console
    #[arg(long, value_name = "FILE")]
    pub template: Option<PathBuf>,

    /// Instance whose settings the students' instances get, without its disks' contents
    #[arg(long, value_name = "INSTANCE")]
    pub like: Option<String>,

    /// Create only the users, for a class that gets its instances from `lab assign`
    #[arg(long)]
    pub no_instances: bool,

    /// Keep the cloud-init user-data, which every student can then read
    #[arg(long)]
    pub keep_user_data: bool,

    /// Let hosts with page sharing merge the instances' memory; students can then probe that of other guests
    #[arg(long)]
    pub share_pages: bool,

    /// Last day of the new students' access, such as 2027-01-31
    #[arg(long, value_name = "DATE", value_parser = parse_end)]
    pub until: Option<Clearable<Timestamp>>,

    /// Show the students and their hosts without creating anything
    #[arg(long)]
    pub dry_run: bool,

    #[command(flatten)]
    pub output: JsonArgs,
}
