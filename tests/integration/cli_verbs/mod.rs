//! The CLI on a host of the pool: replication, plans, power, services, stacks, backups and image downloads.

mod long;

use std::process::Command;

use serde_json::Value;
use support::{AgentProcess, wait_until};

use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
use crate::boot_sector;
use crate::pool_cli::CommandLine;

/// Runs in the host's namespaces, so that no connection or broadcast can leave the test's networks.
impl CommandLine for AgentHost {
    fn command(&self, line: &str) -> Command {
        let program = support::host_runner().expect("agent binary is built");
        let mut command = with_arguments(self.netns.command(program), &self.agent, line);
        command.env("HOME", self.netns.dir());
        command
    }
}

impl CommandLine for AgentProcess {
    fn command(&self, line: &str) -> Command {
        let program = support::host_runner().expect("agent binary is built");
        with_arguments(Command::new(program), self, line)
    }
}

fn with_arguments(mut command: Command, agent: &AgentProcess, line: &str) -> Command {
    command
        .arg("--socket")
        .arg(agent.socket())
        .args(line.split(' '))
        .env("HOST_RUNNER_DETAILED_EXIT_STATUS", "1")
        .env_remove("SSH_AUTH_SOCK");
    command
}

/// Runs a command that must succeed, and parses its stdout.
fn json(cli: &impl CommandLine, line: &str) -> Value {
    serde_json::from_str(&cli.succeed(line)).expect("stdout is JSON")
}

/// Runs a command that must succeed and say `notice` on stderr.
fn succeed_with_notice(cli: &impl CommandLine, line: &str, notice: &str) {
    let (status, _, stderr) = cli.run(line);
    assert!(
        status == 0 && stderr.contains(notice),
        "{line}: {status}, {stderr}"
    );
}

fn wait_for<T>(host: &AgentHost, description: &str, condition: impl FnMut() -> Option<T>) -> T {
    let outcome = wait_until(description, BOOT_TIMEOUT, condition);
    outcome.unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()))
}

/// Creates the stopped instance `web`, whose guest only halts. Returns its ID.
fn create_idle_instance(host: &AgentHost) -> Value {
    const HALT_FOREVER: [u8; 4] = [0xfa, 0xf4, 0xeb, 0xfd];
    boot_sector::import_image(host, "idle", &HALT_FOREVER);
    host.succeed("instance create web --image idle --memory 64 --disk 8 --stopped");
    host.succeed("instance wait web --until stopped --timeout 60");
    json(host, "instance show web --json")["id"].clone()
}
