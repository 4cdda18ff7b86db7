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
const NOBODY_GID: u32 = 65_534;

/// Serves the Millpond web console. Enable it with `millpondctl web-console enable` instead of starting this.
#[derive(Debug, Parser)]
#[command(name = "millpond-web", version)]
struct Options {
    #[command(flatten)]
    common: CommonOptions,
    /// The agent's socket
    #[arg(long, value_name = "PATH", required_unless_present = "check_ldap")]
    socket: Option<PathBuf>,
    /// TCP port, on all addresses
    #[arg(long, required_unless_present = "check_ldap")]
    port: Option<u16>,
    /// Instead of serving, try the LDAP settings on standard input, and print the outcome for the agent
    #[arg(long, conflicts_with_all = ["socket", "port"])]
    check_ldap: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    options.common.init_logging();
    let result = match (options.check_ldap, options.socket.zip(options.port)) {
        (false, Some((agent_socket, port))) => serve(&options.common, agent_socket, port),
        _ => check_ldap(),
    };
    match result {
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

fn check_ldap() -> Result<(), Box<dyn Error>> {
    // Outside the socket's group, because the check needs nothing of the agent.
    if rustix::process::geteuid().is_root() {
        become_nobody(NOBODY_GID)?;
    }

    let request = std::io::read_to_string(std::io::stdin())?;
    let check = Box::pin(millpond_server::web_console::check_ldap(&request));
    let runtime = tokio::runtime::Runtime::new()?;
    println!("{}", runtime.block_on(check)?);

    // A name lookup that has timed out may still block its thread.
    runtime.shutdown_background();
    Ok(())
}

fn serve(common: &CommonOptions, agent_socket: PathBuf, port: u16) -> Result<(), Box<dyn Error>> {
    let data_dir = common.data_dir()?;
    let is_dual_stack =
        fs::read("/proc/sys/net/ipv6/bindv6only").is_ok_and(|setting| setting.starts_with(b"0"));
    let socket = if is_dual_stack {
        TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))
    } else {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
    }?;
    socket.set_nonblocking(true)?;
    if rustix::process::geteuid().is_root() {
        drop_privileges(&agent_socket, &data_dir)?;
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
        agent_socket,
        &data_dir,
        ui_files,
    ))
}

/// Without systemd, a system-wide agent starts this program as root.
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
    become_nobody(group)
}

/// The process must have one thread only.
fn become_nobody(group: u32) -> Result<(), Box<dyn Error>> {
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_gid(Gid::from_raw(group))?;
    rustix::thread::set_thread_uid(Uid::from_raw(NOBODY_UID))?;
    Ok(rustix::thread::set_no_new_privs(true)?)
}
