//! `instance console`: connects the terminal to a guest's serial console.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use api::ErrorCode;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{CommonArgs, EscapeKey, InstanceConsoleArgs};
use crate::commands::instances::locate;
use crate::commands::terminal::RawMode;
use crate::commands::{CommandError, print_notice, refusal};

/// After piped input has ended, the console is closed once the guest has been silent for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 16 * 1024;

pub(super) async fn run(common: &CommonArgs, args: InstanceConsoleArgs) -> Result<(), CommandError> {
    let located = locate(common, &args.instance).await?;
    let agent = &located.agent;
    let console = agent.client.console(&agent.context, located.instance.id).await;
    let console = console.map_err(|err| agent.wrap_error(err))?;
    // The default action of these signals would leave the terminal in raw mode.
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let escape = io::stdin().is_terminal().then_some(args.escape);
    if let Some(key) = escape {
        print_notice(&format!("connected to {}; press {key} to leave", located.name()));
    }
    let raw_mode = escape.map(|_| RawMode::enter()).transpose()?;
    let result = tokio::select! {
        result = relay(console, tokio::io::stdin(), tokio::io::stdout(), escape) => result,
        _ = terminated.recv() => Ok(Ending::Left),
        _ = interrupted.recv() => Ok(Ending::Left),
    };
    if raw_mode.map(drop).is_some() {
        // Fails only if the terminal is gone.
        let _ = io::Write::write_all(&mut io::stderr(), b"\n");
    }
    match result {
        Ok(Ending::Left) => {}
        Ok(Ending::Closed) => print_notice("the console was closed: the instance stopped or changed hosts"),
        // The reader of the output has seen enough.
        Err(err) if err.kind() == io::ErrorKind::BrokenPipe && escape.is_none() => {}
        Err(err) => return Err(refusal(ErrorCode::Unreachable, format!("lost the console: {err}")).into()),
    }
    Ok(())
}

/// Why a console session ended.
#[derive(Debug, PartialEq, Eq)]
enum Ending {
    /// The user pressed the escape key, or the input ended.
    Left,
    /// The host closed the stream.
    Closed,
}

/// Copies in both directions. They are independent, so that a guest that echoes a long paste cannot deadlock.
async fn relay(
    console: impl AsyncRead + AsyncWrite,
    mut input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
    escape: Option<EscapeKey>,
) -> io::Result<Ending> {
    let (mut from_guest, mut to_guest) = tokio::io::split(console);
    let activity = tokio::sync::Notify::new();
    let send = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let count = input.read(&mut buffer).await?;
            if count == 0 {
                while tokio::time::timeout(QUIET_PERIOD, activity.notified())
                    .await
                    .is_ok()
                {}
                return Ok(Ending::Left);
            }
            let typed = &buffer[..count];
            let escape_at = escape.and_then(|key| typed.iter().position(|byte| *byte == key.0));
            to_guest.write_all(&typed[..escape_at.unwrap_or(count)]).await?;
            to_guest.flush().await?;
            if escape_at.is_some() {
                return Ok(Ending::Left);
            }
        }
    };
    let receive = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let count = from_guest.read(&mut buffer).await?;
            if count == 0 {
                return Ok(Ending::Closed);
            }
            output.write_all(&buffer[..count]).await?;
            output.flush().await?;
            activity.notify_one();
        }
    };
    tokio::select! {
        ending = send => ending,
        ending = receive => ending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ESCAPE: EscapeKey = EscapeKey(0x1d);

    #[tokio::test]
    async fn escape_key_ends_the_session_and_is_not_sent() {
        let (console, mut guest) = tokio::io::duplex(64);
        let ending = relay(console, &b"ls\x03\x1dmore"[..], tokio::io::sink(), Some(ESCAPE)).await;
        assert_eq!(ending.unwrap(), Ending::Left);
        let mut typed = Vec::new();
        guest.read_to_end(&mut typed).await.unwrap();
        assert_eq!(typed, b"ls\x03");
    }

    #[tokio::test(start_paused = true)]
    async fn piped_input_is_sent_unchanged_and_waits_for_the_response() {
        let (console, mut guest) = tokio::io::duplex(64);
        let (mut typed, mut output) = ([0_u8; 3], Vec::<u8>::new());
        let respond = async {
            guest.read_exact(&mut typed).await.unwrap();
            for line in [b"one", b"two"] {
                tokio::time::sleep(QUIET_PERIOD * 3 / 4).await;
                guest.write_all(line).await.unwrap();
            }
        };
        let (ending, ()) = tokio::join!(relay(console, &b"a\x1db"[..], &mut output, None), respond);
        assert_eq!(ending.unwrap(), Ending::Left);
        assert_eq!((&typed, output.as_slice()), (b"a\x1db", &b"onetwo"[..]));
    }
}
