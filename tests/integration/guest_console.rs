//! Helpers that log in and run commands on a guest's serial console.

use std::time::Duration;

use api::client::GuestStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Time allowed for the expected output to appear.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads until the output contains `text`, and returns everything read.
pub async fn read_until(console: &mut (impl AsyncRead + Unpin), text: &str) -> String {
    read_until_any(console, &[text]).await
}

/// Reads until the output contains one of `texts`, and returns everything read.
async fn read_until_any(console: &mut (impl AsyncRead + Unpin), texts: &[&str]) -> String {
    let mut received = Vec::new();
    let read_loop = async {
        let mut buffer = [0; 4096];
        let has_match = |received: &[u8]| {
            texts
                .iter()
                .any(|text| String::from_utf8_lossy(received).contains(text))
        };
        while !has_match(&received) {
            let count = console.read(&mut buffer).await.expect("console is readable");
            assert_ne!(count, 0, "the console closed unexpectedly");
            received.extend_from_slice(&buffer[..count]);
        }
    };
    let outcome = tokio::time::timeout(OUTPUT_TIMEOUT, read_loop).await;
    let received = String::from_utf8_lossy(&received).into_owned();
    assert!(
        outcome.is_ok(),
        "none of {texts:?} appeared on the console; output:\n{received}"
    );
    received
}

/// Presses a key repeatedly until the output contains one of `texts`. One press is not enough, because the
/// firmware consumes input that arrives before the guest has booted.
pub async fn press_until_any(console: &mut GuestStream, texts: &[&str]) -> String {
    let (mut reader, mut writer) = tokio::io::split(console);
    let presses = async {
        let mut ticker = tokio::time::interval(Duration::from_millis(200));
        loop {
            ticker.tick().await;
            writer.write_all(b"?").await.expect("key press is sent");
        }
    };
    tokio::select! {
        received = read_until_any(&mut reader, texts) => received,
        never = presses => never,
    }
}

/// Logs in to Tiny Linux as root, unless a shell is already open.
pub async fn log_in(console: &mut (impl AsyncRead + AsyncWrite + Unpin)) {
    console.write_all(b"\n").await.expect("newline is sent");
    let prompt = read_until_any(console, &["login:", "# "]).await;
    if !prompt.contains("login:") {
        return;
    }
    console.write_all(b"root\n").await.expect("user name is sent");
    read_until(console, "# ").await;
}

/// Runs a shell command on a logged-in console and returns its output.
pub async fn run_in_guest(console: &mut (impl AsyncRead + AsyncWrite + Unpin), command: &str) -> String {
    // The quotes keep the end marker out of the typed line, so the terminal's echo cannot match it.
    let line = format!("{command}; echo the'-'end\n");
    console.write_all(line.as_bytes()).await.expect("command is sent");
    let transcript = read_until(console, "the-end").await;
    let (_echo, printed) = transcript.split_once('\n').unwrap_or_default();
    printed.replace("the-end", "").replace('\r', "").trim().to_owned()
}
