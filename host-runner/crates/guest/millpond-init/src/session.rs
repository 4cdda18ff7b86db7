//! The guest's side of [guest sessions](api_types::guest_session). They need no shell or other program in the image.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::hash::Hasher as _;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use api_types::container_init::{
    BATCH_FRAMES_MAX, BatchPoll, BatchReply, SessionPoll, SessionReply, decode_batch, encode_batch,
};
use api_types::guest_session::{Frame, GuestCommand, GuestRequest, PAYLOAD_BYTES_MAX, TerminalSize};
use api_types::stream_digest::StreamDigest;
use api_types::{ApiError, ErrorCode};
use bytes::Bytes;
use nix::sys::signal::Signal;
use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::pty::OpenptFlags;
use rustix::termios::Winsize;
use twox_hash::XxHash64;

use crate::files;
use crate::namespaces::with_mounts;
use crate::process::{self, Role};
use crate::state::Container;

/// After a migration or a crash of the agent, nobody else would end a session.
const LEASE: Duration = Duration::from_secs(90);
const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
const HANGUP_TIMEOUT: Duration = Duration::from_secs(5);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
const DRAIN_TIMEOUT: Timespec = Timespec {
    tv_sec: 1,
    tv_nsec: 0,
};
const END_OF_TRANSMISSION: u8 = 4;

#[derive(Default)]
pub struct Sessions(BTreeMap<u64, Session>);

struct Session {
    input: SyncSender<Frame>,
    /// Input that the job is not ready for.
    waiting: VecDeque<Frame>,
    output: Receiver<Frame>,
    received: StreamDigest,
    sent: StreamDigest,
    received_batches: XxHash64,
    sent_batches: XxHash64,
    polled_at: Instant,
    /// The job hangs up on its command when this is dropped.
    _client: Arc<()>,
}

impl Sessions {
    pub fn poll(&mut self, container: &'static Container, poll: &SessionPoll) -> io::Result<SessionReply> {
        let mut input = poll.input.as_deref().map(Frame::from_base64).transpose()?;
        if let Some(Frame::Request(request)) = input.take_if(|frame| matches!(frame, Frame::Request(_))) {
            self.0.insert(poll.id, Session::start(container, request)?);
        }
        let session = self.renew(poll.id)?;

        // The job never sees a damaged frame, so a push leaves the existing file alone.
        if let Some(Frame::Stdin(data)) = &input {
            session.received.update(data);
        }
        if let Some(digest) = &poll.input_digest
            && !session.received.matches(digest)
        {
            return Err(damaged_input());
        }

        let output = session.exchange(input, poll.wants_output.into())?.pop();
        if let Some(Frame::Stdout(data) | Frame::Stderr(data)) = &output {
            session.sent.update(data);
        }

        Ok(SessionReply {
            output: output.map(Frame::into_base64).transpose()?,
            output_digest: Some(session.sent.to_string()),
            wants_input: session.waiting.is_empty(),
            takes_batches: true,
        })
    }

    /// Takes a poll and its attachment, and returns the reply and its attachment.
    pub fn poll_batch(&mut self, poll: &BatchPoll, input: Vec<u8>) -> io::Result<(BatchReply, Vec<Bytes>)> {
        let session = self.renew(poll.id)?;

        session.received_batches.write(&input);
        if session.received_batches.finish() != poll.checksum {
            return Err(damaged_input());
        }

        let output = session.exchange(decode_batch(input)?, poll.room.min(BATCH_FRAMES_MAX))?;
        let output = encode_batch(output)?;
        for part in &output {
            session.sent_batches.write(part);
        }

        let reply = BatchReply {
            checksum: session.sent_batches.finish(),
            room: BATCH_FRAMES_MAX.saturating_sub(session.waiting.len()),
        };
        Ok((reply, output))
    }

    fn renew(&mut self, id: u64) -> io::Result<&mut Session> {
        let session = self.0.get_mut(&id).ok_or_else(ended)?;
        session.polled_at = Instant::now();
        Ok(session)
    }

    pub fn close(&mut self, id: u64) {
        self.0.remove(&id);
    }

    pub fn close_abandoned(&mut self) {
        self.0.retain(|_, session| session.polled_at.elapsed() < LEASE);
    }
}

fn ended() -> io::Error {
    io::Error::other("the session has ended")
}

fn damaged_input() -> io::Error {
    io::Error::other("the input was damaged on its way; send it again")
}

