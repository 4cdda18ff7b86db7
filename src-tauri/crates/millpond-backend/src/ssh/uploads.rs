//! Uploads local files to a user's home directory in a guest, over SSH with the local user's keys.
//!
//! The file is piped through the stdin of `ssh`, so that progress can be measured.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::guest_ssh::last_error_line;
use api::stream_digest::StreamDigest;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::ChildStdin;
use tokio::time::Instant;
use uuid::Uuid;

use crate::app::App;
use crate::contract::{FileUpload, UiEvent, UploadOutcome};
use crate::error::AppError;
use crate::ssh::guest_ssh::{self, GuestSsh};
use crate::user_path::expand_tilde;

const CONCURRENT_UPLOADS_MAX: usize = 16;
const CHUNK_BYTES: usize = 256 * 1024;
/// Minimum interval between progress updates to the UI.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(300);
/// Exit status of the guest script if the file already exists.
const EXIT_FILE_EXISTS: i32 = 73;
/// Exit status of the guest script if the file cannot be written in full.
const EXIT_WRITE_FAILED: i32 = 74;

struct Upload {
    id: Uuid,
    instance: Uuid,
    path: PathBuf,
    name: String,
    ssh: GuestSsh,
}

/// Starts uploading a file to an instance whose SSH port is forwarded. Progress is sent to the UI as events.
pub(crate) async fn start(app: &Arc<App>, instance: Uuid, path: &str) -> Result<FileUpload, AppError> {
    let path = expand_tilde(path);
    let metadata = std::fs::metadata(&path).map_err(|err| AppError::file("read", &path, err))?;
    let name = path.file_name().filter(|_| metadata.is_file());
    let name = name
        .map(|name| name.to_string_lossy().into_owned())
        .ok_or_else(|| {
            let reason = "is a directory; pack it into an archive first";
            AppError::file(
                "read",
                &path,
                std::io::Error::new(std::io::ErrorKind::IsADirectory, reason),
            )
        })?;
    let upload = Upload {
        id: Uuid::now_v7(),
        instance,
        ssh: GuestSsh::for_instance(app, instance).await?,
        path,
        name,
    };
    let cancel = app.shutdown_token().child_token();
    {
        let mut active = app.uploads().lock();
        if active.len() >= CONCURRENT_UPLOADS_MAX {
            return Err(AppError::OutOfRange {
                field: "files",
                value: u32::try_from(active.len()).unwrap_or(u32::MAX).saturating_add(1),
                min: 0,
                max: u32::try_from(CONCURRENT_UPLOADS_MAX).unwrap_or(u32::MAX),
            });
        }
        active.insert(upload.id, cancel.clone());
    }
    let status = upload.status(0, None);
    let task_app = Arc::clone(app);
    app.spawn(async move {
        let outcome = tokio::select! {
            () = cancel.cancelled() => UploadOutcome::Cancelled,
            result = upload.run(&task_app) => match result {
                Ok(()) => UploadOutcome::Done,
                Err(error) => {
                    tracing::info!(instance = %upload.instance, %error, "file upload failed");
                    UploadOutcome::Failed { error: error.to_api() }
                }
            },
        };
        task_app.uploads().lock().remove(&upload.id);
        task_app.pool().publish(upload.progress_event(100, Some(outcome)));
    });
    Ok(status)
}

/// Cancels an upload. Returns false if it is no longer running; a completed upload is not removed.
pub(crate) fn cancel(app: &App, id: Uuid) -> bool {
    let token = app.uploads().lock().get(&id).cloned();
    token.is_some_and(|token| {
        token.cancel();
        true
    })
}

impl Upload {
    fn status(&self, percent: u8, outcome: Option<UploadOutcome>) -> FileUpload {
        FileUpload {
            id: self.id,
            instance: self.instance,
            name: self.name.clone(),
            percent,
            outcome,
        }
    }

    fn progress_event(&self, percent: u8, outcome: Option<UploadOutcome>) -> UiEvent {
        UiEvent::FileUpload {
            upload: self.status(percent, outcome),
        }
    }

