//! `instance file`: copies files through the guest agent. Directories travel as tar archives.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use api::ErrorCode;
use api::guest_session::{self, Frame, GuestCommand, GuestRequest, input_frames};
use futures::StreamExt as _;
use tokio::io::{AsyncRead, AsyncWrite};
use uuid::Uuid;

use super::exec::connect;
use crate::args::{CommonArgs, FileCommand};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::instances::{Located, locate_strict};
use crate::commands::progress::Progress;
use crate::commands::save::parent_dir;
use crate::commands::{CommandError, refusal};
use crate::sys::fs::file_error;

const SEPARATORS: [char; 2] = ['/', '\\'];
/// Creates the directory `$1`, and checks that it has `$2` KiB free. A file that tar cannot finish is lost.
const PREPARE_SCRIPT: &str = r#"command -v tar >/dev/null || { echo "tar is not installed" >&2; exit 1; }
mkdir -p "$1" || exit
df -Pk "$1" 2>/dev/null | { read -r _; read -r _ _ _ free _; [ "${free:-$2}" -ge "$2" ]; } && exit
echo "$1 needs $2 KiB free, for the archive and its files" >&2; exit 1"#;
/// Unpacks the archive `$2` into `$1`, and removes it. By default, GNU tar would replace a link such as /lib with a
/// directory, and change the modes of existing ones.
const UNPACK_SCRIPT: &str = r#"tar --version 2>&1 | grep -q GNU && keep='--keep-directory-symlink --no-overwrite-dir'
tar -xof "$2" -C "$1" $keep; status=$?
rm -f "$2"; sync; exit $status"#;
const ERROR_BYTES_MAX: usize = 16 * 1024;
/// For input from a pipe and for archives, which often have secrets.
const PRIVATE_MODE: u16 = 0o600;

pub(super) async fn run(common: &CommonArgs, command: FileCommand) -> Result<(), CommandError> {
    match command {
        FileCommand::Push {
            target,
            recursive,
            sources,
            mut destination,
        } => {
            let located = locate_strict(common, &target, &destination.instance).await?;
            if sources.len() > 1 && !destination.path.ends_with(SEPARATORS) {
                destination.path.push('/');
            }
            for source in &sources {
                push(&located, source, destination.path.clone(), recursive).await?;
            }
            Ok(())
        }
        FileCommand::Pull {
            target,
            recursive,
            source,
            destination,
        } => {
            let agent = AgentClient::connect(common, &target).await?;
            pull(
                &agent.find_instance(&source.instance).await?,
                &source.path,
                &destination,
                recursive,
            )
            .await
        }
    }
}

async fn push(
    located: &Located,
    source: &Path,
    mut path: String,
    is_recursive: bool,
) -> Result<(), CommandError> {
    let mut no_output = tokio::io::sink();
    if source == Path::new("-") {
        let request = GuestRequest::Push {
            path,
            mode: PRIVATE_MODE,
        };
        return transfer(located, request, &mut tokio::io::stdin(), 0, &mut no_output).await;
    }
    let metadata = fs::metadata(source).map_err(file_error("read", source))?;
    if metadata.is_dir() {
        if !is_recursive {
            let message = format!("{} is a directory; add --recursive", source.display());
            return Err(refusal(ErrorCode::MalformedRequest, message).into());
        }
        return Box::pin(push_directory(located, source, &path)).await;
    }

    if is_recursive && !path.ends_with(SEPARATORS) {
        path.push('/');
    }
    if path.ends_with(SEPARATORS) {
        path += &source.file_name().unwrap_or_default().to_string_lossy();
    }
    let mode = (metadata.permissions().mode() & 0o777) as u16;
    let file = File::open(source).map_err(file_error("read", source))?;
    send(located, GuestRequest::Push { path, mode }, file).await
}

/// The archive is pushed as a file first, so nothing is overwritten before all of it has arrived and is verified.
async fn push_directory(located: &Located, source: &Path, destination: &str) -> Result<(), CommandError> {
    let file = archive(source).map_err(file_error("read", source))?;
    let size = file.metadata().map_err(file_error("read", source))?.len();
    let needed_kib = (2 * size.div_ceil(1024)).to_string();
    run_script(located, PREPARE_SCRIPT, [destination, &needed_kib]).await?;

    // It goes beside its files, because /tmp is often in memory.
    let directory = destination.trim_end_matches('/');
    let path = format!("{directory}/.millpond-push-{}.tar", Uuid::now_v7());
    let request = GuestRequest::Push {
        path: path.clone(),
        mode: PRIVATE_MODE,
    };
    send(located, request, file).await?;

    run_script(located, UNPACK_SCRIPT, [destination, &path]).await
}

async fn send(located: &Located, request: GuestRequest, file: File) -> Result<(), CommandError> {
    let size = file.metadata().map_or(0, |metadata| metadata.len());
    let mut input = tokio::fs::File::from_std(file);
    transfer(located, request, &mut input, size, &mut tokio::io::sink()).await
}

async fn run_script(located: &Located, script: &str, [first, second]: [&str; 2]) -> Result<(), CommandError> {
    let request = as_root(located, &["sh", "-c", script, "push", first, second]);
    transfer(
        located,
        request,
        &mut tokio::io::empty(),
        0,
        &mut tokio::io::sink(),
    )
    .await
}

