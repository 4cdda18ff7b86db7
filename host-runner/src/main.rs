//! Entry point of `host-runner`: parses the [command line](host_runner::cli::args) and sets up the async runtime.

use std::process::ExitCode;

use host_runner::cli::args::{Cli, Command};
use host_runner::cli::commands;
use rustix::fs::Mode;
use tokio::runtime::Builder;

fn main() -> ExitCode {
    let cli = Cli::from_command_line();
    // Files are private by default. Code that shares a file widens its mode explicitly.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    if let Command::Guard(guard) = &cli.command {
        // Every HA-protected guest has its own guard process, so keep it small: no runtime, no threads.
        return commands::run_guard(guard);
    }
    let mut runtime = if matches!(cli.command, Command::Watchdog(_)) {
        // The watchdog locks all of its memory into RAM, so it stays single-threaded.
        Builder::new_current_thread()
    } else {
        // Two workers are enough for the agent, and idle threads cost memory on every host.
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(2).max_blocking_threads(16);
        runtime
    };
    match runtime.enable_all().build() {
        Ok(runtime) => {
            let code = runtime.block_on(commands::run(cli));
            // A blocked read of stdin must not delay the exit.
            runtime.shutdown_background();
            code
        }
        Err(error) => {
            eprintln!("host-runner: cannot start the async runtime: {error}");
            ExitCode::FAILURE
        }
    }
}
