//! Runs the functions of `restore.sh` in a guest, as a client of its host's [guest sessions](api::guest_session).

use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use api::client::{Client, RequestContext};
use api::guest_session::{self, Frame, GuestCommand, GuestRequest, input_frames};
use api::{ErrorCode, Instance};
use futures::Stream;

use super::super::error::FileRestoreError;
use super::super::path::GuestPath;
use crate::hypervisor::sanitize;

/// Two queries fit into the time limit of the request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(50);
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// On a full disk, tar reports each remaining file. Exceeding this ends it.
const ERROR_BYTES_MAX: usize = 4096;
const ERROR_LINES_MAX: usize = 3;

/// A running instance, on any host.
#[derive(Debug)]
pub struct Guest {
    pub client: Client,
    pub context: RequestContext,
    pub instance: Instance,
}

/// The state of a folder in the guest.
#[derive(Debug, PartialEq, Eq)]
pub struct FolderProbe {
    pub free_bytes: u64,
    /// Of the names that were asked for, the index of the first that is free.
    pub free_name: Option<usize>,
}

impl FolderProbe {
    pub fn parse(output: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(output).ok()?.split_whitespace();
        let blocks: u64 = words.next()?.parse().ok()?;
        let block_bytes: u64 = words.next()?.parse().ok()?;

        Some(Self {
            free_bytes: blocks.saturating_mul(block_bytes),
            free_name: words.position(|word| word == "free"),
        })
    }
}

impl Guest {
    /// Returns the lines of `/proc/self/mountinfo` that are about one file system.
    pub async fn mounts(&self, uuid: &str) -> Result<Vec<u8>, FileRestoreError> {
        let command = script_command("mounts", &[uuid.as_bytes()]);
        self.query(command, &GuestPath::default()).await
    }

    pub async fn probe(
        &self,
        folder: &GuestPath,
        name: &[u8],
        other_name: &[u8],
    ) -> Result<FolderProbe, FileRestoreError> {
        let command = script_command("probe", &[&folder.to_bytes(), name, other_name]);
        let output = self.query(command, folder).await?;

        FolderProbe::parse(&output).ok_or_else(|| FileRestoreError::Script {
            reason: "it does not report its free space".to_owned(),
        })
    }

    async fn query(&self, command: GuestCommand, folder: &GuestPath) -> Result<Vec<u8>, FileRestoreError> {
        let mut no_input = input_frames(tokio::io::empty());
        let output = tokio::time::timeout(QUERY_TIMEOUT, self.run(command, folder, &mut no_input)).await;

        output.map_err(|_| FileRestoreError::Script {
            reason: format!("it has not responded within {} s", QUERY_TIMEOUT.as_secs()),
        })?
    }

    /// Runs a [`script_command`] that works in `folder`, and returns its output. Dropping the future hangs up on it.
    pub async fn run(
        &self,
        mut command: GuestCommand,
        folder: &GuestPath,
        input: &mut (dyn Stream<Item = io::Result<Frame>> + Send + Unpin),
    ) -> Result<Vec<u8>, FileRestoreError> {
        // Other guests default to root, and not all can switch users.
        command.user = self.instance.spec.is_container().then(|| "root".to_owned());
        let connection = self.client.guest_session(&self.context, self.instance.id).await;
        let connection = connection.map_err(|error| FileRestoreError::Session(error.to_api()))?;

        let mut output = io::Cursor::new(vec![0; OUTPUT_BYTES_MAX].into_boxed_slice());
        let mut errors = io::Cursor::new(vec![0; ERROR_BYTES_MAX].into_boxed_slice());
        let request = GuestRequest::Exec(command);
        let status = match guest_session::run(connection, request, input, &mut output, &mut errors).await {
            Ok(status) => status,
            // A buffer is full.
            Err(error) if error.code == ErrorCode::BadLocalFile => 1,
            Err(error) => return Err(FileRestoreError::Session(error)),
        };

        check_status(status, folder, written(&errors))?;
        Ok(written(&output).to_vec())
    }
}

/// Returns the command that calls a function of the script. No shell interprets its arguments, which may be any bytes.
pub fn script_command(function: &str, arguments: &[&[u8]]) -> GuestCommand {
    let mut command = GuestCommand::new(&["sh", "-c", include_str!("restore.sh"), "restore", function]);
    for argument in arguments {
        let mut escaped = String::new();
        for &byte in *argument {
            if byte.is_ascii_alphanumeric() || byte == b'/' {
                escaped.push(char::from(byte));
            } else {
                let _infallible = write!(escaped, "\\0{byte:03o}");
            }
        }
        command.arguments.push(escaped);
    }
    command
}

/// Turns the script's exit status into an error.
pub fn check_status(status: u8, folder: &GuestPath, errors: &[u8]) -> Result<(), FileRestoreError> {
    let folder = folder.to_string();
    Err(match status {
        0 => return Ok(()),
        10 => FileRestoreError::NoFolder { folder },
        11 => FileRestoreError::ThroughLink { folder },
        12 => FileRestoreError::NameTaken { folder },
        127 => FileRestoreError::MissingPrograms,
        _ => {
            let text = sanitize(errors);
            let lines: Vec<&str> = text.lines().take(ERROR_LINES_MAX).collect();
            FileRestoreError::Script {
                reason: format!("{} (exit status {status})", lines.join("; ")),
            }
        }
    })
}

fn written(buffer: &io::Cursor<Box<[u8]>>) -> &[u8] {
    let length = usize::try_from(buffer.position()).unwrap_or_default();
    buffer.get_ref().get(..length).unwrap_or_default()
}