    async fn run(&self, app: &App) -> Result<(), AppError> {
        let file_error = |err| AppError::file("read", &self.path, err);
        let file = File::open(&self.path).await.map_err(file_error)?;
        let digest = digest_of(&self.path).await.map_err(file_error)?;
        let size = digest.length();

        let mut child = self.ssh.spawn(&receive_script(&self.name, &digest))?;
        let stdin = child.stdin.take();
        let (result, output) = tokio::join!(self.pipe_file(app, file, size, stdin), child.wait_with_output());
        let output = output.map_err(|err| AppError::file("read", guest_ssh::ssh_program(), err))?;
        result?;
        if output.status.success() {
            return Ok(());
        }
        let (name, reason) = (self.name.clone(), last_error_line(&output));
        Err(match output.status.code() {
            Some(EXIT_FILE_EXISTS) => AppError::FileExists { name },
            Some(EXIT_WRITE_FAILED) => AppError::UploadWriteFailed { name, reason },
            _ => AppError::UploadFailed { name, reason },
        })
    }

    /// Writes the file to the stdin of `ssh`. Write errors are ignored, because `ssh` reports the cause
    /// itself.
    async fn pipe_file(
        &self,
        app: &App,
        mut file: File,
        size: u64,
        stdin: Option<ChildStdin>,
    ) -> Result<(), AppError> {
        let Some(mut stdin) = stdin else { return Ok(()) };
        let mut chunk = vec![0; CHUNK_BYTES];
        let (mut sent_bytes, mut last_report) = (0_u64, Instant::now());
        loop {
            let read = file
                .read(&mut chunk)
                .await
                .map_err(|err| AppError::file("read", &self.path, err))?;
            let written = stdin.write_all(chunk.get(..read).unwrap_or_default()).await;
            if read == 0 || written.is_err() {
                return Ok(());
            }
            sent_bytes += read as u64;
            if last_report.elapsed() >= PROGRESS_INTERVAL {
                last_report = Instant::now();
                let percent = u8::try_from(sent_bytes.min(size) * 100 / size.max(1)).unwrap_or(100);
                app.pool().publish(self.progress_event(percent, None));
            }
        }
    }
}

async fn digest_of(path: &Path) -> std::io::Result<StreamDigest> {
    let mut file = File::open(path).await?;
    let mut digest = StreamDigest::default();
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    while file.read_buf(&mut chunk).await? > 0 {
        digest.update(&chunk);
        chunk.clear();
    }
    Ok(digest)
}

/// Returns the guest script that receives the file. It refuses to replace an existing file, and uses a
/// `.part` name until the file is verified. A guest without `sha256sum` checks only the length.
fn receive_script(name: &str, digest: &StreamDigest) -> String {
    let name = format!("./{}", name.replace('\'', r"'\''"));
    let size = digest.length();
    format!(
        "n='{name}'; [ ! -e \"$n\" ] || exit {EXIT_FILE_EXISTS}; \
         cat > \"$n.part\" && [ \"$(wc -c < \"$n.part\")\" -eq {size} ] && \
         {{ ! command -v sha256sum > /dev/null || sha256sum < \"$n.part\" | grep -q {digest} || \
         ! echo 'the copy differs from the original' >&2; }} && \
         mv \"$n.part\" \"$n\" || {{ rm -f \"$n.part\"; exit {EXIT_WRITE_FAILED}; }}"
    )
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::Write as _;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn upload_handles_any_name_and_never_overwrites_or_truncates() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        // Runs the guest script in the temporary directory.
        let receive = |name: &str, text: &[u8]| {
            let mut shell = std::process::Command::new("sh")
                .args(["-c", &receive_script(name, &StreamDigest::of(b"abc"))])
                .current_dir(dir.path())
                .stdin(Stdio::piped())
                .spawn()
                .expect("a shell");
            let _may_be_closed = shell.stdin.take().expect("the shell's stdin").write_all(text);
            shell.wait().expect("an exit status").code()
        };
        for name in ["plain.txt", "it's $HOME `id` \"x\".txt", "-rf", "雪 \n.png"] {
            assert_eq!(receive(name, b"abc"), Some(0), "{name}");
            assert_eq!(std::fs::read(dir.path().join(name)).expect("the file"), b"abc");
            assert_eq!(receive(name, b"xyz"), Some(EXIT_FILE_EXISTS), "{name}");
        }
        assert_eq!(receive("half", b"ab"), Some(EXIT_WRITE_FAILED));
        assert_eq!(receive("damaged", b"abd"), Some(EXIT_WRITE_FAILED));
        assert_eq!(std::fs::read_dir(dir.path()).expect("the directory").count(), 4);
    }
}