async fn pull(
    located: &Located,
    path: &str,
    destination: &Path,
    is_recursive: bool,
) -> Result<(), CommandError> {
    let (parent, name) = path
        .trim_end_matches(SEPARATORS)
        .rsplit_once(SEPARATORS)
        .unwrap_or_default();
    if matches!(name, "" | "." | "..") {
        return Err(refusal(
            ErrorCode::MalformedRequest,
            format!("{path} does not end in a name"),
        )
        .into());
    }
    let request = if is_recursive {
        as_root(
            located,
            &[
                "tar",
                "-cf",
                "-",
                "-C",
                &format!("{parent}/"),
                &format!("./{name}"),
            ],
        )
    } else {
        GuestRequest::Pull {
            path: path.to_owned(),
        }
    };
    let mut no_input = tokio::io::empty();
    if destination == Path::new("-") {
        return transfer(located, request, &mut no_input, 0, &mut tokio::io::stdout()).await;
    }
    let target = if is_recursive || destination.is_dir() {
        destination.join(name)
    } else {
        destination.to_owned()
    };
    // A link is never followed: an earlier pull may have brought it from the guest.
    if fs::symlink_metadata(&target).is_ok_and(|existing| is_recursive || !existing.is_file()) {
        let message = format!(
            "{} already exists; remove it, or choose another destination",
            target.display()
        );
        return Err(refusal(ErrorCode::BadLocalFile, message).into());
    }
    let (folder, failed) = (parent_dir(&target), || file_error("write", &target));
    let staging = fs::create_dir_all(&folder)
        .and_then(|()| tempfile::tempdir_in(&folder))
        .map_err(failed())?;
    let mut staged = staging.path().join("download");
    let mut file = tokio::fs::File::create(&staged).await.map_err(failed())?;
    tokio::select! {
        result = transfer(located, request, &mut no_input, 0, &mut file) => result?,
        // Returning removes the partial download.
        _ = tokio::signal::ctrl_c() => return Err(refusal(ErrorCode::Cancelled, "interrupted").into()),
    }
    file.sync_all().await.map_err(failed())?;
    if is_recursive {
        // The guest chooses the entries. `unpack` keeps them within its directory, and only the requested one is taken.
        let unpacked = staging.path().join("unpacked");
        let mut archive = tar::Archive::new(File::open(&staged).map_err(failed())?);
        archive.set_mask(0o077);
        archive.unpack(&unpacked).map_err(failed())?;
        staged = unpacked.join(name);
        if staged.is_symlink() {
            return Err(refusal(
                ErrorCode::GuestAgentFailed,
                format!("{path} is a link; pull its target instead"),
            )
            .into());
        }
    }
    Ok(fs::rename(staged, &target).map_err(failed())?)
}

/// A container's commands run as its image's user by default. Other guests default to root, and not all
/// can switch users.
fn as_root(located: &Located, arguments: &[&str]) -> GuestRequest {
    GuestRequest::Exec(GuestCommand {
        user: located.instance.spec.is_container().then(|| "root".to_owned()),
        ..GuestCommand::new(arguments)
    })
}

fn archive(directory: &Path) -> io::Result<File> {
    let directory = fs::canonicalize(directory)?;
    let mut builder = tar::Builder::new(tempfile::tempfile()?);
    builder.follow_symlinks(false);
    // BusyBox cannot read sparse entries.
    builder.sparse(false);
    builder.append_dir_all(directory.file_name().unwrap_or_default(), &directory)?;
    let mut file = builder.into_inner()?;
    file.rewind()?;
    Ok(file)
}

/// Runs one session, and shows its progress unless `input_bytes` is 0.
async fn transfer(
    located: &Located,
    request: GuestRequest,
    input: &mut (dyn AsyncRead + Send + Unpin),
    input_bytes: u64,
    output: &mut (dyn AsyncWrite + Send + Unpin),
) -> Result<(), CommandError> {
    let (mut progress, mut sent) = (Progress::new(), 0);
    let mut frames = input_frames(input).inspect(|frame| {
        if let (Ok(Frame::Stdin(data)), 1..) = (frame, input_bytes) {
            sent += data.len() as u64;
            progress.show(
                "copying",
                u8::try_from(sent.min(input_bytes) * 100 / input_bytes).ok(),
            );
        }
    });
    let mut errors = io::Cursor::new(vec![0; ERROR_BYTES_MAX].into_boxed_slice());
    let status = guest_session::run(connect(located).await?, request, &mut frames, output, &mut errors).await;
    if status.map_err(RequestError::Failed)? == 0 {
        return Ok(());
    }
    let cause = String::from_utf8_lossy(errors.get_ref());
    let message = format!(
        "the copy failed in {}: {}",
        located.name(),
        cause.trim_end_matches(['\0', '\n'])
    );
    Err(refusal(ErrorCode::GuestAgentFailed, message).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn succeeds(script: &str, directory: &Path, argument: &str) -> bool {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", script, "push"]).arg(directory).arg(argument);
        shell.output().unwrap().status.success()
    }

    #[test]
    fn directory_is_refused_without_room_and_its_archive_is_removed_after_unpacking() {
        let dir = tempfile::tempdir().unwrap();
        let (source, destination) = (dir.path().join("site"), dir.path().join("new folder"));
        fs::create_dir(&source).unwrap();
        fs::write(source.join("index.html"), "new").unwrap();

        assert!(!succeeds(PREPARE_SCRIPT, &destination, "999999999999999"));
        assert!(succeeds(PREPARE_SCRIPT, &destination, "8"));

        let staged = destination.join("staged.tar");
        io::copy(
            &mut archive(&source).unwrap(),
            &mut File::create(&staged).unwrap(),
        )
        .unwrap();
        assert!(succeeds(UNPACK_SCRIPT, &destination, staged.to_str().unwrap()));
        assert_eq!(fs::read(destination.join("site/index.html")).unwrap(), b"new");
        assert!(!staged.exists());

        fs::write(&staged, [1; 1024]).unwrap();
        assert!(!succeeds(UNPACK_SCRIPT, &destination, staged.to_str().unwrap()));
        assert!(!staged.exists());
    }
}
