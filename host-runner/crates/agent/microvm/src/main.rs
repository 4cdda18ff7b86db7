//! The `microvm` binary: runs one VM, or prints the host's CPU features.

// `eprintln!` panics if the write fails, which would kill the VM. Use `microvm::log` instead.
#![deny(clippy::print_stderr)]

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use microvm::cpu::common_features;
use microvm::error_chain::format_error_chain;
use microvm::log::log_line;
use microvm::panics;
use microvm::sandbox::{self, Account, SandboxOptions, SeccompMode};
use microvm_api::{FeatureWords, VmConfig};
use serde::de::DeserializeOwned;

/// Maximum size of a JSON input file.
const CONFIG_BYTES_MAX: u64 = 256 << 10;

/// Section of `--help` that describes the CPU models.
const CPU_MODELS_HELP: &str = r#"CPU models ("cpus": {"count": 2, "model": ...} in the configuration):
  "host"           The features of this host's CPU (default). A snapshot can
                   be restored on any host that has all of them; other hosts
                   reject it and list the missing features
  {"pool": [...]}  The features common to several hosts, so that a snapshot
                   can be restored on any of them. Create the list with
                     microvm cpu-features >NAME.json           on each host
                     microvm cpu-pool NAME.json... >pool.json  on all files
                   Excludes nested virtualization and performance counters.
                   All hosts must have the same CPU vendor

Opt-in features under "cpus":
  "nested": true         Enables nested virtualization. Snapshots fail while
                         the guest has KVM loaded
  "invariant_tsc": true  The guest uses the TSC as its clock source. Its clock
                         lags after the host has been suspended"#;

/// Runs one microVM on KVM.
#[derive(Parser)]
#[command(version, about, after_long_help = CPU_MODELS_HELP)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a VM until it stops. Exit codes: 0 powered off or killed, 1 failed, 10 guest reset, 11 guest
    /// kernel panic, 12 unusable saved state
    Run {
        /// VM configuration file (JSON)
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Action to take when a thread makes a forbidden system call
        #[arg(long, value_enum, default_value_t)]
        seccomp: SeccompMode,
        /// User ID to switch to once all files are open (requires root)
        #[arg(long, requires = "gid", value_parser = clap::value_parser!(u32).range(1..))]
        uid: Option<u32>,
        /// Group ID to switch to; supplementary groups are dropped
        #[arg(long, requires = "uid", value_parser = clap::value_parser!(u32).range(1..))]
        gid: Option<u32>,
    },
    /// Print the CPU features that this host can expose to guests, as input for `cpu-pool`
    CpuFeatures,
    /// Print the `pool` CPU model: the features common to several hosts
    CpuPool {
        /// Output of `cpu-features` from each host
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Run {
            config,
            seccomp,
            uid,
            gid,
        } => {
            let account = uid.zip(gid).map(|(uid, gid)| Account { uid, gid });
            run(&config, &SandboxOptions { seccomp, account })
        }
        Command::CpuFeatures => cpu_features(),
        Command::CpuPool { files } => cpu_pool(&files),
    };
    result.unwrap_or_else(|error| {
        log_line(&format_args!("microvm: {}", format_error_chain(&*error)));
        ExitCode::FAILURE
    })
}

fn run(path: &Path, sandbox_options: &SandboxOptions) -> Result<ExitCode, Box<dyn std::error::Error>> {
    sandbox::init()?;
    panics::install_abort_hook();
    let config: VmConfig = read_json(path)?;
    let exit_reason = microvm::run::run(&config, sandbox_options)?;
    log_line(&format_args!("microvm: {exit_reason}"));
    Ok(ExitCode::from(exit_reason.exit_code()))
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    let load = || -> io::Result<T> {
        let mut load = String::new();
        File::open(path)?
            .take(CONFIG_BYTES_MAX)
            .read_to_string(&mut load)?;
        Ok(serde_json::from_str(&load)?)
    };
    load().map_err(|err| format!("cannot read {}: {err}", path.display()))
}

fn cpu_features() -> Result<ExitCode, Box<dyn std::error::Error>> {
    let kvm = kvm_ioctls::Kvm::new().map_err(|err| format!("cannot open /dev/kvm: {err}"))?;
    print_feature_words(&microvm::cpu::host_feature_words(&kvm)?)
}

fn cpu_pool(files: &[PathBuf]) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let hosts = files
        .iter()
        .map(|file| read_json(file))
        .collect::<Result<Vec<_>, _>>()?;
    print_feature_words(&common_features(hosts).ok_or("cannot compute a CPU model without any input files")?)
}

fn print_feature_words(words: &FeatureWords) -> Result<ExitCode, Box<dyn std::error::Error>> {
    writeln!(io::stdout(), "{}", serde_json::to_string_pretty(words)?)?;
    Ok(ExitCode::SUCCESS)
}
