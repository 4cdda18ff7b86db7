//! Runs the image's process, and restarts it according to the policy.

use std::fs::{self, File};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use api_types::guest_session::GuestCommand;
use api_types::{ContainerState, RestartPolicy};

use crate::context::Context as _;
use crate::process::{self, Role};
use crate::state::Container;
use crate::{cgroup, health, root};

const RESTART_DELAY_MIN: Duration = Duration::from_millis(500);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(60);
/// A run of this length resets the delay.
const STABLE_RUN: Duration = Duration::from_secs(10);

/// Returns the final state.
pub fn run(container: &'static Container) -> io::Result<ContainerState> {
    let settings = &container.config.settings;
    let arguments: Vec<String> = settings
        .entrypoint
        .iter()
        .chain(&settings.command)
        .flatten()
        .cloned()
        .collect();
    if arguments.is_empty() {
        return Err(io::Error::other(
            "the image has no command; set one for the instance",
        ));
    }
    if let Some(directory) = &settings.directory {
        root::inside(|| fs::create_dir_all(directory)).cannot(format_args!("create {directory}"))?;
    }
    let command = GuestCommand {
        arguments,
        ..GuestCommand::default()
    };
    let mut delay = Duration::ZERO;
    loop {
        let started = Instant::now();
        let status = run_once(container, command.clone())?;
        match settings.restart.unwrap_or_default() {
            _ if container.state().is_stopping => return Ok(ContainerState::Stopped),
            RestartPolicy::Never => return Ok(ContainerState::Exited),
            RestartPolicy::OnFailure | RestartPolicy::Unknown if status == 0 => {
                return Ok(ContainerState::Exited);
            }
            _ => {}
        }
        let doubled = if started.elapsed() < STABLE_RUN {
            delay * 2
        } else {
            Duration::ZERO
        };
        delay = doubled.clamp(RESTART_DELAY_MIN, RESTART_DELAY_MAX);
        container.log.note(&format!(
            "the process exited with status {status}; restarting it in {delay:?}"
        ));
        container.update(|state| state.status.state = ContainerState::Restarting);
        if container.wait_for(delay, |state| state.is_stopping) {
            return Ok(ContainerState::Stopped);
        }
        container.update(|state| state.status.restarts = state.status.restarts.saturating_add(1));
    }
}

/// Runs the process until it exits, which ends all others in its namespace, and returns its status.
fn run_once(container: &'static Container, command: GuestCommand) -> io::Result<u8> {
    let (mut output, writer) = io::pipe()?;
    let (streams, kills_before) = (
        [Stdio::null(), writer.try_clone()?.into(), writer.into()],
        out_of_memory_kills(),
    );
    let check = container
        .config
        .settings
        .health_check
        .as_ref()
        .filter(|check| !check.command.is_empty());
    cgroup::renew().cannot("create the container's cgroup")?;

    // Under the lock, so that a stop either prevents the start or finds the process.
    let mut state = container.state();
    if state.is_stopping {
        return Ok(0);
    }
    let mut child = process::spawn(container, command, Role::Main, streams).cannot("start the process")?;
    let (pid, namespace) = (
        child.id(),
        Arc::new(File::open(format!("/proc/{}/ns/pid", child.id()))?),
    );
    state.process = Some((pid, Arc::clone(&namespace)));
    state.status.state = check.map_or(ContainerState::Running, |_| ContainerState::Starting);
    drop(state);
    if let Some(check) = check {
        thread::Builder::new().spawn(move || health::monitor(container, check, pid, &namespace))?;
    }
    io::copy(&mut output, &mut &container.log)?;
    let status = process::status_number(child.wait()?);
    container.update(|state| {
        (state.process, state.status.exit_status, state.status.problem) = (None, Some(status), None);
    });
    if status != 0 && out_of_memory_kills() != kills_before {
        container.report_problem("the container ran out of memory; give the instance more".to_owned());
    }
    Ok(status)
}

fn out_of_memory_kills() -> Option<u64> {
    fs::read_to_string("/proc/vmstat")
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
}
