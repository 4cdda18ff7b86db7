//! Guest sessions with the real `qemu-ga`, which runs on this computer and listens on a private socket.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::ApiError;
use api::client::BoxedStream;
use api::container_init::BATCH_FRAMES_MAX;
use api::guest_session::TerminalSize;
use api::guest_session::{self, Frame, FrameCodec, GuestCommand, GuestRequest, input_frames};
use api::stream_digest::StreamDigest;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio_util::codec::Framed;

use super::connection::SESSIONS_MAX;
use super::relay::{Relay, RelayDir};
use super::{GuestAgent, GuestAgentError, GuestSession};

const TIMEOUT: Duration = Duration::from_secs(60);
const LINUX_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

struct TestGuest {
    process: Child,
    agent: GuestAgent,
    dir: tempfile::TempDir,
}

impl TestGuest {
    async fn linux() -> Self {
        Self::start(LINUX_PATH, "guest-fsfreeze-freeze").await
    }

    async fn start(path: &str, blocked: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(
            crate::sys::which::find_in_path("qemu-ga", LINUX_PATH.as_ref())
                .expect("run `host-runner/tools/setup.sh test-system`"),
        );
        command.args([
            "-m",
            "unix-listen",
            "-p",
            "socket",
            "-f",
            "pid",
            "-t",
            ".",
            "-b",
            blocked,
        ]);
        let path = format!("{}:{path}", dir.path().display());
        command.current_dir(dir.path()).env_clear().env("PATH", path);
        let process = command.kill_on_drop(true).spawn().unwrap();
        let socket = dir.path().join("socket");
        eventually(|| std::os::unix::net::UnixStream::connect(&socket).is_ok()).await;
        let agent = GuestAgent::at(&socket);
        Self { process, agent, dir }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Puts a script in the place of one of the guest's programs.
    fn replace_program(&self, name: &str, script: &str) {
        fs::write(self.path(name), script).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Makes a program change its output, but not the length of that.
    fn corrupt_program(&self, name: &str) {
        self.replace_program(name, &format!("#!/bin/sh\n/usr/bin/{name} \"$@\" | tr a b"));
    }

    async fn connect(&self) -> BoxedStream {
        let (client, host) = tokio::io::duplex(1 << 16);
        tokio::spawn(
            GuestSession::open(self.agent.clone())
                .await
                .unwrap()
                .serve(Box::new(host)),
        );
        Box::new(client)
    }

    /// Returns the exit status, stdout and stderr.
    async fn run(&self, request: GuestRequest, input: &[u8]) -> Result<(u8, Vec<u8>, String), ApiError> {
        let (mut input, mut stdout, mut stderr) = (input_frames(input), Vec::new(), Vec::new());
        let session = guest_session::run(
            self.connect().await,
            request,
            &mut input,
            &mut stdout,
            &mut stderr,
        );
        let status = tokio::time::timeout(TIMEOUT, session).await.unwrap()?;
        Ok((status, stdout, String::from_utf8(stderr).unwrap()))
    }

    async fn interact(&self, request: GuestRequest) -> Client {
        let mut client = Client(Framed::new(self.connect().await, FrameCodec));
        client.send(Frame::Request(request)).await;
        client
    }

    fn open_session_files(&self) -> Vec<PathBuf> {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", self.process.id().unwrap())).unwrap();
        let files = descriptors
            .flatten()
            .filter_map(|entry| fs::read_link(entry.path()).ok());
        files.filter(|path| path.starts_with("/dev/shm")).collect()
    }
}

struct Client(Framed<BoxedStream, FrameCodec>);

impl Client {
    async fn send(&mut self, frame: Frame) {
        self.0.send(frame).await.unwrap();
    }

    async fn read_until(&mut self, expected: &str) -> String {
        let mut seen = String::new();
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while !seen.contains(expected) {
            match tokio::time::timeout_at(deadline, self.0.next()).await {
                Ok(Some(Ok(Frame::Stdout(data)))) => seen += &String::from_utf8_lossy(&data),
                Ok(Some(Ok(Frame::Exit(status)))) => seen.extend(["[exit ", &status.to_string(), "]"]),
                other => panic!("expected {expected:?}, got {seen:?} and {other:?}"),
            }
        }
        seen
    }
}

async fn eventually(mut condition: impl FnMut() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.unwrap();
}

fn shell(script: &str) -> GuestCommand {
    GuestCommand::new(&["/bin/sh", "-c", script])
}

fn has_exited(pid: &str) -> bool {
    fs::read_link(format!("/proc/{}/exe", pid.trim())).is_err()
}

fn binary_data(length: u32) -> Vec<u8> {
    (0..length)
        .map(|index| index.wrapping_mul(2_654_435_761).to_be_bytes()[0])
        .collect()
}

#[tokio::test]
async fn concurrent_commands_keep_their_streams_and_statuses_apart() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    let echo = async |(status, length): (u8, u32)| {
        let (data, script) = (
            binary_data(length),
            format!("cat; echo {length} >&2; exit {status}"),
        );
        let result = guest.run(GuestRequest::Exec(shell(&script)), &data).await;
        assert!(
            result == Ok((status, data, format!("{length}\n"))),
            "{length} bytes"
        );
    };
    futures::future::join_all([(0, 0), (1, 1), (2, 4096), (3, 65_536), (255, 1_000_003)].map(echo)).await;
    assert_eq!(guest.open_session_files(), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn arguments_variables_and_directory_stay_text() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let (guest, text) = (TestGuest::linux().await, "a 'b' \"$(false)\" `c` \\ *\n池");
    fs::create_dir(guest.path(text)).unwrap();
    let mut command = GuestCommand::new(&[
        "sh",
        "-c",
        r#"printf '%s|' "$1" "$2" "$line" "${PWD##*/}""#,
        "sh",
        text,
        "",
    ]);
    command.environment.insert("line".to_owned(), text.to_owned());
    command.directory = Some(guest.path(text));
    let (_, stdout, _) = guest.run(GuestRequest::Exec(command.clone()), b"").await.unwrap();
    assert_eq!(
        String::from_utf8(stdout).unwrap(),
        format!("{text}||{text}|{text}|")
    );

    command.environment.insert("a;b".to_owned(), String::new());
    let error = guest.run(GuestRequest::Exec(command), b"").await.unwrap_err();
    assert_eq!(error.code, api::ErrorCode::MalformedRequest);
}

#[tokio::test]
async fn failures_have_the_statuses_of_a_shell_despite_unread_input() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    let in_missing_directory = GuestCommand {
        directory: Some(guest.path("missing")),
        ..shell("true")
    };
    for (command, expected) in [
        (GuestCommand::new(&["no-such-program"]), 127),
        (in_missing_directory, 126),
        (shell("kill -9 $$"), 137),
    ] {
        let result = guest.run(GuestRequest::Exec(command), &vec![0; 4 << 20]).await;
        assert_eq!(result.unwrap().0, expected);
    }
}

#[tokio::test]
async fn command_can_reopen_its_streams_and_signal_its_group() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    let command = shell("trap '' TERM; kill 0; cat >/dev/stderr; cat /dev/stdin; echo done >/dev/stdout");
    let result = guest.run(GuestRequest::Exec(command), b"input").await;
    assert_eq!(result, Ok((0, b"done\n".to_vec(), "input".to_owned())));
}

