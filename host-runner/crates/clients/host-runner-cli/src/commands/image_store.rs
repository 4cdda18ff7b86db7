//! `image build-tiny`, `image import` and the local `image list`. These work on the image store directly and
//! need no running agent.

use std::io::{IsTerminal as _, Write as _};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, LocalConnector, RequestContext};
use api::{Image, Mib, PoolImage};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{CommandError, formatting};
use crate::args::{CommonArgs, DiskFormat, ImageImportArgs};
use crate::hypervisor::qemu::{UEFI_INSTALL_HINT, has_uefi};
use crate::images::{
    self, Addition, DiskImport, DiskSource, ImageError, ImageStore, ImportError, ImportProgress,
    ImportRequest, ImportStep, tiny,
};
use crate::sys::architecture::host_architecture;

/// Time that an import gets to stop after it is cancelled.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds the tiny-linux image.
pub async fn build_tiny(common: &CommonArgs) -> Result<ExitCode, CommandError> {
    let paths = common.paths()?;
    paths.create_state_dir()?;
    let store = ImageStore::open(&paths.state_dir)?.for_additions(Addition::New);
    let status = tiny::run_command(&store, &mut std::io::stdout()).await;

    announce(common).await;
    Ok(status)
}

/// Has a running agent tell the pool of a new image now, so that the next command can use it on any host. The agent
/// would otherwise notice it within seconds, or at its next start.
async fn announce(common: &CommonArgs) {
    let _best_effort = pool_images(common).await;
}

/// Returns whether a running agent knows an image of this name. Without an agent, the import goes ahead, and the pool
/// later keeps both.
async fn is_in_pool(common: &CommonArgs, name: &str) -> bool {
    let versions = pool_images(common).await.unwrap_or_default();
    versions.iter().any(|version| {
        version.image.name == name && version.is_current && version.architecture == host_architecture()
    })
}

async fn pool_images(common: &CommonArgs) -> Option<Vec<PoolImage>> {
    let socket = common.paths().ok()?.socket;
    let client = Client::new(Arc::new(LocalConnector { socket }));

    let context = RequestContext::generate();
    let listed = tokio::time::timeout(ANNOUNCE_TIMEOUT, client.pool_images(&context)).await;
    listed.ok()?.ok()
}

/// Imports an image, with progress on stderr.
pub async fn import(common: &CommonArgs, options: ImageImportArgs) -> Result<ExitCode, CommandError> {
    let paths = common.paths()?;
    paths.create_state_dir()?;
    let store = ImageStore::open(&paths.state_dir)?.for_additions(Addition::requested(options.replace));
    if !options.replace && Box::pin(is_in_pool(common, &options.name)).await {
        return Ok(report_failure(
            &ImageError::NameTaken { name: options.name }.into(),
        ));
    }

    let (format, extra_files) = (disk_format(options.format), options.extra_files);
    let disk = options.disk.map(|path| DiskImport {
        source: disk_source(path),
        format,
        extra_files,
    });
    let request = ImportRequest {
        title: options.title.unwrap_or_else(|| options.name.clone()),
        name: options.name,
        summary: String::new(),
        kernel: options.kernel,
        initrd: options.initrd,
        disk,
        command_line: options.command_line,
        memory_min: options.memory_min_mib,
        boot_entries: None,
    };
    let cancel = CancellationToken::new();
    let task_cancel = cancel.clone();
    let images = store.clone();
    let task = tokio::task::spawn_blocking(move || {
        let mut line = ProgressLine::default();
        images::import(&images, request, &mut |progress| {
            line.update(progress);
            if task_cancel.is_cancelled() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })
    });
    match wait_or_cancel(task, &cancel).await? {
        Ok(image) => {
            let line = format!(
                "{}: ready ({}), sha256 {}",
                image.name, image.size_mib, image.digest
            );
            announce(common).await;
            super::print(&line)?;
            warn_if_user_store(common)?;
            if store.describe(&image.name).await?.needs_uefi && !has_uefi() {
                eprintln!("host-runner: the image requires UEFI, but this host has no UEFI firmware");
                eprintln!(
                    "  What to do: {UEFI_INSTALL_HINT}; until then, instances of this image cannot start on this host"
                );
            }
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => Ok(report_failure(&error)),
    }
}

fn report_failure(error: &ImportError) -> ExitCode {
    let message = formatting::sanitize(&super::error_chain(error));
    eprintln!("host-runner: import failed: {message}");
    if let Some(remedy) = error.remedy() {
        eprintln!("  What to do: {remedy}");
    }
    ExitCode::FAILURE
}

/// Waits for the import to finish. SIGINT or SIGTERM cancels it and leaves no partial image.
async fn wait_or_cancel(
    mut task: JoinHandle<Result<Image, ImportError>>,
    cancel: &CancellationToken,
) -> Result<Result<Image, ImportError>, CommandError> {
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        result = &mut task => return Ok(result.map_err(ImageError::Interrupted)?),
        interrupted = tokio::signal::ctrl_c() => interrupted?,
        _ = terminated.recv() => {}
    }
    cancel.cancel();
    match tokio::time::timeout(CANCEL_TIMEOUT, task).await {
        Ok(result) => Ok(result.map_err(ImageError::Interrupted)?),
        // The import is blocked on an idle stream. Its files are removed the next time the image store is
        // opened.
        Err(_) => Ok(Err(ImportError::Cancelled)),
    }
}

