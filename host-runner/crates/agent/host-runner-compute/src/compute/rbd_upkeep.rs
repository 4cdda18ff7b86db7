//! Background work on Ceph storages: removes the images of deleted disks and measures those in use.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::hypervisor::instance_dir::InstanceFiles;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::periodic::Periodic;

const REMOVAL_INTERVAL: Duration = Duration::from_secs(5);
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until `cancel` fires.
pub async fn run_rbd_upkeep(files: InstanceFiles, cancel: CancellationToken) {
    tokio::join!(remove_images(&files, &cancel), measure_images(&files, &cancel));
}

async fn remove_images(files: &InstanceFiles, cancel: &CancellationToken) {
    let mut schedule = Periodic::fixed_delay(REMOVAL_INTERVAL, cancel);
    let mut last_error = None;
    while schedule.next_pass().await {
        let storages = files.rbd_storages();
        if storages.is_empty() {
            continue;
        }
        let (queue, stop) = (files.rbd_removals(), cancel.clone());
        let pass = spawn_blocking_thread(move || {
            queue.process(&storages, &mut |_| {
                if stop.is_cancelled() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
        });
        let Some(Ok(result)) = cancel.run_until_cancelled(pass).await else {
            continue;
        };
        let error = result.err().map(|error| error.to_api().message);
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(error, "cannot remove an RBD image yet");
        }
        last_error = error;
    }
}

async fn measure_images(files: &InstanceFiles, cancel: &CancellationToken) {
    let mut schedule = Periodic::fixed_delay(MEASUREMENT_INTERVAL, cancel);
    while schedule.next_pass().await {
        if !files.rbd_storages().is_empty() {
            let files = files.clone();
            let pass = spawn_blocking_thread(move || files.measure_rbd_usage());
            let _finished = cancel.run_until_cancelled(pass).await;
        }
    }
}
