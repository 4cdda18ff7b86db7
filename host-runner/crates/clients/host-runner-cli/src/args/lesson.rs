//! Arguments of `host-runner lesson`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Subcommands of `lesson`.
#[derive(Debug, Subcommand)]
pub enum LessonCommand {
    /// Check lessons by playing their solutions and wrong answers
    ///
    /// Prints each mistake with its line, and the goals as the simulator measures them. Exits with status 1 if
    /// there is a mistake.
    ///
    /// `solution` must meet every goal with the controls that students have. `wrong`, and no action at all,
    /// must each miss a goal. A mistake is printed as `FILE:LINE: MESSAGE`.
    #[command(after_long_help = include_str!("topics/lesson_file.txt"))]
    Check(LessonCheckArgs),
}

/// Options of `lesson check`.
#[derive(Debug, Args)]
pub struct LessonCheckArgs {
    /// Lessons or translations; `NAME.LANGUAGE.md` is checked against the `NAME.md` beside it
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,

    /// Print JSON: for each file, the parsed lesson, its mistakes and its runs
    #[arg(long)]
    pub json: bool,
}
