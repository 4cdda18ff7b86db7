//! An established SSH session, tested against a real `sshd`: stream multiplexing, backpressure, session
//! limits, terminals and detection of a lost connection.

use std::time::{Duration, Instant};

use api::client::Connector;
use api::client::TransportError as _;
use api::guest_session::TerminalSize;
use ssh_client::{CloseReason, SshError, SshOptions, SshSession, connect};
use support::{ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions, TestHost};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

struct Fixture {
    session: SshSession,
    host: TestHost,
    server: SshServer,
    desktop: SshClientHome,
}

async fn setup(config: &str) -> Fixture {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let host = TestHost::new().expect("host is created");
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        config: config.into(),
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts");
    desktop
        .trust_host_keys(&host.address().to_string(), &server)
        .expect("host key is recorded");
    let session = connect(
        &SshClientHome::target(host.address().to_string()),
        &desktop.ssh_options(),
    )
    .await
    .expect("SSH connects");
    Fixture {
        session,
        host,
        server,
        desktop,
    }
}

/// Starts an echo server on the host's agent socket.
fn start_echo_agent(host: &TestHost) {
    std::fs::create_dir_all(host.run_path("host-runner")).expect("runtime directory is created");
    let listener = UnixListener::bind(host.run_path("host-runner/api.sock")).expect("agent socket is bound");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = stream.split();
                let _ = tokio::io::copy(&mut reader, &mut writer).await;
            });
        }
    });
}

#[tokio::test]
async fn concurrent_streams_carry_data_in_both_directions() {
    let fixture = setup("").await;
    start_echo_agent(&fixture.host);
    let streams = (0..12_u8).map(|index| {
        let session = fixture.session.clone();
        async move {
            let stream = session.open().await.expect("stream opens");
            let (mut reader, mut writer) = tokio::io::split(stream);
            let sent = vec![index; 1024 * 1024];
            let copy = sent.clone();
            let sending = async move {
                writer.write_all(&copy).await.expect("data is sent");
                writer.shutdown().await.expect("stream shuts down");
            };
            let mut received = Vec::new();
            let receiving = reader.read_to_end(&mut received);
            let ((), result) = futures::future::join(sending, receiving).await;
            result.expect("echo is received");
            assert!(received == sent, "stream {index} echoed different data");
        }
    });
    let all = futures::future::join_all(streams);
    tokio::time::timeout(Duration::from_secs(60), all)
        .await
        .expect("all streams finish in time");
}

#[tokio::test]
async fn stalled_reader_loses_only_its_own_stream() {
    let fixture = setup("").await;
    start_echo_agent(&fixture.host);
    let (mut stalled_reader, mut stalled_writer) =
        tokio::io::split(fixture.session.open().await.expect("stream opens"));
    // The echo is never read, so every buffer along the path eventually fills up.
    let flood = tokio::spawn(async move {
        let chunk = vec![0; 64 * 1024];
        while stalled_writer.write_all(&chunk).await.is_ok() {}
    });
    let mut active = fixture.session.open().await.expect("second stream opens");
    let start = Instant::now();
    let mut reply_count = 0;
    while !flood.is_finished() {
        assert!(
            start.elapsed() < Duration::from_secs(30),
            "the stalled stream was not closed"
        );
        active.write_all(b"ping").await.expect("data is sent");
        let mut reply = [0; 4];
        let reading = tokio::time::timeout(Duration::from_secs(10), active.read_exact(&mut reply));
        reading
            .await
            .expect("echo arrives in time")
            .expect("echo is received");
        reply_count += 1;
    }
    assert!(reply_count > 0);
    let mut rest = Vec::new();
    let _ = stalled_reader.read_to_end(&mut rest).await;
}

#[tokio::test]
async fn missing_agent_is_reported_with_a_remedy() {
    let fixture = setup("").await;
    let mut stream = fixture.session.open().await.expect("stream opens");
    let error = stream.read_u8().await.expect_err("no agent is listening");
    let text = error.to_string();
    assert!(text.contains("host-runner is not responding"), "{text}");
    assert!(text.contains("Install host-runner"), "{text}");
}

#[tokio::test]
async fn network_outage_is_detected_within_15_s() {
    let fixture = setup("").await;
    start_echo_agent(&fixture.host);
    let mut stream = fixture.session.open().await.expect("stream opens");
    stream.write_all(b"x").await.expect("data is sent");
    assert_eq!(stream.read_u8().await.expect("echo is received"), b'x');

    fixture.host.cut_link().expect("link goes down");
    let start = Instant::now();
    let reason = tokio::time::timeout(Duration::from_secs(15), fixture.session.closed())
        .await
        .expect("outage is detected in time");
    assert_eq!(reason, CloseReason::Silent, "after {:?}", start.elapsed());
    let error = stream
        .read_u8()
        .await
        .expect_err("stream fails with the connection");
    assert!(
        error.to_string().contains("the server stopped responding"),
        "{error}"
    );
    let error = fixture
        .session
        .open()
        .await
        .err()
        .expect("closed session opens no new streams");
    assert!(error.is_connection_error(), "{error}");
}

