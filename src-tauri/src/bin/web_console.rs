//! `millpond-web`: the web console's server, which the agent starts on the hosts that the pool has chosen.

use std::error::Error;
use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use axum::Router;
use axum::http::Uri;
use clap::Parser;
use millpond_backend::cli::CommonOptions;
use millpond_backend::history::create_private_dir;
use millpond_server::ui_file_response;
use rustix::process::{Gid, Signal, Uid};

/// The paths and contents of the built UI's files.
static UI_FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/ui_files.rs"));
const NOBODY_UID: u32 = 65_534;

/// Serves the Millpond web console. Enable it with `millpondctl web-console enable` instead of starting this.
#[derive(Debug, Parser)]
#[command(name = "millpond-web", version)]
struct Options {
    #[command(flatten)]
    common: CommonOptions,
    /// The agent's socket
    #[arg(long, value_name = "PATH")]
    socket: PathBuf,
    /// TCP port, on all addresses
    #[arg(long)]
    port: u16,
}

fn main() -> ExitCode {
    let options = Options::parse();
    options.common.init_logging();
    match run(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!(
                "millpond-web: {}",
                millpond_backend::error_chain::error_chain(&*error)
            );
            ExitCode::FAILURE
        }
    }
}

fn run(options: Options) -> Result<(), Box<dyn Error>> {
    let data_dir = options.common.data_dir()?;
    let is_dual_stack =
        fs::read("/proc/sys/net/ipv6/bindv6only").is_ok_and(|setting| setting.starts_with(b"0"));
    let socket = if is_dual_stack {
        TcpListener::bind((Ipv6Addr::UNSPECIFIED, options.port))
    } else {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, options.port))
    }?;
    socket.set_nonblocking(true)?;
    if rustix::process::geteuid().is_root() {
        drop_privileges(&options.socket, &data_dir)?;
    }
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    let ui_files = Router::new().fallback(|uri: Uri| async move {
        ui_file_response(&uri, |path| {
            let (_, content) = UI_FILES.iter().find(|(name, _)| *name == path)?;
            Some((
                mime_guess::from_path(path).first_or_octet_stream().to_string(),
                (*content).into(),
            ))
        })
    });
    tokio::runtime::Runtime::new()?.block_on(millpond_server::web_console::serve(
        socket,
        options.socket,
        &data_dir,
        ui_files,
    ))
}

/// Without systemd, a system-wide agent starts this program as root. The process must have one thread only.
fn drop_privileges(agent_socket: &Path, data_dir: &Path) -> Result<(), Box<dyn Error>> {
    let group = fs::metadata(agent_socket)?.gid();
    if group == 0 {
        return Err(
            "cannot run without privileges; run `groupadd --system millpond`, and restart the agent".into(),
        );
    }
    create_private_dir(data_dir)?;
    chown(data_dir, Some(NOBODY_UID), Some(group))?;
    // Other programs run as this user too, but not in this group.
    if let Some(parent) = data_dir
        .parent()
        .filter(|parent| parent.parent() == agent_socket.parent())
    {
        chown(parent, None, Some(group))?;
        fs::set_permissions(parent, fs::Permissions::from_mode(0o710))?;
    }
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_gid(Gid::from_raw(group))?;
    rustix::thread::set_thread_uid(Uid::from_raw(NOBODY_UID))?;
    Ok(rustix::thread::set_no_new_privs(true)?)
}
