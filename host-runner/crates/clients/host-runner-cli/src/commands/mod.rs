//! Implementations of the `host-runner` subcommands, with their shared logging setup and error reporting.

mod app;
mod backup;
mod backup_files;
mod backup_job;
mod backup_jobs;
mod backup_lock;
mod backup_restore;
mod backup_retention;
mod backup_target;
mod backup_targets;
mod batches;
mod capacity;
mod certificate;
mod class;
mod client;
mod connect;
mod container_settings;
mod device;
mod disk;
mod doctor;
mod domain;
mod edit;
mod evacuation;
mod executions;
mod exit;
mod export;
mod firewall;
mod folder;
mod formatting;
mod guest_route;
mod guests;
mod ha;
mod hardware;
mod host;
mod hosts;
mod image;
mod image_store;
mod import;
mod incident;
mod instance;
mod instances;
mod interface;
mod kubeconfig;
mod lab;
mod lesson;
mod lookup;
mod lost_instance;
mod manual;
mod metrics;
mod name;
mod network;
mod output;
mod plan;
mod pool;
mod pool_config;
mod pool_move;
mod pool_restore;
mod progress;
mod prometheus;
mod protection;
mod proxy;
mod receive;
mod recovery_key;
mod recovery_report;
mod recycle_bin;
mod registry;
mod rehearsal;
mod remote;
mod replica;
mod replication;
mod restore_test;
mod revocation;
mod save;
mod service;
mod service_change;
mod setup;
mod simulate;
mod snapshot;
mod snapshot_schedule;
mod stack;
mod storage;
mod storage_names;
mod table;
mod task;
mod terminal;
mod text_file;
mod token;
mod update;
mod ups;
mod user;
mod wait;
mod web_console;
mod witness;

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::LocalBoxFuture;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::args::{Cli, Command, CommonArgs, GuestsCommand, LogFormat, Program, ServeArgs};
use crate::compute::fencing::guard::{self, GuardArgs};
use crate::compute::fencing::watchdog::{self, WatchdogArgs};
use crate::compute::startup::{AgentConfig, AgentError};
use crate::hypervisor::loopback_filter::{self, LoopbackFilterArgs};
use crate::hypervisor::passthrough::FolderError;
use crate::images::ImageError;
use crate::sys::fs::FileError;
use crate::sys::log_buffer::LogBufferLayer;
use crate::sys::paths::PathError;

pub use self::plan::{PlanCommandError, PlanInputError};
pub use self::pool::DumpError;
pub use self::simulate::SimulateError;
pub use client::RequestError;
pub use connect::ConnectError;
pub use guests::GuestsError;
pub use import::ImportCommandError;
pub use lookup::LookupError;
pub use text_file::TextFileError;

