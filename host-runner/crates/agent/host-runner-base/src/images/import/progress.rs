//! Progress reporting and cancellation for imports.

use std::fmt;
use std::ops::ControlFlow;

use super::ImportError;

/// Phase of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportStep {
    CopyingKernel,
    CopyingInitrd,
    /// Reading the disk from a stream.
    Receiving,
    /// Decompressing, or extracting from an archive.
    Unpacking,
    /// Converting the disk to raw.
    Converting,
    CopyingDisk,
    /// Flushing a file and computing its digest.
    Hashing,
}

impl fmt::Display for ImportStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CopyingKernel => "copying the kernel",
            Self::CopyingInitrd => "copying the initrd",
            Self::Receiving => "receiving the disk",
            Self::Unpacking => "unpacking the disk",
            Self::Converting => "converting the disk",
            Self::CopyingDisk => "copying the disk",
            Self::Hashing => "computing the digest",
        })
    }
}

/// Progress of the current import step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportProgress {
    pub step: ImportStep,
    /// Bytes processed in this step.
    pub done: u64,
    /// Total bytes in this step, if known.
    pub total: Option<u64>,
}

impl ImportProgress {
    /// Returns the progress of the step in percent (0 to 100), if the total is known.
    pub fn percent(&self) -> Option<u8> {
        let total = u128::from(self.total?.max(1));
        u8::try_from((u128::from(self.done) * 100 / total).min(100)).ok()
    }
}

/// Receives progress after each unit of work, at least a few times per second. Returning `Break` cancels the
/// import.
pub type ImportCallback<'a> = &'a mut dyn FnMut(ImportProgress) -> ControlFlow<()>;

/// Reports progress, and fails with `Cancelled` if the callback asks to stop.
pub(super) fn report_progress(
    on_progress: ImportCallback<'_>,
    step: ImportStep,
    done: u64,
    total: Option<u64>,
) -> Result<(), ImportError> {
    match on_progress(ImportProgress { step, done, total }) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(ImportError::Cancelled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_requires_known_total() {
        let percent_of = |done, total| {
            let step = ImportStep::Receiving;
            ImportProgress { step, done, total }.percent()
        };
        assert_eq!(
            (
                percent_of(1, Some(3)),
                percent_of(5, None),
                percent_of(0, Some(0))
            ),
            (Some(33), None, Some(0))
        );
        assert_eq!(percent_of(u64::MAX, Some(u64::MAX)), Some(100));
        assert_eq!(percent_of(7, Some(3)), Some(100), "capped if the file grows");
    }
}
