//! Runs a program to completion with a deadline, on a thread that may block.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Like [`Command::output`], but kills the program after `timeout`.
///
/// # Errors
/// Fails with [`io::ErrorKind::TimedOut`] if the program was killed.
pub fn output_within(command: &mut Command, timeout: Duration) -> io::Result<Output> {
    output_with_input(command, Stdio::null(), timeout)
}

/// Like [`output_within`], with `input` as the command's standard input.
pub fn output_with_input(command: &mut Command, input: Stdio, timeout: Duration) -> io::Result<Output> {
    // Unlike pipes, files need no concurrent reader, and a daemon that inherits them delays nothing.
    let capture = || memfd_create("output", MemfdFlags::CLOEXEC).map(File::from);
    let (stdout, stderr) = (capture()?, capture()?);
    let mut child = command
        .stdin(input)
        .stdout(stdout.try_clone()?)
        .stderr(stderr.try_clone()?)
        .spawn()?;
    let started = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if started.elapsed() >= timeout {
            child.kill()?;
            child.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(EXIT_POLL_INTERVAL);
    };
    Ok(Output {
        status,
        stdout: read_from_start(stdout)?,
        stderr: read_from_start(stderr)?,
    })
}

fn read_from_start(mut file: File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_larger_than_a_pipe_is_captured() {
        let script = "head -c 200000 /dev/zero; echo failed >&2; exit 3";
        let output = output_within(Command::new("sh").args(["-c", script]), Duration::from_secs(60)).unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(3), 200_000));
        assert_eq!(output.stderr, b"failed\n");
    }

    #[test]
    fn program_is_killed_at_the_deadline() {
        let error = output_within(Command::new("sleep").arg("600"), Duration::ZERO).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
