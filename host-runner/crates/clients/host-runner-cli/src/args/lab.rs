//! Arguments of `millpondctl lab`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::pool_settings::PoolQueryArgs;
use super::{ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// Subcommands of `lab`.
#[derive(Debug, Subcommand)]
pub enum LabCommand {
    /// List the built-in and the saved labs
    List(PoolQueryArgs),
    /// Print a lab's file, as a starting point for your own
    Template(LabNameArgs),
    /// Save a lab file or a stack template as a lab, in place of any saved lab with its name
    ///
    /// Existing copies stay as they are until they are reset, but the new instructions and checks apply at
    /// once.
    #[command(after_long_help = include_str!("topics/lab_file.txt"))]
    Save {
        #[command(flatten)]
        target: TargetArgs,
        /// Lab file; `-` for stdin
        file: PathBuf,
    },
    /// Save the stopped instances of a group as a new lab, with an image of each disk
    ///
    /// Each disk becomes an image named `lab-LAB-NODE`, of which the students get linked clones, so they can
    /// read everything on it. An interface on the LAN is put on an isolated network named `lan`. User data,
    /// port forwards and shared folders are not copied.
    Capture {
        #[command(flatten)]
        lab: LabNameArgs,
        /// The group
        #[arg(long)]
        group: String,
        /// Title that students see [default: the lab's name]
        #[arg(long)]
        title: Option<String>,
    },
    /// Delete a saved lab; its images and the students' results stay
    Delete(LabNameArgs),
    /// Give every student of a class a copy of a lab, in place of their earlier lab
    ///
    /// Repeating the command creates only what is missing. With --wait, it fails and names the students if a
    /// copy is unfinished.
    Assign(LabAssignArgs),
    /// End a class's lab, and move the students' copies to the recycle bin
    Withdraw {
        #[command(flatten)]
        target: TargetArgs,
        /// Name of the class
        class: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show each student's copy, and which checks it has passed
    Results {
        #[command(flatten)]
        target: TargetArgs,
        /// Name of the class
        class: String,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Run the checks in a student's copy; fails unless all pass
    Check {
        #[command(flatten)]
        target: TargetArgs,
        /// The student's user name
        user: String,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Replace a student's copy with a new one
    ///
    /// The old instances move to the recycle bin. The student's checks show as not run, and the teacher keeps
    /// the results.
    Reset {
        #[command(flatten)]
        target: TargetArgs,
        /// The student's user name
        user: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// Options that name a lab.
#[derive(Debug, Args)]
pub struct LabNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Name of the lab
    pub name: String,
}

/// Options of `lab assign`.
#[derive(Debug, Args)]
pub struct LabAssignArgs {
    #[command(flatten)]
    pub lab: LabNameArgs,

    /// Name of the class
    #[arg(long)]
    pub class: String,

    /// How many instances each student may add, up to 10 [default: as before, or 1]
    #[arg(long, value_name = "N")]
    pub extra_instances: Option<u32>,

    /// How many networks each student may add, up to 10 [default: as before, or 1]
    #[arg(long, value_name = "N")]
    pub extra_networks: Option<u32>,

    /// Show whether the hosts have room, without creating anything
    #[arg(long)]
    pub dry_run: bool,

    #[command(flatten)]
    pub confirm: ConfirmArgs,

    #[command(flatten)]
    pub wait: WaitArgs,
}
