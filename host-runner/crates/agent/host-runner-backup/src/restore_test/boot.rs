//! Watches the guest of a restore test boot. Everything that the guest prints or reports is untrusted.

use std::time::Duration;

use api::{ApiError, BootProgress, ErrorCode};
use tokio::io::AsyncReadExt as _;
use tokio::time::Instant;

use crate::BackupError;
use crate::hypervisor::console::scanner::ConsoleScanner;
use crate::hypervisor::guest_agent::GuestAgent;
use crate::hypervisor::{Guest, GuestStatus, LOG_BYTES_MAX};

const STATUS_INTERVAL: Duration = Duration::from_millis(250);
const ESCAPE: char = '\x1b';

/// A guest that has not been powered on, or is booting.
pub struct BootWatcher {
    guest: Box<dyn Guest>,
    container_init: Option<GuestAgent>,
    scanner: ConsoleScanner,
    /// The last [`LOG_BYTES_MAX`] bytes of console output.
    output: Vec<u8>,
}

impl BootWatcher {
    pub fn new(guest: Box<dyn Guest>, container_init: Option<GuestAgent>) -> Self {
        Self {
            container_init,
            guest,
            scanner: ConsoleScanner::new(BootProgress::PoweredOn),
            output: Vec::new(),
        }
    }

    /// Powers the guest on and returns how long it took to become ready, or `None` if it still runs after `timeout`.
    ///
    /// # Errors
    /// Fails if the guest panics, powers off or crashes.
    pub async fn boot(&mut self, timeout: Duration) -> Result<Option<Duration>, ApiError> {
        let mut console = self
            .guest
            .connect_console()
            .await
            .map_err(|error| error.to_api())?;
        self.guest.power_on().await.map_err(|error| error.to_api())?;
        let started = Instant::now();
        let mut status_ticks = tokio::time::interval(STATUS_INTERVAL);
        status_ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut buffer, mut is_console_open) = (vec![0; LOG_BYTES_MAX], true);
        while started.elapsed() < timeout {
            let ready_at = tokio::select! {
                read = console.read(&mut buffer), if is_console_open => {
                    let count = read.unwrap_or(0);
                    is_console_open = count > 0;
                    self.scan(&buffer[..count])
                }
                _ = status_ticks.tick() => self.poll_guest().await?,
            };
            if let Some(ready_at) = ready_at {
                return Ok(Some(ready_at.saturating_duration_since(started)));
            }
        }
        Ok(None)
    }

    /// Returns the end of the console output as plain text, or `None` if the guest has printed nothing.
    pub fn console_tail(&self) -> Option<String> {
        Some(plain_text(&self.output)).filter(|text| !text.is_empty())
    }

    /// Consumes console output, and returns the current time once it has shown a login prompt.
    fn scan(&mut self, bytes: &[u8]) -> Option<Instant> {
        self.output.extend(bytes);
        self.output
            .drain(..self.output.len().saturating_sub(LOG_BYTES_MAX));
        (self.scanner.feed(bytes) == Some(BootProgress::Ready)).then(Instant::now)
    }

    /// Returns when the guest reported readiness or started its guest agent, if it has.
    async fn poll_guest(&mut self) -> Result<Option<Instant>, ApiError> {
        let status = self.guest.status().await;
        if self.scanner.has_panicked() {
            let message = "the restored guest did not come up: its kernel panicked; see its console output";
            return Err(ApiError::new(ErrorCode::GuestPanicked, message));
        }
        if let Some(fault) = self.guest.fault() {
            return Err(fault.to_api());
        }
        let how = match status {
            None => format!("its hypervisor exited ({})", self.guest.exit_description()),
            Some(GuestStatus::PoweredOff) => "it powered off".to_owned(),
            Some(_) => {
                if let Some(init) = &self.container_init {
                    return poll_container(init).await;
                }
                let has_agent = self.guest.has_guest_agent().await;
                return Ok(self
                    .guest
                    .report()
                    .ready_at
                    .or_else(|| has_agent.then(Instant::now)));
            }
        };
        Err(BackupError::GuestStopped { how }.to_api())
    }
}

/// A container has booted once its volumes are mounted and its process has started. Without a network, that process
/// may well fail.
async fn poll_container(init: &GuestAgent) -> Result<Option<Instant>, ApiError> {
    match init.container_status().await {
        Ok(api::ContainerStatus {
            problem: Some(how), ..
        }) => Err(BackupError::GuestStopped { how }.to_api()),
        status => Ok(status
            .is_ok_and(|status| status.state != api::ContainerState::Booting)
            .then(Instant::now)),
    }
}

/// Removes the terminal's control sequences, and all control characters but line feeds and tabs.
fn plain_text(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let (mut characters, mut plain) = (text.chars().peekable(), String::new());
    while let Some(character) = characters.next() {
        if character == ESCAPE && characters.next_if_eq(&'[').is_some() {
            let _final_byte = characters.find(|character| ('@'..='~').contains(character));
        } else if matches!(character, '\n' | '\t') || !character.is_control() {
            plain.push(character);
        }
    }
    plain.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn console_output_loses_colours_and_control_characters() {
        let output = b"\x1b[2J[\x1b[0;1;31mFAILED\x1b[0m] mount /data\r\n\x07emergency mode\r\n\x1b[0";
        assert_eq!(plain_text(output), "[FAILED] mount /data\nemergency mode");
    }
}
