//! `host install`: installs the agent with the probe, the plan and the script that the desktop app uses. It runs `ssh`,
//! so that sudo can ask for a password on the user's terminal.

use std::io;
use std::path::Path;
use std::process::Stdio;

use agent_install::{
    InstallMethod, InstallPlan, InstallPrivileges, PROBE_SCRIPT, ProbeFacts, UnsupportedHost, Upload,
};
use api::ErrorCode;
use api::shell_quote;
use packages::{AgentBinaries, INSTALL_SCRIPT};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::args::{HostInstallArgs, SshAddress};
use crate::commands::client::AgentClient;
use crate::commands::{CommandError, print_notice, refusal};
use crate::sys::clock;
use crate::sys::fs::file_error;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Takes the length of the install script, and splits its input into the script and the package. One command does
/// both, because each `ssh` may ask for the login's password. Unlike `head`, `dd` never reads ahead.
const UPLOAD_SCRIPT: &str = r#"d=$(mktemp -d /tmp/millpond-join-XXXXXX) || exit
dd bs=1 count="$1" of="$d/script" 2>/dev/null && cat >"$d/agent.deb" || { rm -rf "$d"; exit 1; }
echo "dir=$d""#;

pub(super) async fn run(args: &HostInstallArgs) -> Result<(), CommandError> {
    let address = &args.address;
    if let Ok(agent) = AgentClient::over_ssh(address).await {
        let version = &agent.entry_info().agent_version;
        print_notice(&format!(
            "{address} already runs agent {version}; `millpondctl update` updates it"
        ));
        return Ok(());
    }

    let facts = probe(address).await?;
    let unsupported = |reason: UnsupportedHost| {
        refusal(
            ErrorCode::WrongState,
            format!("cannot install the agent on {address}: {reason}"),
        )
    };
    let platform = agent_install::platform(&facts).map_err(unsupported)?;

    let program = std::env::current_exe().map_err(file_error("find", Path::new("host-runner")))?;
    let binaries = AgentBinaries::read_for(program.parent().unwrap_or(&program), platform)?
        .with_notices_from(Path::new("/usr/share/doc/millpond-agent"));

    // A second plan only spares the user a sudo password, which the terminal can ask for.
    let plans = agent_install::install_plans(&facts, VERSION, binaries.libc()).map_err(unsupported)?;
    let failed = || {
        refusal(
            ErrorCode::Internal,
            format!("cannot install the agent on {address}"),
        )
    };
    let plan = plans.first().ok_or_else(failed)?;
    print_notice(&describe_host(&facts, address));
    print_notice(&describe_plan(plan, &facts, args.witness));
    if args.dry_run {
        print_notice("this was a dry run; nothing has been changed");
        return Ok(());
    }

    let package = agent_install::build_package(&binaries, plan)?;
    let dir = upload(address, &package).await?;

    let upload = Upload {
        dir: &dir,
        package: &package,
    };
    let status = ssh(
        address,
        "-t",
        &install_command(&facts, plan, upload, args.witness),
    )
    .stdout(io::stderr())
    .status()
    .await;
    if !status.map_err(file_error("run", Path::new("ssh")))?.success() {
        return Err(failed().into());
    }

    print_notice(&format!(
        "installed the agent; add the host to a pool with `millpondctl host add {address}`"
    ));
    Ok(())
}

async fn probe(address: &SshAddress) -> Result<ProbeFacts, CommandError> {
    let command = agent_install::probe_command();
    let output = run_with_input(address, &command, &[PROBE_SCRIPT.as_bytes()]).await?;

    output
        .and_then(|output| ProbeFacts::parse(output.lines(), clock::now()))
        .ok_or_else(|| refusal(ErrorCode::Unreachable, format!("cannot inspect {address}")).into())
}

fn describe_host(facts: &ProbeFacts, address: &SshAddress) -> String {
    let host = &facts.summary;
    let mut text = format!(
        "{address} runs {}, with {} CPU threads and {} MiB of memory",
        host.os, host.threads, host.memory_mib.0
    );

    if !host.hardware_virtualization {
        text += "; it has no hardware virtualization, so instances will be emulated";
    }
    text
}

fn describe_plan(plan: &InstallPlan, facts: &ProbeFacts, is_witness: bool) -> String {
    let version = &plan.version;
    let mut text = match plan.method {
        InstallMethod::Package | InstallMethod::Directory => format!("installing agent {version}"),
        InstallMethod::Home => format!("installing agent {version} for the user {} only", facts.user),
        InstallMethod::StartExisting => format!("starting agent {version}, which is already installed"),
    };

    let packages = if is_witness {
        &plan.witness_packages
    } else {
        &plan.packages
    };
    if !packages.is_empty() {
        text += "; adding the packages ";
        text += &packages.join(", ");
    }

    if !plan.starts_at_boot {
        text += "; the host has no systemd, so you must start the agent after each reboot";
    }
    text
}