#[tokio::test]
async fn network_outage_is_detected_during_a_bulk_transfer() {
    let fixture = setup("").await;
    start_echo_agent(&fixture.host);
    let (mut reader, mut writer) = tokio::io::split(fixture.session.open().await.expect("stream opens"));
    let sending = tokio::spawn(async move {
        let chunk = vec![0; 64 * 1024];
        while writer.write_all(&chunk).await.is_ok() {}
    });
    let reading = tokio::spawn(async move { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await });
    fixture.host.cut_link().expect("link goes down");
    tokio::time::timeout(Duration::from_secs(15), fixture.session.closed())
        .await
        .expect("outage is detected in time");
    sending.await.expect("writer task finishes");
    let _ = reading.await.expect("reader task finishes");
}

#[tokio::test]
async fn session_closes_when_the_server_is_killed() {
    let fixture = setup("").await;
    let pkill_status = std::process::Command::new("pkill")
        .args(["-KILL", "-P", &fixture.server.pid().to_string()])
        .status()
        .expect("pkill runs");
    assert!(pkill_status.success());
    let reason = tokio::time::timeout(Duration::from_secs(5), fixture.session.closed())
        .await
        .expect("disconnect is detected in time");
    assert!(
        matches!(reason, CloseReason::Broken(_) | CloseReason::Remote(_)),
        "{reason:?}"
    );
}

#[tokio::test]
async fn closing_the_session_closes_its_streams() {
    let fixture = setup("").await;
    start_echo_agent(&fixture.host);
    let mut stream = fixture.session.open().await.expect("stream opens");
    fixture.session.close().await;
    assert_eq!(fixture.session.closed().await, CloseReason::Local);
    let read_result = tokio::time::timeout(Duration::from_secs(5), stream.read_u8()).await;
    assert!(read_result.expect("stream closes in time").is_err());
}

#[tokio::test]
async fn concurrent_connections_stay_within_the_servers_max_startups() {
    // This server drops new connections while ten are still unauthenticated.
    let fixture = setup("MaxStartups 10:100:10").await;
    let target = SshClientHome::target(fixture.host.address().to_string());
    let options = fixture.desktop.ssh_options();
    let all = futures::future::join_all((0..30).map(|_| connect(&target, &options)));
    for (number, session) in all.await.into_iter().enumerate() {
        session.unwrap_or_else(|err| panic!("connection {number}: {err:?}"));
    }
}

#[tokio::test]
async fn link_local_address_with_a_zone_connects() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let host = TestHost::new().expect("host is created");
    let options = SshServerOptions {
        listen: "::",
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts");
    let address = host.link_local_address().expect("link-local address is assigned");
    desktop
        .trust_host_keys(&address, &server)
        .expect("host key is recorded");
    connect(&SshClientHome::target(address), &desktop.ssh_options())
        .await
        .expect("SSH connects");
}

#[tokio::test]
async fn unreachable_targets_fail_within_the_connect_timeout() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let options = || SshOptions {
        deadlines: ssh_client::SshDeadlines {
            connect: Duration::from_secs(2),
            ..Default::default()
        },
        ..desktop.ssh_options()
    };
    let unresolved = connect(&SshClientHome::target("no-such-host.invalid"), &options())
        .await
        .expect_err("name does not resolve");
    assert!(
        matches!(unresolved, SshError::Unreachable { .. }),
        "{unresolved:?}"
    );

    let host = TestHost::new().expect("host is created");
    let refused = connect(&SshClientHome::target(host.address().to_string()), &options())
        .await
        .expect_err("no server is listening");
    assert!(matches!(refused, SshError::Unreachable { .. }), "{refused:?}");

    // A listener that never sends an SSH banner.
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").expect("listener binds");
    let target = ssh_client::SshTarget {
        port: Some(unresponsive.local_addr().expect("listener has an address").port()),
        ..SshClientHome::target("127.0.0.1")
    };
    let timed_out = connect(&target, &options())
        .await
        .expect_err("handshake times out");
    assert!(
        matches!(timed_out, SshError::DeadlineExceeded { .. }),
        "{timed_out:?}"
    );
    assert_eq!(timed_out.to_api().code, api::ErrorCode::TimedOut);
}

