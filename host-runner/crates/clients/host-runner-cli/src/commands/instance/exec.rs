//! `instance exec`: connects a command in a guest to this process's standard streams.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use api::client::BoxedStream;
use api::guest_session::{self, Frame, GuestCommand, GuestRequest, input_frames};
use futures::{StreamExt as _, stream};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{CommonArgs, InstanceExecArgs, TerminalArgs};
use crate::commands::CommandError;
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::Located;
use crate::commands::terminal::{self, RawMode};

/// The statuses with which a shell reports SIGINT, SIGPIPE and SIGTERM.
const INTERRUPTED: u8 = 130;
const BROKEN_PIPE: u8 = 141;
const TERMINATED: u8 = 143;

pub(super) async fn run(common: &CommonArgs, args: InstanceExecArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let located = agent.find_instance(&args.name).await?;
    let command = GuestCommand {
        arguments: guest_session::or_shell(args.command),
        environment: args.env.into_iter().collect(),
        user: args.user,
        directory: args.cwd,
        terminal: None,
    };
    attach(&located, command, args.terminal).await
}

pub(super) async fn connect(Located { agent, instance }: &Located) -> Result<BoxedStream, RequestError> {
    let connection = agent.client.guest_session(&agent.context, instance.id).await;
    connection.map_err(|err| agent.wrap_error(err))
}

/// Runs `command` on this process's standard streams, and returns its exit status.
pub(in crate::commands) async fn attach(
    located: &Located,
    mut command: GuestCommand,
    args: TerminalArgs,
) -> Result<ExitCode, CommandError> {
    let connection = connect(located).await?;
    // The default action of these signals would leave the terminal in raw mode.
    let (mut terminated, mut interrupted) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut input = if args.no_stdin {
        input_frames(tokio::io::empty()).boxed()
    } else {
        input_frames(tokio::io::stdin()).boxed()
    };
    let is_raw = args.wants_terminal() && !args.no_stdin && io::stdin().is_terminal();
    let _raw_mode = is_raw.then(RawMode::enter).transpose()?;
    if args.wants_terminal() {
        command.terminal = Some(terminal::size());
        let kind = std::env::var("TERM").unwrap_or_else(|_| "xterm".to_owned());
        command.environment.entry("TERM".to_owned()).or_insert(kind);
        let mut resized = signal(SignalKind::window_change())?;
        let resizes = stream::poll_fn(move |context| resized.poll_recv(context));
        input = stream::select(input, resizes.map(|()| Ok(Frame::Resize(terminal::size())))).boxed();
    }
    let (request, mut stdout, mut stderr) = (
        GuestRequest::Exec(command),
        tokio::io::stdout(),
        tokio::io::stderr(),
    );
    let result = tokio::select! {
        result = guest_session::run(connection, request, &mut input, &mut stdout, &mut stderr) => result,
        _ = terminated.recv() => Ok(TERMINATED),
        _ = interrupted.recv() => Ok(INTERRUPTED),
    };
    match result {
        Err(_) if has_reader_left() => Ok(BROKEN_PIPE.into()),
        result => Ok(result.map_err(RequestError::Failed)?.into()),
    }
}

/// Returns whether stdout is a pipe whose reader has seen enough, as `head` does.
fn has_reader_left() -> bool {
    let stdout = io::stdout();
    let mut fds = [PollFd::new(&stdout, PollFlags::empty())];
    poll(&mut fds, Some(&Timespec::default())).is_ok() && fds[0].revents().contains(PollFlags::ERR)
}
