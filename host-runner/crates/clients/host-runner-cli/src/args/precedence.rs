//! Parses the command line. The agent to connect to comes from its options, or else from `MILLPOND_HOST`, or else
//! from the default remote.

use std::sync::Arc;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, FromArgMatches as _};

use super::program::OUTCOME_JSON;
use super::shared::HOST_VARIABLE;
use super::{Cli, Program};
use crate::remotes::Remotes;

impl Cli {
    /// Parses this process's arguments, or exits with a usage error.
    pub fn from_command_line() -> Self {
        let program = Program::current();
        let arguments = program.expand(std::env::args_os().collect());
        let remotes = Arc::new(match program {
            Program::HostRunner => Remotes::default(),
            Program::Millpondctl => Remotes::load()
                .unwrap_or_else(|error| clap::Error::raw(ErrorKind::Io, format!("{error}\n")).exit()),
        });
        let with_remotes = |arg: Arg| {
            let remotes = Arc::clone(&remotes);
            arg.value_parser(move |text: &str| remotes.resolve(text))
        };
        let parse = |change: &dyn Fn(Arg) -> Arg| {
            change_host_options(program.command_with_short_verbs(), &|arg| {
                change(with_remotes(arg))
            })
            .get_matches_from(&arguments)
        };
        let mut matches = parse(&|arg| arg);
        if names_an_agent(&matches) {
            matches = parse(&|arg| arg.env(None::<&'static str>));
        } else if let Some(name) = &remotes.default
            && !matches.contains_id("socket")
            && !matches.contains_id("runtime_dir")
        {
            let name: &'static str = name.clone().leak();
            matches = parse(&|arg| arg.default_value(name));
        }
        let mut cli = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        cli.common.prints_outcome = wants_outcome(&matches);
        cli
    }
}

fn wants_outcome(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, subcommand)) => wants_outcome(subcommand),
        None => matches!(matches.try_get_one(OUTCOME_JSON), Ok(Some(true))),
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

fn change_host_options(command: clap::Command, change: &dyn Fn(Arg) -> Arg) -> clap::Command {
    let is_host = |arg: &Arg| arg.get_env().is_some_and(|name| name == HOST_VARIABLE);
    command
        .mut_args(|arg| if is_host(&arg) { change(arg) } else { arg })
        .mut_subcommands(|subcommand| change_host_options(subcommand, change))
}
