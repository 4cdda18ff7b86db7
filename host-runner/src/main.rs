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
    // These need no runtime. The first two run once for each guest, so they must stay small.
    match &cli.command {
        Command::Guard(guard) => return commands::run_guard(guard),
        Command::LoopbackFilter(filter) => return commands::run_loopback_filter(filter),
        Command::InterfaceWorker { dir } => return commands::run_interface_worker(dir),
        _ => {}
    }
    #[cfg(target_env = "gnu")]
    use_single_arena();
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

/// glibc gives each thread an arena of its own, which keeps as much memory as that thread has ever needed. Over time,
/// each blocking thread writes the largest state file once. Source: mallopt(3).
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "`mallopt` has no safe interface")]
fn use_single_arena() {
    // SAFETY: the call takes only integers, and no other thread exists yet that could be allocating.
    let _always_supported = unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
}