#[tokio::test]
async fn terminal_follows_resize_and_ctrl_c() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    let mut command = shell("trap 'exit 9' INT; stty size; read -r _; stty size; while :; do sleep 1; done");
    command.terminal = Some(TerminalSize { cols: 100, rows: 30 });
    let mut client = guest.interact(GuestRequest::Exec(command)).await;
    client.read_until("30 100").await;
    client
        .send(Frame::Resize(TerminalSize { cols: 70, rows: 20 }))
        .await;
    client.send(Frame::Stdin("\r".into())).await;
    client.read_until("20 70").await;
    client.send(Frame::Stdin("\x03".into())).await;
    client.read_until("[exit 9]").await;
}

#[tokio::test]
async fn resize_before_the_terminal_exists_is_not_lost() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    guest.replace_program("script", "#!/bin/sh\nread -r _; exec /usr/bin/script \"$@\"");
    let command = GuestCommand {
        terminal: Some(TerminalSize::default()),
        ..shell("stty size")
    };
    let mut client = guest.interact(GuestRequest::Exec(command)).await;
    client
        .send(Frame::Resize(TerminalSize { cols: 70, rows: 20 }))
        .await;
    client.send(Frame::Stdin("go\n".into())).await;
    client.read_until("20 70\r\n[exit 0]").await;
}

