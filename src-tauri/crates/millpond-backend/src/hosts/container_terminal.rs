//! Presents the log of a container, or a shell in it, as the byte stream of a terminal.

use api::client::BoxedStream;
use api::guest_session::TerminalSize;
use api::guest_session::{self, Frame, GuestCommand, GuestRequest, input_frames, or_shell};
use futures::{StreamExt as _, stream};
use serde::Deserialize;
use ssh_client::Shell;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;

use crate::app::App;

const BUFFER_BYTES: usize = 16 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerView {
    Logs,
    Shell,
    /// A shell in an instance that runs a container image itself.
    InstanceShell,
}

/// Runs the command for `view` in a guest session, until the returned stream is dropped.
pub(crate) fn open(app: &App, session: BoxedStream, container: &str, view: ContainerView) -> Shell {
    let mut command = GuestCommand::new(match view {
        ContainerView::Logs => &["docker", "logs", "--follow", "--tail=1000", "--"],
        ContainerView::Shell => &["docker", "exec", "--interactive", "--tty", "--"],
        ContainerView::InstanceShell => &[],
    });
    if view == ContainerView::InstanceShell {
        command.environment.insert("TERM".to_owned(), "xterm".to_owned());
    } else {
        command.arguments.push(container.to_owned());
    }
    if view != ContainerView::Logs {
        command.arguments.extend(or_shell(Vec::new()));
    }
    command.terminal = Some(TerminalSize::default());
    let (size, sizes) = watch::channel(TerminalSize::default());
    let (stream, terminal) = tokio::io::duplex(BUFFER_BYTES);
    let relay = async move {
        let (keys, mut screen) = tokio::io::split(terminal);
        let closed = stream::iter([Err(std::io::ErrorKind::BrokenPipe.into())]);
        let resizes = stream::unfold(sizes, |mut sizes| async {
            sizes.changed().await.ok()?;
            let size = *sizes.borrow_and_update();
            Some((Ok(Frame::Resize(size)), sizes))
        });
        let mut input = stream::select(input_frames(keys).chain(closed), resizes).boxed();
        let (request, mut no_stderr) = (GuestRequest::Exec(command), tokio::io::sink());
        if let Err(error) =
            guest_session::run(session, request, &mut input, &mut screen, &mut no_stderr).await
        {
            let _may_be_closed = screen
                .write_all(format!("\r\n{}\r\n", error.message).as_bytes())
                .await;
        }
    };
    let shutdown = app.shutdown_token().child_token();
    app.spawn(async move {
        shutdown.run_until_cancelled(relay).await;
    });
    Shell {
        stream: Box::new(stream),
        size,
    }
}