/// Uploads the install script and the package, and returns their directory on the host.
async fn upload(address: &SshAddress, package: &[u8]) -> Result<String, CommandError> {
    let command = script_command(UPLOAD_SCRIPT, &[INSTALL_SCRIPT.len().to_string()]);
    let output = run_with_input(address, &command, &[INSTALL_SCRIPT.as_bytes(), package]).await?;

    let output = output.unwrap_or_default();
    let dir = output.lines().find_map(|line| line.strip_prefix("dir="));
    dir.map(str::to_owned)
        .ok_or_else(|| refusal(ErrorCode::Unreachable, format!("cannot upload to {address}")).into())
}

/// Returns the command that carries out the plan, and prints its progress.
fn install_command(facts: &ProbeFacts, plan: &InstallPlan, upload: Upload<'_>, is_witness: bool) -> String {
    let sudo = match plan.privileges {
        InstallPrivileges::Sudo | InstallPrivileges::SudoPassword => "sudo",
        InstallPrivileges::Root | InstallPrivileges::Unprivileged => "",
    };

    let mut arguments = vec![upload.dir.to_owned(), sudo.to_owned()];
    arguments.extend(agent_install::script_arguments(facts, plan, upload, is_witness));
    script_command(include_str!("install.sh"), &arguments)
}

/// Returns the command that runs a script on the host, whichever shell the login has.
fn script_command(script: &str, arguments: &[String]) -> String {
    let arguments: Vec<String> = arguments.iter().map(|argument| shell_quote(argument)).collect();
    format!("sh -c {} install {}", shell_quote(script), arguments.join(" "))
}

fn ssh(address: &SshAddress, terminal: &str, command: &str) -> Command {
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
    ssh.args(["--", &address.host, command]).kill_on_drop(true);
    ssh
}

/// Runs a command on the host with the parts of `input` as its input. Returns its output, or `None` if it has failed.
async fn run_with_input(
    address: &SshAddress,
    command: &str,
    input: &[&[u8]],
) -> Result<Option<String>, CommandError> {
    let run = async {
        let mut child = ssh(address, "-T", command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            for part in input {
                // If this fails, so does `ssh`, which names the cause.
                let _reported_by_ssh = stdin.write_all(part).await;
            }
        }
        child.wait_with_output().await
    };

    let output = run.await.map_err(file_error("run", Path::new("ssh")))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(output.status.success().then_some(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_names_the_packages_and_a_missing_systemd() {
        let output = "system=Linux\narch=x86_64\nuser=root\nuid=0\nlibc=glibc 2.36\ndisk=9000000\nend=yes\n";
        let facts = ProbeFacts::parse(output.lines(), clock::now()).unwrap();
        let mut plans = agent_install::install_plans(&facts, "1.0.0", "2.28".parse().unwrap()).unwrap();
        plans[0].packages = vec!["passt".to_owned()];

        let text = describe_plan(&plans[0], &facts, false);

        assert!(
            text.contains("packages passt") && text.contains("no systemd"),
            "{text}"
        );
        assert!(!describe_plan(&plans[0], &facts, true).contains("passt"));
    }

    #[test]
    fn interrupted_installation_removes_the_upload() {
        use std::os::unix::process::CommandExt as _;

        // Like Ctrl-C at a terminal, this signals the whole process group.
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("script");
        std::fs::write(&script, "kill -INT 0").unwrap();

        let status = std::process::Command::new("sh")
            .args(["-c", include_str!("install.sh"), "install"])
            .args([dir.path(), Path::new(""), &script])
            .process_group(0)
            .status()
            .unwrap();

        assert_eq!(status.code(), Some(130));
        assert!(!dir.path().exists());
    }

    #[test]
    fn installation_excludes_the_memory_of_other_vms() {
        // 16,000 MiB, less a tenth for the host and 4,000 MiB for a libvirt guest.
        let output = "system=Linux\narch=x86_64\nuser=root\nuid=0\nlibc=glibc 2.36\nmemory=16384000\n\
            disk=9000000\nneighbour=libvirt\nguest=4000\nend=yes\n";
        let facts = ProbeFacts::parse(output.lines(), clock::now()).unwrap();
        let plans = agent_install::install_plans(&facts, VERSION, "2.28".parse().unwrap()).unwrap();

        // Stands in for the install script, whose sixth argument is the memory.
        let dir = tempfile::tempdir().unwrap();
        let script = r#"echo "millpond said $6 MiB"; echo "millpond done""#;
        std::fs::write(dir.path().join("script"), script).unwrap();
        let upload = Upload {
            dir: dir.path().to_str().unwrap(),
            package: b"",
        };

        let command = install_command(&facts, &plans[0], upload, false);
        let output = std::process::Command::new("sh")
            .args(["-c", &command])
            .output()
            .unwrap();

        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "10400 MiB");
    }
}