/// Errors that fail a command. They are printed to stderr with their chain of causes.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Agent(#[from] AgentError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Guests(#[from] GuestsError),
    #[error(transparent)]
    Path(#[from] PathError),
    #[error(transparent)]
    Dump(#[from] DumpError),
    #[error(transparent)]
    Plan(#[from] PlanCommandError),
    #[error(transparent)]
    Simulate(#[from] SimulateError),
    #[error(transparent)]
    TextFile(#[from] TextFileError),
    #[error("the host has no storage named {name}; see `millpondctl storage list`")]
    NoSuchStorage { name: String },
    #[error("there is no remote named {name}; see `millpondctl remote list`")]
    NoSuchRemote { name: String },
    #[error(transparent)]
    Remotes(#[from] crate::remotes::RemotesError),
    #[error(transparent)]
    Package(#[from] packages::PackageError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Import(#[from] ImportCommandError),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error("only root can manage shared folders; run this command with sudo")]
    FoldersNeedRoot,
    #[error("cannot serialize the output as JSON")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot write to stdout")]
    Output(#[from] std::io::Error),
}

/// What `--json` prints for a command that has no result of its own.
const SUCCESS_JSON: &str = r#"{"succeeded": true}"#;

/// Whether stdout is reserved for the outcome as JSON, so that text goes to stderr.
static PRINTS_OUTCOME: AtomicBool = AtomicBool::new(false);

/// The agent's entry points. The caller passes them in, so that a change to the agent does not rebuild this crate.
#[derive(Debug, Clone, Copy)]
pub struct Agent {
    pub run: fn(AgentConfig) -> LocalBoxFuture<'static, Result<(), AgentError>>,
    pub openapi_document: fn() -> serde_json::Result<String>,
}

/// Runs the selected command and reports any error on stderr.
pub fn run_with(cli: Cli, agent: Agent) -> LocalBoxFuture<'static, ExitCode> {
    // The code of an `async fn` is generated in the crate that polls it. Boxing keeps it in this one.
    Box::pin(dispatch(cli, agent))
}

async fn dispatch(cli: Cli, agent: Agent) -> ExitCode {
    let is_service = matches!(
        cli.command,
        Command::Serve(_) | Command::Guests { .. } | Command::Witness(_)
    );
    init_logging(cli.common.log_format, is_service);
    PRINTS_OUTCOME.store(cli.common.prints_outcome, Ordering::Relaxed);
    let result = match cli.command {
        Command::Lab { command } => Box::pin(lab::run(&cli.common, command)).await,
        Command::Class { command } => Box::pin(class::run(&cli.common, command)).await,
        Command::Remote { command } => Box::pin(remote::run(command)).await,
        Command::Serve(options) => serve(&cli.common, options, agent).await,
        Command::Connect => connect::run(&cli.common).await,
        Command::Receive(args) => Box::pin(receive::run(&cli.common, args)).await,
        Command::PoolMove { command } => Box::pin(pool_move::run(&cli.common, command)).await,
        Command::Guard(guard_args) => Ok(run_guard(&guard_args)),
        Command::LoopbackFilter(filter_args) => Ok(run_loopback_filter(&filter_args)),
        Command::InterfaceWorker { dir } => Ok(run_interface_worker(&dir)),
        Command::Watchdog(watchdog_args) => run_watchdog(&cli.common, &watchdog_args).await,
        Command::Witness(args) => Box::pin(witness::serve(&args)).await,
        Command::Doctor(options) => doctor::run(&cli.common, &options).await,
        Command::Instance { command } => Box::pin(instance::run(&cli.common, command)).await,
        Command::Hardware { command } => Box::pin(hardware::run(&cli.common, command)).await,
        Command::Snapshot { command } => Box::pin(snapshot::run(&cli.common, command)).await,
        Command::Replication { command } => Box::pin(replication::run(&cli.common, command)).await,
        Command::Replica { command } => Box::pin(replica::run(&cli.common, command)).await,
        Command::LostInstance { command } => Box::pin(lost_instance::run(&cli.common, command)).await,
        Command::Rehearsal { command } => Box::pin(rehearsal::run(&cli.common, command)).await,
        Command::RecycleBin { command } => Box::pin(recycle_bin::run(&cli.common, command)).await,
        Command::Backup { command } => Box::pin(backup::run(&cli.common, command)).await,
        Command::Import { command } => Box::pin(import::run(&cli.common, command)).await,
        Command::Firewall { command } => Box::pin(firewall::run(&cli.common, command)).await,
        Command::Metrics(args) => Box::pin(metrics::run(&cli.common, args)).await,
        Command::Setup(args) => Box::pin(setup::run(&cli.common, args)).await,
        Command::WebConsole { command } => Box::pin(web_console::run(&cli.common, command)).await,
        Command::Domain { command } => Box::pin(domain::run(&cli.common, command)).await,
        Command::Name { command } => Box::pin(name::run(&cli.common, command)).await,
        Command::Certificate { command } => Box::pin(certificate::run(&cli.common, command)).await,
        Command::Prometheus { command } => Box::pin(prometheus::run(&cli.common, command)).await,
        Command::Service { command } => Box::pin(service::run(&cli.common, command)).await,
        Command::SnapshotSchedule { command } => Box::pin(snapshot_schedule::run(&cli.common, command)).await,
        Command::App { command } => Box::pin(app::run(&cli.common, command)).await,
        Command::Stack { command } => Box::pin(stack::run(&cli.common, command)).await,
        Command::Disk { command } => Box::pin(disk::run(&cli.common, command)).await,
        Command::Storage { command } => Box::pin(storage::run(&cli.common, command)).await,
        Command::Incident { command } => Box::pin(incident::run(&cli.common, command)).await,
        Command::Task { command } => Box::pin(task::run(&cli.common, command)).await,
        Command::Device { command } => Box::pin(device::run(&cli.common, command)).await,
        Command::Folder { command } => folder::run(&cli.common, command),
        Command::Update { command } => Box::pin(update::run(&cli.common, command)).await,
        Command::Container { command } => Box::pin(instance::container::run(&cli.common, command)).await,
        Command::Capacity { command } => Box::pin(capacity::run(&cli.common, command)).await,
        Command::Network { command } => Box::pin(network::run(&cli.common, command)).await,
        Command::Proxy { command } => Box::pin(proxy::run(&cli.common, command)).await,
        Command::Registry { command } => Box::pin(registry::run(&cli.common, command)).await,
        Command::Ups { command } => Box::pin(ups::run(&cli.common, command)).await,
        Command::User { command } => Box::pin(user::run(&cli.common, command)).await,
        Command::Token { command } => token::run(&cli.common, command).await,
        Command::Guests {
            command: GuestsCommand::Stop(shutdown),
        } => guests::stop(&cli.common, shutdown).await,
        Command::Image { command } => Box::pin(image::run(&cli.common, command)).await,
        Command::Openapi => openapi(agent),
        Command::Completions { shell } => manual::completions(shell),
        Command::Man { dir } => manual::man(&dir),
        Command::Host { command } => Box::pin(host::run(&cli.common, command)).await,
        Command::Ha { command } => Box::pin(ha::run(&cli.common, command)).await,
        Command::Pool { command } => Box::pin(pool::run(&cli.common, command)).await,
        Command::Plan { command } => plan::run(&cli.common, &command).await,
        Command::Simulate(args) => simulate::run(&args),
        Command::Lesson { command } => lesson::run(&command),
    };
    match result {
        Ok(code) if code == ExitCode::SUCCESS && cli.common.prints_outcome => {
            write_stdout(SUCCESS_JSON).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
        Ok(code) => code,
        Err(error) => {
            print_notice(&error_chain(&error));
            // Opt-in, because existing scripts expect 1 for every failure.
            if cli.common.detailed_exit_status {
                exit::ExitStatus::from_error(&error).into()
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

/// Runs the fencing guard of one guest until that guest exits.
pub fn run_guard(args: &GuardArgs) -> ExitCode {
    guard::run(args)
}

/// Runs the loopback filter of one guest until that guest exits.
pub fn run_loopback_filter(args: &LoopbackFilterArgs) -> ExitCode {
    loopback_filter::run(args)
}

/// Applies or undoes the change of an interface that the agent has planned.
pub fn run_interface_worker(state_dir: &Path) -> ExitCode {
    match crate::network::host_config::run_worker(state_dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_notice(&error.to_api().message);
            ExitCode::FAILURE
        }
    }
}

async fn run_watchdog(common: &CommonArgs, args: &WatchdogArgs) -> Result<ExitCode, CommandError> {
    Ok(watchdog::run(args, &common.paths()?).await?)
}

/// Prints a status message to stderr, leaving stdout for the command's output.
fn print_notice(message: &str) {
    eprintln!("{}: {}", Program::current().name(), formatting::sanitize(message));
}

/// Returns the error of a command that refuses a request itself. The code selects the exit status.
fn refusal(code: api::ErrorCode, message: impl Into<String>) -> RequestError {
    RequestError::Failed(api::ApiError::new(code, message))
}

/// Formats an error and all of its causes on one line.
fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        // Writing to a String cannot fail.
        let _ = write!(text, ": {next}");
        cause = next.source();
    }
    text
}

fn init_logging(format: LogFormat, is_service: bool) {
    let level = if is_service { "info" } else { "warn" };
    // Their callers report these libraries' failures. As logged errors, they would also become health problems.
    let default = format!("{level},rustls_platform_verifier=off,rustic_core=off");
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    match format {
        LogFormat::Human => builder
            .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
            .finish()
            .with(LogBufferLayer)
            .init(),
        LogFormat::Json => builder
            .json()
            .flatten_event(true)
            .finish()
            .with(LogBufferLayer)
            .init(),
    }
}

async fn serve(common: &CommonArgs, options: ServeArgs, agent: Agent) -> Result<ExitCode, CommandError> {
    let paths = common.paths()?;
    (agent.run)(AgentConfig {
        wants_pool_network: options.network.wants_pool_network(&paths),
        allowed_interfaces: options.allowed_interfaces,
        keeps_offloads: options.keep_offloads,
        paths,
        memory_cap: options.offer_memory_mib,
        disk_cap: options.offer_disk_mib,
        shutdown_deadline: options.shutdown.deadline(),
        watchdog: options.watchdog,
    })
    .await?;
    Ok(ExitCode::SUCCESS)
}

fn openapi(agent: Agent) -> Result<ExitCode, CommandError> {
    print(&(agent.openapi_document)()?)?;
    Ok(ExitCode::SUCCESS)
}

/// Writes `text` to stdout with a trailing newline. A broken pipe is not an error.
fn print(text: &str) -> std::io::Result<()> {
    if PRINTS_OUTCOME.load(Ordering::Relaxed) {
        eprintln!("{}", text.trim_end());
        return Ok(());
    }
    match write_stdout(text) {
        Err(err) if err.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

fn write_stdout(text: &str) -> std::io::Result<()> {
    use std::io::Write as _;
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    if !text.ends_with('\n') {
        out.write_all(b"\n")?;
    }
    out.flush()
}
