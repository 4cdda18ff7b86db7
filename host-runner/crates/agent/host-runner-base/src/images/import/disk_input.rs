//! The input of a conversion step, and copying it to a staging file.

use std::fs;

use super::ImportError;
use super::file_slice::FileSlice;
use super::progress::{ImportCallback, ImportStep, report_progress};
use super::staging_file::StagingFile;
use crate::sys::sparse;

/// Input of the next conversion step.
pub(super) enum DiskInput {
    /// All or part of a file that must not be modified or renamed.
    Borrowed(FileSlice),
    /// A staging file that belongs to this import.
    Staged(FileSlice, StagingFile),
}

impl DiskInput {
    pub(super) fn slice(&self) -> &FileSlice {
        match self {
            Self::Borrowed(slice) | Self::Staged(slice, _) => slice,
        }
    }
}

/// Copies a file, preserving holes. Uses a reflink if possible.
pub(super) fn copy(
    from: &FileSlice,
    to: &StagingFile,
    step: ImportStep,
    on_progress: ImportCallback<'_>,
) -> Result<(), ImportError> {
    let is_entire = |file: &&fs::File| {
        file.metadata()
            .is_ok_and(|metadata| metadata.len() == from.length())
    };
    if from
        .local_file()
        .filter(is_entire)
        .is_some_and(|file| sparse::reflink(file, to.file()))
    {
        return report_progress(on_progress, step, from.length(), Some(from.length()));
    }
    to.set_length(from.length())?;
    copy_to(from, to, 0, (step, from.length()), on_progress)
}

pub(super) fn copy_to(
    from: &FileSlice,
    to: &StagingFile,
    start: u64,
    (step, total): (ImportStep, u64),
    on_progress: ImportCallback<'_>,
) -> Result<(), ImportError> {
    let everything = 0..from.length();
    from.read_ranges(&[everything], &mut |_, bytes, offset| {
        let offset = offset + start;
        to.write(bytes, offset).map_err(|err| to.write_error(err))?;
        report_progress(on_progress, step, offset + bytes.len() as u64, Some(total))
    })
}

/// Wraps a finished staging file as the input of the next step.
pub(super) fn staged_input(target: StagingFile, name: String) -> Result<DiskInput, ImportError> {
    let file = target.file().try_clone().map_err(|err| target.write_error(err))?;
    let slice = FileSlice::from_file(file, target.path().to_owned(), name)?;
    Ok(DiskInput::Staged(slice, target))
}