#[tokio::test]
async fn disconnect_hangs_up_on_the_command_and_leaves_nothing() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    for terminal in [None, Some(TerminalSize::default())] {
        let command = GuestCommand {
            terminal,
            ..shell("echo $$; exec sleep 600")
        };
        let mut client = guest.interact(GuestRequest::Exec(command)).await;
        let pid = client.read_until("\n").await;
        let file = guest.open_session_files().remove(0);
        assert!(!has_exited(&pid));
        drop(client);
        eventually(|| has_exited(&pid) && !file.exists() && guest.open_session_files().is_empty()).await;
    }
}

#[tokio::test]
async fn lease_ends_only_the_command_whose_host_is_gone() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    let mut attended = guest
        .interact(GuestRequest::Exec(shell("echo ready; head -n 1")))
        .await;
    attended.read_until("ready").await;
    let marker = guest.path("hung-up");
    let abandoned = shell(&format!("trap 'touch {marker}' HUP; sleep 600 & wait"));
    assert!(
        Relay::start(&guest.agent, RelayDir::random(), &abandoned)
            .await
            .unwrap()
            .is_some()
    );
    eventually(|| Path::new(&marker).exists()).await;
    attended.send(Frame::Stdin("still here\n".into())).await;
    attended.read_until("still here\n[exit 0]").await;
}

#[tokio::test]
async fn push_replaces_a_file_only_when_it_is_complete() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let (guest, data) = (TestGuest::linux().await, binary_data(600_000));
    let path = guest.path("new/it's a file");
    let push = |mode| GuestRequest::Push {
        path: path.clone(),
        mode,
    };
    for (mode, content) in [(0o640, &b""[..]), (0o777, &data)] {
        assert_eq!(
            guest.run(push(mode), content).await,
            Ok((0, Vec::new(), String::new()))
        );
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
    }

    let sizes = || {
        fs::read_dir(guest.path("new"))
            .unwrap()
            .filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()))
    };
    let mut interrupted = guest.interact(push(0o644)).await;
    interrupted.send(Frame::Stdin("half".into())).await;
    eventually(|| sizes().any(|size| size == 4)).await;
    drop(interrupted);
    eventually(|| sizes().count() == 1).await;
    assert!(guest.run(GuestRequest::Pull { path }, b"").await.unwrap().1 == data);

    for (name, cause) in [("missing", "No such file"), ("new", "Is a directory")] {
        let error = guest
            .run(
                GuestRequest::Pull {
                    path: guest.path(name),
                },
                b"",
            )
            .await
            .unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn input_survives_a_head_that_splices_and_a_reader_that_lags() {
    const SPLICING_HEAD: &str = "#!/usr/bin/python3
import os, sys
left, file = int(sys.argv[2]), os.open(sys.argv[3], os.O_RDONLY)
while left:
    left -= os.splice(file, 1, left)";

    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    guest.replace_program("head", SPLICING_HEAD);

    let data = binary_data(600_000);
    let slow_reader = shell("for _ in $(seq 20); do sleep 0.1; dd bs=16384 count=1 status=none; done; cat");
    let (status, echoed, _) = guest.run(GuestRequest::Exec(slow_reader), &data).await.unwrap();
    assert!(status == 0 && echoed == data);
}

#[tokio::test]
async fn command_never_sees_the_end_of_damaged_input() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    guest.corrupt_program("head");

    let command = shell(&format!("cat && touch {}", guest.path("committed")));
    let result = guest.run(GuestRequest::Exec(command), b"data").await;

    assert_eq!(result, Err(GuestAgentError::DamagedInput.into()));
    assert!(!Path::new(&guest.path("committed")).exists());
    assert_eq!(guest.open_session_files(), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn damaged_output_is_an_error() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::linux().await;
    guest.replace_program("dd", "#!/bin/sh\nexec /usr/bin/dd conv=ucase \"$@\"");

    for script in ["echo data", "echo data >&2"] {
        let result = guest.run(GuestRequest::Exec(shell(script)), b"").await;
        assert_eq!(result, Err(GuestAgentError::DamagedOutput.into()));
    }
}

#[tokio::test]
async fn damaged_push_keeps_the_existing_file() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    for program in ["head", "tee", "cat"] {
        let guest = TestGuest::linux().await;
        guest.corrupt_program(program);
        let path = guest.path("file");
        fs::write(&path, "before").unwrap();

        let result = guest.run(GuestRequest::Push { path, mode: 0o600 }, b"data").await;

        assert!(!matches!(result, Ok((0, ..))), "{program}");
        assert_eq!(fs::read(guest.path("file")).unwrap(), b"before", "{program}");
    }
}

