//! The desktop program: its command line, the native window, and the integration with the desktop environment.

#[cfg(target_os = "linux")]
mod dark_mode;
#[cfg(target_os = "linux")]
mod gtk_setup;
mod serve;
#[cfg(unix)]
mod single_instance;
mod window;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use clap::{Parser, Subcommand};
use millpond_backend::app::App;
use millpond_backend::cli::CommonOptions;
use millpond_backend::history::create_private_dir;

/// Manage virtual machines across a pool of your own KVM hosts.
#[derive(Debug, Parser)]
#[command(name = "millpond", version)]
struct Options {
    #[command(flatten)]
    common: CommonOptions,
    #[command(subcommand)]
    command: Option<Command>,
}

/// Without a command, the desktop window opens.
#[derive(Debug, Subcommand)]
enum Command {
    /// Serve the console to a browser instead of opening a window
    Serve(serve::ServeOptions),
    /// Print a one-time link that signs a browser in to `millpond serve`
    ///
    /// Run it as the server's user, and with the same --data-dir.
    LoginLink,
}

type BoxError = Box<dyn std::error::Error>;

/// Returns the app's configuration and the UI's files, which only the final program embeds.
pub type LoadContext = fn() -> tauri::Context;

/// Runs the program. It changes the environment, so the process must not have started a second thread.
pub fn main(context: LoadContext) -> ExitCode {
    let started_at = Instant::now();
    #[cfg(target_os = "linux")]
    let env_overrides = gtk_setup::apply_env_overrides();
    let options = Options::parse();
    options.common.init_logging();
    #[cfg(target_os = "linux")]
    if options.command.is_none() {
        for (variable, value) in env_overrides {
            tracing::info!(
                variable,
                value,
                "set environment variable for desktop compatibility"
            );
        }
    }
    match run(options, context, started_at) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!(
                "millpond: {}",
                millpond_backend::error_chain::error_chain(&*error)
            );
            ExitCode::FAILURE
        }
    }
}

fn run(options: Options, context: LoadContext, started_at: Instant) -> Result<(), BoxError> {
    let data_dir = options.common.data_dir()?;
    create_private_dir(&data_dir)?;
    match options.command {
        None => open_window(&data_dir, context, started_at),
        Some(Command::Serve(options)) => {
            tokio::runtime::Runtime::new()?.block_on(serve::serve(&data_dir, options, context))
        }
        Some(Command::LoginLink) => serve::print_login_link(&data_dir),
    }
}

fn open_window(data_dir: &Path, context: LoadContext, started_at: Instant) -> Result<(), BoxError> {
    #[cfg(unix)]
    let listener = match single_instance::acquire(data_dir) {
        Ok(single_instance::LaunchRole::Primary(listener)) => Some(listener),
        Ok(single_instance::LaunchRole::Secondary) => {
            println!("Millpond is already running; the existing window comes to the front.");
            return Ok(());
        }
        Err(error) => {
            tracing::info!(%error, "single-instance check failed; launching the app again will open a second window");
            None
        }
    };

    // Tauri would panic without a display, and only after the app has started this computer's agent.
    #[cfg(target_os = "linux")]
    gtk::init()
        .map_err(|_| "cannot open a window: no display; to use a browser instead, run `millpond serve`")?;

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    tauri::async_runtime::set(runtime.handle().clone());
    let app = runtime.block_on(App::start_on_system(data_dir))?;
    let result = window::run(Arc::clone(&app), context(), started_at, |handle| {
        #[cfg(unix)]
        if let Some(listener) = listener {
            single_instance::raise_on_relaunch(listener, handle);
        }
        // The single-instance check is Unix-only.
        #[cfg(not(unix))]
        let _ = handle;
    });
    // The UI has closed; flush pending history before exiting.
    runtime.block_on(app.shut_down());
    Ok(result?)
}