fn disk_source(path: PathBuf) -> DiskSource {
    if path.as_os_str() != "-" {
        return DiskSource::File(path);
    }
    DiskSource::Stream {
        name: "standard input".to_owned(),
        reader: Box::new(std::io::stdin()),
        length: None,
    }
}

fn disk_format(format: DiskFormat) -> images::DiskFormat {
    match format {
        DiskFormat::Auto => images::DiskFormat::Auto,
        DiskFormat::Raw => images::DiskFormat::Raw,
        DiskFormat::Qcow2 => images::DiskFormat::Qcow2,
    }
}

/// Progress display with one line per import step. Prints nothing unless stderr is a terminal.
#[derive(Debug, Default)]
struct ProgressLine {
    last: Option<(ImportStep, String)>,
}

impl ProgressLine {
    fn update(&mut self, progress: ImportProgress) {
        let amount = match progress.percent() {
            Some(percent) => format!("{percent} %"),
            None => Mib::floor_from_bytes(progress.done).to_string(),
        };
        let current = (progress.step, amount);
        if self.last.as_ref() == Some(&current) {
            return;
        }
        let mut out = std::io::stderr().lock();
        if out.is_terminal() {
            let new_line = if self.last.as_ref().is_some_and(|(step, _)| *step != current.0) {
                "\n"
            } else {
                ""
            };
            // Ignore write errors: the import continues even if the terminal is closed.
            let _ = write!(out, "{new_line}\r{}: {}\x1b[K", current.0, current.1).and_then(|()| out.flush());
        }
        self.last = Some(current);
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        let mut out = std::io::stderr().lock();
        if self.last.is_some() && out.is_terminal() {
            let _ = writeln!(out);
        }
    }
}

/// Warns an unprivileged user that the image is available only to their own agent, not to the system-wide
/// one.
fn warn_if_user_store(common: &CommonArgs) -> Result<(), CommandError> {
    if common.state_dir.is_none() && !rustix::process::geteuid().is_root() {
        let dir = common.paths()?.state_dir;
        eprintln!(
            "host-runner: the image is in {}, which only your own agent uses; for the system-wide agent, import it as root: `sudo millpondctl image …`",
            dir.display()
        );
    }
    Ok(())
}

/// Lists the images in the store.
pub async fn list(common: &CommonArgs, is_json: bool) -> Result<ExitCode, CommandError> {
    use std::fmt::Write as _;
    let store = ImageStore::open_read_only(&common.paths()?.state_dir);
    let images = store.list().await?;
    if is_json {
        super::output::print_json(&images)?;
        return Ok(ExitCode::SUCCESS);
    }
    if images.is_empty() {
        super::print("no images; build one with `millpondctl image build-tiny`")?;
        return Ok(ExitCode::SUCCESS);
    }

    // Only a running agent knows which images are shared.
    let versions = Box::pin(pool_images(common)).await.unwrap_or_default();
    let mut text = String::new();
    for image in images {
        let state = describe_state(&image);
        let access = describe_access(&image, &versions).map(|access| format!("  {access}"));
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{:<20} {:>9}  {state}{}",
            image.name,
            image.size_mib.to_string(),
            access.unwrap_or_default()
        );
    }
    super::print(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Words whether all users may use an image, or returns `None` if `versions` does not tell.
pub(super) fn describe_access(image: &Image, versions: &[PoolImage]) -> Option<&'static str> {
    // Two names can have the same content, and each is shared separately.
    let version = versions
        .iter()
        .find(|version| (&version.image.name, &version.image.digest) == (&image.name, &image.digest))?;
    version
        .is_shared
        .map(|is_shared| if is_shared { "shared" } else { "private" })
}

/// Words whether an image is usable.
pub(super) fn describe_state(image: &Image) -> String {
    match image.state {
        api::ImageState::Ready => "ready".to_owned(),
        api::ImageState::Corrupt | api::ImageState::Unknown => {
            format!("damaged: {}", image.problem.as_deref().unwrap_or_default())
        }
    }
}
