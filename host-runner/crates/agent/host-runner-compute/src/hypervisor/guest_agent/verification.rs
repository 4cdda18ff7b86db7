//! Compares a file in a guest with what the guest agent's file commands have copied from or to it.

use api::guest_session::PAYLOAD_BYTES_MAX;
use api::shell_quote;
use api::stream_digest::StreamDigest;

use super::connection::GuestAgent;
use super::error::GuestAgentError;

impl GuestAgent {
    /// Fails unless the file starts with the bytes that were copied. It may have grown since, as a log does.
    pub(super) async fn verify_copy(&self, path: &str, copied: &StreamDigest) -> Result<(), GuestAgentError> {
        let digest = match self.digest_in_guest(path, copied.length()).await? {
            Some(digest) => digest,
            None => self.digest_by_reading(path, copied.length()).await?,
        };

        if copied.matches(&digest) {
            Ok(())
        } else {
            Err(GuestAgentError::CopyDiffers {
                path: path.to_owned(),
            })
        }
    }

    /// Returns `None` if the guest has no `sha256sum` or may not run it, as on Windows.
    async fn digest_in_guest(&self, path: &str, length: u64) -> Result<Option<String>, GuestAgentError> {
        let script = format!("{{ head -c {length} | sha256sum; }} <{}\n", shell_quote(path));
        let pid = match self.spawn("/bin/sh", &["-s"], &script).await {
            Err(GuestAgentError::Refused(_) | GuestAgentError::Disabled { .. }) => return Ok(None),
            spawned => spawned?,
        };

        let output = self.wait(pid).await?;
        // The status of a pipeline does not tell of a failure of `head`.
        if output.status != 0 || !output.stderr.is_empty() {
            return Ok(None);
        }
        let line = String::from_utf8_lossy(&output.stdout);
        Ok(line.split_whitespace().next().map(str::to_owned))
    }

    async fn digest_by_reading(&self, path: &str, length: u64) -> Result<String, GuestAgentError> {
        let file = self.open(path, "rb").await?;

        let mut digest = StreamDigest::default();
        while digest.length() < length {
            let remaining = usize::try_from(length - digest.length()).unwrap_or(usize::MAX);
            let chunk = self.read(file, remaining.min(PAYLOAD_BYTES_MAX)).await?;
            if chunk.is_empty() {
                break;
            }
            digest.update(&chunk);
        }

        self.close(file).await?;
        Ok(digest.to_string())
    }
}
