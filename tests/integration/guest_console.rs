//! What a person types at a guest's console, and reads there.

use std::time::Duration;

use api::client::GuestStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

/// How long anything may take there.
const DEADLINE: Duration = Duration::from_secs(60);

/// Reads a console until it has shown `text`.
pub async fn read_until(console: &mut GuestStream, text: &str) -> String {
    read_until_any(console, &[text]).await
}

/// The same for one of several.
async fn read_until_any(console: &mut (impl AsyncRead + Unpin), texts: &[&str]) -> String {
    let mut seen = Vec::new();
    let reading = async {
        let mut piece = [0; 4096];
        let shows = |seen: &[u8]| {
            texts
                .iter()
                .any(|text| String::from_utf8_lossy(seen).contains(text))
        };
        while !shows(&seen) {
            let count = console.read(&mut piece).await.expect("the console reads");
            assert_ne!(count, 0, "the console ended");
            seen.extend_from_slice(&piece[..count]);
        }
    };
    let outcome = tokio::time::timeout(DEADLINE, reading).await;
    let seen = String::from_utf8_lossy(&seen).into_owned();
    assert!(
        outcome.is_ok(),
        "the console never showed {texts:?}, but:\n{seen}"
    );
    seen
}

/// Presses a key again and again until the console has shown one of several texts: firmware takes those that come before a system has started.
pub async fn press_until_any(console: &mut GuestStream, texts: &[&str]) -> String {
    let (mut shown, mut keys) = tokio::io::split(console);
    let presses = async {
        let mut beat = tokio::time::interval(Duration::from_millis(200));
        loop {
            beat.tick().await;
            keys.write_all(b"?").await.expect("typed");
        }
    };
    tokio::select! {
        seen = read_until_any(&mut shown, texts) => seen,
        never = presses => never,
    }
}

/// Logs in to a Tiny Linux, where nobody has.
pub async fn log_in(console: &mut GuestStream) {
    console.write_all(b"\n").await.expect("typed");
    let shown = read_until_any(console, &["login:", "# "]).await;
    if !shown.contains("login:") {
        return;
    }
    console.write_all(b"root\n").await.expect("typed");
    read_until(console, "# ").await;
}

/// What a command prints there, to who has logged in.
pub async fn output(console: &mut GuestStream, command: &str) -> String {
    // The mark is not in what is typed, so that the echo alone cannot pass for it.
    let line = format!("{command}; echo the'-'end\n");
    console.write_all(line.as_bytes()).await.expect("typed");
    let shown = read_until(console, "the-end").await;
    let (_echo, printed) = shown.split_once('\n').unwrap_or_default();
    printed.replace("the-end", "").replace('\r', "").trim().to_owned()
}