impl Session {
    fn start(container: &'static Container, request: GuestRequest) -> io::Result<Self> {
        let (input, from_host) = sync_channel(BATCH_FRAMES_MAX);
        let (to_host, output) = sync_channel(BATCH_FRAMES_MAX);
        let client = Arc::new(());
        let presence = Arc::downgrade(&client);
        thread::Builder::new().spawn(move || {
            let result = match request {
                _ if !container.wait_for(MOUNT_TIMEOUT, |state| state.is_mounted) => {
                    Err(io::Error::other("the container has not started"))
                }
                GuestRequest::Exec(command) => exec(container, command, from_host, &to_host, &presence),
                GuestRequest::Push { path, mode } => {
                    with_mounts(container, move || files::replace(&path, mode, &from_host)).map(|()| 0)
                }
                GuestRequest::Pull { path } => with_mounts(container, || files::open(&path))
                    .and_then(|file| send_all(&file, false, &to_host, &presence))
                    .map(|()| 0),
            };
            let failure = |error: io::Error| {
                Frame::Error(ApiError::new(ErrorCode::GuestAgentFailed, error.to_string()))
            };
            let _client_may_be_gone = to_host.send(result.map_or_else(failure, Frame::Exit));
        })?;
        Ok(Self {
            input,
            waiting: VecDeque::new(),
            output,
            received: StreamDigest::default(),
            sent: StreamDigest::default(),
            received_batches: XxHash64::default(),
            sent_batches: XxHash64::default(),
            polled_at: Instant::now(),
            _client: client,
        })
    }

    /// Gives the job as much input as it takes, and returns up to `room` frames of its output. Never blocks.
    fn exchange(&mut self, input: impl IntoIterator<Item = Frame>, room: usize) -> io::Result<Vec<Frame>> {
        self.waiting.extend(input);
        while let Some(frame) = self.waiting.pop_front() {
            if let Err(TrySendError::Full(frame)) = self.input.try_send(frame) {
                self.waiting.push_front(frame);
                break;
            }
        }

        let mut output = Vec::new();
        while output.len() < room {
            match self.output.try_recv() {
                Ok(frame) => output.push(frame),
                Err(TryRecvError::Disconnected) if output.is_empty() => return Err(ended()),
                Err(_) => break,
            }
        }
        Ok(output)
    }
}

fn exec(
    container: &Container,
    command: GuestCommand,
    input: Receiver<Frame>,
    output: &SyncSender<Frame>,
    client: &Weak<()>,
) -> io::Result<u8> {
    let has_terminal = command.terminal.is_some();
    let Streams {
        child: streams,
        stdin,
        outputs,
    } = command.terminal.map_or_else(Streams::pipes, Streams::terminal)?;
    thread::Builder::new().spawn(move || receive_all(&input, stdin, has_terminal))?;
    let mut running = Some(Arc::new(()));
    let senders = outputs.into_iter().zip([false, true]).map(|(source, is_stderr)| {
        let (output, writer) = (
            output.clone(),
            running.as_ref().map(Arc::downgrade).unwrap_or_default(),
        );
        thread::Builder::new().spawn(move || send_all(&source, is_stderr, &output, &writer))
    });
    let senders: Vec<_> = senders.collect::<Result<_, _>>()?;

    let main = container.state().process.clone();
    let role = main
        .as_ref()
        .map_or(Role::Alone, |(pid, namespace)| Role::Beside(*pid, namespace));
    let mut child = process::spawn(container, command, role, streams)?;

    // The child is reaped at once, even with output left to send: the container cannot exit before that.
    while client.strong_count() > 0 {
        let exit = child.try_wait()?;
        running.take_if(|_| exit.is_some());
        if let Some(status) = exit
            && senders.iter().all(JoinHandle::is_finished)
        {
            return Ok(process::status_number(status));
        }
        thread::sleep(EXIT_POLL_INTERVAL);
    }
    let mut signal_if_running = |signal| {
        child
            .try_wait()
            .map(|exit| exit.is_none().then(|| process::signal_group(&child, signal)))
    };
    if signal_if_running(Signal::SIGHUP)?.is_some() {
        thread::sleep(HANGUP_TIMEOUT);
        signal_if_running(Signal::SIGKILL)?;
    }
    child.wait().map(process::status_number)
}

/// Both ends of a command's standard streams.
struct Streams {
    child: [Stdio; 3],
    stdin: File,
    outputs: Vec<File>,
}

impl Streams {
    fn pipes() -> io::Result<Self> {
        let (stdin, stdout, stderr) = (io::pipe()?, io::pipe()?, io::pipe()?);
        Ok(Self {
            child: [stdin.0.into(), stdout.1.into(), stderr.1.into()],
            stdin: OwnedFd::from(stdin.1).into(),
            outputs: [stdout.0, stderr.0].map(|pipe| OwnedFd::from(pipe).into()).into(),
        })
    }

    fn terminal(size: TerminalSize) -> io::Result<Self> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let controller = File::from(rustix::pty::openpt(flags)?);
        rustix::pty::unlockpt(&controller)?;
        resize(&controller, size)?;
        let open = || rustix::pty::ioctl_tiocgptpeer(&controller, flags).map(Stdio::from);
        Ok(Self {
            child: [open()?, open()?, open()?],
            stdin: controller.try_clone()?,
            outputs: vec![controller],
        })
    }
}

