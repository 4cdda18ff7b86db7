//! Presents image downloads as tasks.

use api::{DownloadStep, ImageDownload, TaskKind, TaskStepKind};

use super::job::DownloadRequest;
use crate::state::tasks::{TaskKey, TaskLog, TaskOutcome, TaskSpec};

/// The kinds of task that create an image.
const IMAGE_KINDS: [TaskKind; 3] = [
    TaskKind::ImageDownload,
    TaskKind::ImageUpload,
    TaskKind::ImageSave,
];

/// Opens the task of a download and returns its key. It replaces any failed attempt to create the image, such
/// as the download that an upload makes up for.
pub(super) fn start(log: &TaskLog, image: &str, request: &DownloadRequest) -> TaskKey {
    let (kind, download) = match request {
        DownloadRequest::Fetch(fetch) => (TaskKind::ImageDownload, Some(fetch.clone())),
        DownloadRequest::OnDemand => (TaskKind::ImageDownload, Some(api::DownloadImage::default())),
        DownloadRequest::Copy(..) => (TaskKind::ImageCopy, None),
        DownloadRequest::BuildTiny => (TaskKind::ImageDownload, None),
        DownloadRequest::Upload { .. } => (TaskKind::ImageUpload, None),
        DownloadRequest::CopyDisk { .. } => (TaskKind::ImageSave, None),
    };
    let key_for = |kind| TaskKey {
        kind,
        subject: image.to_owned(),
    };
    // A copy can run beside the others.
    for other in IMAGE_KINDS
        .into_iter()
        .filter(|other| *other != kind && kind != TaskKind::ImageCopy)
    {
        log.finish(&key_for(other), TaskOutcome::Cancelled);
    }
    let key = key_for(kind);
    log.start(TaskSpec {
        download,
        ..TaskSpec::new(key.clone(), image)
    });
    key
}

/// Reports the current step of a download.
pub(super) fn report_progress(log: &TaskLog, key: &TaskKey, download: ImageDownload) {
    let step = match download.step {
        DownloadStep::Waiting => TaskStepKind::Wait,
        DownloadStep::Finding => TaskStepKind::Locate,
        DownloadStep::Receiving => TaskStepKind::Receive,
        DownloadStep::Checking => TaskStepKind::Verify,
        DownloadStep::Importing => TaskStepKind::Import,
        DownloadStep::Failed | DownloadStep::Unknown => return,
    };
    log.progress(key, step, download.percent, download.problem);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::{ApiError, ErrorCode};

    use super::*;
    use crate::state::events::EventLog;

    #[test]
    fn upload_replaces_the_failed_download_of_its_image() {
        let dir = tempfile::tempdir().unwrap();
        let log = TaskLog::open(dir.path(), &Arc::new(EventLog::new(1)));
        for image in ["debian", "ubuntu"] {
            let key = start(&log, image, &DownloadRequest::OnDemand);
            let error = ApiError::new(ErrorCode::DownloadFailed, "offline");
            log.finish(&key, TaskOutcome::Failed(error));
        }
        let upload = DownloadRequest::Upload {
            title: None,
            replace: false,
            build: None,
        };
        start(&log, "debian", &upload);
        let [failed] = log.open_tasks(TaskKind::ImageDownload).try_into().unwrap();
        assert_eq!(failed.target.name, "ubuntu");
    }
}
