//! Keeps requests from separating a container from the files of its volumes.
//!
//! The settings say only where a volume is created. From then on, the init mounts it from the disk that has it,
//! whatever the settings and the image say. So the agent looks at the disks too. Unlike a record, they are right after
//! every rollback, clone, failover and restore, and for containers that an earlier release has run.

mod error;
mod ext4;
mod fields;
mod journal;
mod rules;
mod survey;

use std::time::{Duration, Instant};

use api::InstanceSpec;
use futures::future::join_all;

pub use self::error::VolumeError;
use self::rules::DiskSurvey;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceRecord;
use crate::sys::blocking::spawn_blocking_thread;

/// Time limit for reading a disk, well within that of a request.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(12);

/// Checks that a new spec neither detaches a volume's files, nor names a disk for a volume that is on another.
///
/// A running guest may write more before the change applies. That loses nothing, because of [`check_disk_deletion`].
pub async fn check_change(
    files: &InstanceFiles,
    current: &InstanceRecord,
    requested: &InstanceSpec,
) -> Result<(), VolumeError> {
    if !current.spec.is_container() || !files.is_provisioned(current.id) {
        return Ok(());
    }

    let disks = rules::disks_to_survey(&current.spec, requested);
    let surveys = join_all(disks.iter().map(|disk| survey(files, current, *disk))).await;
    rules::check_change(
        &current.spec,
        requested,
        &disks.into_iter().zip(surveys).collect(),
    )
}

/// Checks that a detached disk has no file of a volume.
pub async fn check_disk_deletion(
    files: &InstanceFiles,
    record: &InstanceRecord,
    disk: usize,
) -> Result<(), VolumeError> {
    if !record.spec.is_container() {
        return Ok(());
    }
    rules::check_deletion(disk, survey(files, record, disk).await)
}

async fn survey(files: &InstanceFiles, record: &InstanceRecord, index: usize) -> DiskSurvey {
    let Some(spec) = record.spec.disks.get(index).cloned() else {
        return Ok(Vec::new());
    };
    let files = files.clone();
    let id = record.id;
    let deadline = Instant::now() + SURVEY_TIMEOUT;

    let read = spawn_blocking_thread(move || {
        let disk = files
            .volume(id, index, &spec)
            .map_err(|error| error.to_string())?;
        survey::survey_disk(disk.as_ref(), deadline).map_err(|error| error.to_string())
    });
    match tokio::time::timeout(SURVEY_TIMEOUT, read).await {
        Ok(finished) => finished.map_err(|error| error.to_string())?,
        Err(_) => Err(format!(
            "reading it takes more than {} s",
            SURVEY_TIMEOUT.as_secs()
        )),
    }
}