#[tokio::test]
async fn login_shell_output_is_not_mistaken_for_the_agents_response() {
    let fixture = setup("AllowStreamLocalForwarding no").await;
    let program = fixture.host.dir().join("host-runner");
    std::fs::write(&program, "#!/bin/sh\nexec cat\n").expect("stub agent is written");
    support::run(std::process::Command::new("chmod").arg("755").arg(&program))
        .expect("stub agent is made executable");
    fixture
        .host
        .install_binary(&program)
        .expect("stub agent is installed");
    // `sshd` runs this file before each command and sends its output to the client.
    std::fs::write(fixture.host.dir().join("home/.ssh/rc"), "echo Welcome\n").expect("rc file is written");
    let target = ssh_client::SshTarget {
        user: Some(support::USER.into()),
        ..SshClientHome::target(fixture.host.address().to_string())
    };
    let session = connect(&target, &fixture.desktop.ssh_options())
        .await
        .expect("SSH connects");
    let mut stream = session.open().await.expect("stream opens");
    stream.write_all(b"answer").await.expect("data is sent");
    let mut reply = [0; 6];
    stream.read_exact(&mut reply).await.expect("echo is received");
    assert_eq!(&reply, b"answer");
}

#[tokio::test]
async fn max_sessions_is_reported_and_the_session_stays_open() {
    let fixture = setup("AllowStreamLocalForwarding no\nMaxSessions 2").await;
    let program = fixture.host.dir().join("host-runner");
    std::fs::write(&program, "#!/bin/sh\nexec cat\n").expect("stub agent is written");
    support::run(std::process::Command::new("chmod").arg("755").arg(&program))
        .expect("stub agent is made executable");
    fixture
        .host
        .install_binary(&program)
        .expect("stub agent is installed");

    let mut streams = Vec::new();
    for _ in 0..2 {
        let mut stream = fixture.session.open().await.expect("stream opens");
        stream.write_all(b"x").await.expect("data is sent");
        assert_eq!(stream.read_u8().await.expect("echo is received"), b'x');
        streams.push(stream);
    }
    let error = fixture
        .session
        .open()
        .await
        .err()
        .expect("third stream is refused");
    assert!(error.to_string().contains("MaxSessions"), "{error}");
    assert!(
        !error.is_connection_error(),
        "must not be a connection error: {error}"
    );

    // Dropping a stream frees its slot.
    streams.pop();
    let reopened = support::wait_until_async("a session slot is free", Duration::from_secs(10), async || {
        fixture.session.open().await.ok()
    });
    reopened.await.expect("stream opens");
}

#[tokio::test]
async fn shell_terminal_follows_resize_requests() {
    let fixture = setup("").await;
    let shell = fixture.session.shell().await.expect("shell opens");
    let (mut reader, mut writer) = tokio::io::split(shell.stream);
    let mut printed = String::new();
    for (size, expected) in [(None, "24 80"), (Some((132, 43)), "43 132")] {
        if let Some((cols, rows)) = size {
            shell.size.send_replace(TerminalSize { cols, rows });
        }
        // The resize request is sent separately from the input and may arrive after it, so retry.
        let resized = tokio::time::timeout(Duration::from_secs(30), async {
            while !printed.contains(expected) {
                writer.write_all(b"stty size\n").await.expect("command is sent");
                let mut chunk = [0; 1024];
                let read = reader.read(&mut chunk).await.expect("output is read");
                assert!(read > 0, "the shell exited: {printed}");
                printed.push_str(&String::from_utf8_lossy(&chunk[..read]));
            }
        });
        assert!(resized.await.is_ok(), "{expected} is not in {printed}");
    }
    writer.write_all(b"\nexit\n").await.expect("command is sent");
    let exited = tokio::time::timeout(Duration::from_secs(30), reader.read_to_string(&mut printed));
    exited
        .await
        .expect("shell exits in time")
        .expect("remaining output is read");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn idle_session_stays_open() {
        let fixture = setup("").await;
        let outcome = tokio::time::timeout(Duration::from_secs(20), fixture.session.closed()).await;
        assert!(outcome.is_err(), "the idle session closed: {outcome:?}");
    }
}

#[tokio::test]
async fn logins_do_not_use_the_developers_home() {
    let fixture = setup("SetEnv KEPT=yes").await;
    let (command, timeout) = ("echo $HOME $KEPT >&2", Duration::from_secs(30));
    let mut ignore = |_: ssh_client::CommandProgress<'_>| {};
    let outcome = fixture
        .session
        .run(command, Vec::new().into(), timeout, &mut ignore)
        .await;
    let printed = outcome.expect("command runs").complaint;
    assert!(
        printed.contains("/millpond-sshd-") && printed.ends_with("/home yes"),
        "{printed}"
    );
}
