//! `host install`: installs the agent with the package and the script that the desktop app uses. It runs `ssh`, so
//! that sudo can ask for a password on the user's terminal.

use std::fmt::Write as _;
use std::io;
use std::path::Path;
use std::process::Stdio;

use api::ErrorCode;
use api::client::ssh::shell_quote;
use packages::{AgentBinaries, INSTALL_SCRIPT, Platform, is_needed_by_witness};
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::args::SshAddress;
use crate::commands::client::AgentClient;
use crate::commands::{CommandError, print_notice, refusal};
use crate::sys::fs::file_error;

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) async fn run(address: &SshAddress, is_witness: bool) -> Result<(), CommandError> {
    if let Ok(agent) = AgentClient::over_ssh(address).await {
        let version = &agent.entry_info().agent_version;
        print_notice(&format!(
            "{address} already runs agent {version}; `millpondctl update` updates it"
        ));
        return Ok(());
    }
    let program = std::env::current_exe().map_err(file_error("find", Path::new("host-runner")))?;
    // A Raspberry Pi can have a 64-bit kernel under a 32-bit system.
    let mut probe = r#"[ "$(uname -s) $(getconf LONG_BIT)" != "Linux 64" ] || echo "machine=$(uname -m)"
        command -v apt-get >/dev/null && command -v dpkg >/dev/null && echo apt
        d=$(mktemp -d /tmp/millpond-join-XXXXXX) && cat >"$d/script" && echo "dir=$d" || exit"#
        .to_owned();
    for dependency in Platform::ALL.into_iter().flat_map(Platform::dependencies) {
        let _infallible = write!(
            probe,
            "\n[ -e {} ] || echo lacks={}",
            dependency.file, dependency.package
        );
    }
    let facts = run_with_input(address, &probe, INSTALL_SCRIPT.as_bytes()).await?;
    let values = |key: &'static str| facts.lines().filter_map(move |line| line.strip_prefix(key));
    let has = |fact| facts.lines().any(|line| line == fact);
    let Some((dir, platform)) = values("dir=")
        .next()
        .zip(values("machine=").find_map(Platform::from_machine))
    else {
        return Err(refusal(
            ErrorCode::WrongState,
            format!("{address} does not run 64-bit Linux on x86-64 or ARM"),
        )
        .into());
    };
    let binaries = AgentBinaries::read_for(program.parent().unwrap_or(&program), platform)?
        .with_notices_from(Path::new("/usr/share/doc/millpond-agent"));
    let (method, package) = if has("apt") {
        ("package", binaries.build_deb(VERSION)?)
    } else {
        ("folder", binaries.build_archive()?)
    };
    print_notice(&format!("uploading agent {VERSION} to {address}"));
    run_with_input(address, &format!("cat >{}/agent.deb", shell_quote(dir)), &package).await?;

    let digest = Sha256::digest(&package)
        .iter()
        .fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    let packages = platform
        .dependencies()
        .map(|dependency| dependency.package)
        .filter(|package| {
            has("apt")
                && values("lacks=").any(|lacking| lacking == *package)
                && (!is_witness || is_needed_by_witness(package))
        });
    let mut arguments = vec![
        dir,
        method,
        &digest,
        VERSION,
        if is_witness { "witness" } else { "-" },
    ];
    arguments.append(&mut packages.collect::<Vec<_>>());
    let status = ssh(address, "-t", include_str!("install.sh"), arguments)
        .stdout(io::stderr())
        .status()
        .await;
    if !status.map_err(file_error("run", Path::new("ssh")))?.success() {
        return Err(refusal(
            ErrorCode::Internal,
            format!("cannot install the agent on {address}"),
        )
        .into());
    }
    print_notice(&format!(
        "installed the agent; add the host to a pool with `millpondctl host add {address}`"
    ));
    Ok(())
}

/// Returns the command that runs a script on the host, whichever shell the login has.
fn ssh<'a>(
    address: &SshAddress,
    terminal: &str,
    script: &str,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Command {
    let mut ssh = Command::new("ssh");
    ssh.args([
        terminal,
        "-o",
        "ConnectTimeout=30",
        "-o",
        "ServerAliveInterval=15",
        "-o",
        "LogLevel=ERROR",
    ]);
    ssh.args(address.port.map(|port| format!("-p{port}")));
    ssh.args(address.user.iter().flat_map(|user| ["-l", user]));
    ssh.args(["--", &address.host, "sh", "-c", &shell_quote(script), "install"]);
    ssh.args(arguments.into_iter().map(shell_quote))
        .kill_on_drop(true);
    ssh
}

/// Runs a script on the host, and returns its output.
async fn run_with_input(address: &SshAddress, script: &str, input: &[u8]) -> Result<String, CommandError> {
    let run = async {
        let mut child = ssh(address, "-T", script, [])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // If this fails, so does `ssh`, which names the cause.
            let _reported_by_ssh = stdin.write_all(input).await;
        }
        child.wait_with_output().await
    };
    let output = run.await.map_err(file_error("run", Path::new("ssh")))?;
    if !output.status.success() {
        return Err(refusal(ErrorCode::Unreachable, format!("cannot upload to {address}")).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
