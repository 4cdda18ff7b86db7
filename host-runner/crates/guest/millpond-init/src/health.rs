//! Runs the container's health check.

use std::fs::File;
use std::io::{self, Read as _};
use std::process::Stdio;
use std::time::{Duration, Instant};

use api_types::guest_session::GuestCommand;
use api_types::{ContainerHealthCheck, ContainerState};
use nix::sys::signal::Signal;

use crate::process::{self, Role};
use crate::state::{Container, State};

/// Until its first success a container is checked more often, so that it is ready without delay.
const START_INTERVAL: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);
const OUTPUT_BYTES_MAX: usize = 1024;

/// Checks the container for as long as the process `pid` runs.
pub fn monitor(container: &Container, check: &ContainerHealthCheck, pid: u32, namespace: &File) {
    let has_exited = |state: &State| state.process.as_ref().is_none_or(|(current, _)| *current != pid);
    let interval = Duration::from_secs(check.interval_s.into());
    // The extra checks must not make it unhealthy sooner than Docker would.
    let grace = Duration::from_secs(check.start_period_s.into())
        .saturating_add(interval.saturating_mul(check.retries));
    let (started, mut health, mut failures) = (Instant::now(), ContainerState::Starting, 0_u32);
    while !container.wait_for(
        if health == ContainerState::Starting {
            START_INTERVAL
        } else {
            interval
        },
        has_exited,
    ) {
        match probe(container, check, Role::Beside(pid, namespace)) {
            Ok(()) => (health, failures) = (ContainerState::Healthy, 0),
            Err(error) => {
                failures = failures.saturating_add(1);
                let is_excused = health == ContainerState::Starting && started.elapsed() < grace;
                if failures >= check.retries && !is_excused && health != ContainerState::Unhealthy {
                    container.log.note(&format!("the health check fails: {error}"));
                    health = ContainerState::Unhealthy;
                }
            }
        }
        let mut state = container.state();
        if !has_exited(&state) {
            state.status.state = health;
        }
    }
}

fn probe(container: &Container, check: &ContainerHealthCheck, role: Role<'_>) -> io::Result<()> {
    let (mut reader, writer) = io::pipe()?;
    rustix::io::ioctl_fionbio(&reader, true)?;
    let command = GuestCommand {
        arguments: check.command.clone(),
        ..GuestCommand::default()
    };
    let streams = [Stdio::null(), writer.try_clone()?.into(), writer.into()];
    let mut child = process::spawn(container, command, role, streams)?;
    let (started, mut output) = (Instant::now(), Vec::new());
    while started.elapsed().as_secs() < check.timeout_s.into() {
        std::thread::sleep(EXIT_POLL_INTERVAL);
        let exit = child.try_wait()?;
        let _would_block = (&mut reader).take(1 << 20).read_to_end(&mut output);
        output.drain(..output.len().saturating_sub(OUTPUT_BYTES_MAX));
        match exit.map(process::status_number) {
            None => {}
            Some(0) => return Ok(()),
            Some(status) => {
                return Err(io::Error::other(
                    format!("status {status} {}", String::from_utf8_lossy(&output)).trim(),
                ));
            }
        }
    }
    process::signal_group(&child, Signal::SIGKILL);
    child.wait()?;
    Err(io::Error::other(format!(
        "no result within {} s",
        check.timeout_s
    )))
}