#[tokio::test]
async fn pull_fails_if_the_file_is_rewritten_meanwhile() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    for blocked in ["guest-fsfreeze-freeze", "guest-exec"] {
        let guest = TestGuest::start(LINUX_PATH, blocked).await;
        let path = guest.path("file");
        // More than the session buffers, so that the host waits for the client.
        fs::write(&path, vec![b'a'; 2 << 20]).unwrap();

        let mut client = guest.interact(GuestRequest::Pull { path: path.clone() }).await;
        client.read_until("a").await;
        fs::write(&path, vec![b'b'; 2 << 20]).unwrap();

        let last = loop {
            match client.0.next().await.unwrap().unwrap() {
                Frame::Stdout(_) => {}
                last => break last,
            }
        };
        assert_eq!(last, Frame::Error(GuestAgentError::CopyDiffers { path }.into()));
    }
}

#[tokio::test]
async fn growing_and_generated_files_can_be_pulled() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    for blocked in ["guest-fsfreeze-freeze", "guest-exec"] {
        let guest = TestGuest::start(LINUX_PATH, blocked).await;
        fs::write(guest.path("log"), "copied, and appended").unwrap();
        let copied = StreamDigest::of(b"copied");
        assert_eq!(guest.agent.verify_copy(&guest.path("log"), &copied).await, Ok(()));

        let path = "/proc/sys/kernel/random/uuid".to_owned();
        assert_eq!(guest.run(GuestRequest::Pull { path }, b"").await.unwrap().0, 0);
    }
}