fn resize(terminal: &File, size: TerminalSize) -> io::Result<()> {
    let size = Winsize {
        ws_row: size.rows.try_into().unwrap_or(u16::MAX),
        ws_col: size.cols.try_into().unwrap_or(u16::MAX),
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    Ok(rustix::termios::tcsetwinsize(terminal, size)?)
}

/// Sends until the end, or until a pause after `writer` is gone: a background process may keep a pipe open forever.
fn send_all(source: &File, is_stderr: bool, output: &SyncSender<Frame>, writer: &Weak<()>) -> io::Result<()> {
    let frame = if is_stderr { Frame::Stderr } else { Frame::Stdout };
    loop {
        let is_gone = writer.strong_count() == 0;
        let is_readable = poll(&mut [PollFd::new(source, PollFlags::IN)], Some(&DRAIN_TIMEOUT))? > 0;

        let mut data = Vec::with_capacity(PAYLOAD_BYTES_MAX);
        let read = || rustix::io::read(source, spare_capacity(&mut data));
        match is_readable.then(read).transpose()? {
            None if !is_gone => {}
            None | Some(0) => return Ok(()),
            Some(_) => output.send(frame(data.into())).map_err(io::Error::other)?,
        }
    }
}

fn receive_all(input: &Receiver<Frame>, mut stdin: File, is_terminal: bool) -> io::Result<()> {
    for frame in input {
        match frame {
            Frame::Stdin(data) if !data.is_empty() => stdin.write_all(&data)?,
            Frame::Stdin(_) if is_terminal => stdin.write_all(&[END_OF_TRANSMISSION])?,
            Frame::Stdin(_) => return Ok(()),
            Frame::Resize(size) if is_terminal => resize(&stdin, size)?,
            _ => {}
        }
    }
    // The client is gone. The command must get the hangup before it could take its input for complete.
    thread::sleep(HANGUP_TIMEOUT * 2);
    Ok(())
}

#[cfg(test)]
mod tests {
    use api_types::container_init::InitConfig;

    use super::*;

    fn container() -> &'static Container {
        Container::new(InitConfig {
            hostname: String::new(),
            image_digest: String::new(),
            disk_count: 0,
            settings: api_types::ContainerSettings::default(),
        })
    }

    #[test]
    fn batches_keep_their_order_hold_back_the_sender_and_notice_a_loss() {
        let mut session = Session::start(container(), GuestRequest::Exec(GuestCommand::default())).unwrap();
        let job;
        (session.input, job) = sync_channel(1);
        let mut sessions = Sessions(BTreeMap::from([(1, session)]));

        let frames =
            |text: &str| -> Vec<Frame> { text.bytes().map(|byte| Frame::Stdin(vec![byte].into())).collect() };
        let attachment = |text| encode_batch(frames(text)).unwrap().concat();
        let mut send = |text, so_far: &[&'static str]| {
            let all: Vec<u8> = so_far.iter().copied().flat_map(attachment).collect();
            let poll = BatchPoll {
                id: 1,
                checksum: XxHash64::oneshot(0, &all),
                room: 0,
            };
            sessions
                .poll_batch(&poll, attachment(text))
                .map(|(reply, _)| reply.room)
        };

        assert_eq!(send("abcd", &["abcd"]).unwrap(), 1);
        assert_eq!(send("e", &["abcd", "e"]).unwrap(), 0);
        for (room, expected) in (1..).zip(frames("abcd")) {
            assert_eq!(job.try_recv().unwrap(), expected);
            assert_eq!(send("", &["abcd", "e"]).unwrap(), room);
        }

        let error = send("g", &["abcd", "e", "f", "g"]).unwrap_err();
        assert!(error.to_string().contains("damaged"), "{error}");
        assert_eq!(job.try_iter().collect::<Vec<_>>(), frames("e"));
    }

    #[test]
    fn input_after_a_lost_frame_is_refused() {
        let container = container();
        let mut sessions = Sessions::default();
        let mut send = |frame: Frame, so_far: Option<&str>| {
            let poll = SessionPoll {
                id: 1,
                input: Some(frame.into_base64().unwrap()),
                input_digest: so_far.map(|text| StreamDigest::of(text.as_bytes()).to_string()),
                wants_output: false,
            };
            sessions.poll(container, &poll)
        };

        send(Frame::Request(GuestRequest::Exec(GuestCommand::default())), None).unwrap();
        send(Frame::Stdin("a".into()), None).unwrap();
        send(Frame::Stdin("b".into()), Some("ab")).unwrap();

        let error = send(Frame::Stdin("d".into()), Some("abcd")).unwrap_err();
        assert!(error.to_string().contains("damaged"), "{error}");
    }
}
