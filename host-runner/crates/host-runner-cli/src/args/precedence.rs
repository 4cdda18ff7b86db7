//! Parses the command line so that its options take precedence over `MILLPOND_HOST`.

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};

use super::Cli;
use super::shared::HOST_VARIABLE;

impl Cli {
    /// Parses this process's arguments, or exits with a usage error.
    pub fn from_command_line() -> Self {
        let mut matches = Self::command().get_matches();
        if names_an_agent(&matches) {
            matches = without_host_variable(Self::command()).get_matches();
        }
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}

/// Returns whether the command line selects an agent other than by `--host`: by its local socket, or by an SSH
/// address in `--on`. An exported variable must not redirect such a command to another pool.
fn names_an_agent(matches: &ArgMatches) -> bool {
    let is_given = |id: &str| {
        matches.try_contains_id(id).is_ok() && matches.value_source(id) == Some(ValueSource::CommandLine)
    };
    let on = matches.try_get_one::<String>("on").ok().flatten();
    is_given("socket")
        || is_given("runtime_dir")
        || on.is_some_and(|on| on.contains(['@', ':']))
        || (matches.subcommand()).is_some_and(|(_, subcommand)| names_an_agent(subcommand))
}

fn without_host_variable(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        if arg.get_env().is_some_and(|name| name == HOST_VARIABLE) {
            arg.env(None::<&'static str>)
        } else {
            arg
        }
    });
    command.mut_subcommands(without_host_variable)
}
