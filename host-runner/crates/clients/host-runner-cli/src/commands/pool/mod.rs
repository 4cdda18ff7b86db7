//! `pool`: the settings and the inventory of the pool.

mod agents;
mod dump;
mod gateway;
mod history;
mod notifications;
pub(super) mod power;
mod problems;
mod schema;
mod self_test;
mod settings;

use std::process::ExitCode;

pub use self::dump::DumpError;
use super::{CommandError, executions};
use crate::args::{CommonArgs, PoolCommand};

/// Runs a `pool` subcommand.
pub async fn run(common: &CommonArgs, command: PoolCommand) -> Result<ExitCode, CommandError> {
    match command {
        PoolCommand::Status(args) => Box::pin(settings::status(common, &args)).await?,
        PoolCommand::Problems(args) => Box::pin(problems::list(common, &args)).await?,
        PoolCommand::DismissOverruled(target) => {
            Box::pin(problems::dismiss_overruled(common, &target)).await?;
        }
        PoolCommand::Set(args) => Box::pin(settings::set(common, args)).await?,
        PoolCommand::Network { command } => Box::pin(settings::network(common, command)).await?,
        PoolCommand::Gateway { command } => Box::pin(gateway::run(common, command)).await?,
        PoolCommand::Notifications { command } => Box::pin(notifications::run(common, command)).await?,
        PoolCommand::Power { command } => Box::pin(power::run(common, command)).await?,
        PoolCommand::Plans { command } => Box::pin(executions::run(common, command)).await?,
        PoolCommand::SelfTest(args) => return Box::pin(self_test::run(common, args)).await,
        PoolCommand::Dump(options) => return dump::dump(common, &options).await,
        PoolCommand::Schema => return dump::print_schema(),
    }
    Ok(ExitCode::SUCCESS)
}
