//! `completions` and `man`: shell completions and manual pages, generated from the argument definitions.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;

use super::{CommandError, print};
use crate::args::Program;
use crate::sys::fs::{FileError, file_error};

/// Prints the completion script for a shell.
pub fn completions(shell: Shell) -> Result<ExitCode, CommandError> {
    // The generator panics if it cannot write, so it gets a buffer instead of stdout.
    let mut script = Vec::new();
    let program = Program::current();
    let mut command = program.command_with_short_verbs();
    clap_complete::generate(shell, &mut command, program.name(), &mut script);
    // For Bash, the generator spells the hyphen in the program's name in two ways, so no subcommand would match.
    print(&String::from_utf8_lossy(&script).replace("host__subcmd__runner", "host__runner"))?;
    Ok(ExitCode::SUCCESS)
}

/// Writes one manual page per command of both programs to `dir`.
pub fn man(dir: &Path) -> Result<ExitCode, CommandError> {
    fs::create_dir_all(dir).map_err(file_error("create", dir))?;
    for program in [Program::HostRunner, Program::Millpondctl] {
        let mut command = program.command().disable_help_subcommand(true);
        command.build();
        write_pages(&command, dir)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn write_pages(command: &Command, dir: &Path) -> Result<(), FileError> {
    let page = Man::new(command.clone()).source(concat!("Millpond ", env!("CARGO_PKG_VERSION")));
    let path = page.generate_to(dir).map_err(file_error("write to", dir))?;
    // This program's umask makes files private.
    fs::set_permissions(&path, Permissions::from_mode(0o644)).map_err(file_error("share", &path))?;
    let mut visible = command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(subcommand, dir))
}