#[tokio::test]
async fn output_of_a_container_is_verified_unless_its_init_is_older() {
    for (digest, expected) in [
        (None, Ok(0)),
        (Some(StreamDigest::default()), Ok(0)),
        (
            Some(StreamDigest::of(b"a lost frame")),
            Err(GuestAgentError::DamagedOutput),
        ),
    ] {
        let mut reply = json!({"output": Frame::Exit(0).into_base64().unwrap(), "wants_input": true});
        if let Some(digest) = digest {
            reply["output_digest"] = digest.to_string().into();
        }
        let reply = json!({"return": reply}).to_string();

        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let agent = GuestAgent::at(&socket);
        let (output, mut input) = tokio::sync::mpsc::channel(1);
        let (result, _) = tokio::join!(
            agent.run_container_session(GuestRequest::Exec(shell("true")), &mut input, &output),
            fake_agent(listener, vec![&reply, r#"{"return": {}}"#])
        );
        assert_eq!(result, expected);
    }
}

#[tokio::test]
async fn batches_of_a_container_are_verified_and_limited() {
    // The fake ends each response with a line break, which completes the attachment.
    let exit = "\x05\0\0\0\x027\n";
    let too_many = "\x01\0\0\0\x01\n".repeat(BATCH_FRAMES_MAX + 1);
    let checksum = |text: &str| twox_hash::XxHash64::oneshot(0, text.as_bytes());

    for (attachment, length, checksum, expected) in [
        (exit, exit.len(), checksum(exit), Ok(7)),
        (exit, exit.len(), 0, Err(GuestAgentError::DamagedOutput)),
        (
            &too_many,
            too_many.len(),
            checksum(&too_many),
            Err(GuestAgentError::BadResponse),
        ),
        (exit, usize::MAX, 0, Err(GuestAgentError::BadResponse)),
    ] {
        let opened = r#"{"return": {"wants_input": false, "takes_batches": true}}"#;
        let line = json!({"return": {"checksum": checksum, "room": 0}, "attachment": length});
        let batch = format!("{line}\n{}", attachment.strip_suffix('\n').unwrap());

        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let agent = GuestAgent::at(&socket);
        let (output, mut input) = tokio::sync::mpsc::channel(1);
        let (result, _) = tokio::join!(
            agent.run_container_session(GuestRequest::Exec(shell("true")), &mut input, &output),
            fake_agent(listener, vec![opened, &batch, r#"{"return": {}}"#])
        );
        assert_eq!(result, expected);
    }
}

#[tokio::test]
async fn guest_without_the_relay_runs_plain_commands() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::start("/nonexistent", "guest-fsfreeze-freeze").await;
    let result = guest
        .run(GuestRequest::Exec(shell("echo out; echo err >&2; exit 3")), b"")
        .await;
    assert_eq!(result, Ok((3, b"out\n".to_vec(), "err\n".to_owned())));
    let as_user = GuestCommand {
        user: Some("nobody".to_owned()),
        ..shell("true")
    };
    assert!(
        guest.run(GuestRequest::Exec(as_user), b"").await.is_err(),
        "it must not run as another user"
    );
}

/// Renames the first file that a script names to the second, or deletes the only one.
const POWERSHELL: &str = r#"#!/bin/sh
PATH=/usr/bin:/bin
set -- $(echo "$4" | grep -o "Base64String('[^']*" | cut -d "'" -f 2)
decode() { echo "$1" | base64 -d; }
if [ $# = 2 ]; then mv "$(decode "$1")" "$(decode "$2")"; else rm "$(decode "$1")"; fi
"#;

#[tokio::test]
async fn push_to_windows_replaces_a_file_only_when_it_is_complete() {
    const NAME: &str = r"C:\it's a.txt";
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::start("/nonexistent", "guest-fsfreeze-freeze").await;
    guest.replace_program("powershell.exe", POWERSHELL);
    let push = || GuestRequest::Push {
        path: NAME.to_owned(),
        mode: 0,
    };
    let contents = || -> Vec<String> {
        let entries = fs::read_dir(guest.dir.path()).unwrap().flatten();
        let pushed = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(NAME));
        pushed
            .filter_map(|entry| fs::read_to_string(entry.path()).ok())
            .collect()
    };

    guest.run(push(), b"complete").await.unwrap();
    assert_eq!(fs::read(guest.path(NAME)).unwrap(), b"complete");

    let mut interrupted = guest.interact(push()).await;
    interrupted.send(Frame::Stdin("half".into())).await;
    eventually(|| contents().iter().any(|text| text == "half")).await;
    drop(interrupted);
    eventually(|| contents() == ["complete"]).await;
}

#[tokio::test]
async fn blocked_command_and_session_limit_are_named() {
    if prerequisites::lacks_program("qemu-ga") {
        return;
    }

    let guest = TestGuest::start(LINUX_PATH, "guest-exec").await;
    let open = || GuestSession::open(GuestAgent::at(Path::new(&guest.path("socket"))));
    let sessions = futures::future::try_join_all((0..SESSIONS_MAX).map(|_| open()))
        .await
        .unwrap();
    assert!(matches!(
        open().await,
        Err(GuestAgentError::TooManySessions { .. })
    ));
    drop(sessions);
    let error = guest
        .run(GuestRequest::Exec(shell("true")), b"")
        .await
        .unwrap_err();
    assert!(error.message.contains("does not allow guest-exec"), "{error}");
}

#[tokio::test]
async fn malformed_and_oversized_responses_are_errors() {
    let many_values = format!(r#"{{"return": [{}0]}}"#, "0,".repeat(100_000));
    let long_text = format!(r#"{{"return": "{}"}}"#, "a".repeat(9 << 20));
    for response in ["[]", "7", "{", r#"{"error": 1}"#, &many_values, &long_text] {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let (opened, _) = tokio::join!(
            GuestSession::open(GuestAgent::at(&socket)),
            fake_agent(listener, vec![response])
        );
        assert_eq!(opened.unwrap_err(), GuestAgentError::BadResponse);
    }
}

/// Simulates a guest agent that synchronizes and then sends `responses` in order. Returns the commands after the sync.
pub(super) async fn fake_agent(listener: tokio::net::UnixListener, responses: Vec<&str>) -> Vec<String> {
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let mut sync = Vec::new();
    stream.read_until(b'\n', &mut sync).await.unwrap();
    sync.retain(u8::is_ascii_digit);
    let left_by_earlier_clients = b"{\"return\": {}}\n\xff{\"return\": -1}\n{\"ret";
    let response = [left_by_earlier_clients, &b"\xff{\"return\": "[..], &sync, b"}\n"].concat();
    stream.write_all(&response).await.unwrap();
    let mut commands = Vec::new();
    for response in responses {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        commands.push(line);
        let _client_may_hang_up = stream.write_all(format!("{response}\n").as_bytes()).await;
    }
    commands
}
