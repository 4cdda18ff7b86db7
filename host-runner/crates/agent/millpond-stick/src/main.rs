//! Runs on a PC from the moment that it boots from the USB stick until it is in a pool, and then exits with success.
//!
//! It draws the [`screen`], and serves the pool and browsers through one [`listener`]. The [`installer`] copies this
//! program and its [`identity`] to the disk, so after the restart the same words lead to the installed host's agent.

mod check;
mod guesses;
mod identity;
mod installer;
mod listener;
mod network;
mod pc;
mod routes;
mod screen;
mod survey;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use host_runner_base::network::set_up_interfaces;
use pairing::discovery::Announcement;

use crate::identity::Identity;
use crate::pc::Pc;

/// Waits until this PC is in a pool. The USB stick starts this program.
#[derive(Debug, Parser)]
#[command(name = "millpond-stick", version)]
struct Options {
    /// The directory with the page for browsers, and for the PC's identity
    #[arg(long, value_name = "DIR")]
    home: PathBuf,
    /// Where the stick is mounted; without it, the PC is already installed
    #[arg(long, value_name = "DIR")]
    medium: Option<PathBuf>,
    /// The socket of an installed PC's agent
    #[arg(long, value_name = "PATH", default_value = "/run/host-runner/api.sock")]
    socket: PathBuf,
}

#[tokio::main]
async fn main() -> ExitCode {
    match wait(Options::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("millpond-stick: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn wait(options: Options) -> Result<(), Box<dyn Error>> {
    let identity = Identity::load_or_create(&options.home)?;
    let _announcement = Announcement::start(identity.id)?;
    let is_on_stick = options.medium.is_some();
    let pc = Arc::new(Pc::new(identity, options.home, options.medium, options.socket));

    // As the agent will, so that the check does not fail a NIC that works on a host.
    if is_on_stick {
        tokio::spawn(set_up_interfaces(false, pc.finished.clone()));
    }

    // Nobody is told that the PC has no disk before it has looked.
    pc.refresh().await;
    tokio::select! {
        served = listener::serve(Arc::clone(&pc)) => Ok(served?),
        never = screen::keep_current(&pc) => match never {},
    }
}
