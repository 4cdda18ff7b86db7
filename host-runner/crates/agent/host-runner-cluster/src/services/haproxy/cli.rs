//! Client for HAProxy's command sockets.

use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs one command. Returns `None` if HAProxy does not respond, for example during startup.
pub async fn request(socket: &Path, command: &str) -> Option<String> {
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        stream.write_all(format!("{command}\n").as_bytes()).await?;
        // The master keeps the connection open until its input ends.
        stream.shutdown().await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok::<_, std::io::Error>(response)
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await.ok()?.ok()
}
