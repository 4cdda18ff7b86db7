//! `stack`.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};

use super::instance::Asked;

/// What to do with the pool's stacks.
#[derive(Debug, Subcommand)]
pub enum StackCommand {
    /// Print a template that comes along, to apply it or to begin one's own with
    Template(PrintTemplate),
    /// Make a stack as a template says, or change the one of that name; the same file twice changes nothing
    ///
    /// Each role becomes a service, which `service list` shows. You can log in to its members with your SSH keys.
    Apply(ApplyStack),
    /// Print a stack's passwords
    Secrets(NamedStack),
    /// End a stack; its members are removed, and those that keep data can be brought back for seven days
    End(NamedStack),
}

/// Options of `stack template`.
#[derive(Debug, Args)]
pub struct PrintTemplate {
    /// Which one
    #[arg(value_name = "NAME", value_parser = PossibleValuesParser::new(catalogue::stacks::FILES.map(|(name, _)| name)))]
    pub name: String,
}

/// Options of `stack apply`.
#[derive(Debug, Args)]
pub struct ApplyStack {
    /// The machine that is asked.
    #[command(flatten)]
    pub asked: Asked,

    /// A TOML file; `-` for stdin
    #[arg(value_name = "FILE")]
    pub file: PathBuf,

    /// The stack's name [default: the template's]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Say where its members would go, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// Options of what is about one stack.
#[derive(Debug, Args)]
pub struct NamedStack {
    /// The machine that is asked.
    #[command(flatten)]
    pub asked: Asked,

    /// Its name
    #[arg(value_name = "NAME")]
    pub name: String,
}
