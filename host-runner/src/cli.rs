//! The command line: argument definitions in [`args`], their implementation in [`commands`].

pub use host_runner_cli::args;

/// Implementations of the subcommands.
pub mod commands {
    use std::process::ExitCode;

    pub use host_runner_cli::commands::*;

    /// Runs the selected command and reports any error on stderr.
    pub async fn run(cli: super::args::Cli) -> ExitCode {
        let agent = Agent {
            run: |config| Box::pin(crate::agent::run(config)),
            openapi_document: crate::server::document,
        };
        run_with(cli, agent).await
    }
}
