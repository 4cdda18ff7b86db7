//! Implements `millpondctl image build-tiny`.

use std::io::Write;
use std::process::ExitCode;
use std::time::Instant;

use super::{BuildTinyError, build};
use crate::images::ImageStore;

/// Builds the image, printing each step to `out`, followed by the result or by the error and its remedy.
///
/// Returns exit code 0 if the image is ready and 1 otherwise.
pub async fn run_command(store: &ImageStore, out: &mut (dyn Write + Send)) -> ExitCode {
    let started = Instant::now();
    let built = build(store, &mut |step| print(out, &format!("Tiny Linux: {step}"))).await;
    match built {
        Ok(image) => {
            print(
                out,
                &format!(
                    "Tiny Linux: ready ({}, {:.1} s), sha256 {}",
                    image.size_mib,
                    started.elapsed().as_secs_f64(),
                    image.digest
                ),
            );
            ExitCode::SUCCESS
        }
        Err(err) => {
            print(out, &format_error(&err));
            ExitCode::FAILURE
        }
    }
}

/// Formats the error with its causes, and the remedy on a second line.
fn format_error(err: &BuildTinyError) -> String {
    use std::fmt::Write as _;
    // Writing to a `String` cannot fail.
    let mut text = format!("Tiny Linux: build failed: {err}");
    let mut cause = std::error::Error::source(err);
    while let Some(err) = cause {
        let _ = write!(text, ": {err}");
        cause = err.source();
    }
    if let Some(remedy) = err.remedy() {
        let _ = write!(text, "\n  What to do: {remedy}");
    }
    text
}

fn print(out: &mut (dyn Write + Send), line: &str) {
    // A closed pipe must not abort the build.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::ImageError;

    #[test]
    fn disk_full_error_shows_path_and_remedy() {
        let err = BuildTinyError::io(
            "write",
            "/var/lib/x",
            std::io::Error::from(std::io::ErrorKind::StorageFull),
        );
        assert!(matches!(err, BuildTinyError::Store(ImageError::DiskFull { .. })));
        let text = format_error(&err);
        assert!(
            text.contains("/var/lib/x") && text.contains("What to do: free about 250 MB"),
            "{text}"
        );
    }
}
